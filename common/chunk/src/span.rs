//! Chooses the dictionary and the length of blocks for [`ChunkLayout::ShortBlocks`](crate::ChunkLayout::ShortBlocks).
//!
//! A load decompresses a block for each event, so blocks should be short. But a short block lacks the context that makes a long one
//! compress well, and a dictionary replaces that only for some data. So a builder collects a *span* of operations, and tries on its end
//! how short the blocks can be.

use raftlog_replicate_log::{LogOperation, OperationPosition};

use crate::block::{BLOCK_BYTES, BLOCK_OPERATIONS_MAX, SHORT_BLOCK_BYTES_MIN};
use crate::compression::BlockCompressor;
use crate::record::{ChunkDeltaEncodingBase, record_bytes};
use crate::table::SHORT_ENTRY_BYTES;

/// A span is full with records of about this length.
pub(crate) const SPAN_BYTES: usize = 1 << 20;
/// Short blocks, with their entries in the table, may be longer than one long block by this share.
const GROWTH_DIVISOR: usize = 7;
/// A dictionary has at most this share of the length of its compressed span, which may be all of its chunk.
const DICTIONARY_DIVISOR: usize = 16;
/// A reader fetches the whole dictionary from memory for each block. So one of this length is tried first.
const SMALL_DICTIONARY_BYTES: usize = 2 << 10;
/// A longer dictionary has little to gain if blocks are this short.
const SHORT_ENOUGH_BYTES: usize = 5 << 10;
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
        let is_loadable = |it: &LogOperation| !it.subject().is_empty() && record_bytes(it) < BLOCK_BYTES / 2;
        if !self.operations.iter().any(is_loadable) {
            return None;
        }
        // The trial would favour a dictionary that has seen its operations.
        let (earlier, trial) = self.split();
        let blocks = blocks_of(earlier, SHORT_BLOCK_BYTES_MIN).step_by(BLOCKS_PER_SAMPLE);
        let samples: Vec<_> = blocks.map(encode).collect();
        let plain = encode(trial);
        let compressed_bytes =
            BlockCompressor::default().compress(&plain).len() * (SPAN_BYTES / plain.len().max(1));
        let bytes_max = compressed_bytes / DICTIONARY_DIVISOR;
        let mut small = BlockCompressor::trained(&samples, bytes_max.min(SMALL_DICTIONARY_BYTES))?;
        if bytes_max <= SMALL_DICTIONARY_BYTES || self.block_bytes(&mut small) <= SHORT_ENOUGH_BYTES {
            return Some(small);
        }
        BlockCompressor::trained(&samples, bytes_max)
    }

    /// The shortest length of blocks that makes these operations take little more space than long blocks would.
    pub(crate) fn block_bytes(&self, compressor: &mut BlockCompressor) -> usize {
        if !compressor.dictionary.exists() {
            return BLOCK_BYTES;
        }
        let (_, trial) = self.split();
        let as_long_block = BlockCompressor::default().compress(&encode(trial)).len();
        let allowed = as_long_block + as_long_block / GROWTH_DIVISOR;
        let lengths = std::iter::successors(Some(SHORT_BLOCK_BYTES_MIN), |bytes| Some(bytes + bytes / 4));
        let lengths: Vec<_> = lengths.take_while(|bytes| *bytes < BLOCK_BYTES).collect();
        let too_short = lengths.partition_point(|bytes| {
            let stored = blocks_of(trial, *bytes).map(|block| compressor.compress(&encode(block)).len());
            stored.map(|length| length + SHORT_ENTRY_BYTES).sum::<usize>() > allowed
        });
        lengths.get(too_short).copied().unwrap_or(BLOCK_BYTES)
    }

    /// The earlier operations, and the last ones that make one long block.
    fn split(&self) -> (&[LogOperation], &[LogOperation]) {
        let trial = count_for_block(self.operations.iter().rev(), BLOCK_BYTES);
        self.operations.split_at(self.operations.len() - trial)
    }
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

fn blocks_of(mut operations: &[LogOperation], block_bytes: usize) -> impl Iterator<Item = &[LogOperation]> {
    std::iter::from_fn(move || {
        let count = count_for_block(operations.iter(), block_bytes);
        operations.split_off(..count).filter(|block| !block.is_empty())
    })
}

/// The records of a block with these operations.
fn encode(operations: &[LogOperation]) -> Vec<u8> {
    let before = operations
        .first()
        .map_or_else(OperationPosition::default, LogOperation::position);
    let mut previous = ChunkDeltaEncodingBase::before_block(before);
    let mut records = Vec::new();
    for operation in operations {
        previous.put(operation, &mut records);
    }
    records
}
