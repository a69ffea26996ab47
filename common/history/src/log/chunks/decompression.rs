//! The last step of a read from a chunk. It takes CPU time, so it is an effect.

use bytes::Bytes;
use raftlog_chunk::{ChunkCorruption, SelectedBlocks};
use raftlog_replicate_log::LogOperation;
use raftlog_storage::DiskOpId;

/// The blocks that a read needs, as they are stored.
#[derive(Debug)]
pub struct ChunkDecompressionJob {
    pub(super) id: DiskOpId,
    pub(super) blocks: SelectedBlocks,
    pub(super) stored: Bytes,
}

/// The result of a [`ChunkDecompressionJob`], for [`ReplicatorLog::decompressed`](crate::ReplicatorLog::decompressed).
#[derive(Debug)]
pub struct ChunkDecompressionResult {
    pub(super) id: DiskOpId,
    /// At least one.
    pub(super) operations: Result<Vec<LogOperation>, ChunkCorruption>,
}

impl ChunkDecompressionJob {
    /// Does the work.
    pub fn run(self) -> ChunkDecompressionResult {
        ChunkDecompressionResult {
            id: self.id,
            operations: self.blocks.operations(self.stored),
        }
    }
}
