//! The commit index of a leader, for calls that are too frequent to query the core task. Unlike the published status, it never lags behind
//! a response to a client.

use std::sync::{Arc, Mutex, PoisonError};

use raftlog_core::{NodeRole, NodeStatusSummary};
use raftlog_model::ids::{OperationIndex, Term};

/// Clones share the index.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedCommitIndex(Arc<Mutex<Option<(Term, OperationIndex)>>>);

impl SharedCommitIndex {
    /// Takes the status summary after a batch of inputs, before any output of that batch is carried out.
    pub(super) fn observe(&self, outline: &NodeStatusSummary) {
        let state = &outline.soft_state;
        let leads = state.role == NodeRole::Leader && state.leader_is_live;
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            leads.then_some((state.term, outline.commit_index));
    }

    /// `None` unless this node leads and has committed an entry of its term. Another member may have been elected without its knowledge.
    pub(crate) fn get(&self) -> Option<OperationIndex> {
        self.with_term().map(|(_, index)| index)
    }

    /// Like [`SharedCommitIndex::get`], with the term in which the node leads.
    pub(crate) fn with_term(&self) -> Option<(Term, OperationIndex)> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
