//! The list of chunks. Their names say which operations they hold, so a start opens none of them.

use std::collections::VecDeque;

use raftlog_chunk::{HEAD_BYTES_MAX, Head};
use raftlog_raft::ids::{MemberId, OperationIndex};
use raftlog_storage::{Disk, FileName, Op, OpenError, Outcome};
use replicate_log::ChunkRange;

use super::damaged::file_of;
use crate::log::durable_state::DurableState;

/// A chunk on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChunk {
    /// Its operations.
    pub range: ChunkRange,
    /// The length of its file; 0 if that is missing.
    pub bytes: u64,
}

/// Chunks without gaps or overlaps, the oldest first.
#[derive(Debug, Default)]
pub(in crate::log) struct Row {
    chunks: VecDeque<StoredChunk>,
    bytes: u64,
}

impl Row {
    /// Compares the files with the state, and removes those that a crash has left over.
    pub(super) fn open(
        disk: &mut dyn Disk,
        owner: MemberId,
        state: &DurableState,
    ) -> Result<Self, OpenError> {
        let sealed = state.before_segments().index;
        let mut row = Self::default();
        let mut reached = state.base.index;
        let mut left_over = Vec::new();
        for chunk in list(disk)? {
            let ChunkRange { first, last } = chunk.range;
            let was_dropped = last <= state.base.index;
            // A chunk is written only once the state with its predecessor is on disk.
            let is_unrecorded = first - 1 == sealed;
            let is_needless = state.sealed.is_some() && (was_dropped || is_unrecorded);
            // A chunk of another directory was put here by hand, and may be the last copy of its operations.
            if is_needless && head_of(disk, chunk.range).is_none_or(|head| head.owner == owner.get()) {
                left_over.push(chunk.range);
            } else if first > reached && last <= sealed {
                row.push_missing(reached, first - 1);
                row.push(chunk);
                reached = last;
            } else {
                return Err(OpenError::Identity(format!(
                    "{}/{} does not fit the other files, whose chunks end with operation {sealed}: put back all files of one directory \
                     from one time, or move this file away",
                    disk.directory(),
                    file_of(chunk.range)
                )));
            }
        }
        row.push_missing(reached, sealed);
        for chunk in left_over {
            disk.execute(&Op::Remove { file: file_of(chunk) })?;
        }
        Ok(row)
    }

    fn push_missing(&mut self, after: OperationIndex, last: OperationIndex) {
        if after < last {
            let range = ChunkRange {
                first: after + 1,
                last,
            };
            self.push(StoredChunk { range, bytes: 0 });
        }
    }

    pub(super) fn push(&mut self, chunk: StoredChunk) {
        let adjoins = |last: &StoredChunk| last.range.last + 1 == chunk.range.first;
        assert!(self.chunks.back().is_none_or(adjoins), "chunks leave no gap");
        self.bytes += chunk.bytes;
        self.chunks.push_back(chunk);
    }

    /// Notes the new length of a chunk that was replaced.
    pub(super) fn resize(&mut self, range: ChunkRange, bytes: u64) {
        if let Ok(at) = self.chunks.binary_search_by_key(&range, |chunk| chunk.range) {
            self.bytes = self.bytes - self.chunks[at].bytes + bytes;
            self.chunks[at].bytes = bytes;
        }
    }

    /// Takes the oldest chunk, unless it has an operation after `index`.
    pub(super) fn pop_through(&mut self, index: OperationIndex) -> Option<StoredChunk> {
        let chunk = self.chunks.pop_front_if(|chunk| chunk.range.last <= index)?;
        self.bytes -= chunk.bytes;
        Some(chunk)
    }

    /// The chunk with this operation.
    pub(in crate::log) fn find(&self, index: OperationIndex) -> Option<StoredChunk> {
        let at = self.chunks.partition_point(|chunk| chunk.range.last < index);
        self.chunks
            .get(at)
            .copied()
            .filter(|chunk| chunk.range.first <= index)
    }

    pub(in crate::log) fn iter(&self) -> impl Iterator<Item = StoredChunk> {
        self.chunks.iter().copied()
    }

    /// The chunks after this operation, and then the others.
    pub(super) fn in_turn_after(&self, index: OperationIndex) -> impl Iterator<Item = ChunkRange> {
        let at = self.chunks.partition_point(|chunk| chunk.range.last <= index);
        self.chunks
            .range(at..)
            .chain(self.chunks.range(..at))
            .map(|chunk| chunk.range)
    }

    pub(in crate::log) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The files of chunks, in order.
fn list(disk: &mut dyn Disk) -> Result<Vec<StoredChunk>, OpenError> {
    let files = match disk.execute(&Op::List)? {
        Outcome::Files(files) => files,
        other => unreachable!("expected files, not {other:?}"),
    };
    let mut chunks = Vec::new();
    for file in files {
        if let Some((first, last)) = FileName::parse_chunk(&file.name) {
            chunks.push(StoredChunk {
                range: ChunkRange { first, last },
                bytes: file.bytes,
            });
        }
    }
    chunks.sort_unstable_by_key(|chunk| chunk.range);
    Ok(chunks)
}

/// The head of a chunk, if it can be read.
pub(in crate::log) fn head_of(disk: &mut dyn Disk, chunk: ChunkRange) -> Option<Head> {
    let read = Op::Read {
        file: file_of(chunk),
        offset: 0,
        length: HEAD_BYTES_MAX,
    };
    let Ok(Outcome::Data(bytes)) = disk.execute(&read) else {
        return None;
    };
    Head::decode(&bytes).ok()
}
