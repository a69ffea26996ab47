//! The pass of expiry. For each prefix, it follows the cutoff through the chunks, and [rewrites](crate::log::rewriting) a chunk once the
//! cutoff has passed its last operation of that prefix, or has lost its rule. The oldest chunk comes first, so that prefixes share a
//! rewrite where they can.
//!
//! Sealing goes on meanwhile, and erasures and audits go first. A crash repeats the latest chunks, which then need no new file.

use std::sync::Arc;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

use super::job::{ChunkExpiryJob, ChunkExpiryReport};
use super::reserve::{CHANGE_CHUNK_RESERVE, ChunkSpaceReserve};
use crate::effect::{ReplicatorLogEffect, ReplicatorLogEffectSink};
use crate::log::ReplicatorLog;
use crate::log::rewriting::ChunkRewritePurpose;

/// Chunks are merged up to a 16th of a segment. Each segment becomes a chunk, so merging adds at most that share to the writes.
const MERGED_CHUNKS_PER_SEGMENT: u64 = 16;

/// The knowledge of the pass that a start finds out again.
#[derive(Debug, Default)]
pub(super) struct ExpiryPassState {
    /// For each prefix, the cutoff at which its next chunk is due.
    awaited: ExpiryCutoffs,
    /// For each prefix that has met a damaged chunk, how far it has gone on without that chunk.
    beyond_damage: ExpiryCutoffs,
    /// The disk had no space for a merged chunk, so the next file is to be as short as possible.
    avoids_merge: bool,
}

impl ReplicatorLog {
    /// The number of chunks that a cutoff has passed completely, and that the pass has not finished.
    pub fn chunks_to_expire(&self) -> usize {
        let counts = self
            .unfinished_expiry()
            .map(|range| self.chunks.catalog().count_ending_in(range));
        counts.max().unwrap_or(0)
    }

    /// The pass rewrites only the chunks that end at or before this operation, because the executor may need the later operations.
    pub fn allow_holes_through(&mut self, index: OperationIndex) {
        self.expiry.holes_through = index;
    }

    /// The end of the chunks that the pass may want to rewrite, now or under the present rules; 0 if nothing expires.
    pub fn expirable_through(&self) -> OperationIndex {
        let sealed = self.sealed.map_or(OperationIndex(0), |sealed| sealed.last.index);
        if self.expiry.retirement.has_rules() {
            return sealed;
        }
        let highest = self.expiry.progress.cutoffs().highest().min(sealed);
        let chunk = self.chunks.catalog().find(highest);
        chunk.map_or(OperationIndex(0), |chunk| chunk.range.last)
    }

    /// The ranges in which the chunks may still have expired operations.
    pub(in crate::log) fn unfinished_expiry(&self) -> impl Iterator<Item = ChunkRange> {
        let progress = &self.expiry.progress;
        let ranges = progress.cutoffs().iter().map(|(prefix, last)| ChunkRange {
            first: progress.removed_through(prefix).saturating_add(1),
            last,
        });
        ranges.filter(|range| range.first <= range.last)
    }

    /// Begins the next chunk that is due.
    pub(in crate::log) fn expire_when_due(&mut self, effects: &mut dyn ReplicatorLogEffectSink) {
        if self.chunks.manifest.lacks_space() || self.erasures.audit_lacks_space() {
            // The pass would wait for them, and they for the space that it frees.
            let may_exist = !matches!(
                self.expiry.reserve,
                ChunkSpaceReserve::Creating | ChunkSpaceReserve::Released
            );
            if may_exist && self.next_expiry_job().is_some() {
                effects.push(ReplicatorLogEffect::Disk(
                    CHANGE_CHUNK_RESERVE,
                    self.expiry.reserve.release(),
                ));
            }
        } else if self.rewrite.is_none()
            && let Some(create) = self.expiry.reserve.next_op(self.wal.segment_bytes())
        {
            effects.push(ReplicatorLogEffect::Disk(CHANGE_CHUNK_RESERVE, create));
        }
        if self.expiry.progress.cutoffs().is_empty()
            || self.expiry.reserve == ChunkSpaceReserve::Creating
            || !self.may_rewrite_for_expiry()
        {
            return;
        }
        if self.chunks.last_damaged().is_none() && !self.expiry.pass.beyond_damage.is_empty() {
            self.expiry.pass = ExpiryPassState::default();
        }
        while let Some((chunk, job)) = self.next_expiry_job() {
            if self.chunks.problem_of(chunk).is_none() {
                let previous = self.chunks.catalog().find(chunk.first - 1).filter(|previous| {
                    previous.bytes < job.merged_bytes_max as u64
                        && self.chunks.problem_of(previous.range).is_none()
                        && !self.expiry.pass.avoids_merge
                });
                self.interrupt_erasure();
                return self.begin_rewrite(
                    ChunkRewritePurpose::Expiry(job),
                    previous.map(|it| it.range),
                    chunk,
                    effects,
                );
            }
            for prefix in &job.prefixes {
                self.expiry.pass.beyond_damage.raise(prefix, chunk.last);
            }
        }
    }

    fn next_expiry_job(&self) -> Option<(ChunkRange, ChunkExpiryJob)> {
        // On a full disk, the state may wait for the space that the pass frees. The manifest then keeps the cutoffs.
        let cutoffs = if self.is_disk_full() {
            self.expiry.progress.cutoffs()
        } else {
            self.durable_cutoffs()
        };
        let retirement = &self.expiry.retirement;
        let due = || {
            cutoffs.iter().filter_map(|(prefix, cutoff)| {
                let passed = self
                    .expiry
                    .progress
                    .removed_through(prefix)
                    .max(self.expiry.pass.beyond_damage.get(prefix))
                    .max(self.base.index);
                let waits = cutoff < self.expiry.pass.awaited.get(prefix) && !retirement.is_retired(prefix);
                let is_due = passed < cutoff && !waits;
                is_due.then(|| (prefix, passed + 1))
            })
        };
        let oldest = due().map(|(_, next)| next).min()?;
        let chunk = self.chunks.catalog().find(oldest)?.range;
        // A start removes a chunk that the state does not name.
        if chunk.last > self.writing.durable().before_segments().index {
            return None;
        }
        if chunk.last > self.expiry.holes_through {
            return None;
        }
        let arrived = due().filter(|(_, next)| *next <= chunk.last);
        let prefixes: Vec<String> = arrived.map(|(prefix, _)| prefix.to_owned()).collect();
        let retired = prefixes
            .iter()
            .filter(|prefix| retirement.is_retired(prefix))
            .cloned()
            .collect();
        let job = ChunkExpiryJob {
            cutoffs: Arc::clone(cutoffs),
            prefixes,
            retired,
            merged_bytes_max: usize::try_from(self.wal.segment_bytes() / MERGED_CHUNKS_PER_SEGMENT)
                .unwrap_or(usize::MAX),
        };
        Some((chunk, job))
    }

    /// Records that the result of a job is on disk.
    pub(in crate::log) fn chunk_expired(
        &mut self,
        chunk: ChunkRange,
        job: &ChunkExpiryJob,
        report: &ChunkExpiryReport,
    ) {
        let progress = Arc::make_mut(&mut self.expiry.progress);
        let pass = &mut self.expiry.pass;
        pass.avoids_merge = false;
        for prefix in &job.prefixes {
            // If a retired prefix gets a rule again, its pass continues in this chunk.
            let through = if report.has_passed(prefix) {
                chunk.last
            } else {
                job.cutoffs.get(prefix)
            };
            if !job.finishes(prefix, report) {
                pass.awaited.raise(prefix, report.remaining.get(prefix));
            } else if pass.beyond_damage.get(prefix) > OperationIndex(0) {
                pass.beyond_damage.raise(prefix, through);
            } else {
                progress.removed.raise(prefix, through);
            }
        }
        for (prefix, bytes) in &report.freed_bytes {
            progress.add_freed_bytes(prefix, *bytes);
        }
        self.expiry.reserve.request();
    }

    /// Has the pass repeat its chunk without the previous one.
    pub(in crate::log) fn avoid_merge(&mut self) {
        self.expiry.pass.avoids_merge = true;
    }

    /// Has the pass begin again at this chunk, whose file may be from before it.
    pub(in crate::log) fn repeat_expiry_from(&mut self, chunk: ChunkRange) {
        let progress = Arc::make_mut(&mut self.expiry.progress);
        progress.removed = progress.removed.limited_to(chunk.first - 1);
        self.expiry.pass = ExpiryPassState::default();
    }
}
