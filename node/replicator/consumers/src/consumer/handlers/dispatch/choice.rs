//! Chooses the queue for the next lease of a pull, among new queues, ready ones and retries.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftlog_consumer_model::settings::DeliveryOrder;
use raftlog_time::MonotonicTime;

use super::LeaseDispatcher;
use crate::ConsumerContext;
use crate::consumer::budget::PASSED_DIVISOR;
use crate::consumer::handlers::suspects::PullLeaseAllowance;
use crate::consumer::parts::backlog::{BacklogOperationPlacement, CacheFullPolicy, MatchSource};
use crate::consumer::parts::groups::{GroupSlot, GroupTurn};
use crate::consumer::parts::pulls::WaitingPull;
use crate::consumer::parts::queues::DeliveryQueueSchedulingClass;

/// The turn of a ready queue, and its subject.
pub(super) type ReadyQueue = (u64, Arc<str>);

/// The search for the leases of one pull. For each list, it has the turn at which it continues. The pull may take none of the earlier
/// entries, so it examines each of them once, not once for each lease.
#[derive(Debug)]
pub(super) struct PullSearch<'a> {
    pub(super) now: MonotonicTime,
    pub(super) pull: &'a WaitingPull,
    budget: usize,
    first_attempts: u64,
    first_attempts_of_groups: BTreeMap<GroupSlot, u64>,
    retries: u64,
    /// The last group that has had nothing for the pull.
    pub(super) passed_group: Option<GroupTurn>,
}

impl<'a> PullSearch<'a> {
    pub(super) fn new(now: MonotonicTime, pull: &'a WaitingPull, budget: usize) -> Self {
        Self {
            now,
            pull,
            budget,
            first_attempts: 0,
            first_attempts_of_groups: BTreeMap::new(),
            retries: 0,
            passed_group: None,
        }
    }
}

/// The first attempts that a pull could get from a consumer without groups, or from one group.
#[derive(Debug)]
pub(super) struct FirstAttemptOffer {
    /// It could get the queue of the next match, which is not open yet.
    pub(super) can_open: bool,
    /// The queue that has been ready longest, among those that it could get.
    pub(super) ready: Option<ReadyQueue>,
}

impl FirstAttemptOffer {
    pub(super) fn is_empty(&self) -> bool {
        !self.can_open && self.ready.is_none()
    }
}

/// A queue that is ready, and whose next operation is cached.
#[derive(Debug)]
pub(super) struct ChosenQueue {
    pub(super) subject: Arc<str>,
    /// The group whose turn the lease is, if any.
    pub(super) source: MatchSource,
}

impl ChosenQueue {
    pub(super) fn without_turn(subject: Arc<str>) -> Self {
        Self {
            subject,
            source: MatchSource::Consumer,
        }
    }
}

impl LeaseDispatcher<'_> {
    /// Chooses the queue for the next lease, and opens it if necessary.
    pub(super) fn choose_queue(
        &mut self,
        search: &mut PullSearch<'_>,
        context: &ConsumerContext,
    ) -> Option<ChosenQueue> {
        let suspect = match self.suspects().admit(search.now, search.pull, context) {
            PullLeaseAllowance::Nothing => return None,
            PullLeaseAllowance::LastAttempt(subject) => return Some(ChosenQueue::without_turn(subject)),
            PullLeaseAllowance::Others { suspect } => suspect,
        };
        if self.backlog.has_groups() {
            return self.choose_among_groups(search, suspect, context);
        }
        let offer = self.offer_of(MatchSource::Consumer, search, context);
        let retry = self.permitted_retry(search, suspect, context);
        let retry = retry.filter(|_| self.is_retry_fair(search.now) || offer.is_empty());
        let ready_longest = offer.ready.into_iter().chain(retry).min();
        if offer.can_open && (self.fairness.prefers_new_queue() || ready_longest.is_none()) {
            self.fairness.prefer_ready_queue();
            return self.open_next(MatchSource::Consumer);
        }
        let (_turn, subject) = ready_longest?;
        self.fairness.prefer_new_queue();
        Some(ChosenQueue::without_turn(subject))
    }

    /// The retry that has been ready longest, if the limit on retries permits one.
    pub(super) fn permitted_retry(
        &self,
        search: &mut PullSearch<'_>,
        suspect: Option<ReadyQueue>,
        context: &ConsumerContext,
    ) -> Option<ReadyQueue> {
        let retries = self.backlog.queues.list(DeliveryQueueSchedulingClass::Retry);
        let retry = self
            .eligibility()
            .first_for(search.pull, retries, &mut search.retries, context);
        retry
            .into_iter()
            .chain(suspect)
            .min()
            .filter(|_| self.retry_limit.permits_retry())
    }

    /// Opens the queue of the next match.
    pub(super) fn open_next(&mut self, source: MatchSource) -> Option<ChosenQueue> {
        let subject = Arc::clone(&self.backlog.first(source)?.queue);
        self.backlog.pass(source, BacklogOperationPlacement::InCache);
        Some(ChosenQueue { subject, source })
    }

    pub(super) fn offer_of(
        &mut self,
        source: MatchSource,
        search: &mut PullSearch<'_>,
        context: &ConsumerContext,
    ) -> FirstAttemptOffer {
        self.pass_matches_of_others(source, search);
        let first = self.backlog.first(source);
        FirstAttemptOffer {
            can_open: self.backlog.can_open(source)
                && first.is_some_and(|it| self.eligibility().may_take_now(search.pull, it, context)),
            ready: self.first_ready(source, search, context),
        }
    }

    fn first_ready(
        &self,
        source: MatchSource,
        search: &mut PullSearch<'_>,
        context: &ConsumerContext,
    ) -> Option<ReadyQueue> {
        let queues = &self.backlog.queues;
        let (ready, from) = match source {
            MatchSource::Consumer => (
                queues.list(DeliveryQueueSchedulingClass::FirstAttempt),
                &mut search.first_attempts,
            ),
            MatchSource::Group(slot) => (
                Some(&queues.groups.get(slot)?.ready).filter(|ready| !ready.is_empty())?,
                search.first_attempts_of_groups.entry(slot).or_default(),
            ),
        };
        self.eligibility().first_for(search.pull, ready, from, context)
    }

    /// If the pull would find no first attempt, looks for a queue to open behind the matches of the open ones.
    pub(super) fn look_behind_open_queues(
        &mut self,
        source: MatchSource,
        search: &mut PullSearch<'_>,
        context: &ConsumerContext,
    ) {
        if self.first_ready(source, search, context).is_none() && !self.backlog.can_open(source) {
            self.backlog
                .pass_open_queues(source, search.budget, CacheFullPolicy::Pass);
        }
    }

    /// Moves a position past the next matches for as long as the pull may not take them, and opens their queues for other workers.
    fn pass_matches_of_others(&mut self, source: MatchSource, search: &PullSearch<'_>) {
        while self.settings.order == DeliveryOrder::Subject
            && self
                .backlog
                .first(source)
                .is_some_and(|first| !self.eligibility().may_take(search.pull, first))
        {
            if self.backlog.can_open(source) {
                let is_unserved = self
                    .backlog
                    .unopened_queue(source)
                    .is_some_and(|it| self.backlog.is_unserved(it));
                // An unserved queue can become dormant, but a ready one keeps its place until its worker comes.
                if !is_unserved && !self.may_pass_early(source) {
                    return;
                }
                let has_room = self.backlog.queues.cached_bytes() < search.budget / PASSED_DIVISOR;
                self.backlog
                    .pass(source, BacklogOperationPlacement::in_cache_if(has_room));
            } else if self.backlog.is_table_full(source) {
                return;
            }
            self.backlog
                .pass_open_queues(source, search.budget, CacheFullPolicy::Pass);
        }
    }
}
