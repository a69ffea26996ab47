//! Serves pulls in the order of their arrival, and chooses the queue of each lease.
//!
//! Nothing starves: leases alternate between the next queue that is not open yet and the open queue that has been ready longest. While
//! first attempts wait, retries get at most a quarter of the leased time.

use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{Time, UnixMicros};

use super::Consumer;
use super::queues::List;
use crate::Context;
use crate::api::{CallId, Effect, Refusal, Response, require};
use crate::settings::milliseconds;

const PULLS_MAX: usize = 256;
/// Maximum number of leases in an answer, and of operations in a lease.
const COUNT_MAX: usize = 1_024;
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// An upper bound of the size of a lease in an answer, without its subject and operations.
const LEASE_BYTES: usize = 64;
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
const WAIT_MAX: Duration = Duration::from_mins(1);
/// While less than [`PLENTY_BYTES`] is in memory, a pull waits this long for reads of operations that were committed before it.
const FILL_WAIT: Duration = Duration::from_millis(100);
const PLENTY_BYTES: usize = 64 << 10;
/// A pull gets no empty answer for this long while such reads may bring a lease, even if it does not want to wait.
const EMPTY_WAIT: Duration = Duration::from_secs(1);

/// A pull that waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pull {
    pub(super) id: CallId,
    leases: usize,
    operations: usize,
    bytes: usize,
    /// The commit index at its arrival.
    commit: OperationIndex,
    arrived: Time,
    until: Time,
}

impl Pull {
    pub(super) fn times(&self) -> [Time; 3] {
        [self.arrived + FILL_WAIT, self.arrived + EMPTY_WAIT, self.until]
    }
}

/// The leased time of retries, compared with that of first attempts.
#[derive(Debug, Default)]
pub(super) struct RetryShare {
    /// First attempts get this much leased time before the next retry.
    debt: Duration,
    counted_at: Time,
}

impl Consumer {
    pub(crate) fn pull(
        &mut self,
        now: Time,
        id: CallId,
        request: &v1::PullRequest,
        commit: OperationIndex,
        time: UnixMicros,
    ) -> Result<(), Refusal> {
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
        require(bytes <= ANSWER_BYTES_MAX, "max_bytes is at most 4 MiB")?;
        require(wait <= WAIT_MAX, "a pull waits for at most a minute")?;
        if self.pulls.len() >= PULLS_MAX {
            return Err(Refusal::Busy(
                "256 pulls of this consumer wait already: ask for several leases in one pull",
            ));
        }
        self.pulls.push_back(Pull {
            id,
            leases: leases.max(1),
            operations: operations.max(1),
            bytes: if bytes == 0 { ANSWER_BYTES_MAX } else { bytes },
            commit,
            arrived: now,
            until: now + wait,
        });
        self.last_pull = time;
        self.reads.reach = self.reads.reach.max(commit);
        self.activate(now);
        Ok(())
    }

    pub(super) fn serve_pulls(&mut self, now: Time, budget: usize, context: &mut Context) {
        while let Some(&pull) = self.pulls.front().filter(|_| self.held_by.is_none()) {
            if now < pull.arrived + FILL_WAIT
                && self.cached_bytes() < PLENTY_BYTES.min(budget / 16)
                && self.is_reading_for(&pull)
            {
                return;
            }
            let leases = self.lease_for(now, &pull, budget, context);
            if leases.is_empty() {
                break;
            }
            self.pulls.pop_front();
            context
                .effects
                .push(Effect::Answer(pull.id, Ok(self.answer(leases))));
        }
        let mut pulls = std::mem::take(&mut self.pulls);
        pulls.retain(|pull| {
            let may_get_lease =
                self.is_refilling() || (self.is_reading_for(pull) && self.ahead.first().is_none());
            let waits = now < pull.until || (now < pull.arrived + EMPTY_WAIT && may_get_lease);
            if !waits {
                let answer = self
                    .out_of_range()
                    .map_or_else(|| Ok(self.answer(Vec::new())), Err);
                context.effects.push(Effect::Answer(pull.id, answer));
            }
            waits
        });
        self.pulls = pulls;
    }

    /// Answers the pulls that wait without a lease. Their workers pull again.
    pub(crate) fn answer_pulls(&mut self, context: &mut Context) {
        for pull in std::mem::take(&mut self.pulls) {
            context
                .effects
                .push(Effect::Answer(pull.id, Ok(self.answer(Vec::new()))));
        }
    }

    fn is_reading_for(&self, pull: &Pull) -> bool {
        self.is_refilling() || (self.ahead.scanned < pull.commit && self.reads.gone.is_none())
    }

    /// The error of a position that cannot move.
    pub(super) fn out_of_range(&self) -> Option<Refusal> {
        let (first, _) = self.reads.gone.filter(|_| self.ahead.first().is_none())?;
        let from = self.ahead.scanned + 1;
        Some(Refusal::OutOfRange { from, first })
    }

    fn answer(&self, leases: Vec<v1::Lease>) -> Response {
        Response::Pull(v1::PullResponse {
            leases,
            lease_timeout_milliseconds: milliseconds(self.settings.lease_timeout),
        })
    }

    fn lease_for(&mut self, now: Time, pull: &Pull, budget: usize, context: &Context) -> Vec<v1::Lease> {
        let mut leases = Vec::new();
        let mut bytes = 0;
        if !self.first_attempts_wait(context) {
            self.pass_open_queues(budget, true);
        }
        while leases.len() < pull.leases
            && let Some(subject) = self.choose(context)
        {
            let wanted = self.fill(&subject, pull, budget, context);
            bytes += LEASE_BYTES + subject.len();
            let cached = self
                .queues
                .all()
                .get(&subject)
                .into_iter()
                .flat_map(|queue| &queue.cached);
            let mut count = 0;
            for cached in cached.take(wanted) {
                if bytes + cached.weight > pull.bytes && (count > 0 || !leases.is_empty()) {
                    break;
                }
                bytes = bytes + cached.weight;
                count = count + 1;
            }
            if count == 0 {
                break;
            }
            let (number, token) = self.tokens.issue();
            let until = now + self.settings.lease_timeout;
            leases.extend(self.queues.edit(&subject, |queue| v1::Lease {
                token,
                subject: subject.to_string(),
                attempt: queue.failures.saturating_add(1),
                operations: queue.lease(number, count, until),
            }));
            self.pass_one(budget);
            self.pass_open_queues(budget, false);
        }
        leases.sort_by_key(|lease| lease.operations.first().map(|first| first.index));
        leases
    }

    /// Whether the next match belongs to a queue that is not open, and can be opened.
    pub(super) fn can_open(&self, context: &Context) -> bool {
        self.ahead.first().is_some_and(|first| {
            !self.queues.all().contains_key(&first.queue)
                && self.queues.has_room_for(&first.queue, context.limits.queues_max)
        })
    }

    fn first_attempts_wait(&self, context: &Context) -> bool {
        !self.queues.list(List::First).is_empty() || self.can_open(context)
    }

    /// The queue for the next lease. It is ready, and its next operation is cached.
    fn choose(&mut self, context: &Context) -> Option<Arc<str>> {
        let first_attempts = self.queues.list(List::LeasedFirst).len();
        let retries = self.queues.list(List::LeasedRetry).len();
        let has_share =
            self.retry_share.debt.is_zero() && (retries == 0 || 3 * (retries + 1) <= first_attempts);
        let retry = self
            .queues
            .list(List::Retry)
            .first()
            .filter(|_| has_share || !self.first_attempts_wait(context));
        let ready = self
            .queues
            .list(List::First)
            .first()
            .into_iter()
            .chain(retry)
            .min();
        let opens = (self.opens_next || ready.is_none()) && self.can_open(context);
        let subject = Arc::clone(if opens {
            &self.ahead.first()?.queue
        } else {
            &ready?.1
        });
        if opens {
            self.pass(true);
        }
        self.opens_next = !opens;
        Some(subject)
    }

    /// Moves the position ahead until the queue has the operations for a lease. Returns how many the lease may have.
    fn fill(&mut self, subject: &Arc<str>, pull: &Pull, budget: usize, context: &Context) -> usize {
        while let Some(queue) = self.queues.all().get(subject) {
            if queue.next <= queue.single_through {
                return 1;
            }
            let lacks =
                queue.cached.len() < pull.operations && queue.is_complete() && self.ahead.has_queue(subject);
            let next = self
                .ahead
                .first()
                .and_then(|first| self.queues.all().get(&first.queue));
            if !lacks
                || self.queues.cached_bytes() >= budget / 2
                || (next.is_none() && !self.can_open(context))
            {
                break;
            }
            let caches = next.is_none_or(|next| {
                std::ptr::eq(next, queue) || (next.is_healthy() && next.cached_bytes < budget / 32)
            });
            self.pass(caches);
        }
        pull.operations
    }

    /// Counts the leased time since the last call. Every change of a lease follows such a call.
    pub(super) fn account_retries(&mut self, now: Time, context: &Context) {
        let elapsed = now - std::mem::replace(&mut self.retry_share.counted_at, now);
        let leased =
            |list| elapsed.saturating_mul(u32::try_from(self.queues.list(list).len()).unwrap_or(u32::MAX));
        let is_unscanned = self.ahead.first().is_none() && self.ahead.scanned < self.reads.reach;
        let others_wait =
            self.first_attempts_wait(context) || !self.queues.list(List::Unread).is_empty() || is_unscanned;
        let mut debt = self.retry_share.debt;
        if others_wait {
            debt = debt.saturating_add(leased(List::LeasedRetry).saturating_mul(3));
        } else if self.queues.list(List::LeasedFirst).is_empty() {
            debt = Duration::ZERO;
        }
        self.retry_share.debt = debt.saturating_sub(leased(List::LeasedFirst));
    }
}
