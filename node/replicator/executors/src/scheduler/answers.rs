//! Reacts to the end of an attempt: retries, halving, giving up, and the decision to park.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use raftlog_delivery::{
    AttemptOutcomes, DeliveryFailure, DeliveryFailureKind, DeliveryOutcome, DeliverySuccess,
};
use raftlog_planted::plant;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use super::backlog::{Claim, Hold};
use super::deliveries::{Beginning, Delivery, Failing, Phase, Role, Sequence};
use super::policy::Next;
use super::{AttemptId, Change, Effect, Failure, Notice, OnFailure, ParkedState, ParkedStatus, Scheduler};

/// An operation at the beginning of a full window holds it back once it has failed for this long. With a backlog, the window is always full.
const HOLDS_BACK_AFTER: Duration = Duration::from_secs(1);

impl Scheduler {
    pub(super) fn answered(
        &mut self,
        now: MonotonicTime,
        id: AttemptId,
        answer: AttemptOutcomes,
        random: f64,
    ) {
        let mut delivery = self.deliveries.remove(id);
        assert_eq!(delivery.phase, Phase::Running, "only an attempt is answered");
        let count = delivery.claims.len();
        let outcomes = match answer {
            AttemptOutcomes::Whole(Err(failed)) if count > 1 => {
                return self.batch_failed(now, delivery, failed, random);
            }
            AttemptOutcomes::Whole(Ok(_)) if count > 1 => vec![Ok(DeliverySuccess::default()); count],
            AttemptOutcomes::Whole(outcome) => vec![outcome],
            AttemptOutcomes::Each(outcomes) => outcomes,
        };
        assert!(!outcomes.is_empty(), "an attempt has an outcome");
        let mut halves = std::mem::take(&mut delivery.halves);
        let is_complete = outcomes.len() >= count && outcomes.iter().all(Result::is_ok);
        if is_complete && let Some(next) = halves.pop() {
            self.deliveries.insert(Delivery {
                halves: std::mem::take(&mut halves),
                ..part_of(&delivery, next)
            });
        }
        for claim in halves.into_iter().flatten() {
            self.backlog.release(&claim.key);
        }
        self.take_outcomes(now, delivery, outcomes, random);
        self.hurry_suspects(now);
    }

    fn take_outcomes(
        &mut self,
        now: MonotonicTime,
        mut delivery: Delivery,
        outcomes: Vec<DeliveryOutcome>,
        random: f64,
    ) {
        let claims = std::mem::take(&mut delivery.claims);
        let is_single = claims.len() == 1;
        let mut outcomes = outcomes.into_iter();
        // Subjects with a failed operation. Their later operations are repeated after it, whatever their outcome.
        let mut failed_subjects = HashSet::new();
        for (sequence, claim) in (delivery.last.sequence.0..).map(Sequence).zip(claims) {
            let index = claim.operation.index;
            let outcome = outcomes.next();
            let follows_failure = failed_subjects.contains(&claim.key);
            plant!(self.config.planted, LineAfterFailureCounts, let follows_failure = follows_failure && !matches!(outcome, Some(Ok(_))));
            match outcome.filter(|_| !follows_failure && self.backlog.contains(index)) {
                None => self.backlog.release(&claim.key),
                Some(Ok(executed)) => {
                    self.history.succeeded = self.history.succeeded.max(sequence);
                    self.executed(&claim, executed.result);
                }
                Some(Err(failed)) => {
                    let key = claim.key.clone();
                    let last = Beginning {
                        sequence,
                        ..delivery.last
                    };
                    let single = Delivery {
                        first: delivery.first.filter(|_| is_single).or(Some(last)),
                        last,
                        failing: delivery.failing.take().filter(|_| is_single),
                        ..Delivery::new(vec![claim], delivery.role)
                    };
                    self.operation_failed(now, single, failed, random);
                    if self.backlog.is_in(index, &key) {
                        failed_subjects.insert(key);
                    }
                }
            }
        }
    }

    fn executed(&mut self, claim: &Claim, result: Option<Bytes>) {
        let index = claim.operation.index;
        match self.backlog.remove(index) {
            Some(_) => self.report.results.push((index, result)),
            None => self.report.changes.push(Change::Executed(index)),
        }
        self.backlog.release(&claim.key);
    }

    /// Suspects that have failed before the latest success are tried again at once: either an outage is over, or they are to be parked.
    fn hurry_suspects(&mut self, now: MonotonicTime) {
        while let Some((awaited, id)) = self.deliveries.first_awaiting_success()
            && awaited <= self.history.succeeded
        {
            let mut suspect = self.deliveries.remove(id);
            suspect.awaits_success = false;
            if let (Phase::Due(due), Some(failing)) = (suspect.phase, &suspect.failing) {
                let earliest = failing.not_before.max(now);
                plant!(self.config.planted, RetryAfterIgnored, let earliest = now);
                suspect.phase = Phase::Due(due.min(earliest));
            }
            self.deliveries.insert(suspect);
        }
    }

    /// The failures of a delivery, with one more.
    fn count_failure(&self, now: MonotonicTime, delivery: &Delivery, failed: DeliveryFailure) -> Failing {
        let before = delivery.failing.as_ref();
        let attempts = before.map_or(0, |before| before.last.attempts);
        let counted = before.map_or(0, |before| before.counted);
        let first = &delivery.claims[0].operation;
        Failing {
            counted: counted + u64::from(failed.kind.is_counted()),
            next_sequence: self.history.next(),
            not_before: now + failed.kind.retry_after(),
            last: Failure {
                index: first.index,
                term: first.term,
                attempts: attempts + 1,
                failed,
            },
        }
    }

    fn next_after(&self, failing: &Failing, random: f64) -> Next {
        let Failure { attempts, failed, .. } = &failing.last;
        self.config
            .policy
            .after(failed.kind, *attempts, failing.counted, random)
    }

    /// Whether the delivery has failed often enough, or held back the window for long enough, to become a suspect.
    fn is_suspicious(&self, now: MonotonicTime, delivery: &Delivery, failing: &Failing) -> bool {
        let lasts = delivery
            .first
            .is_some_and(|first| now - first.time >= HOLDS_BACK_AFTER);
        let holds_back = lasts && self.window.is_held_back_by(failing.last.index);
        let is_often = failing.counted >= self.config.park_after || delivery.role == Role::Suspect;
        self.config.parks() && failing.last.failed.kind.is_counted() && (is_often || holds_back)
    }

    /// Whether the last attempt has failed although the endpoint works. Only a success between the last two attempts shows that: an
    /// outage may have begun after an earlier success, or ended before a later one.
    fn fails_alone(&self, delivery: &Delivery) -> bool {
        let planted = self.config.planted;
        let succeeded = delivery.last.succeeded;
        plant!(planted, ParkedAfterOutage, let succeeded = self.history.succeeded);
        plant!(
            planted,
            ParkedInOutage,
            if delivery.first_sequence() < succeeded {
                return true;
            }
        );
        let before = delivery.failing.as_ref();
        before.is_some_and(|before| before.next_sequence <= succeeded)
    }

    /// Reacts to the failure of a whole batch: it is retried, or halved to find the operation at fault.
    fn batch_failed(
        &mut self,
        now: MonotonicTime,
        mut delivery: Delivery,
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
            self.config.planted,
            WholeBatchGivenUp,
            if let Next::GiveUp(_) = next {
                let outcomes = AttemptOutcomes::Each(vec![Err(failing.last.failed)]);
                let id = self.deliveries.insert(delivery);
                return self.answered(now, id, outcomes, random);
            }
        );
        match next {
            Next::RetryIn(_) if is_held => {
                self.held_failed(now, first, failing.last.failed, random);
                self.dissolve(delivery);
            }
            Next::RetryIn(wait) if !is_too_often => self.retry(delivery, failing, Phase::Due(now + wait)),
            _ => {
                let mut second = delivery.claims.split_off(delivery.claims.len().div_ceil(2));
                let mut first = std::mem::take(&mut delivery.claims);
                plant!(
                    self.config.planted,
                    HalvesSwapped,
                    std::mem::swap(&mut first, &mut second)
                );
                delivery.is_halving |= kind != DeliveryFailureKind::Permanent;
                delivery.halves.push(second);
                self.deliveries.insert(Delivery {
                    halves: std::mem::take(&mut delivery.halves),
                    phase: Phase::Due(failing.not_before),
                    ..part_of(&delivery, first)
                });
                self.effects.push(Effect::Notice(Notice::Halved));
            }
        }
    }

    /// Keeps a failed delivery for a later attempt, or, in the phase `GivenUp`, until an administrator resumes it.
    fn retry(&mut self, mut delivery: Delivery, failing: Failing, phase: Phase) {
        self.note_first_failure(&failing.last);
        delivery.failing = Some(failing);
        delivery.phase = phase;
        self.deliveries.insert(delivery);
    }

    fn note_first_failure(&mut self, failure: &Failure) {
        if failure.attempts == 1 {
            self.effects.push(Effect::Notice(Notice::Fails(failure.clone())));
        }
    }

    /// The attempt at a single operation has failed.
    fn operation_failed(
        &mut self,
        now: MonotonicTime,
        mut delivery: Delivery,
        failed: DeliveryFailure,
        random: f64,
    ) {
        let index = delivery.claims[0].operation.index;
        if self.backlog.hold_of(index).is_some() {
            let took = now - delivery.last.time;
            self.history.parked_retry_failed(now, took, self.config.parallel);
            self.held_failed(now, index, failed, random);
            return self.dissolve(delivery);
        }
        let failing = self.count_failure(now, &delivery, failed);
        let next = self.next_after(&failing, random);
        let is_suspicious = self.is_suspicious(now, &delivery, &failing);
        match next {
            Next::RetryIn(wait) if !(is_suspicious && self.fails_alone(&delivery)) => {
                let is_suspect = is_suspicious || delivery.role == Role::Suspect;
                delivery.role = if is_suspect { Role::Suspect } else { Role::Ordinary };
                delivery.awaits_success = is_suspicious;
                self.retry(delivery, failing, Phase::Due(now + wait));
            }
            Next::GiveUp(OnFailure::Stop) => {
                let notice = Notice::Stopped(failing.last.clone());
                self.retry(delivery, failing, Phase::GivenUp);
                self.effects.push(Effect::Notice(notice));
            }
            Next::GiveUp(OnFailure::Skip) => {
                self.note_first_failure(&failing.last);
                self.skip(failing.last, None);
                self.dissolve(delivery);
            }
            Next::RetryIn(_) | Next::GiveUp(OnFailure::Park) => {
                let Failure { attempts, failed, .. } = &failing.last;
                let hold = hold_after(now, next, *attempts, failing.counted, failed.why.clone());
                self.backlog.hold(index, hold, &mut self.report.changes);
                self.dissolve(delivery);
                self.effects.push(Effect::Notice(Notice::Parks(failing.last)));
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
fn part_of(batch: &Delivery, claims: Vec<Claim>) -> Delivery {
    Delivery {
        is_halving: batch.is_halving,
        // If the batch is halved for failing too often, its parts count as failing since its first attempt.
        first: batch.first.filter(|_| batch.is_halving),
        ..Delivery::new(claims, Role::Ordinary)
    }
}

/// The hold of a queue whose first operation has failed, and whose policy says `next`.
fn hold_after(now: MonotonicTime, next: Next, attempts: u64, counted: u64, error: String) -> Hold {
    let (state, due) = match next {
        Next::RetryIn(wait) => (ParkedState::Retrying, now + wait),
        Next::GiveUp(_) => (ParkedState::GivenUp, MonotonicTime::NEVER),
    };
    let status = ParkedStatus {
        state,
        attempts,
        error,
    };
    Hold { status, counted, due }
}
