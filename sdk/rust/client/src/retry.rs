//! Decides after each failed attempt whether to retry, and with which error a call ends. Pure.

use std::time::Duration;

use crate::error::Class;

/// The delay between attempts: exponential with jitter, up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay. Default: 20 ms.
    pub base: Duration,
    /// The maximum delay. Default: 400 ms.
    pub cap: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            base: Duration::from_millis(20),
            cap: Duration::from_millis(400),
        }
    }
}

impl Backoff {
    /// The delay after attempt number `attempt`, starting at 1: between half and all of the exponential value, depending on
    /// `random` in 0..1.
    pub fn delay(&self, attempt: u32, random: f64) -> Duration {
        let full = raftlog_time::ExponentialBackoff::new(self.base, self.cap).after(attempt.into());
        raftlog_time::jitter(full, random)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// There was no connection, so the request was not sent.
    NotConnected,
    /// The endpoint answered with an error, or the connection broke.
    Answered(Class),
    /// The call timed out during the attempt.
    Unanswered,
}

/// The next step after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Retry at the next endpoint after this delay.
    Retry(Duration),
    /// End the call.
    Stop(Verdict),
}

/// The outcome of a call that ended without success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing was appended; the request is invalid.
    Invalid,
    /// Nothing was appended; the cluster refused the request.
    Refused,
    /// Nothing was appended before the timeout.
    TimedOut,
    /// Nothing was appended; none of the endpoints is a node.
    NoNode,
    /// The operation may have been appended.
    Unknown,
}

/// The properties of a call that decide how its failed attempts are treated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallKind {
    /// The call changes the cluster, so the caller has to learn whether a failed attempt may have taken effect.
    pub(crate) appends: bool,
    /// An attempt with an unknown outcome may be retried, because it has a session or appends nothing.
    pub(crate) repeatable: bool,
}

impl CallKind {
    pub(crate) const READ: Self = Self {
        appends: false,
        repeatable: true,
    };
    pub(crate) const APPEND_IN_SESSION: Self = Self {
        appends: true,
        repeatable: true,
    };
}

/// The state of the attempts of a call.
#[derive(Clone, Debug)]
pub(crate) struct Attempts {
    backoff: Backoff,
    endpoints: u32,
    kind: CallKind,
    maybe_appended: bool,
    /// Attempts that did not reach a node.
    unreached: u32,
    /// Consecutive answers from servers that are not nodes.
    not_nodes: u32,
    delays: u32,
}

impl Attempts {
    /// Starts a call that can use any of `endpoints`.
    pub(crate) fn new(backoff: Backoff, endpoints: usize, kind: CallKind) -> Self {
        let endpoints = u32::try_from(endpoints).unwrap_or(u32::MAX).max(1);
        Self {
            backoff,
            endpoints,
            kind,
            maybe_appended: false,
            unreached: 0,
            not_nodes: 0,
            delays: 0,
        }
    }

    /// An attempt before the call may have appended the operation.
    pub(crate) fn began_earlier(&mut self) {
        self.maybe_appended = true;
    }

    /// Records a failed attempt. `remaining` is the time until the timeout, and `random` a number in 0..1.
    pub(crate) fn failed(&mut self, failure: Failure, remaining: Duration, random: f64) -> Step {
        self.not_nodes = match failure {
            Failure::Answered(Class::NotANode) => self.not_nodes.saturating_add(1),
            _ => 0,
        };
        let (retry, verdict) = match failure {
            Failure::NotConnected | Failure::Answered(Class::Retry) => (true, Verdict::TimedOut),
            Failure::Answered(Class::NotANode) => (self.not_nodes < self.endpoints, Verdict::NoNode),
            Failure::Answered(Class::Refused) => (false, Verdict::Refused),
            Failure::Answered(Class::Invalid) => (false, Verdict::Invalid),
            Failure::Answered(Class::Unknown { repeat }) => {
                self.maybe_appended = self.kind.appends;
                (repeat && self.kind.repeatable, Verdict::Unknown)
            }
            Failure::Unanswered => {
                self.maybe_appended = self.kind.appends;
                (false, Verdict::TimedOut)
            }
        };
        if !retry {
            return Step::Stop(self.final_verdict(verdict));
        }
        let delay = self.next_delay(failure, random);
        if delay >= remaining {
            Step::Stop(self.timed_out())
        } else {
            Step::Retry(delay)
        }
    }

    /// The outcome if the call times out between two attempts.
    pub(crate) fn timed_out(&self) -> Verdict {
        self.final_verdict(Verdict::TimedOut)
    }

    /// Resets the state after progress.
    pub(crate) fn progressed(&mut self) {
        self.maybe_appended = false;
        self.unreached = 0;
        self.not_nodes = 0;
        self.delays = 0;
    }

    /// If an earlier attempt may have appended the operation, a later refusal does not change that.
    fn final_verdict(&self, verdict: Verdict) -> Verdict {
        if self.maybe_appended {
            Verdict::Unknown
        } else {
            verdict
        }
    }

    /// Skips unreachable endpoints, and those that are not nodes, without a delay until all endpoints were tried.
    fn next_delay(&mut self, failure: Failure, random: f64) -> Duration {
        if matches!(
            failure,
            Failure::NotConnected | Failure::Answered(Class::NotANode)
        ) {
            self.unreached = self.unreached.saturating_add(1);
            if !self.unreached.is_multiple_of(self.endpoints) {
                return Duration::ZERO;
            }
        }
        self.delays = self.delays.saturating_add(1);
        self.backoff.delay(self.delays, random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_mins(1);
    const RETRY: Failure = Failure::Answered(Class::Retry);
    const LOST: Failure = Failure::Answered(Class::Unknown { repeat: true });
    const FORGOTTEN: Failure = Failure::Answered(Class::Unknown { repeat: false });
    const REFUSED: Failure = Failure::Answered(Class::Refused);
    const INVALID: Failure = Failure::Answered(Class::Invalid);

    #[test]
    fn delays_grow_up_to_the_maximum() {
        let backoff = Backoff {
            base: Duration::from_millis(10),
            cap: Duration::from_millis(100),
        };
        for (attempt, random, milliseconds) in [
            (1, 1.0, 10),
            (1, 0.0, 5),
            (2, 1.0, 20),
            (4, 1.0, 80),
            (5, 1.0, 100),
            (5, 0.0, 50),
            (u32::MAX, 1.0, 100),
            (0, 1.0, 10),
        ] {
            assert_eq!(
                backoff.delay(attempt, random),
                Duration::from_millis(milliseconds),
                "{attempt} {random}"
            );
        }
        assert_eq!(
            backoff.delay(1, f64::MAX),
            Duration::from_millis(10),
            "random is clamped"
        );
    }

    fn verdict_after(attempts: &mut Attempts, failures: &[Failure]) -> Option<Verdict> {
        let steps = failures
            .iter()
            .map(|failure| attempts.failed(*failure, LONG, 0.5));
        match steps.last() {
            Some(Step::Stop(verdict)) => Some(verdict),
            _ => None,
        }
    }

    #[test]
    fn verdict_depends_on_the_last_failure_and_on_unknown_outcomes() {
        for (repeatable, failures, expected) in [
            (true, vec![INVALID], Some(Verdict::Invalid)),
            (true, vec![REFUSED], Some(Verdict::Refused)),
            (true, vec![RETRY, REFUSED], Some(Verdict::Refused)),
            (true, vec![RETRY, RETRY], None),
            (true, vec![LOST], None),
            (false, vec![LOST], Some(Verdict::Unknown)),
            (false, vec![RETRY, Failure::NotConnected], None),
            (true, vec![FORGOTTEN], Some(Verdict::Unknown)),
            // An unknown outcome remains unknown after any later answer.
            (true, vec![LOST, REFUSED], Some(Verdict::Unknown)),
            (true, vec![LOST, INVALID], Some(Verdict::Unknown)),
            (true, vec![RETRY, Failure::Unanswered], Some(Verdict::Unknown)),
        ] {
            let mut attempts = Attempts::new(
                Backoff::default(),
                5,
                CallKind {
                    appends: true,
                    repeatable,
                },
            );
            let verdict = verdict_after(&mut attempts, &failures);
            assert_eq!(verdict, expected, "repeatable {repeatable} {failures:?}");
        }
    }

    #[test]
    fn call_ends_when_none_of_the_endpoints_is_a_node() {
        let not_a_node = Failure::Answered(Class::NotANode);
        for (failures, expected) in [
            (vec![not_a_node], None),
            (vec![not_a_node, not_a_node], Some(Verdict::NoNode)),
            (vec![not_a_node, RETRY, not_a_node], None),
            (vec![not_a_node, Failure::NotConnected, not_a_node], None),
            (vec![LOST, not_a_node, not_a_node], Some(Verdict::Unknown)),
        ] {
            let mut attempts = Attempts::new(Backoff::default(), 2, CallKind::APPEND_IN_SESSION);
            let verdict = verdict_after(&mut attempts, &failures);
            assert_eq!(verdict, expected, "{failures:?}");
        }
    }

    #[test]
    fn call_ends_at_the_timeout() {
        for (failure, expected) in [
            (RETRY, Verdict::TimedOut),
            (Failure::NotConnected, Verdict::TimedOut),
            (LOST, Verdict::Unknown),
        ] {
            let mut attempts = Attempts::new(Backoff::default(), 1, CallKind::APPEND_IN_SESSION);
            assert_eq!(
                attempts.failed(failure, Duration::ZERO, 0.5),
                Step::Stop(expected),
                "{failure:?}"
            );
        }
        let mut attempts = Attempts::new(Backoff::default(), 1, CallKind::APPEND_IN_SESSION);
        assert_eq!(attempts.timed_out(), Verdict::TimedOut);
        attempts.failed(LOST, LONG, 0.5);
        assert_eq!(attempts.timed_out(), Verdict::Unknown);
        attempts.progressed();
        assert_eq!(attempts.timed_out(), Verdict::TimedOut);
    }

    #[test]
    fn unreachable_endpoints_are_skipped_without_delay() {
        let mut attempts = Attempts::new(
            Backoff::default(),
            3,
            CallKind {
                appends: true,
                repeatable: false,
            },
        );
        let delays: Vec<bool> = (0..6)
            .map(|_| attempts.failed(Failure::NotConnected, LONG, 1.0) == Step::Retry(Duration::ZERO))
            .collect();
        assert_eq!(delays, [true, true, false, true, true, false]);
    }

    #[test]
    fn outcome_of_a_call_that_appends_nothing_is_never_unknown() {
        let mut attempts = Attempts::new(Backoff::default(), 1, CallKind::READ);
        attempts.failed(LOST, LONG, 0.5);
        assert_eq!(attempts.timed_out(), Verdict::TimedOut);
        assert_eq!(
            attempts.failed(Failure::Unanswered, LONG, 0.5),
            Step::Stop(Verdict::TimedOut)
        );
        assert_eq!(attempts.failed(REFUSED, LONG, 0.5), Step::Stop(Verdict::Refused));
    }
}
