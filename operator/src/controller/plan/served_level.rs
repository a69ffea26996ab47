//! A cluster below the feature level from which current images serve. A pod with such an image replicates there, but is not ready, so a
//! rollout waits at the first pod until a user raises the level. A leader with such an image raises the level by itself.

use raftlog_health::{RaftStatusView, SERVED_LEVEL_MIN};
use raftlog_proto::v1::NodeStatus;

use super::ReconcilePlanProblem;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;

/// Reason: a pod is not ready until the cluster's feature level is raised.
pub const FEATURE_LEVEL_TOO_LOW: &str = "FeatureLevelTooLow";

/// Whether the node serves only from [`SERVED_LEVEL_MIN`]. Version 0.5.0 supports no higher level, and serves at every level.
fn needs_served_level(status: &NodeStatus) -> bool {
    status.feature_level_max > SERVED_LEVEL_MIN
}

/// Whether the node belongs to a cluster, and has not reached the level from which it serves.
fn lacks_served_level(status: &NodeStatus) -> bool {
    status.cluster_id != 0 && needs_served_level(status) && status.feature_level < SERVED_LEVEL_MIN
}

/// The level of the cluster, if it is too low and the leader does not raise it by itself.
fn level_that_awaits_raise(observed: &ObservedRaftCluster, raft: &RaftStatusView<'_>) -> Option<u32> {
    let (_, leader) = raft.leader?;
    let level = observed.feature_levels().level;
    (!needs_served_level(leader) && (1..SERVED_LEVEL_MIN).contains(&level)).then_some(level)
}

/// Whether the node will be ready once the level is raised, or once it has learned of the raise. Its template is not at fault then.
pub(super) fn awaits_raise(
    status: &NodeStatus,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> bool {
    lacks_served_level(status)
        && (raft.is_live(status.member_id) || level_that_awaits_raise(observed, raft).is_some())
}

/// A pod that the raise would shut out, if this node awaits the raise. The node must not stay, because it raises the level when it leads.
pub(super) fn pod_endangered_by<'a>(
    status: &NodeStatus,
    observed: &'a ObservedRaftCluster,
) -> Option<&'a ObservedKubePod> {
    let mut others = observed.responding();
    let (pod, _) = others.find(|(_, other)| (1..SERVED_LEVEL_MIN).contains(&other.feature_level_max))?;
    lacks_served_level(status).then_some(pod)
}

/// Reports the first pod that waits for a user to raise the level.
pub(super) fn problem(
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcilePlanProblem> {
    let level = level_that_awaits_raise(observed, raft)?;
    let (pod, _) = observed
        .responding()
        .find(|(_, status)| lacks_served_level(status))?;
    Some(ReconcilePlanProblem {
        reason: FEATURE_LEVEL_TOO_LOW,
        message: format!(
            "the cluster is at feature level {level}, and the image of pod {} serves only from level {SERVED_LEVEL_MIN}, so no further \
             pod restarts: run raftctl feature-level raise in a pod, and the rollout goes on. The raise cannot be undone",
            pod.name
        ),
    })
}
