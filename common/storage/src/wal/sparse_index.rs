//! A sparse index of the positions of records. A record is a Raft entry in a node's log, and an operation in a replicator's log. In this
//! file, an *entry* is always an [`SparseIndexEntry`].
//!
//! The index tells the segment of a record, whose [map](super::maps) leads to the record itself. Only without that map does a read depend
//! on the distance between entries. A segment has no map if version 0.2.0 wrote it, or if its map was not stored or is corrupt, until the
//! verification has built one.

/// The position of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalBatchPosition {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    /// The sequence of the batch.
    pub(crate) sequence: u64,
}

/// The records from `first` up to, but not including, the `first` of the next entry are found by reading from `at` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SparseIndexEntry {
    pub(crate) first: u64,
    pub(crate) at: WalBatchPosition,
    /// The entry follows a truncation, or is the first of a segment. It must not be joined with the previous entry.
    pub(crate) is_separate: bool,
}

/// The sparse index. Its entries ascend both in the log and in the files.
#[derive(Debug)]
pub(crate) struct SparseIndex {
    entries: Vec<SparseIndexEntry>,
    stride_bytes: u64,
    entries_max: usize,
    /// The size of the batches since the last entry.
    bytes_since_entry: u64,
    /// The next record needs its own entry, because it follows a truncation.
    entry_is_due: bool,
}

/// An entry has 40 bytes, so this is 640 KiB. Every checkpoint has them all.
const ENTRIES_MAX: usize = 1 << 14;

impl SparseIndex {
    pub(crate) fn new(stride_bytes: u64) -> Self {
        Self::bounded(stride_bytes, ENTRIES_MAX)
    }

    /// Continues the result of [`SparseIndex::through`].
    pub(crate) fn resumed(stride_bytes: u64, entries: Vec<SparseIndexEntry>) -> Self {
        Self {
            entries,
            ..Self::new(stride_bytes)
        }
    }

    /// The interval, and the entries for the records up to `index`.
    pub(crate) fn through(&self, index: u64) -> (u64, &[SparseIndexEntry]) {
        let count = self.entries.partition_point(|entry| entry.first <= index);
        (self.stride_bytes, self.entries.split_at(count).0)
    }

    fn bounded(stride_bytes: u64, entries_max: usize) -> Self {
        Self {
            entries: Vec::new(),
            stride_bytes,
            entries_max,
            bytes_since_entry: 0,
            entry_is_due: true,
        }
    }

    /// A batch of this size begins. Calls for its items follow.
    pub(crate) fn batch(&mut self, bytes: usize) {
        self.bytes_since_entry = self.bytes_since_entry.saturating_add(bytes as u64);
    }

    /// Adds a record in the batch at `at`. The first record of a segment gets its own entry, because earlier segments
    /// may be dropped.
    pub(crate) fn record(&mut self, index: u64, at: WalBatchPosition) {
        self.entry_is_due |= self
            .entries
            .last()
            .is_none_or(|last| last.at.segment < at.segment);
        if !self.entry_is_due && self.bytes_since_entry < self.stride_bytes {
            return;
        }
        // A batch is read as a whole, so a single entry is enough for it.
        if self
            .entries
            .last()
            .is_none_or(|last| last.at.sequence < at.sequence)
        {
            self.entries.push(SparseIndexEntry {
                first: index,
                at,
                is_separate: self.entry_is_due,
            });
        }
        self.bytes_since_entry = 0;
        self.entry_is_due = false;
        if self.entries.len() > self.entries_max {
            self.thin();
        }
    }

    /// Records from `from` on are truncated.
    pub(crate) fn truncate(&mut self, from: u64) {
        let keep = self.entries.partition_point(|entry| entry.first < from);
        self.entries.truncate(keep);
        self.entry_is_due = true;
    }

    /// All segments before this segment are dropped.
    pub(crate) fn drop_before(&mut self, segment: u64) {
        let gone = self.entries.partition_point(|entry| entry.at.segment < segment);
        self.entries.drain(..gone);
    }

    /// The position from which to read to find a record.
    pub(crate) fn find(&self, index: u64) -> Option<WalBatchPosition> {
        self.find_first(index).map(|(_, at)| at)
    }

    /// The position from which to read to find a record, and the first record at that position. The two belong together, so the size of
    /// the log from there on can be divided by the number of its records.
    pub(crate) fn find_first(&self, index: u64) -> Option<(u64, WalBatchPosition)> {
        let after = self.entries.partition_point(|entry| entry.first <= index);
        let entry = self.entries.get(after.checked_sub(1)?)?;
        Some((entry.first, entry.at))
    }

    /// The end of the index entry for `index`: the first index that belongs to another entry, or `u64::MAX` for the last entry.
    pub(crate) fn bound(&self, index: u64) -> u64 {
        let after = self.entries.partition_point(|entry| entry.first <= index);
        self.entries.get(after).map_or(u64::MAX, |entry| entry.first)
    }

    /// The first index whose last version is in a later segment than this. A read by the segment's map has to stop there, because the map
    /// may still list records that were truncated and then written again in a later segment.
    pub(crate) fn bound_of_segment(&self, segment: u64) -> u64 {
        let after = self.entries.partition_point(|entry| entry.at.segment <= segment);
        self.entries.get(after).map_or(u64::MAX, |entry| entry.first)
    }

    /// Doubles the interval, and joins every second entry with the previous entry where possible.
    fn thin(&mut self) {
        self.stride_bytes = self.stride_bytes.saturating_mul(2);
        let mut number = 0_usize;
        self.entries.retain(|entry| {
            number += 1;
            entry.is_separate || number % 2 == 1
        });
        // If no entries can be joined, the limit grows. Truncations only come with elections, so their number is far
        // lower than that of batches.
        self.entries_max = self.entries_max.max(self.entries.len().saturating_mul(2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(sequence: u64) -> WalBatchPosition {
        WalBatchPosition {
            segment: 1,
            offset: sequence * 512,
            sequence,
        }
    }

    fn with_batches(sparse_index: &mut SparseIndex, batches: impl IntoIterator<Item = (u64, u64)>) {
        for (sequence, index) in batches {
            sparse_index.batch(512);
            sparse_index.record(index, at(sequence));
        }
    }

    #[test]
    fn records_are_found_at_or_before_their_batch() {
        let mut sparse_index = SparseIndex::new(1024);
        with_batches(&mut sparse_index, (1..=10).map(|n| (n, n)));
        for index in 1..=10 {
            let found = sparse_index.find(index).unwrap().sequence;
            assert!(found <= index && index - found < 2, "{index} at {found}");
        }
        assert_eq!(sparse_index.find(0), None);
    }

    #[test]
    fn truncation_ends_the_previous_entry() {
        let mut sparse_index = SparseIndex::new(1 << 20);
        with_batches(&mut sparse_index, [(1, 1), (2, 2), (3, 3)]);
        sparse_index.truncate(2);
        with_batches(&mut sparse_index, [(4, 2), (5, 3)]);
        assert_eq!(
            (sparse_index.find(1).unwrap().sequence, sparse_index.bound(1)),
            (1, 2)
        );
        assert_eq!(
            (sparse_index.find(3).unwrap().sequence, sparse_index.bound(3)),
            (4, u64::MAX)
        );
    }

    #[test]
    fn remaining_records_are_found_after_segments_are_dropped() {
        let mut sparse_index = SparseIndex::bounded(1 << 20, 2);
        for (segment, index) in [(1, 1), (1, 2), (2, 3), (2, 4), (3, 5)] {
            sparse_index.batch(512);
            let at = WalBatchPosition { segment, ..at(index) };
            sparse_index.record(index, at);
        }
        for (first, index, sequence) in [(2, 3, Some(3)), (2, 4, Some(3)), (3, 4, None), (3, 5, Some(5))] {
            sparse_index.drop_before(first);
            assert_eq!(
                sparse_index.find(index).map(|at| at.sequence),
                sequence,
                "record {index}"
            );
        }
    }

    #[test]
    fn size_is_limited_and_truncations_are_kept() {
        let mut sparse_index = SparseIndex::bounded(512, 8);
        with_batches(&mut sparse_index, (1..=500).map(|n| (n, n)));
        sparse_index.truncate(301);
        with_batches(&mut sparse_index, (501..=1000).map(|n| (n, n - 200)));
        assert!(sparse_index.entries.len() <= 16, "{}", sparse_index.entries.len());
        for index in 1..=800 {
            let found = sparse_index.find(index).unwrap().sequence;
            let batch = if index <= 300 { index } else { index + 200 };
            assert!(
                found <= batch,
                "{index} is in batch {batch}, not at or after {found}"
            );
            assert!(index > 300 || sparse_index.bound(index) <= 301);
        }
    }
}
