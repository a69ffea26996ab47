//! The connections that the task of every executor has to the rest of the process.

use std::sync::Arc;

use raftlog_history::OperationFetchError;
use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_proto::v1::ExecutorStatus;
use raftlog_replicate_log::LogOperation;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::query::PendingExecutorQuery;

/// Reads the replicator's log, apart from the operations that the core hands out.
#[tonic::async_trait]
pub trait ExecutorLogSource: Send + Sync {
    /// Committed operations from `from` on: as many as fit into `bytes_max`, and at least one if `from` is committed. `None` if the
    /// process is stopping. They include expired operations that are no holes yet, which an executor still gets.
    async fn read(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        bytes_max: usize,
    ) -> Option<Result<Vec<LogOperation>, OperationFetchError>>;

    /// Turns the expired operations into holes, as clients have to see them.
    fn mask_expired(&self, operations: Vec<LogOperation>) -> Vec<LogOperation>;
}

/// The parts of the process that an executor needs.
pub struct ExecutorProcessResources {
    /// The log.
    pub source: Arc<dyn ExecutorLogSource>,
    /// Set before the first operation arrives.
    pub cluster: watch::Receiver<Option<ClusterId>>,
    /// Cancelled when the process shuts down.
    pub stopping: CancellationToken,
}

/// The task's side of an [`ExecutorRuntime`](super::ExecutorRuntime).
pub(super) struct ExecutorTaskContext {
    pub(super) node: NodeNumber,
    pub(super) host: ExecutorProcessResources,
    pub(super) queries: mpsc::Receiver<PendingExecutorQuery>,
    pub(super) status: watch::Sender<ExecutorStatus>,
}
