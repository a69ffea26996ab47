//! The connection to a system under load.

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_client::{Client, Session, Submission};

/// A connection to a system that stores operations. Several clients may write through it at the same time.
pub trait Connection: Send + Sync + 'static {
    /// Writes an operation and waits until the system has acknowledged it. If there is no answer, times out with the reason in one
    /// line.
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>>;
}

impl Connection for Session {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let committed = self.submit(operation).await;
            committed.map(drop).map_err(|error| error.to_string())
        }
        .boxed()
    }
}

/// Concurrent writes share messages.
impl Connection for Client {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        let committed = self.submit(Submission::new(operation));
        committed
            .map(|committed| committed.map(drop).map_err(|error| error.to_string()))
            .boxed()
    }
}
