//! Finds the chunks that erasures may concern. It is an effect, so that a runtime can ask the index of subjects.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::erasure::ErasureSelection;

/// A search whose result belongs to [`ReplicatorLog::searched`](crate::ReplicatorLog::searched).
#[derive(Debug)]
pub struct ErasureChunkSearch {
    /// The erasures of the pass.
    pub erasures: Vec<Arc<ErasureSelection>>,
    /// All chunks, the oldest first.
    pub(crate) chunks: Vec<ChunkRange>,
}

impl ErasureChunkSearch {
    /// The result without an index of subjects: all chunks in the ranges of the erasures.
    pub fn by_range(&self) -> BTreeSet<ChunkRange> {
        self.erasures
            .iter()
            .flat_map(|erasure| self.in_range(erasure))
            .collect()
    }

    /// The chunks in which an erasure may select operations, whatever their subjects are.
    pub fn in_range(&self, erasure: &ErasureSelection) -> Vec<ChunkRange> {
        let earlier = self.chunks.partition_point(|chunk| chunk.last.0 < erasure.from);
        let overlapping = self.chunks[earlier..]
            .iter()
            .take_while(|chunk| chunk.first.0 <= erasure.through);
        overlapping
            .filter(|chunk| erasure.may_select_in(chunk.first, chunk.last))
            .copied()
            .collect()
    }
}
