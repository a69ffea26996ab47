//! Execution progress marks (`executeOn: leader`). The leader appends how far its replicator has executed, and the next
//! leader's replicator continues after that.

use super::Raft;
use crate::entry::Payload;
use crate::ids::{OperationIndex, Term};
use raftlog_time::Time;

impl Raft {
    /// The term in which this leader's replicator may execute. `None` until the leader has committed an entry of its
    /// term, and with it all marks of earlier leaders, and while leadership is being transferred.
    pub fn executes_in(&self) -> Option<Term> {
        let leads = self.is_leader() && self.term_has_commit() && !self.is_transferring();
        leads.then_some(self.term)
    }

    /// The committed progress mark: later leaders' replicators do not execute these operations again.
    pub fn execution_mark(&self) -> OperationIndex {
        self.log.committed_executed_through()
    }

    /// Whether an uncommitted mark is in the log.
    pub fn is_marking_execution(&self) -> bool {
        self.log.replicated_state().executed_through > self.execution_mark()
    }

    /// Appends a mark after the leader's replicator has executed through that committed operation. Only one mark is
    /// uncommitted at a time. Returns whether a mark was appended; without progress, none is.
    pub fn mark_execution(&mut self, now: Time, through: OperationIndex) -> bool {
        self.expire(now);
        let committed = self.log.operation_index_at(self.commit);
        let is_new = self.execution_mark() < through && through <= committed;
        if !is_new || self.is_marking_execution() || self.executes_in().is_none() {
            return false;
        }
        self.append_payload(Payload::ExecutionProgress {
            executed_through: through,
        });
        true
    }
}
