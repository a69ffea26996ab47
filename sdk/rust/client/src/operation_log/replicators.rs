//! The replicators that a reader knows, with its connections to them.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use raftlog_proto::{
    MESSAGE_BYTES_MAX,
    v1::{GetLogStatusRequest, GetLogStatusResponse, operation_log_client::OperationLogClient},
};
use tonic::Status;

use crate::{
    channels::{ConnectionPool, EndpointConnectError},
    connection::GrpcConnection,
    endpoint::Endpoint,
    error::{Error, describe},
    leader_preference::ReadRoutingLeaderHint,
    options::Options,
    targets::EndpointSelector,
};

/// While nothing arrives, a watch asks another replicator at this interval whether it has newer operations.
const STALENESS_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// A watch moves to a replicator that is still ahead after this time: replicators receive an operation at slightly different times.
const AHEAD_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct SharedLogReaderState {
    pub(super) options: Options,
    pub(super) targets: Mutex<EndpointSelector>,
    pub(super) channels: Arc<ConnectionPool>,
    pub(super) load_target: Arc<ReadRoutingLeaderHint>,
}

impl SharedLogReaderState {
    pub(super) async fn channel(
        &self,
        replicator: &Endpoint,
        timeout: Duration,
    ) -> Result<GrpcConnection, Status> {
        let connected = self.channels.get(replicator, &self.options, timeout).await;
        connected.map_err(|failed| not_connected(&failed))
    }

    /// Sends a request without retries. The error identifies the replicator.
    pub(super) async fn call_once<T>(
        &self,
        replicator: &Endpoint,
        timeout: Duration,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Error> {
        let answer = match tokio::time::timeout(timeout, request).await {
            Ok(answer) => answer.map_err(|status| describe(&status)),
            Err(_) => Err(format!("no answer within {} ms", timeout.as_millis())),
        };
        answer.map_err(|message| {
            self.channels.forget(replicator);
            Error::Failed(format!("{replicator}: {message}"))
        })
    }

    pub(super) async fn status_of(
        &self,
        replicator: &Endpoint,
        timeout: Duration,
    ) -> Result<GetLogStatusResponse, Error> {
        self.log_status(replicator, GetLogStatusRequest::default(), timeout)
            .await
    }

    pub(super) async fn log_status(
        &self,
        replicator: &Endpoint,
        message: GetLogStatusRequest,
        timeout: Duration,
    ) -> Result<GetLogStatusResponse, Error> {
        let request = async {
            let channel = self.channel(replicator, timeout).await?;
            Ok(log_client(channel).get_log_status(message).await?.into_inner())
        };
        self.call_once(replicator, timeout, request).await
    }

    /// Waits until another replicator has had operations for some time that `current` lacks.
    pub(super) async fn replicator_ahead(&self, current: &Endpoint) -> Endpoint {
        let endpoints = self.targets().endpoints().to_vec();
        let others = endpoints.iter().filter(|endpoint| *endpoint != current).cycle();
        let status = |replicator| self.status_of(replicator, self.options.connect_timeout);
        for other in others {
            tokio::time::sleep(STALENESS_CHECK_INTERVAL).await;
            let Ok(there) = status(other).await else { continue };
            let lacks_operations = |here: &GetLogStatusResponse| {
                here.cluster_id == there.cluster_id && here.commit_index < there.commit_index
            };
            if status(current).await.is_ok_and(|here| lacks_operations(&here)) {
                tokio::time::sleep(AHEAD_MIN).await;
                if status(current).await.is_ok_and(|here| lacks_operations(&here)) {
                    return other.clone();
                }
            }
        }
        // There is no other.
        std::future::pending().await
    }

    pub(super) fn targets(&self) -> MutexGuard<'_, EndpointSelector> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The cluster that a replicator belongs to.
pub(super) fn cluster_of(channel: GrpcConnection) -> Pin<Box<dyn Future<Output = Option<u64>> + Send>> {
    Box::pin(async {
        let mut client = OperationLogClient::new(channel);
        let status = client.get_log_status(GetLogStatusRequest::default()).await.ok()?;
        Some(status.get_ref().cluster_id).filter(|&cluster| cluster != 0)
    })
}

pub(super) fn log_client(channel: GrpcConnection) -> OperationLogClient<GrpcConnection> {
    OperationLogClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(super) fn not_connected(failed: &EndpointConnectError) -> Status {
    Status::unavailable(format!("cannot connect: {}", failed.message))
}
