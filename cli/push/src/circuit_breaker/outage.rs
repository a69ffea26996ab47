//! The leases and requests of a worker while its endpoint counts as down.
//!
//! A **probe** is a request after a wait that doubles. Between probes, the worker **polls**: it takes a lease now and then, and releases it
//! with the reason. So the cluster shows why the consumer is blocked, and that it has a worker.
//!
//! After ambiguous failures, the endpoint may be fine, and only the operations bad. So a failed probe counts as an attempt, which parks
//! those operations in the end. And the worker polls often, and sends **canaries**: requests for queues that have not failed yet, so that
//! healthy subjects do not wait for a probe of each bad one before them.

use std::time::{Duration, Instant};

use raftlog_time::ExponentialBackoff;

use super::{
    CircuitBreakerPermitKind, EndpointOutageCertainty, FailingPushQueueState, PushEndpointFailure,
    PushFailureAttribution, QueueBackoffRange,
};

/// The wait for a canary, and the shortest wait for a probe, so that a short backoff of queues does not hammer the endpoint.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// The wait between probes grows to at least this after failures that clearly point to the endpoint.
const LONGEST_WAIT_MIN: Duration = Duration::from_secs(3);
/// The same after ambiguous failures, when it is also the pace at which bad operations use up their attempts.
const LONGEST_AMBIGUOUS_WAIT_MIN: Duration = Duration::from_secs(1);
/// The time between two polls that are not for canaries. After two minutes without a pull, a consumer counts as without workers.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of canaries in an outage.
const CANARIES_MAX: u32 = 256;

#[derive(Debug)]
pub(super) struct EndpointOutage {
    /// How clearly the latest failure points to the endpoint.
    evidence: EndpointOutageCertainty,
    /// The end of the pause that the endpoint has requested. Until then no request begins, and no response ends the outage.
    pub(super) retry_not_before: Instant,
    probe_at: Instant,
    pub(super) poll_at: Instant,
    /// The number of waits for a probe so far.
    rounds: u64,
    canaries: u32,
}

impl EndpointOutage {
    /// Begins with this failure.
    pub(super) fn new(failure: PushEndpointFailure, waits: QueueBackoffRange) -> Self {
        let mut outage = Self {
            evidence: failure.evidence,
            retry_not_before: failure.retry_not_before,
            probe_at: failure.retry_not_before,
            poll_at: failure.at,
            rounds: 0,
            canaries: 0,
        };
        outage.schedule_probe(failure.at, waits);
        outage.schedule_poll(failure.at);
        outage
    }

    /// The time from which the worker takes a lease.
    pub(super) fn next_lease(&self) -> Instant {
        self.probe_at.min(self.poll_at)
    }

    /// Decides whether a lease gets a request. `failing` is its queue, if that has failed.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        failing: Option<&mut FailingPushQueueState>,
    ) -> Option<CircuitBreakerPermitKind> {
        if now >= self.probe_at {
            // Many subjects that always get 404 look like an outage too, and the healthy queues behind them would wait for a probe of each.
            if let Some(failing) =
                failing.filter(|it| self.evidence == EndpointOutageCertainty::Clear && !it.was_skipped)
            {
                failing.was_skipped = true;
                return None;
            }
            return Some(CircuitBreakerPermitKind::Probe);
        }
        if now < self.poll_at {
            return None;
        }
        let is_scout = failing.is_none() && self.may_send_canary(now);
        self.canaries += u32::from(is_scout);
        self.schedule_poll(now);
        is_scout.then_some(CircuitBreakerPermitKind::Canary)
    }

    pub(super) fn failed(
        &mut self,
        purpose: CircuitBreakerPermitKind,
        failure: PushEndpointFailure,
        waits: QueueBackoffRange,
    ) -> PushFailureAttribution {
        self.evidence = failure.evidence;
        self.retry_not_before = self.retry_not_before.max(failure.retry_not_before);
        self.probe_at = self.probe_at.max(failure.retry_not_before);
        self.schedule_poll(failure.at);
        // Only a failed probe lengthens the wait. The requests that were under way fail together, and would drive it to its limit.
        if purpose != CircuitBreakerPermitKind::Probe {
            return PushFailureAttribution::Endpoint;
        }
        self.schedule_probe(failure.at, waits);
        match failure.evidence {
            EndpointOutageCertainty::Clear => PushFailureAttribution::Endpoint,
            EndpointOutageCertainty::Ambiguous => PushFailureAttribution::Queue,
        }
    }

    fn may_send_canary(&self, now: Instant) -> bool {
        self.evidence == EndpointOutageCertainty::Ambiguous
            && self.canaries < CANARIES_MAX
            && now >= self.retry_not_before
    }

    fn schedule_probe(&mut self, now: Instant, waits: QueueBackoffRange) {
        let longest_min = match self.evidence {
            EndpointOutageCertainty::Clear => LONGEST_WAIT_MIN,
            EndpointOutageCertainty::Ambiguous => LONGEST_AMBIGUOUS_WAIT_MIN,
        };
        let backoff = ExponentialBackoff::new(waits.first.max(WAIT_MIN), waits.longest.max(longest_min));
        self.rounds += 1;
        self.probe_at = self.probe_at.max(now + backoff.after(self.rounds));
    }

    fn schedule_poll(&mut self, now: Instant) {
        let interval = if self.may_send_canary(now) {
            WAIT_MIN
        } else {
            POLL_INTERVAL
        };
        self.poll_at = now + interval;
    }
}
