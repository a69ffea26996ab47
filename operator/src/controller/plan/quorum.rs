//! Reports a prolonged loss of the leader: which voters are missing, why, and what to do.

use std::collections::BTreeMap;

use raftlog_health::{RaftStatusView, newest_configuration};

use super::ReconcilePlanProblem;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::controller::view::raft::hex;

/// An election may take this long.
pub(super) const ELECTION_SECONDS: u64 = 30;

/// The cause, if no leader has been known for a while.
pub(super) fn lost(
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Option<ReconcilePlanProblem> {
    let voters = voters(observed);
    if raft.leader.is_some() || observed.leaderless_seconds < ELECTION_SECONDS || voters.is_empty() {
        return None;
    }
    if observed
        .stateful_set
        .as_ref()
        .is_some_and(|set| set.replicas == 0)
    {
        return Some(ReconcilePlanProblem {
            reason: "QuorumLost",
            message: "the StatefulSet is scaled to 0, so there is no leader: unless deploy/recover is at work, set spec.paused to false, \
                      and spec.hibernate to true if the cluster is to stay stopped"
                .into(),
        });
    }
    let missing: Vec<String> = voters
        .iter()
        .filter_map(|(node, id)| {
            Some(format!(
                "node {node} {}",
                missing_reason(observed.pods.get(node), id)?
            ))
        })
        .collect();
    if unreachable(observed) {
        return Some(ReconcilePlanProblem {
            reason: "NodesUnreachable",
            message: "pods run, but the operator cannot connect to port 5002 of any, and changes nothing: check NetworkPolicies and the \
                      network"
                .into(),
        });
    }
    if voters.len().saturating_sub(missing.len()) > voters.len() / 2 {
        return Some(ReconcilePlanProblem {
            reason: "NoLeader",
            message: format!(
                "a majority of the {} voters responds but elects no leader: check that nodes reach each other at port 5002, and that \
                 spec.raft.electionTimeout is well above the network's latency",
                voters.len()
            ),
        });
    }
    Some(ReconcilePlanProblem {
        reason: "QuorumLost",
        message: format!(
            "no leader without a majority of {} voters: {}. Restore them; if their data is permanently lost, follow 'Lost majority' in \
             docs/operating/recovery.md",
            voters.len(),
            missing.join("; ")
        ),
    })
}

/// Whether so many pods hold other members than their voters that the rest can elect no leader.
pub(super) fn has_lost_data_of_majority(observed: &ObservedRaftCluster) -> bool {
    let voters = voters(observed);
    let lost = voters.iter().filter(|(node, member_id)| {
        let status = observed.pods.get(node).and_then(|pod| pod.node.as_ref());
        status.is_some_and(|status| hex(status.member_id) != **member_id)
    });
    let remaining = voters.len() - lost.count();
    !voters.is_empty() && remaining <= voters.len() / 2
}

/// Member IDs of voters by node number: from the last status, or else from the latest configuration that a node reports.
fn voters(observed: &ObservedRaftCluster) -> BTreeMap<u32, String> {
    let last = &observed.last_status.members;
    let last: BTreeMap<u32, String> = last
        .iter()
        .filter(|member| member.voter)
        .map(|member| (member.node, member.member_id.clone()))
        .collect();
    if !last.is_empty() {
        return last;
    }
    let latest = newest_configuration(observed.statuses());
    let members = latest.map_or(&[][..], |configuration| &configuration.members);
    let voters = members.iter().filter(|member| member.voter);
    voters
        .map(|member| (member.node, hex(member.member_id)))
        .collect()
}

/// Why a voter is missing, if it is.
fn missing_reason(pod: Option<&ObservedKubePod>, member_id: &str) -> Option<String> {
    let Some(pod) = pod else {
        return Some("has no pod".into());
    };
    match (&pod.node, &pod.problem) {
        (Some(status), _) if hex(status.member_id) == member_id => None,
        (Some(_), _) => Some(format!(
            "has lost its data: pod {} holds another member",
            pod.name
        )),
        (None, Some(problem)) => Some(format!("does not run: {}: {}", problem.reason, problem.message)),
        (None, None) => Some(format!("does not respond in pod {}", pod.name)),
    }
}

/// Whether kubelets reach nodes, but the operator reaches none.
fn unreachable(observed: &ObservedRaftCluster) -> bool {
    let mut started = observed.pods.values().filter(|pod| pod.started).peekable();
    started.peek().is_some()
        && started.all(|pod| pod.unreachable)
        && observed.pods.values().all(|pod| pod.node.is_none())
}
