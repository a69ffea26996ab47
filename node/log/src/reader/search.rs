//! Asks the index of subjects which operations a read with a filter has to look at.
//!
//! The index only says which operations need not be read: every operation that is returned has passed the filter itself.

use std::collections::VecDeque;

use raftlog_raft::ids::OperationIndex;

use super::{Lane, OperationReader};
use crate::committed::ReadError;
use crate::subjects::{Direction, Filter, Found, SearchRange};

/// Maximum number of matches that a read asks the index for at a time.
const SEARCHED_MAX: u64 = 512;
/// Matches that are at most this far apart are read together, with the operations between them.
const READ_TOGETHER: u64 = 128;
/// To go backward, the log is read forward in pieces of this many operations.
const PIECE_OPERATIONS: u64 = 1_024;

/// What the index has said about the next operations of a cursor.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) through: OperationIndex,
    /// `None` if any operation may match.
    indexes: Option<VecDeque<OperationIndex>>,
}

impl Plan {
    /// The first and the last operation to read next. `None` if nothing matches from `next` to the end of the plan.
    pub(super) fn range(&mut self, next: OperationIndex) -> Option<(OperationIndex, OperationIndex)> {
        let Some(indexes) = &mut self.indexes else {
            return (next <= self.through).then_some((next, self.through));
        };
        indexes.drain(..indexes.partition_point(|index| *index < next));
        let pairs = indexes.iter().zip(indexes.iter().skip(1));
        let together = pairs
            .take_while(|(one, other)| other.since(**one) <= READ_TOGETHER)
            .count();
        indexes.front().copied().zip(indexes.get(together).copied())
    }
}

impl OperationReader {
    /// Plans to read up to `count` matches at the start of a range.
    pub(super) async fn plan(
        &self,
        filter: &Filter,
        range: SearchRange,
        count: u64,
    ) -> Result<Plan, ReadError> {
        let found = self.search(filter, range, count).await?;
        Ok(Plan {
            through: found.reached,
            indexes: found.indexes.map(VecDeque::from),
        })
    }

    /// Where the last `count` matches from `from` to the committed operation `to` begin. Dropped operations matter only if there are too
    /// few after them.
    pub async fn start_of_last(
        &self,
        from: OperationIndex,
        to: OperationIndex,
        filter: Option<&Filter>,
        mut count: u64,
        lane: Lane,
    ) -> Result<OperationIndex, ReadError> {
        let Some(filter) = filter else {
            return self.held_from(from.max((to + 1).saturating_sub(count)), None);
        };
        let held = self.log.dropped().borrow().index + 1;
        let floor = from.max(held).max(self.log.first_with_attributes());
        // The operations from `end` on were counted. Only the log can tell about those from `unknown` to there.
        let (mut start, mut end, mut unknown) = (to + 1, to + 1, to + 1);
        while count > 0
            && let Some(range) = SearchRange::new(floor, end - 1, Direction::Backward)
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
                (start, count) = (index, count - 1);
            }
        }
        if count > 0 && from <= to {
            self.held_from(from, Some(filter))?;
        }
        Ok(start)
    }

    async fn scan_backward(
        &self,
        filter: &Filter,
        mut next: OperationIndex,
        last: OperationIndex,
        lane: Lane,
    ) -> Result<Vec<OperationIndex>, ReadError> {
        let _share = self.draft(lane, None).await;
        let mut indexes = Vec::new();
        while next <= last {
            for operation in self.fetch(next, last).await? {
                indexes.extend(
                    filter
                        .matches(operation.subject().as_bytes())
                        .then_some(operation.index),
                );
                next = operation.index + 1;
            }
        }
        indexes.reverse();
        Ok(indexes)
    }

    async fn search(&self, filter: &Filter, range: SearchRange, count: u64) -> Result<Found, ReadError> {
        let count = usize::try_from(count.min(SEARCHED_MAX)).expect("a few hundred");
        let found = self.index.search(filter, range, count).await;
        found.map_err(|_| ReadError::Stopping)
    }
}
