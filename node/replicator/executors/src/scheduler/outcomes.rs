//! Handles the end of an attempt: retries, halving of batches, permanent failure, and the decision to park.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use raftlog_delivery::{
    DeliveryAttemptOutcomes, DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, DeliverySuccess,
};
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::backlog::{ClaimedBacklogOperation, ParkedQueueHeadState};
use super::deliveries::{
    DeliveryAttemptKind, DeliveryAttemptSequence, DeliveryAttemptStart, DeliveryPhase, DeliveryRetryState,
    ScheduledDelivery,
};
use super::policy::DeliveryRetryDecision;
use super::{
    DeliveryAttemptId, DeliveryScheduler, DeliverySchedulerEffect, DeliverySchedulerNotice, OnFailure,
    OperationDeliveryFailure, ParkedRetryStatus, ParkedState, SchedulerParkingChange,
};

/// An operation at the beginning of a full window counts as blocking it once it has failed for this long. With a backlog, the window is
/// always full.
const BLOCKS_WINDOW_AFTER: Duration = Duration::from_secs(1);

impl DeliveryScheduler {
    pub(super) fn attempt_finished(
        &mut self,
        now: MonotonicTime,
        id: DeliveryAttemptId,
        response: DeliveryAttemptOutcomes,
        random: f64,
    ) {
        let mut delivery = self.deliveries.remove(id);
        assert_eq!(
            delivery.phase,
            DeliveryPhase::Running,
            "only an attempt is answered"
        );
        let count = delivery.claims.len();
        let outcomes = match response {
            DeliveryAttemptOutcomes::Whole(Err(failed)) if count > 1 => {
                return self.batch_failed(now, delivery, failed, random);
            }
            DeliveryAttemptOutcomes::Whole(Ok(_)) if count > 1 => vec![Ok(DeliverySuccess::default()); count],
            DeliveryAttemptOutcomes::Whole(outcome) => vec![outcome],
            DeliveryAttemptOutcomes::Each(outcomes) => outcomes,
        };
        assert!(!outcomes.is_empty(), "an attempt has an outcome");
        let mut halves = std::mem::take(&mut delivery.halves);
        let is_complete = outcomes.len() >= count && outcomes.iter().all(Result::is_ok);
        if is_complete && let Some(next) = halves.pop() {
            self.deliveries.insert(ScheduledDelivery {
                halves: std::mem::take(&mut halves),
                ..part_of(&delivery, next)
            });
        }
        for claim in halves.into_iter().flatten() {
            self.backlog.release(&claim.key);
        }
        self.take_outcomes(now, delivery, outcomes, random);
        self.retry_suspects_now(now);
    }

    fn take_outcomes(
        &mut self,
        now: MonotonicTime,
        mut delivery: ScheduledDelivery,
        outcomes: Vec<DeliveryOutcome>,
        random: f64,
    ) {
        let claims = std::mem::take(&mut delivery.claims);
        let is_single = claims.len() == 1;
        let mut outcomes = outcomes.into_iter();
        // Subjects with a failed operation. Their later operations are repeated after it, whatever their outcome.
        let mut failed_subjects = HashSet::new();
        for (sequence, claim) in (delivery.last.sequence.0..)
            .map(DeliveryAttemptSequence)
            .zip(claims)
        {
            let index = claim.operation.index;
            let outcome = outcomes.next();
            let follows_failure = failed_subjects.contains(&claim.key);
            plant!(LineAfterFailureCounts, let follows_failure = follows_failure && !matches!(outcome, Some(Ok(_))));
            match outcome.filter(|_| !follows_failure && self.backlog.contains(index)) {
                None => self.backlog.release(&claim.key),
                Some(Ok(executed)) => {
                    self.history.succeeded = self.history.succeeded.max(sequence);
                    self.executed(&claim, executed.result);
                }
                Some(Err(failed)) => {
                    let key = claim.key.clone();
                    let last = DeliveryAttemptStart {
                        sequence,
                        ..delivery.last
                    };
                    let single = ScheduledDelivery {
                        first: delivery.first.filter(|_| is_single).or(Some(last)),
                        last,
                        failing: delivery.failing.take().filter(|_| is_single),
                        ..ScheduledDelivery::new(vec![claim], delivery.role)
                    };
                    self.operation_failed(now, single, failed, random);
                    if self.backlog.is_in(index, &key) {
                        failed_subjects.insert(key);
                    }
                }
            }
        }
    }

    fn executed(&mut self, claim: &ClaimedBacklogOperation, result: Option<Bytes>) {
        let index = claim.operation.index;
        match self.backlog.remove(index) {
            Some(_) => self.report.results.push((index, result)),
            None => self.report.changes.push(SchedulerParkingChange::Executed(index)),
        }
        self.backlog.release(&claim.key);
    }

    /// Suspects that have failed before the latest success are tried again at once: either an outage is over, or they are to be parked.
    fn retry_suspects_now(&mut self, now: MonotonicTime) {
        while let Some((awaited, id)) = self.deliveries.first_awaiting_success()
            && awaited <= self.history.succeeded
        {
            let mut suspect = self.deliveries.remove(id);
            suspect.awaits_success = false;
            if let (DeliveryPhase::Due(due), Some(failing)) = (suspect.phase, &suspect.failing) {
                let earliest = failing.not_before.max(now);
                plant!(RetryAfterIgnored, let earliest = now);
                suspect.phase = DeliveryPhase::Due(due.min(earliest));
            }
            self.deliveries.insert(suspect);
        }
    }

    /// Returns the failure state of a delivery, including this failure.
    fn count_failure(
        &self,
        now: MonotonicTime,
        delivery: &ScheduledDelivery,
        failed: DeliveryFailure,
    ) -> DeliveryRetryState {
        let before = delivery.failing.as_ref();
        let attempts = before.map_or(0, |before| before.last.attempts);
        let counted = before.map_or(0, |before| before.counted);
        let first = &delivery.claims[0].operation;
        DeliveryRetryState {
            counted: counted + u64::from(failed.kind.is_counted()),
            next_sequence: self.history.next(),
            not_before: now + failed.kind.retry_after(),
            last: OperationDeliveryFailure {
                index: first.index,
                term: first.term,
                attempts: attempts + 1,
                failed,
            },
        }
    }

    fn next_after(&self, failing: &DeliveryRetryState, random: f64) -> DeliveryRetryDecision {
        let OperationDeliveryFailure { attempts, failed, .. } = &failing.last;
        self.config
            .policy
            .after(failed.kind, *attempts, failing.counted, random)
    }

    /// Whether the delivery has failed often enough, or blocked the window for long enough, to become a suspect.
    fn is_suspicious(
        &self,
        now: MonotonicTime,
        delivery: &ScheduledDelivery,
        failing: &DeliveryRetryState,
    ) -> bool {
        let lasts = delivery
            .first
            .is_some_and(|first| now - first.time >= BLOCKS_WINDOW_AFTER);
        let holds_back = lasts && self.window.is_blocked_by(failing.last.index);
        let is_often =
            failing.counted >= self.config.park_after || delivery.role == DeliveryAttemptKind::Suspect;
        self.config.parks() && failing.last.failed.kind.is_counted() && (is_often || holds_back)
    }

    /// Reacts to the failure of a whole batch: it is retried, or halved to find the operation at fault.
    fn batch_failed(
        &mut self,
        now: MonotonicTime,
        mut delivery: ScheduledDelivery,
        failed: DeliveryFailure,
        random: f64,
    ) {
        let failing = self.count_failure(now, &delivery, failed);
        let first = failing.last.index;
        let kind = failing.last.failed.kind;
        let is_held = self.backlog.hold_of(first).is_some();
        let is_too_often =
            delivery.is_halving && kind.is_counted() || self.is_suspicious(now, &delivery, &failing);
        let next = self.next_after(&failing, random);
        plant!(
            WholeBatchGivenUp,
            if let DeliveryRetryDecision::FailPermanently(_) = next {
                let outcomes = DeliveryAttemptOutcomes::Each(vec![Err(failing.last.failed)]);
                let id = self.deliveries.insert(delivery);
                return self.attempt_finished(now, id, outcomes, random);
            }
        );
        match next {
            DeliveryRetryDecision::RetryIn(_) if is_held => {
                self.held_failed(now, first, failing.last.failed, random);
                self.requeue(delivery);
            }
            DeliveryRetryDecision::RetryIn(wait) if !is_too_often => {
                self.retry(delivery, failing, DeliveryPhase::Due(now + wait));
            }
            _ => {
                let mut second = delivery.claims.split_off(delivery.claims.len().div_ceil(2));
                let mut first = std::mem::take(&mut delivery.claims);
                plant!(HalvesSwapped, std::mem::swap(&mut first, &mut second));
                delivery.is_halving |= kind != DeliveryFailureKind::Permanent;
                delivery.halves.push(second);
                self.deliveries.insert(ScheduledDelivery {
                    halves: std::mem::take(&mut delivery.halves),
                    phase: DeliveryPhase::Due(failing.not_before),
                    ..part_of(&delivery, first)
                });
                self.effects
                    .push(DeliverySchedulerEffect::Notice(DeliverySchedulerNotice::Halved));
            }
        }
    }

    /// Keeps a failed delivery for a later attempt, or, in the phase `Stopped`, until an administrator resumes it.
    fn retry(&mut self, mut delivery: ScheduledDelivery, failing: DeliveryRetryState, phase: DeliveryPhase) {
        self.note_first_failure(&failing.last);
        delivery.failing = Some(failing);
        delivery.phase = phase;
        self.deliveries.insert(delivery);
    }

    fn note_first_failure(&mut self, failure: &OperationDeliveryFailure) {
        if failure.attempts == 1 {
            self.effects
                .push(DeliverySchedulerEffect::Notice(DeliverySchedulerNotice::Fails(
                    failure.clone(),
                )));
        }
    }

    /// The attempt at a single operation has failed.
    fn operation_failed(
        &mut self,
        now: MonotonicTime,
        mut delivery: ScheduledDelivery,
        failed: DeliveryFailure,
        random: f64,
    ) {
        let index = delivery.claims[0].operation.index;
        if self.backlog.hold_of(index).is_some() {
            let took = now - delivery.last.time;
            self.history.parked_retry_failed(now, took, self.config.parallel);
            self.held_failed(now, index, failed, random);
            return self.requeue(delivery);
        }
        let failing = self.count_failure(now, &delivery, failed);
        let next = self.next_after(&failing, random);
        let is_suspicious = self.is_suspicious(now, &delivery, &failing);
        // Only a success between the last two attempts shows that this delivery fails although the endpoint works: an outage may have
        // begun after an earlier success, or ended before a later one.
        let succeeded = delivery.last.succeeded;
        plant!(ParkedAfterOutage, let succeeded = self.history.succeeded);
        let before = delivery.failing.as_ref();
        let fails_alone = before.is_some_and(|before| before.next_sequence <= succeeded);
        plant!(ParkedInOutage, let fails_alone = fails_alone || delivery.first_sequence() < succeeded);
        match next {
            DeliveryRetryDecision::RetryIn(wait) if !(is_suspicious && fails_alone) => {
                let is_suspect = is_suspicious || delivery.role == DeliveryAttemptKind::Suspect;
                delivery.role = if is_suspect {
                    DeliveryAttemptKind::Suspect
                } else {
                    DeliveryAttemptKind::Ordinary
                };
                delivery.awaits_success = is_suspicious;
                self.retry(delivery, failing, DeliveryPhase::Due(now + wait));
            }
            DeliveryRetryDecision::FailPermanently(OnFailure::Stop) => {
                let notice = DeliverySchedulerNotice::Stopped(failing.last.clone());
                self.retry(delivery, failing, DeliveryPhase::Stopped);
                self.effects.push(DeliverySchedulerEffect::Notice(notice));
            }
            DeliveryRetryDecision::FailPermanently(OnFailure::Skip) => {
                self.note_first_failure(&failing.last);
                self.skip(failing.last, None);
                self.requeue(delivery);
            }
            DeliveryRetryDecision::RetryIn(_) | DeliveryRetryDecision::FailPermanently(OnFailure::Park) => {
                let OperationDeliveryFailure { attempts, failed, .. } = &failing.last;
                let hold = hold_after(now, next, *attempts, failing.counted, failed.why.clone());
                self.backlog.hold(index, hold, &mut self.report.changes);
                self.requeue(delivery);
                self.effects
                    .push(DeliverySchedulerEffect::Notice(DeliverySchedulerNotice::Parks(
                        failing.last,
                    )));
            }
        }
    }

    /// The attempt at an operation of a held queue has failed.
    pub(super) fn held_failed(
        &mut self,
        now: MonotonicTime,
        index: OperationIndex,
        failed: DeliveryFailure,
        random: f64,
    ) {
        let Some((first, before)) = self.backlog.hold_of(index) else {
            return;
        };
        let attempts = before.status.attempts.saturating_add(1);
        let counted = before.counted.saturating_add(u64::from(failed.kind.is_counted()));
        let next = self.config.policy.after(failed.kind, attempts, counted, random);
        let hold = hold_after(now, next, attempts, counted, failed.why);
        self.backlog.hold(first, hold, &mut self.report.changes);
    }
}

/// A delivery for some operations of a halved batch.
fn part_of(batch: &ScheduledDelivery, claims: Vec<ClaimedBacklogOperation>) -> ScheduledDelivery {
    ScheduledDelivery {
        is_halving: batch.is_halving,
        // If the batch is halved for failing too often, its parts count as failing since its first attempt.
        first: batch.first.filter(|_| batch.is_halving),
        ..ScheduledDelivery::new(claims, DeliveryAttemptKind::Ordinary)
    }
}

/// The hold of a queue whose first operation has failed, and whose policy says `next`.
fn hold_after(
    now: MonotonicTime,
    next: DeliveryRetryDecision,
    attempts: u64,
    counted: u64,
    error: String,
) -> ParkedQueueHeadState {
    let (state, due) = match next {
        DeliveryRetryDecision::RetryIn(wait) => (ParkedState::Retrying, now + wait),
        DeliveryRetryDecision::FailPermanently(_) => (ParkedState::GivenUp, MonotonicTime::NEVER),
    };
    let status = ParkedRetryStatus {
        state,
        attempts,
        error,
    };
    ParkedQueueHeadState { status, counted, due }
}
