//! Derives the conditions of a cluster.

pub mod access;
mod archive;
pub mod availability;
mod convergence;
pub mod degraded;
mod diverged;
mod expiry;
mod feature_level;
#[cfg(test)]
mod finding_tests;
mod hibernation;
mod history;
mod lost;
mod nearly_full;
pub mod parked;
pub mod quorum;
mod resize;
pub mod restore;
pub mod space;
mod terminating;
#[cfg(test)]
mod tests;
mod tls;

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use raftlog_health::{ClusterHealth, RaftStatusView};
use raftlog_proto::v1::NodeStatus;

use super::condition::{EXECUTOR_FAILING, StatusConditionValue};
use super::executors::FailingExecutor;
use super::failure_message;
use super::lag::LAG_OPERATIONS;
use crate::controller::apply::failures::ReconcileFailureTracker;
use crate::controller::observe::watches::CANNOT_WATCH;
use crate::controller::plan::fields::FIELDS_LOST;
use crate::controller::plan::served_level::FEATURE_LEVEL_TOO_LOW;
use crate::controller::plan::{ClusterReconcilePlan, DesiredRaftCluster};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::crd::status::DiskStatus;

/// Everything that conditions depend on.
#[derive(Debug, Clone, Copy)]
pub struct ClusterStatusContext<'a> {
    /// The time.
    pub now: Timestamp,
    /// The wanted state.
    pub desired: &'a DesiredRaftCluster<'a>,
    /// The observed state.
    pub observed: &'a ObservedRaftCluster,
    /// The leader's view of the cluster.
    pub raft: &'a RaftStatusView<'a>,
    /// The state of the cluster as its clients experience it.
    pub health: &'a ClusterHealth<'a>,
    /// The next step.
    pub plan: &'a ClusterReconcilePlan,
    /// Steps that fail.
    pub failures: &'a ReconcileFailureTracker,
    /// Why a watch fails: the observed state may be outdated.
    pub watch_failure: Option<&'a str>,
    /// The pod whose replicator lags.
    pub lagging: Option<&'a str>,
    /// Whether writes have waited for stalled disks for a while.
    pub is_stalled: bool,
    /// Condition Degraded for a finding of `raftctl health` that no other rule reports.
    pub finding: Option<&'a StatusConditionValue>,
    /// The number of a node that has been missing for a while.
    pub missing: Option<u32>,
    /// Use of volumes by node number.
    pub disks: &'a BTreeMap<u32, DiskStatus>,
    /// Executors that fail, by node number.
    pub failing: &'a BTreeMap<u32, FailingExecutor>,
}

/// All conditions, in the order of the status.
pub fn conditions(context: &ClusterStatusContext<'_>) -> Vec<StatusConditionValue> {
    let all = vec![
        context.ready(),
        context.available(),
        context.progressing(),
        context.degraded(),
        context.quorum_at_risk(),
        context.execution_lagging(),
        context.executor_failing(),
        context.operations_parked(),
        context.state_diverged(),
        context.resize_unsupported(),
        context.certificate_expiring(),
        context.access_unrestricted(),
        context.access_applied(),
        context.archive_behind(),
        context.restored(),
        context.feature_level_pending(),
        context.history_incomplete(),
        context.volume_nearly_full(),
        context.expiry_pending(),
        context.expiry_held_back(),
        context.hibernated(),
        context.paused(),
        context.reconciling(),
        context.stalled(),
    ];
    all.into_iter()
        .map(|condition| context.during_hibernation(condition))
        .collect()
}

impl ClusterStatusContext<'_> {
    /// Pods of the nodes that the spec asks for.
    fn wanted_pods(&self) -> impl Iterator<Item = (u32, Option<&ObservedKubePod>)> {
        (1..=self.desired.replicas()).map(|node| (node, self.observed.pods.get(&node)))
    }

    /// The names of the pods whose nodes report this, as a list.
    fn pods_with(&self, holds: impl Fn(&NodeStatus) -> bool) -> String {
        let pods = self.observed.responding().filter(|(_, status)| holds(status));
        pods.map(|(pod, _)| pod.name.as_str())
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn progressing(&self) -> StatusConditionValue {
        let progressing =
            |is, reason, message: &str| StatusConditionValue::new("Progressing", is, reason, message);
        if self.desired.cluster.spec.paused {
            return progressing(false, "Paused", "spec.paused is true");
        }
        if self.watch_failure.is_some() {
            let message = "the operator changes nothing while a watch fails: see Degraded";
            return progressing(false, CANNOT_WATCH, message);
        }
        let problem = self.plan.problem.as_ref();
        if let Some(problem) = problem.filter(|problem| {
            ["RolloutStopped", FIELDS_LOST, FEATURE_LEVEL_TOO_LOW].contains(&problem.reason)
        }) {
            return progressing(false, problem.reason, &problem.message);
        }
        match (&self.plan.step, &self.plan.waiting_for) {
            (Some(step), _) => progressing(true, "Acting", &step.subject()),
            (None, Some(waits)) => progressing(true, "Waiting", waits),
            (None, None) if self.plan.wants_rollout => {
                let other = self
                    .desired
                    .rollout_lock_holder
                    .as_deref()
                    .unwrap_or("another cluster");
                let message =
                    format!("waits until {other} has completed its rollout for this version of the operator");
                progressing(true, "Waiting", &message)
            }
            (None, None) if self.awaits_access() => {
                progressing(true, "Waiting", "waits until all pods apply spec.access")
            }
            (None, None) if self.awaits_expiry_rules() => {
                progressing(true, "Waiting", "waits until all pods apply spec.expire")
            }
            (None, None) => progressing(false, "Settled", "there is nothing to do"),
        }
    }

    fn execution_lagging(&self) -> StatusConditionValue {
        match self.lagging {
            Some(pod) => StatusConditionValue::new(
                "ExecutionLagging",
                true,
                "Behind",
                format!(
                    "the replicator of {pod} is more than {LAG_OPERATIONS} operations or 30 seconds behind, or completes nothing: check its executor"
                ),
            ),
            None => StatusConditionValue::new(
                "ExecutionLagging",
                false,
                "UpToDate",
                "all replicators that respond keep up",
            ),
        }
    }

    fn executor_failing(&self) -> StatusConditionValue {
        let executor = self.desired.cluster.spec.replicator.executor();
        match failure_message::describe(self.failing, &executor) {
            Some((reason, message)) => {
                StatusConditionValue::new(EXECUTOR_FAILING, true, &word(&reason), message)
            }
            None => StatusConditionValue::new(
                EXECUTOR_FAILING,
                false,
                "NoneFails",
                "no executor fails, as far as pods report",
            ),
        }
    }

    fn paused(&self) -> StatusConditionValue {
        if self.desired.cluster.spec.paused {
            let message = "spec.paused is true: the operator changes nothing until it is false";
            return StatusConditionValue::new("ReconciliationPaused", true, "Paused", message);
        }
        StatusConditionValue::new("ReconciliationPaused", false, "NotPaused", "spec.paused is false")
    }
}

fn degraded_by(reason: &str, message: impl Into<String>) -> StatusConditionValue {
    StatusConditionValue::new("Degraded", true, reason, message)
}

/// The text as one word, as reasons of conditions have to be.
pub(in crate::controller) fn word(reason: &str) -> String {
    let word: String = reason.chars().filter(char::is_ascii_alphanumeric).collect();
    if word.is_empty() { "PodFails".into() } else { word }
}
