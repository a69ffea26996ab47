//! Chooses the queues for the leases of a pull, and issues those leases.
//!
//! A lease is a **retry** if the last attempt of its queue has failed, and otherwise a **first attempt**.
//!
//! No queue starves: leases alternate between the next queue that is not open yet and the open queue that has been ready longest. While
//! first attempts wait, retries get at most a quarter of the leased time.

use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_time::MonotonicTime;

use super::Consumer;
use super::budget::{ONE_QUEUE_DIVISOR, PASSED_DIVISOR};
use super::lease::LeaseGrant;
use super::pulls::WaitingPull;
use super::queue::CachedOperation;
use super::queues::QueueListKind;
use super::reading::{CacheFullPolicy, MatchPlacement};
use super::suspects::PullAdmission;
use crate::ConsumerContext;
use crate::settings::DeliveryOrder;

/// An upper bound of the size of a lease in a response, without its subject and operations.
const LEASE_BYTES: usize = 64;
/// While first attempts wait, they get this many times as many leases and as much leased time as retries.
const FIRST_ATTEMPTS_PER_RETRY: u32 = 3;

/// The leased time of retries, compared with that of first attempts.
#[derive(Debug, Default)]
pub(super) struct RetryTimeBudget {
    /// The leased time that first attempts have to get before the next retry. It holds retries back only while a first attempt can be
    /// leased.
    debt: Duration,
    /// The leased time up to this moment is included in `debt`.
    counted_at: MonotonicTime,
}

/// For each list of ready queues, the turn at which a pull continues its search. It may take none of the earlier queues, so it examines
/// each of them once, not once for each lease.
#[derive(Debug, Default)]
struct ReadyListCursors {
    first_attempts: u64,
    retries: u64,
}

impl Consumer {
    /// Issues as many leases as the pull asks for, and as are possible now. They are sorted by their first operations.
    pub(super) fn lease_for(
        &mut self,
        now: MonotonicTime,
        pull: &WaitingPull,
        budget: usize,
        context: &ConsumerContext,
    ) -> Vec<v1::Lease> {
        let mut leases = Vec::new();
        let mut bytes = 0;
        let mut skipped = ReadyListCursors::default();
        let due_through = self.due_through(context);
        plant!(OpenQueueIgnoresDelay, let due_through = raftlog_time::UnixMicros(u64::MAX));
        let first_attempt = self.first_for(
            pull,
            QueueListKind::FirstAttempt,
            &mut skipped.first_attempts,
            context,
        );
        if first_attempt.is_none() && !self.can_open(context) {
            // Look for a queue to open behind the matches of the open ones.
            self.pass_open_queues(budget, CacheFullPolicy::Pass);
        }
        while leases.len() < pull.leases_max
            && let Some(subject) = self.choose_queue(now, pull, &mut skipped, budget, context)
        {
            if self.postpone_if_scheduled(&subject, due_through) {
                continue;
            }
            let wanted = self.fill_queue(&subject, pull, budget, context);
            bytes += LEASE_BYTES + subject.len();
            let queue = self.queues.all().get(&subject);
            let cached = queue.into_iter().flat_map(|queue| &queue.cached);
            let mut count = 0;
            // With the order `log`, the queue may have operations that this worker has not declared.
            for cached in cached
                .take(wanted)
                .take_while(|it| pull.wants(&it.operation.subject))
                .take_while(|it| it.time() <= due_through && !self.is_early_for(pull, it, context))
            {
                let is_first_of_response = count == 0 && leases.is_empty();
                if bytes + cached.weight > pull.bytes_max && !is_first_of_response {
                    break;
                }
                bytes += cached.weight;
                count += 1;
            }
            if count == 0 {
                break;
            }
            self.note_lease_size(count, wanted);
            leases.extend(self.issue(now, pull, &subject, count));
            self.pass_one(budget);
            self.pass_open_queues(budget, CacheFullPolicy::Wait);
        }
        leases.sort_by_key(|lease| lease.operations.first().map(|first| first.index));
        leases
    }

    /// Leases the first `count` cached operations of a ready queue.
    fn issue(
        &mut self,
        now: MonotonicTime,
        pull: &WaitingPull,
        subject: &Arc<str>,
        count: usize,
    ) -> Option<v1::Lease> {
        let number = self.tokens.issue();
        let token = self.tokens.token_of(number);
        let terms = LeaseGrant {
            number,
            worker: pull.worker.clone(),
            pull: pull.number,
            since: pull.wall_time_at(now),
            timeout: self.settings.lease_timeout,
        };
        self.queues.edit(subject, |queue| v1::Lease {
            token,
            subject: subject.to_string(),
            attempt: queue.failures.saturating_add(1),
            operations: queue.lease(now, terms, count),
        })
    }

    /// The queue of the next match, if it is not open.
    pub(super) fn unopened_queue(&self) -> Option<&str> {
        let queue = &*self.read_ahead.first()?.queue;
        (!self.queues.all().contains_key(queue)).then_some(queue)
    }

    /// Whether the next match belongs to a queue that is not open, and can be opened.
    pub(super) fn can_open(&self, context: &ConsumerContext) -> bool {
        let queues_max = context.limits.queues_max;
        self.unopened_queue()
            .is_some_and(|queue| self.queues.has_room_for(queue, queues_max))
    }

    /// Whether the position waits because the queue of the next match cannot be opened.
    pub(super) fn is_table_full(&self, context: &ConsumerContext) -> bool {
        self.unopened_queue().is_some() && !self.can_open(context)
    }

    /// Whether a pull may get a lease that begins with this operation.
    fn may_take(&self, pull: &WaitingPull, first: &CachedOperation) -> bool {
        pull.wants(&first.operation.subject) && !self.exclusions.excludes(&first.queue, &pull.worker)
    }

    fn may_take_now(&self, pull: &WaitingPull, first: &CachedOperation, context: &ConsumerContext) -> bool {
        self.may_take(pull, first) && !self.is_early_for(pull, first, context)
    }

    /// With the order `subject`: whether a pull may get a lease of this queue.
    pub(super) fn may_take_subject(&self, pull: &WaitingPull, subject: &str) -> bool {
        pull.wants(subject) && !self.exclusions.excludes(subject, &pull.worker)
    }

    /// Returns the turn and the subject of the first queue in a list of ready queues that the pull may take. The search begins at the turn
    /// `from`, and moves it past the other queues.
    pub(super) fn first_for(
        &self,
        pull: &WaitingPull,
        list: QueueListKind,
        from: &mut u64,
        context: &ConsumerContext,
    ) -> Option<(u64, Arc<str>)> {
        let queues = self.queues.list(list);
        let has_own_delay = self.has_own_delay(pull);
        if pull.filter.is_none() && self.exclusions.is_empty() && !has_own_delay {
            return queues.first().cloned();
        }
        let found = queues.range((*from, Arc::default())..).find(|(turn, subject)| {
            *from = *turn;
            if self.settings.order == DeliveryOrder::Subject && !has_own_delay {
                return self.may_take_subject(pull, subject);
            }
            let first = self
                .queues
                .all()
                .get(subject)
                .and_then(|queue| queue.cached.front());
            first.is_some_and(|first| self.may_take_now(pull, first, context))
        });
        found.cloned()
    }

    /// Moves the position past the next matches for as long as the pull may not take them, and opens their queues for other workers.
    fn pass_matches_of_others(&mut self, pull: &WaitingPull, budget: usize, context: &ConsumerContext) {
        while self.settings.order == DeliveryOrder::Subject
            && self
                .read_ahead
                .first()
                .is_some_and(|first| !self.may_take(pull, first))
        {
            if self.can_open(context) {
                let has_room = self.queues.cached_bytes() < budget / PASSED_DIVISOR;
                self.pass(if has_room {
                    MatchPlacement::InCache
                } else {
                    MatchPlacement::OnlyInLog
                });
            } else if self.is_table_full(context) {
                return;
            }
            self.pass_open_queues(budget, CacheFullPolicy::Pass);
        }
    }

    /// Chooses the queue for the next lease, and opens it if necessary. The queue is ready, and its next operation is cached.
    fn choose_queue(
        &mut self,
        now: MonotonicTime,
        pull: &WaitingPull,
        skipped: &mut ReadyListCursors,
        budget: usize,
        context: &ConsumerContext,
    ) -> Option<Arc<str>> {
        let suspect = match self.admit(now, pull, context) {
            PullAdmission::Nothing => return None,
            PullAdmission::LastAttempt(subject) => return Some(subject),
            PullAdmission::Others { suspect } => suspect,
        };
        self.pass_matches_of_others(pull, budget, context);
        let can_open = self.can_open(context)
            && self
                .read_ahead
                .first()
                .is_some_and(|it| self.may_take_now(pull, it, context));
        let first_attempt = self.first_for(
            pull,
            QueueListKind::FirstAttempt,
            &mut skipped.first_attempts,
            context,
        );
        let first_attempts_wait = can_open || first_attempt.is_some();
        let retry = self.first_for(pull, QueueListKind::Retry, &mut skipped.retries, context);
        let retry = retry.into_iter().chain(suspect).min();
        let retry = retry.filter(|_| self.is_within_retry_budget() || !first_attempts_wait);
        let ready_longest = first_attempt.into_iter().chain(retry).min();
        let opens = (self.opens_next || ready_longest.is_none()) && can_open;
        let subject = if opens {
            let subject = Arc::clone(&self.read_ahead.first()?.queue);
            self.pass(MatchPlacement::InCache);
            subject
        } else {
            let (_turn, subject) = ready_longest?;
            subject
        };
        self.opens_next = !opens;
        Some(subject)
    }

    fn is_within_retry_budget(&self) -> bool {
        let first_attempts = self.queues.list(QueueListKind::LeasedFirstAttempt).len();
        let retries = self.queues.list(QueueListKind::LeasedRetry).len();
        self.retry_budget.debt.is_zero()
            && (retries == 0 || FIRST_ATTEMPTS_PER_RETRY as usize * (retries + 1) <= first_attempts)
    }

    /// Moves the position on until the queue has cached enough operations for a lease, or no more can be cached. The matches of other
    /// queues on the way are passed too. Returns the maximum number of operations for the lease.
    fn fill_queue(
        &mut self,
        subject: &Arc<str>,
        pull: &WaitingPull,
        budget: usize,
        context: &ConsumerContext,
    ) -> usize {
        while let Some(queue) = self.queues.all().get(subject) {
            if queue.next <= queue.single_through {
                return 1;
            }
            let wants_more = queue.cached.len() < pull.operations_max
                && queue.is_complete()
                && self.read_ahead.has_queue(subject);
            // The queue of the next match, if it is open.
            let next = self
                .read_ahead
                .first()
                .and_then(|first| self.queues.all().get(&first.queue));
            if !wants_more
                || self.queues.cached_bytes() >= budget / PASSED_DIVISOR
                || (next.is_none() && !self.can_open(context))
            {
                break;
            }
            let caches = next.is_none_or(|next| {
                std::ptr::eq(next, queue)
                    || (next.is_healthy() && next.cached_bytes < budget / ONE_QUEUE_DIVISOR)
            });
            self.pass(if caches {
                MatchPlacement::InCache
            } else {
                MatchPlacement::OnlyInLog
            });
        }
        pull.operations_max
    }

    /// Adds the leased time since the last call to the [`RetryTimeBudget`]. It has to be called before any lease begins or ends, because it
    /// assumes that the current leases have lasted since the last call.
    pub(super) fn account_retries(&mut self, now: MonotonicTime, context: &ConsumerContext) {
        let elapsed = now - self.retry_budget.counted_at;
        self.retry_budget.counted_at = now;
        let leased =
            |list| elapsed.saturating_mul(u32::try_from(self.queues.list(list).len()).unwrap_or(u32::MAX));
        let is_unscanned =
            self.read_ahead.first().is_none() && self.read_ahead.lacks_due_through(self.reads.wanted_through);
        let others_wait = self
            .queues
            .count(&[QueueListKind::FirstAttempt, QueueListKind::Unread])
            > 0
            || self.can_open(context)
            || is_unscanned;
        let mut debt = self.retry_budget.debt;
        if others_wait {
            debt = debt
                .saturating_add(leased(QueueListKind::LeasedRetry).saturating_mul(FIRST_ATTEMPTS_PER_RETRY));
        } else if self.queues.list(QueueListKind::LeasedFirstAttempt).is_empty() {
            debt = Duration::ZERO;
        }
        self.retry_budget.debt = debt.saturating_sub(leased(QueueListKind::LeasedFirstAttempt));
    }
}
