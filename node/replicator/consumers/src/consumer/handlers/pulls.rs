//! Admits the pulls of workers, and ends those that they have abandoned.

use std::time::Duration;

use raftlog_consumer_model::calls::{ConsumerRejection, require};
use raftlog_consumer_model::filter;
use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_model::ids::OperationIndex;
use raftlog_planted::plant;
use raftlog_proto::v1;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::ConsumerContext;
use crate::api::ConsumerCallId;
use crate::consumer::Consumer;
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::exclusions::WorkerSubjectExclusions;
use crate::consumer::parts::fairness::DispatchFairness;
use crate::consumer::parts::pulls::{WaitingPull, WaitingPulls, pull_response};
use crate::consumer::parts::queue::OpenQueue;
use crate::consumer::parts::schedule::ConsumerWakeupSchedule;
use crate::consumer::parts::workers::WorkerRegistry;

/// Maximum number of leases in a response, and of operations in a lease.
const COUNT_MAX: usize = 1_024;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
const WAIT_MAX: Duration = Duration::from_mins(1);

pub(crate) struct PullHandler<'a> {
    settings: &'a ValidatedConsumerSettings,
    backlog: &'a mut DeliveryBacklog,
    pulls: &'a mut WaitingPulls,
    fairness: &'a mut DispatchFairness,
    workers: &'a mut WorkerRegistry,
    exclusions: &'a mut WorkerSubjectExclusions,
    schedule: &'a mut ConsumerWakeupSchedule,
}

impl<'a> PullHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            settings: &consumer.settings,
            backlog: &mut consumer.backlog,
            pulls: &mut consumer.pulls,
            fairness: &mut consumer.fairness,
            workers: &mut consumer.workers,
            exclusions: &mut consumer.exclusions,
            schedule: &mut consumer.schedule,
        }
    }

    /// Checks a pull, and has it wait. The next poll serves it.
    pub(crate) fn pull(
        &mut self,
        now: MonotonicTime,
        id: ConsumerCallId,
        request: &v1::PullRequest,
        commit: OperationIndex,
        time: UnixMicros,
        context: &mut ConsumerContext,
    ) -> Result<(), ConsumerRejection> {
        let leases = request.leases as usize;
        let operations = request.max_operations as usize;
        let bytes = request.max_bytes as usize;
        let wait = request
            .wait_milliseconds
            .map_or(WAIT_DEFAULT, Duration::from_millis);
        require(
            leases.max(operations) <= COUNT_MAX,
            "a pull has at most 1,024 leases with at most 1,024 operations each",
        )?;
        require(bytes <= RESPONSE_BYTES_MAX, "max_bytes is at most 4 MiB")?;
        require(wait <= WAIT_MAX, "a pull waits for at most a minute")?;
        let worker = WorkerName::parse(&request.worker)?;
        let given_filter = request.filter.as_ref().map(filter::normalized).transpose()?;
        require(
            request.number == 0 || (worker.is_named() && request.last_answered < request.number),
            "a pull with a number needs the name of its worker, and a lower last_answered",
        )?;
        if self.pulls.is_full() {
            return Err(ConsumerRejection::Busy(
                "256 pulls of this consumer wait already: ask for several leases in one pull",
            ));
        }
        let known = self.workers.get(&worker);
        if request.number > 0 && known.is_some_and(|known| request.number < known.last_pull) {
            // The worker has abandoned this pull, and a later one has overtaken it.
            context.respond(id, Ok(pull_response(self.settings, Vec::new())));
            return Ok(());
        }
        let filter = given_filter.or_else(|| known?.filter.clone());
        self.workers.note_worker(now, &worker, filter.clone());
        if let Some(delay) = request.delay_milliseconds.filter(|_| worker.is_named()) {
            self.workers.mark_seen(now, &worker).delay = Some(Duration::from_millis(delay));
        }
        self.schedule.activate(now, self.backlog);
        if request.number > 0 {
            self.workers.mark_seen(now, &worker).last_pull = request.number;
            self.end_abandoned_pulls(now, &worker, request, context);
        }
        let filter = filter.filter(|own| !filter::covers(own, &self.settings.filter));
        plant!(FilterOfWorkerIgnored, let filter = None);
        self.pulls.push(WaitingPull {
            id,
            worker,
            number: request.number,
            filter,
            delay: Duration::from_millis(request.delay_milliseconds()),
            leases_max: leases.max(1),
            operations_max: operations.max(1),
            bytes_max: if bytes == 0 { RESPONSE_BYTES_MAX } else { bytes },
            commit,
            arrived: now,
            wall_time: time,
            until: now + wait,
        });
        self.backlog.want_through(commit);
        Ok(())
    }

    /// Ends the worker's pulls between the last for which it got a response and this one, and releases their leases. The worker has
    /// abandoned those pulls, for example because a gateway or a stopping node has interrupted them. Their leases would otherwise have to
    /// expire.
    fn end_abandoned_pulls(
        &mut self,
        now: MonotonicTime,
        worker: &WorkerName,
        request: &v1::PullRequest,
        context: &mut ConsumerContext,
    ) {
        let first = request.last_answered + 1;
        plant!(AnsweredPullAbandoned, let first = 1);
        let abandoned = first..request.number;
        if abandoned.is_empty() {
            return;
        }
        let empty = pull_response(self.settings, Vec::new());
        let is_abandoned = |pull: &WaitingPull| pull.worker == *worker && abandoned.contains(&pull.number);
        self.pulls.respond_if(is_abandoned, &Ok(empty), context);
        self.exclusions
            .remove_if(|exclusion| exclusion.worker == *worker && abandoned.contains(&exclusion.pull));
        self.fairness.account_retries(now, self.backlog);
        let never_arrived = |_: &str, queue: &OpenQueue| {
            let terms = queue.running_lease().map(|lease| &lease.grant);
            terms.is_some_and(|terms| terms.worker == *worker && abandoned.contains(&terms.pull))
        };
        for subject in self.backlog.queues.select(never_arrived) {
            let ready = self.backlog.queues.next_turn();
            self.backlog.queues.edit(&subject, |queue| {
                queue.state = ready;
                queue.lease = None;
                queue.rewind();
            });
        }
    }

    /// Sends all waiting pulls an empty response. Their workers pull again.
    pub(crate) fn end_all_without_leases(&mut self, context: &mut ConsumerContext) {
        let empty = pull_response(self.settings, Vec::new());
        self.pulls.respond_if(|_| true, &Ok(empty), context);
    }

    pub(crate) fn reject_all(&mut self, rejection: ConsumerRejection, context: &mut ConsumerContext) {
        self.pulls.respond_if(|_| true, &Err(rejection), context);
    }

    /// Forgets a pull whose client has gone.
    pub(crate) fn cancel(&mut self, id: ConsumerCallId) {
        self.pulls.cancel(id);
    }
}
