//! Decides when an endpoint counts as down, and when it gets a request then. Pure.
//!
//! Each queue has its own backoff. So without this, an endpoint that is down would get a request for every subject that waits, and an
//! outage would use up the attempts of all of them.
//!
//! A queue is known here by the index of its next operation.

mod outage;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftlog_health::EndpointState;
use raftlog_time::Backoff;

use outage::Outage;

/// The endpoint is down once it has failed for this many queues in a row. Fewer may be a problem of those subjects.
const QUEUES_FAILED_MAX: usize = 10;
/// The endpoint is no longer up once it has rejected this many operations in a row.
const REJECTIONS_MAX: u8 = 3;
/// Maximum number of failing queues that are remembered. The oldest makes room, because another copy may have delivered it long ago.
const FAILING_MAX: usize = 10_000;

/// The first and the longest wait of a queue after a failure, as the consumer has them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
}

/// The permission for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    purpose: Purpose,
    /// The first operation of the request.
    pub(crate) index: u64,
    began: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Usual,
    /// The endpoint is down, and its wait has passed.
    Probe,
    /// The endpoint may only seem to be down, and this queue has not failed yet.
    Scout,
}

/// How clearly a failure points to the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sign {
    /// Such as no answer, or the status 503.
    Clear,
    /// Such as the status 500, which both a bad operation and a lost database cause.
    Doubtful,
}

/// The party that a failure counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The failure counts as a failed attempt of the operation. That includes failures that point to the endpoint, up to and including the
    /// one that makes it count as down.
    Queue,
    /// The endpoint was already down, so the lease is released, and no attempt is counted.
    Endpoint,
}

/// A failure that may point to the endpoint.
#[derive(Clone, Copy, Debug)]
struct Failure {
    at: Instant,
    sign: Sign,
    /// The end of the pause that the endpoint has asked for; `at` if there is none.
    asked_until: Instant,
}

/// A queue whose latest request has failed in a way that may point to the endpoint.
#[derive(Debug)]
struct Failing {
    /// When its operation first failed.
    since: Instant,
    /// A probe has skipped it in this outage.
    was_skipped: bool,
}

#[derive(Debug)]
pub(crate) struct Probing {
    parallel: usize,
    pub(crate) waits: Waits,
    outage: Option<Outage>,
    /// The latest failures in a row, of fewer than [`QUEUES_FAILED_MAX`] queues. Empty during an outage.
    streak: BTreeMap<u64, Failure>,
    failing: BTreeMap<u64, Failing>,
    /// The latest time at which a request began that has succeeded.
    worked_at: Option<Instant>,
    /// The number of further rejections after which the endpoint is not up. `None` before the first answer.
    credit: Option<u8>,
}

impl Probing {
    pub(crate) fn new(parallel: usize, waits: Waits) -> Self {
        Self {
            parallel,
            waits,
            outage: None,
            streak: BTreeMap::new(),
            failing: BTreeMap::new(),
            worked_at: None,
            credit: None,
        }
    }

    /// The backoff of a queue after the failure of this attempt.
    pub(crate) fn backoff_after(&self, attempt: u32) -> Duration {
        Backoff::new(self.waits.first, self.waits.longest).after(attempt.into())
    }

    /// The number of leases that may be worked on at a time. It keeps probes apart, so a probe that is cancelled needs no report.
    pub(crate) fn limit(&self, now: Instant) -> usize {
        let outage = self.outage.as_ref();
        outage.map_or(self.parallel, |outage| usize::from(now >= outage.next_lease()))
    }

    /// The time at which the limit rises by itself.
    pub(crate) fn next_rise(&self, now: Instant) -> Option<Instant> {
        let next = self.outage.as_ref().map(Outage::next_lease);
        next.filter(|next| now < *next)
    }

    /// Whether a request may begin with this operation. If not, its lease is given back.
    pub(crate) fn take_turn(&mut self, now: Instant, index: u64) -> Option<Turn> {
        let purpose = match &mut self.outage {
            Some(outage) => outage.admit(now, self.failing.get_mut(&index))?,
            None => Purpose::Usual,
        };
        Some(Turn {
            purpose,
            index,
            began: now,
        })
    }

    /// The cluster shows no failing queue, as after a change of leader. If the endpoint is down, the next lease tells it again.
    pub(crate) fn report_again(&mut self, now: Instant) {
        if let Some(outage) = &mut self.outage {
            outage.look_at = now;
        }
    }

    pub(crate) fn endpoint(&self) -> EndpointState {
        if self.outage.is_some() {
            return EndpointState::Down;
        }
        match self.credit {
            None if self.streak.is_empty() => EndpointState::Unknown,
            Some(1..) if self.streak.is_empty() => EndpointState::Up,
            _ => EndpointState::Failing,
        }
    }

    /// Notes that a request has succeeded.
    pub(crate) fn accepted(&mut self, now: Instant, turn: Turn) {
        self.worked_at = self.worked_at.max(Some(turn.began));
        self.credit = Some(REJECTIONS_MAX);
        self.answered(now, turn);
    }

    /// Notes that the endpoint has rejected the operations of a request for good.
    pub(crate) fn rejected(&mut self, now: Instant, turn: Turn) {
        self.lose_credit();
        self.answered(now, turn);
    }

    fn lose_credit(&mut self) {
        self.credit = Some(self.credit.unwrap_or(0).saturating_sub(1));
    }

    /// Ends the streak and the outage. The answer to an earlier request takes back no pause that the endpoint has asked for.
    fn answered(&mut self, now: Instant, turn: Turn) {
        self.failing.remove(&turn.index);
        self.streak
            .retain(|_, failure| turn.began <= failure.at && now < failure.asked_until);
        self.outage.take_if(|outage| now >= outage.asked_until);
    }

    /// Notes that a request has failed in a way that another attempt may cure, and that the endpoint has asked for a wait of `retry_after`.
    pub(crate) fn failed(&mut self, now: Instant, turn: Turn, sign: Sign, retry_after: Duration) -> Blame {
        let failure = Failure {
            at: now,
            sign,
            asked_until: now + retry_after,
        };
        let failing_since = self.remember(now, turn.index);
        if let Some(outage) = &mut self.outage {
            return outage.failed(turn.purpose, failure, self.waits);
        }
        // The endpoint has worked since this operation first failed, so the operation is at fault.
        if sign == Sign::Doubtful && self.worked_at > Some(failing_since) {
            self.lose_credit();
            return Blame::Queue;
        }
        self.streak.insert(turn.index, failure);
        if self.streak.len() >= QUEUES_FAILED_MAX {
            self.begin_outage(failure);
        }
        Blame::Queue
    }

    /// Notes that a queue fails, and returns since when.
    fn remember(&mut self, now: Instant, index: u64) -> Instant {
        let new = Failing {
            since: now,
            was_skipped: false,
        };
        let since = self.failing.entry(index).or_insert(new).since;
        if self.failing.len() > FAILING_MAX {
            self.failing.pop_first();
        }
        since
    }

    fn begin_outage(&mut self, last: Failure) {
        let streak = std::mem::take(&mut self.streak).into_values();
        let asked_until = streak.fold(last.at, |until, failure| until.max(failure.asked_until));
        self.outage = Some(Outage::new(Failure { asked_until, ..last }, self.waits));
        self.credit = Some(0);
        for failing in self.failing.values_mut() {
            failing.was_skipped = false;
        }
    }
}
