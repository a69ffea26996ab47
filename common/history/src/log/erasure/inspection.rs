//! The part of an audit that takes CPU time.

use bytes::Bytes;
use raftlog_model::ids::MemberId;
use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::erasure::{ErasureMask, ErasureSelection};

use crate::log::chunks::{ChunkFileError, ChunkFingerprint, check_head};

/// The result of [`inspect`].
#[derive(Debug)]
pub(in crate::log) struct InspectedChunk {
    /// The chunk's `$erase` operations. They were applied to the chunk itself when it was sealed.
    pub(super) erasures: Vec<ErasureSelection>,
    /// The chunk's new bytes, unless the mask was already applied to it.
    pub(super) rewritten: Option<Bytes>,
    /// The file with the mask applied.
    pub(super) file: ChunkFingerprint,
    /// Only a chunk with tombstones or holes can have had an earlier file.
    pub(super) may_be_rewritten: bool,
}

/// Finds the erasures in a chunk, and applies those of the mask.
pub(in crate::log) fn inspect(
    chunk: ChunkRange,
    owner: MemberId,
    bytes: &Bytes,
    mask: &ErasureMask,
) -> Result<InspectedChunk, ChunkFileError> {
    let (head, blocks) = raftlog_chunk::verify(bytes)?;
    check_head(&head, owner, chunk)?;
    let mut erasures = Vec::new();
    let mut has_tombstones = false;
    let mut has_erased_data = false;
    for block in blocks {
        let mut operations = block
            .decompress(bytes.slice(block.extent()), &head.dictionary)?
            .collect::<Result<Vec<_>, _>>()?;
        has_erased_data |= mask.apply(&mut operations);
        has_tombstones |= operations.iter().any(|operation| operation.is_erased);
        erasures.extend(operations.iter().filter_map(ErasureSelection::of));
    }
    let rewritten = if has_erased_data {
        raftlog_chunk::rewrite(bytes, mask)?
    } else {
        None
    };
    let file = ChunkFingerprint::of_intact(rewritten.as_ref().unwrap_or(bytes));
    Ok(InspectedChunk {
        erasures,
        rewritten,
        file,
        may_be_rewritten: has_tombstones || !head.cutoffs.is_empty(),
    })
}
