//! A node's data on disk: the log, and the snapshots next to it. Both submit operations to the same disk; the operation's ID tells
//! which of the two it belongs to.

use std::time::Duration;

use raftlog_application::clock_corrections::ClockJumpHistory;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::LogEntry;
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_storage::snapshots::{SnapshotStore, SnapshotStoreEvent, StoredSnapshotManifest};
use raftlog_storage::{
    DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome, FatalStorageError,
    StorageOpenError, Wal, WalEvent,
};

use crate::headroom::ReplicatorDiskHeadroom;
use crate::history_file::{ErasureWatermark, ReplicatorHasCap, RetainedHistoryStart};
use crate::metadata_file::{MetadataFile, MetadataFileValue as _};
use crate::snapshot::contents::{self, SnapshotContentsInfo};

/// The time between two attempts to write to a full disk.
pub(super) const FULL_DISK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The log and the snapshots.
#[derive(Debug)]
pub(super) struct NodeStorage {
    pub(super) wal: Wal<LogEntry>,
    pub(super) snapshots: SnapshotStore,
    pub(super) history: MetadataFile<RetainedHistoryStart>,
    pub(super) cap: MetadataFile<ReplicatorHasCap>,
    pub(super) erased: MetadataFile<ErasureWatermark>,
    clock_jumps: MetadataFile<ClockJumpHistory>,
    /// Present while the member moves its history, once the volume was measured.
    pub(super) headroom: Option<ReplicatorDiskHeadroom>,
}

/// An event of the log or of the snapshots, after an operation completed.
#[derive(Debug)]
pub(super) enum NodeStorageEvent {
    Wal(WalEvent<LogEntry>),
    Snapshot(SnapshotStoreEvent),
}

fn contents_of(manifest: &StoredSnapshotManifest) -> Option<(LogIndex, SnapshotContentsInfo)> {
    Some((manifest.index, SnapshotContentsInfo::of(manifest).ok()?))
}

impl NodeStorage {
    /// Joins the open log and snapshots of a disk, and reads its other files.
    pub(super) fn open(
        disk: &mut dyn DiskBackend,
        wal: Wal<LogEntry>,
        snapshots: SnapshotStore,
    ) -> Result<Self, StorageOpenError> {
        Ok(Self {
            wal,
            snapshots,
            history: MetadataFile::open(disk)?,
            cap: MetadataFile::open(disk)?,
            erased: MetadataFile::open(disk)?,
            clock_jumps: MetadataFile::open(disk)?,
            headroom: None,
        })
    }

    /// The next operation to submit. The log comes first, because commits wait for it.
    pub(super) fn next_op(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        self.wal
            .next_op()
            .or_else(|| self.snapshots.next_op())
            .or_else(|| self.history.next_op())
            .or_else(|| self.cap.next_op())
            .or_else(|| self.erased.next_op())
            .or_else(|| self.clock_jumps.next_op())
    }

    /// Whether the replicator had a cap when it last connected.
    pub(super) fn has_cap(&self) -> bool {
        self.cap.stored().is_some()
    }

    pub(super) fn clock_jumps(&self) -> ClockJumpHistory {
        self.clock_jumps.stored().unwrap_or_default()
    }

    /// The call has no effect during a write, so it has to be repeated.
    pub(super) fn store_clock_jumps(&mut self, history: ClockJumpHistory) {
        if history != self.clock_jumps() {
            self.clock_jumps.set(Some(history));
        }
    }

    /// The erasures up to this index are applied to the files.
    pub(super) fn erased_through(&self) -> OperationIndex {
        self.erased.stored().unwrap_or_default().0
    }

    /// Whether the rest of the volume is left to the replicator.
    pub(super) fn is_at_headroom(&self) -> bool {
        self.headroom.is_some_and(|headroom| headroom.is_reached)
    }

    /// The result of an operation that would let the log grow into the [`ReplicatorDiskHeadroom`]. The log then acts as on a full disk.
    pub(super) fn headroom_error(&self, id: DiskOpId, op: &DiskIoOp) -> Option<DiskError> {
        let is_at_limit = self.wal.disk_bytes() >= self.headroom?.log_bytes_max;
        let grows_log =
            !SnapshotStore::is_own(id) && matches!(op, DiskIoOp::Create { .. } | DiskIoOp::Fill { .. });
        // An erasure needs a new segment, and then frees all others.
        let is_for_erasure = self.wal.is_leaving_segments() && matches!(op, DiskIoOp::Create { .. });
        (is_at_limit && grows_log && !is_for_erasure).then(|| DiskError {
            kind: DiskErrorKind::Full,
            message: "the rest of the volume is left to the replicator".to_owned(),
        })
    }

    /// Takes the result of an operation.
    pub(super) fn complete(
        &mut self,
        id: DiskOpId,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<Vec<NodeStorageEvent>, FatalStorageError> {
        if id == ErasureWatermark::WRITE_OP_ID {
            self.erased.complete(result)?;
            Ok(Vec::new())
        } else if id == RetainedHistoryStart::WRITE_OP_ID {
            self.history.complete(result)?;
            Ok(Vec::new())
        } else if id == ReplicatorHasCap::WRITE_OP_ID {
            self.cap.complete(result)?;
            Ok(Vec::new())
        } else if id == ClockJumpHistory::WRITE_OP_ID {
            self.clock_jumps.complete(result)?;
            Ok(Vec::new())
        } else if SnapshotStore::is_own(id) {
            let events = self.snapshots.complete(id, result)?;
            Ok(events.into_iter().map(NodeStorageEvent::Snapshot).collect())
        } else {
            let events = self.wal.complete(id, result)?;
            Ok(events.into_iter().map(NodeStorageEvent::Wal).collect())
        }
    }

    /// Executes all pending operations before it returns. Only for use while the node opens.
    pub(super) fn write_now(&mut self, disk: &mut dyn DiskBackend) -> Result<(), StorageOpenError> {
        while let Some((id, op)) = self.next_op() {
            let result = disk.execute(&op);
            self.complete(id, result)?;
        }
        if self.wal.is_pending() {
            return Err(StorageOpenError::Identity(format!(
                "the disk of {} is full: make room and start again",
                disk.directory()
            )));
        }
        Ok(())
    }

    /// The newest snapshot: the last entry that it covers, and its contents.
    pub(super) fn newest_contents(&self) -> Option<(LogIndex, SnapshotContentsInfo)> {
        self.snapshots.newest().and_then(contents_of)
    }

    /// The snapshot after which a whole log begins: the last entry that it covers, and its contents.
    pub(super) fn first_contents(&self) -> Option<(LogIndex, SnapshotContentsInfo)> {
        self.snapshots.first().and_then(contents_of)
    }

    /// If the log begins after a snapshot, that snapshot stays, because new members and empty replicators start from it.
    pub(super) fn keep_first_snapshot(&mut self) {
        let compacted = self.wal.compacted_through();
        if compacted > LogIndex(0) {
            self.snapshots.keep_first(compacted);
        }
    }

    /// The entry after which the node can pass on all entries.
    pub(super) fn history_start(&self, log: &ReplicaLog) -> LastCompactedEntryInfo {
        if self.wal.compacted_through() == LogIndex(0) {
            return LastCompactedEntryInfo::default();
        }
        let first = self
            .snapshots
            .first()
            .and_then(|first| contents::base(first).ok());
        first.unwrap_or(*log.base())
    }

    /// Like [`NodeStorage::history_start`], in the form that is recorded. `None` if no intact snapshot tells the position.
    pub(super) fn start_of_log(&self) -> Option<RetainedHistoryStart> {
        if self.wal.compacted_through() == LogIndex(0) {
            return Some(RetainedHistoryStart::default());
        }
        let (entry, contents) = self.first_contents()?;
        Some(RetainedHistoryStart {
            entry,
            position: contents.position,
        })
    }

    /// A log line that says which operations a node loses with the corrupt snapshot at this index; `None` unless its history began there.
    pub(super) fn lost_history(&self, corrupt: LogIndex, log: &ReplicaLog) -> Option<String> {
        let is_lost =
            self.history.stored().is_none() && !self.has_cap() && self.snapshots.would_be_first(corrupt);
        is_lost.then(|| {
            let index = self.history_start(log).operation_index;
            format!(
                "no longer passes on the operations up to index {index}, because the snapshot at which its history began is corrupt: \
                 if another member has them, replace this member with 'raftctl member replace NODE'; otherwise archive them from a replicator"
            )
        })
    }

    /// Whether the last write of the log or of a snapshot failed because the disk was full.
    pub(super) fn is_full_disk(&self) -> bool {
        self.wal.is_full_disk()
            || self.snapshots.is_full_disk()
            || self.history.is_full_disk()
            || self.cap.is_full_disk()
            || self.erased.is_full_disk()
            || self.clock_jumps.is_full_disk()
    }

    /// Tries the writes again that failed because the disk was full.
    pub(super) fn retry(&mut self) -> Option<WalEvent<LogEntry>> {
        self.snapshots.retry();
        self.history.retry();
        self.cap.retry();
        self.erased.retry();
        self.clock_jumps.retry();
        self.wal.retry()
    }
}
