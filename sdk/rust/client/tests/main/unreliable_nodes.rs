//! Submissions through nodes that reject requests, break connections, and lose responses after an append. Each operation must be in the log
//! once, in the order of its stream, and each response must contain the right index.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::common::unreachable_endpoint;
use bytes::Bytes;
use raftlog_client::{Backoff, Client, Endpoint, Error, Options, Submission};
use raftlog_proto::{
    error::{committed_not_executed, status},
    reason,
    v1::{
        AcceptHistoryLossRequest, GetStatusRequest, GetStatusResponse, IndexRun, OpenSessionRequest,
        OpenSessionResponse, QueryRequest, QueryResponse, SubmitClientRequestRequest,
        SubmitClientRequestResponse, SubmitStreamRequest, SubmitStreamResponse, WaitFor,
        operations_server::{Operations, OperationsServer},
    },
};
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::service::InterceptorLayer;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status, Streaming, transport::Server};

/// The state that all nodes share.
struct MockClusterState {
    log: Vec<Bytes>,
    indexes: BTreeMap<(String, u64), u64>,
    sessions: u64,
    has_hung: bool,
    random: ChaCha8Rng,
}

impl MockClusterState {
    fn new(seed: u64) -> Self {
        let random = ChaCha8Rng::seed_from_u64(seed);
        Self {
            log: Vec::new(),
            indexes: BTreeMap::new(),
            sessions: 0,
            has_hung: false,
            random,
        }
    }

    /// Appends an operation, unless its client ID and sequence were appended before, and returns its index.
    fn append(&mut self, client_id: &str, sequence: u64, operation: Bytes) -> u64 {
        let next = u64::try_from(self.log.len()).unwrap() + 1;
        if client_id.is_empty() {
            self.log.push(operation);
            return next;
        }
        let index = *self
            .indexes
            .entry((client_id.to_owned(), sequence))
            .or_insert(next);
        if index == next {
            self.log.push(operation);
        }
        index
    }

    fn occurs_once_in(&mut self, times: u32) -> bool {
        self.random.next_u32().is_multiple_of(times)
    }
}

#[derive(Clone)]
struct MockUnreliableNode(Arc<Mutex<MockClusterState>>);

#[tonic::async_trait]
impl Operations for MockUnreliableNode {
    type SubmitStreamStream = Pin<Box<dyn Stream<Item = Result<SubmitStreamResponse, Status>> + Send>>;

    async fn submit_client_request(
        &self,
        request: Request<SubmitClientRequestRequest>,
    ) -> Result<Response<SubmitClientRequestResponse>, Status> {
        let request = request.into_inner();
        if request.wait_for() == WaitFor::Executed {
            return Err(self.append_only(request).await);
        }
        let mut cluster = self.0.lock().unwrap();
        if cluster.occurs_once_in(5) {
            return Err(status(Code::Unavailable, reason::NO_LEADER, "no leader is known"));
        }
        let index = cluster.append(&request.client_id, request.sequence, request.operation);
        if cluster.occurs_once_in(5) {
            return Err(status(
                Code::Aborted,
                reason::LEADERSHIP_LOST,
                "leadership was lost",
            ));
        }
        if cluster.occurs_once_in(10) {
            return Err(Status::unavailable("broken"));
        }
        Ok(Response::new(SubmitClientRequestResponse {
            index,
            term: 1,
            leader_node: 1,
            ..Default::default()
        }))
    }

    async fn submit_stream(
        &self,
        request: Request<Streaming<SubmitStreamRequest>>,
    ) -> Result<Response<Self::SubmitStreamStream>, Status> {
        let (responses, stream) = mpsc::channel(16);
        let node = self.clone();
        tokio::spawn(async move {
            if let Err(status) = node.serve_stream(request.into_inner(), &responses).await {
                let _ = responses.send(Err(status)).await;
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn open_session(
        &self,
        _: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        let mut cluster = self.0.lock().unwrap();
        if cluster.occurs_once_in(2) {
            return Err(status(Code::Unavailable, reason::NO_LEADER, "no leader is known"));
        }
        cluster.sessions += 1;
        Ok(Response::new(OpenSessionResponse {
            client_id: format!("~{}", cluster.sessions),
        }))
    }

    /// Supports the query `last`, which fails with all transient errors; `hang`, to which the first node never responds; and `stuck`, which
    /// no node can execute.
    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<QueryResponse>, Status> {
        let query = request.into_inner().query;
        let (error, hangs, index) = {
            let mut cluster = self.0.lock().unwrap();
            let index = u64::try_from(cluster.log.len()).unwrap();
            let hangs = query == "hang" && !std::mem::replace(&mut cluster.has_hung, true);
            (cluster.random.random_range(0..8), hangs, index)
        };
        let answer = |result: &'static str| QueryResponse {
            result: Bytes::from_static(result.as_bytes()),
            index,
            term: 1,
        };
        match (&*query, error) {
            _ if hangs => std::future::pending().await,
            (b"hang", _) => Ok(Response::new(answer("hung"))),
            (b"last", 0) => Err(status(Code::Unavailable, reason::NO_LEADER, "no leader")),
            (b"last", 1) => Err(status(Code::DeadlineExceeded, reason::NO_LEADER, "late")),
            (b"last", 2) | (b"stuck", _) => {
                Err(status(Code::DeadlineExceeded, reason::NOT_EXECUTED, "stuck"))
            }
            (b"last", 3) => Err(status(Code::Unavailable, reason::NO_REPLICATOR, "away")),
            (b"last", 4) => Err(status(Code::ResourceExhausted, reason::BACKPRESSURE, "too much")),
            (b"last", 5) => Err(status(Code::Unavailable, reason::STOPPING, "stopping")),
            (b"last", 6) => Err(Status::unavailable("broken")),
            (b"last", _) => Ok(Response::new(answer("op"))),
            (b"9", _) => Err(status(Code::OutOfRange, reason::OUT_OF_RANGE, "not yet")),
            _ => Err(status(
                Code::InvalidArgument,
                reason::INVALID_QUERY,
                "ask for last",
            )),
        }
    }

    async fn get_status(&self, _: Request<GetStatusRequest>) -> Result<Response<GetStatusResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
}

impl MockUnreliableNode {
    /// Appends an operation that is never executed. Only the first call gets a response.
    async fn append_only(&self, request: SubmitClientRequestRequest) -> Status {
        let (index, hangs) = {
            let mut cluster = self.0.lock().unwrap();
            let index = cluster.append(&request.client_id, request.sequence, request.operation);
            (index, std::mem::replace(&mut cluster.has_hung, true))
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        let message = format!("operation {index} is committed, but was not executed in time: stuck");
        committed_not_executed(Code::DeadlineExceeded, index, message)
    }

    /// Appends the operations of a stream in order. Ends the stream at random, with or without the last responses.
    async fn serve_stream(
        &self,
        mut messages: Streaming<SubmitStreamRequest>,
        responses: &mpsc::Sender<Result<SubmitStreamResponse, Status>>,
    ) -> Result<(), Status> {
        let mut client_id = String::new();
        let mut sequence = 0;
        while let Some(message) = messages.message().await? {
            if let Some(header) = message.header {
                client_id = header.client_id;
                sequence = header.first_sequence;
            }
            let mut runs = Vec::new();
            let mut failure = None;
            {
                let mut cluster = self.0.lock().unwrap();
                let loses_responses = cluster.occurs_once_in(4);
                for operation in message.operations {
                    if cluster.occurs_once_in(150) {
                        failure = Some(status(
                            Code::ResourceExhausted,
                            reason::BACKPRESSURE,
                            "too many operations are pending",
                        ));
                        break;
                    }
                    let first_index = cluster.append(&client_id, sequence, operation);
                    sequence += 1;
                    runs.push(IndexRun {
                        first_index,
                        count: 1,
                    });
                }
                if loses_responses {
                    runs.clear();
                    failure = Some(status(
                        Code::Aborted,
                        reason::FORWARD_BROKEN,
                        "the connection to the leader broke",
                    ));
                }
            }
            let response = SubmitStreamResponse {
                runs,
                term: 1,
                leader_node: 1,
                ..Default::default()
            };
            let _ = responses.send(Ok(response)).await;
            if let Some(status) = failure {
                return Err(status);
            }
        }
        Ok(())
    }
}

async fn start(seed: u64, nodes: usize) -> (Client, Arc<Mutex<MockClusterState>>) {
    let cluster = Arc::new(Mutex::new(MockClusterState::new(seed)));
    let mut endpoints = Vec::new();
    for _ in 0..nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        endpoints.push(Endpoint::parse(&listener.local_addr().unwrap().to_string()).unwrap());
        let service = OperationsServer::new(MockUnreliableNode(Arc::clone(&cluster)));
        tokio::spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true))),
        );
    }
    let backoff = Backoff {
        base: Duration::from_millis(1),
        cap: Duration::from_millis(5),
    };
    let options = Options {
        backoff,
        timeout: Duration::from_mins(1),
        ..Options::default()
    };
    (Client::new(endpoints, options).unwrap(), cluster)
}

fn with_timeout(client: &Client, timeout: Duration) -> Client {
    let options = Options {
        timeout,
        ..*client.options()
    };
    Client::new(client.endpoints(), options).unwrap()
}

fn seeds() -> Vec<u64> {
    match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().expect("SEED is a number")],
        Err(_) => (0..4).map(|_| rand::rng().random()).collect(),
    }
}

/// Runs the seeds concurrently, because each mostly waits for its backoff.
async fn for_each_seed<F: Future<Output = ()> + Send + 'static>(test: impl Fn(u64) -> F) {
    let spawn = |seed| (seed, tokio::spawn(test(seed)));
    let runs: Vec<_> = seeds().into_iter().map(spawn).collect();
    for (seed, run) in runs {
        println!(
            "seed {seed}; replay with SEED={seed} cargo test -p raftlog-client --test main unreliable_nodes"
        );
        run.await.expect("the seed that was printed last passes");
    }
}

fn operation(number: u64) -> Bytes {
    format!("operation-{number}").into()
}

#[tokio::test]
async fn stream_appends_each_operation_once_and_in_order() {
    const OPERATIONS: u64 = 5000;
    for_each_seed(|seed| async move {
        let (client, cluster) = start(seed, 3).await;
        let (sender, mut receiver) = client.open_session().await.unwrap().into_stream();
        let sending = tokio::spawn(async move {
            for number in 1..=OPERATIONS {
                assert!(
                    sender.send(operation(number)).await.unwrap(),
                    "the stream failed at {number}"
                );
            }
        });
        let mut answered = 0;
        while let Some(run) = receiver.next().await {
            let run = run.unwrap();
            assert_eq!(
                (run.first_sequence, run.first_index),
                (answered + 1, answered + 1)
            );
            answered += run.count;
        }
        sending.await.unwrap();
        assert_eq!(answered, OPERATIONS);
        let expected: Vec<Bytes> = (1..=OPERATIONS).map(operation).collect();
        assert!(
            cluster.lock().unwrap().log == expected,
            "the log differs from the operations that were sent"
        );
    })
    .await;
}

#[tokio::test]
async fn concurrent_submissions_in_a_session_are_appended_once() {
    const OPERATIONS: u64 = 500;
    for_each_seed(|seed| async move {
        let (client, cluster) = start(seed, 3).await;
        let session = Arc::new(client.open_session().await.unwrap());
        let submit = |number| {
            let session = Arc::clone(&session);
            tokio::spawn(async move { (number, session.submit(operation(number)).await.unwrap().index) })
        };
        let tasks: Vec<_> = (1..=OPERATIONS).map(submit).collect();
        let mut indexes = BTreeSet::new();
        for task in tasks {
            let (number, index) = task.await.unwrap();
            indexes.insert(index);
            let held = cluster.lock().unwrap().log[usize::try_from(index).unwrap() - 1].clone();
            assert_eq!(held, operation(number));
        }
        assert_eq!(
            indexes,
            (1..=OPERATIONS).collect(),
            "indexes are dense and unique"
        );
    })
    .await;
}

#[tokio::test]
async fn submission_without_a_session_is_not_retried_after_an_unknown_outcome() {
    for_each_seed(|seed| async move {
        let (client, cluster) = start(seed, 3).await;
        let mut acknowledged = BTreeSet::new();
        let mut unknown = BTreeSet::new();
        for number in 1..=300 {
            match client.submit(Submission::new(operation(number))).await {
                Ok(_) => acknowledged.insert(operation(number)),
                Err(Error::Unknown { .. }) => unknown.insert(operation(number)),
                Err(other) => panic!("{other}"),
            };
        }
        let cluster = cluster.lock().unwrap();
        let held: BTreeSet<Bytes> = cluster.log.iter().cloned().collect();
        assert_eq!(held.len(), cluster.log.len(), "an operation was appended twice");
        assert!(
            held.is_superset(&acknowledged),
            "an acknowledged operation is missing"
        );
        assert!(!unknown.is_empty() && held.is_subset(&acknowledged.union(&unknown).cloned().collect()));
    })
    .await;
}

#[tokio::test]
async fn command_that_cannot_be_undone_has_an_unknown_outcome_if_leadership_is_lost() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::parse(&listener.local_addr().unwrap().to_string()).unwrap();
    let loses_leadership = |_| {
        Err(status(
            Code::Aborted,
            reason::LEADERSHIP_LOST,
            "leadership was lost",
        ))
    };
    let node = MockUnreliableNode(Arc::new(Mutex::new(MockClusterState::new(0))));
    let server = Server::builder()
        .layer(InterceptorLayer::new(loses_leadership))
        .add_service(OperationsServer::new(node));
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    let options = Options {
        timeout: Duration::from_secs(1),
        ..Options::default()
    };
    let client = Client::new(vec![endpoint], options).unwrap();
    let errors = [
        client.raise_feature_level().await.unwrap_err(),
        client
            .accept_history_loss(AcceptHistoryLossRequest::default())
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, Error::Unknown { .. }), "{error:?}");
    }
}

#[tokio::test]
async fn nothing_was_appended_if_no_node_is_reachable() {
    let endpoints = (0..3).map(|_| unreachable_endpoint()).collect();
    let options = Options {
        timeout: Duration::from_millis(300),
        ..Options::default()
    };
    let client = Client::new(endpoints, options).unwrap();
    let error = client.submit(Submission::new("x")).await.unwrap_err();
    assert!(
        matches!(&error, Error::NoLeader(message) if message.contains("nothing was appended")),
        "{error:?}"
    );
    let session = client.session("me", 1).unwrap();
    let (sender, mut receiver) = session.into_stream();
    assert!(sender.send("x").await.unwrap());
    assert!(matches!(receiver.next().await, Some(Err(Error::NoLeader(_)))));
    assert!(receiver.next().await.is_none(), "nothing follows an error");
    assert!(!sender.send("y").await.unwrap(), "the stream has ended");
}

#[tokio::test]
async fn operations_of_an_invalid_size_are_rejected_without_a_request() {
    let client = Client::new(vec![unreachable_endpoint()], Options::default()).unwrap();
    for operation in [Vec::new(), vec![0; raftlog_proto::OPERATION_BYTES_MAX + 1]] {
        let error = client
            .submit(Submission::new(operation.clone()))
            .await
            .unwrap_err();
        assert!(matches!(error, Error::Invalid(_)), "{error:?}");
        let (sender, _receiver) = client.session("me", 1).unwrap().into_stream();
        assert!(matches!(sender.send(operation).await, Err(Error::Invalid(_))));
    }
    assert!(matches!(client.session("", 1), Err(Error::Invalid(_))));
    assert!(matches!(
        client.session("x".repeat(257), 1),
        Err(Error::Invalid(_))
    ));
}

#[tokio::test]
async fn nothing_was_appended_if_the_endpoint_is_not_a_node() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let answer = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n";
            tokio::io::AsyncWriteExt::write_all(&mut stream, answer)
                .await
                .unwrap();
            // Until the client closes the connection.
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        }
    });
    let client = Client::new(Endpoint::parse_list(&address).unwrap(), Options::default()).unwrap();
    let error = client.submit(Submission::new("x")).await.unwrap_err();
    assert!(matches!(error, Error::NoLeader(_)), "{error:?}");
    let expected = format!("{address} is not a node's client port; check --endpoints");
    assert!(error.to_string().contains(&expected), "{error}");
    // Web servers respond like this to calls without TLS.
    assert!(error.to_string().contains("--cacert"), "{error}");
}

#[tokio::test]
async fn query_is_retried_after_transient_errors() {
    for_each_seed(|seed| async move {
        let (client, _) = start(seed, 3).await;
        for _ in 0..50 {
            let answer = client.query("last", false).await.unwrap();
            assert_eq!((&*answer.result, answer.index, answer.term), (&b"op"[..], 0, 1));
        }
    })
    .await;
}

#[tokio::test]
async fn query_is_retried_at_another_node_before_the_timeout() {
    let (client, cluster) = start(1, 2).await;
    let client = with_timeout(&client, Duration::from_secs(4));
    let answer = client.query("hang", true).await.unwrap();
    assert!(cluster.lock().unwrap().has_hung);
    assert_eq!(answer.result, "hung");
}

#[tokio::test]
async fn query_ends_with_the_error_of_the_node() {
    let (client, _) = start(1, 3).await;
    for (query, expected) in [("first", "ask for last"), ("9", "not yet")] {
        let error = client.query(query, false).await.unwrap_err();
        let is_invalid = matches!(error, Error::Invalid(_));
        assert_eq!(is_invalid, query == "first", "{error:?}");
        assert!(error.to_string().contains(expected), "{error}");
    }
    // Long enough for a response on a busy host.
    let client = with_timeout(&client, Duration::from_secs(2));
    let error = client.query("stuck", false).await.unwrap_err();
    assert!(
        matches!(&error, Error::Failed(why) if why.contains("stuck")),
        "{error:?}"
    );
    let too_long = client.query(vec![b'x'; 70_000], false).await.unwrap_err();
    assert!(matches!(too_long, Error::Invalid(_)), "{too_long:?}");
}

/// A later attempt without a response does not change that the operation is committed.
#[tokio::test]
async fn committed_operation_that_is_not_executed_has_no_unknown_outcome() {
    for client_id in ["", "shop"] {
        let (client, cluster) = start(1, 1).await;
        let client = with_timeout(&client, Duration::from_secs(1));
        let submission = Submission {
            client_id: client_id.to_owned(),
            wait_for: raftlog_client::WaitFor::Executed,
            ..Submission::new("op")
        };
        let error = client.submit(submission).await.unwrap_err();
        assert!(
            matches!(&error, Error::Unknown { reason, .. } if reason == reason::NOT_EXECUTED),
            "{error:?}"
        );
        let message = error.to_string();
        assert!(
            message.contains("operation 1 is committed") && !message.contains("outcome unknown"),
            "{message}"
        );
        assert_eq!(cluster.lock().unwrap().log.len(), 1);
    }
}
