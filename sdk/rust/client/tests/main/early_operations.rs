//! Watches at replicators that have dropped different parts of the early operations.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use crate::common::unreachable_endpoint;
use raftlog_client::{Endpoint, Error, OperationLog, Options, Watch};
use raftlog_proto::{
    error::{no_longer_held, status},
    reason,
    v1::{
        GetLogStatusRequest, GetLogStatusResponse, LoggedOperation, ReadRequest, ReadResponse, WatchRequest,
        WatchResponse,
        operation_log_server::{OperationLog as Service, OperationLogServer},
    },
};
use tokio::{net::TcpListener, sync::mpsc};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Code, Request, Response, Status, transport::Server};

/// Number of committed operations.
const LAST: u64 = 12;

/// A replicator that holds the operations starting at an index. Each stream breaks after four operations.
#[derive(Clone, Copy)]
struct MockTrimmedReplicator {
    first: u64,
    tokens: ResumeTokenHandling,
}

/// How a replicator handles resume tokens. A token is the index of the last operation before it.
#[derive(Clone, Copy)]
enum ResumeTokenHandling {
    Accepted,
    /// It is busy at the first request with a token. The others get no response.
    BusyThenSilent(&'static AtomicBool),
    /// It returns tokens, but rejects them as tokens of a different history.
    Rejected,
}

#[tonic::async_trait]
impl Service for MockTrimmedReplicator {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;
    type ReadStream = ReceiverStream<Result<ReadResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let request = request.into_inner();
        let from = match (self.tokens, request.resume_token.as_str()) {
            (_, "") => request.from_index.max(1),
            (ResumeTokenHandling::BusyThenSilent(was_called), _) => {
                if was_called.swap(true, Ordering::Relaxed) {
                    std::future::pending::<()>().await;
                }
                return Err(status(
                    Code::ResourceExhausted,
                    reason::BACKPRESSURE,
                    "it has too many watches",
                ));
            }
            (ResumeTokenHandling::Rejected, _) => {
                return Err(status(
                    Code::FailedPrecondition,
                    reason::OTHER_PAST,
                    "it has a different history",
                ));
            }
            (ResumeTokenHandling::Accepted, token) => {
                assert_eq!(request.from_index, 0, "the request has both an index and a token");
                token.parse::<u64>().unwrap() + 1
            }
        };
        if from < self.first {
            return Err(no_longer_held(
                self.first,
                format!("index {from} is no longer held"),
            ));
        }
        let (messages, queue) = mpsc::channel(2);
        let indexes = from..=LAST.min(from + 3);
        let operations = indexes.map(|index| LoggedOperation {
            index,
            ..LoggedOperation::default()
        });
        let message = WatchResponse {
            operations: operations.collect(),
            commit_index: LAST,
            resume_token: LAST.min(from + 3).to_string(),
            ..Default::default()
        };
        messages.try_send(Ok(message)).unwrap();
        if from + 3 < LAST {
            messages
                .try_send(Err(Status::unavailable("the stream breaks")))
                .unwrap();
        }
        Ok(Response::new(ReceiverStream::new(queue)))
    }

    async fn read(&self, _: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        Err(Status::unimplemented("not used in this test"))
    }

    async fn get_log_status(
        &self,
        _: Request<GetLogStatusRequest>,
    ) -> Result<Response<GetLogStatusResponse>, Status> {
        Err(Status::unimplemented("not used in this test"))
    }
}

/// Starts a replicator for each of these first indexes, and adds an unreachable replicator.
async fn replicators(first_indexes: &[u64]) -> OperationLog {
    let replicators = first_indexes.iter().map(|&first| MockTrimmedReplicator {
        first,
        tokens: ResumeTokenHandling::Accepted,
    });
    start(&replicators.collect::<Vec<_>>(), Duration::from_secs(30)).await
}

/// Starts these replicators and adds an unreachable replicator.
async fn start(replicators: &[MockTrimmedReplicator], timeout: Duration) -> OperationLog {
    let mut endpoints = vec![unreachable_endpoint()];
    for &replicator in replicators {
        endpoints.push(serve(replicator).await);
    }
    let options = Options {
        timeout,
        ..Options::default()
    };
    OperationLog::new(endpoints, options).unwrap()
}

async fn serve(replicator: MockTrimmedReplicator) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let service = OperationLogServer::new(replicator);
    let incoming = TcpListenerStream::new(listener);
    tokio::spawn(
        Server::builder()
            .add_service(service)
            .serve_with_incoming(incoming),
    );
    Endpoint::parse(&address).unwrap()
}

/// Returns the indexes from a watch, and its error, if any.
async fn watch(log: &OperationLog, from: u64) -> (Vec<u64>, Option<Error>) {
    read_all(log.watch(from, true, true)).await
}

async fn read_all(mut watch: Watch) -> (Vec<u64>, Option<Error>) {
    let mut indexes = Vec::new();
    loop {
        match watch.next().await {
            Ok(Some(batch)) => indexes.extend(batch.operations.iter().map(|operation| operation.index)),
            Ok(None) => return (indexes, None),
            Err(error) => return (indexes, Some(error)),
        }
    }
}

#[tokio::test]
async fn operations_dropped_by_a_replicator_are_read_from_another() {
    // In any order of the replicators, and when a stream breaks at an operation that the next replicator has dropped.
    for first_indexes in [[9, 3, 5], [3, 5, 9], [5, 9, 3]] {
        let log = replicators(&first_indexes).await;
        for from in 3..=LAST {
            let (indexes, error) = watch(&log, from).await;
            assert_eq!(error, None, "{first_indexes:?} from {from}");
            assert!(
                indexes.into_iter().eq(from..=LAST),
                "{first_indexes:?} from {from}"
            );
        }
    }
}

#[tokio::test]
async fn error_for_operations_dropped_by_all_contains_the_lowest_held_index() {
    let mut endpoints = Vec::new();
    for first in [9, 3, 5] {
        let tokens = ResumeTokenHandling::Accepted;
        endpoints.push(serve(MockTrimmedReplicator { first, tokens }).await);
    }
    let log = OperationLog::new(endpoints, Options::default()).unwrap();
    for from in [0, 1, 2] {
        let (indexes, error) = watch(&log, from).await;
        assert_eq!(indexes, [] as [u64; 0]);
        let Some(Error::NoLongerHeld {
            first_index: 3,
            message,
        }) = error
        else {
            panic!("{error:?}")
        };
        assert!(
            message.contains("--from 3") && !message.contains('\n'),
            "{message}"
        );
    }
}

#[tokio::test]
async fn resumed_watch_continues_after_its_token() {
    let log = replicators(&[1, 1]).await;
    let (indexes, error) = read_all(log.resume("5".to_owned(), true, true)).await;
    assert_eq!(error, None);
    assert!(indexes.into_iter().eq(6..=LAST));
}

/// The last attempts have no time for a response.
#[tokio::test]
async fn explanation_of_a_replicator_outlasts_later_timeouts() {
    static WAS_CALLED: AtomicBool = AtomicBool::new(false);
    let replicator = MockTrimmedReplicator {
        first: 1,
        tokens: ResumeTokenHandling::BusyThenSilent(&WAS_CALLED),
    };
    let log = start(&[replicator], Duration::from_secs(1)).await;
    let (_, error) = read_all(log.resume("5".to_owned(), true, true)).await;
    let Some(Error::Failed(why)) = error else {
        panic!("{error:?}")
    };
    assert!(
        why.contains("too many watches") && why.contains("the resume token"),
        "{why}"
    );
}

#[tokio::test]
async fn watch_ends_if_the_history_differs() {
    let different = MockTrimmedReplicator {
        first: 1,
        tokens: ResumeTokenHandling::Rejected,
    };
    // The stream breaks after four operations, and the replicator then rejects its own token.
    let log = start(&[different], Duration::from_secs(30)).await;
    let (indexes, error) = watch(&log, 2).await;
    assert!(indexes.into_iter().eq(2..=5));
    assert!(
        matches!(&error, Some(Error::OtherPast(why)) if why.contains("a different history")),
        "{error:?}"
    );
    let compacted = MockTrimmedReplicator {
        first: 9,
        tokens: ResumeTokenHandling::Accepted,
    };
    let (_, error) = read_all(start(&[compacted], Duration::from_secs(1)).await.resume(
        "5".to_owned(),
        true,
        true,
    ))
    .await;
    assert!(
        matches!(&error, Some(Error::NoLongerHeld { first_index: 9, message })
            if message.contains("did not answer") && !message.contains("--from")),
        "{error:?}"
    );
}

#[tokio::test]
async fn results_are_unknown_at_an_endpoint_without_their_hashes() {
    let only_log = MockTrimmedReplicator {
        first: 1,
        tokens: ResumeTokenHandling::Accepted,
    };
    let endpoint = serve(only_log).await;
    let log = OperationLog::new(vec![endpoint.clone()], Options::default()).unwrap();
    let timeout = Duration::from_secs(30);
    assert_eq!(log.result_hashes_of(&endpoint, 0, timeout).await, Ok(None));
    let unreachable = log.result_hashes_of(&unreachable_endpoint(), 0, timeout).await;
    assert!(unreachable.is_err(), "{unreachable:?}");
}
