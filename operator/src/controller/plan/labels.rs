//! Labels the leader's pod, which the leader's Service selects, and restores labels by which Services and the StatefulSet select pods.

use raftlog_health::RaftStatusView;

use super::DesiredRaftCluster;
use super::step::ReconcileStep;
use crate::controller::view::ObservedRaftCluster;
use crate::resources::meta::{FOLLOWER, KubeAppComponent, LEADER, selector};

/// The new leader is labelled first, so that the Service always has a pod. Without a leader, roles stay: any pod forwards requests.
pub(super) fn labels(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Vec<ReconcileStep> {
    let leader = raft.leader.map(|(leader, _)| leader);
    let role = |node: u32| if Some(node) == leader { LEADER } else { FOLLOWER };
    let mut wrong: Vec<_> = observed
        .pods
        .iter()
        .filter(|(node, pod)| pod.unlabelled || leader.is_some() && pod.role.as_deref() != Some(role(**node)))
        // Of pods that are being deleted, only a former leader must lose its label.
        .filter(|(_, pod)| !pod.deleting || pod.role.as_deref() == Some(LEADER))
        .collect();
    wrong.sort_by_key(|(node, _)| Some(**node) != leader);
    wrong
        .into_iter()
        .map(|(node, pod)| ReconcileStep::Label {
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
            role: role(*node),
            selector: selector(desired.cluster, KubeAppComponent::Node),
        })
        .collect()
}
