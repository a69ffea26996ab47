//! Maps the findings of `raftctl health` to conditions, so that the operator misses no problem that `raftctl` knows.

use std::time::Instant;

use raftlog_health::{
    ClusterHealth, DeploymentAdvice, HealthFinding, HealthFindingImpact, HealthFindingKind,
};

use super::condition::StatusConditionValue;
use super::conditions::space::DISK_STALLED;
use super::debounce::StateDebouncer;
use crate::crd::status::RaftClusterStatus;
use crate::resources::names;

/// The operator uses no message of a finding: those refer to hosts, and have numbers that would change the status all the time.
pub(super) const NO_ADVICE: DeploymentAdvice = DeploymentAdvice {
    when_unreachable: |_| "",
    when_operator_managed: |_| None,
};

/// The reason and the message of condition Degraded for a problem.
struct DegradedConditionText {
    reason: &'static str,
    message: &'static str,
}

/// The text for a problem that has no rule of its own. The other problems have rules that also know pods, volumes and rollouts:
/// `conditions/finding_tests.rs` checks that, and does not compile until a new problem has a case there.
fn degraded_text(problem: HealthFindingKind) -> Option<DegradedConditionText> {
    Some(match problem {
        HealthFindingKind::LogTimeAhead => DegradedConditionText {
            reason: "LogTimeAhead",
            message: "the time of the log is ahead of the members' clocks, so new operations get a time in the future: check the clocks \
                      of the Kubernetes nodes",
        },
        HealthFindingKind::LogTimeBehind => DegradedConditionText {
            reason: "LogTimeBehind",
            message: "the members' clocks have jumped ahead of the time of the log, which follows them within 20 minutes and cannot go \
                      back: check the clocks of the Kubernetes nodes now, and restart no pod while they are wrong",
        },
        HealthFindingKind::ClocksDiffer => DegradedConditionText {
            reason: "ClocksDiffer",
            message: "the clock differs from those of the other members: synchronize the clocks of the Kubernetes nodes",
        },
        HealthFindingKind::ArchiverRejected => DegradedConditionText {
            reason: "ArchiverRejected",
            message: "an archiver is rejected because it lacks the cluster's feature level, so its backups have stopped: upgrade it",
        },
        HealthFindingKind::ExpiryBlocked => DegradedConditionText {
            reason: "ExpiryBlocked",
            message: "a rule of spec.expire cannot act, so the volumes fill: see condition ExpiryPending",
        },
        HealthFindingKind::SchedulesLate => DegradedConditionText {
            reason: "SchedulesLate",
            message: "schedules are a minute or more late",
        },
        HealthFindingKind::DiskStalled | HealthFindingKind::NoLeaderDisksStalled => DegradedConditionText {
            reason: DISK_STALLED,
            message: "the disk completes no writes: check the volume",
        },
        HealthFindingKind::ParkingUnavailable => DegradedConditionText {
            reason: "ParkingUnavailable",
            message: "no operation can be parked, so a subject that fails holds up the others: check the volume",
        },
        HealthFindingKind::Skipped => DegradedConditionText {
            reason: "OperationsSkipped",
            message: "the replicator has skipped operations since its start, and does not try them again: read its log",
        },
        _ => return None,
    })
}

/// A finding that no other rule of the operator reports. The most urgent sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct UnreportedHealthFinding {
    /// `raftctl health` still calls the cluster healthy.
    is_notice: bool,
    reason: &'static str,
    message: String,
}

impl UnreportedHealthFinding {
    fn of(finding: &HealthFinding, cluster: &str) -> Option<Self> {
        let DegradedConditionText { reason, message } = degraded_text(finding.problem)?;
        let mut pods: Vec<String> = finding
            .nodes
            .iter()
            .map(|node| names::pod(cluster, *node))
            .collect();
        pods.sort();
        let place = if pods.is_empty() {
            String::new()
        } else {
            format!("in {}, ", pods.join(", "))
        };
        Some(Self {
            is_notice: finding.impact == HealthFindingImpact::Notice,
            reason,
            message: format!("{place}{message}; for details, run kubectl raft explain {cluster}"),
        })
    }

    fn is_in(&self, status: &RaftClusterStatus) -> bool {
        let mut conditions = status.conditions.iter();
        conditions.any(|condition| condition.type_ == "Degraded" && condition.reason == self.reason)
    }
}

/// Follows the findings of one cluster.
#[derive(Debug, Clone, Default)]
pub struct HealthFindingTracker {
    debounce: StateDebouncer<UnreportedHealthFinding>,
}

impl HealthFindingTracker {
    /// Condition Degraded for the most urgent finding that has lasted for a while. A finding of the `last` status need not last again, so
    /// a restart of the operator ends no problem.
    pub fn update(
        &mut self,
        health: &ClusterHealth<'_>,
        cluster: &str,
        last: &RaftClusterStatus,
        now: Instant,
    ) -> Option<StatusConditionValue> {
        let findings = raftlog_health::findings(health, NO_ADVICE);
        let concerns: Vec<UnreportedHealthFinding> = findings
            .iter()
            .filter_map(|finding| UnreportedHealthFinding::of(finding, cluster))
            .collect();
        let permanent = self.debounce.update(concerns.iter().cloned(), now);
        let reported = concerns.iter().filter(|concern| concern.is_in(last));
        let concern = reported.chain(permanent).min()?;
        Some(StatusConditionValue::new(
            "Degraded",
            !concern.is_notice,
            concern.reason,
            &concern.message,
        ))
    }
}
