//! Decides whether a failed operation is tried again, and when.

use std::time::Duration;

use clap::ValueEnum;
use raftlog_delivery::DeliveryFailureKind;
use raftlog_time::{ExponentialBackoff, jitter};

/// How failed operations are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutorRetryPolicy {
    /// The first wait, approximately. Each further wait is twice as long.
    pub wait_first: Duration,
    /// The longest wait, unless the endpoint asks for a longer wait.
    pub wait_longest: Duration,
    /// Failed attempts after which an operation fails permanently; absent: no limit.
    pub attempts_max: Option<u64>,
    /// The reaction to an operation that fails permanently.
    pub on_failure: OnFailure,
}

/// The reaction to an operation that is given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum OnFailure {
    /// Stops executing until raftctl executor resume or skip, or until the replicator is restarted
    #[default]
    Stop,
    /// Records the operation in the data directory, and continues with the next
    Skip,
    /// Sets the operation and the later operations of its subject aside, and continues with other subjects
    Park,
}

/// The next step after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeliveryRetryDecision {
    RetryIn(Duration),
    FailPermanently(OnFailure),
}

impl ExecutorRetryPolicy {
    /// `attempts` have failed. Only `counted` of them count towards the limit, see [`DeliveryFailureKind::is_counted`].
    /// `random` is in 0.0..1.0.
    pub(super) fn after(
        &self,
        kind: DeliveryFailureKind,
        attempts: u64,
        counted: u64,
        random: f64,
    ) -> DeliveryRetryDecision {
        let is_last = kind.is_counted() && self.attempts_max.is_some_and(|max| counted >= max);
        if kind == DeliveryFailureKind::Permanent || is_last {
            return DeliveryRetryDecision::FailPermanently(self.on_failure);
        }
        DeliveryRetryDecision::RetryIn(self.wait(attempts, random).max(kind.retry_after()))
    }

    fn wait(&self, attempts: u64, random: f64) -> Duration {
        jitter(
            ExponentialBackoff::new(self.wait_first, self.wait_longest).after(attempts),
            random,
        )
    }
}

#[cfg(test)]
mod tests {
    use raftlog_delivery::RETRY_AFTER_MAX;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn policy(attempts_max: Option<u64>, on_failure: OnFailure) -> ExecutorRetryPolicy {
        ExecutorRetryPolicy {
            wait_first: 100 * MS,
            wait_longest: 1000 * MS,
            attempts_max,
            on_failure,
        }
    }

    #[test]
    fn waits_double_up_to_the_longest_with_jitter() {
        let policy = policy(None, OnFailure::Stop);
        for (attempts, random, expected) in [
            (1, 0.0, 50),
            (1, 0.5, 75),
            (1, 1.0, 100),
            (2, 1.0, 200),
            (4, 1.0, 800),
            (5, 1.0, 1000),
            (5, 0.0, 500),
            (64, 1.0, 1000),
            (u64::MAX, 1.0, 1000),
        ] {
            let next = policy.after(DeliveryFailureKind::NoResponse, attempts, attempts, random);
            assert_eq!(
                next,
                DeliveryRetryDecision::RetryIn(expected * MS),
                "{attempts} {random}"
            );
        }
    }

    #[test]
    fn the_wait_that_an_endpoint_asks_for_is_bounded() {
        let policy = policy(None, OnFailure::Stop);
        for (retry_after, expected) in [
            (Duration::ZERO, 100 * MS),
            (99 * MS, 100 * MS),
            (5000 * MS, 5000 * MS),
            (Duration::MAX, RETRY_AFTER_MAX),
        ] {
            let next = policy.after(DeliveryFailureKind::Transient(retry_after), 1, 1, 1.0);
            assert_eq!(next, DeliveryRetryDecision::RetryIn(expected), "{retry_after:?}");
        }
    }

    #[test]
    fn an_operation_is_given_up_at_the_limit_or_after_a_permanent_failure() {
        let later = DeliveryFailureKind::Transient(Duration::ZERO);
        for on_failure in [OnFailure::Stop, OnFailure::Skip] {
            for (attempts_max, kind, attempts, gives_up) in [
                (None, later, u64::MAX, false),
                (None, DeliveryFailureKind::NoResponse, u64::MAX, false),
                (None, DeliveryFailureKind::Permanent, 1, true),
                (Some(3), later, 2, false),
                (Some(3), later, 3, true),
                (Some(3), DeliveryFailureKind::NoResponse, 3, true),
                (Some(3), DeliveryFailureKind::Permanent, 1, true),
                (Some(3), DeliveryFailureKind::Fenced, u64::MAX, false),
                (Some(3), DeliveryFailureKind::Unsent, u64::MAX, false),
                (Some(1), later, 1, true),
            ] {
                let next = policy(attempts_max, on_failure).after(kind, u64::MAX, attempts, 0.0);
                let found = next == DeliveryRetryDecision::FailPermanently(on_failure);
                assert_eq!(found, gives_up, "{attempts_max:?} {kind:?} {attempts}: {next:?}");
            }
        }
    }
}
