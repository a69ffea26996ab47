//! How long commits and execution take: measured by the core's task, for the status.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftlog_core::NodeStatusSummary;
use raftlog_proto::v1::ExecutionBacklog;
use raftlog_time::MonotonicTime;

use super::backlog::ExecutionBacklogTracker;

/// Commit latency and execution backlog. Clones share the measurements.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeLatencyStats(Arc<Mutex<(CommitLatencyTotals, ExecutionBacklogTracker)>>);

/// The batches of operations that this process has committed as leader.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommitLatencyTotals {
    pub(crate) batches: u64,
    /// The sum of their times from append to commit.
    pub(crate) total: Duration,
}

impl NodeLatencyStats {
    fn measured(&self) -> MutexGuard<'_, (CommitLatencyTotals, ExecutionBacklogTracker)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the status summary after a batch of inputs.
    pub(crate) fn observe(
        &self,
        outline: &NodeStatusSummary,
        commits: CommitLatencyTotals,
        now: MonotonicTime,
    ) {
        let executed = outline
            .soft_state
            .replicator_connected
            .then_some(outline.executed_index);
        let (times, backlog) = &mut *self.measured();
        *times = commits;
        backlog.observe(outline.commit_index, executed, now);
    }

    pub(crate) fn report(&self, now: MonotonicTime) -> (CommitLatencyTotals, Option<ExecutionBacklog>) {
        let (times, backlog) = &*self.measured();
        (*times, backlog.report(now))
    }
}
