//! Entries that have left memory and are read back from disk for the feed.

use raftlog_raft::entry::Entry;
use raftlog_raft::ids::{LogIndex, OperationIndex};

use super::{BATCH_BYTES_MAX, Step};

#[derive(Debug, Default)]
pub(super) struct ReadBack {
    is_reading: bool,
    /// Entries that were read and not used yet.
    entries: Vec<Entry>,
}

impl ReadBack {
    /// Starts a read, unless a read is pending.
    pub(super) fn request(&mut self, first: LogIndex, last: LogIndex) -> Option<Step> {
        if self.is_reading {
            return None;
        }
        self.is_reading = true;
        Some(Step::Read(first, last, BATCH_BYTES_MAX))
    }

    /// Ends the pending read. With `keeps_earlier`, the entries of earlier reads stay: two places may have to be compared, and if the second
    /// displaced the first, both would be read again and again.
    pub(super) fn finish(&mut self, entries: Vec<Entry>, keeps_earlier: bool) {
        self.is_reading = false;
        if !keeps_earlier {
            self.entries.clear();
        }
        self.entries.extend(entries);
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    pub(super) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.log_index == index)
    }

    /// The entry with that operation, which is after the entry `after` and at most `through`. The error is the entry to read next: a
    /// bisection by the entries that were read so far.
    pub(super) fn search(
        &self,
        operation: OperationIndex,
        mut after: LogIndex,
        mut through: LogIndex,
    ) -> Result<&Entry, LogIndex> {
        for entry in &self.entries {
            if entry.operation_index < operation {
                after = after.max(entry.log_index);
            } else if entry.operation_index - entry.operation_count() < operation {
                return Ok(entry);
            } else {
                through = through.min(entry.log_index - 1);
            }
        }
        Err(after + through.since(after).div_ceil(2))
    }

    /// Removes all entries, and returns them if they begin with this entry.
    pub(super) fn take_from(&mut self, first: LogIndex) -> Option<Vec<Entry>> {
        let entries = std::mem::take(&mut self.entries);
        let begins_there = entries.first().is_some_and(|entry| entry.log_index == first);
        begins_there.then_some(entries)
    }
}
