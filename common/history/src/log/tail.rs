//! The end of the log in memory.

use std::collections::VecDeque;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::{LogOperation, OperationPosition};

use super::chain::TimedPosition;

/// The most recent operations. Older ones are read back from disk.
#[derive(Debug)]
pub(super) struct LogTail {
    /// The last operation, or the position that the log begins after.
    end: TimedPosition,
    /// Consecutive operations up to `end`.
    recent: VecDeque<LogOperation>,
    recent_bytes: usize,
}

impl LogTail {
    /// The tail of a log that ends here, and has no operation in memory.
    pub(super) fn at(end: TimedPosition) -> Self {
        Self {
            end,
            recent: VecDeque::new(),
            recent_bytes: 0,
        }
    }

    pub(super) fn end(&self) -> TimedPosition {
        self.end
    }

    pub(super) fn last(&self) -> OperationPosition {
        self.end.position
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
        self.end = TimedPosition::of(&operation);
        self.recent_bytes += operation.weight();
        self.recent.push_back(operation);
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_model::ids::Term;

    use super::*;

    fn tail_of(last: u64) -> LogTail {
        let mut tail = LogTail::at(TimedPosition::default());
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
}
