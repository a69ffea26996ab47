//! Serves pulls in the order of their arrival, and chooses the queue of each lease.
//!
//! A lease is a **retry** if the last attempt of its queue has failed, and otherwise a **first attempt**.
//!
//! No queue starves: leases alternate between the next queue that is not open yet and the open queue that has been ready longest. While
//! first attempts wait, retries get at most a quarter of the leased time.

use std::sync::Arc;
use std::time::Duration;

use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;
use raftlog_time::{Time, UnixMicros};

use super::Consumer;
use super::budget::{ONE_QUEUE_DIVISOR, PASSED_DIVISOR, PLENTY_DIVISOR};
use super::queues::List;
use super::reading::{Keep, WhenFull};
use crate::Context;
use crate::api::{CallId, Refusal, Response, require};
use crate::settings::milliseconds;

/// Maximum number of pulls that wait at one consumer.
const PULLS_MAX: usize = 256;
/// Maximum number of leases in an answer, and of operations in a lease.
const COUNT_MAX: usize = 1_024;
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// An upper bound of the size of a lease in an answer, without its subject and operations.
const LEASE_BYTES: usize = 64;
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
const WAIT_MAX: Duration = Duration::from_mins(1);
/// While less than [`PLENTY_BYTES`] is in memory, a pull waits up to this long for reads of operations that were committed before it, so
/// that its leases are fuller.
const FILL_WAIT: Duration = Duration::from_millis(100);
const PLENTY_BYTES: usize = 64 << 10;
/// While such reads may still bring a lease, a pull waits up to this long before it gets an empty answer, even if it asked not to wait.
const EMPTY_WAIT: Duration = Duration::from_secs(1);
/// While first attempts wait, they get this many times as many leases and as much leased time as retries.
const FIRST_ATTEMPTS_PER_RETRY: u32 = 3;

/// A pull that waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pull {
    pub(super) id: CallId,
    leases_max: usize,
    /// Maximum number of operations in each lease.
    operations_max: usize,
    /// Maximum size of the whole answer. Its first operation may exceed it.
    bytes_max: usize,
    /// The commit index at its arrival.
    commit: OperationIndex,
    arrived: Time,
    /// The end of the wait that the worker has asked for. The pull may wait longer for reads: see `FILL_WAIT` and `EMPTY_WAIT`.
    until: Time,
}

impl Pull {
    /// The times at which the pull may have to be answered.
    pub(super) fn times(&self) -> [Time; 3] {
        [self.arrived + FILL_WAIT, self.arrived + EMPTY_WAIT, self.until]
    }
}

/// The leased time of retries, compared with that of first attempts.
#[derive(Debug, Default)]
pub(super) struct RetryShare {
    /// The leased time that first attempts have to get before the next retry. It holds retries back only while a first attempt can be
    /// leased.
    debt: Duration,
    /// The leased time up to this moment is included in `debt`.
    counted_at: Time,
}

impl Consumer {
    /// Checks a pull, and has it wait. The next poll serves it.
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
            leases_max: leases.max(1),
            operations_max: operations.max(1),
            bytes_max: if bytes == 0 { ANSWER_BYTES_MAX } else { bytes },
            commit,
            arrived: now,
            until: now + wait,
        });
        self.last_pull = time;
        self.reads.wanted_through = self.reads.wanted_through.max(commit);
        self.activate(now);
        Ok(())
    }

    /// Gives leases to the pulls that wait, and answers those whose time is up.
    pub(super) fn serve_pulls(&mut self, now: Time, budget: usize, context: &mut Context) {
        while let Some(&pull) = self.pulls.front().filter(|_| self.held_by.is_none()) {
            let waits_for_more = now < pull.arrived + FILL_WAIT
                && self.cached_bytes() < PLENTY_BYTES.min(budget / PLENTY_DIVISOR)
                && self.is_reading_for(&pull);
            if waits_for_more {
                return;
            }
            let leases = self.lease_for(now, &pull, budget, context);
            if leases.is_empty() {
                break;
            }
            self.pulls.pop_front();
            context.answer(pull.id, Ok(self.pull_response(leases)));
        }
        self.end_expired_pulls(now, context);
    }

    fn end_expired_pulls(&mut self, now: Time, context: &mut Context) {
        let mut pulls = std::mem::take(&mut self.pulls);
        pulls.retain(|pull| {
            let may_get_lease =
                self.is_refilling() || (self.is_reading_for(pull) && self.ahead.first().is_none());
            let waits = now < pull.until || (now < pull.arrived + EMPTY_WAIT && may_get_lease);
            if !waits {
                let answer = match self.out_of_range() {
                    Some(refusal) => Err(refusal),
                    None => Ok(self.pull_response(Vec::new())),
                };
                context.answer(pull.id, answer);
            }
            waits
        });
        self.pulls = pulls;
    }

    /// Gives all pulls that wait an empty answer. Their workers pull again.
    pub(crate) fn answer_pulls_without_leases(&mut self, context: &mut Context) {
        for pull in std::mem::take(&mut self.pulls) {
            context.answer(pull.id, Ok(self.pull_response(Vec::new())));
        }
    }

    /// Whether reads may still bring operations that were committed before the pull arrived.
    fn is_reading_for(&self, pull: &Pull) -> bool {
        self.is_refilling() || (self.ahead.scanned < pull.commit && self.reads.gap.is_none())
    }

    /// Returns the refusal for pulls if the position cannot move, because no member keeps the operations after it.
    pub(super) fn out_of_range(&self) -> Option<Refusal> {
        let gap = self.reads.gap.filter(|_| self.ahead.first().is_none())?;
        Some(Refusal::OutOfRange {
            from: self.ahead.scanned + 1,
            first: gap.first_kept,
        })
    }

    fn pull_response(&self, leases: Vec<v1::Lease>) -> Response {
        Response::Pull(v1::PullResponse {
            leases,
            lease_timeout_milliseconds: milliseconds(self.settings.lease_timeout),
        })
    }

    /// Issues as many leases as the pull asks for, and as are possible now. They are sorted by their first operations.
    fn lease_for(&mut self, now: Time, pull: &Pull, budget: usize, context: &Context) -> Vec<v1::Lease> {
        let mut leases = Vec::new();
        let mut bytes = 0;
        if !self.first_attempts_wait(context) {
            // Look for a queue to open behind the matches of the open ones.
            self.pass_open_queues(budget, WhenFull::Pass);
        }
        while leases.len() < pull.leases_max
            && let Some(subject) = self.choose_queue(context)
        {
            let wanted = self.fill_queue(&subject, pull, budget, context);
            bytes += LEASE_BYTES + subject.len();
            let cached = self
                .queues
                .all()
                .get(&subject)
                .into_iter()
                .flat_map(|queue| &queue.cached);
            let mut count = 0;
            for cached in cached.take(wanted) {
                let is_first_of_answer = count == 0 && leases.is_empty();
                if bytes + cached.weight > pull.bytes_max && !is_first_of_answer {
                    break;
                }
                bytes += cached.weight;
                count += 1;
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
            self.pass_open_queues(budget, WhenFull::Wait);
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

    /// Chooses the queue for the next lease, and opens it if necessary. The queue is ready, and its next operation is cached.
    fn choose_queue(&mut self, context: &Context) -> Option<Arc<str>> {
        let first_attempts = self.queues.list(List::LeasedFirst).len();
        let retries = self.queues.list(List::LeasedRetry).len();
        let is_within_share = self.retry_share.debt.is_zero()
            && (retries == 0 || FIRST_ATTEMPTS_PER_RETRY as usize * (retries + 1) <= first_attempts);
        let retry = self.queues.list(List::Retry).first();
        let retry = retry.filter(|_| is_within_share || !self.first_attempts_wait(context));
        let first_attempt = self.queues.list(List::First).first();
        let ready_longest = first_attempt.into_iter().chain(retry).min();
        let opens = (self.opens_next || ready_longest.is_none()) && self.can_open(context);
        let subject = if opens {
            let subject = Arc::clone(&self.ahead.first()?.queue);
            self.pass(Keep::InCache);
            subject
        } else {
            let (_turn, subject) = ready_longest?;
            Arc::clone(subject)
        };
        self.opens_next = !opens;
        Some(subject)
    }

    /// Moves the position on until the queue has cached enough operations for a lease, or no more can be cached. The matches of other
    /// queues on the way are passed too. Returns the maximum number of operations for the lease.
    fn fill_queue(&mut self, subject: &Arc<str>, pull: &Pull, budget: usize, context: &Context) -> usize {
        while let Some(queue) = self.queues.all().get(subject) {
            if queue.next <= queue.single_through {
                return 1;
            }
            let wants_more = queue.cached.len() < pull.operations_max
                && queue.is_complete()
                && self.ahead.has_queue(subject);
            // The queue of the next match, if it is open.
            let next = self
                .ahead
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
            self.pass(if caches { Keep::InCache } else { Keep::OnlyInLog });
        }
        pull.operations_max
    }

    /// Adds the leased time since the last call to the [`RetryShare`]. It has to be called before any lease begins or ends, because it
    /// assumes that the current leases have lasted since the last call.
    pub(super) fn account_retries(&mut self, now: Time, context: &Context) {
        let elapsed = now - self.retry_share.counted_at;
        self.retry_share.counted_at = now;
        let leased =
            |list| elapsed.saturating_mul(u32::try_from(self.queues.list(list).len()).unwrap_or(u32::MAX));
        let is_unscanned = self.ahead.first().is_none() && self.ahead.scanned < self.reads.wanted_through;
        let others_wait =
            self.first_attempts_wait(context) || !self.queues.list(List::Unread).is_empty() || is_unscanned;
        let mut debt = self.retry_share.debt;
        if others_wait {
            debt = debt.saturating_add(leased(List::LeasedRetry).saturating_mul(FIRST_ATTEMPTS_PER_RETRY));
        } else if self.queues.list(List::LeasedFirst).is_empty() {
            debt = Duration::ZERO;
        }
        self.retry_share.debt = debt.saturating_sub(leased(List::LeasedFirst));
    }
}
