//! The range of a search, and the matches that are nearest to its start.

use std::collections::BinaryHeap;

use raftlog_model::ids::OperationIndex;

/// A search examines this many matches before it may be abandoned for a read of the log.
const EXAMINED_MIN: u64 = 4_096;
/// Reading an operation from the log takes about as long as looking at this many matches in the index.
const MATCHES_PER_OPERATION: u64 = 8;

/// The order in which a search goes through the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogSearchDirection {
    Forward,
    Backward,
}

/// The operations that a search goes through: from `first` to `last`, at least one. Its start is `last` if it goes backward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogSearchRange {
    pub(super) first: OperationIndex,
    pub(super) last: OperationIndex,
    pub(super) direction: LogSearchDirection,
}

/// The result of a search, which may end before its range does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IndexSearchResult {
    /// The result describes the operations from the start of the range up to and including this.
    pub(crate) reached: OperationIndex,
    /// All matches, in the direction of the search. `None` if the caller has to read the log, because the index has a gap or would be
    /// slower.
    pub(crate) indexes: Option<Vec<OperationIndex>>,
}

/// Whether looking at this many matches has taken longer than reading this many operations would.
pub(super) fn is_log_faster(examined: u64, operations: u64) -> bool {
    examined > EXAMINED_MIN && examined / MATCHES_PER_OPERATION > operations
}

impl LogSearchRange {
    /// `None` if `first` is after `last`.
    pub(crate) fn new(
        first: OperationIndex,
        last: OperationIndex,
        direction: LogSearchDirection,
    ) -> Option<Self> {
        (first <= last).then_some(Self {
            first,
            last,
            direction,
        })
    }

    /// The operation at a distance from the start, in the direction of the search. A distance beyond the range gives its end.
    pub(super) fn at(self, distance: u64) -> OperationIndex {
        let distance = distance.min(self.last - self.first);
        match self.direction {
            LogSearchDirection::Forward => self.first + distance,
            LogSearchDirection::Backward => self.last - distance,
        }
    }

    /// The part within `first..=last`, if any.
    pub(super) fn within(self, first: OperationIndex, last: OperationIndex) -> Option<Self> {
        Self::new(self.first.max(first), self.last.min(last), self.direction)
    }

    /// The part that a search has left when it has reached this operation, if any.
    pub(super) fn beyond(self, reached: OperationIndex) -> Option<Self> {
        match self.direction {
            LogSearchDirection::Forward => self.within(reached.checked_add(1)?, self.last),
            LogSearchDirection::Backward => self.within(self.first, reached.checked_sub(1)?),
        }
    }

    /// The part from a distance on, which is within the range.
    pub(super) fn starting_at(self, distance: u64) -> Self {
        self.between(distance, u64::MAX)
    }

    /// The part up to a distance, which is included.
    pub(super) fn up_to(self, distance: u64) -> Self {
        self.between(0, distance)
    }

    fn between(self, near: u64, far: u64) -> Self {
        let [near, far] = [near, far].map(|distance| self.at(distance));
        Self {
            first: near.min(far),
            last: near.max(far),
            ..self
        }
    }

    /// Those of the ascending indexes that are in the range.
    pub(super) fn select(self, ascending: &[OperationIndex]) -> &[OperationIndex] {
        let from = ascending.partition_point(|index| *index < self.first);
        let to = ascending.partition_point(|index| *index <= self.last);
        &ascending[from..to]
    }

    pub(super) fn distance(self, index: OperationIndex) -> u64 {
        index.0.abs_diff(self.at(0).0)
    }
}

/// Takes the matches of a part of the index, in any order.
pub(super) trait SubjectMatchVisitor {
    /// The order in which the matches of a subject are best offered.
    fn direction(&self) -> LogSearchDirection;

    /// The matches of this subject up to that index are not offered.
    fn cutoff_of(&self, _subject: &[u8]) -> OperationIndex {
        OperationIndex(0)
    }

    /// Whether to look at matches between `first` and `last`.
    fn wants(&mut self, first: OperationIndex, last: OperationIndex) -> bool;

    /// Takes matches of a subject, which were not offered before. There may be none.
    fn offer(&mut self, subject: &[u8], ascending: &[OperationIndex]);
}

/// Collects the matches that are nearest to the start of a range, whatever the order in which they come.
#[derive(Debug)]
pub(super) struct NearestSubjectMatchCollector {
    range: LogSearchRange,
    count: usize,
    /// From the start of the range; at most `count`.
    distances: BinaryHeap<u64>,
    examined: u64,
    examined_max: u64,
    is_abandoned: bool,
}

impl NearestSubjectMatchCollector {
    pub(super) fn new(range: LogSearchRange, count: usize) -> Self {
        assert!(count > 0, "a search looks for something");
        Self {
            range,
            count,
            distances: BinaryHeap::new(),
            examined: 0,
            examined_max: u64::MAX,
            is_abandoned: false,
        }
    }

    /// Lets it abandon the search after a look at this many matches, even if the log would be slower.
    pub(super) fn examining_at_most(mut self, matches: u64) -> Self {
        self.examined_max = matches;
        self
    }

    pub(super) fn into_result(self) -> IndexSearchResult {
        let range = self.range;
        let reach = self.distance_max();
        let distances = self.distances.into_sorted_vec().into_iter();
        IndexSearchResult {
            reached: range.at(reach),
            indexes: (!self.is_abandoned).then(|| distances.map(|distance| range.at(distance)).collect()),
        }
    }

    /// Matches beyond this distance are not among the nearest.
    fn distance_max(&self) -> u64 {
        match self.distances.peek() {
            Some(furthest) if self.distances.len() == self.count => *furthest,
            _ => self.range.last - self.range.first,
        }
    }
}

impl SubjectMatchVisitor for NearestSubjectMatchCollector {
    fn direction(&self) -> LogSearchDirection {
        self.range.direction
    }

    /// A prefix can have millions of matches, in no order of their indexes. So the search is abandoned once it has taken as long as reading
    /// the remaining candidates from the log.
    fn wants(&mut self, first: OperationIndex, last: OperationIndex) -> bool {
        let range = self.range;
        let reach = self.distance_max();
        let part = range.within(first, last);
        if part.is_none_or(|part| range.distance(part.at(0)) > reach) {
            return false;
        }
        self.is_abandoned |= self.examined > self.examined_max || is_log_faster(self.examined, reach);
        !self.is_abandoned
    }

    /// Takes those of the ascending matches that may be among the nearest.
    fn offer(&mut self, _: &[u8], ascending: &[OperationIndex]) {
        let within = self.range.select(ascending);
        let count = self.count.min(within.len());
        // A subject takes time even if its matches have expired, or are outside the range.
        self.examined += count.max(1) as u64;
        let nearest = match self.range.direction {
            LogSearchDirection::Forward => &within[..count],
            LogSearchDirection::Backward => &within[within.len() - count..],
        };
        for index in nearest {
            let distance = self.range.distance(*index);
            if distance <= self.distance_max() {
                self.distances.push(distance);
                if self.distances.len() > self.count {
                    self.distances.pop();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_without_a_match_in_a_short_range_leave_it_to_the_log() {
        let [first, last] = [10, 20].map(OperationIndex);
        let range = LogSearchRange::new(first, last, LogSearchDirection::Forward).unwrap();
        let mut collector = NearestSubjectMatchCollector::new(range, 1);
        for _ in 0..=EXAMINED_MIN {
            assert!(collector.wants(first, last));
            collector.offer(b"a", &[OperationIndex(1)]);
        }
        assert!(!collector.wants(first, last));
        let found = collector.into_result();
        assert_eq!((found.reached, found.indexes), (last, None));
    }
}
