//! Checkpoints: the entries by which the leader stores what its replicator has changed in the [table](raftlog_model::table).

use std::sync::Arc;

use raftlog_model::ids::Term;
use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::entry::Payload;

impl RaftReplica {
    /// The term in which this leader may append a checkpoint now. The table at the end of its log is then the committed table, and
    /// changes only by [`RaftReplica::append_checkpoint`] for the rest of the term.
    pub fn checkpoints_in(&self) -> Option<Term> {
        let term = self.executes_in()?;
        let is_settled = !self.log().state().has_uncommitted_checkpoint() && !self.has_uncommitted_expiry();
        plant!(EpochBeginsEarly, let is_settled = true);
        is_settled.then_some(term)
    }

    /// Appends changes that the table accepts, unless this leader has to wait. Returns whether it did. Checkpoints get no more space
    /// than operations of clients.
    pub fn append_checkpoint(&mut self, now: MonotonicTime, changes: &Arc<ReplicatedKvTableDelta>) -> bool {
        self.raft.expire(now);
        self.check_space(now).is_ok() && self.append_checkpoint_for_expiry(now, changes)
    }

    /// Like [`RaftReplica::append_checkpoint`], but also if disks are full. The caller limits the use of the reserves.
    pub fn append_checkpoint_for_expiry(
        &mut self,
        now: MonotonicTime,
        changes: &Arc<ReplicatedKvTableDelta>,
    ) -> bool {
        if !self.is_ready_for_checkpoint(now) {
            return false;
        }
        assert!(
            self.state().accepts(changes),
            "followers would refuse the checkpoint"
        );
        self.raft.append(Payload::ConsumerCheckpoint(Arc::clone(changes)));
        true
    }

    pub(super) fn is_ready_for_checkpoint(&mut self, now: MonotonicTime) -> bool {
        self.raft.expire(now);
        self.checkpoints_in().is_some() && self.pause_reason().is_none() && self.memory_left() > 0
    }
}
