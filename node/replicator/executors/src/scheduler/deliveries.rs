//! Operations and batches from their first attempt until they are executed, parked or skipped.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_time::MonotonicTime;

use super::backlog::ClaimedBacklogOperation;
use super::messages::{DeliveryAttemptId, OperationDeliveryFailure};

/// Numbers the operations of all attempts in the order in which the attempts begin. It tells which of two attempts came later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct DeliveryAttemptSequence(pub(super) u64);

/// The beginning of an attempt.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DeliveryAttemptStart {
    /// The sequence number of its first operation.
    pub(super) sequence: DeliveryAttemptSequence,
    pub(super) time: MonotonicTime,
    /// The highest sequence number that had succeeded by then; 0 if none had.
    pub(super) succeeded: DeliveryAttemptSequence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryAttemptKind {
    /// The delivery takes one of the `parallel` slots, also between its attempts, so that a failing endpoint gets no further operations.
    Ordinary,
    /// The delivery is parked if it fails while other subjects succeed. It takes no slot, so that they can be attempted.
    Suspect,
    /// A single attempt at a held operation that has failed before.
    ParkedRetry,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryPhase {
    /// The next attempt may begin at this time. `Time::default()` means at once.
    Due(MonotonicTime),
    Running,
    /// The delivery has failed permanently, with `--on-failure stop`.
    Stopped,
}

/// The failed attempts of a delivery.
#[derive(Debug)]
pub(super) struct DeliveryRetryState {
    pub(super) last: OperationDeliveryFailure,
    /// The attempts that count towards the limits.
    pub(super) counted: u64,
    /// The next sequence number at the time of the last failure. An attempt with this number or a higher number began after that failure.
    pub(super) next_sequence: DeliveryAttemptSequence,
    /// The earliest time for the next attempt that the endpoint accepts.
    pub(super) not_before: MonotonicTime,
}

#[derive(Debug)]
pub(super) struct ScheduledDelivery {
    /// The operations of the next attempt, in log order. Never empty.
    pub(super) claims: Vec<ClaimedBacklogOperation>,
    /// The second halves of a halved batch. The last is next.
    pub(super) halves: Vec<Vec<ClaimedBacklogOperation>>,
    /// The batch that this is a part of has failed too often: parts are halved at their first failure.
    pub(super) is_halving: bool,
    pub(super) role: DeliveryAttemptKind,
    pub(super) phase: DeliveryPhase,
    /// The beginning of the first attempt; absent before it.
    pub(super) first: Option<DeliveryAttemptStart>,
    /// The beginning of the last attempt.
    pub(super) last: DeliveryAttemptStart,
    pub(super) failing: Option<DeliveryRetryState>,
    /// A suspect that is tried again early when a later attempt of another subject succeeds.
    pub(super) awaits_success: bool,
}

impl ScheduledDelivery {
    pub(super) fn new(claims: Vec<ClaimedBacklogOperation>, role: DeliveryAttemptKind) -> Self {
        assert!(!claims.is_empty(), "a delivery has operations");
        Self {
            claims,
            halves: Vec::new(),
            is_halving: false,
            role,
            phase: DeliveryPhase::Due(MonotonicTime::default()),
            first: None,
            last: DeliveryAttemptStart::default(),
            failing: None,
            awaits_success: false,
        }
    }

    pub(super) fn first_sequence(&self) -> DeliveryAttemptSequence {
        self.first.unwrap_or(self.last).sequence
    }
}

/// All deliveries, with the orders in which they are looked up. A delivery is taken out to be changed, and gets a new ID when it returns.
#[derive(Debug, Default)]
pub(super) struct DeliveryTable {
    all: BTreeMap<DeliveryAttemptId, ScheduledDelivery>,
    last_id: u64,
    due: BTreeSet<(MonotonicTime, DeliveryAttemptId)>,
    due_suspects: BTreeSet<(MonotonicTime, DeliveryAttemptId)>,
    stopped: BTreeSet<(DeliveryAttemptSequence, DeliveryAttemptId)>,
    /// By the sequence number of their first attempt.
    failing: BTreeSet<(DeliveryAttemptSequence, DeliveryAttemptId)>,
    /// By the first sequence number whose success they wait for.
    awaiting_success: BTreeSet<(DeliveryAttemptSequence, DeliveryAttemptId)>,
    running: usize,
    suspects: usize,
    parked_retries: usize,
}

/// Whether a delivery enters the lists and counts of [`DeliveryTable`], or leaves them.
#[derive(Clone, Copy)]
enum DeliveryTableChange {
    Enters,
    Leaves,
}

impl DeliveryTable {
    pub(super) fn insert(&mut self, delivery: ScheduledDelivery) -> DeliveryAttemptId {
        self.last_id += 1;
        let id = DeliveryAttemptId(self.last_id);
        self.update_lists(id, &delivery, DeliveryTableChange::Enters);
        self.all.insert(id, delivery);
        id
    }

    pub(super) fn remove(&mut self, id: DeliveryAttemptId) -> ScheduledDelivery {
        let delivery = self.all.remove(&id).expect("the delivery exists");
        self.update_lists(id, &delivery, DeliveryTableChange::Leaves);
        delivery
    }

    fn update_lists(
        &mut self,
        id: DeliveryAttemptId,
        delivery: &ScheduledDelivery,
        listing: DeliveryTableChange,
    ) {
        fn set<T: Ord>(list: &mut BTreeSet<T>, value: T, listing: DeliveryTableChange) {
            match listing {
                DeliveryTableChange::Enters => list.insert(value),
                DeliveryTableChange::Leaves => list.remove(&value),
            };
        }
        let count = |count: &mut usize| match listing {
            DeliveryTableChange::Enters => *count += 1,
            DeliveryTableChange::Leaves => *count -= 1,
        };
        match (delivery.phase, delivery.role) {
            (DeliveryPhase::Due(due), DeliveryAttemptKind::Suspect) => {
                set(&mut self.due_suspects, (due, id), listing);
            }
            (DeliveryPhase::Due(due), _) => set(&mut self.due, (due, id), listing),
            (DeliveryPhase::Running, _) => count(&mut self.running),
            (DeliveryPhase::Stopped, _) => set(&mut self.stopped, (delivery.first_sequence(), id), listing),
        }
        match delivery.role {
            DeliveryAttemptKind::Ordinary => {}
            DeliveryAttemptKind::Suspect => count(&mut self.suspects),
            DeliveryAttemptKind::ParkedRetry => count(&mut self.parked_retries),
        }
        if let Some(failing) = &delivery.failing {
            set(&mut self.failing, (delivery.first_sequence(), id), listing);
            if delivery.awaits_success {
                set(&mut self.awaiting_success, (failing.next_sequence, id), listing);
            }
        }
    }

    pub(super) fn get(&self, id: DeliveryAttemptId) -> &ScheduledDelivery {
        &self.all[&id]
    }

    pub(super) fn running(&self) -> usize {
        self.running
    }

    /// The number of deliveries that take a slot.
    pub(super) fn slots(&self) -> usize {
        self.all.len() - self.suspects
    }

    pub(super) fn parked_retries(&self) -> usize {
        self.parked_retries
    }

    /// Whether every delivery has failed before.
    pub(super) fn all_fail(&self) -> bool {
        self.failing.len() + self.parked_retries == self.all.len()
    }

    pub(super) fn first_due(&self) -> Option<(MonotonicTime, DeliveryAttemptId)> {
        self.due.first().copied()
    }

    pub(super) fn first_due_suspect(&self) -> Option<(MonotonicTime, DeliveryAttemptId)> {
        self.due_suspects.first().copied()
    }

    pub(super) fn first_stopped(&self) -> Option<DeliveryAttemptId> {
        self.stopped.first().map(|(_, id)| *id)
    }

    /// The deliveries that have failed, oldest first, with the sequence number of their first attempt.
    pub(super) fn failing(
        &self,
    ) -> impl DoubleEndedIterator<Item = (DeliveryAttemptSequence, DeliveryAttemptId)> {
        self.failing.iter().copied()
    }

    pub(super) fn first_awaiting_success(&self) -> Option<(DeliveryAttemptSequence, DeliveryAttemptId)> {
        self.awaiting_success.first().copied()
    }
}
