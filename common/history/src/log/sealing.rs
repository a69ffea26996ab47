//! Sealing moves durable, committed operations from the segments into chunks, the oldest first. So it also migrates an old history.
//!
//! The order makes every crash safe. First the chunk is fsynced. Then the state records its end. When that is on disk, the log drops its
//! segments. A chunk ends as soon as it frees a segment, so sealing needs no more free space than that.
//!
//! Sealing must keep up with the writers, or the segments would grow without limit. So each new operation is a *debt*, and the log takes
//! no more while that is too high. Operations that are read back from disk repay only half of their size, so a backlog shrinks under any
//! load, and yet never stops the writers.

use raftlog_chunk::{ChunkBuilder, ChunkCorruption, ChunkLayout};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::{ChunkRange, LogOperation, RetainedHistory, RetentionCap};
use raftlog_storage::{DiskError, DiskErrorKind, DiskOpId, DiskOpOutcome, sealed_segment_bytes};

use super::ReplicatorLog;
use super::compression::{
    ChunkCompressionJob, ChunkCompressionJobKind, ChunkCompressionOutput, ChunkCompressionResult,
    UnwrittenChunk,
};
use super::durable_state::SealedHistoryState;
use super::request::DiskReadRequest;
use crate::effect::{LogStorageNotice, ReplicatorLogEffect, ReplicatorLogEffectSink};

/// ID of the operation that writes a chunk. The two higher IDs are those of the identity file and of parked operations.
pub(super) const STORE_CHUNK: DiskOpId = DiskOpId(u64::MAX - 2);
/// A compression gets operations of at most a quarter of a segment, which bounds its memory and the excess of a chunk.
const PIECES_PER_SEGMENT: u64 = 4;
/// A chunk ends when it is half as long as a segment, so that a small volume gets small chunks.
const CHUNKS_PER_SEGMENT: u64 = 2;
/// Shorter segments make chunks that are too short for a dictionary.
const SHORT_BLOCKS_SEGMENT_BYTES_MIN: u64 = 4 << 20;
/// For each new byte, this many bytes of a backlog are sealed.
const BACKLOG_PER_NEW_BYTE: usize = 2;

/// The state of the next chunk to be sealed.
#[derive(Debug, Default)]
pub(super) enum ChunkSealingState {
    #[default]
    NotBegun,
    /// It takes further operations.
    Open(Box<ChunkBuilder>),
    /// Its next operations are being read from the segments.
    Reading(Box<ChunkBuilder>),
    ToCompress(ChunkCompressionJob),
    Compressing,
    ToStore(UnwrittenChunk),
    Storing(UnwrittenChunk),
    /// The disk had no space for it.
    LacksSpace(UnwrittenChunk),
    /// Its operations were dropped during a read, a compression, or the write of this file. The next chunk waits for that result.
    Abandoned(Option<ChunkRange>),
}

impl ChunkSealingState {
    fn read_back(&mut self, operations: Vec<LogOperation>) {
        self.continue_with(|waiting| {
            let Self::Reading(builder) = waiting else {
                unreachable!("sealing waits for its read");
            };
            assert!(
                !operations.is_empty(),
                "a chunk is abandoned before its operations are dropped"
            );
            Self::ToCompress(ChunkCompressionJob(ChunkCompressionJobKind::Add(
                builder, operations,
            )))
        });
    }

    /// Gives the chunk up, because the base has passed its beginning.
    pub(super) fn abandon(&mut self) {
        *self = match std::mem::take(self) {
            Self::Reading(_) | Self::Compressing => Self::Abandoned(None),
            Self::Storing(chunk) => Self::Abandoned(Some(chunk.stored().range)),
            Self::Abandoned(file) => Self::Abandoned(file),
            Self::NotBegun | Self::Open(_) | Self::ToCompress(_) | Self::ToStore(_) | Self::LacksSpace(_) => {
                Self::NotBegun
            }
        };
    }

    /// Takes the state that a read or a compression leads to.
    fn continue_with(&mut self, next: impl FnOnce(Self) -> Self) {
        *self = match std::mem::take(self) {
            Self::Abandoned(_) => Self::NotBegun,
            waiting => next(waiting),
        };
    }

    /// The last operation of a chunk that the disk had no space for.
    pub(super) fn end_of_chunk_without_space(&self) -> Option<OperationIndex> {
        match self {
            Self::LacksSpace(chunk) => Some(chunk.last.index),
            _ => None,
        }
    }

    pub(super) fn retry(&mut self) {
        if let Self::LacksSpace(chunk) = self {
            *self = Self::ToStore(chunk.clone());
        }
    }
}

impl ReplicatorLog {
    /// The cluster has the feature level for chunks. The log promises to keep its history unless it has a cap, which an explicit
    /// `--retain-all` of the node overrules.
    pub fn permit_sealing(&mut self, node_retains_all: bool, effects: &mut dyn ReplicatorLogEffectSink) {
        if self.sealed.is_none() {
            self.wal.use_short_segments(self.compaction.volume_bytes);
        }
        let sealed = self.sealed.get_or_insert(SealedHistoryState::through(self.base));
        sealed.is_promised = self.config.cap.is_none() || node_retains_all;
        if self.config.cap.is_some() && node_retains_all {
            effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::CapOverruled {
                node: self.config.node,
            }));
        }
    }

    /// The cluster has committed this feature level, which decides the layout of new chunks.
    pub fn feature_level_committed(&mut self, level: FeatureLevel) {
        let has_long_chunks = sealed_segment_bytes(self.compaction.volume_bytes)
            .min(self.wal.segment_bytes())
            >= SHORT_BLOCKS_SEGMENT_BYTES_MIN;
        self.layout = if level >= FeatureLevel::SHORT_BLOCKS && has_long_chunks {
            ChunkLayout::ShortBlocks
        } else {
            ChunkLayout::LongBlocks
        };
    }

    /// Whether the node relies on this log to keep all operations.
    pub fn has_promised(&self) -> bool {
        self.sealed.is_some_and(|sealed| sealed.is_promised)
    }

    /// The cap, unless the promise overrules it.
    pub(super) fn effective_cap(&self) -> Option<RetentionCap> {
        plant!(PromiseForgotten, return self.config.cap);
        self.config.cap.filter(|_| !self.has_promised())
    }

    /// Whether no operation is dropped, because there is no cap, or because of the promise.
    pub fn keeps_history(&self) -> bool {
        self.effective_cap().is_none()
    }

    /// The report for the node, once the promise is on disk.
    pub fn kept_history(&self) -> Option<RetainedHistory> {
        let durable = self.writing.durable();
        if !durable.is_promised() || !self.has_promised() {
            return None;
        }
        let sealed_through = durable.before_segments().index;
        // Old segments may be corrupt unnoticed, and the node would then discard the intact copy.
        let is_checked = self.wal.unverified_bytes() == 0;
        let kept_through = if is_checked {
            durable.commit.index
        } else {
            sealed_through
        };
        plant!(KeptBeforeFsync, let kept_through = self.commit().index);
        Some(RetainedHistory {
            kept_through,
            sealed_through,
            chunk_bytes: self.chunk_bytes(),
            log_bytes: self.wal.used_bytes(),
            damaged: self.chunks.last_damaged(),
            unverified_bytes: self.unverified_bytes(),
            scrubbed_at: self.chunks.scrubs.finished_at,
            erasure: self.erasure_progress(),
        })
    }

    /// Continues erasures, expiry and the next chunk as far as possible.
    pub fn seal_when_due(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let Some(sealed) = self.sealed else {
            return;
        };
        self.drop_for_stalled_base(effects);
        self.erase_when_due(effects);
        self.expire_when_due(effects);
        if self.erasures.is_replacing() {
            return;
        }
        self.report_held_schedule(effects);
        let is_recorded = self
            .writing
            .durable()
            .sealed
            .is_some_and(|durable| durable.last == sealed.last);
        match std::mem::take(&mut self.sealing) {
            ChunkSealingState::NotBegun if self.writing.durable_commit() > sealed.last.index => {
                self.continue_chunk(Box::new(ChunkBuilder::after(sealed.last, self.layout)));
            }
            ChunkSealingState::NotBegun => self.sealing_debt = 0,
            // After a start, sealing begins before the node has told the feature level.
            ChunkSealingState::Open(builder) if builder.layout() != self.layout => {
                self.continue_chunk(Box::new(ChunkBuilder::after(builder.before(), self.layout)));
            }
            ChunkSealingState::Open(builder) => self.continue_chunk(builder),
            unchanged => self.sealing = unchanged,
        }
        self.sealing = match std::mem::take(&mut self.sealing) {
            ChunkSealingState::ToCompress(compression) => {
                effects.push(ReplicatorLogEffect::Compress(compression));
                ChunkSealingState::Compressing
            }
            ChunkSealingState::ToStore(chunk) if is_recorded && !self.has_dropped_chunks() => {
                effects.push(ReplicatorLogEffect::Disk(STORE_CHUNK, chunk.store()));
                ChunkSealingState::Storing(chunk)
            }
            unchanged => unchanged,
        };
        // A segment that was still in use when its last operation was sealed.
        if let Some(through) = self.wal.droppable(self.wal.compacted_through(), 0) {
            self.wal.compact(through);
        }
    }

    /// The setting of the pending schedule at which sealing stops, because the cap could drop its chunk.
    pub fn held_schedule(&self) -> Option<OperationIndex> {
        plant!(CapTakesSchedule, return None);
        self.schedules.first_after(self.sealed_through())
    }

    fn report_held_schedule(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        if let Some(setting) = self.held_schedule().filter(|_| !self.has_reported_schedule) {
            self.has_reported_schedule = true;
            let node = self.config.node;
            effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::ScheduleHeld {
                node,
                setting,
            }));
        }
    }

    fn continue_chunk(&mut self, mut builder: Box<ChunkBuilder>) {
        let first = builder.last().index + 1;
        // An erasure stays in the segments, where a restart finds it, until its pass has replaced the chunks that it concerns.
        let barrier = self.erasures.barrier();
        plant!(ErasureSealedEarly, let barrier = None);
        let barriers = barrier.into_iter().chain(self.held_schedule());
        let last = barriers.fold(self.writing.durable_commit(), |last, barrier| {
            last.min(barrier - 1)
        });
        if self.is_complete(&builder) {
            builder.carry_cutoffs(self.expiry.progress.cutoffs());
            self.sealing = ChunkSealingState::ToCompress(ChunkCompressionJob(
                ChunkCompressionJobKind::Finish(builder, self.chunks.owner),
            ));
        } else if first > last {
            self.sealing = ChunkSealingState::Open(builder);
            self.sealing_debt = 0;
        } else {
            self.sealing = ChunkSealingState::Reading(builder);
            let bytes_max =
                usize::try_from(self.wal.segment_bytes() / PIECES_PER_SEGMENT).unwrap_or(usize::MAX);
            let cached = self.reader().cached(first, last, bytes_max);
            // A read without a purpose belongs to sealing. If it has to wait for the disk, `seal_backlog` gets its result later.
            let read = DiskReadRequest {
                purpose: None,
                first,
                last,
                bytes_max,
            };
            if let Some(operations) = cached {
                self.sealing_debt = self.sealing_debt.saturating_sub(weight_of(&operations));
                self.sealing.read_back(operations);
            } else if let Some(operations) = self.read(read) {
                self.seal_backlog(operations);
            }
        }
    }

    /// Takes the next operations to seal, which were no longer in memory.
    pub(super) fn seal_backlog(&mut self, operations: Vec<LogOperation>) {
        self.sealing_debt = self
            .sealing_debt
            .saturating_sub(weight_of(&operations) / BACKLOG_PER_NEW_BYTE);
        self.sealing.read_back(operations);
    }

    /// The size of the new operations that sealing has yet to catch up with. It is 0 while sealing waits for anything but its own work
    /// or expiry.
    pub(super) fn sealing_debt(&self) -> usize {
        if self.is_sealing() { self.sealing_debt } else { 0 }
    }

    pub(super) fn add_sealing_debt(&mut self, operation: &LogOperation) {
        if !self.is_sealing() {
            return;
        }
        self.sealing_debt += operation.weight();
        if self.is_disk_full() {
            // Those that wait for space may have arrived before the first cutoff.
            self.sealing_debt = self.sealing_debt.max(self.writing.unpersisted_bytes());
        }
    }

    fn is_sealing(&self) -> bool {
        // Expiry frees only chunks. Without a debt, a backlog would fill their space with segments, and leave none for sealing these.
        let expects_space = !self.expiry.progress.cutoffs().is_empty();
        self.sealed.is_some() && !self.erasures.is_replacing() && (expects_space || !self.is_disk_full())
    }

    fn is_complete(&self, builder: &ChunkBuilder) -> bool {
        let before = builder.before().index;
        let last = builder.last().index;
        let frees_segment = self
            .wal
            .droppable(last, 0)
            .is_some_and(|through| through > before);
        let is_awaited = self
            .erasures
            .awaited()
            .is_some_and(|through| before < through && through <= last);
        frees_segment
            || is_awaited
            || builder.is_full()
            || builder.bytes() as u64 >= self.wal.segment_bytes() / CHUNKS_PER_SEGMENT
            || last.since(before) >= self.config.chunk_operations.get()
    }

    /// Takes the result of [`ReplicatorLogEffect::Compress`]. An error is fatal.
    pub fn compressed(
        &mut self,
        ChunkCompressionResult(result): ChunkCompressionResult,
    ) -> Result<(), ChunkCorruption> {
        match result? {
            ChunkCompressionOutput::Open(builder) => {
                self.sealing.continue_with(|_| ChunkSealingState::Open(builder));
            }
            ChunkCompressionOutput::Complete(chunk) => {
                self.sealing.continue_with(|_| ChunkSealingState::ToStore(chunk));
            }
            ChunkCompressionOutput::Rewritten(result) => self.rewritten(result),
            ChunkCompressionOutput::Inspected(chunk, result) => self.inspected(chunk, result),
        }
        Ok(())
    }

    /// Takes the result of [`STORE_CHUNK`]. An error is fatal.
    pub(super) fn chunk_stored(&mut self, result: Result<DiskOpOutcome, DiskError>) -> Result<(), DiskError> {
        let chunk = match std::mem::take(&mut self.sealing) {
            ChunkSealingState::Storing(chunk) => chunk,
            ChunkSealingState::Abandoned(file) => {
                self.chunks.remove_files(file.filter(|_| result.is_ok()));
                return Ok(());
            }
            _ => unreachable!("sealing waits for its write"),
        };
        plant!(SealedBeforeStored, let result = Ok(DiskOpOutcome::Done));
        self.lacks_space_for_chunk = result.is_err();
        match result {
            Ok(_) => {
                self.chunks.push(chunk.stored(), chunk.last);
                let sealed = self.sealed.as_mut().expect("sealing is permitted");
                sealed.last = chunk.last;
                sealed.has_short_blocks |= chunk.has_short_blocks();
            }
            Err(error) if error.kind == DiskErrorKind::Full => {
                self.sealing = ChunkSealingState::LacksSpace(chunk);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

fn weight_of(operations: &[LogOperation]) -> usize {
    operations.iter().map(LogOperation::weight).sum()
}
