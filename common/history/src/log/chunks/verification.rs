//! The walk of one scrub, which checks every byte of the chunks. It goes from the newest to the oldest, because the state vouches for the
//! end of the newest chunk, and each chunk for the end of its predecessor.

use raftlog_chunk::ChunkHeader;
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::OperationPosition;

use super::catalog::{ChunkCatalog, StoredChunk};
use super::damaged::{ChunkFileError, check_whole};
use crate::log::durable_state::SealedHistoryState;

/// The bookmark moves after this many bytes. So each start checks all of a shorter history.
const BOOKMARK_BYTES: u64 = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct ChunkVerificationProgress {
    /// The chunks up to here are not checked yet.
    through: OperationIndex,
    /// The position at `through`, unless the chunk after it is damaged.
    expected: Option<OperationPosition>,
    pub(super) unverified_bytes: u64,
    /// See [`SealedHistoryState::unverified`].
    pub(super) bookmark: OperationPosition,
    bytes_since_bookmark: u64,
    /// The walk has begun at the bookmark of an earlier process, and leaves out the newer chunks.
    pub(super) is_resumed: bool,
}

impl ChunkVerificationProgress {
    pub(super) fn new(sealed: SealedHistoryState, row: &ChunkCatalog) -> Self {
        let is_resumed = row.find(sealed.unverified.index).is_some();
        let start = if is_resumed {
            sealed.unverified
        } else {
            sealed.last
        };
        let unverified = row.iter().filter(|chunk| chunk.range.first <= start.index);
        Self {
            through: start.index,
            expected: Some(start),
            unverified_bytes: unverified.map(|chunk| chunk.bytes).sum(),
            bookmark: sealed.unverified,
            bytes_since_bookmark: 0,
            is_resumed,
        }
    }

    /// The chunk to check next.
    pub(super) fn next(&mut self, row: &ChunkCatalog) -> Option<StoredChunk> {
        let next = row.find(self.through);
        if next.is_none() {
            *self = Self::default();
        }
        next
    }

    /// Takes the contents of the chunk that [`ChunkVerificationProgress::next`] has returned.
    pub(super) fn check(
        &mut self,
        owner: MemberId,
        chunk: StoredChunk,
        bytes: Result<bytes::Bytes, ChunkFileError>,
    ) -> Result<ChunkHeader, ChunkFileError> {
        let expected = self.expected.take();
        self.through = chunk.range.first - 1;
        // An erasure may have made the chunk longer.
        self.unverified_bytes = self.unverified_bytes.saturating_sub(chunk.bytes);
        let head = check_whole(&bytes?, owner, chunk.range)?;
        // The chunk ends later if it was merged with one that is checked.
        if expected.is_some_and(|expected| expected.index == head.last.index && expected != head.last) {
            return Err(ChunkFileError::DivergedHistory);
        }
        self.expected = Some(head.before);
        self.bytes_since_bookmark += chunk.bytes;
        if self.bytes_since_bookmark >= BOOKMARK_BYTES {
            self.bytes_since_bookmark = 0;
            self.bookmark = head.before;
        }
        Ok(head)
    }
}
