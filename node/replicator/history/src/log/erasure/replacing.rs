//! The part of a pass that replaces chunks, one at a time. So it needs memory and free space for one chunk.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::ChunkRange;
use raftlog_storage::{DiskError, DiskErrorKind, Op, OpId, Outcome};

use super::{Erasures, Pass};
use crate::effect::{Effects, LogEffect};
use crate::log::Log;
use crate::log::chunks::{ChunkFingerprint, Problem, data_of, file_of};
use crate::log::compression::{Compression, Work};

/// ID of the operations that read and replace a chunk. It is next to [`STORE_CHUNK`](crate::log::sealing::STORE_CHUNK).
pub(in crate::log) const ERASE_CHUNK: OpId = OpId(u64::MAX - 3);

#[derive(Debug)]
pub(super) struct Replacing {
    /// The pass is for the erasures up to this operation.
    through: OperationIndex,
    /// The chunks after the current one.
    chunks: BTreeSet<ChunkRange>,
    step: Step,
    has_met_damage: bool,
}

#[derive(Debug, Default)]
enum Step {
    Searching,
    #[default]
    NextChunk,
    Reading(ChunkRange),
    ToRewrite(ChunkRange, Bytes),
    /// It has the file that was read.
    Rewriting(ChunkFingerprint),
    ToStore(ChunkRange, Bytes),
    Storing(ChunkRange, Bytes),
    /// The disk had no space for it.
    Held(ChunkRange, Bytes),
    StoringManifest,
}

impl Replacing {
    pub(super) fn through(through: OperationIndex) -> Self {
        Self {
            through,
            chunks: BTreeSet::new(),
            step: Step::Searching,
            has_met_damage: false,
        }
    }
}

impl Erasures {
    fn replacing(&mut self) -> &mut Replacing {
        match &mut self.pass {
            Some(Pass::Replacing(replacing)) => replacing,
            _ => unreachable!("a pass waits for its effects"),
        }
    }

    /// The disk may have space again.
    pub(in crate::log) fn retry(&mut self) {
        if let Some(audit) = &mut self.audit {
            audit.retry();
        }
        if let Some(Pass::Replacing(replacing)) = &mut self.pass
            && let Step::Held(chunk, bytes) = &replacing.step
        {
            replacing.step = Step::ToStore(*chunk, bytes.clone());
        }
    }
}

impl Log {
    /// The number of chunks that a pass has yet to look at.
    pub fn chunks_to_erase(&self) -> usize {
        match &self.erasures.pass {
            Some(Pass::Replacing(replacing)) => replacing.chunks.len() + 1,
            _ => 0,
        }
    }

    /// Takes the result of [`LogEffect::Search`].
    pub fn searched(&mut self, chunks: BTreeSet<ChunkRange>) {
        let replacing = self.erasures.replacing();
        replacing.chunks = chunks;
        replacing.step = Step::NextChunk;
    }

    pub(super) fn continue_replacing(&mut self, effects: &mut dyn Effects) {
        let step = match std::mem::take(&mut self.erasures.replacing().step) {
            Step::NextChunk => {
                let Some(chunk) = self.erasures.replacing().chunks.pop_first() else {
                    return self.end_replacing();
                };
                let read = Op::Read {
                    file: file_of(chunk),
                    offset: 0,
                    length: self.chunks.length_of(chunk),
                };
                effects.push(LogEffect::Disk(ERASE_CHUNK, read));
                Step::Reading(chunk)
            }
            Step::ToRewrite(chunk, bytes) => {
                let mask = Arc::clone(self.erasures.pending.mask());
                let file = ChunkFingerprint::of_intact(&bytes);
                effects.push(LogEffect::Compress(Compression(Work::Rewrite {
                    chunk,
                    bytes,
                    mask,
                })));
                Step::Rewriting(file)
            }
            Step::ToStore(chunk, bytes) if self.chunks.manifest.is_stored() => {
                self.chunks.begin_replacement(chunk);
                effects.push(LogEffect::Disk(
                    ERASE_CHUNK,
                    Op::Replace {
                        file: file_of(chunk),
                        data: bytes.clone(),
                    },
                ));
                Step::Storing(chunk, bytes)
            }
            Step::StoringManifest => return self.seal_once_recorded(),
            waiting => waiting,
        };
        self.erasures.replacing().step = step;
    }

    fn end_replacing(&mut self) {
        let &mut Replacing {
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
            replacing.step = Step::StoringManifest;
            return;
        }
        let through = replacing.through;
        self.erasures.pass = Some(Pass::Sealing(through));
        if let Some(audit) = &mut self.erasures.audit {
            for erasure in self.erasures.pending.through(through) {
                audit.collect(erasure);
            }
        }
    }

    /// Takes the result of [`ERASE_CHUNK`]. An error is fatal.
    pub(in crate::log) fn erasure_disk_done(
        &mut self,
        result: Result<Outcome, DiskError>,
    ) -> Result<(), DiskError> {
        let replacing = self.erasures.replacing();
        match std::mem::take(&mut replacing.step) {
            Step::Reading(chunk) => {
                // An outdated file would pass for current once it was rewritten, although it lacks earlier erasures.
                let current =
                    data_of(result).and_then(|bytes| self.chunks.current_head(chunk, &bytes).map(|_| bytes));
                match current {
                    Ok(bytes) => replacing.step = Step::ToRewrite(chunk, bytes),
                    Err(problem) => self.rewritten(chunk, Err(problem)),
                }
            }
            Step::Storing(chunk, bytes) => {
                self.chunks
                    .end_replacement(result.is_ok().then_some(bytes.len() as u64));
                if result.is_ok() {
                    self.chunks.manifest.insert(ChunkFingerprint::of_intact(&bytes));
                }
                plant!(self.config.planted, FullDiskSkipsChunk, return Ok(()));
                self.lacks_space_for_chunk = result.is_err();
                match result {
                    Ok(_) => {}
                    Err(error) if error.kind == DiskErrorKind::Full => {
                        replacing.step = Step::Held(chunk, bytes);
                    }
                    Err(error) => return Err(error),
                }
            }
            _ => unreachable!("a pass waits for the disk"),
        }
        Ok(())
    }

    /// Takes the new bytes of a chunk, or `None` if it obeys already.
    pub(in crate::log) fn rewritten(&mut self, chunk: ChunkRange, result: Result<Option<Bytes>, Problem>) {
        let replacing = self.erasures.replacing();
        match (std::mem::take(&mut replacing.step), result) {
            (_, Ok(Some(bytes))) => {
                self.chunks.manifest.announce(ChunkFingerprint::of_intact(&bytes));
                replacing.step = Step::ToStore(chunk, bytes);
            }
            // This pass may have replaced it before a crash.
            (Step::Rewriting(file), Ok(None)) => self.chunks.manifest.insert(file),
            (_, Ok(None)) => unreachable!("a pass waits for its rewrite"),
            (_, Err(problem)) => {
                replacing.has_met_damage = true;
                self.chunks.checked(chunk, Err(problem));
            }
        }
    }
}
