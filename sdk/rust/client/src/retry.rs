//! Decides after each failed attempt whether to retry, and with which error a call ends. Pure.

use std::time::Duration;

use crate::error::Class;

/// An append is retried only if this time, or a shorter delay once more, is left for the response. An attempt that the timeout cuts off
/// turns "not appended" into "outcome unknown".
const LAST_APPEND_ATTEMPT_MIN: Duration = Duration::from_millis(200);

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
pub(crate) enum CallAttemptFailure {
    /// There was no connection, so the request was not sent.
    NotConnected,
    /// The endpoint responded with an error, or the connection broke.
    Errored(Class),
    /// The call timed out during the attempt.
    TimedOut,
}

/// The next step after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallRetryDecision {
    /// Retry at the next endpoint after this delay.
    Retry(Duration),
    /// End the call.
    Stop(FailedCallOutcome),
}

/// The outcome of a call that ended without success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailedCallOutcome {
    /// Nothing was appended; the request is invalid.
    Invalid,
    /// Nothing was appended; the cluster rejected the request.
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
pub(crate) struct CallRetryProperties {
    /// The call changes the cluster, so the caller has to learn whether a failed attempt may have taken effect.
    pub(crate) appends: bool,
    /// An attempt with an unknown outcome may be retried, because it has a session or appends nothing.
    pub(crate) repeatable: bool,
}

impl CallRetryProperties {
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
pub(crate) struct CallRetryState {
    backoff: Backoff,
    endpoints: u32,
    kind: CallRetryProperties,
    maybe_appended: bool,
    /// Attempts that did not reach a node.
    unreached: u32,
    /// Consecutive responses from servers that are not nodes.
    not_nodes: u32,
    delays: u32,
}

impl CallRetryState {
    /// Starts a call that can use any of `endpoints`.
    pub(crate) fn new(backoff: Backoff, endpoints: usize, kind: CallRetryProperties) -> Self {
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
    pub(crate) fn mark_maybe_appended(&mut self) {
        self.maybe_appended = true;
    }

    /// Records a failed attempt. `remaining` is the time until the timeout, and `random` a number in 0..1.
    pub(crate) fn failed(
        &mut self,
        failure: CallAttemptFailure,
        remaining: Duration,
        random: f64,
    ) -> CallRetryDecision {
        self.not_nodes = match failure {
            CallAttemptFailure::Errored(Class::NotANode) => self.not_nodes.saturating_add(1),
            _ => 0,
        };
        let (retry, verdict) = match failure {
            CallAttemptFailure::NotConnected | CallAttemptFailure::Errored(Class::Retry) => {
                (true, FailedCallOutcome::TimedOut)
            }
            CallAttemptFailure::Errored(Class::NotANode) => {
                (self.not_nodes < self.endpoints, FailedCallOutcome::NoNode)
            }
            CallAttemptFailure::Errored(Class::Refused) => (false, FailedCallOutcome::Refused),
            CallAttemptFailure::Errored(Class::Invalid) => (false, FailedCallOutcome::Invalid),
            CallAttemptFailure::Errored(Class::Unknown { repeat }) => {
                self.maybe_appended = self.kind.appends;
                (repeat && self.kind.repeatable, FailedCallOutcome::Unknown)
            }
            CallAttemptFailure::TimedOut => {
                self.maybe_appended = self.kind.appends;
                (false, FailedCallOutcome::TimedOut)
            }
        };
        if !retry {
            return CallRetryDecision::Stop(self.final_outcome(verdict));
        }
        let delay = self.next_delay(failure, random);
        let is_certain_failure = self.kind.appends && !self.maybe_appended;
        let attempt_min = if is_certain_failure {
            delay.min(LAST_APPEND_ATTEMPT_MIN)
        } else {
            Duration::ZERO
        };
        if delay >= remaining.saturating_sub(attempt_min) {
            CallRetryDecision::Stop(self.timed_out())
        } else {
            CallRetryDecision::Retry(delay)
        }
    }

    /// The outcome if the call times out between two attempts.
    pub(crate) fn timed_out(&self) -> FailedCallOutcome {
        self.final_outcome(FailedCallOutcome::TimedOut)
    }

    /// Resets the state after progress.
    pub(crate) fn progressed(&mut self) {
        self.maybe_appended = false;
        self.unreached = 0;
        self.not_nodes = 0;
        self.delays = 0;
    }

    /// If an earlier attempt may have appended the operation, a later rejection does not change that.
    fn final_outcome(&self, verdict: FailedCallOutcome) -> FailedCallOutcome {
        if self.maybe_appended {
            FailedCallOutcome::Unknown
        } else {
            verdict
        }
    }

    /// Skips unreachable endpoints, and those that are not nodes, without a delay until all endpoints were tried.
    fn next_delay(&mut self, failure: CallAttemptFailure, random: f64) -> Duration {
        if matches!(
            failure,
            CallAttemptFailure::NotConnected | CallAttemptFailure::Errored(Class::NotANode)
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
    const RETRY: CallAttemptFailure = CallAttemptFailure::Errored(Class::Retry);
    const LOST: CallAttemptFailure = CallAttemptFailure::Errored(Class::Unknown { repeat: true });
    const FORGOTTEN: CallAttemptFailure = CallAttemptFailure::Errored(Class::Unknown { repeat: false });
    const REJECTED: CallAttemptFailure = CallAttemptFailure::Errored(Class::Refused);
    const INVALID: CallAttemptFailure = CallAttemptFailure::Errored(Class::Invalid);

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

    #[test]
    fn rejected_append_is_not_retried_at_the_last_moment() {
        let kind = CallRetryProperties {
            appends: true,
            repeatable: true,
        };
        let backoff = Backoff::default();
        let remaining = backoff.base + Duration::from_millis(1);
        let after = |failure| CallRetryState::new(backoff, 1, kind).failed(failure, remaining, 1.0);
        assert_eq!(after(RETRY), CallRetryDecision::Stop(FailedCallOutcome::TimedOut));
        assert_eq!(after(LOST), CallRetryDecision::Retry(backoff.base));
    }

    fn outcome_after(
        attempts: &mut CallRetryState,
        failures: &[CallAttemptFailure],
    ) -> Option<FailedCallOutcome> {
        let steps = failures
            .iter()
            .map(|failure| attempts.failed(*failure, LONG, 0.5));
        match steps.last() {
            Some(CallRetryDecision::Stop(verdict)) => Some(verdict),
            _ => None,
        }
    }

    #[test]
    fn verdict_depends_on_the_last_failure_and_on_unknown_outcomes() {
        for (repeatable, failures, expected) in [
            (true, vec![INVALID], Some(FailedCallOutcome::Invalid)),
            (true, vec![REJECTED], Some(FailedCallOutcome::Refused)),
            (true, vec![RETRY, REJECTED], Some(FailedCallOutcome::Refused)),
            (true, vec![RETRY, RETRY], None),
            (true, vec![LOST], None),
            (false, vec![LOST], Some(FailedCallOutcome::Unknown)),
            (false, vec![RETRY, CallAttemptFailure::NotConnected], None),
            (true, vec![FORGOTTEN], Some(FailedCallOutcome::Unknown)),
            // An unknown outcome remains unknown after any later response.
            (true, vec![LOST, REJECTED], Some(FailedCallOutcome::Unknown)),
            (true, vec![LOST, INVALID], Some(FailedCallOutcome::Unknown)),
            (
                true,
                vec![RETRY, CallAttemptFailure::TimedOut],
                Some(FailedCallOutcome::Unknown),
            ),
        ] {
            let mut attempts = CallRetryState::new(
                Backoff::default(),
                5,
                CallRetryProperties {
                    appends: true,
                    repeatable,
                },
            );
            let verdict = outcome_after(&mut attempts, &failures);
            assert_eq!(verdict, expected, "repeatable {repeatable} {failures:?}");
        }
    }

    #[test]
    fn call_ends_when_none_of_the_endpoints_is_a_node() {
        let not_a_node = CallAttemptFailure::Errored(Class::NotANode);
        for (failures, expected) in [
            (vec![not_a_node], None),
            (vec![not_a_node, not_a_node], Some(FailedCallOutcome::NoNode)),
            (vec![not_a_node, RETRY, not_a_node], None),
            (
                vec![not_a_node, CallAttemptFailure::NotConnected, not_a_node],
                None,
            ),
            (
                vec![LOST, not_a_node, not_a_node],
                Some(FailedCallOutcome::Unknown),
            ),
        ] {
            let mut attempts =
                CallRetryState::new(Backoff::default(), 2, CallRetryProperties::APPEND_IN_SESSION);
            let verdict = outcome_after(&mut attempts, &failures);
            assert_eq!(verdict, expected, "{failures:?}");
        }
    }

    #[test]
    fn call_ends_at_the_timeout() {
        for (failure, expected) in [
            (RETRY, FailedCallOutcome::TimedOut),
            (CallAttemptFailure::NotConnected, FailedCallOutcome::TimedOut),
            (LOST, FailedCallOutcome::Unknown),
        ] {
            let mut attempts =
                CallRetryState::new(Backoff::default(), 1, CallRetryProperties::APPEND_IN_SESSION);
            assert_eq!(
                attempts.failed(failure, Duration::ZERO, 0.5),
                CallRetryDecision::Stop(expected),
                "{failure:?}"
            );
        }
        let mut attempts = CallRetryState::new(Backoff::default(), 1, CallRetryProperties::APPEND_IN_SESSION);
        assert_eq!(attempts.timed_out(), FailedCallOutcome::TimedOut);
        attempts.failed(LOST, LONG, 0.5);
        assert_eq!(attempts.timed_out(), FailedCallOutcome::Unknown);
        attempts.progressed();
        assert_eq!(attempts.timed_out(), FailedCallOutcome::TimedOut);
    }

    #[test]
    fn unreachable_endpoints_are_skipped_without_delay() {
        let mut attempts = CallRetryState::new(
            Backoff::default(),
            3,
            CallRetryProperties {
                appends: true,
                repeatable: false,
            },
        );
        let delays: Vec<bool> = (0..6)
            .map(|_| {
                attempts.failed(CallAttemptFailure::NotConnected, LONG, 1.0)
                    == CallRetryDecision::Retry(Duration::ZERO)
            })
            .collect();
        assert_eq!(delays, [true, true, false, true, true, false]);
    }

    #[test]
    fn outcome_of_a_call_that_appends_nothing_is_never_unknown() {
        let mut attempts = CallRetryState::new(Backoff::default(), 1, CallRetryProperties::READ);
        attempts.failed(LOST, LONG, 0.5);
        assert_eq!(attempts.timed_out(), FailedCallOutcome::TimedOut);
        assert_eq!(
            attempts.failed(CallAttemptFailure::TimedOut, LONG, 0.5),
            CallRetryDecision::Stop(FailedCallOutcome::TimedOut)
        );
        assert_eq!(
            attempts.failed(REJECTED, LONG, 0.5),
            CallRetryDecision::Stop(FailedCallOutcome::Refused)
        );
    }
}
