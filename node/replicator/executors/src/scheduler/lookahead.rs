//! Searches beyond the window for an operation of another subject, when all subjects in the window fail. Without its success, they could not
//! be told from an outage, and would never be parked.

use std::collections::BTreeSet;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::backlog::SchedulerBacklog;
use super::inherited::InheritedParkedOperations;
use crate::server_operations::is_passed_over;

/// The most operations that are taken from beyond the window.
const TAKEN_MAX: usize = 64;
/// The wait at the end of the log.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DeliverySchedulerReadAhead {
    /// Every operation from the end of the window up to here is taken or done, or its subject is in the backlog.
    searched: OperationIndex,
    /// [`SchedulerBacklog::ended_queues`] during that search. It starts over when a subject leaves the backlog, since it has passed over that subject's
    /// operations.
    ended_queues: u64,
    is_reading: bool,
    not_before: MonotonicTime,
    /// Operations beyond the window that were added to the backlog.
    taken: BTreeSet<OperationIndex>,
}

impl DeliverySchedulerReadAhead {
    /// When the next read can begin.
    pub(super) fn due(&self) -> Option<MonotonicTime> {
        (!self.is_reading && self.taken.len() < TAKEN_MAX).then_some(self.not_before)
    }

    /// Returns the first operation to be read.
    pub(super) fn begin(&mut self, end: OperationIndex, backlog: &SchedulerBacklog) -> OperationIndex {
        self.is_reading = true;
        self.next(end, backlog)
    }

    fn next(&mut self, end: OperationIndex, backlog: &SchedulerBacklog) -> OperationIndex {
        let has_queue_ended = self.ended_queues != backlog.ended_queues();
        self.ended_queues = backlog.ended_queues();
        plant!(LookaheadOutOfOrder, let has_queue_ended = false);
        if has_queue_ended {
            self.searched = end;
        }
        self.searched = self.searched.max(end);
        self.searched + 1
    }

    /// Returns the first of the operations whose subject has no earlier operation in the backlog, and that is not done or taken already.
    pub(super) fn search(
        &mut self,
        now: MonotonicTime,
        end: OperationIndex,
        operations: Vec<LogOperation>,
        backlog: &SchedulerBacklog,
        inherited: &InheritedParkedOperations,
    ) -> Option<LogOperation> {
        self.is_reading = false;
        let Some(first) = operations.first() else {
            self.not_before = now + PAUSE;
            return None;
        };
        if first.first_index() != self.next(end, backlog) {
            return None;
        }
        let found = operations.into_iter().find(|operation| {
            self.searched = operation.index;
            !is_passed_over(operation)
                && !backlog.has_subject(operation.subject())
                && !self.taken.contains(&operation.index)
                && !inherited.covers(operation)
        })?;
        self.taken.insert(found.index);
        Some(found)
    }

    /// The window has reached this operation. Returns whether it was taken before.
    pub(super) fn reached(&mut self, index: OperationIndex) -> bool {
        while let Some(&first) = self.taken.first().filter(|first| **first <= index) {
            self.taken.pop_first();
            if first == index {
                return true;
            }
        }
        false
    }
}
