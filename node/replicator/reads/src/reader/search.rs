//! Asks the index of subjects which operations a read with a filter has to look at.
//!
//! The index only says which operations need not be read: every operation that is returned has passed the filter itself.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;

use super::batch::BATCH_BYTES;
use super::{OperationReader, ReadLane};
use crate::committed::LogReadError;
use crate::subjects::{IndexSearchResult, LogSearchDirection, LogSearchRange, OperationFilter};

/// Maximum number of matches that a read asks the index for at a time.
const SEARCHED_MAX: u64 = 512;
/// Matches that are at most this far apart are read together, with the operations between them. A small operation that was written
/// alone takes up to 1 KiB on disk.
pub(super) const COALESCE_DISTANCE: u64 = 80;
/// Matches are only read together as far as that takes this many bytes of operations for each.
pub(super) const BYTES_PER_MATCH: usize = 48 << 10;
/// With this many matches below a cutoff, a plan tries whether only holes are between them. A failed attempt costs about one more read.
const SPARSE_MATCHES_MIN: usize = 32;
/// It goes on in that way as long as each read saves this many others.
const SAVED_READS_MIN: usize = 2;
/// To go backward, the log is read forward in pieces of this many operations.
const PIECE_OPERATIONS: u64 = 1_024;

/// The response of the index about the next operations of a cursor: which of them, up to `through`, have to be read.
#[derive(Debug)]
pub(super) struct FilteredReadPlan {
    pub(super) through: OperationIndex,
    /// `None` if any operation may match.
    indexes: Option<VecDeque<OperationIndex>>,
    /// Matches that are at most this far apart are read together. It shrinks if operations turn out to be large.
    coalesce_distance: u64,
    /// The matches up to this one are read together at any distance, because holes are short.
    sparse_through: Option<OperationIndex>,
}

/// Operations to read at once.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedReadRange {
    pub(super) first: OperationIndex,
    pub(super) last: OperationIndex,
    pub(super) bytes_max: usize,
}

impl FilteredReadPlan {
    /// Reads all operations up to `through`.
    pub(super) fn without_index(through: OperationIndex) -> Self {
        Self {
            through,
            indexes: None,
            coalesce_distance: COALESCE_DISTANCE,
            sparse_through: None,
        }
    }

    /// Reads the result of a forward search, in a log that may have holes up to `highest_cutoff`.
    pub(super) fn of_search(found: IndexSearchResult, highest_cutoff: OperationIndex) -> Self {
        let matches = found.indexes.as_deref().unwrap_or_default();
        let among_holes = &matches[..matches.partition_point(|index| *index <= highest_cutoff)];
        let sparse_through = among_holes
            .last()
            .copied()
            .filter(|_| among_holes.len() >= SPARSE_MATCHES_MIN);
        Self {
            through: found.reached,
            indexes: found.indexes.map(VecDeque::from),
            coalesce_distance: COALESCE_DISTANCE,
            sparse_through,
        }
    }

    /// The operations to read next. `None` if nothing matches from `next` to the end of the plan.
    pub(super) fn next_range(&mut self, next: OperationIndex) -> Option<PlannedReadRange> {
        let Some(indexes) = &mut self.indexes else {
            return (next <= self.through).then_some(PlannedReadRange {
                first: next,
                last: self.through,
                bytes_max: BATCH_BYTES,
            });
        };
        indexes.drain(..indexes.partition_point(|index| *index < next));
        let pairs = indexes.iter().zip(indexes.iter().skip(1));
        let together = pairs
            .take_while(|(one, other)| other.since(**one) <= self.coalesce_distance)
            .count();
        Some(PlannedReadRange {
            first: *indexes.front()?,
            last: self
                .sparse_through
                .unwrap_or_default()
                .max(*indexes.get(together)?),
            bytes_max: BATCH_BYTES.min((together + 1) * BYTES_PER_MATCH),
        })
    }

    /// Learns the size of operations from those that were read.
    pub(super) fn fetched(&mut self, operations: &[LogOperation]) {
        if self.sparse_through.is_some() && self.saved_reads(operations) < SAVED_READS_MIN {
            self.sparse_through = None;
        }
        let bytes: usize = operations.iter().map(LogOperation::weight).sum();
        if let Some(fitting) = (BYTES_PER_MATCH * operations.len()).checked_div(bytes) {
            self.coalesce_distance = self.coalesce_distance.min(fitting as u64).max(1);
        }
    }

    /// The number of matches among these operations that their distance alone would have given a further read.
    fn saved_reads(&self, operations: &[LogOperation]) -> usize {
        let (Some(indexes), Some(last)) = (&self.indexes, operations.last()) else {
            return 0;
        };
        let pairs = indexes.iter().zip(indexes.iter().skip(1));
        pairs
            .take_while(|(_, other)| **other <= last.index)
            .filter(|(one, other)| other.since(**one) > self.coalesce_distance)
            .count()
    }
}

impl OperationReader {
    /// Plans to read up to `count` matches at the start of a range.
    pub(super) async fn plan(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
        count: u64,
    ) -> Result<FilteredReadPlan, LogReadError> {
        let found = self.search(filter, range, count).await?;
        Ok(FilteredReadPlan::of_search(found, self.cutoffs().highest()))
    }

    /// The index of the first of the last `count` matches in `from..=to`, where `to` is committed; `to + 1` if a filter matches nothing.
    /// Dropped operations cause an error only if fewer than `count` matches follow them.
    pub async fn start_of_last(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        filter: Option<&OperationFilter>,
        mut count: u64,
        lane: ReadLane,
    ) -> Result<OperationIndex, LogReadError> {
        let Some(filter) = filter else {
            return self.first_readable_from(from.max((to + 1).saturating_sub(count)), None);
        };
        let held = self.log.dropped().borrow().index + 1;
        let floor = from.max(held).max(self.log.first_with_attributes());
        // The operations from `end` on were counted. Only the log can tell about those from `unknown` to there.
        let mut start = to + 1;
        let mut end = to + 1;
        let mut unknown = to + 1;
        while count > 0
            && let Some(range) = LogSearchRange::new(floor, end - 1, LogSearchDirection::Backward)
        {
            let descending = if unknown < end {
                let last = end - 1;
                end = unknown.max(end.saturating_sub(PIECE_OPERATIONS));
                self.scan_backward(filter, end, last, lane).await?
            } else {
                let found = self.search(filter, range, count).await?;
                unknown = found.reached;
                let Some(indexes) = found.indexes else { continue };
                end = found.reached;
                indexes
            };
            for index in descending
                .into_iter()
                .take(usize::try_from(count).unwrap_or(usize::MAX))
            {
                start = index;
                count -= 1;
            }
        }
        if count > 0 && from <= to {
            self.first_readable_from(from, Some(filter))?;
        }
        Ok(start)
    }

    async fn scan_backward(
        &self,
        filter: &OperationFilter,
        mut next: OperationIndex,
        last: OperationIndex,
        lane: ReadLane,
    ) -> Result<Vec<OperationIndex>, LogReadError> {
        let _share = self.share(lane).await;
        let mut indexes = Vec::new();
        while next <= last {
            for operation in self.fetch(next, last, BATCH_BYTES).await? {
                indexes.extend(operation.matches(filter).then_some(operation.index));
                next = operation.index + 1;
            }
        }
        indexes.reverse();
        Ok(indexes)
    }

    async fn search(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
        count: u64,
    ) -> Result<IndexSearchResult, LogReadError> {
        let count = usize::try_from(count.min(SEARCHED_MAX)).expect("a few hundred");
        let found = self.index.search(filter, range, count).await;
        found.map_err(|_| LogReadError::Stopping)
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::Term;
    use raftlog_replicate_log::OperationPosition;
    use raftlog_time::UnixMicros;

    use super::*;

    /// The plan for 100 matches at this distance.
    fn plan_of(distance: u64, highest_cutoff: u64) -> FilteredReadPlan {
        let found = IndexSearchResult {
            reached: OperationIndex(100 * distance),
            indexes: Some((1..=100).map(|n| OperationIndex(n * distance)).collect()),
        };
        FilteredReadPlan::of_search(found, OperationIndex(highest_cutoff))
    }

    /// The bytes of operations and the number of reads for 100 matches at this distance, among operations of this size.
    fn cost(distance: u64, bytes: usize) -> (usize, usize) {
        let mut plan = plan_of(distance, 0);
        let operation = LogOperation {
            index: OperationIndex(0),
            term: Term(1),
            running_hash: 0,
            data: vec![0; bytes].into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        let mut next = OperationIndex(1);
        let mut total = 0;
        let mut reads = 0;
        while let Some(piece) = plan.next_range(next) {
            let asked = usize::try_from(piece.last.since(piece.first)).unwrap() + 1;
            let count = asked.min(piece.bytes_max / bytes).max(1);
            plan.fetched(&vec![operation.clone(); count]);
            next = piece.first + count as u64;
            total += count * bytes;
            reads += 1;
        }
        (total, reads)
    }

    #[test]
    fn distant_matches_are_read_together_as_long_as_holes_are_between_them() {
        let mut plan = plan_of(1_000, 90_500);
        let mut next = OperationIndex(1);
        for (first, last, reached) in [
            (1_000, 90_000, 50_999),
            (51_000, 90_000, 51_080),
            (52_000, 52_000, 52_000),
        ] {
            let piece = plan.next_range(next).unwrap();
            assert_eq!(
                (piece.first.0, piece.last.0, piece.bytes_max),
                (first, last, BYTES_PER_MATCH)
            );
            let end = OperationPosition {
                index: OperationIndex(reached),
                ..OperationPosition::default()
            };
            plan.fetched(&[LogOperation::hole(piece.first, end, UnixMicros(1))]);
            next = end.index + 1;
        }
        let of_few = plan_of(1_000, 5_000).next_range(OperationIndex(1)).unwrap();
        assert_eq!(of_few.last, of_few.first);
    }

    #[test]
    fn matches_are_read_together_only_if_little_is_between_them() {
        for (distance, bytes) in [(80, 256), (80, 4 << 10), (10, 16 << 10), (2, 64 << 10)] {
            let (total, _) = cost(distance, bytes);
            assert!(total / 100 < 72 << 10, "{total} bytes for {distance} x {bytes}");
        }
        assert_eq!(cost(10, 256).1, 1);
        assert!(cost(1, 64 << 10).1 < 30, "adjacent matches fill their batches");
    }
}
