//! The matches after the position, as far as scans have read them. The position is not a field: it is the index before the first of them.
//! The backlog of a group has a buffer of its own, with the matches after the group's position.
//!
//! Scheduled matches are kept apart, and count as not scanned until they are due.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_time::UnixMicros;

use super::queue::CachedOperation;
use crate::consumer::budget::SCHEDULED_BYTES;
use crate::read::weight;

#[derive(Debug, Default)]
pub(crate) struct ReadAheadBuffer {
    operations: VecDeque<CachedOperation>,
    /// The number of `operations` of each queue. Nothing iterates over it, so its order has no effect.
    by_queue: HashMap<Arc<str>, usize>,
    /// The weight of `operations`.
    bytes: usize,
    /// `operations` has all matches from the position up to this index.
    scanned: OperationIndex,
    /// The number of matches that scans have found up to `scanned`, including those that the position has passed since.
    match_count: u64,
    /// The first matches after `scanned`, if they are not due. They are all matches up to `scheduled_through`.
    scheduled: VecDeque<LoggedOperation>,
    scheduled_through: OperationIndex,
    /// The weight of `scheduled`.
    scheduled_bytes: usize,
    /// The last scan has found a scheduled match, so the next is likely to.
    last_scan_hit_scheduled: bool,
}

impl ReadAheadBuffer {
    /// Begins at a position, with nothing scanned after it.
    pub(super) fn after(position: OperationIndex) -> Self {
        Self {
            scanned: position,
            ..Self::default()
        }
    }

    /// The index before the first match, or the end of what was scanned if there is no match.
    pub(super) fn position(&self) -> OperationIndex {
        self.first().map_or(self.scanned, |first| first.index() - 1)
    }

    pub(crate) fn first(&self) -> Option<&CachedOperation> {
        self.operations.front()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn scanned(&self) -> OperationIndex {
        self.scanned
    }

    pub(crate) fn match_count(&self) -> u64 {
        self.match_count
    }

    pub(crate) fn scheduled_bytes(&self) -> usize {
        self.scheduled_bytes
    }

    pub(crate) fn last_scan_hit_scheduled(&self) -> bool {
        self.last_scan_hit_scheduled
    }

    pub(crate) fn count(&self) -> u64 {
        self.operations.len() as u64
    }

    /// The number of queues that the operations belong to.
    pub(crate) fn queue_count(&self) -> usize {
        self.by_queue.len()
    }

    /// Whether the buffer has a second operation for the queue of its first operation.
    pub(crate) fn first_queue_recurs(&self) -> bool {
        let count = self.first().and_then(|first| self.by_queue.get(&first.queue));
        count.is_some_and(|count| *count > 1)
    }

    pub(crate) fn has_queue(&self, queue: &str) -> bool {
        self.by_queue.contains_key(queue)
    }

    /// The index and the time of the match at which scans have stopped, because it is not due.
    pub(crate) fn first_scheduled(&self) -> Option<(OperationIndex, UnixMicros)> {
        let first = self.scheduled.front()?;
        Some((OperationIndex(first.index), UnixMicros(first.time_micros)))
    }

    /// Whether a scan may find further matches up to this index that are due.
    pub(crate) fn lacks_due_through(&self, index: OperationIndex) -> bool {
        self.scanned < index && self.scheduled.is_empty()
    }

    /// Takes the result of a scan that began after `scanned`.
    pub(super) fn extend(
        &mut self,
        operations: Vec<LoggedOperation>,
        through: OperationIndex,
        due_through: UnixMicros,
        settings: &ValidatedConsumerSettings,
    ) {
        assert!(self.scheduled.is_empty(), "no scan passes a scheduled match");
        self.scheduled_through = through;
        for operation in operations {
            if self.scheduled.is_empty() && operation.time_micros <= due_through.0 {
                self.push(operation, settings);
            } else if self.scheduled_bytes < SCHEDULED_BYTES {
                self.scheduled_bytes += weight(&operation);
                self.scheduled.push_back(operation);
            } else {
                self.scheduled_through = OperationIndex(operation.index - 1);
                break;
            }
        }
        self.last_scan_hit_scheduled = !self.scheduled.is_empty();
        self.scanned = self.before_scheduled();
    }

    /// Moves the scheduled matches that have become due into `operations`.
    pub(super) fn release(&mut self, due_through: UnixMicros, settings: &ValidatedConsumerSettings) {
        while let Some(operation) = self
            .scheduled
            .pop_front_if(|first| first.time_micros <= due_through.0)
        {
            self.scheduled_bytes -= weight(&operation);
            self.push(operation, settings);
            self.scanned = self.before_scheduled();
        }
    }

    fn before_scheduled(&self) -> OperationIndex {
        self.first_scheduled()
            .map_or(self.scheduled_through, |(index, _)| index - 1)
    }

    fn push(&mut self, operation: LoggedOperation, settings: &ValidatedConsumerSettings) {
        let subject = settings.queue_of(&operation.subject);
        let queue = self
            .by_queue
            .get_key_value(subject)
            .map_or_else(|| subject.into(), |(queue, _)| Arc::clone(queue));
        self.push_cached(CachedOperation::new(operation, queue));
    }

    /// Takes the first match after `scanned`, which is due.
    pub(super) fn push_cached(&mut self, cached: CachedOperation) {
        assert!(cached.index() > self.scanned, "matches ascend");
        *self.by_queue.entry(Arc::clone(&cached.queue)).or_default() += 1;
        self.bytes += cached.weight;
        self.match_count += 1;
        self.scanned = cached.index();
        cached.push_to(&mut self.operations);
    }

    /// Notes that there is no further match up to this index.
    pub(crate) fn skip_through(&mut self, index: OperationIndex) {
        self.scanned = self.scanned.max(index);
    }

    /// Moves the position up to an index, past this many matches that were not read.
    pub(super) fn pass_unread(&mut self, count: u64, through: OperationIndex) {
        assert!(
            self.operations.is_empty() && self.scheduled.is_empty(),
            "no match is overtaken"
        );
        self.match_count += count;
        self.scanned = through;
    }

    /// Moves the position past the first operation.
    pub(super) fn pop(&mut self) -> Option<CachedOperation> {
        let first = self.operations.pop_front()?;
        self.note_removal(&first);
        Some(first)
    }

    /// Forgets the last operations, so that the others weigh at most this much. The first always stays.
    pub(super) fn truncate(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && self.operations.len() > 1
            && let Some(last) = self.operations.pop_back()
        {
            self.note_removal(&last);
            self.match_count -= 1;
            self.scanned = last.index() - 1;
        }
        self.operations.shrink_to_fit();
        self.by_queue.shrink_to_fit();
    }

    fn note_removal(&mut self, cached: &CachedOperation) {
        self.bytes -= cached.weight;
        match self.by_queue.get_mut(&cached.queue) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.by_queue.remove(&cached.queue),
        }
    }

    /// Forgets the operations, so that they are read again.
    pub(crate) fn clear(&mut self) {
        *self = Self {
            match_count: self.match_count - self.count(),
            ..Self::after(self.position())
        };
    }
}
