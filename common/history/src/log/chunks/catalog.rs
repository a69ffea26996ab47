//! The list of chunks. Their names say which operations they hold, so a start opens none of them.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use raftlog_chunk::{ChunkHeader, HEADER_BYTES_MAX, REWRITTEN_BYTES_MAX};
use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_storage::{
    DataFileName, DiskBackend, DiskError, DiskIoOp, DiskOpOutcome, FileInfo, StorageOpenError,
};

use super::damaged::{check_whole, file_of};
use super::data_of;
use crate::log::durable_state::ReplicatorDurableState;

/// A chunk on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChunk {
    /// Its operations.
    pub range: ChunkRange,
    /// The length of its file; 0 if that is missing.
    pub bytes: u64,
}

/// Chunks without gaps or overlaps, the oldest first. A clone is cheap, and does not see later changes.
#[derive(Debug, Clone, Default)]
pub(in crate::log) struct ChunkCatalog {
    chunks: Arc<VecDeque<StoredChunk>>,
    bytes: u64,
}

impl ChunkCatalog {
    /// Compares the files with the state, and removes those that a crash has left over. Also returns the cutoffs of the merged chunks
    /// among them.
    pub(super) fn open(
        disk: &mut dyn DiskBackend,
        owner: MemberId,
        state: &ReplicatorDurableState,
    ) -> Result<(Self, ExpiryCutoffs), StorageOpenError> {
        let sealed = state.before_segments().index;
        let mut row = Self::default();
        let mut reached = state.base.index;
        let mut left_over = Vec::new();
        let mut files = chunks_among(list_files(disk)?);
        let mut cutoffs = ExpiryCutoffs::new();
        for merged in covering_chunks(&files) {
            if let Some(head) = check_merged(disk, owner, state, &files, merged) {
                cutoffs.merge(&head.cutoffs);
                let covered = files.extract_if(.., |file| {
                    *file != merged
                        && merged.range.covers(file.range)
                        && head_of(disk, file.range).is_none_or(|head| head.owner == owner.get())
                });
                left_over.extend(covered.map(|file| file.range));
            }
        }
        for chunk in files {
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
                // Of two files that overlap, the first may be the one from another directory.
                let is_foreign = |previous: &StoredChunk| {
                    first <= reached
                        && head_of(disk, previous.range).is_some_and(|head| head.owner != owner.get())
                };
                let misfit = row.chunks.back().copied().filter(is_foreign).unwrap_or(chunk);
                return Err(StorageOpenError::Identity(format!(
                    "{}/{} does not fit the other files, whose chunks end with operation {sealed}: put back all files of one directory \
                     from one time, or move this file away",
                    disk.directory(),
                    file_of(misfit.range)
                )));
            }
        }
        row.push_missing(reached, sealed);
        for chunk in left_over {
            disk.execute(&DiskIoOp::Remove { file: file_of(chunk) })?;
        }
        Ok((row, cutoffs))
    }

    fn chunks_mut(&mut self) -> &mut VecDeque<StoredChunk> {
        Arc::make_mut(&mut self.chunks)
    }

    /// Whether this is a clone of the other, and neither has changed since.
    pub(in crate::log) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks)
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
        self.chunks_mut().push_back(chunk);
    }

    /// Notes the new length of a chunk that was replaced.
    pub(super) fn resize(&mut self, range: ChunkRange, bytes: u64) {
        if let Ok(at) = self.chunks.binary_search_by_key(&range, |chunk| chunk.range) {
            self.bytes = self.bytes - self.chunks[at].bytes + bytes;
            self.chunks_mut()[at].bytes = bytes;
        }
    }

    /// Puts a new file in place of the chunks that it covers. Returns those whose files have other names.
    pub(super) fn replace(&mut self, file: StoredChunk) -> Vec<ChunkRange> {
        let covered = self.overlapping(file.range);
        if covered.len() < 2 {
            self.resize(file.range, file.bytes);
            return Vec::new();
        }
        let old: Vec<_> = self.chunks_mut().drain(covered.clone()).collect();
        self.bytes -= old.iter().map(|chunk| chunk.bytes).sum::<u64>();
        self.bytes += file.bytes;
        self.chunks_mut().insert(covered.start, file);
        old.iter().map(|chunk| chunk.range).collect()
    }

    /// The chunks that have any of these operations.
    pub(in crate::log) fn overlapping_chunks(&self, range: ChunkRange) -> impl Iterator<Item = ChunkRange> {
        self.chunks
            .range(self.overlapping(range))
            .map(|chunk| chunk.range)
    }

    /// The number of chunks whose last operation is in this range.
    pub(in crate::log) fn count_ending_in(&self, range: ChunkRange) -> usize {
        let end = self
            .chunks
            .partition_point(|chunk| chunk.range.last <= range.last);
        end - self.overlapping(range).start
    }

    /// The positions of the chunks that have any of these operations.
    fn overlapping(&self, range: ChunkRange) -> Range<usize> {
        let start = self
            .chunks
            .partition_point(|chunk| chunk.range.last < range.first);
        let end = self
            .chunks
            .partition_point(|chunk| chunk.range.first <= range.last);
        start..end
    }

    /// The chunks with these operations; none unless the catalog has them all.
    pub(super) fn covering(&self, range: ChunkRange) -> Vec<ChunkRange> {
        if self.find(range.first).is_none() || self.find(range.last).is_none() {
            return Vec::new();
        }
        self.overlapping_chunks(range).collect()
    }

    /// Replaces the missing chunks that [cover](Self::covering) a file by that file and the gaps beside it. Returns these parts.
    pub(super) fn insert_among_missing(&mut self, file: StoredChunk) -> Vec<ChunkRange> {
        let replaced = self.overlapping(file.range);
        let mut parts = Self::default();
        parts.push_missing(self.chunks[replaced.start].range.first - 1, file.range.first - 1);
        parts.push(file);
        parts.push_missing(file.range.last, self.chunks[replaced.end - 1].range.last);
        self.bytes -= self
            .chunks_mut()
            .drain(replaced.clone())
            .map(|chunk| chunk.bytes)
            .sum::<u64>();
        self.bytes += file.bytes;
        for (offset, part) in parts.iter().enumerate() {
            self.chunks_mut().insert(replaced.start + offset, part);
        }
        parts.iter().map(|part| part.range).collect()
    }

    pub(in crate::log) fn contains(&self, chunk: ChunkRange) -> bool {
        self.find(chunk.first).is_some_and(|found| found.range == chunk)
    }

    /// Takes the oldest chunk, unless it has an operation after `index`.
    pub(super) fn pop_through(&mut self, index: OperationIndex) -> Option<StoredChunk> {
        let chunk = *self.chunks.front().filter(|chunk| chunk.range.last <= index)?;
        self.chunks_mut().pop_front();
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
    pub(super) fn round_robin_after(&self, index: OperationIndex) -> impl Iterator<Item = ChunkRange> {
        let at = self.chunks.partition_point(|chunk| chunk.range.last <= index);
        self.chunks
            .range(at..)
            .chain(self.chunks.range(..at))
            .map(|chunk| chunk.range)
    }

    /// The size of the chunks that have an operation after this index.
    pub(in crate::log) fn bytes_beyond(&self, index: OperationIndex) -> u64 {
        let beyond = self
            .chunks
            .iter()
            .rev()
            .take_while(|chunk| chunk.range.last > index);
        beyond.map(|chunk| chunk.bytes).sum()
    }

    pub(in crate::log) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The files that cover others, and that no other covers.
fn covering_chunks(files: &[StoredChunk]) -> Vec<StoredChunk> {
    let mut outermost = files.to_vec();
    outermost.sort_unstable_by_key(|file| (file.range.first, Reverse(file.range.last)));
    let mut covering = Vec::new();
    outermost.dedup_by(|later, earlier| {
        let is_covered = earlier.range.covers(later.range);
        covering.extend(is_covered.then_some(*earlier));
        is_covered
    });
    covering.dedup();
    covering
}

/// The head of a file that may replace those that it covers: expiry has written it, it is intact, and the history continues from its end.
fn check_merged(
    disk: &mut dyn DiskBackend,
    owner: MemberId,
    state: &ReplicatorDurableState,
    files: &[StoredChunk],
    merged: StoredChunk,
) -> Option<ChunkHeader> {
    let read = DiskIoOp::Read {
        file: file_of(merged.range),
        offset: 0,
        length: usize::try_from(merged.bytes).ok()?.min(REWRITTEN_BYTES_MAX),
    };
    let bytes = data_of(disk.execute(&read)).ok()?;
    let head = check_whole(&bytes, owner, merged.range).ok()?;
    let last = merged.range.last;
    let neighbours = files
        .iter()
        .filter(|file| **file != merged && (file.range.last == last || file.range.first - 1 == last));
    let mut heads = neighbours.filter_map(|file| head_of(disk, file.range));
    let is_continued = state.before_segments() == head.last
        || heads.any(|other| [other.before, other.last].contains(&head.last));
    (is_continued && !head.cutoffs.is_empty()).then_some(head)
}

pub(super) fn list_files(disk: &mut dyn DiskBackend) -> Result<Vec<FileInfo>, DiskError> {
    match disk.execute(&DiskIoOp::List)? {
        DiskOpOutcome::Files(files) => Ok(files),
        other => unreachable!("expected files, not {other:?}"),
    }
}

/// The files of chunks, in order.
pub(super) fn chunks_among(files: Vec<FileInfo>) -> Vec<StoredChunk> {
    let mut chunks = Vec::new();
    for file in files {
        if let Some((first, last)) = DataFileName::parse_chunk(&file.name) {
            chunks.push(StoredChunk {
                range: ChunkRange { first, last },
                bytes: file.bytes,
            });
        }
    }
    chunks.sort_unstable_by_key(|chunk| chunk.range);
    chunks
}

/// The head of a chunk, if it can be read.
pub(in crate::log) fn head_of(disk: &mut dyn DiskBackend, chunk: ChunkRange) -> Option<ChunkHeader> {
    let read = DiskIoOp::Read {
        file: file_of(chunk),
        offset: 0,
        length: HEADER_BYTES_MAX,
    };
    let Ok(DiskOpOutcome::Data(bytes)) = disk.execute(&read) else {
        return None;
    };
    ChunkHeader::decode(&bytes).ok()
}
