//! The part of a pass that replaces chunks, one at a time. So it needs memory and free space for one chunk.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::ChunkRange;
use raftlog_storage::{DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome};

use super::{LogErasurePhase, LogErasureState};
use crate::effect::{ReplicatorLogEffect, ReplicatorLogEffectSink};
use crate::log::ReplicatorLog;
use crate::log::chunks::{ChunkFileError, ChunkFingerprint, data_of, file_of};
use crate::log::compression::{ChunkCompressionJob, ChunkCompressionJobKind};

/// ID of the operations that read and replace a chunk. It is next to [`STORE_CHUNK`](crate::log::sealing::STORE_CHUNK).
pub(in crate::log) const ERASE_CHUNK: DiskOpId = DiskOpId(u64::MAX - 3);

#[derive(Debug)]
pub(super) struct ErasureChunkRewriteState {
    /// The pass is for the erasures up to this operation.
    through: OperationIndex,
    /// The chunks after the current one.
    chunks: BTreeSet<ChunkRange>,
    step: ErasureChunkRewritePhase,
    has_met_damage: bool,
}

#[derive(Debug, Default)]
enum ErasureChunkRewritePhase {
    Searching,
    #[default]
    NextChunk,
    Reading(ChunkRange),
    ToRewrite(ChunkRange, Bytes),
    /// Has the fingerprint of the file that was read.
    Rewriting(ChunkFingerprint),
    ToStore(ChunkRange, Bytes),
    Storing(ChunkRange, Bytes),
    /// The disk had no space for the new file.
    LacksSpace(ChunkRange, Bytes),
    StoringManifest,
}

impl ErasureChunkRewriteState {
    pub(super) fn through(through: OperationIndex) -> Self {
        Self {
            through,
            chunks: BTreeSet::new(),
            step: ErasureChunkRewritePhase::Searching,
            has_met_damage: false,
        }
    }
}

impl LogErasureState {
    fn replacing(&mut self) -> &mut ErasureChunkRewriteState {
        match &mut self.pass {
            Some(LogErasurePhase::Replacing(replacing)) => replacing,
            _ => unreachable!("a pass waits for its effects"),
        }
    }

    /// The disk may have space again.
    pub(in crate::log) fn retry(&mut self) {
        if let Some(audit) = &mut self.audit {
            audit.retry();
        }
        if let Some(LogErasurePhase::Replacing(replacing)) = &mut self.pass
            && let ErasureChunkRewritePhase::LacksSpace(chunk, bytes) = &replacing.step
        {
            replacing.step = ErasureChunkRewritePhase::ToStore(*chunk, bytes.clone());
        }
    }
}

impl ReplicatorLog {
    /// The number of chunks that a pass has yet to look at.
    pub fn chunks_to_erase(&self) -> usize {
        match &self.erasures.pass {
            Some(LogErasurePhase::Replacing(replacing)) => replacing.chunks.len() + 1,
            _ => 0,
        }
    }

    /// Takes the result of [`ReplicatorLogEffect::Search`].
    pub fn searched(&mut self, chunks: BTreeSet<ChunkRange>) {
        let replacing = self.erasures.replacing();
        replacing.chunks = chunks;
        replacing.step = ErasureChunkRewritePhase::NextChunk;
    }

    pub(super) fn continue_replacing(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let step = match std::mem::take(&mut self.erasures.replacing().step) {
            ErasureChunkRewritePhase::NextChunk => {
                let Some(chunk) = self.erasures.replacing().chunks.pop_first() else {
                    return self.end_replacing();
                };
                let read = DiskIoOp::Read {
                    file: file_of(chunk),
                    offset: 0,
                    length: self.chunks.length_of(chunk),
                };
                effects.push(ReplicatorLogEffect::Disk(ERASE_CHUNK, read));
                ErasureChunkRewritePhase::Reading(chunk)
            }
            ErasureChunkRewritePhase::ToRewrite(chunk, bytes) => {
                let mask = Arc::clone(self.erasures.pending.mask());
                let file = ChunkFingerprint::of_intact(&bytes);
                effects.push(ReplicatorLogEffect::Compress(ChunkCompressionJob(
                    ChunkCompressionJobKind::Rewrite { chunk, bytes, mask },
                )));
                ErasureChunkRewritePhase::Rewriting(file)
            }
            ErasureChunkRewritePhase::ToStore(chunk, bytes) if self.chunks.manifest.is_stored() => {
                self.chunks.begin_replacement(chunk);
                effects.push(ReplicatorLogEffect::Disk(
                    ERASE_CHUNK,
                    DiskIoOp::Replace {
                        file: file_of(chunk),
                        data: bytes.clone(),
                    },
                ));
                ErasureChunkRewritePhase::Storing(chunk, bytes)
            }
            ErasureChunkRewritePhase::StoringManifest => return self.seal_once_recorded(),
            waiting => waiting,
        };
        self.erasures.replacing().step = step;
    }

    fn end_replacing(&mut self) {
        let &mut ErasureChunkRewriteState {
            through,
            has_met_damage,
            ..
        } = self.erasures.replacing();
        self.erasures.is_blocked = has_met_damage;
        if has_met_damage {
            // The next request tries again, and so does the repair of all chunks.
            self.erasures.wanted_through = OperationIndex(0);
            self.erasures.pass = None;
        } else {
            self.chunks.manifest.advance(through);
            self.seal_once_recorded();
        }
    }

    /// Reads apply an erasure only until it is sealed. From then on, the manifest on disk has to keep older files out.
    fn seal_once_recorded(&mut self) {
        let replacing = self.erasures.replacing();
        if !self.chunks.manifest.is_stored() {
            replacing.step = ErasureChunkRewritePhase::StoringManifest;
            return;
        }
        let through = replacing.through;
        self.erasures.pass = Some(LogErasurePhase::Sealing(through));
        if let Some(audit) = &mut self.erasures.audit {
            for erasure in self.erasures.pending.through(through) {
                audit.collect(erasure);
            }
        }
    }

    /// Takes the result of [`ERASE_CHUNK`]. An error is fatal.
    pub(in crate::log) fn erasure_disk_done(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<(), DiskError> {
        let replacing = self.erasures.replacing();
        match std::mem::take(&mut replacing.step) {
            ErasureChunkRewritePhase::Reading(chunk) => {
                // An outdated file would pass for current once it was rewritten, although it lacks earlier erasures.
                let current =
                    data_of(result).and_then(|bytes| self.chunks.current_head(chunk, &bytes).map(|_| bytes));
                match current {
                    Ok(bytes) => replacing.step = ErasureChunkRewritePhase::ToRewrite(chunk, bytes),
                    Err(problem) => self.rewritten(chunk, Err(problem)),
                }
            }
            ErasureChunkRewritePhase::Storing(chunk, bytes) => {
                self.chunks
                    .end_replacement(result.is_ok().then_some(bytes.len() as u64));
                if result.is_ok() {
                    self.chunks.manifest.insert(ChunkFingerprint::of_intact(&bytes));
                }
                plant!(FullDiskSkipsChunk, return Ok(()));
                self.lacks_space_for_chunk = result.is_err();
                match result {
                    Ok(_) => {}
                    Err(error) if error.kind == DiskErrorKind::Full => {
                        replacing.step = ErasureChunkRewritePhase::LacksSpace(chunk, bytes);
                    }
                    Err(error) => return Err(error),
                }
            }
            _ => unreachable!("a pass waits for the disk"),
        }
        Ok(())
    }

    /// Takes the new bytes of a chunk, or `None` if the erasures were already applied to it.
    pub(in crate::log) fn rewritten(
        &mut self,
        chunk: ChunkRange,
        result: Result<Option<Bytes>, ChunkFileError>,
    ) {
        let replacing = self.erasures.replacing();
        match (std::mem::take(&mut replacing.step), result) {
            (_, Ok(Some(bytes))) => {
                self.chunks.manifest.announce(ChunkFingerprint::of_intact(&bytes));
                replacing.step = ErasureChunkRewritePhase::ToStore(chunk, bytes);
            }
            // This pass may have replaced it before a crash.
            (ErasureChunkRewritePhase::Rewriting(file), Ok(None)) => self.chunks.manifest.insert(file),
            (_, Ok(None)) => unreachable!("a pass waits for its rewrite"),
            (_, Err(problem)) => {
                replacing.has_met_damage = true;
                self.chunks.checked(chunk, Err(problem));
            }
        }
    }
}
