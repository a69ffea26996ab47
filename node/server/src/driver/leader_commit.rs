//! The commit index of a leader, for calls that are too frequent to query the core task. Unlike the published status, it never lags behind
//! a response to a client.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raftlog_core::{NodeRole, NodeStatusSummary};
use raftlog_model::ids::OperationIndex;

/// No log gets this long.
const UNKNOWN: u64 = u64::MAX;

/// Clones share the index.
#[derive(Debug, Clone)]
pub(crate) struct SharedCommitIndex(Arc<AtomicU64>);

impl Default for SharedCommitIndex {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(UNKNOWN)))
    }
}

impl SharedCommitIndex {
    /// Takes the status summary after a batch of inputs, before any output of that batch is carried out.
    pub(super) fn observe(&self, outline: &NodeStatusSummary) {
        let leads = outline.soft_state.role == NodeRole::Leader && outline.soft_state.leader_is_live;
        let index = if leads { outline.commit_index.0 } else { UNKNOWN };
        self.0.store(index, Ordering::Release);
    }

    /// `None` unless this node leads and has committed an entry of its term. Another member may have been elected without its knowledge.
    pub(crate) fn get(&self) -> Option<OperationIndex> {
        let index = self.0.load(Ordering::Acquire);
        (index != UNKNOWN).then_some(OperationIndex(index))
    }
}
