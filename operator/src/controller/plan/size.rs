//! The number of pods: that of the spec, but never fewer than the cluster's members need.

use raftlog_health::RaftStatusView;

use super::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;
use crate::resources::names::PODS_MAX;

pub(super) fn pods(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> u32 {
    let wanted = desired.replicas();
    if raft.leader.is_some() {
        let members = raft
            .members()
            .iter()
            .map(|member| member.node)
            .max()
            .unwrap_or_default();
        return match &observed.stateful_set {
            // Until a change is committed, the members that it removes still count.
            Some(set) if raft.is_changing() => wanted.max(members).max(set.replicas.min(PODS_MAX)),
            _ => wanted.max(members),
        };
    }
    // Known members keep their pods, even if another client has scaled the StatefulSet.
    let known = observed
        .last_status
        .members
        .iter()
        .map(|member| member.node)
        .max();
    // The status lacks the members of a cluster that hibernated during its formation.
    let known = known.or(observed.record.hibernation.map(|record| record.pods));
    let known = known.unwrap_or_default().min(PODS_MAX);
    let adopted = observed
        .claims
        .iter()
        .filter(|(_, claim)| claim.cluster_id.is_some() && !claim.deleting && !claim.kept)
        .map(|(node, _)| *node)
        .max();
    let may_be_formed = adopted.is_some()
        || observed.record.formation.is_some()
        || observed
            .pods
            .values()
            .any(|pod| pod.node.as_ref().is_some_and(|status| status.cluster_id != 0));
    let has_data = observed.claims.values().any(|claim| claim.home.is_some());
    match (&observed.stateful_set, adopted) {
        // A cluster that was stopped and has no status, such as a recovered copy, may have its data on any volume.
        (Some(set), _) if set.replicas == 0 && known == 0 && has_data => {
            wanted.max(adopted.unwrap_or_default())
        }
        // Without a leader, members can neither be removed nor added.
        (Some(set), _) if may_be_formed => set.replicas.max(known).clamp(1, PODS_MAX),
        (None, Some(nodes)) => nodes.max(known),
        _ => wanted.max(known),
    }
}
