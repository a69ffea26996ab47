//! A new member that keeps its whole log gets entries instead of a snapshot. It requests the leader's newest snapshot as well, for its
//! state machine. The leader offers that once the member has caught up, or says that it has none.

use std::time::Duration;

use bytes::Bytes;
use raftlog_raft::feature::FeatureLevel;
use raftlog_raft::ids::{LogIndex, OperationIndex, Term};
use raftlog_storage::snapshots::{SnapshotChecksum, StoredSnapshotManifest};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::store::NodeStorage;

/// A leader of version 0.2.0 does not respond unless it has compacted its log. A member waits this long while it may have such a leader.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// The request of a new member.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewestSnapshotRequest {
    /// The last entry of the snapshot that the leader has offered last; 0 if it has none.
    pub(super) offered: Option<LogIndex>,
    expires_at: MonotonicTime,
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
        let raft = &self.raft;
        if raft.configuration().member(raft.id()).is_none() {
            // This member is still copying the log, and has not reached the configuration that lists it.
            return false;
        }
        let expires_at = now + OFFER_TIMEOUT;
        let request = self.transfers.newest.get_or_insert(NewestSnapshotRequest {
            offered: None,
            expires_at,
        });
        let receiver = &self.transfers.receiver;
        if receiver.is_in_progress()
            || receiver.has_rejected_gap(raft)
            || !raft.has_live_leader(now)
            || raft.feature_level() >= FeatureLevel::CONSUMERS
        {
            request.expires_at = expires_at;
        }
        let (last, index) = store
            .newest_contents()
            .map_or((LogIndex(0), OperationIndex(0)), |(last, contents)| {
                (last, contents.position.index)
            });
        let has_it = request.offered.is_some_and(|offered| offered <= last) && !receiver.is_in_progress();
        let is_over = has_it || now >= request.expires_at || raft.is_leader();
        if is_over {
            self.transfers.newest = None;
            self.replicator.feed.newest_snapshot_known(index);
        }
        !is_over
    }
}
