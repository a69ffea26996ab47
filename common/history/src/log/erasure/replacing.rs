//! The part of a pass that [rewrites](crate::log::rewriting) chunks, one at a time.

use std::collections::BTreeSet;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::ChunkRange;

use super::{LogErasurePhase, LogErasureState};
use crate::effect::ReplicatorLogEffectSink;
use crate::log::ReplicatorLog;
use crate::log::rewriting::{ChunkRewrite, ChunkRewritePurpose};

#[derive(Debug)]
pub(super) struct ErasureChunkRewriteState {
    /// The pass is for the erasures up to this operation.
    through: OperationIndex,
    /// The chunks after the current one.
    chunks: BTreeSet<ChunkRange>,
    step: ErasureChunkRewritePhase,
    has_met_damage: bool,
}

#[derive(Debug, Clone, Copy)]
enum ErasureChunkRewritePhase {
    Searching,
    Rewriting,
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
    }

    /// A rewrite has met a damaged chunk.
    pub(in crate::log) fn note_damage(&mut self) {
        if let Some(LogErasurePhase::Replacing(replacing)) = &mut self.pass {
            replacing.has_met_damage = true;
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

    /// Takes the result of `ReplicatorLogEffect::Search`.
    pub fn searched(&mut self, mut chunks: BTreeSet<ChunkRange>) {
        let through = self.erasures.replacing().through;
        // The index of subjects has forgotten the expired operations that these chunks still have.
        let unindexed = self
            .unfinished_expiry()
            .flat_map(|range| self.chunks.catalog().overlapping_chunks(range));
        chunks.extend(unindexed.filter(|chunk| {
            let mut erasures = self.erasures.pending.through(through);
            erasures.any(|erasure| erasure.may_select_in(chunk.first, chunk.last))
        }));
        let replacing = self.erasures.replacing();
        replacing.chunks = chunks;
        replacing.step = ErasureChunkRewritePhase::Rewriting;
    }

    pub(super) fn continue_replacing(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        // A start removes a chunk that the state does not name, and its entry in the manifest would make its successor look outdated.
        let is_recorded = self.writing.durable().before_segments().index == self.sealed_through();
        // The file of a dropped chunk has the data until it is removed.
        let is_free = self.rewrite.is_none() && !self.is_dropping() && !self.chunks.is_removing();
        let dropped = self.dropped();
        let replacing = self.erasures.replacing();
        match replacing.step {
            ErasureChunkRewritePhase::Rewriting if is_recorded && is_free => {
                let mut chunks = std::iter::from_fn(|| replacing.chunks.pop_first());
                match chunks.find(|chunk| chunk.last > dropped) {
                    Some(chunk) => self.begin_rewrite(ChunkRewritePurpose::Erasure, None, chunk, effects),
                    None => self.end_replacing(),
                }
            }
            ErasureChunkRewritePhase::StoringManifest => self.seal_once_recorded(),
            ErasureChunkRewritePhase::Searching | ErasureChunkRewritePhase::Rewriting => {}
        }
    }

    /// Whether expiry may begin a chunk. An erasure goes first, unless it waits for the space that expiry frees.
    pub(in crate::log) fn may_rewrite_for_expiry(&self) -> bool {
        let is_free = match self.erasures.pass {
            Some(LogErasurePhase::Replacing(_)) => self
                .rewrite
                .as_deref()
                .is_some_and(ChunkRewrite::is_waiting_for_space),
            Some(LogErasurePhase::RollingSegment) => self.rewrite.is_none() && self.is_disk_full(),
            Some(LogErasurePhase::Sealing(_)) | None => self.rewrite.is_none(),
        };
        is_free && self.erasures.audit.is_none() && !self.is_dropping()
    }

    /// Lets a pass that waits for space search its chunks again later, because expiry may merge them.
    pub(in crate::log) fn interrupt_erasure(&mut self) {
        if self.erasures.is_replacing() {
            self.rewrite = None;
            self.erasures.pass = Some(LogErasurePhase::RollingSegment);
        }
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
}
