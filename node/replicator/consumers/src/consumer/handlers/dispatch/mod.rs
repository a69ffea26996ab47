//! Serves the waiting pulls in the order of their arrival: chooses the queues for their leases, and issues those leases. A pull that can take
//! nothing is passed over.

mod choice;
mod turns;

use std::sync::Arc;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_time::MonotonicTime;

use super::eligibility::PullEligibility;
use super::suspects::PoisonMessageHandler;
use crate::ConsumerContext;
use crate::consumer::budget::{LOW_WATERMARK_DIVISOR, ONE_QUEUE_DIVISOR, PASSED_DIVISOR};
use crate::consumer::parts::backlog::{
    BacklogOperationPlacement, CacheFullPolicy, DeliveryBacklog, MatchSource,
};
use crate::consumer::parts::exclusions::WorkerSubjectExclusions;
use crate::consumer::parts::fairness::DispatchFairness;
use crate::consumer::parts::group_wait::UnreadGroupWait;
use crate::consumer::parts::lease::QueueLeaseGrant;
use crate::consumer::parts::limiter::LeaseLimiter;
use crate::consumer::parts::prefetch::PrefetchPolicy;
use crate::consumer::parts::pulls::{WaitingPull, WaitingPulls, pull_response};
use crate::consumer::parts::reservations::LastAttemptWorkerReservations;
use crate::consumer::parts::retry_limit::FailingRetryLimit;
use crate::consumer::parts::tokens::LeaseTokenIssuer;
use crate::consumer::parts::workers::WorkerRegistry;
use crate::consumer::{Consumer, delay};
use choice::{ChosenQueue, PullSearch};

/// An upper bound of the size of a lease in a response, without its subject and operations.
const LEASE_BYTES: usize = 64;
/// While less than this is in memory, a pull waits briefly for reads, so that its leases are fuller.
const LOW_WATERMARK_BYTES: usize = 64 << 10;
/// With groups, a pull waits for the scans up to its commit index if they lack at most this many operations. After a flood of appends, they
/// would not get there in time, and the wait would only slow the workers down.
const AWAITED_SCAN_OPERATIONS_MAX: u64 = 100_000;

pub(crate) struct LeaseDispatcher<'a> {
    gives_leases: bool,
    settings: &'a ValidatedConsumerSettings,
    exclusions: &'a WorkerSubjectExclusions,
    backlog: &'a mut DeliveryBacklog,
    prefetch: &'a mut PrefetchPolicy,
    pulls: &'a mut WaitingPulls,
    tokens: &'a mut LeaseTokenIssuer,
    fairness: &'a mut DispatchFairness,
    group_wait: &'a mut UnreadGroupWait,
    retry_limit: &'a mut FailingRetryLimit,
    limiter: &'a mut LeaseLimiter,
    workers: &'a mut WorkerRegistry,
    reservations: &'a mut LastAttemptWorkerReservations,
}

impl<'a> LeaseDispatcher<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            gives_leases: consumer.gives_leases(),
            settings: &consumer.settings,
            exclusions: &consumer.exclusions,
            backlog: &mut consumer.backlog,
            prefetch: &mut consumer.prefetch,
            pulls: &mut consumer.pulls,
            tokens: &mut consumer.tokens,
            fairness: &mut consumer.fairness,
            group_wait: &mut consumer.group_wait,
            retry_limit: &mut consumer.retry_limit,
            limiter: &mut consumer.limiter,
            workers: &mut consumer.workers,
            reservations: &mut consumer.reservations,
        }
    }

    fn may_lease(&self) -> bool {
        self.gives_leases && self.limiter.blocking_limit(&self.backlog.queues).is_none()
    }

    fn is_retry_fair(&self, now: MonotonicTime) -> bool {
        match self.limiter.reached_limit(now) {
            Some(v1::ConsumerLimit::MaxRate) => self.fairness.is_turn_of_retry(),
            _ => self.fairness.is_within_retry_budget(self.backlog),
        }
    }

    fn eligibility(&self) -> PullEligibility<'_> {
        PullEligibility {
            settings: self.settings,
            backlog: self.backlog,
            exclusions: self.exclusions,
        }
    }

    fn suspects(&mut self) -> PoisonMessageHandler<'_> {
        PoisonMessageHandler {
            settings: self.settings,
            backlog: self.backlog,
            pulls: self.pulls,
            exclusions: self.exclusions,
            workers: self.workers,
            reservations: self.reservations,
        }
    }

    /// Whether reads of operations from before the pull may make its leases fuller, or find the group that has the next turn.
    fn expects_better_leases(&self, pull: &WaitingPull, budget: usize) -> bool {
        if self.backlog.has_groups() {
            let is_near = pull.commit <= self.backlog.read_ahead.scanned() + AWAITED_SCAN_OPERATIONS_MAX;
            return is_near && self.backlog.is_finding_groups(pull.commit);
        }
        let has_little =
            self.backlog.cached_bytes() < LOW_WATERMARK_BYTES.min(budget / LOW_WATERMARK_DIVISOR);
        (has_little || self.prefetch.has_memory_to_fill(self.backlog, budget))
            && self.backlog.is_reading_through(pull.commit)
    }

    /// Gives leases to the waiting pulls, and responds to those that have timed out.
    pub(crate) fn serve_pulls(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        self.reservations.end_needless(&self.backlog.queues);
        self.group_wait.end_if_read(&self.backlog.queues.groups);
        // The filters for which a pull has found nothing. `None` stands for the consumer's own.
        let mut exhausted = Vec::new();
        let mut at = 0;
        while let Some(pull) = self.pulls.get(at).filter(|_| self.may_lease()) {
            let is_exhausted = exhausted.contains(&None) || exhausted.contains(&pull.filter);
            if is_exhausted {
                at += 1;
                continue;
            }
            if pull.may_wait_to_fill(now) && self.expects_better_leases(pull, budget) {
                return;
            }
            let pull = pull.clone();
            let reservations = self.reservations.len();
            let leases = self.lease_for(now, &pull, budget, context);
            if leases.is_empty() {
                if self.eligibility().depends_only_on_filter(&pull) {
                    exhausted.push(pull.filter);
                }
                at += 1;
            } else {
                self.pulls
                    .respond(at, pull_response(self.settings, leases), context);
                self.reservations.end_needless(&self.backlog.queues);
                if self.reservations.len() < reservations {
                    // The pull of the worker that was reserved may have been passed over.
                    at = 0;
                }
            }
        }
        self.pulls.end_expired(now, self.settings, self.backlog, context);
    }

    /// Issues as many leases as the pull asks for, and as are possible now. They are sorted by their first operations, or
    /// with groups by their turns.
    fn lease_for(
        &mut self,
        now: MonotonicTime,
        pull: &WaitingPull,
        budget: usize,
        context: &ConsumerContext,
    ) -> Vec<v1::Lease> {
        let mut leases = Vec::new();
        let mut bytes = 0;
        let mut search = PullSearch::new(now, pull, budget);
        let due_through = delay::due_through(self.settings, context);
        plant!(OpenQueueIgnoresDelay, let due_through = raftlog_time::UnixMicros(u64::MAX));
        if !self.backlog.has_groups() {
            self.look_behind_open_queues(MatchSource::Consumer, &mut search, context);
        }
        while leases.len() < pull.leases_max
            && self.may_lease()
            && let Some(ChosenQueue { subject, source }) = self.choose_queue(&mut search, context)
        {
            if self.backlog.wait_if_scheduled(&subject, due_through) {
                continue;
            }
            let wanted = self.fill_queue(source, &subject, pull, budget);
            bytes += LEASE_BYTES + subject.len();
            let queue = self.backlog.queues.get(&subject);
            let cached = queue.into_iter().flat_map(|queue| &queue.cached);
            let mut count = 0;
            // With the order `log`, the queue may have operations that this worker has not declared.
            for cached in cached
                .take(wanted)
                .take_while(|it| pull.wants(&it.operation.subject))
                .take_while(|it| it.time() <= due_through && !pull.is_early_for(it, self.settings, context))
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
            self.prefetch.note_lease_size(count, wanted);
            leases.extend(self.issue(now, pull, &subject, count));
            if let MatchSource::Group(slot) = source {
                self.backlog.queues.groups.end_turn(slot);
            }
            self.backlog.pass_one(source, budget);
            self.backlog
                .pass_open_queues(source, budget, CacheFullPolicy::Wait);
        }
        if !self.backlog.has_groups() {
            leases.sort_by_key(|lease| lease.operations.first().map(|first| first.index));
        }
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
        self.limiter.count_lease(now);
        let number = self.tokens.issue();
        let token = self.tokens.token_of(number);
        let terms = QueueLeaseGrant {
            number,
            worker: pull.worker.clone(),
            pull: pull.number,
            since: pull.wall_time_at(now),
            timeout: self.settings.lease_timeout,
        };
        self.backlog.queues.edit(subject, |queue| {
            self.fairness.count_lease(queue);
            if queue.is_retry() {
                self.retry_limit.retry_began();
            }
            v1::Lease {
                token,
                subject: subject.to_string(),
                attempt: queue.failures.saturating_add(1),
                postponements: queue.postponements,
                operations: queue.lease(now, terms, count),
            }
        })
    }

    /// Moves a position on until the queue has cached enough operations for a lease, or no more can be cached. The matches of other
    /// queues on the way are passed too. Returns the maximum number of operations for the lease.
    fn fill_queue(
        &mut self,
        source: MatchSource,
        subject: &Arc<str>,
        pull: &WaitingPull,
        budget: usize,
    ) -> usize {
        let has_rate = self.settings.limits.max_rate.is_some();
        plant!(RateCountsLeases, let has_rate = false);
        while let Some(queue) = self.backlog.queues.get(subject) {
            if has_rate || queue.next <= queue.single_through {
                return 1;
            }
            let wants_more = queue.cached.len() < pull.operations_max
                && queue.is_complete()
                && self
                    .backlog
                    .matches(source)
                    .is_some_and(|it| it.has_queue(subject));
            let Some(first) = self.backlog.first(source).filter(|_| wants_more) else {
                break;
            };
            // The queue of the next match, if it is active.
            let next = self.backlog.queues.get(&first.queue);
            if self.backlog.queues.cached_bytes() >= budget / PASSED_DIVISOR
                || (next.is_none() && !self.may_pass_early(source))
            {
                break;
            }
            let caches = next.is_none_or(|next| {
                std::ptr::eq(next, queue)
                    || (next.is_healthy() && next.cached_bytes < budget / ONE_QUEUE_DIVISOR)
            });
            self.backlog
                .pass(source, BacklogOperationPlacement::in_cache_if(caches));
        }
        pull.operations_max
    }

    /// Whether a position may pass a match whose queue is not active, although no lease needs that queue yet.
    fn may_pass_early(&self, source: MatchSource) -> bool {
        let leaves_room_for_groups = match source {
            MatchSource::Consumer => !self.backlog.has_groups(),
            MatchSource::Group(_) => self.backlog.queues.has_few_ready(),
        };
        leaves_room_for_groups && !self.backlog.is_table_full(source)
    }
}
