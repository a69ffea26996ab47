//! The circuit breaker: decides when an endpoint counts as down, and when it gets a request then. Pure.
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
use raftlog_time::ExponentialBackoff;

use outage::EndpointOutage;

/// The endpoint is down once it has failed for this many queues in a row. Fewer may be a problem of those subjects.
const QUEUES_FAILED_MAX: usize = 10;
/// The endpoint is no longer up once it has rejected this many operations in a row.
const REJECTIONS_MAX: u8 = 3;
/// Maximum number of failing queues that are remembered. The oldest is evicted, because another worker may have delivered it long ago.
const FAILING_MAX: usize = 10_000;

/// The first and the longest wait of a queue after a failure, as the consumer has them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueBackoffRange {
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
}

/// The permission for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CircuitBreakerPermit {
    purpose: CircuitBreakerPermitKind,
    /// The first operation of the request.
    pub(crate) index: u64,
    began: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CircuitBreakerPermitKind {
    Normal,
    /// The endpoint is down, and its wait has passed.
    Probe,
    /// The endpoint may only seem to be down, and this queue has not failed yet.
    Canary,
}

/// How clearly a failure points to the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndpointOutageCertainty {
    /// Such as no response, or the status 503.
    Clear,
    /// Such as the status 500, which both a bad operation and a lost database cause.
    Ambiguous,
}

/// The party that a failure counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PushFailureAttribution {
    /// The failure counts as a failed attempt of the operation. That includes failures that point to the endpoint, up to and including the
    /// one that makes it count as down.
    Queue,
    /// The endpoint was already down, so the lease is released, and no attempt is counted.
    Endpoint,
}

/// A failure that may point to the endpoint.
#[derive(Clone, Copy, Debug)]
struct PushEndpointFailure {
    at: Instant,
    evidence: EndpointOutageCertainty,
    /// The end of the pause that the endpoint has requested with `Retry-After`; `at` if there is none.
    retry_not_before: Instant,
}

/// A queue whose latest request has failed in a way that may point to the endpoint.
#[derive(Debug)]
struct FailingPushQueueState {
    /// When its operation first failed.
    since: Instant,
    /// A probe has skipped it in this outage.
    was_skipped: bool,
}

#[derive(Debug)]
pub(crate) struct CircuitBreaker {
    parallel: usize,
    pub(crate) backoff: QueueBackoffRange,
    outage: Option<EndpointOutage>,
    /// The latest failures in a row, of fewer than [`QUEUES_FAILED_MAX`] queues. Empty during an outage.
    streak: BTreeMap<u64, PushEndpointFailure>,
    failing: BTreeMap<u64, FailingPushQueueState>,
    /// The latest time at which a request began that has succeeded.
    last_success_at: Option<Instant>,
    /// The number of further rejections after which the endpoint is not up. `None` before the first response.
    rejections_left: Option<u8>,
}

impl CircuitBreaker {
    pub(crate) fn new(parallel: usize, backoff: QueueBackoffRange) -> Self {
        Self {
            parallel,
            backoff,
            outage: None,
            streak: BTreeMap::new(),
            failing: BTreeMap::new(),
            last_success_at: None,
            rejections_left: None,
        }
    }

    /// The backoff of a queue after the failure of this attempt.
    pub(crate) fn backoff_after(&self, attempt: u32) -> Duration {
        ExponentialBackoff::new(self.backoff.first, self.backoff.longest).after(attempt.into())
    }

    /// The number of leases that may be worked on at a time. It keeps probes apart, so a probe that is cancelled needs no report.
    pub(crate) fn limit(&self, now: Instant) -> usize {
        let outage = self.outage.as_ref();
        outage.map_or(self.parallel, |outage| usize::from(now >= outage.next_lease()))
    }

    /// The time at which the limit rises by itself.
    pub(crate) fn next_limit_increase(&self, now: Instant) -> Option<Instant> {
        let next = self.outage.as_ref().map(EndpointOutage::next_lease);
        next.filter(|next| now < *next)
    }

    /// Permits a request that begins with this operation. Without a permit, its lease is released.
    pub(crate) fn acquire_permit(&mut self, now: Instant, index: u64) -> Option<CircuitBreakerPermit> {
        let purpose = match &mut self.outage {
            Some(outage) => outage.admit(now, self.failing.get_mut(&index))?,
            None => CircuitBreakerPermitKind::Normal,
        };
        Some(CircuitBreakerPermit {
            purpose,
            index,
            began: now,
        })
    }

    /// The cluster shows no failing queue, as after a change of leader. If the endpoint is down, the next lease reports that again.
    pub(crate) fn report_again(&mut self, now: Instant) {
        if let Some(outage) = &mut self.outage {
            outage.poll_at = now;
        }
    }

    pub(crate) fn endpoint(&self) -> EndpointState {
        if self.outage.is_some() {
            return EndpointState::Down;
        }
        match self.rejections_left {
            None if self.streak.is_empty() => EndpointState::Unknown,
            Some(1..) if self.streak.is_empty() => EndpointState::Up,
            _ => EndpointState::Failing,
        }
    }

    /// Notes that a request has succeeded.
    pub(crate) fn accepted(&mut self, now: Instant, turn: CircuitBreakerPermit) {
        self.last_success_at = self.last_success_at.max(Some(turn.began));
        self.rejections_left = Some(REJECTIONS_MAX);
        self.record_response(now, turn);
    }

    /// Notes that the endpoint has permanently rejected the operations of a request.
    pub(crate) fn rejected(&mut self, now: Instant, turn: CircuitBreakerPermit) {
        self.count_rejection();
        self.record_response(now, turn);
    }

    fn count_rejection(&mut self) {
        self.rejections_left = Some(self.rejections_left.unwrap_or(0).saturating_sub(1));
    }

    /// Ends the streak and the outage. The response to an earlier request does not cancel a pause that the endpoint has requested.
    fn record_response(&mut self, now: Instant, turn: CircuitBreakerPermit) {
        self.failing.remove(&turn.index);
        self.streak
            .retain(|_, failure| turn.began <= failure.at && now < failure.retry_not_before);
        self.outage.take_if(|outage| now >= outage.retry_not_before);
    }

    /// Notes that a request has failed in a way that another attempt may cure, and that the endpoint has asked for a wait of `retry_after`.
    pub(crate) fn failed(
        &mut self,
        now: Instant,
        turn: CircuitBreakerPermit,
        evidence: EndpointOutageCertainty,
        retry_after: Duration,
    ) -> PushFailureAttribution {
        let failure = PushEndpointFailure {
            at: now,
            evidence,
            retry_not_before: now + retry_after,
        };
        let failing_since = self.record_failing_queue(now, turn.index);
        if let Some(outage) = &mut self.outage {
            return outage.failed(turn.purpose, failure, self.backoff);
        }
        // The endpoint has worked since this operation first failed, so the operation is at fault.
        if evidence == EndpointOutageCertainty::Ambiguous && self.last_success_at > Some(failing_since) {
            self.count_rejection();
            return PushFailureAttribution::Queue;
        }
        self.streak.insert(turn.index, failure);
        if self.streak.len() >= QUEUES_FAILED_MAX {
            self.begin_outage(failure);
        }
        PushFailureAttribution::Queue
    }

    /// Notes that a queue fails, and returns since when.
    fn record_failing_queue(&mut self, now: Instant, index: u64) -> Instant {
        let new = FailingPushQueueState {
            since: now,
            was_skipped: false,
        };
        let since = self.failing.entry(index).or_insert(new).since;
        if self.failing.len() > FAILING_MAX {
            self.failing.pop_first();
        }
        since
    }

    fn begin_outage(&mut self, last: PushEndpointFailure) {
        let streak = std::mem::take(&mut self.streak).into_values();
        let retry_not_before = streak.fold(last.at, |until, failure| until.max(failure.retry_not_before));
        self.outage = Some(EndpointOutage::new(
            PushEndpointFailure {
                retry_not_before,
                ..last
            },
            self.backoff,
        ));
        self.rejections_left = Some(0);
        for failing in self.failing.values_mut() {
            failing.was_skipped = false;
        }
    }
}
