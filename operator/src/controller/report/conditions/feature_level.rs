//! Condition `FeatureLevelPending`: a member supports a higher feature level than the cluster has, and why the leader does not raise it.

use kube::ResourceExt as _;
use raftlog_health::{FeatureLevelLagReason, SERVED_LEVEL_MIN, VersionRollbackFeasibility};
use raftlog_proto::v1::{FeatureLevelWait, FeatureLevelWaitKind};

use super::ClusterStatusContext;
use crate::controller::report::condition::{FEATURE_LEVEL_PENDING, StatusConditionValue};
use crate::resources::names;
use crate::text::excerpt;

impl ClusterStatusContext<'_> {
    pub(super) fn feature_level_pending(&self) -> StatusConditionValue {
        let level = self.observed.feature_levels().level;
        let advice = advice_below_served_level(level);
        let (reason, why) = match (
            self.health.leader_status(),
            self.health.feature_level_lag_reason(level),
        ) {
            (None, _) | (_, Some(FeatureLevelLagReason::NoLeader)) => {
                let message = "only a leader knows whether the feature level can be raised";
                return StatusConditionValue::unknown(FEATURE_LEVEL_PENDING, "NoLeader", message);
            }
            (_, None) => {
                let message = format!(
                    "the cluster is at feature level {level}, the highest that its nodes support{advice}"
                );
                return StatusConditionValue::new(FEATURE_LEVEL_PENDING, false, "HighestLevel", message);
            }
            (_, Some(FeatureLevelLagReason::OldLeader(node))) => {
                ("OldNode", self.old_container(node, "node"))
            }
            (_, Some(FeatureLevelLagReason::Wait(wait, rollback))) => self.cause(wait, &rollback),
        };
        let message = format!("the cluster is at feature level {level}: {why}{advice}");
        StatusConditionValue::new(FEATURE_LEVEL_PENDING, true, reason, message)
    }

    fn old_container(&self, node: u32, container: &str) -> String {
        let pod = names::pod(&self.desired.cluster.name_any(), node);
        format!(
            "the {container} of {pod} supports no higher level; upgrade spec.image.{container}, or wait for its rollout"
        )
    }

    /// The reason and the message for a level that is not raised. The leader's own message is not used, because it is written for users
    /// without an operator and changes every second.
    fn cause(
        &self,
        wait: &FeatureLevelWait,
        rollback: &VersionRollbackFeasibility,
    ) -> (&'static str, String) {
        let pod = names::pod(&self.desired.cluster.name_any(), wait.node);
        let old = |container| self.old_container(wait.node, container);
        match wait.kind() {
            FeatureLevelWaitKind::OldNode => ("OldNode", old("node")),
            FeatureLevelWaitKind::OldReplicator => ("OldReplicator", old("replicator")),
            FeatureLevelWaitKind::NoAnswer => (
                "NoAnswer",
                format!("the level is not raised while {pod} does not answer the leader"),
            ),
            FeatureLevelWaitKind::NoReplicator => (
                "NoReplicator",
                format!("the level is not raised while the replicator of {pod} is not connected"),
            ),
            FeatureLevelWaitKind::Delay => (
                "Delay",
                format!(
                    "the leader raises it within {} min, and {rollback}; raftctl feature-level raise ends the wait",
                    wait.remaining_milliseconds.div_ceil(60_000)
                ),
            ),
            FeatureLevelWaitKind::Command => (
                "AwaitsCommand",
                format!("it waits for raftctl feature-level raise, and {rollback}"),
            ),
            FeatureLevelWaitKind::Raising => ("Raising", "the leader is raising it".into()),
            FeatureLevelWaitKind::Unspecified => ("HeldBack", excerpt(&wait.message)),
        }
    }
}

/// The end of the message for a cluster that current images cannot serve; empty for other clusters.
fn advice_below_served_level(level: u32) -> String {
    if !(1..SERVED_LEVEL_MIN).contains(&level) {
        return String::new();
    }
    format!(
        ". Images after version 0.5.0 serve only from level {SERVED_LEVEL_MIN}: before you set them, run raftctl feature-level raise, with \
         images of 0.5.0 in all pods"
    )
}
