//! Forms the cluster once: its ID and members are recorded first, and then every node is bootstrapped with them.

use std::collections::BTreeMap;

use raftlog_health::RaftStatusView;
use raftlog_proto::v1::{BootstrapRequest, Member, NodeStatus};

use super::step::ReconcileStep;
use super::{DesiredRaftCluster, ReconcilePlanProblem, ReconcileRuleDecision};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::raft::hex;
use crate::resources::names::{self, CLIENT_PORT, PEER_PORT};
use crate::resources::record::ClusterFormationRecord;
use kube::ResourceExt as _;

/// How far the cluster is formed.
pub(super) struct ClusterFormationState {
    /// The formation to record.
    pub(super) record: Option<ClusterFormationRecord>,
    /// The next step towards it.
    pub(super) decision: ReconcileRuleDecision,
    /// Why users have to decide which data to keep, if they have to.
    pub(super) data_problem: Option<ReconcilePlanProblem>,
}

impl ClusterFormationState {
    pub(super) fn new(
        desired: &DesiredRaftCluster<'_>,
        observed: &ObservedRaftCluster,
        raft: &RaftStatusView<'_>,
        replicas: u32,
    ) -> Self {
        let data_problem = mixed_data(observed, raft).or_else(|| lost_data(observed, replicas));
        let unchanged = |decision| (observed.record.formation.clone(), decision);
        // While users have to decide which data to keep, no node is bootstrapped.
        let (record, decision) = match &data_problem {
            Some(_) if raft.leader.is_some() => unchanged(ReconcileRuleDecision::Pass),
            Some(problem) => unchanged(ReconcileRuleDecision::Wait(problem.message.clone())),
            None => form(desired, observed, raft, replicas),
        };
        Self {
            record,
            decision,
            data_problem,
        }
    }
}

/// The formation to record, and the next step towards it.
fn form(
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
    replicas: u32,
) -> (Option<ClusterFormationRecord>, ReconcileRuleDecision) {
    let recorded = observed.record.formation.clone();
    let unformed = unformed(observed, replicas);
    let all_unformed = are_all_unformed(&unformed, replicas);
    match &recorded {
        Some(formation) if all_unformed && formation.members != unformed => {
            let formation = new_formation(desired, unformed);
            (Some(formation), ReconcileRuleDecision::Pass)
        }
        Some(formation) => {
            let verdict = bootstrap(desired, formation, observed, raft);
            (recorded, verdict)
        }
        None if all_unformed => (
            Some(new_formation(desired, unformed)),
            ReconcileRuleDecision::Pass,
        ),
        None if raft.leader.is_none() => {
            let why = waits_for(desired, observed, replicas);
            (recorded, ReconcileRuleDecision::Wait(why))
        }
        None => (recorded, ReconcileRuleDecision::Pass),
    }
}

/// Reports that the cluster had data and that no node holds them now. Forming a new cluster would abandon them.
fn lost_data(observed: &ObservedRaftCluster, replicas: u32) -> Option<ReconcilePlanProblem> {
    if !are_all_unformed(&unformed(observed, replicas), replicas) {
        return None;
    }
    let kept = observed
        .claims
        .values()
        .filter(|claim| !claim.deleting)
        .find_map(|claim| Some((claim, claim.cluster_id.as_ref()?)));
    let message = match (kept, &observed.last_status.cluster_id) {
        (Some((claim, id)), _) => format!(
            "PVC {} belongs to cluster {id}, and no node finds data of it: restore the volumes; if you can lose all operations that may \
             still be on them, delete the PVCs and this RaftCluster and create it again without data",
            claim.name
        ),
        (None, Some(id)) => format!(
            "no node has data of cluster {id}: restore the volumes; if you can lose all its operations, delete this RaftCluster and create \
             it again without data"
        ),
        (None, None) => return None,
    };
    Some(ReconcilePlanProblem {
        reason: "DataLost",
        message,
    })
}

fn new_formation(desired: &DesiredRaftCluster<'_>, members: BTreeMap<u32, String>) -> ClusterFormationRecord {
    ClusterFormationRecord {
        cluster_id: hex(desired.new_cluster_id),
        members,
    }
}

fn are_all_unformed(unformed: &BTreeMap<u32, String>, replicas: u32) -> bool {
    unformed.len() == usize::try_from(replicas).unwrap_or(usize::MAX)
}

/// Member IDs of the nodes that report that they belong to no cluster, by node number.
fn unformed(observed: &ObservedRaftCluster, replicas: u32) -> BTreeMap<u32, String> {
    let pods = observed.pods.iter().filter(|(node, _)| **node <= replicas);
    pods.filter_map(|(node, pod)| {
        let status = pod.node.as_ref().filter(|_| !pod.deleting)?;
        let unformed = status.cluster_id == 0 && !status.was_removed;
        unformed.then(|| (*node, hex(status.member_id)))
    })
    .collect()
}

/// Reports that pods hold data of different clusters. Users have to decide which data to keep.
fn mixed_data(observed: &ObservedRaftCluster, raft: &RaftStatusView<'_>) -> Option<ReconcilePlanProblem> {
    let mut by_id: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    let formed = observed
        .pods
        .values()
        .filter_map(|pod| Some((pod, pod.node.as_ref()?)));
    for (pod, status) in formed.filter(|(_, status)| status.cluster_id != 0) {
        by_id.entry(status.cluster_id).or_default().push(&pod.name);
    }
    if by_id.len() < 2 {
        return None;
    }
    let holders = |(id, pods): (&u64, &Vec<&str>)| format!("{} of cluster {}", pods.join(" and "), hex(*id));
    let message = match raft.leader {
        Some((_, leader)) => {
            let id = leader.cluster_id;
            let others: Vec<String> = by_id
                .iter()
                .filter(|(other, _)| **other != id)
                .map(holders)
                .collect();
            format!(
                "cluster {} has a leader, and other pods hold data of other clusters: {}. To keep the cluster with the leader, and lose \
                 all operations of the others, delete the PVCs of the other pods and then these pods: they join with empty volumes",
                hex(id),
                others.join(", ")
            )
        }
        None => format!(
            "pods hold data of different clusters: {}. The operator waits for a single leader: find out which cluster to keep before \
             you delete anything",
            by_id.iter().map(holders).collect::<Vec<_>>().join(", ")
        ),
    };
    Some(ReconcilePlanProblem {
        reason: "ForeignData",
        message,
    })
}

/// Bootstraps the next recorded member that is still unformed.
fn bootstrap(
    desired: &DesiredRaftCluster<'_>,
    formation: &ClusterFormationRecord,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let listed = formation.members.iter().find_map(|(node, id)| {
        let status = observed.pods.get(node)?.node.as_ref()?;
        (status.cluster_id == 0 && hex(status.member_id) == *id).then_some((*node, status))
    });
    let mut formed = observed.statuses();
    let other =
        formed.find(|status| status.cluster_id != 0 && hex(status.cluster_id) != formation.cluster_id);
    match (listed, raft.leader) {
        (Some((_, status)), Some(_)) if raft.member(status.member_id).is_none() => {
            ReconcileRuleDecision::Pass
        }
        (None, Some(_)) => ReconcileRuleDecision::Pass,
        // A node belongs to another cluster than the recorded cluster, which must not be formed then.
        (Some(_), None) if other.is_some() => {
            ReconcileRuleDecision::Wait(waits_for(desired, observed, desired.replicas()))
        }
        (Some((node, status)), _) => match request(desired, formation, status) {
            Some(request) => ReconcileRuleDecision::Do(ReconcileStep::Bootstrap { node, request }),
            None => ReconcileRuleDecision::Wait(
                "waits until the corrupt record of the cluster's formation is restored".into(),
            ),
        },
        (None, None) => ReconcileRuleDecision::Wait(waits_for(desired, observed, desired.replicas())),
    }
}

fn request(
    desired: &DesiredRaftCluster<'_>,
    formation: &ClusterFormationRecord,
    to: &NodeStatus,
) -> Option<BootstrapRequest> {
    let members = formation.members.iter().map(|(node, id)| {
        let pod = names::pod(&desired.cluster.name_any(), *node);
        let host = names::host(desired.cluster, &pod);
        Some(Member {
            member_id: u64::from_str_radix(id, 16).ok()?,
            node: *node,
            peer_address: format!("{host}:{PEER_PORT}"),
            client_address: format!("{host}:{CLIENT_PORT}"),
            voter: true,
        })
    });
    Some(BootstrapRequest {
        cluster_id: u64::from_str_radix(&formation.cluster_id, 16).ok()?,
        members: members.collect::<Option<_>>()?,
        to_member: to.member_id,
    })
}

fn waits_for(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster, replicas: u32) -> String {
    let missing: Vec<String> = (1..=replicas)
        .filter(|node| observed.pods.get(node).is_none_or(|pod| pod.node.is_none()))
        .map(|node| names::pod(&desired.cluster.name_any(), node))
        .collect();
    if missing.is_empty() {
        return "waits until a leader is elected".into();
    }
    format!("waits for the nodes of {}", missing.join(", "))
}
