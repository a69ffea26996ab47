//! Protects volumes whose PVC is in Terminating. Kubernetes deletes such a volume as soon as its pod is gone, and that cannot be undone.

use raftlog_health::RaftStatusView;

use super::{DesiredRaftCluster, ReconcilePlanProblem, ReconcileRuleDecision};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::claim::ObservedVolumeClaim;
use crate::controller::view::pod::ObservedKubePod;

/// Reason: a PVC is in Terminating.
pub const VOLUME_TERMINATING: &str = "VolumeTerminating";

/// The PVC of a node and its pod, if only that pod keeps the PVC from being deleted.
pub fn held_by_pod(
    node: u32,
    observed: &ObservedRaftCluster,
) -> Option<(&ObservedVolumeClaim, &ObservedKubePod)> {
    let claim = observed.claims.get(&node)?;
    let pod = observed.pods.get(&node)?;
    let is_scheduled = pod.kube_node.is_some() || pod.node.is_some();
    (claim.deleting && is_scheduled && !pod.deleting).then_some((claim, pod))
}

/// Whether a restart of the node's pod would delete a volume that the cluster needs. Other terminating volumes count as gone.
pub fn is_needed(
    node: u32,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> bool {
    if held_by_pod(node, observed).is_none() {
        return false;
    }
    if raft.leader.is_none() {
        return observed.is_formed() || observed.claims.values().any(|claim| claim.cluster_id.is_some());
    }
    let is_gone = |node| observed.is_terminating(node);
    !raft.is_majority(|voter| !is_gone(voter.node) && raft.is_caught_up(voter.member_id))
        || desired.history_lost_with(observed, raft, is_gone).is_some()
}

/// Postpones the restart of the `held` pods, which are outdated but have volumes that the cluster needs.
pub(super) fn wait(held: &[u32], observed: &ObservedRaftCluster) -> ReconcileRuleDecision {
    let first = held.iter().find_map(|node| held_by_pod(*node, observed));
    first.map_or(ReconcileRuleDecision::Pass, |(claim, pod)| {
        ReconcileRuleDecision::Wait(format!(
            "waits with the restart of {}: PVC {} is in Terminating, and the cluster needs its volume",
            pod.name, claim.name
        ))
    })
}

/// Reports that these outdated pods cannot restart even when all members have caught up.
pub(super) fn problem(
    held: &[u32],
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcilePlanProblem> {
    if raft.leader.is_none() || raft.is_majority(|voter| !observed.is_terminating(voter.node)) {
        return None;
    }
    let (claim, pod) = held.iter().find_map(|node| held_by_pod(*node, observed))?;
    Some(ReconcilePlanProblem {
        reason: VOLUME_TERMINATING,
        message: warning(claim, pod, raft),
    })
}

/// Describes the danger to a volume that the cluster needs, and the remedy.
pub fn warning(claim: &ObservedVolumeClaim, pod: &ObservedKubePod, raft: &RaftStatusView<'_>) -> String {
    let way_out = if raft.voters().count() == 1 {
        "set spec.replicas to 3, so that other members get the data, or "
    } else {
        ""
    };
    format!(
        "PVC {} is in Terminating, and Kubernetes deletes its volume as soon as pod {} is gone. The cluster needs that volume, so the \
         operator does not restart the pod. Do not delete it: {way_out}follow 'PVCs in Terminating' in docs/operating/volumes.md",
        claim.name, pod.name
    )
}
