//! One open queue. Its indexes divide its operations into ranges:
//!
//! | range | its operations are |
//! | --- | --- |
//! | before `next` | done |
//! | from `next` to `read_through` | leased or cached |
//! | after that, up to `last` | only in the log, so that a refill has to read them |
//! | after the position of its consumer, or of its group's backlog | not part of the open queue yet |

use std::collections::VecDeque;
use std::sync::Arc;

use raftlog_consumer_model::stored::QueueWaitCause;
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LoggedOperation;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::lease::{QueueLease, QueueLeaseGrant};
use crate::read::weight;

/// A queue is a [suspect](crate::consumer::handlers::suspects) after this many expiries in a row.
const SUSPECT_EXPIRIES: u8 = 2;

/// An operation that was read, and is not leased.
#[derive(Debug, Clone)]
pub(crate) struct CachedOperation {
    pub(crate) operation: LoggedOperation,
    pub(crate) weight: usize,
    /// The key of its queue: its subject, or the empty string if the order is `log`.
    pub(crate) queue: Arc<str>,
}

impl CachedOperation {
    pub(crate) fn new(operation: LoggedOperation, queue: Arc<str>) -> Self {
        Self {
            weight: weight(&operation),
            operation,
            queue,
        }
    }

    pub(crate) fn index(&self) -> OperationIndex {
        OperationIndex(self.operation.index)
    }

    pub(crate) fn time(&self) -> UnixMicros {
        UnixMicros(self.operation.time_micros)
    }

    /// A cache would begin with room for four operations, but that of a job, or of one of very many groups, never gets a second.
    pub(super) fn push_to(self, cache: &mut VecDeque<Self>) {
        if cache.capacity() == 0 {
            cache.reserve_exact(1);
        }
        cache.push_back(self);
    }

    fn index_and_time(&self) -> (OperationIndex, UnixMicros) {
        (self.index(), self.time())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActiveDeliveryQueueState {
    /// The queue can be leased once its next operation is cached. Lower turns come first.
    Ready { turn: u64 },
    /// A worker has a lease, which expires at this time.
    Leased { until: MonotonicTime },
    /// The queue becomes ready at this time: after a backoff or postponement, or to look again for operations that are gone.
    Waiting { until: MonotonicTime },
    /// The queue becomes ready when its next operation, which has this time, is due.
    Scheduled { time: UnixMicros },
    /// The queue gets no lease until its owner retries it or drops its operation.
    Parked,
    /// The queue becomes ready when the command with this number is committed.
    Held { command: u64 },
}

/// The number of a queue's operations that are not done. It is valid while it is tracked, or the consumer has a pending count.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueueDepth {
    /// It may be negative while the depth is partial.
    pub(crate) count: i64,
    /// The pending count has yet to add the operations that the queue had when counting began.
    pub(crate) is_partial: bool,
    /// The count has followed every change of the queue, so a new pending count of a large table need not read the log for it.
    pub(crate) is_tracked: bool,
}

impl QueueDepth {
    /// The depth at the beginning of a pending count, which has to add the operations if their number is unknown.
    pub(crate) fn beginning_at(count: Option<u64>) -> Self {
        Self {
            count: count.unwrap_or(0).cast_signed(),
            is_partial: count.is_none(),
            is_tracked: count.is_some(),
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct OpenQueue {
    pub(crate) state: ActiveDeliveryQueueState,
    /// The operations before this index are done. It is the index of the queue's next operation if that is leased or cached, or if the
    /// queue has failed. Otherwise, it may be lower.
    pub(crate) next: OperationIndex,
    /// The time of `next`, or of an earlier operation.
    pub(crate) time: UnixMicros,
    /// The queue has no operation after this index, up to and including its position. The index need not belong to an operation of the
    /// queue: a queue that is loaded from the table begins with the position here.
    pub(crate) last: OperationIndex,
    /// The operations from `next` up to this index are leased or cached.
    pub(crate) read_through: OperationIndex,
    pub(crate) cached: VecDeque<CachedOperation>,
    pub(crate) cached_bytes: usize,
    pub(crate) lease: Option<QueueLease>,
    /// Failed attempts since the last progress or retry.
    pub(crate) failures: u32,
    /// The number of those `failures` that are the fault of the next operation. Only they count towards `max_attempts`.
    pub(crate) blamed: u32,
    /// The number of leases of named workers that have expired in a row.
    pub(crate) expiries: u8,
    /// Postponements since the last progress or retry.
    pub(crate) postponements: u32,
    /// It outlasts the wait, until the next failure or progress.
    pub(crate) wait_cause: QueueWaitCause,
    /// If the last wait was long, or the queue has postponements: the log time at which that wait ends.
    pub(crate) long_wait_until: Option<UnixMicros>,
    /// Why the last attempt has failed, or why its worker is blocked.
    pub(crate) error: String,
    /// The worker of the last failed attempt, if that was in this epoch.
    pub(crate) failed_worker: Option<WorkerName>,
    /// No worker has had a later operation of the queue, so the error quotes none.
    pub(crate) leased_through: OperationIndex,
    /// The operations up to this index were in a lease that failed, so each gets a lease of its own. That finds the one at fault.
    pub(crate) single_through: OperationIndex,
    /// Set if the last refill found that no member keeps the next operation. The members keep the operations from this index on.
    pub(crate) retained_from: Option<OperationIndex>,
    /// A read for this queue alone is in progress.
    pub(crate) is_reading: bool,
    /// No present worker has its subject in its filter.
    pub(crate) is_unserved: bool,
    /// Only with the order `log`: the lease or the failures may date from another filter, and belong to operations that no longer match.
    pub(crate) is_unchecked: bool,
    pub(crate) depth: QueueDepth,
}

impl OpenQueue {
    /// A queue whose operations from `next` to `last` have to be read.
    pub(crate) fn new(
        state: ActiveDeliveryQueueState,
        next: OperationIndex,
        time: UnixMicros,
        last: OperationIndex,
    ) -> Self {
        Self {
            state,
            next,
            time,
            last,
            read_through: next - 1,
            cached: VecDeque::new(),
            cached_bytes: 0,
            lease: None,
            failures: 0,
            blamed: 0,
            expiries: 0,
            postponements: 0,
            wait_cause: QueueWaitCause::default(),
            long_wait_until: None,
            error: String::new(),
            failed_worker: None,
            leased_through: OperationIndex(0),
            single_through: OperationIndex(0),
            retained_from: None,
            is_reading: false,
            is_unserved: false,
            is_unchecked: false,
            depth: QueueDepth::default(),
        }
    }

    /// Whether all its operations up to the position are leased or cached.
    pub(crate) fn is_complete(&self) -> bool {
        self.read_through >= self.last
    }

    /// Whether the queue can be closed.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_complete()
            && self.cached.is_empty()
            && !matches!(
                self.state,
                ActiveDeliveryQueueState::Leased { .. } | ActiveDeliveryQueueState::Held { .. }
            )
    }

    /// Whether the queue could become dormant now. It would lose its cache, and the token of an expired lease.
    pub(crate) fn can_be_dormant(&self) -> bool {
        let is_scheduled = matches!(self.state, ActiveDeliveryQueueState::Scheduled { .. });
        self.next <= self.last && !(self.is_leased() || is_scheduled || self.is_reading || self.is_unchecked)
    }

    /// Whether its failure survives a change of leader, even within the share.
    pub(crate) fn has_stored_failure(&self) -> bool {
        self.state == ActiveDeliveryQueueState::Parked || self.long_wait_until.is_some()
    }

    /// Whether its operations are likely to be leased soon, so that it pays to cache them.
    pub(crate) fn is_healthy(&self) -> bool {
        !self.is_retry()
            && !self.is_unserved
            && matches!(
                self.state,
                ActiveDeliveryQueueState::Ready { .. } | ActiveDeliveryQueueState::Leased { .. }
            )
    }

    pub(crate) fn is_leased(&self) -> bool {
        matches!(self.state, ActiveDeliveryQueueState::Leased { .. })
    }

    pub(crate) fn running_lease(&self) -> Option<&QueueLease> {
        self.lease.as_ref().filter(|_| self.is_leased())
    }

    /// The index by which clients know the queue: its next operation, or the one that its worker still runs after a drop or an update.
    pub(crate) fn reported_index(&self) -> OperationIndex {
        let emptied_at = self.running_lease().and_then(|lease| lease.emptied_at);
        emptied_at.unwrap_or(self.next)
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.expiries >= SUSPECT_EXPIRIES
    }

    /// Whether a lease of its next operation has failed, or was postponed.
    pub(crate) fn is_retry(&self) -> bool {
        self.failures > 0 || self.postponements > 0
    }

    /// Whether the queue waits for the end of a postponement.
    pub(crate) fn is_postponed(&self) -> bool {
        self.wait_cause == QueueWaitCause::Postponement
            && matches!(self.state, ActiveDeliveryQueueState::Waiting { .. })
            && self.retained_from.is_none()
    }

    /// Whether a worker has had its next operation, and has failed, postponed or parked it.
    pub(crate) fn has_failed(&self) -> bool {
        self.is_retry() || self.state == ActiveDeliveryQueueState::Parked
    }

    /// Caches the first operation of the queue after `read_through`.
    pub(crate) fn push(&mut self, cached: CachedOperation) {
        assert!(
            cached.index() > self.read_through,
            "the operations of a queue ascend"
        );
        self.read_through = cached.index();
        self.cached_bytes += cached.weight;
        cached.push_to(&mut self.cached);
        self.find_next();
    }

    fn pop(&mut self) -> Option<CachedOperation> {
        self.cached
            .pop_front()
            .inspect(|cached| self.cached_bytes -= cached.weight)
    }

    /// Leases the first `count` cached operations, and no longer keeps their data.
    pub(crate) fn lease(
        &mut self,
        now: MonotonicTime,
        terms: QueueLeaseGrant,
        count: usize,
    ) -> Vec<LoggedOperation> {
        assert!(
            matches!(self.state, ActiveDeliveryQueueState::Ready { .. }),
            "a queue has one lease at a time"
        );
        let operations = self
            .cached
            .iter()
            .take(count)
            .map(CachedOperation::index_and_time)
            .collect();
        let indexes = self.cached.iter().take(count).map(CachedOperation::index);
        self.leased_through = indexes.fold(self.leased_through, Ord::max);
        self.state = ActiveDeliveryQueueState::Leased {
            until: now + terms.timeout,
        };
        self.lease = Some(QueueLease::new(now, terms, operations));
        self.is_unchecked = false;
        (0..count).filter_map(|_| Some(self.pop()?.operation)).collect()
    }

    /// Counts the operations of the lease up to and including `through` as done. Returns their number. The lease itself does not end.
    pub(crate) fn finish(&mut self, now: MonotonicTime, through: OperationIndex) -> usize {
        let Some(lease) = &mut self.lease else { return 0 };
        let count = lease.operations.partition_point(|(index, _)| *index <= through);
        let last = lease.operations.drain(..count).next_back();
        if count > 0 {
            // After progress, another failure is a new one.
            lease.has_failed = false;
            lease.is_blamed = false;
            lease.progress_at = now;
        }
        self.depth.count = self.depth.count.saturating_sub_unsigned(count as u64);
        if let Some((last, _)) = last {
            self.skip_through(last);
        }
        count
    }

    /// Counts its operations up to this index as done.
    pub(crate) fn skip_through(&mut self, last: OperationIndex) {
        // The operations of an expired lease may be cached again.
        while self.cached.front().is_some_and(|cached| cached.index() <= last) {
            self.pop();
        }
        self.read_through = self.read_through.max(last);
        self.retained_from = None;
        self.clear_failures();
        self.find_next();
    }

    pub(crate) fn clear_failures(&mut self) {
        self.failures = 0;
        self.blamed = 0;
        self.expiries = 0;
        self.postponements = 0;
        self.wait_cause = QueueWaitCause::default();
        self.long_wait_until = None;
        self.error = String::new();
        self.failed_worker = None;
    }

    /// Updates `next` and `time` after the lease, the cache or `read_through` has changed.
    pub(crate) fn find_next(&mut self) {
        let leased = self
            .lease
            .as_ref()
            .and_then(|lease| lease.operations.front().copied());
        match leased.or_else(|| self.cached.front().map(CachedOperation::index_and_time)) {
            Some((index, time)) => {
                self.next = index;
                self.time = time;
            }
            None => self.next = self.read_through + 1,
        }
        // After a rewind, the lease may know a next operation that is beyond `read_through`.
        self.read_through = self.read_through.max(self.next - 1);
    }

    /// The number of its operations that are not done, if all of them are leased or cached.
    pub(crate) fn count(&self) -> Option<usize> {
        // The operations of the lease may be cached again.
        let first_cached = self
            .cached
            .front()
            .map_or(OperationIndex::MAX, CachedOperation::index);
        let leased = self.lease.as_ref().map_or(0, |lease| {
            lease
                .operations
                .partition_point(|(index, _)| *index < first_cached)
        });
        let is_known = self.is_complete() && !(self.is_unchecked && self.has_leased_operations());
        is_known.then_some(leased + self.cached.len())
    }

    /// Frees the cache. The operations from `next` on are read again, whether they are leased or not.
    pub(crate) fn rewind(&mut self) {
        self.cached = VecDeque::new();
        self.cached_bytes = 0;
        self.read_through = self.next - 1;
    }

    /// Counts the lease as a failed attempt. Returns false if it was already counted.
    pub(crate) fn fail(&mut self) -> bool {
        self.wait_cause = QueueWaitCause::Failure;
        let Some(lease) = self.lease.as_mut().filter(|lease| !lease.has_failed) else {
            return false;
        };
        let last = lease.operations.back().map_or(self.next, |(index, _)| *index);
        self.single_through = self.single_through.max(last);
        self.failures = self.failures.saturating_add(1);
        self.failed_worker = Some(lease.grant.worker.clone());
        lease.has_failed = true;
        true
    }

    /// Counts the failure of the lease towards `max_attempts`, if the lease had a single operation. It is counted at most once.
    pub(crate) fn blame(&mut self) {
        if let Some(lease) = self.lease.as_mut().filter(|it| it.is_single && !it.is_blamed) {
            lease.is_blamed = true;
            self.blamed = self.blamed.saturating_add(1);
        }
    }

    /// Takes the operations from a running lease, and lets it run on. An expired lease is forgotten. Either way, the operations from
    /// `next` on are read again.
    pub(crate) fn empty_lease(&mut self) {
        if !self.is_leased() {
            self.lease = None;
        }
        if let Some(lease) = &mut self.lease {
            lease.operations.clear();
            lease.emptied_at.get_or_insert(self.next);
        }
        self.rewind();
    }

    /// Whether the lease has operations that are not done.
    pub(crate) fn has_leased_operations(&self) -> bool {
        self.lease
            .as_ref()
            .is_some_and(|lease| !lease.operations.is_empty())
    }
}

/// The longest prefix of a text that has at most this many bytes.
pub(crate) fn truncated(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}
