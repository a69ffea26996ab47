//! The log of operations: in memory, on disk, and how much of it is kept. It has only committed operations, so it ends at the commit index
//! and is never truncated.

pub(crate) mod ages;
pub(crate) mod chain;
pub(crate) mod chunks;
pub(crate) mod compaction;
pub(crate) mod compression;
pub(crate) mod durable_state;
pub(crate) mod erasure;
pub(crate) mod expiry;
pub(crate) mod expiry_progress;
pub(crate) mod identity;
pub(crate) mod offline;
pub(crate) mod readable;
pub(crate) mod reader;
mod reading;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod request;
pub(crate) mod retention;
mod rewriting;
mod schedules;
mod sealing;
mod tail;
pub(crate) mod writing;

use std::sync::Arc;
use std::time::Duration;

use raftlog_chunk::ChunkLayout;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::erasure::ErasureSelection;
use raftlog_replicate_log::{LogOperation, OperationPosition};
use raftlog_storage::{
    DiskError, DiskOpId, DiskOpOutcome, FatalStorageError, Wal, WalAppendTicket, WalEvent,
};
use raftlog_time::UnixMicros;

use super::config::ReplicatorLogConfig;
use super::effect::{LogStorageNotice, ReplicatorLogDiskEvent, ReplicatorLogEffect};
use crate::effect::ReplicatorLogEffectSink;
use chain::TimedPosition;
use chunks::{ChunkDecompressionResult, ChunkStore, ScrubSchedule};
use compaction::LogCompactionState;
use durable_state::{ReplicatorDurableState, SealedHistoryState};
use erasure::{AUDIT_CHUNK, LogErasureState};
use expiry::{CHANGE_CHUNK_RESERVE, LogExpiryState};
use reader::ReplicatorLogReader;
use reading::PendingDiskReads;
use record::OperationRecord;
use rewriting::{ChunkRewrite, REWRITE_CHUNK};
use schedules::PendingScheduleSettings;
use sealing::{ChunkSealingState, STORE_CHUNK};
use tail::LogTail;
use writing::WalWriteState;

/// The time between two calls of [`ReplicatorLog::check_chunks`].
pub const CHUNK_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The default of [`ReplicatorLogConfig::unexecuted_bytes_max`], in segments that are not shortened.
const UNEXECUTED_SEGMENTS: u64 = 3;
/// A failed write or read of a chunk is repeated at every tenth wake-up, which is once a second by default.
const WAKES_PER_RETRY: u64 = 10;

/// The operations, and how far they are written and compacted. In every state,
/// `durable base ≤ dropped ≤ base ≤ sealed ≤ commit`, and the segments begin at or before the end of the chunks that the state on disk names.
#[derive(Debug)]
pub struct ReplicatorLog {
    config: ReplicatorLogConfig,
    wal: Wal<OperationRecord>,
    chunks: ChunkStore,
    /// Present once sealing is permitted. Only its end and its promise are current: `chunks` and `erasures` have the rest.
    sealed: Option<SealedHistoryState>,
    sealing: ChunkSealingState,
    /// The layout of the chunks that sealing begins.
    layout: ChunkLayout,
    /// See [`sealing`].
    sealing_debt: usize,
    erasures: LogErasureState,
    expiry: LogExpiryState,
    /// Empty without a cap.
    schedules: PendingScheduleSettings,
    /// The log has said that a pending schedule stops its cap.
    has_reported_schedule: bool,
    /// See [`ReplicatorLog::exceeds_unexecuted_limit`].
    unexecuted_bytes_max: u64,
    rewrite: Option<Box<ChunkRewrite>>,
    /// The last attempt to seal a chunk has found the disk full.
    lacks_space_for_chunk: bool,
    reading: PendingDiskReads,
    wakes: u64,
    tail: LogTail,
    /// The history may begin after this position; index 0 until it is first compacted. It never decreases. It is ahead
    /// of the base on disk while a compaction is being written.
    base: OperationPosition,
    /// The last operation that can no longer be read. It is the base on disk, unless that waits for the space of its chunks.
    dropped: OperationPosition,
    /// The operation after `base` belongs to the same submission.
    base_continues: bool,
    /// See [`ReplicatorDurableState::attributes_from`].
    attributes_from: OperationIndex,
    writing: WalWriteState,
    compaction: LogCompactionState,
    /// The write of a snapshot that replaces the log, and the state in it, whose base is above the commit index.
    /// Meanwhile nothing else is written.
    installing: Option<(WalAppendTicket, ReplicatorDurableState)>,
}

impl ReplicatorLog {
    fn recovered(
        config: ReplicatorLogConfig,
        mut wal: Wal<OperationRecord>,
        chunks: ChunkStore,
        state: ReplicatorDurableState,
        volume_bytes: u64,
    ) -> Self {
        let segment_bytes = wal.segment_bytes();
        let unexecuted_bytes_max = config
            .unexecuted_bytes_max
            .unwrap_or(UNEXECUTED_SEGMENTS * segment_bytes);
        // The process may have ended after it wrote the state and before it compacted the log.
        wal.compact(state.before_segments().index);
        if state.sealed.is_some() {
            wal.use_short_segments(volume_bytes);
        }
        if state
            .sealed
            .is_some_and(|sealed| sealed.erased_through > OperationIndex(0))
        {
            wal.remove_spares();
        }
        // The ages are only needed with a limit for them.
        let ages = config
            .cap
            .and_then(|cap| cap.age)
            .map(|_| Arc::clone(&state.ages));
        Self {
            config,
            wal,
            chunks,
            sealed: state.sealed,
            sealing: ChunkSealingState::NotBegun,
            layout: ChunkLayout::LongBlocks,
            sealing_debt: 0,
            erasures: LogErasureState::default(),
            expiry: LogExpiryState::default(),
            schedules: PendingScheduleSettings::default(),
            has_reported_schedule: false,
            unexecuted_bytes_max: unexecuted_bytes_max.saturating_add(segment_bytes),
            rewrite: None,
            lacks_space_for_chunk: false,
            reading: PendingDiskReads::default(),
            wakes: 0,
            base: state.base,
            dropped: state.base,
            base_continues: state.base_continues,
            attributes_from: state.attributes_from,
            tail: LogTail::at(TimedPosition {
                position: state.commit,
                time: state.commit_time,
            }),
            writing: WalWriteState::new(state),
            compaction: LogCompactionState::new(ages.unwrap_or_default(), volume_bytes),
            installing: None,
        }
    }

    /// Asserts the invariants that are documented at the fields. It takes constant time.
    pub fn assert_invariants(&self) {
        let compacted = self.wal.compacted_through();
        let durable_base = self.writing.durable_base().index;
        let dropped = self.dropped();
        let base = self.base.index;
        let commit = self.commit().index;
        let sealed = self.sealed_through();
        assert!(
            [durable_base, dropped, base, sealed, commit].is_sorted(),
            "durable base {durable_base} <= dropped {dropped} <= base {base} <= sealed {sealed} <= commit {commit}"
        );
        assert!(
            compacted <= self.writing.durable().before_segments().index,
            "the state on disk covers the compacted operation {compacted}"
        );
        if let Some((_, state)) = &self.installing {
            let snapshot = state.base.index;
            assert!(commit < snapshot, "commit {commit} < snapshot {snapshot}");
        }
        self.writing.assert_invariants(&self.tail);
    }

    /// The last operation that the log has dropped, or will drop once this base is on disk. So only `first_index` tells
    /// which operations can be read.
    pub fn base(&self) -> OperationPosition {
        self.base
    }

    /// The last operation.
    pub fn commit(&self) -> OperationPosition {
        self.tail.last()
    }

    /// The position that the next operation has to continue.
    pub fn end(&self) -> TimedPosition {
        self.tail.end()
    }

    /// First index in the log, or the next if the log is empty.
    pub fn first_index(&self) -> OperationIndex {
        self.dropped().saturating_add(1)
    }

    /// The last operation that can no longer be read.
    pub fn dropped(&self) -> OperationIndex {
        self.dropped.index
    }

    /// The position of [`ReplicatorLog::dropped`].
    pub fn before_first(&self) -> OperationPosition {
        self.dropped
    }

    /// The last operation that is sealed or dropped.
    pub fn sealed_through(&self) -> OperationIndex {
        self.sealed.map_or(self.base, |sealed| sealed.last).index
    }

    /// The log's part of the state that belongs on disk. `cluster`, `member`, `executed` and `mark` are placeholders, which the caller
    /// must replace.
    pub fn durable_state(&self) -> ReplicatorDurableState {
        ReplicatorDurableState {
            cluster: None,
            member: None,
            base: self.base,
            commit: self.commit(),
            executed: self.base,
            ages: self.compaction.ages.times(),
            mark: None,
            attributes_from: self.attributes_from,
            commit_time: self.end().time,
            base_continues: self.base_continues,
            expiry: Arc::clone(&self.expiry.progress),
            sealed: self.sealed.map(|sealed| SealedHistoryState {
                unverified: self.chunks.bookmark(),
                last_erasure: self.erasures.last,
                erased_through: self.erasures.erased_through,
                damaged: self
                    .chunks
                    .last_damaged()
                    .map_or(OperationIndex(0), |chunk| chunk.first),
                ..sealed
            }),
        }
    }

    /// Whether the cluster has feature level 3, or is about to.
    pub fn knows_attributes(&self) -> bool {
        self.attributes_from > OperationIndex(0)
    }

    /// The first operation with attributes; 0 until it is committed.
    pub fn committed_attributes_from(&self) -> OperationIndex {
        match self.commit().attributes_hash {
            0 => OperationIndex(0),
            _ => self.attributes_from,
        }
    }

    /// The node reports the first operation with attributes, or 0. A replicator that starts from a snapshot may never get that operation.
    pub fn attributes_announced(&mut self, from: OperationIndex) {
        if from > OperationIndex(0) && self.committed_attributes_from() == OperationIndex(0) {
            self.attributes_from = from;
        }
    }

    /// Size of the operations in memory, in bytes.
    pub fn cached_bytes(&self) -> usize {
        self.tail.recent_bytes()
    }

    /// The segments on disk.
    pub fn wal(&self) -> &Wal<OperationRecord> {
        &self.wal
    }

    /// The size of all chunks.
    pub fn chunk_bytes(&self) -> u64 {
        self.chunks.catalog().bytes()
    }

    /// The size of the chunks and segments that the start has skipped, and that are not checked yet.
    pub fn unverified_bytes(&self) -> u64 {
        self.wal.unverified_bytes() + self.chunks.unverified_bytes()
    }

    /// Whether a segment or a chunk waits for free space.
    pub fn is_disk_full(&self) -> bool {
        self.writing.is_disk_full() || self.chunks_lack_space()
    }

    fn chunks_lack_space(&self) -> bool {
        self.lacks_space_for_chunk
            || self.rewrite.as_ref().is_some_and(|rewrite| rewrite.lacks_space)
            || self.chunks.manifest.lacks_space()
            || self.erasures.audit_lacks_space()
    }

    /// The scrubs of this process.
    pub fn scrubs(&self) -> ScrubSchedule {
        self.chunks.scrubs
    }

    /// Asks for a scrub that begins after this call.
    pub fn request_scrub(&mut self) {
        self.chunks.request_scrub();
    }

    /// Compares the lengths of all files with those that erasures have left.
    pub fn list_chunks(&mut self) {
        self.chunks.list();
    }

    /// Whether [`ReplicatorLog::audit_status`] may still lack the result of [`ReplicatorLog::list_chunks`].
    pub fn is_listing_chunks(&self) -> bool {
        self.chunks.is_listing()
    }

    /// Looks for chunks whose files have changed. Call it every [`CHUNK_CHECK_INTERVAL`].
    pub fn check_chunks(&mut self, now: UnixMicros) {
        self.chunks.tick(now, self.config.scrub_interval);
        self.tick_audit();
        self.tick_expiry();
    }

    /// The state of writes: how much of the log is on disk.
    pub fn writing(&self) -> &WalWriteState {
        &self.writing
    }

    /// The state of compaction: how much of the log is retained.
    pub fn compaction(&self) -> &LogCompactionState {
        &self.compaction
    }

    /// A view that cannot change the log.
    pub fn reader(&mut self) -> ReplicatorLogReader<'_> {
        ReplicatorLogReader(self)
    }

    /// Whether a snapshot is being written that replaces the log.
    pub fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Whether the disk and sealing keep up, so that more operations may be appended.
    pub fn has_room(&self) -> bool {
        let waiting_bytes = self.writing.unpersisted_bytes().max(self.sealing_debt());
        waiting_bytes < self.config.unpersisted_bytes_max && !self.is_installing()
    }

    /// Whether the operations after `executed` exceed [`ReplicatorLogConfig::unexecuted_bytes_max`]. A log that keeps its history has no such limit.
    pub fn exceeds_unexecuted_limit(&self, executed: OperationIndex) -> bool {
        let bytes = || self.chunks.catalog().bytes_beyond(executed) + self.wal.bytes_beyond(executed);
        !self.keeps_history() && bytes() >= self.unexecuted_bytes_max
    }

    /// Adds committed operations. The caller has checked that they continue the log, and that the last ends a submission or is a hole.
    /// After holes, it [raises the cutoffs](Self::raise_cutoffs).
    pub fn append(&mut self, operations: Vec<LogOperation>, effects: &mut dyn ReplicatorLogEffectSink) {
        for operation in operations {
            self.append_one(operation, effects);
        }
        effects.push(ReplicatorLogEffect::Committed(self.commit().index));
    }

    fn append_one(&mut self, operation: LogOperation, effects: &mut dyn ReplicatorLogEffectSink) {
        let index = operation.index;
        if operation.attributes.is_none() && index >= self.attributes_from {
            // The state names an operation that was cut off at the start, if it names any.
            self.attributes_from = OperationIndex(0);
        } else if operation.attributes.is_some() && self.commit().attributes_hash == 0 {
            self.attributes_from = operation.first_index();
        }
        self.writing.operation_added(&operation);
        if self.config.cap.is_some() {
            self.schedules.note(&operation);
        }
        self.add_sealing_debt(&operation);
        let erasure = ErasureSelection::of(&operation);
        let expiry = operation.expiry_record();
        self.tail.push(operation);
        if let Some(erasure) = erasure {
            self.note_erasure(index, erasure);
        }
        if let Some(record) = expiry {
            self.note_expiry(&record);
            for unfinished in record.unfinished {
                effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::UnfinishedExpired {
                    node: self.config.node,
                    through: record.cutoffs.get(&unfinished.prefix),
                    unfinished,
                    time: self.end().time,
                }));
            }
        }
    }

    /// Whether the operations or `state` differ from the last write.
    fn has_to_write(&self, state: &ReplicatorDurableState) -> bool {
        !self.is_installing() && self.writing.is_behind(self.commit().index, state)
    }

    /// Whether all operations and `state` are on disk.
    pub fn is_written(&self, state: &ReplicatorDurableState) -> bool {
        !self.has_to_write(state) && self.writing.is_idle() && !self.is_installing()
    }

    /// Writes the operations and `state`, if anything has changed.
    pub fn write(&mut self, state: &ReplicatorDurableState) {
        if self.has_to_write(state) {
            self.writing.write(&mut self.wal, &self.tail, state.clone());
        }
    }

    /// Writes at once if that is urgent or enough is waiting. Otherwise asks to be woken later.
    pub fn write_when_due(
        &mut self,
        state: &ReplicatorDurableState,
        is_urgent: bool,
        effects: &mut dyn ReplicatorLogEffectSink,
    ) {
        // The next chunk waits for the state with the previous one.
        let delays_sealing = matches!(self.sealing, ChunkSealingState::ToStore(_)) && self.writing.is_idle();
        if is_urgent || delays_sealing || self.writing.unwritten_bytes() >= self.config.write_bytes {
            self.write(state);
        }
        if self.writing.is_disk_full() {
            self.writing.wake_in(self.config.full_disk_delay, effects);
        } else if self.has_to_write(state) || self.chunks_lack_space() || !self.reading.stalled.is_empty() {
            self.writing.wake_in(self.config.write_delay, effects);
        }
    }

    /// Asks to be woken when a delayed write is due, or the next attempt on a full disk. The caller uses the timer of the log for
    /// writes of its own, so `is_disk_full` says whether those have found the disk full.
    pub fn wake_for_write(&mut self, is_disk_full: bool, effects: &mut dyn ReplicatorLogEffectSink) {
        let delay = if is_disk_full {
            self.config.full_disk_delay
        } else {
            self.config.write_delay
        };
        self.writing.wake_in(delay, effects);
    }

    /// Notes that the delay that the log has asked for has passed. If the disk is full, the write is tried again.
    pub fn woken(&mut self) -> Vec<ReplicatorLogDiskEvent> {
        self.writing.woken();
        self.wakes += 1;
        if self.writing.is_disk_full() {
            self.compaction.stalled_base = self.base.index;
        }
        let mut events = Vec::new();
        // On a full disk, the wake-ups are already rare.
        if self.writing.is_disk_full() || self.wakes.is_multiple_of(WAKES_PER_RETRY) {
            self.sealing.retry();
            self.erasures.retry();
            if let Some(rewrite) = &mut self.rewrite {
                rewrite.retry();
            }
            self.chunks.manifest.retry();
            self.repeat_stalled_reads(&mut events);
        }
        if self.writing.is_disk_full()
            && let Some(event) = self.wal.retry()
        {
            events.extend(self.wal_event(event));
        }
        events
    }

    /// Shrinks the operations in memory to [`ReplicatorLogConfig::cache_bytes`], as far as they are on disk. Those in the sealing debt stay too, so
    /// that sealing need not read them back.
    pub fn evict(&mut self) {
        self.tail.evict(
            self.config.cache_bytes + self.sealing_debt(),
            self.writing.persisted(),
        );
    }

    /// Returns the disk operations and decompressions that earlier calls have queued.
    pub fn start_disk_operations(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        // A start has to find every pending erasure, and with a cap every pending schedule.
        if self.config.cap.is_none() && self.erasures.pending.first_after(OperationIndex(0)).is_none() {
            self.wal.checkpoint(self.writing.durable_commit());
        }
        self.wal.verify_in_background();
        while let Some((id, op)) = self.wal.next_op() {
            effects.push(ReplicatorLogEffect::Disk(id, op));
        }
        self.chunks.store_manifest_when_due();
        for (id, op) in std::mem::take(&mut self.chunks.ops) {
            effects.push(ReplicatorLogEffect::Disk(id, op));
        }
        for job in self.chunks.decompressions.drain(..) {
            effects.push(ReplicatorLogEffect::Decompress(job));
        }
        for damaged in std::mem::take(&mut self.chunks.findings) {
            effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::Damaged {
                node: self.config.node,
                damaged,
            }));
        }
    }

    /// Takes the result of a disk operation.
    pub fn disk_done(
        &mut self,
        id: DiskOpId,
        outcome: Result<DiskOpOutcome, DiskError>,
    ) -> Result<Vec<ReplicatorLogDiskEvent>, FatalStorageError> {
        if id == STORE_CHUNK {
            self.chunk_stored(outcome)?;
            return Ok(Vec::new());
        }
        if id == CHANGE_CHUNK_RESERVE {
            self.expiry.reserve.disk_done(outcome)?;
            // Released space is used at once, before a segment takes it.
            self.chunks.manifest.retry();
            self.erasures.retry();
            return Ok(Vec::new());
        }
        if id == REWRITE_CHUNK {
            self.rewrite_disk_done(outcome)?;
            return Ok(Vec::new());
        }
        if id == AUDIT_CHUNK {
            self.audit_disk_done(outcome)?;
            return Ok(Vec::new());
        }
        if self.chunks.awaits(id) {
            if let Ok(DiskOpOutcome::Files(files)) = &outcome
                && self.erasures.erased_through > OperationIndex(0)
            {
                self.wal.remove_restored(files);
            }
            let finished = self.chunks.complete(id, outcome)?;
            self.adopt_cutoffs_of_chunks();
            return Ok(Vec::from_iter(
                finished.and_then(|finished| self.finish_read(finished)),
            ));
        }
        let events = self.wal.complete(id, outcome)?.into_iter();
        Ok(events.filter_map(|event| self.wal_event(event)).collect())
    }

    /// Takes the result of a [`ReplicatorLogEffect::Decompress`].
    pub fn decompressed(&mut self, result: ChunkDecompressionResult) -> Option<ReplicatorLogDiskEvent> {
        let finished = self.chunks.decompressed(result)?;
        self.finish_read(finished)
    }

    fn wal_event(&mut self, event: WalEvent<OperationRecord>) -> Option<ReplicatorLogDiskEvent> {
        match event {
            WalEvent::Persisted(ticket) => Some(ReplicatorLogDiskEvent::Persisted(ticket)),
            WalEvent::Read { id, records } => self.segment_read(id, records),
            WalEvent::Full(is_full) => Some(ReplicatorLogDiskEvent::DiskFull(is_full)),
            // The repair was requested at the start, and nothing waits for it.
            WalEvent::Repaired => None,
        }
    }

    /// The disk is full, or has free space again.
    pub fn disk_full_changed(&mut self, full: bool, effects: &mut dyn ReplicatorLogEffectSink) {
        self.writing.set_disk_full(full);
        effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::DiskFull {
            node: self.config.node,
            full,
        }));
    }

    /// Everything up to `ticket` is on disk. Returns the position of a snapshot that has thereby replaced the log.
    pub fn persisted(
        &mut self,
        ticket: WalAppendTicket,
        effects: &mut dyn ReplicatorLogEffectSink,
    ) -> Option<OperationPosition> {
        let node = self.config.node;
        self.writing.written(ticket, &self.tail);
        if self.writing.durable_base().index > self.dropped() {
            self.dropped = self.writing.durable_base();
            self.report_dropped(effects);
        }
        self.remove_obsolete_files();

        let (_, state) = self.installing.take_if(|(write, _)| *write <= ticket)?;
        let position = state.base;
        let index = state.base.index;
        self.compaction.ages.reset();
        self.tail = LogTail::at(position.into());
        self.move_base(position);
        self.dropped = position;
        self.base_continues = false;
        self.writing.restored(state);
        self.remove_obsolete_files();
        effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::Restored {
            node,
            index,
        }));
        effects.push(ReplicatorLogEffect::Committed(index));
        Some(position)
    }

    /// Drops the segments and chunks that the state on disk no longer needs.
    fn remove_obsolete_files(&mut self) {
        let before_segments = self.writing.durable().before_segments().index;
        if before_segments > self.wal.compacted_through() {
            self.wal.compact(before_segments);
        }
        self.forget_erasures_through(before_segments);
        self.remove_dropped_chunks();
    }

    fn move_base(&mut self, base: OperationPosition) {
        self.base = base;
        if let Some(sealed) = &mut self.sealed
            && sealed.last.index < base.index
        {
            sealed.last = base;
            self.sealing.abandon();
            self.lacks_space_for_chunk = false;
        }
    }

    /// Begins to replace the log by a snapshot at `position`, which is above the commit index. `state` is the current state, of which
    /// the cluster, the member and `attributes_from` are kept. The log is replaced only when `persisted` returns the position.
    pub fn install(&mut self, position: OperationPosition, state: &ReplicatorDurableState) {
        let state = ReplicatorDurableState {
            base: position,
            commit: position,
            executed: position,
            ages: Arc::default(),
            mark: state.mark.map(|_| position),
            commit_time: UnixMicros(0),
            base_continues: false,
            sealed: state.sealed.map(|sealed| SealedHistoryState {
                last: position,
                ..sealed
            }),
            expiry: Arc::clone(&state.expiry),
            ..*state
        };
        let ticket = writing::write_state(&mut self.wal, &state);
        self.installing = Some((ticket, state));
    }
}
