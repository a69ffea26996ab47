//! Checkpoints: the entries by which the leader stores what its replicator has changed in the [table](crate::table).

use std::sync::Arc;

use raftlog_planted::plant;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::Term;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::entry::Payload;
use crate::table::ReplicatedKvTableDelta;

impl RaftReplica {
    /// The term in which this leader may append a checkpoint now. The table at the end of its log is then the committed table, and
    /// changes only by [`RaftReplica::append_checkpoint`] for the rest of the term.
    pub fn checkpoints_in(&self) -> Option<Term> {
        let term = self.executes_in()?;
        let is_settled = !self.log().state().has_uncommitted_checkpoint();
        plant!(EpochBeginsEarly, let is_settled = true);
        (self.committed_feature_level() >= FeatureLevel::CONSUMERS && is_settled).then_some(term)
    }

    /// Appends changes that the table accepts, unless this leader has to wait. Returns whether it did. Checkpoints get no more space
    /// than operations of clients.
    pub fn append_checkpoint(&mut self, now: MonotonicTime, changes: &Arc<ReplicatedKvTableDelta>) -> bool {
        self.raft.expire(now);
        if self.checkpoints_in().is_none() || self.pause_reason().is_some() || self.check_space(now).is_err()
        {
            return false;
        }
        assert!(
            self.state().accepts(changes),
            "followers would refuse the checkpoint"
        );
        self.raft.append(Payload::ConsumerCheckpoint(Arc::clone(changes)));
        true
    }
}
