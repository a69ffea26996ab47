//! The matches after the position, as far as scans have read them. The position is not a field: it is the index before the first of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use raftlog_proto::v1::LoggedOperation;
use raftlog_raft::ids::OperationIndex;

use super::queue::Cached;
use crate::read::weight;
use crate::settings::Settings;

#[derive(Debug, Default)]
pub(super) struct Ahead {
    operations: VecDeque<Cached>,
    /// The number of `operations` of each queue.
    by_queue: BTreeMap<Arc<str>, usize>,
    /// The weight of `operations`.
    pub(super) bytes: usize,
    /// `operations` has all matches from the position up to this index.
    pub(super) scanned: OperationIndex,
    /// The number of matches that scans have found up to `scanned`, including those that the position has passed since.
    pub(super) seen: u64,
}

impl Ahead {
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

    pub(super) fn first(&self) -> Option<&Cached> {
        self.operations.front()
    }

    pub(super) fn count(&self) -> u64 {
        self.operations.len() as u64
    }

    /// The number of queues that the operations belong to.
    pub(super) fn queue_count(&self) -> usize {
        self.by_queue.len()
    }

    /// Whether the queue of the first operation has another.
    pub(super) fn first_recurs(&self) -> bool {
        let count = self.first().and_then(|first| self.by_queue.get(&first.queue));
        count.is_some_and(|count| *count > 1)
    }

    pub(super) fn has_queue(&self, queue: &str) -> bool {
        self.by_queue.contains_key(queue)
    }

    /// Takes the result of a scan that began after `scanned`.
    pub(super) fn extend(
        &mut self,
        operations: Vec<LoggedOperation>,
        through: OperationIndex,
        settings: &Settings,
    ) {
        for operation in operations {
            let subject = settings.queue_of(&operation.subject);
            let queue = self
                .by_queue
                .get_key_value(subject)
                .map_or_else(|| subject.into(), |(queue, _)| Arc::clone(queue));
            *self.by_queue.entry(Arc::clone(&queue)).or_default() += 1;
            let weight = weight(&operation);
            self.bytes += weight;
            self.seen += 1;
            self.operations.push_back(Cached {
                operation,
                weight,
                queue,
            });
        }
        self.scanned = through;
    }

    /// Moves the position past the first operation.
    pub(super) fn pop(&mut self) -> Option<Cached> {
        let first = self.operations.pop_front()?;
        self.bytes -= first.weight;
        match self.by_queue.get_mut(&first.queue) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = self.by_queue.remove(&first.queue),
        }
        Some(first)
    }

    /// Forgets the operations, so that they are read again.
    pub(super) fn clear(&mut self) {
        *self = Self {
            seen: self.seen - self.count(),
            ..Self::after(self.position())
        };
    }
}
