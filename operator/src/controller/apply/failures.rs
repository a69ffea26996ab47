//! Failed steps, and when each may be retried. A step that fails does not delay the others.

use raftlog_time::ExponentialBackoff;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::error::{FORBIDDEN, REJECTED, ReconcileStepError};
use crate::controller::plan::step::ReconcileStep;
use crate::controller::view::claim::VolumeGrowthRejection;

/// The first backoff between two attempts; it doubles with each further attempt.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// The longest backoff of calls to nodes: an election or the progress of a follower takes seconds.
const BACKOFF_MAX_NODES: Duration = Duration::from_secs(10);
/// The longest backoff of an eviction: the PodDisruptionBudget allows it as soon as the previous pod is ready.
const BACKOFF_MAX_EVICTION: Duration = Duration::from_secs(30);
/// The longest backoff of a request for a larger volume: disks may be full, and a raised quota wakes no task.
const BACKOFF_MAX_GROWTH: Duration = Duration::from_secs(30);
/// A transient failure is reported once this many consecutive attempts have failed.
const REPORT_AFTER_ATTEMPTS: u32 = 3;

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedReconcileStepAttempt {
    /// Label of the step.
    pub step: &'static str,
    /// Such as `Forbidden`.
    pub reason: &'static str,
    /// One line: what failed, and what to do.
    pub message: String,
    /// Whether the next attempt is likely to succeed: the view was stale, or a PodDisruptionBudget postponed an eviction.
    pub transient: bool,
}

impl FailedReconcileStepAttempt {
    /// The attempt at a step that ended with `error`.
    pub fn new(step: &'static str, error: &ReconcileStepError) -> Self {
        let reason = error.reason();
        Self {
            step,
            reason,
            message: error.to_string(),
            transient: error.is_stale() || reason == "Postponed",
        }
    }
}

/// A step that has failed and not succeeded since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OngoingReconcileFailure {
    /// Label of the step.
    pub step: &'static str,
    /// Such as `Forbidden`.
    pub reason: &'static str,
    /// One line: what failed, and what to do.
    pub message: String,
    attempts: u32,
    reported: bool,
    retry_at: Instant,
}

impl OngoingReconcileFailure {
    /// Why a larger volume was rejected, if that is the failure. The API server tells the causes apart only in its message.
    pub fn growth_rejection(&self) -> Option<VolumeGrowthRejection> {
        const OF_CLASS: &str = "only dynamically provisioned pvc can be resized";
        if self.step != ReconcileStep::GROW || ![FORBIDDEN, REJECTED].contains(&self.reason) {
            None
        } else if self.message.contains(OF_CLASS) {
            Some(VolumeGrowthRejection::Class)
        } else {
            Some(VolumeGrowthRejection::Policy)
        }
    }
}

/// Failures by the subject of their step: at most one for each object of a cluster.
#[derive(Debug, Clone, Default)]
pub struct ReconcileFailureTracker {
    by_subject: BTreeMap<String, OngoingReconcileFailure>,
}

impl ReconcileFailureTracker {
    /// Whether the step may be tried now.
    pub fn may_try(&self, subject: &str, now: Instant) -> bool {
        self.by_subject
            .get(subject)
            .is_none_or(|failure| failure.retry_at <= now)
    }

    /// The reason of the step's last failure, if it fails.
    pub fn reason(&self, subject: &str) -> Option<&'static str> {
        self.by_subject.get(subject).map(|failure| failure.reason)
    }

    /// Records a failure; returns whether it has to be reported now.
    pub fn failed(&mut self, subject: String, attempt: FailedReconcileStepAttempt, now: Instant) -> bool {
        let last = self.by_subject.get(&subject);
        let last_reported = last.filter(|failure| failure.reported);
        let attempts = last.map_or(0, |failure| failure.attempts).saturating_add(1);
        let reported = !attempt.transient || attempts >= REPORT_AFTER_ATTEMPTS || last_reported.is_some();
        let is_new = last_reported.is_none_or(|failure| failure.message != attempt.message);
        let pause = backoff(attempt.step, attempts);
        let failure = OngoingReconcileFailure {
            step: attempt.step,
            reason: attempt.reason,
            message: attempt.message,
            attempts,
            reported,
            retry_at: now.checked_add(pause).unwrap_or(now),
        };
        self.by_subject.insert(subject, failure);
        reported && is_new
    }

    /// The step succeeded.
    pub fn succeeded(&mut self, subject: &str) {
        self.by_subject.remove(subject);
    }

    /// Forgets all failures: every step may be tried.
    pub fn clear(&mut self) {
        self.by_subject.clear();
    }

    /// The failures that have been reported to users.
    pub fn reported(&self) -> impl Iterator<Item = &OngoingReconcileFailure> {
        self.by_subject.values().filter(|failure| failure.reported)
    }

    /// Why larger volumes are rejected, if they are.
    pub fn growth_rejection(&self) -> Option<VolumeGrowthRejection> {
        self.reported()
            .filter_map(OngoingReconcileFailure::growth_rejection)
            .max()
    }

    /// Forgets failures of steps that are no longer wanted.
    pub fn retain(&mut self, wanted: impl Fn(&str) -> bool) {
        self.by_subject.retain(|subject, _| wanted(subject));
    }
}

/// The backoff after that many failed attempts.
fn backoff(step: &str, attempts: u32) -> Duration {
    let max = match step {
        "membership" | "bootstrap" | "transfer" => BACKOFF_MAX_NODES,
        "evict" => BACKOFF_MAX_EVICTION,
        ReconcileStep::GROW => BACKOFF_MAX_GROWTH,
        _ => BACKOFF_MAX,
    };
    ExponentialBackoff::new(BACKOFF_MIN, max).after(attempts.into())
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{BootstrapRequest, ChangeMembershipRequest};

    use super::*;

    fn attempt(message: &str, transient: bool) -> FailedReconcileStepAttempt {
        FailedReconcileStepAttempt {
            step: "apply",
            reason: "CallFailed",
            message: message.into(),
            transient,
        }
    }

    #[test]
    fn pauses_double_up_to_five_minutes() {
        let mut failures = ReconcileFailureTracker::default();
        let now = Instant::now();
        let mut fail = |message: &str| failures.failed("a".into(), attempt(message, false), now);
        assert!(fail("no"));
        assert!(!fail("no"), "the same failure is reported once");
        assert!(fail("other"));
        assert!(!failures.may_try("a", now + Duration::from_secs(3)));
        assert!(failures.may_try("a", now + Duration::from_secs(4)));
        assert!(failures.may_try("b", now));
        for _ in 0..100 {
            failures.failed("a".into(), attempt("no", false), now);
        }
        assert!(failures.may_try("a", now + BACKOFF_MAX));
        failures.succeeded("a");
        assert!(failures.may_try("a", now));
    }

    /// After a minute without a leader, a long backoff would delay the cluster for five more.
    #[test]
    fn calls_to_nodes_are_retried_soon() {
        let pod = String::new();
        let uid = String::new();
        let why = String::new();
        let membership = ReconcileStep::ChangeMembership {
            leader: 1,
            request: ChangeMembershipRequest::default(),
            why: why.clone(),
        };
        let bootstrap = ReconcileStep::Bootstrap {
            node: 1,
            request: BootstrapRequest::default(),
        };
        let transfer = ReconcileStep::TransferLeadership {
            leader: 1,
            to: 2,
            why: why.clone(),
        };
        let evicted = pod.clone();
        let evicted_uid = uid.clone();
        let evicted_why = why.clone();
        let evict = ReconcileStep::EvictPod {
            budget: "demo".into(),
            pod: evicted,
            uid: evicted_uid,
            why: evicted_why,
        };
        let delete = ReconcileStep::DeletePod {
            pod,
            uid,
            is_removed_member: false,
            why,
        };
        for (step, seconds) in [
            (membership, 10),
            (bootstrap, 10),
            (transfer, 10),
            (evict, 30),
            (delete, 300),
        ] {
            let label = step.label();
            assert_eq!(backoff(label, 1), BACKOFF_MIN, "{label}");
            assert_eq!(backoff(label, 40), Duration::from_secs(seconds), "{label}");
        }
    }

    #[test]
    fn transient_failures_are_reported_from_the_third_attempt_on() {
        let mut failures = ReconcileFailureTracker::default();
        let now = Instant::now();
        let reported = |failures: &ReconcileFailureTracker| failures.reported().count();
        for (attempts, is_new) in [(1, false), (2, false), (3, true), (4, false)] {
            let failed = failures.failed("a".into(), attempt("stale", true), now);
            assert_eq!(failed, is_new, "attempt {attempts}");
            let expected = usize::from(attempts >= 3);
            assert_eq!(reported(&failures), expected, "attempt {attempts}");
            assert!(!failures.may_try("a", now), "it pauses first");
        }
        failures.succeeded("a");
        assert!(
            !failures.failed("a".into(), attempt("stale", true), now),
            "the count starts again after a success"
        );
        assert!(failures.failed("a".into(), attempt("no permission", false), now));
        failures.failed("a".into(), attempt("stale", true), now);
        assert_eq!(reported(&failures), 1, "it stays reported until it succeeds");
    }
}
