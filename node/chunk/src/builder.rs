//! Builds a chunk. It will be the only copy of its operations, so each block is decoded again and compared with them.

use bytes::Bytes;
use replicate_log::{Operation, OperationPosition};

use crate::block::{BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_OPERATIONS_MAX, Block};
use crate::damage::Damage;
use crate::record::{Form, Previous};
use crate::table::{self, BLOCKS_MAX, CHUNK_BYTES_MAX, EXPANDED_BYTES_MAX};

/// Higher levels take longer, and save next to nothing in blocks of this length.
const ZSTD_LEVEL: i32 = 1;

/// A chunk that takes further operations. After an error it must be dropped.
#[derive(Debug)]
pub struct ChunkBuilder {
    before: OperationPosition,
    /// The complete blocks, with their offsets in `stored`.
    blocks: Vec<Block>,
    stored: Vec<u8>,
    expanded_bytes: usize,
    /// The records of the open block, and their operations.
    records: Vec<u8>,
    originals: Vec<Operation>,
    previous: Previous,
}

impl ChunkBuilder {
    /// An empty chunk for the operations after this position.
    pub fn after(before: OperationPosition) -> Self {
        Self {
            before,
            blocks: Vec::new(),
            stored: Vec::new(),
            expanded_bytes: 0,
            records: Vec::new(),
            originals: Vec::new(),
            previous: Previous::before_block(before),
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

    /// Whether another operation could exceed a limit of the format.
    pub fn is_full(&self) -> bool {
        self.blocks.len() == BLOCKS_MAX
            || table::front_bytes(BLOCKS_MAX) + self.stored.len() + BLOCK_BYTES_MAX > CHUNK_BYTES_MAX
            || self.expanded_bytes + BLOCK_BYTES_MAX > EXPANDED_BYTES_MAX
    }

    /// Adds the next operation to a chunk that is not full. If it does not continue the hashes, this or a later call fails.
    pub fn push(&mut self, operation: Operation) -> Result<(), Damage> {
        self.add(operation, Form::Whole)
    }

    /// Like [`ChunkBuilder::push`] for a [stub](crate::record), which has the hashes of the erased operation.
    pub fn push_stub(&mut self, stub: Operation) -> Result<(), Damage> {
        self.add(stub, Form::Stub)
    }

    /// Completes the open block, if there is one. The chunk may then be full.
    pub fn end_block(&mut self) -> Result<(), Damage> {
        if self.originals.is_empty() {
            return Ok(());
        }
        self.close_block()
    }

    /// Adds a block of another chunk without compressing it again. The caller has expanded and checked it.
    pub fn push_block(&mut self, block: Block, stored: &[u8]) {
        assert!(!self.is_full(), "a full chunk takes no block");
        assert!(self.originals.is_empty(), "the open block was ended");
        let end = self.blocks.last().map_or(self.before, |last| last.last);
        assert_eq!(block.before, end, "blocks adjoin");
        let offset = self.stored.len();
        self.stored.extend_from_slice(stored);
        self.expanded_bytes += block.expanded_bytes;
        self.blocks.push(Block { offset, ..block });
        self.previous = Previous::before_block(block.last);
    }

    /// The bytes of a chunk that is not empty.
    pub fn finish(mut self, owner: u64) -> Result<Bytes, Damage> {
        self.end_block()?;
        let mut chunk = table::encode(owner, &self.blocks);
        chunk.extend_from_slice(&self.stored);
        table::verify(&chunk)?;
        Ok(chunk.into())
    }

    fn add(&mut self, operation: Operation, form: Form) -> Result<(), Damage> {
        assert!(!self.is_full(), "a full chunk takes no operation");
        self.previous.put(&operation, form, &mut self.records);
        self.originals.push(operation);
        if self.records.len() >= BLOCK_BYTES || self.originals.len() as u64 == BLOCK_OPERATIONS_MAX {
            self.close_block()?;
        }
        Ok(())
    }

    fn close_block(&mut self) -> Result<(), Damage> {
        let stored = match zstd::bulk::compress(&self.records, ZSTD_LEVEL) {
            Ok(compressed) if compressed.len() < self.records.len() => Bytes::from(compressed),
            _ => Bytes::copy_from_slice(&self.records),
        };
        let block = Block {
            offset: self.stored.len(),
            stored_bytes: stored.len(),
            expanded_bytes: self.records.len(),
            crc: crc32fast::hash(&stored),
            before: self.blocks.last().map_or(self.before, |block| block.last),
            last: self.last(),
        };
        let mut decoded = block.expand(stored.clone())?;
        for original in self.originals.drain(..) {
            let index = original.index;
            if decoded.next() != Some(Ok(original)) {
                return Err(Damage::Unfaithful(index));
            }
        }
        self.records.clear();
        self.push_block(block, &stored);
        Ok(())
    }
}
