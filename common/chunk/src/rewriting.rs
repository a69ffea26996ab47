//! Builds a chunk from stored chunks: without erased data, without expired operations, or from two small ones.
//!
//! A dictionary has pieces of the operations. So a chunk that has one is compressed anew, with a dictionary of the operations that remain.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_replicate_log::hole::push_joining_holes;

use crate::block::{BLOCK_BYTES, BLOCK_OPERATIONS_MAX, ChunkBlock};
use crate::builder::{ChunkBuilder, ChunkLayout};
use crate::compression::ChunkDictionary;
use crate::corruption::ChunkCorruption;
use crate::record::record_bytes;
use crate::table::{self, ChunkHeader};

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

/// A chunk with the same positions, in which the selected operations are tombstones. `None` if the mask is already applied to
/// the chunk.
pub fn rewrite(chunk: &Bytes, mask: &ErasureMask) -> Result<Option<Bytes>, ChunkCorruption> {
    let (head, blocks) = table::verify(chunk)?;
    let mut joiner = ChunkBlockJoiner::for_chunks(&[&head]);
    let mut has_changed = false;
    for block in blocks {
        let block = StoredBlock::of(chunk, &head, block);
        let mut operations = block.operations()?;
        if mask.apply(&mut operations) {
            has_changed = true;
            joiner.add_records(operations)?;
            joiner.end_block()?;
        } else {
            joiner.add_block(block)?;
        }
    }
    has_changed.then(|| joiner.finish(head.owner)).transpose()
}

/// Replaces the expired operations of a chunk by holes.
pub fn expire(chunk: &Bytes, cutoffs: &ExpiryCutoffs) -> Result<ChunkExpiryOutcome, ChunkCorruption> {
    let (head, blocks) = table::verify(chunk)?;
    let mut joiner = ChunkBlockJoiner::for_chunks(&[&head]);
    joiner.builder.carry_cutoffs(cutoffs);
    let mut expired_bytes = BTreeMap::<&str, u64>::new();
    let mut remaining = BTreeMap::new();
    for block in blocks {
        let block = StoredBlock::of(chunk, &head, block);
        let mut records = Vec::new();
        let mut has_changed = false;
        for mut operation in block.operations()? {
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
            joiner.add_block(block)?;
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
    let mut joiner = ChunkBlockJoiner::for_chunks(&[&first_head, &second_head]);
    let keeps_blocks = joiner.builder.layout() == ChunkLayout::LongBlocks;
    for (chunk, head, blocks) in [
        (first, &first_head, first_blocks),
        (second, &second_head, second_blocks),
    ] {
        for block in blocks {
            let is_at_seam = block.last == seam || block.before == seam;
            let block = StoredBlock::of(chunk, head, block);
            if keeps_blocks && !is_at_seam {
                joiner.add_block(block)?;
            } else {
                joiner.add_records(block.operations()?)?;
            }
            if joiner.builder.is_full() {
                return Ok(None);
            }
        }
    }
    joiner.finish(first_head.owner).map(Some)
}

/// A block with all that it takes to decompress it.
struct StoredBlock<'a> {
    block: ChunkBlock,
    stored: Bytes,
    dictionary: &'a ChunkDictionary,
}

impl<'a> StoredBlock<'a> {
    fn of(chunk: &Bytes, head: &'a ChunkHeader, block: ChunkBlock) -> Self {
        Self {
            block,
            stored: chunk.slice(block.extent()),
            dictionary: &head.dictionary,
        }
    }

    fn operations(&self) -> Result<Vec<LogOperation>, ChunkCorruption> {
        self.block
            .decompress(self.stored.clone(), self.dictionary)?
            .collect()
    }
}

/// Joins short blocks, so that they compress well. Without a dictionary it never divides a block, so a chunk gets no more than it had.
struct ChunkBlockJoiner<'a> {
    builder: ChunkBuilder,
    /// The records of the next block.
    open: Vec<LogOperation>,
    /// About the length of `open`.
    open_bytes: usize,
    /// Blocks after `open` that have to be compressed anew. That waits, because no block may change at all.
    unchanged: Vec<StoredBlock<'a>>,
}

impl<'a> ChunkBlockJoiner<'a> {
    /// For a chunk that replaces these consecutive ones.
    fn for_chunks(heads: &[&ChunkHeader]) -> Self {
        let layout = if heads.iter().any(|head| head.has_short_blocks()) {
            ChunkLayout::ShortBlocks
        } else {
            ChunkLayout::LongBlocks
        };
        let mut builder = ChunkBuilder::after(heads[0].before, layout);
        for head in heads {
            builder.carry_cutoffs(&head.cutoffs);
        }
        Self {
            builder,
            open: Vec::new(),
            open_bytes: 0,
            unchanged: Vec::new(),
        }
    }

    /// Adds the records of one block.
    fn add_records(&mut self, records: Vec<LogOperation>) -> Result<(), ChunkCorruption> {
        self.join_unchanged()?;
        self.join(records)
    }

    fn join_unchanged(&mut self) -> Result<(), ChunkCorruption> {
        let mut unchanged = std::mem::take(&mut self.unchanged).into_iter();
        unchanged.try_for_each(|block| self.join(block.operations()?))
    }

    fn join(&mut self, records: Vec<LogOperation>) -> Result<(), ChunkCorruption> {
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
        let bytes: usize = records.as_slice().iter().map(record_bytes).sum();
        if self.open_bytes + bytes > BLOCK_BYTES || self.open.len() + records.len() > BLOCK_OPERATIONS_MAX {
            self.end_block()?;
        }
        self.open.extend(records);
        self.open_bytes += bytes;
        Ok(())
    }

    fn add_block(&mut self, block: StoredBlock<'a>) -> Result<(), ChunkCorruption> {
        match self.builder.layout() {
            ChunkLayout::ShortBlocks => self.unchanged.push(block),
            ChunkLayout::LongBlocks => {
                self.end_block()?;
                self.builder.add_block(block.block, &block.stored);
            }
        }
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), ChunkCorruption> {
        self.open_bytes = 0;
        self.builder.add_all(std::mem::take(&mut self.open))
    }

    fn finish(mut self, owner: u64) -> Result<Bytes, ChunkCorruption> {
        self.join_unchanged()?;
        self.end_block()?;
        self.builder.finish(owner)
    }
}
