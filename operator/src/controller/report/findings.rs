//! Maps the findings of `raftctl health` to conditions, so that the operator misses no problem that `raftctl` knows.

use std::time::Instant;

use raftlog_health::{ClusterHealth, DeploymentAdvice, FindingImpact, FindingKind, HealthFinding};

use super::condition::ConditionState;
use super::conditions::space::DISK_STALLED;
use super::debounce::StateDebouncer;
use crate::crd::status::RaftClusterStatus;
use crate::resources::names;

/// The operator uses no message of a finding: those refer to hosts, and have numbers that would change the status all the time.
const NO_ADVICE: DeploymentAdvice = DeploymentAdvice {
    when_unreachable: |_| "",
    when_operator_managed: |_| None,
};

/// The condition that shows a problem. All but the last have rules of their own, which also know pods, volumes and rollouts.
enum ConditionForProblem {
    Available,
    Ready,
    Degraded,
    ExecutionLagging,
    ExecutorFailing,
    OperationsParked,
    StateDiverged,
    HistoryIncomplete,
    /// The conditions of a RaftConsumer. The statuses of nodes do not show consumers.
    RaftConsumer,
    /// Degraded, by the finding alone.
    Finding {
        reason: &'static str,
        message: &'static str,
    },
}

/// This `match` has no wildcard, so a new problem does not compile until it has a condition.
fn condition_for(problem: FindingKind) -> ConditionForProblem {
    match problem {
        FindingKind::Tls
        | FindingKind::NoAnswer
        | FindingKind::NotFormed
        | FindingKind::LeaderSilent
        | FindingKind::NoLeaderKnown
        | FindingKind::Election
        | FindingKind::NoMajority
        | FindingKind::NoLeaderDisconnected
        | FindingKind::NoRoom => ConditionForProblem::Available,
        FindingKind::WrongEndpoint
        | FindingKind::DuplicateId
        | FindingKind::DataLost
        | FindingKind::NotAdded
        | FindingKind::Removed
        | FindingKind::ExecutorsDiffer => ConditionForProblem::Ready,
        FindingKind::DifferentClusters
        | FindingKind::WithoutLeader
        | FindingKind::Disconnected
        | FindingKind::NotRunning
        | FindingKind::NotResponding
        | FindingKind::WrongAddress
        | FindingKind::Unreachable
        | FindingKind::NotReady
        | FindingKind::ReplicatorDisconnected
        | FindingKind::OldReplicator
        | FindingKind::SecurityFiles
        | FindingKind::DiskFull
        | FindingKind::LogFull
        | FindingKind::SnapshotsFail => ConditionForProblem::Degraded,
        FindingKind::ExecutionStalled | FindingKind::ExecutionLags | FindingKind::Restoring => {
            ConditionForProblem::ExecutionLagging
        }
        FindingKind::ExecutorStopped | FindingKind::ExecutorFails | FindingKind::ExecutorAway => {
            ConditionForProblem::ExecutorFailing
        }
        FindingKind::Parked | FindingKind::ParkingFull => ConditionForProblem::OperationsParked,
        FindingKind::ResultsChanged
        | FindingKind::ResultsDiffer
        | FindingKind::OutputsDiffer
        | FindingKind::ValuesDropped => ConditionForProblem::StateDiverged,
        FindingKind::RetentionDiffers
        | FindingKind::ChunkDamaged
        | FindingKind::HistoryCopying
        | FindingKind::HistoryLacking
        | FindingKind::HistoryLost => ConditionForProblem::HistoryIncomplete,
        FindingKind::ConsumerOutOfRange
        | FindingKind::ConsumerTooManyQueues
        | FindingKind::ConsumerChunkDamaged
        | FindingKind::ConsumerNearRetention
        | FindingKind::ConsumerPaused
        | FindingKind::ConsumerWithoutWorkers
        | FindingKind::ConsumerParked
        | FindingKind::ConsumerFailing
        | FindingKind::ConsumerLongLease
        | FindingKind::ConsumerWaitsForWorker
        | FindingKind::ConsumerUnserved
        | FindingKind::ConsumerBehind => ConditionForProblem::RaftConsumer,
        FindingKind::LogTimeAhead => ConditionForProblem::Finding {
            reason: "LogTimeAhead",
            message: "the time of the log is ahead of the members' clocks, so new operations get a time in the future: check the clocks \
                      of the Kubernetes nodes",
        },
        FindingKind::LogTimeBehind => ConditionForProblem::Finding {
            reason: "LogTimeBehind",
            message: "the members' clocks have jumped ahead of the time of the log, which follows them within 20 minutes and cannot go \
                      back: check the clocks of the Kubernetes nodes now, and restart no pod while they are wrong",
        },
        FindingKind::ClocksDiffer => ConditionForProblem::Finding {
            reason: "ClocksDiffer",
            message: "the clock differs from those of the other members: synchronize the clocks of the Kubernetes nodes",
        },
        FindingKind::DiskStalled | FindingKind::NoLeaderDisksStalled => ConditionForProblem::Finding {
            reason: DISK_STALLED,
            message: "the disk completes no writes: check the volume",
        },
        FindingKind::ParkingUnavailable => ConditionForProblem::Finding {
            reason: "ParkingUnavailable",
            message: "no operation can be parked, so a subject that fails holds up the others: check the feature level and the volume",
        },
        FindingKind::Skipped => ConditionForProblem::Finding {
            reason: "OperationsSkipped",
            message: "the replicator has skipped operations since its start, and does not try them again: read its log",
        },
    }
}

/// A finding that no other rule of the operator reports. The most urgent sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct UncoveredFinding {
    /// `raftctl health` still calls the cluster healthy.
    is_notice: bool,
    reason: &'static str,
    message: String,
}

impl UncoveredFinding {
    fn of(finding: &HealthFinding, cluster: &str) -> Option<Self> {
        let ConditionForProblem::Finding { reason, message } = condition_for(finding.problem) else {
            return None;
        };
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
            is_notice: finding.impact == FindingImpact::Notice,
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
    debounce: StateDebouncer<UncoveredFinding>,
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
    ) -> Option<ConditionState> {
        let findings = raftlog_health::findings(health, NO_ADVICE);
        let concerns: Vec<UncoveredFinding> = findings
            .iter()
            .filter_map(|finding| UncoveredFinding::of(finding, cluster))
            .collect();
        let permanent = self.debounce.update(concerns.iter().cloned(), now);
        let reported = concerns.iter().filter(|concern| concern.is_in(last));
        let concern = reported.chain(permanent).min()?;
        Some(ConditionState::new(
            "Degraded",
            !concern.is_notice,
            concern.reason,
            &concern.message,
        ))
    }
}
