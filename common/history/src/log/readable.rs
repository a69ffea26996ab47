//! A snapshot of all that a reader needs to read chunks by itself, beside the core.
//!
//! Such a reader judges nothing. If a file is not as the snapshot says, it asks the core, which reads again and reports the damage.

use std::sync::Arc;

use raftlog_chunk::ChunkHeader;
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::erasure::ErasureMask;
use raftlog_replicate_log::{ChunkRange, LogOperation};

use super::ReplicatorLog;
use super::chunks::{ChunkCatalog, CurrentChunkFiles, check_head};

/// The chunks that can be read at one moment.
///
/// An erasure leaves the mask once its chunks are replaced. So the disk must not report a file as replaced or removed while a reader
/// still has it open.
#[derive(Debug, Clone)]
pub struct ReadableChunks {
    owner: MemberId,
    catalog: ChunkCatalog,
    files: CurrentChunkFiles,
    mask: Arc<ErasureMask>,
    dropped: OperationIndex,
    damaged: Option<ChunkRange>,
}

impl ReplicatorLog {
    /// `None` while only the core may read chunks, because files may be from before an erasure.
    pub fn readable_chunks(&self) -> Option<ReadableChunks> {
        let is_trusted = self.erasures.audit.is_none() && self.chunks.manifest.is_complete();
        is_trusted.then(|| ReadableChunks {
            owner: self.chunks.owner,
            catalog: self.chunks.catalog().clone(),
            files: self.chunks.manifest.files.clone(),
            mask: Arc::clone(self.erasures.pending.mask()),
            dropped: self.dropped(),
            damaged: self.chunks.damaged_range(),
        })
    }
}

impl ReadableChunks {
    /// The chunk with this operation, unless the core has to be asked for it.
    pub fn find(&self, index: OperationIndex) -> Option<ChunkRange> {
        let chunk = self.catalog.find(index)?.range;
        (index > self.dropped && !self.may_be_damaged(chunk)).then_some(chunk)
    }

    /// Whether the chunk lies between the oldest damaged chunk and the newest.
    pub fn may_be_damaged(&self, chunk: ChunkRange) -> bool {
        self.damaged.is_some_and(|damaged| damaged.covers(chunk))
    }

    /// Whether this is the head of the chunk's current file.
    pub fn is_current(&self, chunk: ChunkRange, head: &ChunkHeader) -> bool {
        check_head(head, self.owner, chunk).is_ok() && self.files.check(head).is_ok()
    }

    /// Every operation has to pass here before it leaves the reader, in a read that begins at `first`.
    pub fn mask(&self, first: OperationIndex, operations: &mut [LogOperation]) {
        if let Some(operation) = operations.first_mut() {
            operation.trim_hole_before(first);
        }
        self.mask.apply(operations);
    }
}

/// It takes constant time, and so may tell snapshots apart that have the same contents.
impl PartialEq for ReadableChunks {
    fn eq(&self, other: &Self) -> bool {
        self.catalog.is_clone_of(&other.catalog)
            && self.files.is_clone_of(&other.files)
            && Arc::ptr_eq(&self.mask, &other.mask)
            && (self.dropped, self.damaged) == (other.dropped, other.damaged)
    }
}
