//! The log on disk. A node compacts its log in memory by its snapshots, so that its memory and the time of its next start stay bounded.
//! The log on disk follows as far as the history has [moved](super::moved_history), or at once if the member keeps no history.

use raftlog_model::ids::LogIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::HistoryState;
use crate::headroom::ReplicatorDiskHeadroom;
use crate::snapshot::contents;
use crate::store::NodeStorage;

impl JoinedNodeCore {
    /// Has the log verify the entries that this start of the node has skipped, and lets the next start skip those that a snapshot covers.
    pub(super) fn retain_history(&mut self, store: &mut NodeStorage) {
        store.wal.verify_in_background();
        self.compact_moved_entries(store);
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

    /// Lets the log on disk begin with a later snapshot, at most with the base.
    fn compact_moved_entries(&self, store: &mut NodeStorage) {
        let candidates = store.wal.compacted_through() + 1..=self.raft.log().base().position.index;
        let snapshots = store
            .snapshots
            .manifests()
            .filter(|manifest| candidates.contains(&manifest.index));
        let ends = snapshots.filter_map(|manifest| contents::base(manifest).ok());
        let end = ends
            .rev()
            .find(|end| self.may_discard(end.operation_index, store));
        if let Some(end) = end {
            store.wal.compact(end.position.index);
            store.keep_first_snapshot();
        }
    }

    /// Whether the replicator has taken over history, or is about to.
    pub(super) fn moves_history(&self, store: &NodeStorage) -> bool {
        store.history.stored().is_some() || self.replicator.feed.reported_progress().history.is_some()
    }

    /// The headroom after a measurement of the volume; `None` if the replicator needs none.
    pub(super) fn headroom(
        &self,
        volume_bytes: u64,
        free_bytes: u64,
        store: &NodeStorage,
    ) -> Option<ReplicatorDiskHeadroom> {
        plant!(NoSpaceLeftForSealing, return None);
        let snapshot_bytes = store.snapshots.newest().map_or(0, |newest| newest.checksum.bytes);
        self.moves_history(store).then(|| {
            ReplicatorDiskHeadroom::measure(volume_bytes, free_bytes, store.wal.disk_bytes(), snapshot_bytes)
        })
    }

    /// Tells consensus whether the disk is full. The replicator's disk counts too, if the replicator can drop nothing to free space.
    pub(super) fn report_disk_space(&mut self, now: MonotonicTime, store: &NodeStorage) {
        let is_full = store.wal.is_full_disk()
            || store.is_at_headroom()
            || self.replicator.feed.has_no_space_for_history();
        if is_full != self.raft.disk_full() {
            self.raft.set_disk_full(now, is_full);
        }
    }

    /// A human-readable reason why this member or its replicator makes no progress.
    pub(super) fn history_gap(&self) -> Option<String> {
        if self.transfers.receiver.has_rejected_gap(&self.raft) {
            let index = self.raft.log().operation_index_at(self.raft.commit());
            return Some(format!(
                "keeps all operations and has those up to index {index}, but its leader offers a snapshot instead of the next: upgrade \
                 the leader if it is older; if no member has these operations, and you can lose the history up to that index, replace this \
                 member with 'raftctl member replace NODE', or, if the cluster cannot commit without it, restart it and its replicator \
                 with --retain-all=false, which gives up their history"
            ));
        }
        if let Some(gap) = self.replicator.feed.gap() {
            return Some(gap.to_owned());
        }
        match self.history {
            // The text has no progress, because the operator writes each new reason to its status.
            HistoryState::Copying { is_stalled: false, .. } => {
                Some("copies the history from other members; 'raftctl status' shows the progress".to_owned())
            }
            HistoryState::Copying { reached, .. } => Some(format!(
                "lacks the history after operation {reached}, and no other member sends it: start a member that has it, or put its \
                 replicator's directory back; if neither exists, see 'raftctl explain'"
            )),
            HistoryState::Lacking => Some(
                "its replicator lacks the beginning of the history: if 'raftctl status' shows another member with the whole history, \
                 start the replicator with an empty directory, and keep the old one"
                    .to_owned(),
            ),
            HistoryState::NotKept | HistoryState::InLog | HistoryState::InReplicator | HistoryState::Unknown | HistoryState::Damaged => None,
        }
    }
}
