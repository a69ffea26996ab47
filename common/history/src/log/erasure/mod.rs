//! Removes erased data from the files of a replicator. Reads do not wait for that: they apply the [`PendingErasures`].
//!
//! A *pass* handles all erasures that are in the log when it begins:
//!
//! 1. The log continues in a fresh segment.
//! 2. Each chunk with a selected operation is replaced, and the manifest records its new file. Nothing is sealed meanwhile.
//! 3. The old segments are sealed, the erasures among them, and their files are removed.
//! 4. The state records that the erasures are carried out.
//!
//! After a crash, the pass restarts, and detects the chunks to which the erasures are already applied.

pub(crate) mod audit;
pub(super) mod inspection;
mod pending;
mod replacing;
pub(crate) mod search;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::ErasureProgress;
use raftlog_replicate_log::erasure::{ErasureSelection, PENDING_MAX};

use super::ReplicatorLog;
use super::sealing::ChunkSealingState;
use crate::effect::{LogStorageNotice, ReplicatorLogEffect, ReplicatorLogEffectSink};
pub(super) use audit::AUDIT_CHUNK;
use audit::ErasureAudit;
use pending::PendingErasures;
use replacing::ErasureChunkRewriteState;
use search::ErasureChunkSearch;

/// A pass begins at once when an erasure keeps this many segments from being sealed.
const WAITING_SEGMENTS: u64 = 2;
/// It also begins with this many erasures, well before the leader rejects more.
const WAITING_ERASURES: u64 = PENDING_MAX / 2;

#[derive(Debug, Default)]
pub(super) struct LogErasureState {
    pub(super) pending: PendingErasures,
    /// The last committed erasure.
    pub(super) last: OperationIndex,
    /// See [`ErasureProgress::erased_through`]. It may not be on disk yet.
    pub(super) erased_through: OperationIndex,
    /// The erasures up to here are due, and no longer wait for others to share their pass.
    wanted_through: OperationIndex,
    /// The erasures up to here were already applied to every operation when it arrived, because all were copied from members that knew
    /// them.
    pub(super) applied_on_arrival: OperationIndex,
    pass: Option<LogErasurePhase>,
    is_blocked: bool,
    pub(super) audit: Option<ErasureAudit>,
}

#[derive(Debug)]
enum LogErasurePhase {
    RollingSegment,
    Replacing(ErasureChunkRewriteState),
    /// The erasures up to this operation, which is the last of the old segments, are applied to all chunks.
    Sealing(OperationIndex),
}

impl LogErasureState {
    pub(super) fn is_replacing(&self) -> bool {
        matches!(self.pass, Some(LogErasurePhase::Replacing(_)))
    }

    /// A pass waits until this operation is sealed.
    pub(super) fn awaited(&self) -> Option<OperationIndex> {
        match self.pass {
            Some(LogErasurePhase::Sealing(through)) => Some(through),
            _ => None,
        }
    }

    /// Passes have replaced all chunks for the erasures up to here.
    fn replaced_through(&self) -> OperationIndex {
        self.awaited().unwrap_or_default().max(self.erased_through)
    }

    pub(super) fn audit_lacks_space(&self) -> bool {
        self.audit.as_ref().is_some_and(ErasureAudit::lacks_space)
    }

    /// The first erasure that must not be sealed yet.
    pub(super) fn barrier(&self) -> Option<OperationIndex> {
        self.pending.first_after(self.awaited().unwrap_or_default())
    }
}

impl ReplicatorLog {
    /// Takes the erasures that a start has found in the segments. They have waited for an unknown time, so their pass is due.
    /// `has_records` also counts operations that were cut off, because their bytes stay in the segments.
    pub(super) fn recover_erasures(
        &mut self,
        in_segments: Vec<(OperationIndex, ErasureSelection)>,
        has_records: bool,
    ) {
        plant!(ErasureForgottenAtStart, let in_segments = Vec::new());
        if let Some(sealed) = self.sealed {
            self.erasures.last = sealed.last_erasure;
            self.erasures.erased_through = sealed.erased_through;
        }
        for (index, erasure) in in_segments {
            self.note_erasure(index, erasure);
        }
        let sealed = self.writing.durable().before_segments().index;
        self.erasures
            .pending
            .forget_through(sealed.max(self.erasures.erased_through));
        self.erasures.wanted_through = self.erasures.last;
        if self.commit().index == OperationIndex(0) && !has_records {
            self.erasures.applied_on_arrival = OperationIndex::MAX;
        }
    }

    /// Records that the erasures up to this index are already applied to the next operations. It is 0 for operations from the node's own
    /// log.
    pub fn note_source(&mut self, obeys_through: OperationIndex) {
        plant!(CopyCountsAsErased if obeys_through > OperationIndex(0), return self.erasures.applied_on_arrival = OperationIndex::MAX);
        self.erasures.applied_on_arrival = self.erasures.applied_on_arrival.min(obeys_through);
    }

    /// Puts the `$erase` operation at this index into effect.
    pub(super) fn note_erasure(&mut self, index: OperationIndex, erasure: ErasureSelection) {
        let erasures = &mut self.erasures;
        erasures.pending.add(index, erasure);
        erasures.last = erasures.last.max(index);
        self.schedules.forget_erased(erasures.pending.mask());
        if index <= erasures.applied_on_arrival {
            erasures.pending.forget_through(index);
            erasures.erased_through = index;
            self.chunks.manifest.advance(index);
        }
    }

    /// Forgets the erasures that have left the segments. They are not applied to the operations in memory, so those are evicted too.
    pub(super) fn forget_erasures_through(&mut self, index: OperationIndex) {
        if self.erasures.pending.forget_through(index) {
            self.tail.evict(0, index);
        }
    }

    /// Lets the erasures up to this one wait no longer for others that could share their pass.
    pub fn erase_now(&mut self, erasure: OperationIndex) {
        self.erasures.wanted_through = self.erasures.wanted_through.max(erasure);
        // A history that begins later lacks the `$erase`, but the member may have older files.
        if erasure <= self.base.index {
            self.erasures.last = self.erasures.last.max(erasure);
        }
    }

    /// How far the erasures are applied to the files.
    pub fn erasure_progress(&self) -> ErasureProgress {
        let durable = self.writing.durable().sealed;
        ErasureProgress {
            last: self.erasures.last,
            erased_through: durable.map_or(OperationIndex(0), |sealed| sealed.erased_through),
            pending: self.erasures.pending.count(),
            is_blocked: self.erasures.is_blocked,
        }
    }

    /// Begins or continues a pass and an audit. Between two chunks of the audit, the pass goes first.
    pub(super) fn erase_when_due(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        self.continue_audited_chunk(effects);
        self.continue_rewrite(effects);
        self.remove_dropped_chunks();
        self.continue_pass(effects);
        self.audit_next_chunk(effects);
    }

    fn continue_pass(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        if self.erasures.is_blocked && self.chunks.last_damaged().is_none() {
            self.erase_now(self.erasures.last);
        }
        if let Some(through) = self.erasures.awaited() {
            let is_removed = self.wal.has_removed_retired();
            plant!(ReplicatorKeepsSegments, let is_removed = true);
            if is_removed {
                let through = through.min(self.erasures.last).max(self.erasures.erased_through);
                self.erasures.erased_through = through;
                self.erasures.pass = None;
                effects.push(ReplicatorLogEffect::Notice(LogStorageNotice::Erased {
                    node: self.config.node,
                    through,
                }));
            }
        }
        match self.erasures.pass {
            None if self.is_pass_due() => {
                // A pass that tries again needs no further segment, which nothing would free while it is blocked.
                if !self.erasures.is_blocked || self.wal.retired_through() < Some(self.erasures.last) {
                    self.wal.retire_segments();
                }
                self.erasures.pass = Some(LogErasurePhase::RollingSegment);
            }
            Some(LogErasurePhase::RollingSegment) => self.begin_replacing(effects),
            Some(LogErasurePhase::Replacing(_)) => self.continue_replacing(effects),
            None | Some(LogErasurePhase::Sealing(_)) => {}
        }
    }

    fn is_pass_due(&self) -> bool {
        let erasures = &self.erasures;
        if erasures.last <= erasures.erased_through {
            return false;
        }
        // The old segments must have all erasures that are wanted, or these would need a second pass.
        let wanted = erasures.wanted_through.min(erasures.last);
        let is_wanted = erasures.erased_through < wanted && wanted <= self.writing.durable_commit();
        let waiting_bytes = erasures.barrier().map_or(0, |first| self.wal.bytes_beyond(first));
        let is_urgent = waiting_bytes > WAITING_SEGMENTS * self.wal.segment_bytes()
            || erasures.pending.count() >= WAITING_ERASURES;
        is_wanted || is_urgent && !erasures.is_blocked
    }

    fn begin_replacing(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        let retired = self.wal.retired_through();
        let Some(through) = retired.filter(|through| *through <= self.writing.durable_commit()) else {
            return;
        };
        let is_auditing = self
            .erasures
            .audit
            .as_ref()
            .is_some_and(ErasureAudit::is_within_chunk);
        // The files that a merged chunk covers have the data too.
        let is_expiring = self.rewrite.is_some() || self.chunks.is_removing();
        if is_auditing
            || is_expiring
            || !matches!(
                self.sealing,
                ChunkSealingState::NotBegun | ChunkSealingState::Open(_)
            )
        {
            return;
        }
        self.erasures.pass = Some(LogErasurePhase::Replacing(ErasureChunkRewriteState::through(
            through,
        )));
        effects.push(ReplicatorLogEffect::Search(ErasureChunkSearch {
            erasures: self.erasures.pending.through(through).cloned().collect(),
            chunks: self.chunks.catalog().iter().map(|chunk| chunk.range).collect(),
        }));
        plant!(OpenChunkNotErased, return);
        // The open chunk may have operations that were read before an erasure.
        self.sealing = ChunkSealingState::NotBegun;
    }
}
