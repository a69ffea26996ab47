//! Builds a chunk. It will be the only copy of its operations, so each block is decoded again and compared with them.

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use crate::block::ChunkFormat;
use crate::block::{BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_OPERATIONS_MAX, ChunkBlock};
use crate::compression::BlockCompressor;
use crate::corruption::ChunkCorruption;
use crate::record::{ChunkDeltaEncodingBase, TOMBSTONE_GROWTH_MAX};
use crate::span::{OperationSpan, submitter_of};
use crate::table::{self, BLOCKS_MAX, CHUNK_BYTES_MAX, UNCOMPRESSED_BYTES_MAX};

/// The hashes of a tombstone take this many bytes, because they do not compress.
const TOMBSTONE_STORED_BYTES: usize = 16;

/// The limit for the records of [`ChunkLayout::ShortBlocks`], even as tombstones. A rewrite may then choose any length of blocks: the
/// longest stay within [`BLOCKS_MAX`], and the shortest, which each repeat a submitter, within [`UNCOMPRESSED_BYTES_MAX`].
const REDIVIDED_BYTES_MAX: usize = 30 << 20;
/// Each block repeats a submitter, which may be long. It takes at most a quarter of the block.
const BLOCK_BYTES_PER_SUBMITTER_BYTE: usize = 4;

/// How a chunk divides its operations into blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChunkLayout {
    /// For reads of many consecutive operations. Every release reads it.
    LongBlocks,
    /// For loads: short blocks with a dictionary, where that takes little more space. It needs feature level 7.
    ShortBlocks,
}

/// A chunk that takes further operations. After an error it must be dropped.
#[derive(Debug)]
pub struct ChunkBuilder {
    before: OperationPosition,
    /// The operations after the open block. Only [`ChunkLayout::ShortBlocks`] has a span.
    span: Option<OperationSpan>,
    /// The first span chooses it.
    compressor: BlockCompressor,
    /// The length of blocks that the last span has chosen.
    block_bytes: usize,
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
    pub fn after(before: OperationPosition, layout: ChunkLayout) -> Self {
        Self {
            before,
            span: (layout == ChunkLayout::ShortBlocks).then(OperationSpan::default),
            compressor: BlockCompressor::default(),
            block_bytes: BLOCK_BYTES,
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
        let last = self.span.as_ref().and_then(|span| span.operations.last());
        last.map_or(self.previous.position, LogOperation::position)
    }

    /// Whether it has no operation.
    pub fn is_empty(&self) -> bool {
        self.last() == self.before
    }

    /// The layout with which it was begun.
    pub fn layout(&self) -> ChunkLayout {
        match self.span {
            Some(_) => ChunkLayout::ShortBlocks,
            None => ChunkLayout::LongBlocks,
        }
    }

    /// The length of the complete blocks, and of a span if that did not compress.
    pub fn bytes(&self) -> usize {
        self.stored.len() + self.span.as_ref().map_or(0, |span| span.bytes)
    }

    /// Whether another operation could exceed a limit of the format, now or as a tombstone.
    pub fn is_full(&self) -> bool {
        let (operations, uncompressed_bytes, bytes_max) = match &self.span {
            Some(span) => (
                self.operations + span.operations.len(),
                self.uncompressed_bytes + span.bytes,
                REDIVIDED_BYTES_MAX,
            ),
            None if self.blocks.len() == BLOCKS_MAX => return true,
            None => (self.operations, self.uncompressed_bytes, UNCOMPRESSED_BYTES_MAX),
        };
        let table_bytes = table::header_and_table_bytes(BLOCKS_MAX.max(self.blocks.len()));
        table_bytes + self.bytes() + operations * TOMBSTONE_STORED_BYTES + BLOCK_BYTES_MAX > CHUNK_BYTES_MAX
            || uncompressed_bytes + operations * TOMBSTONE_GROWTH_MAX + BLOCK_BYTES_MAX > bytes_max
    }

    /// Adds to the cutoffs that its holes obey. A chunk without holes stores none, and so stays readable at feature level 5.
    pub fn carry_cutoffs(&mut self, cutoffs: &ExpiryCutoffs) {
        self.cutoffs.merge(cutoffs);
    }

    /// Adds the next operation or hole to a chunk that is not full. If it does not continue the hashes, this or a later call fails.
    pub fn push(&mut self, operation: LogOperation) -> Result<(), ChunkCorruption> {
        assert!(!self.is_full(), "a full chunk takes no operation");
        match self.span {
            Some(_) => self.add_to_span(operation),
            None => self.add_to_block(operation),
        }
    }

    /// Adds operations whatever the limits are. With [`ChunkLayout::LongBlocks`], they become one block.
    pub(crate) fn add_all(&mut self, operations: Vec<LogOperation>) -> Result<(), ChunkCorruption> {
        if self.span.is_some() {
            return operations.into_iter().try_for_each(|it| self.add_to_span(it));
        }
        for operation in operations {
            self.add(operation);
        }
        self.end_block()
    }

    fn add_to_span(&mut self, operation: LogOperation) -> Result<(), ChunkCorruption> {
        let span = self.span.get_or_insert_default();
        span.push(operation);
        if span.is_full() { self.end_span() } else { Ok(()) }
    }

    fn end_span(&mut self) -> Result<(), ChunkCorruption> {
        let Some(span) = self.span.as_mut().map(std::mem::take) else {
            return Ok(());
        };
        if self.previous.position == self.before {
            self.compressor = span.compressor();
        }
        self.block_bytes = span.block_bytes(self.block_bytes, &mut self.compressor);
        let mut operations = span.operations.into_iter();
        operations.try_for_each(|operation| self.add_to_block(operation))
    }

    fn add_to_block(&mut self, operation: LogOperation) -> Result<(), ChunkCorruption> {
        self.add(operation);
        let repeated = self
            .originals
            .first()
            .map_or(0, |first| submitter_of(first).len());
        if self.records.len() >= self.block_bytes.max(BLOCK_BYTES_PER_SUBMITTER_BYTE * repeated)
            || self.originals.len() == BLOCK_OPERATIONS_MAX
        {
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

    /// Adds a block of another chunk without compressing it again. Both have [`ChunkLayout::LongBlocks`]. The caller has decompressed and
    /// checked the block, and [carries](Self::carry_cutoffs) the cutoffs of its chunk.
    pub fn push_block(&mut self, block: ChunkBlock, stored: &[u8]) {
        assert!(!self.is_full(), "a full chunk takes no block");
        assert!(self.span.is_none(), "a block fits no other dictionary");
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
        self.end_span()?;
        self.end_block()?;
        let mut cutoffs = ExpiryCutoffs::new();
        if self.has_holes {
            cutoffs = self.cutoffs.limited_to(self.last().index);
            if cutoffs.is_empty() || cutoffs.highest() < self.expired_through {
                return Err(ChunkCorruption::Cutoffs);
            }
        }
        let chunk = table::encode(
            owner,
            &self.blocks,
            &self.stored,
            &self.compressor.encoded,
            &cutoffs,
        );
        table::verify(&chunk)?;
        Ok(chunk.into())
    }

    fn add(&mut self, operation: LogOperation) {
        if operation.is_hole() {
            self.has_holes = true;
            self.expired_through = operation.index;
        }
        self.previous.put(&operation, &mut self.records);
        self.originals.push(operation);
    }

    fn close_block(&mut self) -> Result<(), ChunkCorruption> {
        let stored = self.compressor.compress(&self.records);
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
            last: self.previous.position,
        };
        let mut decoded = block.decompress(stored.clone(), &self.compressor.dictionary)?;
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
