//! The operations that one read wants of a chunk, and the steps from a page of its table to them.

use std::ops::Range;

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;

use crate::block::ChunkBlock;
use crate::compression::ChunkDictionary;
use crate::corruption::ChunkCorruption;

/// The operations from `first` on, up to `last` and within `bytes_max`. The result may end earlier, but has at least one.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the type describes the fields")]
pub struct ChunkSelection {
    pub first: OperationIndex,
    pub last: OperationIndex,
    pub bytes_max: usize,
}

/// The blocks with the operations of a [`ChunkSelection`].
#[derive(Debug)]
pub struct SelectedBlocks {
    selection: ChunkSelection,
    /// At least one. They adjoin.
    blocks: Vec<ChunkBlock>,
    dictionary: ChunkDictionary,
}

impl ChunkSelection {
    /// Selects among the blocks of a page that begins at or before `first`. Fails if the page ends before it.
    pub fn among(
        self,
        page: impl IntoIterator<Item = Result<ChunkBlock, ChunkCorruption>>,
        dictionary: &ChunkDictionary,
    ) -> Result<SelectedBlocks, ChunkCorruption> {
        let mut blocks = Vec::new();
        let mut bytes = 0;
        for block in page {
            let block = block?;
            if block.last.index < self.first {
                continue;
            }
            blocks.push(block);
            bytes += block.uncompressed_bytes;
            if bytes >= self.bytes_max || block.last.index >= self.last {
                break;
            }
        }
        if blocks.is_empty() {
            return Err(ChunkCorruption::Table);
        }
        Ok(SelectedBlocks {
            selection: self,
            blocks,
            dictionary: dictionary.clone(),
        })
    }
}

impl SelectedBlocks {
    /// Their byte range in the chunk.
    pub fn extent(&self) -> Range<usize> {
        self.blocks[0].extent().start..self.blocks[self.blocks.len() - 1].extent().end
    }

    /// The length of their records, which is a measure of the work in [`SelectedBlocks::operations`].
    pub fn uncompressed_bytes(&self) -> usize {
        self.blocks.iter().map(ChunkBlock::uncompressed_bytes).sum()
    }

    /// Checks the bytes at [`SelectedBlocks::extent`], and returns the selected operations in them.
    pub fn operations(&self, mut stored: Bytes) -> Result<Vec<LogOperation>, ChunkCorruption> {
        let ChunkSelection {
            first,
            last,
            bytes_max,
        } = self.selection;
        let mut operations = Vec::new();
        let mut weight = 0;
        for block in &self.blocks {
            let length = block.stored_bytes.min(stored.len());
            let mut records = block.decompress(stored.split_to(length), &self.dictionary)?;
            while let Some(operation) = records.next_from(first) {
                let operation = operation?;
                let index = operation.index;
                weight += operation.weight();
                if weight <= bytes_max || operations.is_empty() {
                    operations.push(operation);
                }
                if weight >= bytes_max || index >= last {
                    return Ok(operations);
                }
            }
        }
        Ok(operations)
    }
}
