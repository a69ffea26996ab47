//! The compact form of an open queue.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use raftlog_consumer_model::stored::{QueueWaitCause, StoredQueueExtent, StoredQueueRow, StoredRetryWait};
use raftlog_model::ids::OperationIndex;
use raftlog_time::UnixMicros;

use crate::consumer::parts::queue::{ActiveDeliveryQueueState, OpenQueue, QueueDepth, truncated};

/// The dormant queues of a consumer share up to this many different errors.
const SHARED_ERRORS_MAX: usize = 1_024;
/// A queue keeps this much of any further error.
const OWN_ERROR_BYTES_MAX: usize = 40;
/// A stored row has this much of the error. While a new leader loads the table, it has both forms of each queue in memory.
const STORED_ERROR_BYTES_MAX: usize = 100;

/// The errors that dormant queues share. An error is forgotten with its last queue, because it may quote erased data.
#[derive(Debug, Default)]
pub(super) struct SharedQueueErrors(BTreeSet<Arc<String>>);

impl SharedQueueErrors {
    fn share(&mut self, queue: &OpenQueue) -> Option<Arc<String>> {
        // When a table is loaded, the errors that were cut must not displace those that were shared.
        if queue.error.len() <= OWN_ERROR_BYTES_MAX {
            return None;
        }
        if self.0.len() < SHARED_ERRORS_MAX && !self.0.contains(&queue.error) {
            self.0.insert(Arc::new(queue.error.clone()));
        }
        self.0.get(&queue.error).cloned()
    }

    pub(super) fn release(&mut self, queue: DormantQueue) {
        // The two owners are the queue and the set.
        if let Some(error) = queue.shared_error.filter(|error| Arc::strong_count(error) == 2) {
            self.0.remove(&error);
        }
    }
}

/// The event for which a dormant queue waits. In the last three, that is its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DormantQueueLane {
    Parked,
    Waiting,
    Unserved,
    FirstAttempt,
    FirstRetry,
    LaterRetry,
}

/// The facts that a status asks about. The oldest queue of a class can therefore stand for all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DormantQueueClass {
    pub(crate) lane: DormantQueueLane,
    wait_cause: u8,
    has_problem: bool,
    is_gone: bool,
}

/// An [`OpenQueue`] without lease and cache, which describes the fields.
#[derive(Debug)]
pub(crate) struct DormantQueue {
    /// The subject, and the beginning of the error if that is not shared.
    text: Box<str>,
    subject_bytes: u16,
    /// This pointer has half the size of an `Arc<str>`.
    shared_error: Option<Arc<String>>,
    pub(super) state: ActiveDeliveryQueueState,
    pub(crate) next: OperationIndex,
    pub(crate) last: OperationIndex,
    pub(crate) time: UnixMicros,
    long_wait_until: Option<NonZeroU64>,
    retained_from: Option<NonZeroU64>,
    /// The number of indexes from `next` up to `single_through`.
    single_span: u32,
    failures: u32,
    blamed: u32,
    postponements: u32,
    expiries: u8,
    wait_cause: QueueWaitCause,
    pub(crate) depth: i64,
    is_depth_partial: bool,
    pub(super) is_depth_tracked: bool,
    pub(crate) is_unserved: bool,
}

// With its text and its entries in the indexes, a queue has to stay below 300 bytes.
const _: () = assert!(size_of::<DormantQueue>() <= 112);

impl DormantQueue {
    pub(super) fn new(subject: &str, queue: &OpenQueue, errors: &mut SharedQueueErrors) -> Self {
        let shared_error = errors.share(queue);
        let own_bytes = if shared_error.is_some() {
            0
        } else {
            queue.error.floor_char_boundary(OWN_ERROR_BYTES_MAX)
        };
        Self {
            text: [subject, &queue.error[..own_bytes]].concat().into(),
            subject_bytes: u16::try_from(subject.len()).expect("subjects are short"),
            shared_error,
            state: queue.state,
            next: queue.next,
            last: queue.last,
            time: queue.time,
            long_wait_until: queue.long_wait_until.and_then(|time| NonZeroU64::new(time.0)),
            retained_from: queue.retained_from.and_then(|index| NonZeroU64::new(index.0)),
            single_span: span(queue.next - 1, queue.single_through),
            failures: queue.failures,
            blamed: queue.blamed,
            postponements: queue.postponements,
            expiries: queue.expiries,
            wait_cause: queue.wait_cause,
            depth: queue.depth.count,
            is_depth_partial: queue.depth.is_partial,
            is_depth_tracked: queue.depth.is_tracked,
            is_unserved: queue.is_unserved,
        }
    }

    pub(crate) fn subject(&self) -> &str {
        &self.text[..usize::from(self.subject_bytes)]
    }

    pub(crate) fn error(&self) -> &str {
        self.shared_error
            .as_deref()
            .map_or(&self.text[usize::from(self.subject_bytes)..], String::as_str)
    }

    pub(crate) fn to_open(&self) -> OpenQueue {
        OpenQueue {
            failures: self.failures,
            blamed: self.blamed,
            expiries: self.expiries,
            postponements: self.postponements,
            wait_cause: self.wait_cause,
            long_wait_until: self.long_wait_until.map(|time| UnixMicros(time.get())),
            error: self.error().to_owned(),
            leased_through: self.last,
            single_through: self.next - 1 + u64::from(self.single_span),
            retained_from: self.retained_from.map(|index| OperationIndex(index.get())),
            is_unserved: self.is_unserved,
            depth: QueueDepth {
                count: self.depth,
                is_partial: self.is_depth_partial,
                is_tracked: self.is_depth_tracked,
            },
            ..OpenQueue::new(self.state, self.next, self.time, self.last)
        }
    }

    pub(crate) fn to_stored(&self) -> StoredQueueRow {
        let is_parked = self.state == ActiveDeliveryQueueState::Parked;
        let wait = self
            .long_wait_until
            .filter(|_| !is_parked)
            .map(|until| StoredRetryWait {
                until: UnixMicros(until.get()),
                blamed: self.blamed,
                expiries: self.expiries,
                cause: self.wait_cause,
                postponements: self.postponements,
            });
        let depth = u32::try_from(self.depth).ok().filter(|_| self.is_depth_tracked);
        // Loading restores the error of no other queue.
        let has_failure = is_parked || wait.is_some() || self.failures > 0;
        let error = if has_failure { self.error() } else { "" };
        StoredQueueRow {
            next: self.next,
            time: self.time,
            is_parked,
            attempts: self.failures,
            wait,
            error: truncated(error, STORED_ERROR_BYTES_MAX),
            extent: Some(StoredQueueExtent {
                span: span(self.next, self.last),
                depth: depth.unwrap_or(0),
            }),
        }
    }

    /// The log time at which its postponement has ended, if it has had no lease since.
    pub(super) fn overdue_since(&self) -> Option<u64> {
        let is_waiting =
            matches!(self.state, ActiveDeliveryQueueState::Waiting { .. }) && self.retained_from.is_none();
        let is_overdue = self.wait_cause == QueueWaitCause::Postponement && !is_waiting;
        self.long_wait_until.filter(|_| is_overdue).map(NonZeroU64::get)
    }

    pub(crate) fn class(&self) -> DormantQueueClass {
        let lane = match (self.state, self.failures.saturating_add(self.postponements)) {
            (ActiveDeliveryQueueState::Parked, _) => DormantQueueLane::Parked,
            (ActiveDeliveryQueueState::Waiting { .. }, _) => DormantQueueLane::Waiting,
            _ if self.is_unserved => DormantQueueLane::Unserved,
            (_, 0) => DormantQueueLane::FirstAttempt,
            _ if self.retained_from.is_some() => DormantQueueLane::FirstAttempt,
            (_, 1) => DormantQueueLane::FirstRetry,
            _ => DormantQueueLane::LaterRetry,
        };
        DormantQueueClass {
            lane,
            wait_cause: self.wait_cause as u8,
            has_problem: self.failures > 0 || !self.error().is_empty(),
            is_gone: self.retained_from.is_some(),
        }
    }
}

fn span(from: OperationIndex, to: OperationIndex) -> u32 {
    u32::try_from(to.0.saturating_sub(from.0)).unwrap_or(u32::MAX)
}
