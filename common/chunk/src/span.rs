//! Chooses the dictionary and the length of blocks for [`ChunkLayout::ShortBlocks`](crate::ChunkLayout::ShortBlocks).
//!
//! A load decompresses a block for each event, so blocks should be short. But a short block lacks the context that makes a long one
//! compress well, and a dictionary replaces that only for some data. So a builder collects a *span* of operations, and tries on parts of it
//! how short the blocks can be.

use raftlog_replicate_log::{LogOperation, OperationPosition};

use crate::block::{BLOCK_BYTES, BLOCK_OPERATIONS_MAX, SHORT_BLOCK_BYTES_MIN};
use crate::compression::BlockCompressor;
use crate::record::{ChunkDeltaEncodingBase, record_bytes};
use crate::table::SHORT_ENTRY_BYTES;

/// A span is full with records of about this length.
pub(crate) const SPAN_BYTES: usize = 1 << 20;
/// Short blocks, with their entries in the table, may be longer than one long block by this share.
const GROWTH_DIVISOR: usize = 8;
/// A dictionary has at most this share of the length of its compressed span, which may be all of its chunk.
const DICTIONARY_DIVISOR: usize = 16;
/// A reader fetches the whole dictionary from memory for each block. So one of this length is tried first.
const SMALL_DICTIONARY_BYTES: usize = 2 << 10;
/// If blocks are this short, neither a longer dictionary nor another trial has much to gain.
const SHORT_ENOUGH_BYTES: usize = 5 << 10;
/// A span is tried at this many places, each as long as a long block.
const TRIALS: usize = 2;
/// Every so many blocks, one is a sample for the dictionary. The time for training grows with their number.
const BLOCKS_PER_SAMPLE: usize = 16;

/// Consecutive operations that are in no block yet.
#[derive(Debug, Default)]
pub(crate) struct OperationSpan {
    pub(crate) operations: Vec<LogOperation>,
    /// About the length of their records.
    pub(crate) bytes: usize,
}

impl OperationSpan {
    pub(crate) fn push(&mut self, operation: LogOperation) {
        let submitter = submitter_of(&operation);
        if self.operations.last().map(submitter_of) != Some(submitter) {
            self.bytes += submitter.len();
        }
        self.bytes += record_bytes(&operation);
        self.operations.push(operation);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= SPAN_BYTES
    }

    /// The compressor for a chunk that begins with this span. It has a dictionary if that lets loads read shorter blocks.
    pub(crate) fn compressor(&self) -> BlockCompressor {
        let trained = self.is_full().then(|| self.train()).flatten();
        trained.unwrap_or_default()
    }

    fn train(&self) -> Option<BlockCompressor> {
        let small = self.small_operations();
        if small
            .iter()
            .all(|operation| operation.subject().is_empty() && operation.tags().is_empty())
        {
            return None;
        }
        // The trial would favour a dictionary that has seen its operations.
        let blocks = parts(&small).flat_map(|(others, _)| blocks_of(others, SHORT_BLOCK_BYTES_MIN));
        let samples: Vec<_> = blocks.step_by(BLOCKS_PER_SAMPLE).map(encode).collect();
        let trial = BlockLengthTrial::of(&small);
        let bytes_max = trial.long_bytes * (SPAN_BYTES / (TRIALS * BLOCK_BYTES)) / DICTIONARY_DIVISOR;
        let mut compressor = BlockCompressor::trained(&samples, bytes_max.min(SMALL_DICTIONARY_BYTES))?;
        if trial.allows(SHORT_ENOUGH_BYTES, &mut compressor) {
            return Some(compressor);
        }
        if bytes_max > SMALL_DICTIONARY_BYTES {
            compressor = BlockCompressor::trained(&samples, bytes_max)?;
        }
        // Some data take more space with a dictionary, even in long blocks.
        trial
            .allows(BLOCK_BYTES / 2, &mut compressor)
            .then_some(compressor)
    }

    /// A length of blocks that makes these operations take little more space than long blocks would. It is that of the previous span if
    /// that is short enough, and otherwise the shortest.
    pub(crate) fn block_bytes(&self, previous: usize, compressor: &mut BlockCompressor) -> usize {
        if !compressor.dictionary.exists() {
            return BLOCK_BYTES;
        }
        let small = self.small_operations();
        let trial = BlockLengthTrial::of(&small);
        if previous <= SHORT_ENOUGH_BYTES && trial.allows(previous, compressor) {
            return previous;
        }
        let lengths = std::iter::successors(Some(SHORT_BLOCK_BYTES_MIN), |bytes| Some(bytes + bytes / 4));
        let lengths: Vec<_> = lengths.take_while(|bytes| *bytes < BLOCK_BYTES).collect();
        let too_short = lengths.partition_point(|bytes| !trial.allows(*bytes, compressor));
        lengths.get(too_short).copied().unwrap_or(BLOCK_BYTES)
    }

    /// The operations that the length of blocks concerns. A larger one would fill a trial, which every length would then pass.
    fn small_operations(&self) -> Vec<&LogOperation> {
        let operations = self.operations.iter();
        operations
            .filter(|it| record_bytes(it) < BLOCK_BYTES / 2)
            .collect()
    }
}

type Operations<'a> = &'a [&'a LogOperation];

/// Compares short blocks with long ones, for some operations of a span.
struct BlockLengthTrial<'a> {
    long_blocks: Vec<Operations<'a>>,
    /// Their compressed length.
    long_bytes: usize,
}

impl<'a> BlockLengthTrial<'a> {
    fn of(operations: Operations<'a>) -> Self {
        let long_blocks: Vec<_> = parts(operations).map(|(_, block)| block).collect();
        let compressed = |block: &Operations<'_>| BlockCompressor::default().compress(&encode(block)).len();
        Self {
            long_bytes: long_blocks.iter().map(compressed).sum(),
            long_blocks,
        }
    }

    /// Without operations, it allows no length.
    fn allows(&self, block_bytes: usize, compressor: &mut BlockCompressor) -> bool {
        let blocks = self
            .long_blocks
            .iter()
            .flat_map(|long| blocks_of(long, block_bytes));
        let stored = blocks.map(|block| compressor.compress(&encode(block)).len() + SHORT_ENTRY_BYTES);
        stored.sum::<usize>() < self.long_bytes + self.long_bytes / GROWTH_DIVISOR
    }
}

/// Divides operations into a part for each trial: the others, and the last ones, which make one long block.
fn parts(operations: Operations<'_>) -> impl Iterator<Item = (Operations<'_>, Operations<'_>)> {
    let parts = operations.chunks(operations.len().div_ceil(TRIALS).max(1));
    parts.map(|part| part.split_at(part.len() - count_for_block(part.iter().rev().copied(), BLOCK_BYTES)))
}

pub(crate) fn submitter_of(operation: &LogOperation) -> &[u8] {
    operation
        .attributes
        .as_ref()
        .map_or(&[], |it| it.submitter.as_bytes())
}

/// How many of these operations make a block of about this length.
fn count_for_block<'a>(operations: impl Iterator<Item = &'a LogOperation>, block_bytes: usize) -> usize {
    let mut bytes = 0;
    let fitting = operations.take(BLOCK_OPERATIONS_MAX).take_while(|operation| {
        let has_room = bytes < block_bytes;
        bytes += record_bytes(operation);
        has_room
    });
    fitting.count()
}

fn blocks_of(mut operations: Operations<'_>, block_bytes: usize) -> impl Iterator<Item = Operations<'_>> {
    std::iter::from_fn(move || {
        let count = count_for_block(operations.iter().copied(), block_bytes);
        operations.split_off(..count).filter(|block| !block.is_empty())
    })
}

/// The records of a block with these operations.
fn encode(operations: Operations<'_>) -> Vec<u8> {
    let before = operations
        .first()
        .map_or_else(OperationPosition::default, |first| first.position());
    let mut previous = ChunkDeltaEncodingBase::before_block(before);
    let mut records = Vec::new();
    for operation in operations {
        previous.put(operation, &mut records);
    }
    records
}
