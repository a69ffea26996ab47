//! A block: the operations that are compressed together, and so the least that a read expands.

use std::ops::Range;

use bytes::Bytes;
use raftlog_replicate_log::{Operation, OperationPosition};

use crate::compression;
use crate::damage::Damage;
use crate::record::{Previous, RECORD_BYTES_MAX, STUB_GROWTH_MAX};

/// A block ends with the record by which it reaches this length. Longer blocks compress a little better, and make single reads slower.
pub(crate) const BLOCK_BYTES: usize = 32 << 10;
/// No block expands to more, even if its operations become stubs.
pub(crate) const BLOCK_BYTES_MAX: usize =
    BLOCK_BYTES + RECORD_BYTES_MAX + BLOCK_OPERATIONS_MAX * STUB_GROWTH_MAX;
/// A block also ends with this many operations, because a tiny operation takes much more memory than its record.
pub(crate) const BLOCK_OPERATIONS_MAX: usize = 1_024;

/// A block, as the table describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    pub(crate) offset: usize,
    pub(crate) stored_bytes: usize,
    pub(crate) expanded_bytes: usize,
    pub(crate) crc: u32,
    /// The position before its first operation.
    pub before: OperationPosition,
    /// The position of its last operation.
    pub last: OperationPosition,
}

impl Block {
    /// Its place in the chunk.
    pub fn extent(&self) -> Range<usize> {
        self.offset..self.offset + self.stored_bytes
    }

    /// The length of its records.
    pub fn expanded_bytes(&self) -> usize {
        self.expanded_bytes
    }

    pub(crate) fn is_within_limits(&self) -> bool {
        let operations = self.last.index.since(self.before.index);
        (1..=BLOCK_OPERATIONS_MAX as u64).contains(&operations)
            && self.stored_bytes <= self.expanded_bytes
            && self.expanded_bytes <= BLOCK_BYTES_MAX
    }

    pub(crate) fn check(&self, stored: &[u8]) -> Result<(), Damage> {
        check_part(stored, self.extent(), self.crc)
    }

    /// Checks and expands the bytes at [`Block::extent`].
    pub fn expand(&self, stored: Bytes) -> Result<Operations, Damage> {
        self.check(&stored)?;
        let records = if self.stored_bytes == self.expanded_bytes {
            stored
        } else {
            compression::expand(&stored, self.expanded_bytes).ok_or(Damage::Block(self.offset))?
        };
        Ok(Operations {
            block: *self,
            records,
            previous: Previous::before_block(self.before),
        })
    }
}

/// Checks the bytes that were read for a block or a page.
pub(crate) fn check_part(bytes: &[u8], extent: Range<usize>, crc: u32) -> Result<(), Damage> {
    if bytes.len() != extent.len() {
        return Err(Damage::CutShort);
    }
    if crc32fast::hash(bytes) != crc {
        return Err(Damage::Crc(extent.start));
    }
    Ok(())
}

/// The operations of a block, which share its buffer. None follows an error.
#[derive(Debug)]
pub struct Operations {
    block: Block,
    records: Bytes,
    previous: Previous,
}

impl Iterator for Operations {
    type Item = Result<Operation, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        let last = self.block.last;
        if self.previous.position.index >= last.index {
            return None;
        }
        let index = self.previous.position.index + 1;
        let damage = match self.previous.get(&mut self.records) {
            Ok(operation) if index < last.index => return Some(Ok(operation)),
            Ok(operation) if operation.position() == last && self.records.is_empty() => {
                return Some(Ok(operation));
            }
            Ok(_) => Damage::Block(self.block.offset),
            Err(flaw) => Damage::Record(index, flaw),
        };
        self.previous.position = last;
        Some(Err(damage))
    }
}
