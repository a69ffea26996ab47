//! Chooses the next attempt.

use std::time::Duration;

use raftlog_delivery::DeliveryFailure;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::backlog::DeliveryQueueKey;
use super::config::DeliveryBatchCapacity;
use super::deliveries::{
    DeliveryAttemptKind, DeliveryAttemptSequence, DeliveryAttemptStart, DeliveryPhase, ScheduledDelivery,
};
use super::{DeliveryScheduler, DeliverySchedulerEffect};

/// Limit for the weight of the parked operations that are loaded at a time.
const LOAD_BYTES_MAX: usize = 4 << 20;
/// Retries of parked operations get one of this many slots, and about that share of the time while other operations wait.
const PARKED_SHARE: u32 = 4;
/// The value of `random` that gives the full backoff, for failures that come with no random number.
const NO_JITTER: f64 = 1.0;

/// The facts about earlier attempts that the choice of the next one depends on.
#[derive(Debug, Default)]
pub(super) struct DeliveryAttemptHistory {
    /// The sequence number of the last operation that was attempted.
    last: DeliveryAttemptSequence,
    /// The highest sequence number that has succeeded; 0 if none has. A late success of an earlier attempt does not change it.
    pub(super) succeeded: DeliveryAttemptSequence,
    /// The last attempt was of a suspect or a parked operation, so a fresh operation, which has not failed, comes next. Otherwise, several
    /// that time out would starve the fresh ones, because one of them would always be due.
    is_fresh_next: bool,
    /// Before this time, parked operations are retried only if no other operation waits.
    pub(super) parked_retries_from: MonotonicTime,
    /// The load in progress, which takes a slot.
    load: Option<PendingParkedQueueRead>,
}

/// A held queue whose first operations are being loaded.
#[derive(Debug)]
struct PendingParkedQueueRead {
    key: DeliveryQueueKey,
    first: OperationIndex,
    role: DeliveryAttemptKind,
}

impl DeliveryAttemptHistory {
    pub(super) fn next(&self) -> DeliveryAttemptSequence {
        DeliveryAttemptSequence(self.last.0 + 1)
    }

    /// Notes that the retry of a parked operation has failed after this long. Further retries pause, so that they keep to their share.
    pub(super) fn parked_retry_failed(&mut self, now: MonotonicTime, took: Duration, parallel: usize) {
        let pause = took * PARKED_SHARE / u32::try_from(parallel).unwrap_or(u32::MAX);
        self.parked_retries_from = self.parked_retries_from.max(now + pause);
    }
}

impl DeliveryScheduler {
    /// Begins an attempt, or the load of parked operations for one. Returns false if there is nothing to begin.
    pub(super) fn begin_next(&mut self, now: MonotonicTime) -> bool {
        let parallel = self.config.parallel;
        let is_busy = self.deliveries.running() >= parallel;
        let is_due = |(due, _): &(MonotonicTime, _)| *due <= now;
        let may_retry = !is_busy;
        plant!(TooManyAttempts, let may_retry = true);
        if may_retry && let Some((_, id)) = self.deliveries.first_due().filter(is_due) {
            let delivery = self.deliveries.remove(id);
            self.attempt(now, delivery);
            return true;
        }
        if is_busy {
            return false;
        }
        let is_loading = self.history.load.is_some();
        let free = parallel.saturating_sub(self.deliveries.slots() + usize::from(is_loading));
        let ready = self.backlog.first_ready();
        let released = self.backlog.first_released().filter(|_| !is_loading);
        let fresh = ready.into_iter().chain(released).min().filter(|_| free > 0);
        if fresh.is_none() || !self.history.is_fresh_next {
            if let Some((_, id)) = self.deliveries.first_due_suspect().filter(is_due) {
                self.history.is_fresh_next = true;
                let delivery = self.deliveries.remove(id);
                self.attempt(now, delivery);
                return true;
            }
            let has_share = self.deliveries.parked_retries() < parallel.div_ceil(PARKED_SHARE as usize)
                && (fresh.is_none() || self.history.parked_retries_from <= now);
            if let Some((due, first)) = self.backlog.first_retry()
                && due <= now
                && has_share
                && free > 0
                && !is_loading
            {
                self.history.is_fresh_next = true;
                self.load(now, first, DeliveryAttemptKind::ParkedRetry);
                return true;
            }
        }
        let Some(first) = fresh else {
            return false;
        };
        self.history.is_fresh_next = false;
        if fresh == ready {
            // A batch takes only its share of the ready subjects, so that the other free slots get some too.
            let subjects = self.backlog.ready_queues().div_ceil(free);
            let claims = self
                .backlog
                .claim_ready(self.capacity(DeliveryAttemptKind::Ordinary), subjects);
            self.attempt(now, ScheduledDelivery::new(claims, DeliveryAttemptKind::Ordinary));
        } else {
            self.load(now, first, DeliveryAttemptKind::Ordinary);
        }
        true
    }

    /// The maximum number of operations in an attempt. Only ordinary deliveries are batches.
    fn batch(&self, role: DeliveryAttemptKind) -> usize {
        self.config
            .batch
            .filter(|_| role == DeliveryAttemptKind::Ordinary)
            .unwrap_or(1)
    }

    fn capacity(&self, role: DeliveryAttemptKind) -> DeliveryBatchCapacity {
        DeliveryBatchCapacity::new(self.batch(role), self.batch_limit)
    }

    fn attempt(&mut self, now: MonotonicTime, mut delivery: ScheduledDelivery) {
        let operations = delivery.claims.iter().map(|claim| &claim.operation);
        if !operations
            .clone()
            .all(|operation| self.backlog.may_attempt(operation.index))
        {
            // A command has removed some of them, or paused their queues.
            return self.requeue(delivery);
        }
        let operations: Vec<_> = operations.cloned().collect();
        delivery.last = DeliveryAttemptStart {
            sequence: self.history.next(),
            time: now,
            succeeded: self.history.succeeded,
        };
        self.history.last.0 += operations.len() as u64;
        delivery.first.get_or_insert(delivery.last);
        delivery.phase = DeliveryPhase::Running;
        delivery.awaits_success = false;
        let failed = match (&delivery.failing, delivery.role) {
            (Some(failing), _) => Some(failing.last.attempts),
            (None, DeliveryAttemptKind::ParkedRetry) => {
                let hold = self.backlog.hold_of(operations[0].index);
                hold.map(|(_, hold)| hold.status.attempts)
            }
            (None, _) => None,
        };
        let id = self.deliveries.insert(delivery);
        self.effects.push(DeliverySchedulerEffect::Attempt {
            id,
            operations,
            number: failed.unwrap_or(0) + 1,
        });
    }

    /// Returns the operations of a delivery to their queues.
    pub(super) fn requeue(&mut self, delivery: ScheduledDelivery) {
        for claim in delivery.halves.into_iter().flatten().chain(delivery.claims) {
            self.backlog.release(&claim.key);
        }
    }

    /// Requests the first operations of a held queue, because the data of parked operations are only in the store.
    fn load(&mut self, now: MonotonicTime, first: OperationIndex, role: DeliveryAttemptKind) {
        let (key, parked) = self.backlog.reserve(first, self.batch(role), LOAD_BYTES_MAX);
        self.history.load = Some(PendingParkedQueueRead { key, first, role });
        if parked.is_empty() {
            self.loaded(now, &[]);
        } else {
            self.effects.push(DeliverySchedulerEffect::Load(parked));
        }
    }

    pub(super) fn loaded(&mut self, now: MonotonicTime, operations: &[LogOperation]) {
        let Some(PendingParkedQueueRead { key, first, role }) = self.history.load.take() else {
            return;
        };
        if self.backlog.contains(first) {
            let claims = self.backlog.claim_reserved(&key, operations, self.capacity(role));
            if claims.is_empty() {
                self.held_failed(
                    now,
                    first,
                    DeliveryFailure::unsent("the parked operation cannot be read"),
                    NO_JITTER,
                );
            } else {
                self.deliveries.insert(ScheduledDelivery::new(claims, role));
            }
        }
        self.backlog.release(&key);
    }
}
