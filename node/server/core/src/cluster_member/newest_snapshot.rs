//! A new member that keeps its whole log gets entries instead of a snapshot. It requests the leader's newest snapshot as well, for its
//! state machine. The leader offers that once the member has caught up, or says that it has none.
//!
//! A member whose state machine has met a copied hole does the same, until it has a snapshot that covers the hole.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_storage::snapshots::{SnapshotChecksum, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::store::NodeStorage;

/// The pause after an offer that was too old. The request has made the leader take a newer snapshot.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The request of a new member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NewestSnapshotRequest {
    /// The last entry of the snapshot that the leader has offered last; 0 if it has none.
    pub(super) offered: Option<LogIndex>,
    not_before: MonotonicTime,
}

/// The offer of a leader that has no snapshot.
pub(super) fn no_snapshot() -> StoredSnapshotManifest {
    StoredSnapshotManifest {
        index: LogIndex(0),
        term: Term(0),
        metadata: Bytes::new(),
        checksum: SnapshotChecksum::default(),
    }
}

impl JoinedNodeCore {
    /// Continues the request while a state machine waits for it. Returns whether to ask the leader now.
    pub(super) fn requests_newest_snapshot(&mut self, now: MonotonicTime, store: &NodeStorage) -> bool {
        let expired = self.replicator.feed.expired_operation();
        // Without any state in its snapshots, the cluster got its state machine after the hole, and no snapshot will help.
        let is_too_old = self
            .state_snapshot(store)
            .is_some_and(|index| Some(index) < expired);
        let raft = &self.raft;
        if raft.configuration().member(raft.id()).is_none() {
            // This member is still copying the log, and has not reached the configuration that lists it.
            return false;
        }
        let request = self.transfers.newest.get_or_insert_default();
        let receiver = &self.transfers.receiver;
        let (last, index) = store
            .newest_contents()
            .map_or((LogIndex(0), OperationIndex(0)), |(last, contents)| {
                (last, contents.position.index)
            });
        let has_it = request.offered.is_some_and(|offered| offered <= last) && !receiver.is_in_progress();
        if is_too_old {
            if has_it {
                request.offered = None;
                request.not_before = now + RETRY_DELAY;
            }
            return now >= request.not_before && !raft.is_leader();
        }
        let is_over = has_it || raft.is_leader();
        if is_over {
            self.transfers.newest = None;
            self.replicator.feed.newest_snapshot_known(index);
        }
        !is_over
    }
}
