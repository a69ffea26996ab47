//! The approximate size on disk of the log between two of its entries. It decides when a snapshot is due and when the log has reached
//! its limit. It is accurate enough for both to note the running total only every so many bytes. Such a note is a *mark*, and the distance
//! between two marks is the *stride*.
//!
//! The size is the weight of the entries plus the overhead of the batches that they are written in. When small operations are written
//! one by one, the overhead is the larger part.

use std::collections::VecDeque;

use raftlog_application::entry::{LogEntry, Payload};
use raftlog_model::ids::LogIndex;

/// Sums of entry weights and batch overhead, accurate to one stride. Truncated entries no longer count, although they stay on disk
/// until their segment is removed: they are few, because each truncation takes an election.
#[derive(Debug)]
pub(super) struct LogSizeEstimator {
    /// Bytes between two marks.
    stride: u64,
    /// Sums up to and including an entry. The first mark is the base of the log.
    marks: VecDeque<(LogIndex, u64)>,
    total: u64,
    /// Batch overhead included in the total.
    overhead: u64,
    last_checkpoint: LastConsumerCheckpoint,
}

/// The last checkpoint of consumers that the log holds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LastConsumerCheckpoint {
    /// No later entry is a checkpoint. 0 if the log holds none.
    pub(super) index: LogIndex,
    /// Its weight; 0 if that is unknown after a truncation.
    pub(super) bytes: u64,
}

impl LogSizeEstimator {
    /// The size of an empty log whose first entry follows `base`.
    pub(super) fn new(base: LogIndex, stride: u64) -> Self {
        Self {
            stride: stride.max(1),
            marks: VecDeque::from([(base, 0)]),
            total: 0,
            overhead: 0,
            last_checkpoint: LastConsumerCheckpoint::default(),
        }
    }

    pub(super) fn push(&mut self, entry: &LogEntry) {
        let index = entry.log_index;
        let bytes = entry.weight() as u64;
        self.total += bytes;
        match entry.payload {
            Payload::ConsumerCheckpoint(_) => self.last_checkpoint = LastConsumerCheckpoint { index, bytes },
            Payload::Noop
            | Payload::Operation(_)
            | Payload::Submission(_)
            | Payload::Configuration(_)
            | Payload::SessionOpened
            | Payload::ExecutionProgress { .. }
            | Payload::Parking { .. }
            | Payload::Recovered { .. }
            | Payload::ArchiverCall(_)
            | Payload::FeatureLevel(_) => {}
        }
        let marked = self.marks.back().map_or(0, |(_, total)| *total);
        if self.total >= marked + self.stride {
            self.marks.push_back((entry.log_index, self.total));
        }
    }

    /// Takes the number of bytes besides entries that were written since the log was opened.
    pub(super) fn set_overhead(&mut self, bytes: u64) {
        self.total += bytes.saturating_sub(self.overhead);
        self.overhead = self.overhead.max(bytes);
    }

    /// Scales the size up to that of the batches found on disk when the log was opened.
    pub(super) fn scale_to(&mut self, bytes: u64) {
        let first = self.through(LogIndex(0));
        let weight = self.total - first;
        if bytes <= weight || weight == 0 {
            return;
        }
        let scaled = |total: u64| {
            let part = u128::from(total - first) * u128::from(bytes) / u128::from(weight);
            first + u64::try_from(part).expect("a part of the log is no larger than the log")
        };
        for (_, total) in &mut self.marks {
            *total = scaled(*total);
        }
        self.total = first + bytes;
    }

    /// Entries from that index on were truncated.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        if self.last_checkpoint.index >= from {
            self.last_checkpoint = LastConsumerCheckpoint {
                index: from.saturating_sub(1),
                bytes: 0,
            };
        }
        let mut truncated = false;
        while self.marks.len() > 1 && self.marks.pop_back_if(|(index, _)| *index >= from).is_some() {
            truncated = true;
        }
        if truncated {
            self.total = self.through(LogIndex::MAX);
        }
    }

    /// The log was replaced by a snapshot up to `base`, and is empty.
    pub(super) fn reset(&mut self, base: LogIndex) {
        self.marks = VecDeque::from([(base, self.total)]);
        self.last_checkpoint = LastConsumerCheckpoint::default();
    }

    /// Entries up to and including `base` were compacted.
    pub(super) fn compact(&mut self, base: LogIndex) {
        while self.marks.get(1).is_some_and(|(index, _)| *index <= base) {
            self.marks.pop_front();
        }
        if self.last_checkpoint.index <= base {
            self.last_checkpoint = LastConsumerCheckpoint::default();
        }
    }

    pub(super) fn last_checkpoint(&self) -> LastConsumerCheckpoint {
        self.last_checkpoint
    }

    /// The running total up to and including that entry. It may be up to one stride too low.
    fn through(&self, index: LogIndex) -> u64 {
        let beyond = self.marks.partition_point(|(mark, _)| *mark <= index);
        let before = beyond.checked_sub(1).and_then(|at| self.marks.get(at));
        before.or(self.marks.front()).map_or(0, |(_, total)| *total)
    }

    /// The size of the entries after the first index, up to and including the second.
    pub(super) fn between(&self, after: LogIndex, through: LogIndex) -> u64 {
        self.through(through).saturating_sub(self.through(after))
    }

    /// The size of the whole log.
    pub(super) fn total(&self) -> u64 {
        self.total - self.through(LogIndex(0))
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{OperationIndex, Term};

    use super::*;

    fn entry(log_index: LogIndex) -> LogEntry {
        LogEntry {
            log_index,
            term: Term(1),
            operation_index: OperationIndex(0),
            running_hash: 0,
            payload: Payload::Noop,
        }
    }

    #[test]
    fn size_follows_append_compact_truncate_and_reset() {
        let weight = entry(LogIndex(1)).weight() as u64;
        let mut size = LogSizeEstimator::new(LogIndex(10), 2 * weight);
        for index in 11..=30 {
            size.push(&entry(LogIndex(index)));
        }
        assert_eq!(size.total(), 20 * weight);
        assert_eq!(size.between(LogIndex(10), LogIndex(20)), 10 * weight);
        assert_eq!(
            size.between(LogIndex(11), LogIndex(19)),
            8 * weight,
            "accurate to one stride"
        );
        size.compact(LogIndex(20));
        assert_eq!(size.total(), 10 * weight);
        assert_eq!(size.between(LogIndex(20), LogIndex(30)), 10 * weight);
        size.truncate(LogIndex(25));
        assert_eq!(size.total(), 4 * weight);
        size.truncate(LogIndex(21));
        assert_eq!(size.total(), 0);
        size.push(&entry(LogIndex(21)));
        assert_eq!(size.total(), weight);
        size.reset(LogIndex(40));
        assert_eq!(size.total(), 0);
        size.push(&entry(LogIndex(41)));
        assert_eq!(size.total(), weight);
    }

    #[test]
    fn batch_overhead_counts_once() {
        let weight = entry(LogIndex(1)).weight() as u64;
        let mut size = LogSizeEstimator::new(LogIndex(10), weight);
        for index in 11..=20 {
            size.push(&entry(LogIndex(index)));
            size.set_overhead((index - 10) * 500);
        }
        assert_eq!(size.total(), 10 * (weight + 500));
        size.set_overhead(5_000);
        assert_eq!(size.total(), 10 * (weight + 500));
        size.compact(LogIndex(15));
        let left = size.total();
        assert!((5 * (weight + 500)..6 * (weight + 500)).contains(&left), "{left}");
    }

    #[test]
    fn size_found_on_disk_is_spread_evenly_over_the_entries() {
        let weight = entry(LogIndex(1)).weight() as u64;
        let mut size = LogSizeEstimator::new(LogIndex(10), 2 * weight);
        for index in 11..=30 {
            size.push(&entry(LogIndex(index)));
        }
        size.scale_to(19 * weight);
        assert_eq!(size.total(), 20 * weight, "never less than the entries weigh");
        size.scale_to(200 * weight);
        assert_eq!(size.total(), 200 * weight);
        assert_eq!(size.between(LogIndex(10), LogIndex(20)), 100 * weight);
        size.compact(LogIndex(20));
        assert_eq!(size.total(), 100 * weight);
        let mut empty = LogSizeEstimator::new(LogIndex(10), weight);
        empty.scale_to(500);
        assert_eq!(empty.total(), 0, "an empty log stays empty");
    }
}
