//! Restarts pods that have an outdated template, or are older than the latest `kubectl rollout restart`, without losing the quorum: pods
//! that do not vote at once, then unready voters by deletion, then ready voters by eviction, and the leader last. A pod whose restart would
//! delete a volume that the cluster needs is not restarted. A state machine that works restarts only while all others work.

use raftlog_health::RaftStatusView;

use super::step::ReconcileStep;
use super::{DesiredRaftCluster, ReconcileRuleDecision, terminating};
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;
use crate::controller::view::restarts::{differs, keeps_failing};
use crate::resources::disruption_budget;

/// A pod that is not ready for this time is not merely between two probes.
const UNREADY_SECONDS: i64 = 10;
/// Nodes that respond but elect no leader for this time may need the new template.
const ELECTION_SECONDS: u64 = 60;

/// The node numbers of outdated pods that must not restart.
pub(super) fn blocked_pods(
    revision: Option<&str>,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> Vec<u32> {
    let nodes = outdated(revision, &[], observed).map(|(node, _)| node);
    nodes
        .filter(|node| terminating::is_needed(*node, desired, observed, raft))
        .collect()
}

/// Restarts outdated pods whose vote is not needed.
pub(super) fn restart_non_voters(
    revision: Option<&str>,
    held: &[u32],
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    if raft.is_changing() {
        // Voters of the previous configuration still count.
        return ReconcileRuleDecision::Pass;
    }
    let mut outdated = outdated(revision, held, observed).rev();
    let without_vote = outdated.clone().find(|(node, pod)| !votes(*node, pod, raft));
    if let Some((_, pod)) = without_vote {
        return delete(pod, &format!("{}, and it does not vote", cause(pod, observed)));
    }
    // The old template may have impossible election timeouts: pods get the new template in turn until a leader is
    // elected.
    let wanted = observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
    let all_respond = (1..=wanted).all(|node| observed.pods.get(&node).is_some_and(had_time_to_elect));
    let in_vain = raft.leader.is_none() && observed.leaderless_seconds >= ELECTION_SECONDS;
    match outdated.next().filter(|_| in_vain && all_respond) {
        Some((_, pod)) => delete(
            pod,
            &format!(
                "{}, and all nodes respond but elect no leader",
                cause(pod, observed)
            ),
        ),
        None => ReconcileRuleDecision::Pass,
    }
}

/// Whether the pod responds and is old enough to have taken part in an election.
fn had_time_to_elect(pod: &ObservedKubePod) -> bool {
    pod.node.is_some() && !pod.deleting && pod.age_seconds.unsigned_abs() >= ELECTION_SECONDS
}

/// Restarts the next outdated pod of a voter.
pub(super) fn next(
    revision: Option<&str>,
    held: &[u32],
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let outdated = || outdated(revision, held, observed);
    // The highest ordinal comes first, as in rolling updates of a StatefulSet.
    let Some((_, pod)) = outdated().next_back() else {
        return ReconcileRuleDecision::Pass;
    };
    if raft.leader.is_none() {
        return ReconcileRuleDecision::Wait(format!(
            "waits with the restart of {} until there is a leader",
            pod.name
        ));
    }
    if let Some(voter) = deleted_voter(observed, raft) {
        return ReconcileRuleDecision::Wait(format!(
            "waits with the restart of {} until the pod of node {voter} is back",
            pod.name
        ));
    }
    if let Some((node, unready)) = outdated().rev().find(|(_, pod)| !pod.ready) {
        return match raft.voter_of(node) {
            Some(_) if unready.unready_seconds < UNREADY_SECONDS => ReconcileRuleDecision::Wait(format!(
                "waits for {} to become ready before it restarts",
                unready.name
            )),
            // A restart of a single voter always interrupts the quorum.
            Some(voter) if is_single(raft) || raft.keeps_quorum_without(voter.member_id) => delete(
                unready,
                &format!("{}, and it is not ready", cause(unready, observed)),
            ),
            _ => ReconcileRuleDecision::Wait(format!(
                "waits with the restart of {}: the others would have no quorum without it",
                unready.name
            )),
        };
    }
    // The new template may make room, without which such a member never catches up.
    if let Some((_, full)) = outdated()
        .rev()
        .find(|(node, pod)| is_full_and_spare(*node, pod, raft))
    {
        return delete(full, &format!("{}, and its disk is full", cause(full, observed)));
    }
    if let Some(condition) = missing_condition(observed, raft) {
        return ReconcileRuleDecision::Wait(format!(
            "waits with the restart of {} until {condition}",
            pod.name
        ));
    }
    let leads = |node: u32| raft.leader.is_some_and(|(leader, _)| leader == node);
    // State machines that fail come first, and wait for no other: the new template may be their repair. State machines whose state is known
    // to be wrong come next.
    let first = outdated()
        .rev()
        .min_by_key(|(node, pod)| (!keeps_failing(pod), !differs(pod), leads(*node)));
    let Some((node, pod)) = first else {
        return ReconcileRuleDecision::Pass;
    };
    let mut others = raft
        .voters()
        .filter(|voter| voter.node != node && !keeps_failing(pod));
    if let Some(condition) = others.find_map(|voter| observed.awaited_of_state_machine(voter.node)) {
        return ReconcileRuleDecision::Wait(format!(
            "waits with the restart of {} until {condition}",
            pod.name
        ));
    }
    if leads(node) {
        restart_leader(pod, desired, observed, raft)
    } else {
        evict(pod, desired, observed)
    }
}

/// Whether the pod's voter has fallen behind with a full disk, and the others have a quorum without it.
fn is_full_and_spare(node: u32, pod: &ObservedKubePod, raft: &RaftStatusView<'_>) -> bool {
    pod.node.as_ref().is_some_and(|status| status.disk_full)
        && raft.voter_of(node).is_some_and(|voter| {
            !raft.is_caught_up(voter.member_id) && raft.keeps_quorum_without(voter.member_id)
        })
}

fn outdated<'a>(
    revision: Option<&str>,
    held: &[u32],
    observed: &'a ObservedRaftCluster,
) -> impl DoubleEndedIterator<Item = (u32, &'a ObservedKubePod)> + Clone {
    let pods = observed
        .pods
        .iter()
        .filter(move |(node, pod)| !pod.deleting && !held.contains(node));
    pods.filter(move |(_, pod)| pod.revision.as_deref() != revision || observed.awaits_restart(pod))
        .map(|(node, pod)| (*node, pod))
}

/// Why the pod restarts.
fn cause(pod: &ObservedKubePod, observed: &ObservedRaftCluster) -> &'static str {
    if observed.awaits_restart(pod) {
        "a restart was requested"
    } else {
        "its template is outdated"
    }
}

/// The node number of a voter whose pod is deleted or being deleted. The leader may still consider it live for a moment.
fn deleted_voter(observed: &ObservedRaftCluster, raft: &RaftStatusView<'_>) -> Option<u32> {
    let deleted = |node: u32| observed.pods.get(&node).is_none_or(|pod| pod.deleting);
    raft.voters().map(|voter| voter.node).find(|node| deleted(*node))
}

/// Whether a restart of the pod may cost a vote. A node that the operator cannot reach may still respond to others: it counts as down
/// only if the kubelet reports so as well.
fn votes(node: u32, pod: &ObservedKubePod, raft: &RaftStatusView<'_>) -> bool {
    let responds = match &pod.node {
        Some(status) => status.cluster_id != 0,
        None => pod.started || pod.ready,
    };
    match (raft.leader, raft.voter_of(node)) {
        (Some(_), Some(voter)) => responds || raft.is_live(voter.member_id),
        (Some(_), None) => false,
        (None, _) => responds,
    }
}

/// The condition that all voters have to meet before the next restart, if they do not.
fn missing_condition(observed: &ObservedRaftCluster, raft: &RaftStatusView<'_>) -> Option<String> {
    let single = is_single(raft);
    raft.voters().filter(|_| !single).find_map(|voter| {
        let pod = observed.pods.get(&voter.node);
        let fit = pod.is_some_and(|pod| pod.ready && !pod.deleting) && raft.is_caught_up(voter.member_id);
        if !fit {
            return Some(format!("node {} is ready and has caught up", voter.node));
        }
        let settles = pod.filter(|pod| !pod.is_settled())?;
        Some(format!(
            "the state machine of {} has run for a while",
            settles.name
        ))
    })
}

fn is_single(raft: &RaftStatusView<'_>) -> bool {
    raft.voters().count() == 1
}

/// Transfers leadership first. The successor is up to date already, unless the leader restarts early because its state machine fails. A
/// member whose state differs would transfer leadership back.
fn restart_leader(
    pod: &ObservedKubePod,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
    raft: &RaftStatusView<'_>,
) -> ReconcileRuleDecision {
    let Some((leader, status)) = raft.leader else {
        return ReconcileRuleDecision::Pass;
    };
    let successor = raft.voters().find(|member| {
        member.member_id != status.member_id
            && raft.is_caught_up(member.member_id)
            && observed
                .pods
                .get(&member.node)
                .is_some_and(|pod| pod.ready && !differs(pod))
    });
    match successor {
        Some(successor) => ReconcileRuleDecision::Do(ReconcileStep::TransferLeadership {
            leader,
            to: successor.node,
            why: format!("node {} leads, as node {leader} restarts", successor.node),
        }),
        None => evict(pod, desired, observed),
    }
}

fn delete(pod: &ObservedKubePod, why: &str) -> ReconcileRuleDecision {
    ReconcileRuleDecision::Do(ReconcileStep::DeletePod {
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        is_removed_member: false,
        why: why.to_owned(),
    })
}

fn evict(
    pod: &ObservedKubePod,
    desired: &DesiredRaftCluster<'_>,
    observed: &ObservedRaftCluster,
) -> ReconcileRuleDecision {
    ReconcileRuleDecision::Do(ReconcileStep::EvictPod {
        budget: disruption_budget::name(desired.cluster),
        pod: pod.name.clone(),
        uid: pod.uid.clone(),
        why: cause(pod, observed).to_owned(),
    })
}
