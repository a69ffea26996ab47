//! Execution progress marks (`executeOn: leader`). The leader appends how far its replicator has executed, and the next
//! leader's replicator continues after that.

use std::sync::Arc;

use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSet;
use raftlog_model::rejection::AppendRejection;
use raftlog_planted::plant;

use super::RaftReplica;
use crate::entry::Payload;

impl RaftReplica {
    /// The term in which this leader's replicator may execute. `None` until the leader has committed an entry of its
    /// term, and with it all marks of earlier leaders, below the levels at which a cluster serves, and while leadership is being transferred.
    pub fn executes_in(&self) -> Option<Term> {
        let leads =
            self.is_leader() && self.term_has_commit() && self.has_served_level() && !self.is_transferring();
        leads.then(|| self.term())
    }

    /// The committed progress mark: later leaders' replicators do not execute these operations again.
    pub fn execution_mark(&self) -> OperationIndex {
        self.log().state().committed_executed_through()
    }

    /// Whether an uncommitted mark is in the log.
    pub fn is_marking_execution(&self) -> bool {
        self.log().state().has_uncommitted_mark()
    }

    /// The entry of an [`OwnEntry::Mark`](super::OwnEntry::Mark). There is none without progress or a change of the parked set.
    pub(super) fn mark(
        &self,
        through: OperationIndex,
        parked: Option<&ParkedOperationSet>,
    ) -> Result<Option<Payload>, AppendRejection> {
        if through.max(parked.map_or_default(ParkedOperationSet::last)) > self.log().committed_operations() {
            return Err(AppendRejection::Early);
        }
        let has_progress = through > self.execution_mark();
        let executed_through = through.max(self.execution_mark());
        let changes = parked.and_then(|set| self.state().parked.changes_to(set));
        plant!(ParkedLostInFailover, let changes = changes.filter(|_| has_progress));
        Ok(match changes {
            Some(changes) => Some(Payload::Parking {
                executed_through,
                changes: Arc::new(changes),
            }),
            None => has_progress.then_some(Payload::ExecutionProgress { executed_through }),
        })
    }
}
