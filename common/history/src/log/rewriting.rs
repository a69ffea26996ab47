//! Replaces the file of a chunk, for the pass of erasure or of expiry. Only one is replaced at a time, so the passes need memory and free
//! space for one chunk.
//!
//! The manifest announces the new file before that is written. A merged file has a new name, and the files that it covers are removed
//! afterwards, or by the next start.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_planted::plant;
use raftlog_replicate_log::ChunkRange;
use raftlog_storage::{DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome};

use super::ReplicatorLog;
use super::chunks::{ChunkFileError, ChunkFingerprint, data_of, file_of};
use super::compression::{ChunkCompressionJob, ChunkCompressionJobKind};
use super::expiry::job::{ChunkExpiryJob, ChunkExpiryReport};
use crate::effect::{ReplicatorLogEffect, ReplicatorLogEffectSink};

/// ID of the operations of a rewrite. It is next to [`STORE_CHUNK`](super::sealing::STORE_CHUNK).
pub(super) const REWRITE_CHUNK: DiskOpId = DiskOpId(u64::MAX - 3);

#[derive(Debug)]
pub(super) enum ChunkRewritePurpose {
    Erasure,
    Expiry(ChunkExpiryJob),
}

/// A rewrite in progress.
#[derive(Debug)]
pub(super) struct ChunkRewrite {
    purpose: ChunkRewritePurpose,
    chunk: ChunkRange,
    step: ChunkRewriteStep,
    /// The file of the previous chunk, which the new file may include.
    previous: Option<Bytes>,
    /// Empty for an erasure.
    report: ChunkExpiryReport,
    /// The space for the current attempt to store the new file.
    space: ChunkRewriteSpace,
    /// An attempt has found the disk full.
    pub(super) lacks_space: bool,
}

#[derive(Debug, Clone)]
enum ChunkRewriteStep {
    /// For the previous chunk, and then for the chunk itself.
    ToRead(ChunkRange),
    Reading(ChunkRange),
    ToRewrite(Bytes),
    /// Has the fingerprint of the file that was read.
    Rewriting(ChunkFingerprint),
    ToStore(Bytes),
    Storing(Bytes),
    /// This operation frees a reserve for the new file.
    ToFreeReserve(DiskIoOp, Bytes),
    FreeingReserve(Bytes),
    WaitingForSpace(Bytes),
}

/// The kinds of space, in the order in which expiry tries them. An erasure frees nothing, so it gets no reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChunkRewriteSpace {
    Free,
    ChunkReserve,
    SegmentReserve,
}

impl ChunkRewrite {
    pub(super) fn is_waiting_for_space(&self) -> bool {
        matches!(self.step, ChunkRewriteStep::WaitingForSpace(_))
    }

    /// The disk may have space again.
    pub(super) fn retry(&mut self) {
        if let ChunkRewriteStep::WaitingForSpace(bytes) = &self.step {
            self.step = ChunkRewriteStep::ToStore(bytes.clone());
        }
    }
}

impl ReplicatorLog {
    /// Begins to rewrite a chunk, which may be merged with `previous`.
    pub(super) fn begin_rewrite(
        &mut self,
        purpose: ChunkRewritePurpose,
        previous: Option<ChunkRange>,
        chunk: ChunkRange,
        effects: &mut dyn ReplicatorLogEffectSink,
    ) {
        assert!(self.rewrite.is_none(), "one chunk is rewritten at a time");
        self.rewrite = Some(Box::new(ChunkRewrite {
            purpose,
            chunk,
            step: ChunkRewriteStep::ToRead(previous.unwrap_or(chunk)),
            previous: None,
            report: ChunkExpiryReport::default(),
            space: ChunkRewriteSpace::Free,
            lacks_space: false,
        }));
        self.continue_rewrite(effects);
    }

    /// Ends a rewrite that waits for space, which dropping chunks will make. Its pass repeats it later.
    pub(super) fn give_up_stalled_rewrite(&mut self) {
        let is_stalled = self.rewrite.as_ref().is_some_and(|rewrite| {
            let waits_for_manifest = matches!(rewrite.step, ChunkRewriteStep::ToStore(_))
                && rewrite.space == ChunkRewriteSpace::Free
                && self.chunks.manifest.lacks_space();
            rewrite.is_waiting_for_space() || waits_for_manifest
        });
        if is_stalled {
            self.interrupt_erasure();
            self.rewrite = None;
        }
    }

    pub(super) fn continue_rewrite(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let Some(rewrite) = &mut self.rewrite else { return };
        rewrite.step = match rewrite.step.clone() {
            ChunkRewriteStep::ToRead(chunk) => {
                let read = DiskIoOp::Read {
                    file: file_of(chunk),
                    offset: 0,
                    length: self.chunks.length_of(chunk),
                };
                effects.push(ReplicatorLogEffect::Disk(REWRITE_CHUNK, read));
                ChunkRewriteStep::Reading(chunk)
            }
            ChunkRewriteStep::ToRewrite(bytes) => {
                let file = ChunkFingerprint::of_intact(&bytes);
                let job = match &rewrite.purpose {
                    ChunkRewritePurpose::Erasure => ChunkCompressionJobKind::Erase {
                        bytes,
                        mask: Arc::clone(self.erasures.pending.mask()),
                    },
                    ChunkRewritePurpose::Expiry(job) => ChunkCompressionJobKind::Expire {
                        previous: rewrite.previous.take(),
                        bytes,
                        job: job.clone(),
                    },
                };
                effects.push(ReplicatorLogEffect::Compress(ChunkCompressionJob(job)));
                ChunkRewriteStep::Rewriting(file)
            }
            ChunkRewriteStep::ToStore(bytes) if self.chunks.manifest.is_stored() => {
                let covered = ChunkFingerprint::of_intact(&bytes).chunk();
                self.chunks.begin_replacement(covered);
                let replace = DiskIoOp::Replace {
                    file: file_of(covered),
                    data: bytes.clone(),
                };
                effects.push(ReplicatorLogEffect::Disk(REWRITE_CHUNK, replace));
                ChunkRewriteStep::Storing(bytes)
            }
            ChunkRewriteStep::ToFreeReserve(remove, bytes) => {
                effects.push(ReplicatorLogEffect::Disk(REWRITE_CHUNK, remove));
                ChunkRewriteStep::FreeingReserve(bytes)
            }
            waiting => waiting,
        };
    }

    /// Takes the result of [`REWRITE_CHUNK`]. An error is fatal.
    pub(super) fn rewrite_disk_done(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<(), DiskError> {
        let rewrite = self.rewrite.as_mut().expect("a rewrite waits for the disk");
        match rewrite.step.clone() {
            ChunkRewriteStep::Reading(chunk) => {
                // An outdated file would pass for current once it was rewritten, although it lacks earlier erasures.
                let current =
                    data_of(result).and_then(|bytes| self.chunks.current_head(chunk, &bytes).map(|_| bytes));
                match current {
                    Ok(bytes) if chunk == rewrite.chunk => rewrite.step = ChunkRewriteStep::ToRewrite(bytes),
                    Ok(bytes) => {
                        rewrite.previous = Some(bytes);
                        rewrite.step = ChunkRewriteStep::ToRead(rewrite.chunk);
                    }
                    Err(problem) => self.rewrite_failed(chunk, problem),
                }
            }
            ChunkRewriteStep::Storing(bytes) => {
                if rewrite.space == ChunkRewriteSpace::SegmentReserve {
                    self.wal.end_reserve_loan();
                }
                self.chunks
                    .end_replacement(result.is_ok().then_some(bytes.len() as u64));
                match result {
                    Ok(_) => {
                        self.chunks.manifest.insert(ChunkFingerprint::of_intact(&bytes));
                        // An erasure writes the manifest once, at the end of its pass.
                        if matches!(rewrite.purpose, ChunkRewritePurpose::Expiry(_)) {
                            self.chunks.manifest.request_write();
                        }
                        self.finish_rewrite();
                    }
                    Err(error) if error.kind == DiskErrorKind::Full => self.rewrite_lacks_space(bytes),
                    Err(error) => return Err(error),
                }
            }
            ChunkRewriteStep::FreeingReserve(bytes) => {
                result?;
                rewrite.step = ChunkRewriteStep::ToStore(bytes);
            }
            _ => unreachable!("a rewrite waits for the disk"),
        }
        Ok(())
    }

    fn rewrite_lacks_space(&mut self, bytes: Bytes) {
        plant!(FullDiskSkipsChunk, return self.finish_rewrite());
        let rewrite = self.rewrite.as_mut().expect("a rewrite is in progress");
        if ChunkFingerprint::of_intact(&bytes).chunk() != rewrite.chunk {
            self.rewrite = None;
            return self.avoid_merge();
        }
        rewrite.lacks_space = true;
        let reserve = match (&rewrite.purpose, rewrite.space) {
            (ChunkRewritePurpose::Erasure, _) | (_, ChunkRewriteSpace::SegmentReserve) => None,
            (_, ChunkRewriteSpace::Free) => {
                Some((ChunkRewriteSpace::ChunkReserve, self.expiry.reserve.release()))
            }
            (_, ChunkRewriteSpace::ChunkReserve) => self
                .wal
                .lend_reserve()
                .map(|remove| (ChunkRewriteSpace::SegmentReserve, remove)),
        };
        if let Some((space, remove)) = reserve {
            rewrite.space = space;
            rewrite.step = ChunkRewriteStep::ToFreeReserve(remove, bytes);
        } else {
            rewrite.space = ChunkRewriteSpace::Free;
            rewrite.step = ChunkRewriteStep::WaitingForSpace(bytes);
        }
    }

    /// Takes the new file, or `None` if the chunk stays as it is.
    pub(super) fn rewritten(&mut self, result: Result<(Option<Bytes>, ChunkExpiryReport), ChunkFileError>) {
        let rewrite = self.rewrite.as_mut().expect("a rewrite waits for its job");
        let ChunkRewriteStep::Rewriting(old) = rewrite.step else {
            unreachable!("a rewrite waits for its job");
        };
        let (bytes, report) = match result {
            Ok(rewritten) => rewritten,
            Err(problem) => return self.rewrite_failed(old.chunk(), problem),
        };
        rewrite.report = report;
        let new = bytes.as_deref().map(ChunkFingerprint::of_intact);
        plant!(MergedChunksRemovedEarly if new.is_some_and(|new| new.chunk() != old.chunk()), self.chunks.remove_files([old.chunk()]));
        let manifest = &mut self.chunks.manifest;
        match (&rewrite.purpose, new) {
            (ChunkRewritePurpose::Erasure, Some(new)) => manifest.announce(new),
            // This pass may have replaced it before a crash.
            (ChunkRewritePurpose::Erasure, None) => manifest.insert(old),
            (ChunkRewritePurpose::Expiry(job), Some(new)) => {
                manifest.announce_holes(new, &job.cutoffs, self.writing.durable().cluster);
            }
            (ChunkRewritePurpose::Expiry(_), None) => {}
        }
        match bytes {
            Some(bytes) => rewrite.step = ChunkRewriteStep::ToStore(bytes),
            None => self.finish_rewrite(),
        }
    }

    fn finish_rewrite(&mut self) {
        let rewrite = self.rewrite.take().expect("a rewrite is in progress");
        if let ChunkRewritePurpose::Expiry(job) = &rewrite.purpose {
            self.chunk_expired(rewrite.chunk, job, &rewrite.report);
        }
    }

    fn rewrite_failed(&mut self, chunk: ChunkRange, problem: ChunkFileError) {
        self.rewrite = None;
        self.erasures.note_damage();
        self.chunks.checked(chunk, Err(problem));
    }
}
