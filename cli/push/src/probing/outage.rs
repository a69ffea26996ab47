//! The leases and requests of a worker while its endpoint counts as down.
//!
//! A **probe** is a request after a wait that doubles. Between probes, the worker **looks** at a lease now and then, and gives it back with
//! the reason. So the cluster shows why the consumer is held up, and that it has a worker.
//!
//! After doubtful signs, the endpoint may be fine, and only the operations bad. So a failed probe counts as an attempt, which parks those
//! operations in the end. And the worker looks often, and **scouts**: it sends a request for a queue that has not failed yet, so that healthy
//! subjects do not wait for a probe of each bad one before them.

use std::time::{Duration, Instant};

use raftlog_time::Backoff;

use super::{Blame, Failing, Failure, Purpose, Sign, Waits};

/// The wait for a scout, and the shortest wait for a probe, so that a short backoff of queues does not hammer the endpoint.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// The wait between probes grows to at least this after clear signs.
const LONGEST_WAIT_MIN: Duration = Duration::from_secs(3);
/// The same after doubtful signs, when it is also the pace at which bad operations use up their attempts.
const LONGEST_DOUBTFUL_WAIT_MIN: Duration = Duration::from_secs(1);
/// The time between two looks that are not for scouting. After two minutes without a pull, a consumer counts as without workers.
const LOOK_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of scouts in an outage.
const SCOUTS_MAX: u32 = 256;

#[derive(Debug)]
pub(super) struct Outage {
    /// The sign of the latest failure.
    sign: Sign,
    /// No request begins before this time, as the endpoint has asked, and no answer ends the outage.
    pub(super) asked_until: Instant,
    probe_at: Instant,
    pub(super) look_at: Instant,
    /// The number of waits for a probe so far.
    rounds: u64,
    scouts: u32,
}

impl Outage {
    /// Begins with this failure.
    pub(super) fn new(failure: Failure, waits: Waits) -> Self {
        let mut outage = Self {
            sign: failure.sign,
            asked_until: failure.asked_until,
            probe_at: failure.asked_until,
            look_at: failure.at,
            rounds: 0,
            scouts: 0,
        };
        outage.wait_for_probe(failure.at, waits);
        outage.wait_for_look(failure.at);
        outage
    }

    /// The time from which the worker takes a lease.
    pub(super) fn next_lease(&self) -> Instant {
        self.probe_at.min(self.look_at)
    }

    /// Decides whether a lease gets a request. `failing` is its queue, if that has failed.
    pub(super) fn admit(&mut self, now: Instant, failing: Option<&mut Failing>) -> Option<Purpose> {
        if now >= self.probe_at {
            // Many subjects that always get 404 look like an outage too, and the healthy queues behind them would wait for a probe of each.
            if let Some(failing) = failing.filter(|it| self.sign == Sign::Clear && !it.was_skipped) {
                failing.was_skipped = true;
                return None;
            }
            return Some(Purpose::Probe);
        }
        if now < self.look_at {
            return None;
        }
        let is_scout = failing.is_none() && self.may_scout(now);
        self.scouts += u32::from(is_scout);
        self.wait_for_look(now);
        is_scout.then_some(Purpose::Scout)
    }

    pub(super) fn failed(&mut self, purpose: Purpose, failure: Failure, waits: Waits) -> Blame {
        self.sign = failure.sign;
        self.asked_until = self.asked_until.max(failure.asked_until);
        self.probe_at = self.probe_at.max(failure.asked_until);
        self.wait_for_look(failure.at);
        // Only a failed probe lengthens the wait. The requests that were under way fail together, and would drive it to its limit.
        if purpose != Purpose::Probe {
            return Blame::Endpoint;
        }
        self.wait_for_probe(failure.at, waits);
        match failure.sign {
            Sign::Clear => Blame::Endpoint,
            Sign::Doubtful => Blame::Queue,
        }
    }

    fn may_scout(&self, now: Instant) -> bool {
        self.sign == Sign::Doubtful && self.scouts < SCOUTS_MAX && now >= self.asked_until
    }

    fn wait_for_probe(&mut self, now: Instant, waits: Waits) {
        let longest_min = match self.sign {
            Sign::Clear => LONGEST_WAIT_MIN,
            Sign::Doubtful => LONGEST_DOUBTFUL_WAIT_MIN,
        };
        let backoff = Backoff::new(waits.first.max(WAIT_MIN), waits.longest.max(longest_min));
        self.rounds += 1;
        self.probe_at = self.probe_at.max(now + backoff.after(self.rounds));
    }

    fn wait_for_look(&mut self, now: Instant) {
        let interval = if self.may_scout(now) {
            WAIT_MIN
        } else {
            LOOK_INTERVAL
        };
        self.look_at = now + interval;
    }
}
