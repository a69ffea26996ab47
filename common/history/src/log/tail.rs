//! The end of the log in memory: the most recent operations, and all positions from the commit index on.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use super::chain::TimestampedLogPosition;

/// The end of the log. Older operations are read back from disk.
#[derive(Debug)]
pub(super) struct LogTail {
    /// Consecutive and never empty. The first is the position of the commit index, or the position that the log
    /// begins after. The last is that of the last operation.
    positions: VecDeque<TimestampedLogPosition>,
    /// Consecutive operations up to the last of the log.
    recent: VecDeque<LogOperation>,
    recent_bytes: usize,
}

impl LogTail {
    /// The tail of a log that ends at this position.
    pub(super) fn at(position: OperationPosition) -> Self {
        Self::recovered(VecDeque::from([position.into()]))
    }

    /// The tail of a log on disk, from its positions between commit index and end, at least one. Their
    /// operations are not in memory.
    pub(super) fn recovered(positions: VecDeque<TimestampedLogPosition>) -> Self {
        assert!(!positions.is_empty(), "there is always the commit position");
        Self {
            positions,
            recent: VecDeque::new(),
            recent_bytes: 0,
        }
    }

    pub(super) fn first(&self) -> OperationPosition {
        self.positions
            .front()
            .expect("there is always the commit position")
            .position
    }

    pub(super) fn last(&self) -> OperationPosition {
        self.positions
            .back()
            .expect("there is always the commit position")
            .position
    }

    /// The position of an operation, if it is at the commit index or above.
    pub(super) fn position(&self, index: OperationIndex) -> Option<OperationPosition> {
        self.timed_position(index).map(|timed| timed.position)
    }

    /// Like [`LogTail::position`], with the time.
    pub(super) fn timed_position(&self, index: OperationIndex) -> Option<&TimestampedLogPosition> {
        find_position(&self.positions, index)
    }

    /// The first operation in memory, or the next index if none is.
    pub(super) fn recent_from(&self) -> OperationIndex {
        self.recent
            .front()
            .map_or(self.last().index + 1, LogOperation::first_index)
    }

    /// Size of the operations in memory, in bytes.
    pub(super) fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    pub(super) fn push(&mut self, operation: LogOperation) {
        assert_eq!(
            operation.first_index(),
            self.last().index + 1,
            "the log has no gaps"
        );
        self.positions.push_back(TimestampedLogPosition::of(&operation));
        self.recent_bytes += operation.weight();
        self.recent.push_back(operation);
    }

    /// Truncates the log from `from` on, which must be above the commit index. Returns the dropped operations
    /// that were in memory.
    pub(super) fn truncate(&mut self, from: OperationIndex) -> Vec<LogOperation> {
        while self.last().index >= from {
            assert!(self.positions.len() > 1, "committed operations are never dropped");
            self.positions.pop_back();
        }
        let mut dropped = Vec::new();
        while self
            .recent
            .back()
            .is_some_and(|operation| operation.index >= from)
        {
            let operation = self.recent.pop_back().expect("it is there");
            self.recent_bytes -= operation.weight();
            dropped.push(operation);
        }
        dropped
    }

    /// Forgets the positions before `index`.
    pub(super) fn forget_positions_below(&mut self, index: OperationIndex) {
        while self.positions.len() > 1 && self.first().index < index {
            self.positions.pop_front();
        }
    }

    /// Drops the oldest operations from memory until at most `bytes` remain, but none above `persisted`.
    pub(super) fn evict(&mut self, bytes: usize, persisted: OperationIndex) {
        while self.recent_bytes > bytes && self.recent.front().is_some_and(|first| first.index <= persisted) {
            let operation = self.recent.pop_front().expect("it is there");
            self.recent_bytes -= operation.weight();
        }
    }

    /// The operations and holes that cover `first` to `last`; `None` unless all of them are in memory.
    pub(super) fn range(
        &self,
        first: OperationIndex,
        last: OperationIndex,
    ) -> Option<impl Iterator<Item = &LogOperation> + Clone> {
        let is_cached = self.recent_from() <= first && first <= last && last <= self.last().index;
        let offset_of = |index| self.recent.partition_point(|operation| operation.index < index);
        is_cached.then(|| self.recent.range(offset_of(first)..=offset_of(last)))
    }
}

/// Finds an index among consecutive positions. An index inside a hole has no position.
pub(super) fn find_position(
    positions: &VecDeque<TimestampedLogPosition>,
    index: OperationIndex,
) -> Option<&TimestampedLogPosition> {
    let last = positions.back()?;
    // Each append asks for the last position, and for the one after it.
    if index >= last.position.index {
        return (index == last.position.index).then_some(last);
    }
    let at = positions.binary_search_by_key(&index, |timed| timed.position.index);
    positions.get(at.ok()?)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_model::ids::Term;

    use super::*;

    fn tail_of(last: u64) -> LogTail {
        let mut tail = LogTail::at(OperationPosition::default());
        for index in 1..=last {
            tail.push(LogOperation {
                index: OperationIndex(index),
                term: Term(1),
                running_hash: index,
                data: Bytes::from_static(b"x"),
                attributes: None,
                is_erased: false,
                expired_operations: 0,
            });
        }
        tail
    }

    fn indexes(tail: &LogTail, first: u64, last: u64) -> Option<Vec<u64>> {
        tail.range(OperationIndex(first), OperationIndex(last))
            .map(|range| range.map(|operation| operation.index.0).collect())
    }

    #[test]
    fn ranges_are_complete_or_absent() {
        let mut tail = tail_of(5);
        assert_eq!(indexes(&tail, 2, 4), Some(vec![2, 3, 4]));
        assert_eq!(indexes(&tail, 2, 6), None);
        tail.evict(0, OperationIndex(2));
        assert_eq!(indexes(&tail, 2, 4), None);
        assert_eq!(indexes(&tail, 3, 5), Some(vec![3, 4, 5]));
        assert_eq!(tail.recent_from(), OperationIndex(3));
    }

    #[test]
    fn operations_above_the_persisted_index_stay_in_memory() {
        let mut tail = tail_of(5);
        tail.evict(0, OperationIndex(3));
        assert_eq!(tail.recent_from(), OperationIndex(4));
        tail.evict(0, OperationIndex(5));
        assert_eq!((tail.recent_from(), tail.recent_bytes()), (OperationIndex(6), 0));
        assert_eq!(tail.last().index, OperationIndex(5));
    }

    #[test]
    fn truncation_drops_positions_and_operations() {
        let mut tail = tail_of(5);
        tail.forget_positions_below(OperationIndex(2));
        assert_eq!(tail.truncate(OperationIndex(4)).len(), 2);
        assert_eq!(tail.last().index, OperationIndex(3));
        assert_eq!(
            (tail.position(OperationIndex(1)), tail.position(OperationIndex(4))),
            (None, None)
        );
        assert_eq!(
            tail.position(OperationIndex(2))
                .map(|position| position.running_hash),
            Some(2)
        );
    }

    #[test]
    #[should_panic(expected = "committed operations are never dropped")]
    fn truncating_committed_operations_panics() {
        let mut tail = tail_of(5);
        tail.forget_positions_below(OperationIndex(3));
        tail.truncate(OperationIndex(3));
    }
}
