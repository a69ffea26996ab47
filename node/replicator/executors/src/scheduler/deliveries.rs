//! Operations and batches from their first attempt until they are executed, parked or skipped.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_time::MonotonicTime;

use super::backlog::ClaimedOperation;
use super::messages::{AttemptId, OperationFailure};

/// Numbers the operations of all attempts in the order in which the attempts begin. It tells which of two attempts came later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct AttemptSequence(pub(super) u64);

/// The beginning of an attempt.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AttemptStart {
    /// The sequence number of its first operation.
    pub(super) sequence: AttemptSequence,
    pub(super) time: MonotonicTime,
    /// The highest sequence number that had succeeded by then; 0 if none had.
    pub(super) succeeded: AttemptSequence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryRole {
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
    pub(super) last: OperationFailure,
    /// The attempts that count towards the limits.
    pub(super) counted: u64,
    /// The next sequence number at the time of the last failure. An attempt with this number or a higher number began after that failure.
    pub(super) next_sequence: AttemptSequence,
    /// The earliest time for the next attempt that the endpoint accepts.
    pub(super) not_before: MonotonicTime,
}

#[derive(Debug)]
pub(super) struct ScheduledDelivery {
    /// The operations of the next attempt, in log order. Never empty.
    pub(super) claims: Vec<ClaimedOperation>,
    /// The second halves of a halved batch. The last is next.
    pub(super) halves: Vec<Vec<ClaimedOperation>>,
    /// The batch that this is a part of has failed too often: parts are halved at their first failure.
    pub(super) is_halving: bool,
    pub(super) role: DeliveryRole,
    pub(super) phase: DeliveryPhase,
    /// The beginning of the first attempt; absent before it.
    pub(super) first: Option<AttemptStart>,
    /// The beginning of the last attempt.
    pub(super) last: AttemptStart,
    pub(super) failing: Option<DeliveryRetryState>,
    /// A suspect that is tried again early when a later attempt of another subject succeeds.
    pub(super) awaits_success: bool,
}

impl ScheduledDelivery {
    pub(super) fn new(claims: Vec<ClaimedOperation>, role: DeliveryRole) -> Self {
        assert!(!claims.is_empty(), "a delivery has operations");
        Self {
            claims,
            halves: Vec::new(),
            is_halving: false,
            role,
            phase: DeliveryPhase::Due(MonotonicTime::default()),
            first: None,
            last: AttemptStart::default(),
            failing: None,
            awaits_success: false,
        }
    }

    pub(super) fn first_sequence(&self) -> AttemptSequence {
        self.first.unwrap_or(self.last).sequence
    }
}

/// All deliveries, with the orders in which they are looked up. A delivery is taken out to be changed, and gets a new ID when it returns.
#[derive(Debug, Default)]
pub(super) struct DeliveryTable {
    all: BTreeMap<AttemptId, ScheduledDelivery>,
    last_id: u64,
    due: BTreeSet<(MonotonicTime, AttemptId)>,
    due_suspects: BTreeSet<(MonotonicTime, AttemptId)>,
    stopped: BTreeSet<(AttemptSequence, AttemptId)>,
    /// By the sequence number of their first attempt.
    failing: BTreeSet<(AttemptSequence, AttemptId)>,
    /// By the first sequence number whose success they wait for.
    awaiting_success: BTreeSet<(AttemptSequence, AttemptId)>,
    running: usize,
    suspects: usize,
    parked_retries: usize,
}

/// Whether a delivery enters the lists and counts of [`DeliveryTable`], or leaves them.
#[derive(Clone, Copy)]
enum DeliveryListChange {
    Enters,
    Leaves,
}

impl DeliveryTable {
    pub(super) fn insert(&mut self, delivery: ScheduledDelivery) -> AttemptId {
        self.last_id += 1;
        let id = AttemptId(self.last_id);
        self.update_lists(id, &delivery, DeliveryListChange::Enters);
        self.all.insert(id, delivery);
        id
    }

    pub(super) fn remove(&mut self, id: AttemptId) -> ScheduledDelivery {
        let delivery = self.all.remove(&id).expect("the delivery exists");
        self.update_lists(id, &delivery, DeliveryListChange::Leaves);
        delivery
    }

    fn update_lists(&mut self, id: AttemptId, delivery: &ScheduledDelivery, listing: DeliveryListChange) {
        fn set<T: Ord>(list: &mut BTreeSet<T>, value: T, listing: DeliveryListChange) {
            match listing {
                DeliveryListChange::Enters => list.insert(value),
                DeliveryListChange::Leaves => list.remove(&value),
            };
        }
        let count = |count: &mut usize| match listing {
            DeliveryListChange::Enters => *count += 1,
            DeliveryListChange::Leaves => *count -= 1,
        };
        match (delivery.phase, delivery.role) {
            (DeliveryPhase::Due(due), DeliveryRole::Suspect) => {
                set(&mut self.due_suspects, (due, id), listing);
            }
            (DeliveryPhase::Due(due), _) => set(&mut self.due, (due, id), listing),
            (DeliveryPhase::Running, _) => count(&mut self.running),
            (DeliveryPhase::Stopped, _) => set(&mut self.stopped, (delivery.first_sequence(), id), listing),
        }
        match delivery.role {
            DeliveryRole::Ordinary => {}
            DeliveryRole::Suspect => count(&mut self.suspects),
            DeliveryRole::ParkedRetry => count(&mut self.parked_retries),
        }
        if let Some(failing) = &delivery.failing {
            set(&mut self.failing, (delivery.first_sequence(), id), listing);
            if delivery.awaits_success {
                set(&mut self.awaiting_success, (failing.next_sequence, id), listing);
            }
        }
    }

    pub(super) fn get(&self, id: AttemptId) -> &ScheduledDelivery {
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

    pub(super) fn first_due(&self) -> Option<(MonotonicTime, AttemptId)> {
        self.due.first().copied()
    }

    pub(super) fn first_due_suspect(&self) -> Option<(MonotonicTime, AttemptId)> {
        self.due_suspects.first().copied()
    }

    pub(super) fn first_stopped(&self) -> Option<AttemptId> {
        self.stopped.first().map(|(_, id)| *id)
    }

    /// The deliveries that have failed, oldest first, with the sequence number of their first attempt.
    pub(super) fn failing(&self) -> impl DoubleEndedIterator<Item = (AttemptSequence, AttemptId)> {
        self.failing.iter().copied()
    }

    pub(super) fn first_awaiting_success(&self) -> Option<(AttemptSequence, AttemptId)> {
        self.awaiting_success.first().copied()
    }
}
