//! A member with `retain_all`. It compacts only its log in memory, so that its memory and the time of its next start stay bounded.

use raftlog_raft::ids::LogIndex;
use raftlog_time::Time;

use super::ClusterMember;
use crate::store::Store;

impl ClusterMember {
    /// Has the log verify the entries that this start of the node has skipped, and lets the next start skip those that a snapshot covers.
    pub(super) fn retain_history(&mut self, store: &mut Store) {
        store.wal.verify_in_background();
        if !self.raft.config().retain_all {
            return;
        }
        let start = store.history_start(self.raft.log());
        self.raft.set_history_start(start);
        // A start begins with the older snapshot, whose last entry it compares with the log.
        let older = store
            .snapshots
            .manifests()
            .next()
            .map_or(LogIndex(0), |older| older.index);
        store
            .wal
            .checkpoint(older.min(self.raft.commit()).saturating_sub(1));
    }

    /// Tells consensus whether the disk is full. The replicator's disk counts too, if the replicator can drop nothing to free space.
    pub(super) fn report_disk_space(&mut self, now: Time, store: &Store) {
        let is_full = store.wal.is_full_disk() || self.replicator.feed.has_no_space_for_history();
        if is_full != self.raft.disk_full() {
            self.raft.set_disk_full(now, is_full);
        }
    }

    /// Why this member or its replicator gets no further, for people.
    pub(super) fn history_gap(&self) -> Option<String> {
        if self.transfers.receiver.has_refused_gap(&self.raft) {
            let index = self.raft.log().operation_index_at(self.raft.commit());
            return Some(format!(
                "keeps all operations and has those up to index {index}, but its leader offers a snapshot instead of the next: upgrade \
                 the leader if it is older; if no member has these operations, and you can lose the history up to that index, replace this \
                 member with 'raftctl member replace NODE', or, if the cluster cannot commit without it, restart it and its replicator \
                 with --retain-all=false, which gives up their history"
            ));
        }
        self.replicator.feed.gap().map(str::to_owned)
    }
}
