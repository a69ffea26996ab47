//! Operations and batches from their first attempt until they are executed, parked or skipped.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_time::MonotonicTime;

use super::backlog::Claim;
use super::messages::{AttemptId, Failure};

/// Numbers the operations of all attempts in the order in which the attempts begin. It tells which of two attempts came later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Sequence(pub(super) u64);

/// The beginning of an attempt.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Beginning {
    /// The sequence number of its first operation.
    pub(super) sequence: Sequence,
    pub(super) time: MonotonicTime,
    /// The highest sequence number that had succeeded by then; 0 if none had.
    pub(super) succeeded: Sequence,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The delivery takes one of the `parallel` slots, also between its attempts, so that a failing endpoint gets no further operations.
    Ordinary,
    /// The delivery is parked if it fails while other subjects succeed. It takes no slot, so that they can be attempted.
    Suspect,
    /// A single attempt at a held operation that has failed before.
    ParkedRetry,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The next attempt may begin at this time. `Time::default()` means at once.
    Due(MonotonicTime),
    Running,
    /// With `--on-failure stop`.
    GivenUp,
}

/// The failed attempts of a delivery.
#[derive(Debug)]
pub(super) struct Failing {
    pub(super) last: Failure,
    /// The attempts that count towards the limits.
    pub(super) counted: u64,
    /// The next sequence number at the time of the last failure. An attempt with this number or a higher number began after that failure.
    pub(super) next_sequence: Sequence,
    /// The earliest time for the next attempt that the endpoint accepts.
    pub(super) not_before: MonotonicTime,
}

#[derive(Debug)]
pub(super) struct Delivery {
    /// The operations of the next attempt, in log order. Never empty.
    pub(super) claims: Vec<Claim>,
    /// The second halves of a halved batch. The last is next.
    pub(super) halves: Vec<Vec<Claim>>,
    /// The batch that this is a part of has failed too often: parts are halved at their first failure.
    pub(super) is_halving: bool,
    pub(super) role: Role,
    pub(super) phase: Phase,
    /// The beginning of the first attempt; absent before it.
    pub(super) first: Option<Beginning>,
    /// The beginning of the last attempt.
    pub(super) last: Beginning,
    pub(super) failing: Option<Failing>,
    /// A suspect that is tried again early when a later attempt of another subject succeeds.
    pub(super) awaits_success: bool,
}

impl Delivery {
    pub(super) fn new(claims: Vec<Claim>, role: Role) -> Self {
        assert!(!claims.is_empty(), "a delivery has operations");
        Self {
            claims,
            halves: Vec::new(),
            is_halving: false,
            role,
            phase: Phase::Due(MonotonicTime::default()),
            first: None,
            last: Beginning::default(),
            failing: None,
            awaits_success: false,
        }
    }

    pub(super) fn first_sequence(&self) -> Sequence {
        self.first.unwrap_or(self.last).sequence
    }
}

/// All deliveries, with the orders in which they are looked up. A delivery is taken out to be changed, and gets a new ID when it returns.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    all: BTreeMap<AttemptId, Delivery>,
    last_id: u64,
    due: BTreeSet<(MonotonicTime, AttemptId)>,
    due_suspects: BTreeSet<(MonotonicTime, AttemptId)>,
    given_up: BTreeSet<(Sequence, AttemptId)>,
    /// By the sequence number of their first attempt.
    failing: BTreeSet<(Sequence, AttemptId)>,
    /// By the first sequence number whose success they wait for.
    awaiting_success: BTreeSet<(Sequence, AttemptId)>,
    running: usize,
    suspects: usize,
    parked_retries: usize,
}

/// Whether a delivery enters the lists and counts of [`Deliveries`], or leaves them.
#[derive(Clone, Copy)]
enum Listing {
    Enters,
    Leaves,
}

impl Deliveries {
    pub(super) fn insert(&mut self, delivery: Delivery) -> AttemptId {
        self.last_id += 1;
        let id = AttemptId(self.last_id);
        self.update_lists(id, &delivery, Listing::Enters);
        self.all.insert(id, delivery);
        id
    }

    pub(super) fn remove(&mut self, id: AttemptId) -> Delivery {
        let delivery = self.all.remove(&id).expect("the delivery exists");
        self.update_lists(id, &delivery, Listing::Leaves);
        delivery
    }

    fn update_lists(&mut self, id: AttemptId, delivery: &Delivery, listing: Listing) {
        fn set<T: Ord>(list: &mut BTreeSet<T>, value: T, listing: Listing) {
            match listing {
                Listing::Enters => list.insert(value),
                Listing::Leaves => list.remove(&value),
            };
        }
        let count = |count: &mut usize| match listing {
            Listing::Enters => *count += 1,
            Listing::Leaves => *count -= 1,
        };
        match (delivery.phase, delivery.role) {
            (Phase::Due(due), Role::Suspect) => set(&mut self.due_suspects, (due, id), listing),
            (Phase::Due(due), _) => set(&mut self.due, (due, id), listing),
            (Phase::Running, _) => count(&mut self.running),
            (Phase::GivenUp, _) => set(&mut self.given_up, (delivery.first_sequence(), id), listing),
        }
        match delivery.role {
            Role::Ordinary => {}
            Role::Suspect => count(&mut self.suspects),
            Role::ParkedRetry => count(&mut self.parked_retries),
        }
        if let Some(failing) = &delivery.failing {
            set(&mut self.failing, (delivery.first_sequence(), id), listing);
            if delivery.awaits_success {
                set(&mut self.awaiting_success, (failing.next_sequence, id), listing);
            }
        }
    }

    pub(super) fn get(&self, id: AttemptId) -> &Delivery {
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

    pub(super) fn first_given_up(&self) -> Option<AttemptId> {
        self.given_up.first().map(|(_, id)| *id)
    }

    /// The deliveries that have failed, oldest first, with the sequence number of their first attempt.
    pub(super) fn failing(&self) -> impl DoubleEndedIterator<Item = (Sequence, AttemptId)> {
        self.failing.iter().copied()
    }

    pub(super) fn first_awaiting_success(&self) -> Option<(Sequence, AttemptId)> {
        self.awaiting_success.first().copied()
    }
}
