//! A *chunk* holds consecutive operations, compressed. A replicator keeps its history in chunks, and an archive has them in its segments.
//!
//! A chunk is a header, a table and blocks. The header has the CRC of each page of the table, and a page has the CRC of each of its blocks.
//! So three short reads find and check any operation, and no part of another chunk passes. Numbers are little-endian. A *position* is
//! `index u64, term u64, running_hash u64, attributes_hash u64`.
//!
//! | part | bytes | |
//! | --- | --- | --- |
//! | [`ChunkHeader`] | 8 + 8 | `rlchunk1`, or `rlchunk2` if it has holes; the owner |
//! | | 32 + 32 | the positions before the first operation and of the last |
//! | | 4 + 2 | length of the chunk; number of blocks |
//! | | 8 + 4 for each page | its first index; its CRC-32 |
//! | | 4 | CRC-32 of all fields above |
//! | each [`ChunkBlockIndexPage`], for 32 blocks | 32 + 4 | the position before its first block; the offset of that block |
//! | | 4 + 4 + 4 + 32 for each block | stored length; expanded length; CRC-32 of the stored bytes; position of its last operation |
//! | each [`ChunkBlock`] | | a zstd frame, or plain [records](record) if both lengths are equal |
//! | cutoffs, in `rlchunk2` | the rest | the cutoffs that its holes obey, as JSON; their CRC-32, which continues that of the header |
//!
//! The hashes of single operations are computed when a block is read, because hashes do not compress.
//!
//! A chunk with [`ChunkLayout::ShortBlocks`] is `rlchunk3`, or `rlchunk4` if it has holes. Its frames need its zstd dictionary, and it differs
//! in these parts:
//!
//! | part | bytes | |
//! | --- | --- | --- |
//! | header | 4 + 4, in place of 2 | number of blocks; length of the dictionary |
//! | | 8 + 4 + 2 for each page | its first index; its CRC-32; its length |
//! | | before the CRC | the dictionary |
//! | each page | about 26 for each block | both lengths as varints; the CRC-32; the differences of index and term to the previous position, as varints; both hashes |

mod block;
mod builder;
mod compression;
mod corruption;
pub mod record;
mod rewriting;
mod selection;
mod span;
mod table;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use raftlog_replicate_log::LogOperation;

pub use block::{BlockOperationIter, ChunkBlock};
pub use builder::{ChunkBuilder, ChunkLayout};
pub use compression::ChunkDictionary;
pub use corruption::ChunkCorruption;
pub use rewriting::{ChunkExpiryOutcome, expire, merge, rewrite};
pub use selection::{ChunkSelection, SelectedBlocks};
pub use table::{
    CHUNK_BYTES_MAX, ChunkBlockIndexPage, ChunkHeader, HEADER_BYTES_MAX, REWRITTEN_BYTES_MAX, verify,
};

/// Reads the chunk with which `bytes` begin. [`ChunkHeader::bytes`] says where it ends.
pub fn decode(bytes: &Bytes) -> Result<(ChunkHeader, Vec<LogOperation>), ChunkCorruption> {
    let (head, blocks) = verify(bytes)?;
    let mut operations = Vec::new();
    for block in blocks {
        for operation in block.decompress(bytes.slice(block.extent()), &head.dictionary)? {
            operations.push(operation?);
        }
    }
    Ok((head, operations))
}
