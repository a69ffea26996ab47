//! The tasks of the process, and the order in which they end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use raftlog_model::ids::NodeNumber;
use raftlog_storage::FilesLostError;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::consumers::ConsumerRuntime;

/// Maximum time for servers to end after their calls.
const SERVERS_END_MAX: Duration = Duration::from_secs(1);

/// The process ends with the first of these.
pub(super) struct ReplicatorTasks {
    pub(super) driver: JoinHandle<anyhow::Result<()>>,
    pub(super) lost_files: oneshot::Receiver<FilesLostError>,
    pub(super) index: JoinHandle<()>,
    pub(super) consumers: JoinHandle<()>,
    pub(super) grpc: JoinSet<Result<(), String>>,
    pub(super) http: JoinHandle<()>,
}

/// The executor stops at once, and everything else after the consumers have stored their state.
pub(super) struct ShutdownOrder {
    pub(super) executor: CancellationToken,
    pub(super) consumers: Arc<ConsumerRuntime>,
    pub(super) rest: CancellationToken,
}

impl ReplicatorTasks {
    /// Runs until a task ends, or until `asked_to_stop` returns the name of a signal.
    pub(super) async fn supervise(
        mut self,
        node: NodeNumber,
        shutdown: ShutdownOrder,
        asked_to_stop: impl Future<Output = &'static str>,
    ) -> anyhow::Result<()> {
        let ended = tokio::select! {
            ended = &mut self.driver => ended,
            Ok(lost) = self.lost_files => bail!("{lost}"),
            Err(error) = self.index => bail!("the task of the index of subjects ended: {error}"),
            Err(error) = self.consumers => bail!("the task of consumers ended: {error}"),
            // A replicator without its ports is useless. A restart may be able to bind them again.
            Some(ended) = self.grpc.join_next() => bail!("a gRPC server ended: {ended:?}"),
            ended = &mut self.http => bail!("the HTTP server ended: {ended:?}"),
            signal = asked_to_stop => {
                info!(%signal, "Node {node}: its replicator stops on {signal}");
                shutdown.executor.cancel();
                shutdown.consumers.stop().await;
                shutdown.rest.cancel();
                self.driver.await
            }
        };
        shutdown.rest.cancel();
        // Connections that are still open are closed by the exit.
        let all_ended = async { while self.grpc.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(SERVERS_END_MAX, all_ended).await;
        self.grpc.shutdown().await;
        self.http.abort();
        let _ = self.http.await;
        ended.map_err(|error| anyhow!("the core's task ended: {error}"))?
    }
}
