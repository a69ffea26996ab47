//! A block: the operations that are compressed together, and so the smallest unit that a read decompresses.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use crate::compression::ChunkDictionary;
use crate::corruption::ChunkCorruption;
use crate::record::{ChunkDeltaEncodingBase, RECORD_BYTES_MAX, TOMBSTONE_GROWTH_MAX};

/// The two kinds of contents of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkFormat {
    /// It has a record for each operation. Feature level 5 has only this format.
    Dense,
    /// It may have holes, and ends with their cutoffs.
    WithHoles,
}

/// A long block ends with the record by which it reaches this length. Longer blocks would compress a little better.
pub(crate) const BLOCK_BYTES: usize = 32 << 10;
/// Shorter blocks save a reader no time.
pub(crate) const SHORT_BLOCK_BYTES_MIN: usize = 1 << 10;
/// Maximum uncompressed size of a block, even if its operations become tombstones.
pub(crate) const BLOCK_BYTES_MAX: usize =
    BLOCK_BYTES + RECORD_BYTES_MAX + BLOCK_OPERATIONS_MAX * TOMBSTONE_GROWTH_MAX;
/// A block also ends with this many records, because a tiny operation takes much more memory than its record.
pub(crate) const BLOCK_OPERATIONS_MAX: usize = 1_024;

/// A block, as the table describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkBlock {
    pub(crate) offset: usize,
    pub(crate) stored_bytes: usize,
    pub(crate) uncompressed_bytes: usize,
    pub(crate) crc: u32,
    /// The format of its chunk.
    pub(crate) format: ChunkFormat,
    /// The position before its first operation.
    pub before: OperationPosition,
    /// The position of its last operation.
    pub last: OperationPosition,
}

impl ChunkBlock {
    /// Its byte range in the chunk.
    pub fn extent(&self) -> Range<usize> {
        self.offset..self.offset + self.stored_bytes
    }

    /// The length of its records.
    pub fn uncompressed_bytes(&self) -> usize {
        self.uncompressed_bytes
    }

    /// It has at most this many operations and holes.
    pub fn records_max(&self) -> usize {
        let operations = usize::try_from(self.last.index.since(self.before.index));
        operations.unwrap_or(usize::MAX).min(BLOCK_OPERATIONS_MAX)
    }

    pub(crate) fn is_within_limits(&self) -> bool {
        let operations_max = match self.format {
            ChunkFormat::Dense => BLOCK_OPERATIONS_MAX as u64,
            ChunkFormat::WithHoles => u64::MAX,
        };
        (1..=operations_max).contains(&self.last.index.since(self.before.index))
            && self.stored_bytes <= self.uncompressed_bytes
            && self.uncompressed_bytes <= BLOCK_BYTES_MAX
    }

    pub(crate) fn check(&self, stored: &[u8]) -> Result<(), ChunkCorruption> {
        check_part(stored, self.extent(), self.crc)
    }

    /// Checks the bytes at [`ChunkBlock::extent`], and returns the encoded records in them.
    pub fn records(&self, stored: Bytes, dictionary: &ChunkDictionary) -> Result<Bytes, ChunkCorruption> {
        self.check(&stored)?;
        if self.stored_bytes == self.uncompressed_bytes {
            return Ok(stored);
        }
        dictionary
            .decompress(&stored, self.uncompressed_bytes)
            .ok_or(ChunkCorruption::Block(self.offset))
    }

    /// Checks the bytes at [`ChunkBlock::extent`], and returns their operations.
    pub fn decompress(
        &self,
        stored: Bytes,
        dictionary: &ChunkDictionary,
    ) -> Result<BlockOperationIter, ChunkCorruption> {
        Ok(BlockOperationIter {
            block: *self,
            records: self.records(stored, dictionary)?,
            records_left: BLOCK_OPERATIONS_MAX,
            previous: ChunkDeltaEncodingBase::before_block(self.before),
        })
    }
}

/// Checks the bytes that were read for a block or a page.
pub(crate) fn check_part(bytes: &[u8], extent: Range<usize>, crc: u32) -> Result<(), ChunkCorruption> {
    if bytes.len() != extent.len() {
        return Err(ChunkCorruption::Truncated);
    }
    if crc32fast::hash(bytes) != crc {
        return Err(ChunkCorruption::Crc(extent.start));
    }
    Ok(())
}

/// The operations of a block, which share its buffer. None follows an error.
#[derive(Debug)]
pub struct BlockOperationIter {
    block: ChunkBlock,
    records: Bytes,
    records_left: usize,
    previous: ChunkDeltaEncodingBase,
}

impl BlockOperationIter {
    /// The next operation or hole that ends at `first` or later. This is faster than taking those before it.
    pub fn next_from(&mut self, first: OperationIndex) -> Option<Result<LogOperation, ChunkCorruption>> {
        // The last record is never skipped, because `next` checks the end of the block there.
        let first_built = first.min(self.block.last.index);
        loop {
            if first_built.since(self.previous.position.index) > 1
                && self.records_left > 1
                && let Some(length) = self.previous.skip(&self.records)
            {
                self.records.advance(length);
                self.records_left -= 1;
                continue;
            }
            match self.next()? {
                Ok(operation) if operation.index < first => {}
                wanted => return Some(wanted),
            }
        }
    }
}

impl Iterator for BlockOperationIter {
    type Item = Result<LogOperation, ChunkCorruption>;

    fn next(&mut self) -> Option<Self::Item> {
        let last = self.block.last;
        if self.previous.position.index >= last.index {
            return None;
        }
        let index = self.previous.position.index + 1;
        self.records_left -= 1;
        let damage = match self.previous.get(&mut self.records) {
            Ok(operation) if operation.is_hole() && self.block.format == ChunkFormat::Dense => {
                ChunkCorruption::Block(self.block.offset)
            }
            Ok(operation) if operation.index < last.index && self.records_left > 0 => {
                return Some(Ok(operation));
            }
            Ok(operation) if operation.position() == last && self.records.is_empty() => {
                return Some(Ok(operation));
            }
            Ok(_) => ChunkCorruption::Block(self.block.offset),
            Err(defect) => ChunkCorruption::Record(index, defect),
        };
        self.previous.position = last;
        Some(Err(damage))
    }
}
