//! The format of a file with the subjects of consecutive operations. A file is written once, from beginning to end, and is read a block
//! at a time.
//!
//! Each block ends with a checksum: XXH3-64 of its content, with a seed made of its offset and of the [`IndexFileCoverage`] of the file, or 0 for
//! the footer. So a block from another offset or another file does not pass.
//!
//! | blocks | content |
//! | --- | --- |
//! | nodes | a B-tree of about 4 KiB per node, children before their parent. The `times` of a leaf precede it |
//! | filter | a Bloom filter of the subjects, in blocks of 64 bytes. A subject has all its bits in one block |
//! | footer | `subject1`, then little-endian u64: first index; index, term and both hashes of the last operation; number of subjects; height, offset and length of the root; number of blocks of the filter |
//!
//! The entries of a node ascend. Each begins with a subject: the number of bytes that it shares with the previous, the number of further
//! bytes, and these. In a leaf, the index of an operation follows. Otherwise the subject is the last of a child, and the lowest and highest
//! index, the offset and the length of that child follow. These numbers are the varints of Protocol Buffers.
//!
//! The [second keys](super::schedule_keys) of schedules are stored like subjects, but are neither counted nor in the filter. So are
//! the [keys of tags](super::tag_keys), except that each tag counts once as a subject.

mod bloom;
mod node;
mod reader;
mod resident;
mod times;
mod writer;

use std::io;

use bytes::{Buf as _, BufMut as _};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::OperationPosition;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) use bloom::BloomFilter;
pub(super) use reader::{IndexByteSource, IndexFileReader};
pub(super) use resident::ResidentBudget;
pub(super) use writer::IndexFileWriter;

const MAGIC: u64 = u64::from_le_bytes(*b"subject1");
const CHECKSUM_BYTES: u64 = 8;
const FOOTER_BYTES: u64 = 11 * 8;
/// A node has at least ten children, so no tree is this high.
const HEIGHT_MAX: u64 = 16;

/// Why a file cannot be used.
#[derive(Debug, Error)]
pub(super) enum IndexFileReadError {
    #[error("the block at offset {0} does not match its checksum")]
    Checksum(u64),
    #[error("its {0} is invalid")]
    Invalid(&'static str),
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] io::Error),
}

/// The operations that a file describes. The hashes of the last identify the whole history up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexFileCoverage {
    pub(super) first: OperationIndex,
    pub(super) last: OperationPosition,
}

/// Where the content of a block is in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct IndexBlockExtent {
    offset: u64,
    length: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct IndexFileFooter {
    coverage: IndexFileCoverage,
    subjects: u64,
    /// 0 if the root is a leaf.
    height: u64,
    /// The filter follows it.
    root: IndexBlockExtent,
    filter_blocks: u64,
}

impl IndexFileCoverage {
    fn seed(self, offset: u64) -> u64 {
        self.last.running_hash ^ self.last.attributes_hash ^ self.first.0.rotate_left(32) ^ offset
    }
}

fn checksum(content: &[u8], seed: u64) -> [u8; 8] {
    xxh3_64_with_seed(content, seed).to_le_bytes()
}

impl IndexFileFooter {
    fn encode(&self) -> Vec<u8> {
        let IndexFileCoverage { first, last } = self.coverage;
        let mut out = Vec::new();
        for number in [
            MAGIC,
            first.0,
            last.index.0,
            last.term.0,
            last.running_hash,
            last.attributes_hash,
            self.subjects,
            self.height,
            self.root.offset,
            self.root.length,
            self.filter_blocks,
        ] {
            out.put_u64_le(number);
        }
        out
    }

    /// Decodes the footer that begins at `offset`.
    fn decode(mut from: &[u8], offset: u64) -> Option<Self> {
        let mut next = || from.try_get_u64_le().ok();
        next().filter(|magic| *magic == MAGIC)?;
        let footer = Self {
            coverage: IndexFileCoverage {
                first: OperationIndex(next()?),
                last: OperationPosition {
                    index: OperationIndex(next()?),
                    term: Term(next()?),
                    running_hash: next()?,
                    attributes_hash: next()?,
                },
            },
            subjects: next()?,
            height: next().filter(|height| *height <= HEIGHT_MAX)?,
            root: IndexBlockExtent {
                offset: next()?,
                length: next()?,
            },
            filter_blocks: next().filter(|blocks| *blocks > 0)?,
        };
        let IndexFileCoverage { first, last } = footer.coverage;
        let is_valid = footer.filter_block(footer.filter_blocks)?.offset == offset
            && (OperationIndex(1)..=last.index).contains(&first);
        is_valid.then_some(footer)
    }

    fn filter_block(&self, number: u64) -> Option<IndexBlockExtent> {
        let length = bloom::BLOCK_BYTES as u64;
        let before = number.checked_mul(length + CHECKSUM_BYTES)?;
        let parts = [self.root.offset, self.root.length, CHECKSUM_BYTES];
        let offset = parts.into_iter().try_fold(before, u64::checked_add)?;
        Some(IndexBlockExtent { offset, length })
    }
}
