//! Builds a chunk. It will be the only copy of its operations, so each block is decoded again and compared with them.

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use crate::block::ChunkFormat;
use crate::block::{BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_OPERATIONS_MAX, ChunkBlock};
use crate::compression;
use crate::corruption::ChunkCorruption;
use crate::record::{ChunkDeltaEncodingBase, TOMBSTONE_GROWTH_MAX};
use crate::table::{self, BLOCKS_MAX, CHUNK_BYTES_MAX, UNCOMPRESSED_BYTES_MAX};

/// The hashes of a tombstone take this many bytes, because they do not compress.
const TOMBSTONE_STORED_BYTES: usize = 16;

/// A chunk that takes further operations. After an error it must be dropped.
#[derive(Debug)]
pub struct ChunkBuilder {
    before: OperationPosition,
    /// The complete blocks, with their offsets in `stored`.
    blocks: Vec<ChunkBlock>,
    stored: Vec<u8>,
    uncompressed_bytes: usize,
    operations: usize,
    /// The records of the open block, and their operations.
    records: Vec<u8>,
    originals: Vec<LogOperation>,
    previous: ChunkDeltaEncodingBase,
    cutoffs: ExpiryCutoffs,
    /// The cutoffs have to reach this index, at which the last hole ends.
    expired_through: OperationIndex,
    has_holes: bool,
}

impl ChunkBuilder {
    /// An empty chunk for the operations after this position.
    pub fn after(before: OperationPosition) -> Self {
        Self {
            before,
            blocks: Vec::new(),
            stored: Vec::new(),
            uncompressed_bytes: 0,
            operations: 0,
            records: Vec::new(),
            originals: Vec::new(),
            previous: ChunkDeltaEncodingBase::before_block(before),
            cutoffs: ExpiryCutoffs::new(),
            expired_through: OperationIndex(0),
            has_holes: false,
        }
    }

    /// The position before the first operation.
    pub fn before(&self) -> OperationPosition {
        self.before
    }

    /// The position that the next operation follows.
    pub fn last(&self) -> OperationPosition {
        self.previous.position
    }

    /// Whether it has no operation.
    pub fn is_empty(&self) -> bool {
        self.last() == self.before
    }

    /// The length of the complete blocks.
    pub fn bytes(&self) -> usize {
        self.stored.len()
    }

    /// Whether another operation could exceed a limit of the format, now or as a tombstone.
    pub fn is_full(&self) -> bool {
        let stored_bytes = self.stored.len() + self.operations * TOMBSTONE_STORED_BYTES;
        let expanded_bytes = self.uncompressed_bytes + self.operations * TOMBSTONE_GROWTH_MAX;
        self.blocks.len() == BLOCKS_MAX
            || table::header_and_table_bytes(BLOCKS_MAX) + stored_bytes + BLOCK_BYTES_MAX > CHUNK_BYTES_MAX
            || expanded_bytes + BLOCK_BYTES_MAX > UNCOMPRESSED_BYTES_MAX
    }

    /// Adds to the cutoffs that its holes obey. A chunk without holes stores none, and so stays readable at feature level 5.
    pub fn carry_cutoffs(&mut self, cutoffs: &ExpiryCutoffs) {
        self.cutoffs.merge(cutoffs);
    }

    /// Adds the next operation or hole to a chunk that is not full. If it does not continue the hashes, this or a later call fails.
    pub fn push(&mut self, operation: LogOperation) -> Result<(), ChunkCorruption> {
        assert!(!self.is_full(), "a full chunk takes no operation");
        self.add(operation);
        if self.records.len() >= BLOCK_BYTES || self.originals.len() == BLOCK_OPERATIONS_MAX {
            self.close_block()?;
        }
        Ok(())
    }

    /// Completes the open block, if there is one. The chunk may then be full.
    pub fn end_block(&mut self) -> Result<(), ChunkCorruption> {
        if self.originals.is_empty() {
            return Ok(());
        }
        self.close_block()
    }

    /// Adds a block of another chunk without compressing it again. The caller has decompressed and checked it, and
    /// [carries](Self::carry_cutoffs) the cutoffs of that chunk.
    pub fn push_block(&mut self, block: ChunkBlock, stored: &[u8]) {
        assert!(!self.is_full(), "a full chunk takes no block");
        self.add_block(block, stored);
    }

    pub(crate) fn add_block(&mut self, block: ChunkBlock, stored: &[u8]) {
        assert!(self.originals.is_empty(), "the open block was ended");
        let end = self.blocks.last().map_or(self.before, |last| last.last);
        assert_eq!(block.before, end, "blocks adjoin");
        let offset = self.stored.len();
        self.stored.extend_from_slice(stored);
        self.uncompressed_bytes += block.uncompressed_bytes;
        self.operations += block.records_max();
        self.has_holes |= block.format == ChunkFormat::WithHoles;
        self.blocks.push(ChunkBlock { offset, ..block });
        self.previous = ChunkDeltaEncodingBase::before_block(block.last);
    }

    /// The bytes of a chunk that is not empty.
    pub fn finish(mut self, owner: u64) -> Result<Bytes, ChunkCorruption> {
        self.end_block()?;
        let mut cutoffs = ExpiryCutoffs::new();
        if self.has_holes {
            cutoffs = self.cutoffs.limited_to(self.last().index);
            if cutoffs.is_empty() || cutoffs.highest() < self.expired_through {
                return Err(ChunkCorruption::Cutoffs);
            }
        }
        let chunk = table::encode(owner, &self.blocks, &self.stored, &cutoffs);
        table::verify(&chunk)?;
        Ok(chunk.into())
    }

    pub(crate) fn add(&mut self, operation: LogOperation) {
        if operation.is_hole() {
            self.has_holes = true;
            self.expired_through = operation.index;
        }
        self.previous.put(&operation, &mut self.records);
        self.originals.push(operation);
    }

    fn close_block(&mut self) -> Result<(), ChunkCorruption> {
        let stored =
            compression::compress(&self.records).unwrap_or_else(|| Bytes::copy_from_slice(&self.records));
        let block = ChunkBlock {
            offset: self.stored.len(),
            stored_bytes: stored.len(),
            uncompressed_bytes: self.records.len(),
            crc: crc32fast::hash(&stored),
            format: if self.has_holes {
                ChunkFormat::WithHoles
            } else {
                ChunkFormat::Dense
            },
            before: self.blocks.last().map_or(self.before, |block| block.last),
            last: self.last(),
        };
        let mut decoded = block.decompress(stored.clone())?;
        for original in self.originals.drain(..) {
            let index = original.index;
            if decoded.next() != Some(Ok(original)) {
                return Err(ChunkCorruption::RoundTripMismatch(index));
            }
        }
        self.records.clear();
        self.add_block(block, &stored);
        Ok(())
    }
}
