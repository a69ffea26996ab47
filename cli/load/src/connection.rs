//! The connection to a cluster under load.

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_client::{Client, Session, Submission};
use tonic::Status;

/// Why an operation was not acknowledged.
#[derive(Debug, thiserror::Error)]
pub enum LoadTestWriteError {
    /// A submission through the SDK failed.
    #[error(transparent)]
    Client(raftlog_client::Error),
    /// An append through the SDK failed.
    #[error(transparent)]
    Append(raftlog_client::AppendError),
    /// A bare gRPC call failed.
    #[error("{:?}: {}", .0.code(), .0.message())]
    Call(Status),
}

/// A connection to a cluster. Several clients may write through it at the same time.
pub trait LoadTestConnection: Send + Sync + 'static {
    /// Writes an operation and waits until the cluster has acknowledged it.
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>>;
}

impl LoadTestConnection for Session {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        async move {
            let committed = self.submit(operation).await;
            committed.map(drop).map_err(LoadTestWriteError::Client)
        }
        .boxed()
    }
}

/// Concurrent writes share messages.
impl LoadTestConnection for Client {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        let committed = self.submit(Submission::new(operation));
        committed
            .map(|committed| committed.map(drop).map_err(LoadTestWriteError::Client))
            .boxed()
    }
}
