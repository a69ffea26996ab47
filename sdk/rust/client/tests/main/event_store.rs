//! Appends and filtered reads against servers that follow a script: they lose responses, or break streams.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use raftlog_client::{
    Append, AppendError, Client, Endpoint, Error, LoggedOperation, NewOperation, Options, Selection,
};
use raftlog_proto::{
    reason,
    v1::{
        self, AppendRequest, AppendResponse, ReadRequest, ReadResponse, SubmissionOutcome,
        operation_log_server::{OperationLog, OperationLogServer},
        operations_server::{Operations, OperationsServer},
    },
};
use tokio::{net::TcpListener, sync::Semaphore, task::JoinSet};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, codegen::BoxStream, transport::Server};

#[derive(Default)]
struct MockNodeScript {
    /// The responses to the next appends. After them, every submission gets its data as its index.
    outcomes: VecDeque<Result<SubmissionOutcome, Status>>,
    appends: Vec<AppendRequest>,
    /// The messages of the next reads.
    streams: VecDeque<Vec<Result<ReadResponse, Status>>>,
    reads: Vec<ReadRequest>,
    sessions: u64,
}

#[derive(Clone)]
struct ScriptedMockNode {
    script: Arc<Mutex<MockNodeScript>>,
    /// Each append takes a permit before it gets its response.
    response_permits: Arc<Semaphore>,
}

#[tonic::async_trait]
impl Operations for ScriptedMockNode {
    type SubmitStreamStream = BoxStream<v1::SubmitStreamResponse>;

    async fn submit_client_request(
        &self,
        _: Request<v1::SubmitClientRequestRequest>,
    ) -> Result<Response<v1::SubmitClientRequestResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn submit_stream(
        &self,
        _: Request<tonic::Streaming<v1::SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn query(&self, _: Request<v1::QueryRequest>) -> Result<Response<v1::QueryResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn open_session(
        &self,
        _: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let mut script = self.script.lock().unwrap();
        script.sessions += 1;
        let client_id = format!("~{}", script.sessions);
        Ok(Response::new(v1::OpenSessionResponse { client_id }))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        let request = request.into_inner();
        self.script.lock().unwrap().appends.push(request.clone());
        self.response_permits.acquire().await.unwrap().forget();
        let scripted = self.script.lock().unwrap().outcomes.pop_front().transpose()?;
        let outcomes = request.submissions.iter().map(|submission| {
            scripted.clone().unwrap_or_else(|| SubmissionOutcome {
                first_index: number_of(submission),
                ..SubmissionOutcome::default()
            })
        });
        Ok(Response::new(AppendResponse {
            outcomes: outcomes.collect(),
            ..AppendResponse::default()
        }))
    }

    async fn get_status(
        &self,
        _: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let status = Some(v1::NodeStatus::default());
        Ok(Response::new(v1::GetStatusResponse { status }))
    }
}

#[tonic::async_trait]
impl OperationLog for ScriptedMockNode {
    type WatchStream = BoxStream<v1::WatchResponse>;
    type ReadStream = BoxStream<ReadResponse>;

    async fn watch(&self, _: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<BoxStream<ReadResponse>>, Status> {
        let mut script = self.script.lock().unwrap();
        script.reads.push(request.into_inner());
        let messages = script.streams.pop_front().unwrap();
        Ok(Response::new(Box::pin(tokio_stream::iter(messages))))
    }

    async fn get_log_status(
        &self,
        _: Request<v1::GetLogStatusRequest>,
    ) -> Result<Response<v1::GetLogStatusResponse>, Status> {
        Ok(Response::new(v1::GetLogStatusResponse::default()))
    }
}

async fn start(script: MockNodeScript, responses: usize) -> (Client, ScriptedMockNode) {
    let node = ScriptedMockNode {
        script: Arc::new(Mutex::new(script)),
        response_permits: Arc::new(Semaphore::new(responses)),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(
        Server::builder()
            .add_service(OperationsServer::new(node.clone()))
            .add_service(OperationLogServer::new(node.clone()))
            .serve_with_incoming(TcpListenerStream::new(listener)),
    );
    let options = Options {
        timeout: Duration::from_mins(1),
        ..Options::default()
    };
    (
        Client::new(vec![Endpoint::parse(&address).unwrap()], options).unwrap(),
        node,
    )
}

fn append(number: u64) -> Append {
    Append::new([NewOperation::new(number.to_string()).subject("s")]).unchanged_since("s", 0)
}

fn number_of(submission: &v1::AppendSubmission) -> u64 {
    str::from_utf8(&submission.operations[0].data)
        .unwrap()
        .parse()
        .unwrap()
}

fn refusal(reason: &str) -> SubmissionOutcome {
    let metadata = [("subject", "s"), ("index", "7"), ("first_index", "5")];
    SubmissionOutcome {
        error_reason: reason.to_owned(),
        error_metadata: metadata
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        ..SubmissionOutcome::default()
    }
}

async fn append_with(
    outcomes: Vec<Result<SubmissionOutcome, Status>>,
) -> (Result<u64, AppendError>, Vec<(String, u64)>) {
    let (client, node) = start(
        MockNodeScript {
            outcomes: outcomes.into(),
            ..MockNodeScript::default()
        },
        9,
    )
    .await;
    let index = client
        .append(append(3))
        .await
        .map(|appended| appended.first_index);
    let script = node.script.lock().unwrap();
    let stamps = script
        .appends
        .iter()
        .map(|sent| (sent.client_id.clone(), sent.submissions[0].sequence));
    (index, stamps.collect())
}

#[tokio::test]
async fn errors_say_whether_anything_was_appended() {
    let lost = || Err(Status::unavailable("broken"));
    let rejected = |reason| Ok(refusal(reason));
    let stamp = |session: &str| (session.to_owned(), 1);

    let repeated = append_with(vec![lost(), rejected(reason::NOT_APPENDED)]).await;
    assert_eq!(repeated, (Ok(3), vec![stamp("~1"); 3]));
    let reopened = append_with(vec![rejected(reason::SESSION_EXPIRED)]).await;
    assert_eq!(reopened, (Ok(3), vec![stamp("~1"), stamp("~2")]));

    let failed = append_with(vec![lost(), rejected(reason::CONDITION_FAILED)])
        .await
        .0;
    assert!(
        matches!(&failed, Err(AppendError::ConditionFailed { subject, index: 7, .. }) if subject == "s"),
        "{failed:?}"
    );
    let too_old = append_with(vec![rejected(reason::CONDITION_TOO_OLD)]).await.0;
    assert!(
        matches!(too_old, Err(AppendError::ConditionTooOld { first_index: 5, .. })),
        "{too_old:?}"
    );
    let too_new = append_with(vec![rejected(reason::FEATURE_UNAVAILABLE)]).await.0;
    assert!(
        matches!(too_new, Err(AppendError::FeatureUnavailable(_))),
        "{too_new:?}"
    );

    // The lost attempt may still be appended by another leader.
    for reason in [
        reason::CONDITION_TOO_OLD,
        reason::SESSION_EXPIRED,
        reason::DISK_FULL,
    ] {
        let (unknown, stamps) = append_with(vec![lost(), rejected(reason)]).await;
        assert_eq!(
            (unknown.unwrap_err().was_appended(), stamps.len()),
            (None, 2),
            "{reason}"
        );
    }
    let committed = SubmissionOutcome {
        first_index: 4,
        ..refusal(reason::NOT_EXECUTED)
    };
    let waited = append_with(vec![Ok(committed), rejected(reason::SEQUENCE_FORGOTTEN)])
        .await
        .0;
    assert!(
        matches!(waited, Err(AppendError::NotExecuted { first_index: 4, .. })),
        "{waited:?}"
    );
}

#[tokio::test]
async fn concurrent_appends_share_requests_without_those_that_were_given_up() {
    for has_keys in [false, true] {
        let (client, node) = start(MockNodeScript::default(), 0).await;
        let call = |number: u64| {
            let client = client.clone();
            let append = if has_keys {
                append(number).idempotency_key(number.to_string())
            } else {
                append(number)
            };
            async move { assert_eq!(client.append(append).await.unwrap().first_index, number) }
        };
        // The first goes by itself, and two shared requests are in progress at most.
        let mut callers = JoinSet::new();
        for number in 1..=3 {
            callers.spawn(call(number));
            while (node.script.lock().unwrap().appends.len() as u64) < number {
                tokio::task::yield_now().await;
            }
        }
        tokio::select! {
            biased;
            () = call(999) => panic!("it has no answer"),
            () = std::future::ready(()) => {}
        }
        for number in 4..=100 {
            callers.spawn(call(number));
        }
        node.response_permits.add_permits(100);
        callers.join_all().await;
        let script = node.script.lock().unwrap();
        let mut sent: Vec<u64> = script
            .appends
            .iter()
            .flat_map(|sent| &sent.submissions)
            .map(number_of)
            .collect();
        sent.sort_unstable();
        assert_eq!(sent, (1..=100).collect::<Vec<_>>());
        assert!(script.appends.len() < 10, "{} requests", script.appends.len());
        assert!(
            script
                .appends
                .iter()
                .all(|sent| sent.client_id.is_empty() == has_keys)
        );
    }
}

fn message(indexes: &[u64], searched_through: u64) -> ReadResponse {
    let operations = indexes.iter().map(|&index| LoggedOperation {
        index,
        ..LoggedOperation::default()
    });
    ReadResponse {
        expired_through: 0,
        expiry_checksum: 0,
        operations: operations.collect(),
        commit_index: 90,
        searched_through: Some(searched_through),
        since_index: 0,
    }
}

/// The indexes and `searched_through` of a read, and `from_index`, `limit` and `last` of its requests.
async fn read_with(
    selection: Selection,
    streams: Vec<Vec<Result<ReadResponse, Status>>>,
) -> (Result<(Vec<u64>, u64), Error>, Vec<[u64; 3]>) {
    let (client, node) = start(
        MockNodeScript {
            streams: streams.into(),
            ..MockNodeScript::default()
        },
        0,
    )
    .await;
    let history = client
        .log()
        .read_selected(selection)
        .collect()
        .await
        .map(|history| {
            let indexes = history.operations.iter().map(|operation| operation.index);
            (indexes.collect(), history.searched_through)
        });
    let script = node.script.lock().unwrap();
    (
        history,
        script
            .reads
            .iter()
            .map(|read| [read.from_index, read.limit, read.last])
            .collect(),
    )
}

#[tokio::test]
async fn filtered_reads_continue_where_they_broke() {
    let subject = || Selection::new().subject("s");
    let broken = |first| vec![Ok(first), Err(Status::unavailable("broken"))];
    let rest = || vec![Ok(message(&[70], 90))];
    assert_eq!(
        read_with(subject(), vec![broken(message(&[5, 9], 40)), rest()]).await,
        (Ok((vec![5, 9, 70], 90)), vec![[1, 0, 0], [41, 0, 0]])
    );
    // Matches after a limit are unread, so a condition must not pass over them.
    assert_eq!(
        read_with(subject().last(3), vec![broken(message(&[5, 9], 9)), rest()]).await,
        (Ok((vec![5, 9, 70], 70)), vec![[1, 0, 3], [10, 1, 0]])
    );
    assert_eq!(
        read_with(subject().last(1), vec![rest()]).await.0,
        Ok((vec![70], 90))
    );
}
