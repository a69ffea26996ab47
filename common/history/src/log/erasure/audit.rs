//! An *audit* applies the erasures of the past again: to outdated chunks, or to all chunks if the erasure manifest is missing.
//!
//! Past erasures are stored only in the chunks, and each follows the operations that it selects. So the audit scans from the newest chunk
//! to the oldest *suspect* chunk, and collects the erasures on its way. If they do not fit in memory, it scans again from the first erasure
//! that it skipped.
//!
//! The audit of a long history takes hours, so sealing goes on, and a pass may run between two of its chunks. After a crash it begins anew.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};
use raftlog_storage::{DataFileName, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome};

use super::inspection::InspectedChunk;
use crate::effect::{LogStorageNotice, ReplicatorLogEffect, ReplicatorLogEffectSink};
use crate::log::ReplicatorLog;
use crate::log::chunks::{ChunkFileError, data_of, file_of};
use crate::log::compression::{ChunkCompressionJob, ChunkCompressionJobKind};

/// ID of the operations that read and replace a chunk. It is next to [`REWRITE_CHUNK`](crate::log::rewriting::REWRITE_CHUNK).
pub(in crate::log) const AUDIT_CHUNK: DiskOpId = DiskOpId(u64::MAX - 4);
/// Without a manifest, reads of chunks wait for the audit, but only this many ticks: a long history must not be unavailable for hours.
const READ_DEFERRAL_TICKS_MAX: u64 = 5;

/// Whether the completed erasures are still applied in all files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErasureAuditStatus {
    /// No file is in doubt.
    Passed,
    /// Files are being checked, or erased again.
    Running,
    /// A damaged file may have erased data, or an erasure that has to be applied to another file.
    Blocked,
    /// This file is no part of the history, so no erasure reaches it.
    StrayFile(DataFileName),
}

#[derive(Debug)]
pub(in crate::log) struct ErasureAudit {
    suspects: ChunkRange,
    /// An operation of the current chunk.
    position: OperationIndex,
    /// The erasures of this walk so far.
    mask: Arc<ErasureMask>,
    /// The number of [entries](ErasureSelection::entries) that this walk has collected.
    selectors: usize,
    /// Where the next walk begins, once this one collects no more.
    next_walk: Option<OperationIndex>,
    step: ErasureAuditStep,
    ticks: u64,
}

#[derive(Debug, Default)]
enum ErasureAuditStep {
    #[default]
    NextChunk,
    Reading(ChunkRange),
    ToInspect(ChunkRange, Bytes),
    Inspecting,
    Inspected(ChunkRange, InspectedChunk),
    Storing(ChunkRange, InspectedChunk),
    /// The audit reads the chunk again later.
    LacksSpace,
}

impl ErasureAudit {
    /// A pass must not replace chunks meanwhile, or one would undo the work of the other.
    pub(in crate::log) fn is_within_chunk(&self) -> bool {
        !matches!(
            self.step,
            ErasureAuditStep::NextChunk | ErasureAuditStep::LacksSpace
        )
    }

    pub(super) fn lacks_space(&self) -> bool {
        matches!(self.step, ErasureAuditStep::LacksSpace)
    }

    /// The disk may have space again.
    pub(super) fn retry(&mut self) {
        if self.lacks_space() {
            self.step = ErasureAuditStep::NextChunk;
        }
    }

    /// Adds an erasure to those that this walk applies to its remaining suspects.
    pub(super) fn collect(&mut self, erasure: &ErasureSelection) {
        if erasure.may_select_in(self.suspects.first, self.suspects.last) {
            Arc::make_mut(&mut self.mask).add(erasure);
            self.selectors += erasure.entries();
        }
    }

    /// The erasures that this walk has found so far.
    pub(in crate::log) fn mask(&self) -> &ErasureMask {
        &self.mask
    }

    fn is_suspect(&self, chunk: ChunkRange) -> bool {
        chunk.first <= self.suspects.last
    }
}

impl ReplicatorLog {
    /// Whether the completed erasures are still applied in all files.
    pub fn audit_status(&self) -> ErasureAuditStatus {
        let is_damage = |problem: &ChunkFileError| {
            !matches!(
                problem,
                ChunkFileError::Outdated | ChunkFileError::DamagedBeforeStart
            )
        };
        let audit = self.erasures.audit.as_ref();
        let current = audit.and_then(|audit| self.chunks.catalog().find(audit.position));
        let of_current = current.and_then(|chunk| self.chunks.problem_of(chunk.range));
        if self.chunks.problems_of_erased().chain(of_current).any(is_damage) {
            ErasureAuditStatus::Blocked
        } else if self.chunks.problems_of_erased().next().is_some() || !self.chunks.manifest.is_complete() {
            ErasureAuditStatus::Running
        } else if let Some(stray) = self
            .chunks
            .stray
            .filter(|_| self.erasures.last > OperationIndex(0))
        {
            ErasureAuditStatus::StrayFile(file_of(stray))
        } else {
            ErasureAuditStatus::Passed
        }
    }

    pub(in crate::log) fn tick_audit(&mut self) {
        if let Some(audit) = &mut self.erasures.audit {
            audit.ticks += 1;
            if audit.ticks > READ_DEFERRAL_TICKS_MAX {
                self.chunks.release_reads();
            }
        }
    }

    fn audit(&mut self) -> &mut ErasureAudit {
        self.erasures
            .audit
            .as_mut()
            .expect("an audit waits for its effects")
    }

    /// Completes the current chunk of an audit as far as possible.
    pub(super) fn continue_audited_chunk(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let Some(audit) = &mut self.erasures.audit else {
            return;
        };
        match std::mem::take(&mut audit.step) {
            ErasureAuditStep::ToInspect(chunk, bytes) => {
                let mask = if audit.is_suspect(chunk) {
                    Arc::clone(&audit.mask)
                } else {
                    Arc::default()
                };
                let owner = self.chunks.owner;
                effects.push(ReplicatorLogEffect::Compress(ChunkCompressionJob(
                    ChunkCompressionJobKind::Inspect {
                        chunk,
                        owner,
                        bytes,
                        mask,
                    },
                )));
                audit.step = ErasureAuditStep::Inspecting;
            }
            ErasureAuditStep::Inspected(chunk, mut inspected) => match inspected.rewritten.take() {
                Some(data) => {
                    self.chunks.begin_replacement(chunk);
                    let file = file_of(chunk);
                    effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::ReapplyingErasure {
                        node: self.config.node,
                        file,
                    }));
                    effects.push(ReplicatorLogEffect::Disk(
                        AUDIT_CHUNK,
                        DiskIoOp::Replace { file, data },
                    ));
                    audit.step = ErasureAuditStep::Storing(chunk, inspected);
                }
                None => self.audited(chunk, &inspected),
            },
            waiting => audit.step = waiting,
        }
    }

    /// Begins an audit that is due, or the next chunk of one.
    pub(super) fn audit_next_chunk(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        self.begin_audit_when_due();
        while !self.erasures.is_replacing()
            && self.rewrite.is_none()
            && !self.has_dropped_chunks()
            && let Some(audit) = &mut self.erasures.audit
            && matches!(audit.step, ErasureAuditStep::NextChunk)
        {
            let next = self
                .chunks
                .catalog()
                .find(audit.position)
                .map(|chunk| chunk.range);
            let Some(chunk) = next.filter(|chunk| chunk.last >= audit.suspects.first) else {
                self.end_walk();
                continue;
            };
            match self.chunks.problem_of(chunk) {
                None | Some(ChunkFileError::Outdated | ChunkFileError::DamagedBeforeStart) => {
                    effects.push(ReplicatorLogEffect::Disk(AUDIT_CHUNK, self.chunks.scan(chunk)));
                    audit.step = ErasureAuditStep::Reading(chunk);
                }
                // The chunk may have erasures, so the audit waits until its file is put back.
                Some(_) => return self.chunks.release_reads(),
            }
        }
    }

    fn begin_audit_when_due(&mut self) {
        if self.erasures.audit.is_some() {
            return;
        }
        let suspects = if self.chunks.manifest.is_complete() {
            let Some(outdated) = self.chunks.outdated() else {
                return;
            };
            outdated
        } else {
            self.chunks.defer_reads();
            ChunkRange {
                first: OperationIndex(1),
                last: self.erasures.last,
            }
        };
        let sealed = self.sealed.map_or(self.base, |sealed| sealed.last);
        let mut audit = ErasureAudit {
            suspects,
            position: self.erasures.last.max(suspects.last).min(sealed.index),
            mask: Arc::default(),
            selectors: 0,
            next_walk: None,
            step: ErasureAuditStep::NextChunk,
            ticks: 0,
        };
        // A pass has applied these, but they are not sealed yet.
        for erasure in self.erasures.pending.through(self.erasures.replaced_through()) {
            audit.collect(erasure);
        }
        self.erasures.audit = Some(audit);
    }

    fn end_walk(&mut self) {
        let audit = self.audit();
        if let Some(position) = audit.next_walk.take() {
            audit.position = position;
            audit.mask = Arc::default();
            audit.selectors = 0;
            return;
        }
        self.erasures.audit = None;
        self.chunks.manifest.complete(self.erasures.replaced_through());
        self.chunks.release_reads();
        self.begin_audit_when_due();
    }

    /// Takes the result of [`AUDIT_CHUNK`]. An error is fatal.
    pub(in crate::log) fn audit_disk_done(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<(), DiskError> {
        match std::mem::take(&mut self.audit().step) {
            ErasureAuditStep::Reading(chunk) => match data_of(result) {
                Ok(bytes) => self.audit().step = ErasureAuditStep::ToInspect(chunk, bytes),
                Err(problem) => self.inspected(chunk, Err(problem)),
            },
            ErasureAuditStep::Storing(chunk, inspected) => {
                self.chunks
                    .end_replacement(result.is_ok().then_some(inspected.file.bytes));
                match result {
                    Ok(_) => self.audited(chunk, &inspected),
                    Err(error) if error.kind == DiskErrorKind::Full => {
                        self.audit().step = ErasureAuditStep::LacksSpace;
                    }
                    Err(error) => return Err(error),
                }
            }
            _ => unreachable!("an audit waits for the disk"),
        }
        Ok(())
    }

    /// Takes the result of [`inspect`](super::inspection::inspect).
    pub(in crate::log) fn inspected(
        &mut self,
        chunk: ChunkRange,
        result: Result<InspectedChunk, ChunkFileError>,
    ) {
        self.audit().step = match result {
            Ok(inspected) => ErasureAuditStep::Inspected(chunk, inspected),
            Err(problem) => {
                self.chunks.checked(chunk, Err(problem));
                ErasureAuditStep::NextChunk
            }
        };
    }

    /// Records that the erasures which the walk has collected are applied in the file of this chunk.
    fn audited(&mut self, chunk: ChunkRange, inspected: &InspectedChunk) {
        let selectors_max = self.config.audit_selectors_max;
        let audit = self.audit();
        audit.position = chunk.first - 1;
        if audit.next_walk.is_some() {
            return;
        }
        for erasure in &inspected.erasures {
            audit.collect(erasure);
        }
        if audit.selectors >= selectors_max {
            audit.next_walk = Some(audit.position);
        }
        if !audit.is_suspect(chunk) {
            return;
        }
        let was_outdated = self.chunks.problem_of(chunk) == Some(&ChunkFileError::Outdated);
        self.repeat_expiry_from(chunk);
        if inspected.may_be_rewritten || was_outdated {
            self.chunks.manifest.insert(inspected.file);
        }
        if was_outdated {
            self.chunks.checked(chunk, Ok(()));
        }
    }
}
