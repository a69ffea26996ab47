//! Execution progress marks (`executeOn: leader`). The leader appends how far its replicator has executed, and the next
//! leader's replicator continues after that.

use std::sync::Arc;

use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::ParkedOperationSet;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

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

    /// Appends a mark after the leader's replicator has executed through that committed operation. Only one mark is
    /// uncommitted at a time. Returns whether a mark was appended; without progress, none is.
    pub fn mark_execution(&mut self, now: MonotonicTime, through: OperationIndex) -> bool {
        self.raft.expire(now);
        let committed = self.log().committed_operations();
        let is_new = self.execution_mark() < through && through <= committed;
        if !is_new || self.is_marking_execution() || self.executes_in().is_none() {
            return false;
        }
        self.raft.append(Payload::ExecutionProgress {
            executed_through: through,
        });
        true
    }

    /// Like [`RaftReplica::mark_execution`], with the set that the replicator has parked, dropped or skipped by then. If that differs from the
    /// replicated set, a mark is appended even without progress. Returns whether the log has the set now, committed or not. So the result
    /// may be true although nothing was appended.
    pub fn mark_parking(
        &mut self,
        now: MonotonicTime,
        through: OperationIndex,
        set: &ParkedOperationSet,
    ) -> bool {
        self.raft.expire(now);
        let state = self.state();
        let committed = self.log().committed_operations();
        let is_valid = through.max(set.last()) <= committed;
        if !is_valid || self.is_marking_execution() || self.executes_in().is_none() {
            return false;
        }
        let executed_through = through.max(self.execution_mark());
        let changes = state.parked.changes_to(set);
        plant!(ParkedLostInFailover, let changes = changes.filter(|_| through > self.execution_mark()));
        match changes {
            Some(changes) => {
                let changes = Arc::new(changes);
                self.raft.append(Payload::Parking {
                    executed_through,
                    changes,
                });
            }
            None => {
                self.mark_execution(now, through);
            }
        }
        true
    }
}
