//! Compaction drops the beginning of the log once neither the node nor a restart of this process needs it.
//!
//! The order makes every crash safe. First, the position of the last operation to drop is read. Then it is
//! written as part of the state. When that is on disk, the log drops its segments. If a crash prevents the
//! last step, the next start repeats it.

use std::sync::Arc;

use raftlog_raft::ids::OperationIndex;
use raftlog_storage::Wal;

use super::ages::{CommitTimeIndex, RetentionAgeTracker};
use super::chunks::ChunkStore;
use super::record::OperationRecord;
use super::retention::{self, LogRetentionInputs};
use crate::config::ReplicatorLogConfig;

/// Decides how much of the log is dropped.
#[derive(Debug, Default)]
pub struct LogCompactionState {
    /// The node has said that it needs nothing at or below this index. It may be beyond this log.
    pub(super) snapshot_kept: OperationIndex,
    pub(super) ages: RetentionAgeTracker,
    pub(super) volume_bytes: u64,
    /// Maximum size of the log that is kept for clients that watch; at most a share of `volume_bytes`.
    room_bytes: u64,
    /// The last compaction dropped operations that were within all limits, because the disk had no room for
    /// them.
    cut_short: bool,
    /// The log is being read for the new base.
    reading: bool,
}

impl LogCompactionState {
    pub(super) fn new(ages: Arc<CommitTimeIndex>, volume_bytes: u64) -> Self {
        Self {
            ages: RetentionAgeTracker::new(ages),
            volume_bytes,
            room_bytes: retention::share_of(volume_bytes),
            ..Self::default()
        }
    }

    /// The node needs no operation up to this index.
    pub fn snapshot_kept(&self) -> OperationIndex {
        self.snapshot_kept
    }

    /// Maximum size of the log that is kept for clients.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Whether the log is shorter than its limits allow, because the disk is too small.
    pub fn is_cut_short(&self) -> bool {
        self.cut_short
    }

    pub(super) fn free_space_changed(&mut self, log_bytes: u64, free_bytes: u64) {
        self.room_bytes = retention::room_bytes(self.volume_bytes, log_bytes, free_bytes);
    }

    pub(super) fn log_size(
        &self,
        config: &ReplicatorLogConfig,
        commit: OperationIndex,
        disk_full: bool,
    ) -> LogRetentionInputs {
        let default_bytes = retention::default_bytes(self.volume_bytes);
        LogRetentionInputs {
            commit,
            expired_through: self.ages.expired_through(),
            trailing_bytes: config.trailing_bytes.unwrap_or(default_bytes),
            room_bytes: self.room_bytes,
            disk_full,
        }
    }

    /// Begins a compaction if one is due, and returns the last operation to drop, whose position has to be read.
    /// The retention limits keep some needless operations for clients that watch, unless the disk is full.
    pub(super) fn begin(
        &mut self,
        wal: &mut Wal<OperationRecord>,
        chunks: &ChunkStore,
        config: &ReplicatorLogConfig,
        executed: OperationIndex,
        commit: OperationIndex,
        disk_full: bool,
    ) -> Option<OperationIndex> {
        if self.reading {
            return None;
        }
        let needless = self.snapshot_kept.min(executed);
        let allowance = config
            .retention
            .allowance(&self.log_size(config, commit, disk_full));
        let droppable = |through, keep_bytes: u64| {
            let of_chunks = || chunks.droppable(through, keep_bytes.saturating_sub(wal.used_bytes()));
            wal.droppable(through, keep_bytes).or_else(of_chunks)
        };
        let beyond_limits =
            droppable(needless.min(allowance.through), 0).max(droppable(needless, allowance.keep_bytes));
        let beyond_room = droppable(needless, allowance.room_bytes);
        let through = beyond_limits.max(beyond_room)?;
        if through <= wal.compacted_through() && wal.droppable(through, 0) == Some(through) {
            // The state on disk already covers these segments.
            wal.compact(through);
            return None;
        }
        self.cut_short = beyond_room > beyond_limits;
        self.reading = true;
        Some(through)
    }

    pub(super) fn read_back(&mut self) {
        self.reading = false;
    }
}
