//! How long commits and execution take, and when the leader was last heard: measured by the core's task, for the status.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftlog_core::{NodeCoreStatus, NodeRole, NodeStatusSummary};
use raftlog_model::ids::Term;
use raftlog_proto::v1::ExecutionBacklog;
use raftlog_time::MonotonicTime;

use super::backlog::ExecutionBacklogTracker;

/// Commit latency, execution backlog and contact with the leader. Clones share the measurements.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeLatencyStats(Arc<Mutex<NodeLatencyMeasurements>>);

#[derive(Debug, Default)]
struct NodeLatencyMeasurements {
    commits: CommitLatencyTotals,
    backlog: ExecutionBacklogTracker,
    /// The term of the leader that this node follows, and when it last heard from it.
    leader_contact: Option<(Term, MonotonicTime)>,
}

/// The batches of operations that this process has committed as leader.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommitLatencyTotals {
    pub(crate) batches: u64,
    /// The sum of their times from append to commit.
    pub(crate) total: Duration,
}

impl NodeLatencyStats {
    fn measured(&self) -> MutexGuard<'_, NodeLatencyMeasurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the status summary after a batch of inputs.
    pub(crate) fn observe(
        &self,
        outline: &NodeStatusSummary,
        commits: CommitLatencyTotals,
        leader_heard_at: Option<MonotonicTime>,
        now: MonotonicTime,
    ) {
        let executed = outline
            .soft_state
            .replicator_connected
            .then_some(outline.executed_index);
        let state = &outline.soft_state;
        let follows = state.leader.is_some() && state.role != NodeRole::Leader;
        let mut measured = self.measured();
        measured.commits = commits;
        measured.backlog.observe(outline.commit_index, executed, now);
        measured.leader_contact = leader_heard_at.filter(|_| follows).map(|at| (state.term, at));
    }

    pub(crate) fn report(&self, now: MonotonicTime) -> (CommitLatencyTotals, Option<ExecutionBacklog>) {
        let measured = self.measured();
        (measured.commits, measured.backlog.report(now))
    }

    /// The time since this node heard from the leader of the status; `None` if it names no other node as leader.
    pub(crate) fn leader_silence(&self, status: &NodeCoreStatus, now: MonotonicTime) -> Option<Duration> {
        if status.leader.is_none() || status.role == NodeRole::Leader {
            return None;
        }
        // The node may have left that leader since the status was made.
        let contact = self
            .measured()
            .leader_contact
            .filter(|(term, _)| *term == status.term);
        Some(contact.map_or(Duration::MAX, |(_, at)| now - at))
    }
}
