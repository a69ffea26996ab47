//! The part of the pass that takes CPU time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftlog_chunk::ChunkCorruption;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;

/// This many of the shortest blocks have as many operations as a long one.
const SHORT_BLOCKS_AT_END: usize = 32;

/// The task of the pass for one chunk.
#[derive(Debug, Clone)]
pub(in crate::log) struct ChunkExpiryJob {
    pub(in crate::log) cutoffs: Arc<ExpiryCutoffs>,
    /// The prefixes whose pass has arrived at the chunk.
    pub(super) prefixes: Vec<String>,
    /// Those of `prefixes` whose cutoff moves no further.
    pub(super) retired: Vec<String>,
    pub(super) merged_bytes_max: usize,
}

/// The facts that the pass records once it has finished a chunk.
#[derive(Debug, Default)]
pub(in crate::log) struct ChunkExpiryReport {
    /// For each prefix, its last operation in the chunk, unless that has expired.
    pub(super) remaining: ExpiryCutoffs,
    pub(super) freed_bytes: BTreeMap<String, u64>,
}

impl ChunkExpiryJob {
    /// Returns the new file, if one is due. It includes the previous chunk if both are small.
    pub(in crate::log) fn run(
        &self,
        previous: Option<&Bytes>,
        chunk: &Bytes,
    ) -> Result<(Option<Bytes>, ChunkExpiryReport), ChunkCorruption> {
        let (head, blocks) = raftlog_chunk::verify(chunk)?;
        let mut report = ChunkExpiryReport::default();
        // A cutoff usually enters a chunk long before it has passed it, and the end of the chunk is enough to tell.
        let at_end = if head.has_short_blocks() {
            SHORT_BLOCKS_AT_END
        } else {
            1
        };
        for block in blocks.iter().rev().take(at_end) {
            for operation in block.decompress(chunk.slice(block.extent()), &head.dictionary)? {
                let operation = operation?;
                if !self.cutoffs.has_expired(operation.index, operation.subject()) {
                    for (prefix, _) in self.cutoffs.matching(operation.subject()) {
                        report.remaining.raise(prefix, operation.index);
                    }
                }
            }
        }
        if !self.prefixes.iter().any(|prefix| self.finishes(prefix, &report)) {
            return Ok((None, report));
        }

        let outcome = raftlog_chunk::expire(chunk, &self.cutoffs)?;
        report.remaining = outcome.remaining;
        // A chunk is written once for each prefix, and not at each step of its cutoff.
        let is_due = outcome
            .expired_bytes
            .keys()
            .any(|prefix| self.finishes(prefix, &report));
        let rewritten = outcome.rewritten.filter(|_| is_due);
        let current = rewritten.as_ref().unwrap_or(chunk);
        let freed = chunk.len().saturating_sub(current.len()) as u64;
        let expired: u64 = outcome.expired_bytes.values().sum();
        let shares = outcome.expired_bytes.into_iter();
        report.freed_bytes = shares
            .map(|(prefix, bytes)| (prefix, freed * bytes / expired))
            .collect();

        let has_holes = rewritten.is_some() || !head.cutoffs.is_empty();
        let is_finished = self.prefixes.iter().any(|prefix| self.finishes(prefix, &report));
        let previous = previous.filter(|previous| {
            has_holes && is_finished && previous.len() + current.len() <= self.merged_bytes_max
        });
        // An error is damage in the previous chunk, which the scrub reports.
        let merged = previous.and_then(|previous| raftlog_chunk::merge(previous, current).ok()?);
        Ok((merged.or(rewritten), report))
    }

    /// Whether the chunk waits for no later cutoff of this prefix.
    pub(super) fn finishes(&self, prefix: &str, report: &ChunkExpiryReport) -> bool {
        report.has_passed(prefix) || self.retired.iter().any(|retired| retired == prefix)
    }
}

impl ChunkExpiryReport {
    /// Whether all operations of this prefix in the chunk have expired.
    pub(super) fn has_passed(&self, prefix: &str) -> bool {
        self.remaining.get(prefix) == OperationIndex(0)
    }
}
