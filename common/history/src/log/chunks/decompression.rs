//! The last step of a read from a chunk. It takes CPU time, so it is an effect.

use bytes::Bytes;
use raftlog_chunk::{ChunkBlock, ChunkCorruption};
use raftlog_replicate_log::LogOperation;
use raftlog_storage::DiskOpId;

use crate::log::request::DiskReadRequest;

/// The blocks that a read needs, as they are stored.
#[derive(Debug)]
pub struct ChunkDecompressionJob {
    pub(super) id: DiskOpId,
    pub(super) read: DiskReadRequest,
    pub(super) blocks: Vec<ChunkBlock>,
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
            operations: operations_for(self.read, &self.blocks, self.stored),
        }
    }
}

fn operations_for(
    read: DiskReadRequest,
    blocks: &[ChunkBlock],
    mut stored: Bytes,
) -> Result<Vec<LogOperation>, ChunkCorruption> {
    let mut operations = Vec::new();
    let mut weight = 0;
    for block in blocks {
        let length = block.extent().len().min(stored.len());
        let mut records = block.decompress(stored.split_to(length))?;
        while let Some(operation) = records.next_from(read.first) {
            let operation = operation?;
            let index = operation.index;
            weight += operation.weight();
            if weight <= read.bytes_max || operations.is_empty() {
                operations.push(operation);
            }
            if weight >= read.bytes_max || index >= read.last {
                return Ok(operations);
            }
        }
    }
    Ok(operations)
}
