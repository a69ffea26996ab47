//! Compaction applies a cap: it drops the oldest chunks once neither the node nor a restart of this process needs them.
//!
//! The order makes every crash safe. First, the position of the last operation to drop is read. Then it is written as the base of the
//! state. When that is on disk, the files are removed. If a crash prevents the last step, the next start repeats it.
//!
//! A base must be the end of a chunk, and expiry merges chunks. So a compaction begins only between two rewrites, and no rewrite begins
//! until it has ended. A snapshot does not wait, and its chunks leave the catalog once nothing works on them.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;

use super::ReplicatorLog;
use super::ages::{CommitTimeIndex, RetentionAgeTracker};
use super::erasure::audit::ErasureAudit;
use super::request::DiskReadPurpose;
use super::retention::{self, DistanceFromTail, LogRetentionInputs};
use crate::effect::{LogStorageNotice, ReplicatorLogEffect, ReplicatorLogEffectSink};

/// Decides how much of the log is dropped.
#[derive(Debug, Default)]
pub struct LogCompactionState {
    /// The node has said that it needs nothing at or below this index. It may be beyond this log.
    snapshot_kept: OperationIndex,
    pub(super) ages: RetentionAgeTracker,
    pub(super) volume_bytes: u64,
    /// Maximum size of a history with a cap; at most a share of `volume_bytes`.
    room_bytes: u64,
    /// The last compaction dropped operations that were within all limits, because the disk had no room for
    /// them.
    cut_short: bool,
    /// The log is being read for the new base.
    reading: bool,
    /// The state with this base waits for space, which only the removal of its chunks can make.
    pub(super) stalled_base: OperationIndex,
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

    /// Maximum size of a history with a cap.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Whether the log is shorter than its limits allow, because the disk is too small.
    pub fn is_cut_short(&self) -> bool {
        self.cut_short
    }

    pub(super) fn read_back(&mut self) {
        self.reading = false;
    }
}

impl ReplicatorLog {
    /// Takes the time, which only a cap with an age needs.
    pub fn tick(&mut self, unix_millis: u64) {
        if let Some(age) = self.config.cap.and_then(|cap| cap.age) {
            let dropped = self.dropped();
            let commit = self.commit().index;
            self.compaction.ages.tick(unix_millis, age, dropped, commit);
        }
    }

    /// Takes the free space of the volume.
    pub fn free_space_changed(&mut self, free_bytes: u64) {
        let log_bytes = self.chunk_bytes() + self.unsealed_bytes();
        self.compaction.room_bytes =
            retention::room_bytes(self.compaction.volume_bytes, log_bytes, free_bytes);
    }

    /// The node has snapshots on disk, and needs no operation up to `index` from here.
    pub fn snapshot_kept(&mut self, index: OperationIndex) {
        self.compaction.snapshot_kept = index;
    }

    /// How near an operation is to the first limit of the cap that it will reach, from 0 to 1. If only other members have it, this
    /// estimates it by its `age`, and by the size of the operations here.
    pub fn retention_used(&self, index: OperationIndex, age: Duration) -> f64 {
        let Some(cap) = self.effective_cap() else {
            return 0.0;
        };
        let first = self.first_index();
        let operations = self.commit().index.since(index);
        let distance = DistanceFromTail {
            operations,
            bytes: operations.saturating_mul(self.bytes_per_operation_from(index.max(first))),
            age: if index < first {
                age
            } else {
                self.compaction.ages.age_of(index)
            },
        };
        retention::used(cap, &self.retention_inputs(), distance)
    }

    /// About the size on disk of each operation from this index on.
    fn bytes_per_operation_from(&self, index: OperationIndex) -> u64 {
        let Some(chunk) = self.chunks.catalog().find(index) else {
            return self.wal.bytes_per_record_from(index);
        };
        let before = chunk.range.first - 1;
        let bytes = self.chunks.catalog().bytes_beyond(before) + self.unsealed_bytes();
        bytes.div_ceil(self.commit().index.since(before))
    }

    /// The size of the operations that are in no chunk yet. The segments also have some that are.
    fn unsealed_bytes(&self) -> u64 {
        self.wal.bytes_after(self.sealed_through())
    }

    fn retention_inputs(&self) -> LogRetentionInputs {
        let default_bytes = retention::default_bytes(self.compaction.volume_bytes);
        LogRetentionInputs {
            commit: self.commit().index,
            expired_through: self.compaction.ages.expired_through(),
            trailing_bytes: self.config.trailing_bytes.unwrap_or(default_bytes),
            room_bytes: self.compaction.room_bytes,
            disk_full: self.is_disk_full(),
        }
    }

    /// Drops the chunks beyond the cap that the node does not need, up to `executed`, which no replicator will execute again.
    pub fn compact_when_due(&mut self, executed: OperationIndex) {
        let Some(cap) = self.effective_cap().filter(|_| !self.is_dropping()) else {
            return;
        };
        let needless = self.compaction.snapshot_kept.min(executed);
        let allowance = retention::allowance(cap, &self.retention_inputs());
        let unsealed_bytes = self.unsealed_bytes();
        let droppable = |through, keep_bytes: u64| {
            self.chunks
                .droppable(through, keep_bytes.saturating_sub(unsealed_bytes))
        };
        let beyond_limits =
            droppable(needless.min(allowance.through), 0).max(droppable(needless, allowance.keep_bytes));
        // A chunk that the disk has no space for is dropped too, which frees its segments.
        let unstored = self.sealing.end_of_chunk_without_space();
        let beyond_room =
            droppable(needless, allowance.room_bytes).max(unstored.filter(|end| *end <= needless));
        let Some(through) = beyond_limits.max(beyond_room) else {
            return;
        };
        self.give_up_stalled_rewrite();
        if self.rewrite.is_some() {
            return;
        }
        self.compaction.cut_short = beyond_room > beyond_limits;
        self.compaction.reading = true;
        if let Some(operations) = self.reader().read_one(DiskReadPurpose::Compaction, through) {
            self.base_read_back(&operations, executed);
        }
    }

    /// Takes the operation that a compaction has read, and makes it the new base. There is none if a snapshot was restored meanwhile. It
    /// is ignored if the log has promised to keep it meanwhile, and if it is above `executed`, because the executor has lost state.
    pub fn base_read_back(&mut self, operations: &[LogOperation], executed: OperationIndex) {
        self.compaction.read_back();
        let is_needless = |first: &&LogOperation| {
            first.index > self.base.index && first.index <= executed && !self.keeps_history()
        };
        if let Some(operation) = operations.first().filter(is_needless) {
            self.move_base(operation.position());
            self.base_continues = !operation.ends_submission();
        }
    }

    /// Whether chunks are about to leave the catalog. No work on a stored chunk begins meanwhile.
    pub(super) fn is_dropping(&self) -> bool {
        self.compaction.reading
            || self.is_installing()
            || self.base.index > self.dropped()
            || self.has_dropped_chunks()
    }

    /// Whether the catalog still lists chunks whose operations can no longer be read.
    pub(super) fn has_dropped_chunks(&self) -> bool {
        let oldest = self.chunks.catalog().iter().next();
        oldest.is_some_and(|chunk| chunk.range.last <= self.dropped())
    }

    /// Removes the dropped chunks, unless a rewrite or an audit may be about to write one of them.
    pub(super) fn remove_dropped_chunks(&mut self) {
        if !self.has_dropped_chunks() {
            return;
        }
        self.give_up_stalled_rewrite();
        let audit = self.erasures.audit.as_ref();
        if self.rewrite.is_none() && !audit.is_some_and(ErasureAudit::is_within_chunk) {
            self.chunks.drop_through(self.dropped());
        }
    }

    /// Removes the chunks before their base is on disk, if that has waited for space since the last wake-up. After a crash in that moment,
    /// they count as missing until the cap has dropped them again.
    pub(super) fn drop_for_stalled_base(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        if self.compaction.stalled_base == self.base.index && self.base.index > self.dropped() {
            self.dropped = self.base;
            self.report_dropped(effects);
        }
    }

    pub(super) fn report_dropped(&self, effects: &mut dyn ReplicatorLogEffectSink) {
        effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::Compacted {
            node: self.config.node,
            first: self.first_index(),
        }));
    }
}
