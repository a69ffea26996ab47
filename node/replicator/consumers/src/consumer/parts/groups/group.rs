//! A group and its backlog. The backlog's indexes divide the group's operations into ranges:
//!
//! | range | its operations are |
//! | --- | --- |
//! | before `next` | done, or in open queues |
//! | from `next` to the end of `matches` | cached |
//! | after that, up to `last` | only in the log, so that a refill has to read them |
//! | after the consumer's position | not part of the backlog yet |

use std::collections::BTreeSet;
use std::sync::Arc;

use raftlog_consumer_model::stored::StoredGroupRow;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1::LoggedOperation;
use raftlog_time::UnixMicros;

use crate::consumer::parts::backlog::RetentionGap;
use crate::consumer::parts::queue::{CachedOperation, QueueDepth};
use crate::consumer::parts::read_ahead::ReadAheadBuffer;
use crate::pool::QueueFootprint;

/// A group that has open queues or a backlog.
#[derive(Debug)]
pub(crate) struct SubjectGroup {
    pub(crate) name: Arc<str>,
    pub(crate) priority: i32,
    /// Among groups with the same priority, lower turns come first.
    pub(super) turn: u64,
    /// Its leases alternate between a queue that is not open yet and the one that has been ready longest. The former is next.
    pub(crate) opens_next: bool,
    /// Its open queues, whether they are active or dormant.
    pub(crate) footprint: QueueFootprint,
    /// Its part of the list [`FirstAttempt`](crate::consumer::parts::queues::DeliveryQueueSchedulingClass::FirstAttempt).
    pub(crate) ready: BTreeSet<(u64, Arc<str>)>,
    /// The number of its ready queues whose next operation has to be read.
    pub(crate) unread_queues: usize,
    /// The number of its running leases.
    pub(crate) leased: u32,
    pub(crate) backlog: Option<Box<GroupBacklog>>,
}

impl SubjectGroup {
    pub(super) fn new(name: Arc<str>, priority: i32, turn: u64) -> Self {
        Self {
            name,
            priority,
            turn,
            opens_next: true,
            footprint: QueueFootprint::default(),
            ready: BTreeSet::new(),
            unread_queues: 0,
            leased: 0,
            backlog: None,
        }
    }

    /// Its backlog. If it has none, one begins for the operation with this index and time, which the caller has to add.
    pub(super) fn backlog_or_begin(&mut self, next: OperationIndex, time: UnixMicros) -> &mut GroupBacklog {
        self.backlog.get_or_insert_with(|| {
            let mut backlog = GroupBacklog::new(StoredGroupRow { next, time }, next - 1);
            backlog.depth.is_tracked = true;
            Box::new(backlog)
        })
    }

    /// Whether it has a first attempt, or a read may bring one.
    pub(crate) fn has_work(&self) -> bool {
        !self.ready.is_empty()
            || self.is_unread()
            || self
                .backlog
                .as_ref()
                .is_some_and(|it| it.matches.first().is_some())
    }

    /// The number of its queues that are leased, or ready for a first attempt.
    pub(crate) fn busy_queues(&self) -> usize {
        self.leased as usize + self.unread_queues + self.ready.len()
    }

    /// Whether a read may bring its next lease.
    pub(crate) fn is_unread(&self) -> bool {
        self.unread_queues > 0 || self.backlog.as_deref().is_some_and(GroupBacklog::is_unread)
    }
}

/// The operations of a group that the consumer's position has passed, and that no queue has yet. The group has a position of its own before
/// them, so any number of them costs one row.
#[derive(Debug)]
pub(crate) struct GroupBacklog {
    /// The first of them. They also determine the group's position.
    pub(crate) matches: ReadAheadBuffer,
    /// The group has no operation after this index, up to and including the consumer's position.
    pub(crate) last: OperationIndex,
    /// The time of the next operation, or of an earlier one.
    pub(crate) time: UnixMicros,
    pub(crate) depth: QueueDepth,
    /// A refill that begins at its first unread operation is in progress.
    pub(crate) is_reading: bool,
    /// Set if the last refill found that no member keeps its first unread operation.
    pub(crate) gap: Option<RetentionGap>,
    /// The last operation that it has handed over went to a queue that was open already, as in a group with one busy subject. Its next read
    /// may then bring no lease either, so no pull waits for it.
    pub(crate) feeds_open_queues: bool,
}

impl GroupBacklog {
    /// A backlog whose operations up to `last` have to be read.
    pub(super) fn new(row: StoredGroupRow, last: OperationIndex) -> Self {
        Self {
            matches: ReadAheadBuffer::after(row.next - 1),
            last,
            time: row.time,
            depth: QueueDepth::default(),
            is_reading: false,
            gap: None,
            feeds_open_queues: false,
        }
    }

    /// The index of its next operation if that is cached. Otherwise it may be lower, also than the end of its [sweep](super::sweep).
    pub(crate) fn next(&self) -> OperationIndex {
        self.matches.position() + 1
    }

    pub(crate) fn to_stored(&self) -> StoredGroupRow {
        StoredGroupRow {
            next: self.next(),
            time: self.time,
        }
    }

    /// Whether all its operations are cached.
    pub(crate) fn is_complete(&self) -> bool {
        self.matches.scanned() >= self.last
    }

    pub(super) fn is_finished(&self) -> bool {
        self.is_complete() && self.matches.first().is_none()
    }

    /// Whether its next operation has to be read, and can be.
    pub(crate) fn is_unread(&self) -> bool {
        self.matches.first().is_none() && self.gap.is_none()
    }

    /// Whether it is unread, and no refill has begun.
    pub(crate) fn awaits_refill(&self) -> bool {
        self.is_unread() && !self.is_reading
    }

    /// Set if its next operation is gone.
    pub(crate) fn blocking_gap(&self) -> Option<RetentionGap> {
        self.gap.filter(|_| self.matches.first().is_none())
    }

    /// The number of its operations, if all of them are cached or its depth is tracked.
    pub(crate) fn known_depth(&self) -> Option<u64> {
        let tracked = u64::try_from(self.depth.count)
            .ok()
            .filter(|_| self.depth.is_tracked);
        self.is_complete().then(|| self.matches.count()).or(tracked)
    }

    /// Takes its operations from a read that continues it up to `through`, as far as it has room. Returns the number that it has taken.
    pub(crate) fn refill(
        &mut self,
        operations: impl IntoIterator<Item = LoggedOperation>,
        through: OperationIndex,
        bytes_max: usize,
    ) -> usize {
        self.gap = None;
        let known = self.matches.scanned();
        let mut used = 0;
        for operation in operations.into_iter().filter(|it| it.index > known.0) {
            let queue = operation.subject.as_str().into();
            if !self.offer(CachedOperation::new(operation, queue), Some(bytes_max)) {
                plant!(FullGroupSkipsOperations, continue);
                return used;
            }
            used += 1;
        }
        self.skip_through(through);
        used
    }

    /// Notes that it has no further operation up to this index.
    pub(super) fn skip_through(&mut self, index: OperationIndex) {
        self.matches.skip_through(index.min(self.last));
    }

    /// Takes the first operation after the cached ones, if the cache is empty or stays within `bytes_max`. Returns whether it has taken it.
    /// Otherwise, a refill can begin at that operation.
    pub(super) fn offer(&mut self, cached: CachedOperation, bytes_max: Option<usize>) -> bool {
        let is_next = self.matches.first().is_none();
        if is_next {
            self.time = cached.time();
        }
        let fits = bytes_max.is_some_and(|max| is_next || self.matches.bytes() + cached.weight <= max);
        if fits {
            self.matches.push_cached(cached);
        } else {
            self.matches.skip_through(cached.index() - 1);
        }
        fits
    }

    /// Forgets the operations that reads have found, because a read may now find others.
    pub(crate) fn restart(&mut self) {
        self.matches.clear();
        self.is_reading = false;
        self.gap = None;
    }

    /// Moves the group's position past its next operation.
    pub(crate) fn pop(&mut self) -> Option<CachedOperation> {
        let first = self.matches.pop()?;
        self.time = self.matches.first().unwrap_or(&first).time();
        self.depth.count -= 1;
        Some(first)
    }
}
