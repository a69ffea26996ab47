//! Builds a chunk from stored chunks: without erased data, without expired operations, or from two small ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::hole::push_joining_holes;

use crate::block::{BLOCK_BYTES, BLOCK_OPERATIONS_MAX, ChunkBlock};
use crate::builder::ChunkBuilder;
use crate::corruption::ChunkCorruption;
use crate::table;

/// The usual length of the numbers and hashes in a record.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The result of [`expire`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChunkExpiryOutcome {
    /// The new chunk; `None` if no operation has expired.
    pub rewritten: Option<Bytes>,
    /// For each prefix, the approximate uncompressed size of the operations that became holes.
    pub expired_bytes: BTreeMap<String, u64>,
    /// The cutoffs at which the chunk would have no operation of their prefixes left. A prefix without such operations is absent.
    pub remaining: ExpiryCutoffs,
}

/// A chunk with the same positions and blocks, in which the selected operations are tombstones. `None` if the mask is already applied to
/// the chunk.
pub fn rewrite(chunk: &Bytes, mask: &ErasureMask) -> Result<Option<Bytes>, ChunkCorruption> {
    let (head, blocks) = table::verify(chunk)?;
    let mut builder = ChunkBuilder::after(head.before);
    builder.carry_cutoffs(&head.cutoffs);
    let mut has_changed = false;
    for block in blocks {
        let mut operations = operations_of(chunk, &block)?;
        if mask.apply(&mut operations) {
            has_changed = true;
            add_as_block(&mut builder, operations)?;
        } else {
            builder.add_block(block, &chunk[block.extent()]);
        }
    }
    has_changed.then(|| builder.finish(head.owner)).transpose()
}

/// Replaces the expired operations of a chunk by holes.
pub fn expire(chunk: &Bytes, cutoffs: &ExpiryCutoffs) -> Result<ChunkExpiryOutcome, ChunkCorruption> {
    let (head, blocks) = table::verify(chunk)?;
    let mut joiner = ChunkBlockJoiner::new(ChunkBuilder::after(head.before));
    joiner.builder.carry_cutoffs(&head.cutoffs);
    joiner.builder.carry_cutoffs(cutoffs);
    let mut expired_bytes = BTreeMap::<&str, u64>::new();
    let mut remaining = BTreeMap::new();
    for block in blocks {
        let stored = chunk.slice(block.extent());
        let mut records = Vec::new();
        let mut has_changed = false;
        for operation in block.decompress(stored.clone())? {
            let mut operation = operation?;
            let index = operation.index;
            let expiring = cutoffs
                .matching(operation.subject())
                .find(|(_, cutoff)| index <= *cutoff);
            if let Some((prefix, _)) = expiring {
                *expired_bytes.entry(prefix).or_default() += record_bytes(&operation) as u64;
                operation.expire();
                has_changed = true;
            } else {
                remaining.extend(
                    cutoffs
                        .matching(operation.subject())
                        .map(|(prefix, _)| (prefix, index)),
                );
            }
            push_joining_holes(&mut records, operation);
        }
        if has_changed || records.iter().any(LogOperation::is_hole) {
            joiner.add_records(records)?;
        } else {
            joiner.add_block(block, &stored)?;
        }
    }
    let rewritten = (!expired_bytes.is_empty()).then(|| joiner.finish(head.owner));
    Ok(ChunkExpiryOutcome {
        rewritten: rewritten.transpose()?,
        expired_bytes: expired_bytes
            .into_iter()
            .map(|(prefix, bytes)| (prefix.to_owned(), bytes))
            .collect(),
        remaining: remaining.into_iter().collect(),
    })
}

/// The chunk with the operations of both. `None` if it would exceed a limit, or if the second does not continue the first.
pub fn merge(first: &Bytes, second: &Bytes) -> Result<Option<Bytes>, ChunkCorruption> {
    let (first_head, first_blocks) = table::verify(first)?;
    let (second_head, second_blocks) = table::verify(second)?;
    let seam = first_head.last;
    if seam != second_head.before || first_head.owner != second_head.owner {
        return Ok(None);
    }
    let mut joiner = ChunkBlockJoiner::new(ChunkBuilder::after(first_head.before));
    joiner.builder.carry_cutoffs(&first_head.cutoffs);
    joiner.builder.carry_cutoffs(&second_head.cutoffs);
    for (chunk, blocks) in [(first, first_blocks), (second, second_blocks)] {
        for block in blocks {
            if block.last == seam || block.before == seam {
                joiner.add_records(operations_of(chunk, &block)?)?;
            } else {
                joiner.add_block(block, &chunk[block.extent()])?;
            }
            if joiner.builder.is_full() {
                return Ok(None);
            }
        }
    }
    joiner.finish(first_head.owner).map(Some)
}

/// Joins short blocks, so that they compress well. It never divides a block, so a chunk gets no more blocks than it had.
struct ChunkBlockJoiner {
    builder: ChunkBuilder,
    /// The records of the next block.
    open: Vec<LogOperation>,
}

impl ChunkBlockJoiner {
    fn new(builder: ChunkBuilder) -> Self {
        Self {
            builder,
            open: Vec::new(),
        }
    }

    /// Adds the records of one block.
    fn add_records(&mut self, records: Vec<LogOperation>) -> Result<(), ChunkCorruption> {
        let mut records = records.into_iter();
        if self.open.last().is_some_and(LogOperation::is_hole)
            && records.as_slice().first().is_some_and(LogOperation::is_hole)
            && let Some(hole) = records.next()
        {
            push_joining_holes(&mut self.open, hole);
        }
        if records.as_slice().is_empty() {
            return Ok(());
        }
        let bytes: usize = self.open.iter().chain(records.as_slice()).map(record_bytes).sum();
        if bytes > BLOCK_BYTES || self.open.len() + records.len() > BLOCK_OPERATIONS_MAX {
            self.end_block()?;
        }
        self.open.extend(records);
        Ok(())
    }

    fn add_block(&mut self, block: ChunkBlock, stored: &[u8]) -> Result<(), ChunkCorruption> {
        self.end_block()?;
        self.builder.add_block(block, stored);
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), ChunkCorruption> {
        add_as_block(&mut self.builder, std::mem::take(&mut self.open))
    }

    fn finish(mut self, owner: u64) -> Result<Bytes, ChunkCorruption> {
        self.end_block()?;
        self.builder.finish(owner)
    }
}

fn operations_of(chunk: &Bytes, block: &ChunkBlock) -> Result<Vec<LogOperation>, ChunkCorruption> {
    block.decompress(chunk.slice(block.extent()))?.collect()
}

fn add_as_block(builder: &mut ChunkBuilder, operations: Vec<LogOperation>) -> Result<(), ChunkCorruption> {
    for operation in operations {
        builder.add(operation);
    }
    builder.end_block()
}

/// The approximate length of its record.
fn record_bytes(operation: &LogOperation) -> usize {
    let envelope = operation
        .attributes
        .as_ref()
        .map(|it| it.envelope.as_bytes().len());
    RECORD_OVERHEAD_BYTES + envelope.unwrap_or(0) + operation.data.len()
}
