//! Reads snapshots from disk, for the replicator and for clients that download a snapshot.

use std::collections::BTreeMap;

use raftlog_model::ids::{LogIndex, RequestId};
use raftlog_storage::snapshots::SnapshotStore;

use crate::api::SnapshotId;

#[derive(Debug, Default)]
pub(super) struct PendingSnapshotReads {
    last_read: u64,
    /// The read whose data go to the replicator.
    restore: Option<u64>,
    downloads: BTreeMap<u64, RequestId>,
}

/// The receiver of the data of a read.
pub(super) enum SnapshotReadRecipient {
    Replicator,
    Client(RequestId),
}

impl PendingSnapshotReads {
    /// Starts a read for the replicator. Returns whether it could be started.
    pub(super) fn restore(&mut self, at: LogIndex, offset: u64, snapshots: &mut SnapshotStore) -> bool {
        self.last_read += 1;
        // An error means that the snapshot was removed, or rarely that too many reads are pending. Either way the restore starts over.
        let is_reading = snapshots.read(self.last_read, at, offset).is_ok();
        self.restore = is_reading.then_some(self.last_read);
        is_reading
    }

    /// Starts a read for a client. Returns whether it could be started.
    pub(super) fn download(
        &mut self,
        id: RequestId,
        snapshot: SnapshotId,
        offset: u64,
        snapshots: &mut SnapshotStore,
    ) -> bool {
        let is_stored = snapshots
            .manifests()
            .any(|manifest| SnapshotId::of(manifest) == snapshot);
        self.last_read += 1;
        let is_reading = is_stored && snapshots.read(self.last_read, snapshot.index, offset).is_ok();
        if is_reading {
            self.downloads.insert(self.last_read, id);
        }
        is_reading
    }

    /// Ends a pending read; `None` if it belongs to another part of the node.
    pub(super) fn read_done(&mut self, read: u64) -> Option<SnapshotReadRecipient> {
        if self.restore == Some(read) {
            self.restore = None;
            return Some(SnapshotReadRecipient::Replicator);
        }
        self.downloads.remove(&read).map(SnapshotReadRecipient::Client)
    }
}
