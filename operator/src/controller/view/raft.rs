//! Hands the statuses of pods to [`raftlog_health`], with what only Kubernetes knows about nodes that do not respond.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_health::{LivenessEvidence, NodeObservation, RaftStatusView};
use raftlog_proto::v1::{Member, NodeStatus};

use super::pod::ObservedKubePod;

/// An ID as 16 hex digits, the form that messages and API objects use.
pub fn hex(id: u64) -> String {
    format!("{id:016x}")
}

/// The leader's view of the cluster. A member is live if it responded to the leader within `timeout`.
pub fn raft_of(pods: &BTreeMap<u32, ObservedKubePod>, timeout: Duration) -> RaftStatusView<'_> {
    let statuses = pods
        .iter()
        .filter_map(|(node, pod)| Some((*node, pod.node.as_ref()?)));
    RaftStatusView::new(&statuses.collect::<Vec<_>>(), timeout)
}

/// The nodes that respond, of the leader's cluster if there is a leader, and the other voters that run: the leader or the kubelet reaches
/// them, or they are about to be formed.
pub fn observations(
    pods: &BTreeMap<u32, ObservedKubePod>,
    raft: &RaftStatusView<'_>,
) -> Vec<NodeObservation> {
    let is_own = |status: &&NodeStatus| {
        raft.leader
            .is_none_or(|(_, leader)| leader.cluster_id == status.cluster_id)
    };
    let responding = pods.values().filter_map(|pod| {
        let status = pod.node.as_ref().filter(is_own)?;
        Some(NodeObservation::responded(pod.name.clone(), status.clone()))
    });
    let out_of_visibility = |voter: &Member| {
        let pod = pods.get(&voter.node);
        let serves = pod.is_some_and(|pod| pod.node.is_none() && pod.is_ready());
        let runs = match pod.and_then(|pod| pod.status_of(voter)) {
            Some(status) => status.cluster_id == 0,
            None => serves || raft.is_live(voter.member_id),
        };
        runs.then(|| NodeObservation {
            unreachable_member: Some(voter.clone()),
            liveness_evidence: Some(LivenessEvidence::Unknown),
            fails_probe: !serves,
            ..NodeObservation::default()
        })
    };
    responding
        .chain(raft.voters().filter_map(out_of_visibility))
        .collect()
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::Role;

    use super::*;
    use crate::controller::fixture::{RaftClusterFixture, member};

    const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);

    #[test]
    fn only_a_leader_of_the_latest_term_is_accepted() {
        let mut world = RaftClusterFixture::formed(3);
        world.status(3, |status| status.term = 9);
        let raft = raft_of(&world.observed.pods, LIVENESS_TIMEOUT);
        assert_eq!(
            (raft.leader.is_none(), raft.term),
            (true, 9),
            "the leader has an earlier term"
        );
        world.status(3, |status| status.set_role(Role::Leader));
        let raft = raft_of(&world.observed.pods, LIVENESS_TIMEOUT);
        assert_eq!(raft.leader.map(|(node, _)| node), Some(3));
    }

    #[test]
    fn terms_are_compared_within_a_cluster_and_two_leaders_are_ambiguous() {
        let mut world = RaftClusterFixture::formed(3);
        world.status(3, |status| (status.cluster_id, status.term) = (9, 40));
        let leader = |world: &RaftClusterFixture| {
            let raft = raft_of(&world.observed.pods, LIVENESS_TIMEOUT);
            raft.leader.map(|(node, status)| (node, status.term, raft.term))
        };
        assert_eq!(
            leader(&world),
            Some((1, 2, 2)),
            "the term of another cluster is irrelevant"
        );
        world.status(3, |status| status.set_role(Role::Leader));
        assert_eq!(leader(&world), None);
    }

    #[test]
    fn an_uncommitted_configuration_is_a_change_under_way() {
        let mut world = RaftClusterFixture::formed(3);
        assert!(!raft_of(&world.observed.pods, LIVENESS_TIMEOUT).is_changing());
        world.status(1, |status| status.commit_log_index = 6);
        assert!(raft_of(&world.observed.pods, LIVENESS_TIMEOUT).is_changing());
    }

    #[test]
    fn quorum_needs_a_live_majority_of_the_other_voters() {
        let mut world = RaftClusterFixture::formed(3);
        let raft = raft_of(&world.observed.pods, LIVENESS_TIMEOUT);
        assert!(raft.keeps_quorum_without(member(2)));
        world.disconnect(3);
        let raft = raft_of(&world.observed.pods, LIVENESS_TIMEOUT);
        assert!(!raft.keeps_quorum_without(member(2)), "node 3 does not respond");
        assert!(
            raft.keeps_quorum_without(member(3)),
            "node 3 does not count anyway"
        );
    }
}
