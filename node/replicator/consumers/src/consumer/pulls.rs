//! Takes pulls, and serves them in the order of their arrival. A pull that can take nothing is passed over.

use std::sync::Arc;
use std::time::Duration;

use raftlog_planted::plant;
use raftlog_proto::v1::{self, ConsumerFilter};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::Consumer;
use super::budget::LOW_WATERMARK_DIVISOR;
use super::queue::OpenQueue;
use super::queues::QueueListKind;
use crate::api::{ConsumerCallId, ConsumerRejection, Response, require};
use crate::settings::milliseconds;
use crate::worker_name::WorkerName;
use crate::{ConsumerContext, filter};

/// Maximum number of pulls that wait at one consumer.
const PULLS_MAX: usize = 256;
/// Maximum number of leases in a response, and of operations in a lease.
const COUNT_MAX: usize = 1_024;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
const WAIT_MAX: Duration = Duration::from_mins(1);
/// While less than [`LOW_WATERMARK_BYTES`] is in memory, a pull waits up to this long for reads of operations that were committed before it, so
/// that its leases are fuller.
const FILL_WAIT: Duration = Duration::from_millis(100);
const LOW_WATERMARK_BYTES: usize = 64 << 10;
/// While such reads may still bring a lease, a pull waits up to this long before it gets an empty response, even if it asked not to wait.
const EMPTY_WAIT: Duration = Duration::from_secs(1);

/// A pull that waits.
#[derive(Debug, Clone)]
pub(super) struct WaitingPull {
    pub(super) id: ConsumerCallId,
    pub(super) worker: WorkerName,
    /// Its number among the pulls of its worker, or 0.
    pub(super) number: u64,
    /// The filter of its worker, unless that covers the consumer's.
    pub(super) filter: Option<Arc<ConsumerFilter>>,
    /// The delay in the request, or zero.
    pub(super) delay: Duration,
    pub(super) leases_max: usize,
    /// Maximum number of operations in each lease.
    pub(super) operations_max: usize,
    /// Maximum size of the whole response. Its first operation may exceed it.
    pub(super) bytes_max: usize,
    /// The commit index at its arrival.
    commit: OperationIndex,
    arrived: MonotonicTime,
    /// The wall clock at its arrival.
    wall_time: UnixMicros,
    /// The end of the wait that the worker has asked for. The pull may wait longer for reads: see `FILL_WAIT` and `EMPTY_WAIT`.
    until: MonotonicTime,
}

impl WaitingPull {
    /// The times at which a response to the pull may be due.
    pub(super) fn deadlines(&self) -> [MonotonicTime; 3] {
        [self.arrived + FILL_WAIT, self.arrived + EMPTY_WAIT, self.until]
    }

    /// Whether its worker takes operations with this subject.
    pub(super) fn wants(&self, subject: &str) -> bool {
        self.filter
            .as_ref()
            .is_none_or(|own| filter::matches(own, subject))
    }

    pub(super) fn wall_time_at(&self, now: MonotonicTime) -> UnixMicros {
        self.wall_time + (now - self.arrived)
    }
}

impl Consumer {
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
        if self.pulls.len() >= PULLS_MAX {
            return Err(ConsumerRejection::Busy(
                "256 pulls of this consumer wait already: ask for several leases in one pull",
            ));
        }
        let known = self.workers.get(&worker);
        if request.number > 0 && known.is_some_and(|known| request.number < known.last_pull) {
            // The worker has abandoned this pull, and a later one has overtaken it.
            context.respond(id, Ok(self.pull_response(Vec::new())));
            return Ok(());
        }
        let filter = given_filter.or_else(|| known?.filter.clone());
        self.note_worker(now, &worker, filter.clone());
        if let Some(delay) = request.delay_milliseconds.filter(|_| worker.is_named()) {
            self.workers.mark_seen(now, &worker).delay = Some(Duration::from_millis(delay));
        }
        self.activate(now);
        if request.number > 0 {
            self.workers.mark_seen(now, &worker).last_pull = request.number;
            self.end_abandoned_pulls(now, &worker, request, context);
        }
        let filter = filter.filter(|own| !filter::covers(own, &self.settings.filter));
        plant!(FilterOfWorkerIgnored, let filter = None);
        self.pulls.push_back(WaitingPull {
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
        self.last_pull = time;
        self.reads.wanted_through = self.reads.wanted_through.max(commit);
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
        let empty = self.pull_response(Vec::new());
        self.pulls.retain(|pull| {
            let is_abandoned = pull.worker == *worker && abandoned.contains(&pull.number);
            if is_abandoned {
                context.respond(pull.id, Ok(empty.clone()));
            }
            !is_abandoned
        });
        self.exclusions
            .remove_if(|exclusion| exclusion.worker == *worker && abandoned.contains(&exclusion.pull));
        self.account_retries(now, context);
        let never_arrived = |_: &str, queue: &OpenQueue| {
            let terms = queue.running_lease().map(|lease| &lease.grant);
            terms.is_some_and(|terms| terms.worker == *worker && abandoned.contains(&terms.pull))
        };
        for subject in self.queues.select(never_arrived) {
            let ready = self.queues.next_turn();
            self.queues.edit(&subject, |queue| {
                queue.state = ready;
                queue.lease = None;
                queue.rewind();
            });
        }
    }

    /// Gives leases to the waiting pulls, and responds to those that have timed out.
    pub(super) fn serve_pulls(&mut self, now: MonotonicTime, budget: usize, context: &mut ConsumerContext) {
        // The filters for which a pull has found nothing. `None` stands for the consumer's own.
        let mut exhausted = Vec::new();
        let mut at = 0;
        while let Some(pull) = self.pulls.get(at).filter(|_| self.gives_leases()) {
            let is_exhausted = exhausted.contains(&None) || exhausted.contains(&pull.filter);
            if is_exhausted {
                at += 1;
                continue;
            }
            let has_little = self.cached_bytes() < LOW_WATERMARK_BYTES.min(budget / LOW_WATERMARK_DIVISOR);
            let expects_more = (has_little || self.has_memory_to_fill(budget)) && self.is_reading_for(pull);
            if expects_more && now < pull.arrived + FILL_WAIT {
                return;
            }
            let pull = pull.clone();
            let reservations = self.reservations.len();
            let leases = self.lease_for(now, &pull, budget, context);
            if leases.is_empty() {
                if self.depends_only_on_filter(&pull) {
                    exhausted.push(pull.filter);
                }
                at += 1;
            } else {
                self.pulls.remove(at);
                context.respond(pull.id, Ok(self.pull_response(leases)));
                self.end_needless_reservations();
                if self.reservations.len() < reservations {
                    // The pull of the worker that was reserved may have been passed over.
                    at = 0;
                }
            }
        }
        self.end_expired_pulls(now, context);
    }

    /// Whether only its filter decides what a pull may take, so that other pulls with that filter would fare no better.
    fn depends_only_on_filter(&self, pull: &WaitingPull) -> bool {
        self.exclusions.is_empty()
            && !self.has_own_delay(pull)
            && self.queues.list(QueueListKind::Suspect).is_empty()
            && self.queues.load_of(&pull.worker).suspects == 0
    }

    /// A queue that a waiting pull could take if its next operation were read. The caches may be full of operations for other workers.
    pub(super) fn awaited_queue(&self) -> Option<Arc<str>> {
        let unread = || {
            let lists = [QueueListKind::Unread, QueueListKind::UnreadRetry].into_iter();
            lists
                .flat_map(|list| self.queues.list(list))
                .map(|(_, subject)| subject)
        };
        let is_suspect = |subject: &str| self.queues.all().get(subject).is_some_and(OpenQueue::is_suspect);
        let mut pulls = self
            .pulls
            .iter()
            .filter(|pull| !self.is_restricted(&pull.worker) && !self.has_own_delay(pull));
        let awaited = pulls.find_map(|pull| {
            unread().find(|subject| self.may_take_subject(pull, subject) && !is_suspect(subject))
        });
        awaited.filter(|_| self.gives_leases()).cloned()
    }

    fn end_expired_pulls(&mut self, now: MonotonicTime, context: &mut ConsumerContext) {
        let mut pulls = std::mem::take(&mut self.pulls);
        pulls.retain(|pull| {
            let may_get_lease =
                self.is_refilling() || (self.is_reading_for(pull) && self.read_ahead.first().is_none());
            let waits = now < pull.until || (now < pull.arrived + EMPTY_WAIT && may_get_lease);
            if !waits {
                let response = match self.out_of_range() {
                    Some(rejection) => Err(rejection),
                    None => Ok(self.pull_response(Vec::new())),
                };
                context.respond(pull.id, response);
            }
            waits
        });
        self.pulls = pulls;
    }

    /// Sends all waiting pulls an empty response. Their workers pull again.
    pub(crate) fn end_pulls_without_leases(&mut self, context: &mut ConsumerContext) {
        for pull in std::mem::take(&mut self.pulls) {
            context.respond(pull.id, Ok(self.pull_response(Vec::new())));
        }
    }

    /// Whether reads may still bring operations that were committed before the pull arrived.
    fn is_reading_for(&self, pull: &WaitingPull) -> bool {
        self.is_refilling() || (self.read_ahead.lacks_due_through(pull.commit) && self.reads.gap.is_none())
    }

    /// Returns the rejection for pulls if the position cannot move, because no member keeps the operations after it.
    pub(super) fn out_of_range(&self) -> Option<ConsumerRejection> {
        let gap = self.reads.gap.filter(|_| self.read_ahead.first().is_none())?;
        Some(ConsumerRejection::OutOfRange {
            from: self.read_ahead.scanned + 1,
            first: gap.first_retained,
        })
    }

    fn pull_response(&self, leases: Vec<v1::Lease>) -> Response {
        Response::Pull(v1::PullResponse {
            leases,
            lease_timeout_milliseconds: milliseconds(self.settings.lease_timeout),
        })
    }
}
