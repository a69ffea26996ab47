//! Watches at replicators without contact to the cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use raftlog_client::{Endpoint, OperationLog, Options};
use raftlog_proto::{
    error::status,
    reason,
    v1::{
        GetLogStatusRequest, GetLogStatusResponse, LoggedOperation, ReadRequest, ReadResponse, WatchRequest,
        WatchResponse,
        operation_log_server::{OperationLog as Service, OperationLogServer},
    },
};
use tokio::{net::TcpListener, sync::mpsc, time::sleep};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Code, Request, Response, Status, transport::Server};

/// Time limit of the client for retries without progress.
const TIMEOUT: Duration = Duration::from_millis(200);
/// Time after which a replicator ends a watch.
const WATCH_LIFETIME: Duration = Duration::from_millis(50);
/// Number of watches that end before an operation is committed.
const ENDED: u32 = 10;

/// A replicator that has no contact with the cluster for a while. Clones count watches together.
#[derive(Clone, Default)]
struct MockIsolatedReplicator {
    watches: Arc<AtomicU32>,
}

#[tonic::async_trait]
impl Service for MockIsolatedReplicator {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;
    type ReadStream = ReceiverStream<Result<ReadResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let index = request.into_inner().from_index;
        let earlier = self.watches.fetch_add(1, Ordering::Relaxed);
        let (messages, queue) = mpsc::channel(1);
        tokio::spawn(async move {
            sleep(WATCH_LIFETIME).await;
            let message = if earlier < ENDED {
                Err(status(Code::Unavailable, reason::NO_LEADER, "no contact"))
            } else {
                let operation = LoggedOperation {
                    index,
                    ..LoggedOperation::default()
                };
                Ok(WatchResponse {
                    operations: vec![operation],
                    ..WatchResponse::default()
                })
            };
            messages.send(message).await.unwrap();
        });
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

#[tokio::test]
async fn watch_survives_an_outage_of_all_nodes_that_is_longer_than_its_timeout() {
    let replicator = MockIsolatedReplicator::default();
    let mut endpoints = Vec::new();
    for _ in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        endpoints.push(Endpoint::parse(&listener.local_addr().unwrap().to_string()).unwrap());
        let service = OperationLogServer::new(replicator.clone());
        let incoming = TcpListenerStream::new(listener);
        tokio::spawn(
            Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming),
        );
    }
    let options = Options {
        timeout: TIMEOUT,
        ..Options::default()
    };
    let log = OperationLog::new(endpoints, options).unwrap();
    let batch = log.watch(7, false, false).next().await.unwrap().unwrap();
    assert_eq!(batch.operations[0].index, 7);
    assert_eq!(replicator.watches.load(Ordering::Relaxed), ENDED + 1);
}
