//! Sealing moves durable, committed operations from the segments into chunks, the oldest first. So it also migrates an old history.
//!
//! The order makes every crash safe. First the chunk is fsynced. Then the state records its end. When that is on disk, the log drops its
//! segments. A chunk ends as soon as it frees a segment, so sealing needs no more free space than that.
//!
//! Sealing must keep up with the writers, or the segments would grow without limit. So each new operation is a *debt*, and the log takes
//! no more while that is too high. Operations that are read back from disk repay only half of their size, so a backlog shrinks under any
//! load, and yet never stops the writers.

use raftlog_chunk::{ChunkBuilder, ChunkCorruption};
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, RetainedHistory};
use raftlog_storage::{DiskError, DiskErrorKind, DiskOpId, DiskOpOutcome};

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
}

impl ChunkSealingState {
    fn read_back(&mut self, operations: Vec<LogOperation>) {
        let Self::Reading(builder) = std::mem::take(self) else {
            unreachable!("sealing waits for its read");
        };
        assert!(!operations.is_empty(), "unsealed operations are never dropped");
        *self = Self::ToCompress(ChunkCompressionJob(ChunkCompressionJobKind::Add(
            builder, operations,
        )));
    }

    pub(super) fn retry(&mut self) {
        if let Self::LacksSpace(chunk) = self {
            *self = Self::ToStore(chunk.clone());
        }
    }
}

impl ReplicatorLog {
    /// The cluster has the feature level for chunks. The promise to keep all operations begins if both processes have `retain_all`, and
    /// ends if neither has.
    pub fn permit_sealing(&mut self, node_retains_all: bool, effects: &mut dyn ReplicatorLogEffectSink) {
        if self.config.retain_all && self.sealed.is_none() {
            self.sealed = Some(SealedHistoryState::through(self.base));
            self.wal.use_short_segments(self.compaction.volume_bytes);
        }
        let Some(sealed) = &mut self.sealed else { return };
        if self.config.retain_all == node_retains_all {
            sealed.is_promised = node_retains_all;
        } else if sealed.is_promised && node_retains_all {
            effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::PromiseHolds {
                node: self.config.node,
            }));
        }
    }

    /// Whether the node relies on this log to keep all operations.
    pub fn has_promised(&self) -> bool {
        self.sealed.is_some_and(|sealed| sealed.is_promised)
    }

    /// Whether no operation is dropped, because of the settings or the promise.
    pub fn retains_all(&self) -> bool {
        plant!(PromiseForgotten, return self.config.retain_all);
        self.config.retain_all || self.has_promised()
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
        plant!(KeptBeforeFsync, let kept_through = self.commit.index);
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
        let Some(sealed) = self.sealed.filter(|_| self.config.retain_all) else {
            return;
        };
        self.erase_when_due(effects);
        self.expire_when_due(effects);
        if self.erasures.is_replacing() {
            return;
        }
        let is_recorded = self
            .writing
            .durable()
            .sealed
            .is_some_and(|durable| durable.last == sealed.last);
        match std::mem::take(&mut self.sealing) {
            ChunkSealingState::NotBegun if self.writing.durable_commit() > sealed.last.index => {
                self.continue_chunk(Box::new(ChunkBuilder::after(sealed.last)));
            }
            ChunkSealingState::NotBegun => self.sealing_debt = 0,
            ChunkSealingState::Open(builder) => self.continue_chunk(builder),
            unchanged => self.sealing = unchanged,
        }
        self.sealing = match std::mem::take(&mut self.sealing) {
            ChunkSealingState::ToCompress(compression) => {
                effects.push(ReplicatorLogEffect::Compress(compression));
                ChunkSealingState::Compressing
            }
            ChunkSealingState::ToStore(chunk) if is_recorded => {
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

    fn continue_chunk(&mut self, mut builder: Box<ChunkBuilder>) {
        let first = builder.last().index + 1;
        // An erasure stays in the segments, where a restart finds it, until its pass has replaced the chunks that it concerns.
        let barrier = self.erasures.barrier();
        plant!(ErasureSealedEarly, let barrier = None);
        let last = self
            .writing
            .durable_commit()
            .min(barrier.map_or(OperationIndex::MAX, |erasure| erasure - 1));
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
        self.sealed.is_some()
            && self.config.retain_all
            && !self.erasures.is_replacing()
            && (expects_space || !self.is_disk_full())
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
            ChunkCompressionOutput::Open(builder) => self.sealing = ChunkSealingState::Open(builder),
            ChunkCompressionOutput::Complete(chunk) => self.sealing = ChunkSealingState::ToStore(chunk),
            ChunkCompressionOutput::Rewritten(result) => self.rewritten(result),
            ChunkCompressionOutput::Inspected(chunk, result) => self.inspected(chunk, result),
        }
        Ok(())
    }

    /// Takes the result of [`STORE_CHUNK`]. An error is fatal.
    pub(super) fn chunk_stored(&mut self, result: Result<DiskOpOutcome, DiskError>) -> Result<(), DiskError> {
        let ChunkSealingState::Storing(chunk) = std::mem::take(&mut self.sealing) else {
            unreachable!("sealing waits for its write");
        };
        plant!(SealedBeforeStored, let result = Ok(DiskOpOutcome::Done));
        self.lacks_space_for_chunk = result.is_err();
        match result {
            Ok(_) => {
                self.chunks.push(chunk.stored(), chunk.last);
                self.sealed.as_mut().expect("sealing is permitted").last = chunk.last;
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
