//! Why members are unreachable, or not ready.

use raftlog_proto::v1::{NodeStatus, NotReadyKind, UnreachableMember};

use super::{DeploymentAdvice, HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::ClusterHealth,
    history,
    member::{self, hears_leader, reasons_except},
    observation::{NodeObservation, UnreachableReason},
    words,
};

pub(super) fn findings(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> Vec<HealthFinding> {
    let mut findings = unreachable_nodes(health);
    findings.extend(
        health
            .members
            .iter()
            .filter_map(|view| not_ready(view, health, advice)),
    );
    findings.extend(health.unformed.iter().map(|view| not_added(view, health, advice)));
    findings.extend(deposed(health));
    findings.extend(unreachable_from_leader(health));
    findings
}

/// The reasons for being unreachable that get a finding each, in the order of the report.
const UNREACHABLE_REASONS: [UnreachableReason; 5] = [
    UnreachableReason::ConnectionRefused,
    UnreachableReason::TimedOut,
    UnreachableReason::OtherNode,
    UnreachableReason::NoPortForward,
    UnreachableReason::Failed,
];

fn unreachable_reason(node: &NodeObservation) -> Option<UnreachableReason> {
    match node.unreachable_reason()? {
        // While other nodes accept the same credentials, the message of the error is the best advice.
        UnreachableReason::Untrusted => Some(UnreachableReason::Failed),
        kind => Some(kind),
    }
}

fn problem(kind: UnreachableReason) -> HealthFindingKind {
    match kind {
        UnreachableReason::ConnectionRefused => HealthFindingKind::NotRunning,
        UnreachableReason::TimedOut => HealthFindingKind::NotResponding,
        UnreachableReason::OtherNode => HealthFindingKind::WrongAddress,
        UnreachableReason::NoPortForward | UnreachableReason::Untrusted | UnreachableReason::Failed => {
            HealthFindingKind::Unreachable
        }
    }
}

fn unreachable_nodes(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    // The leader hears from members that cannot be reached from here, for example through a port-forward.
    let silent = health.nodes.iter().filter(|node| {
        node.status.is_none()
            && node.liveness_evidence.is_none()
            && (unreachable_reason(node) == Some(UnreachableReason::OtherNode)
                || !health.responds_to_leader(node))
    });
    let is_explained = |node: &&NodeObservation| {
        node.unreachable_node
            .is_some_and(|node| health.has_lost_data(node))
    };
    let silent: Vec<&NodeObservation> = silent.filter(|node| !is_explained(node)).collect();
    let all_voters_response = health.working_voters() >= health.voters;
    let of_kind = |kind| {
        let nodes: Vec<&NodeObservation> = silent
            .iter()
            .copied()
            .filter(|node| unreachable_reason(node) == Some(kind))
            .collect();
        (!nodes.is_empty()).then(|| describe(kind, &nodes, health, all_voters_response))
    };
    UNREACHABLE_REASONS.into_iter().filter_map(of_kind).collect()
}

fn describe(
    kind: UnreachableReason,
    nodes: &[&NodeObservation],
    health: &ClusterHealth<'_>,
    all_voters_response: bool,
) -> HealthFinding {
    let numbers: Vec<u32> = nodes.iter().filter_map(|node| node.unreachable_node).collect();
    let names: Vec<String> = nodes.iter().map(|node| name(node)).collect();
    let names = words::capitalize(&words::list(&names));
    let error = nodes.first().map_or("no answer", |node| node.error());
    let is_are = words::pluralize(nodes.len(), "is", "are");
    let (cause, next) = match kind {
        UnreachableReason::ConnectionRefused => (
            format!("{names} {is_are} not running: nothing listens there"),
            if health.working_voters() < health.majority() {
                "start it again with its data: without a majority, no member can be replaced"
            } else {
                "start it again; a node that lost its disk is replaced with `raftctl member replace NODE`"
            },
        ),
        UnreachableReason::TimedOut => (
            format!(
                "{names} {} not respond: the process is paused or overloaded, or the network drops its packets ({error})",
                words::pluralize(nodes.len(), "does", "do")
            ),
            "run `ps -C raft-node -o pid,stat,args` on its host: a process with state T is paused, and `kill -CONT PID` continues it",
        ),
        UnreachableReason::OtherNode => (
            format!("{names} cannot be found at the address that it advertises: another node answers there"),
            "correct --advertise of the node, and compare the addresses in `raftctl member list`",
        ),
        UnreachableReason::NoPortForward => (
            format!("{names} cannot be reached: the pod is missing, does not run, or is cut off"),
            "`kubectl describe raft` shows the reason that the operator sees, and `kubectl describe pod` the events of the pod",
        ),
        UnreachableReason::Untrusted | UnreachableReason::Failed if !numbers.is_empty() => (
            format!("{names} cannot be reached: {error}"),
            "check that its host or pod runs, and the network to it",
        ),
        UnreachableReason::Untrusted | UnreachableReason::Failed => (
            format!("{names} cannot be used: {error}"),
            "check the address in --endpoints, and that a node listens there: `raftctl status`",
        ),
    };
    // An address with a node number belongs to a member, such as a learner.
    if all_voters_response && numbers.is_empty() {
        return HealthFinding {
            problem: HealthFindingKind::WrongEndpoint,
            impact: HealthFindingImpact::Degraded,
            nodes: numbers,
            cause,
            consequence: format!(
                "All {} voters answer elsewhere, so the cluster lacks nothing",
                health.voters
            ),
            next:
                "remove the address from --endpoints, or correct it; `raftctl member list` shows the members"
                    .to_owned(),
        };
    }
    HealthFinding {
        problem: problem(kind),
        impact: HealthFindingImpact::Degraded,
        nodes: numbers,
        cause,
        consequence: health.effect_on_writes(),
        next: next.to_owned(),
    }
}

fn name(node: &NodeObservation) -> String {
    match node.unreachable_node {
        Some(number) => format!("node {number} at {}", node.endpoint),
        None => format!("the node at {}", node.endpoint),
    }
}

/// The reasons that no other rule explains.
fn not_ready(
    view: &NodeStatus,
    health: &ClusterHealth<'_>,
    advice: DeploymentAdvice,
) -> Option<HealthFinding> {
    let mut explained = vec![
        NotReadyKind::NoLeader,
        NotReadyKind::ReplicatorDisconnected,
        NotReadyKind::ReplicatorVersion,
    ];
    if health.nodes_awaiting_served_level().contains(&view.node) {
        explained.push(NotReadyKind::FeatureLevel);
    }
    let others = reasons_except(view, &explained);
    let was_removed = member::is_removed(view);
    let waits_for_history = !was_removed && (history::is_copying(view) || history::is_lacking(view));
    if others.is_empty() || waits_for_history {
        return None;
    }
    let next = if was_removed {
        (advice.when_operator_managed)(&view.client_address).unwrap_or_else(|| {
            format!(
                "stop node {} permanently, or start it again and run `raftctl member add {}`",
                view.node, view.client_address
            )
        })
    } else {
        format!(
            "wait with `raftctl health --wait`; if it does not end, see the log of node {}",
            view.node
        )
    };
    Some(HealthFinding {
        problem: if was_removed {
            HealthFindingKind::Removed
        } else {
            HealthFindingKind::NotReady
        },
        impact: HealthFindingImpact::Degraded,
        nodes: vec![view.node],
        cause: format!("Node {} is not ready: {others}", view.node),
        consequence: "Until then, clients and load balancers should use the other nodes".to_owned(),
        next,
    })
}

fn follows(view: &NodeStatus, health: &ClusterHealth<'_>) -> bool {
    member::leader(view) == health.leader && hears_leader(view)
}

/// A node without a cluster, while others have a cluster.
fn not_added(view: &NodeStatus, health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> HealthFinding {
    if let Some(member) = health.working_member_with_same_number(view) {
        return HealthFinding {
            problem: HealthFindingKind::DuplicateId,
            impact: HealthFindingImpact::Degraded,
            nodes: vec![view.node],
            cause: format!("A second process uses --id {}, which belongs to the member at {}", view.node, member.client_address),
            consequence: "That member works; the second process is not a member, and stores and executes nothing".to_owned(),
            next: "stop the second process, or start it with another --id and an empty data directory, and add it with `raftctl member add ADDRESS`"
                .to_owned(),
        };
    }
    if health.has_lost_data(view.node) {
        return HealthFinding {
            problem: HealthFindingKind::DataLost,
            impact: HealthFindingImpact::Degraded,
            nodes: vec![view.node],
            cause: format!(
                "Node {} has started without its data, so it is no longer the member that the others know",
                view.node
            ),
            consequence: health.effect_on_writes(),
            next: if health.working_voters() < health.majority() {
                "start it with its earlier data directory or volume: without a majority, no member can be replaced".to_owned()
            } else {
                format!(
                    "start it with its earlier data directory, or else run `raftctl member replace {}`; on Kubernetes the operator does that",
                    view.node
                )
            },
        };
    }
    let reason = reasons_except(view, &[]);
    HealthFinding {
        problem: HealthFindingKind::NotAdded,
        impact: HealthFindingImpact::Degraded,
        nodes: vec![view.node],
        cause: format!("Node {} is not a member of the cluster: it {reason}", view.node),
        consequence: "It stores and executes nothing".to_owned(),
        next: (advice.when_operator_managed)(&view.client_address)
            .unwrap_or_else(|| format!("run `raftctl member add {}`", view.client_address)),
    }
}

/// A node that does not follow the latest leader yet. Nodes that hear from no leader at all are explained by that.
fn deposed(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let leader = health.leader?;
    let behind = health.nodes_with(|view| !follows(view, health) && !member::is_removed(view));
    if behind.is_empty() {
        return None;
    }
    let verb = words::pluralize(behind.len(), "does", "do");
    Some(HealthFinding {
        problem: HealthFindingKind::WithoutLeader,
        impact: HealthFindingImpact::Degraded,
        cause: format!(
            "{} {verb} not hear from node {leader}, which leads term {}",
            words::capitalize(&words::nodes(&behind)),
            health.term
        ),
        nodes: behind,
        consequence: "Requests to it wait or are refused until it follows the leader".to_owned(),
        next: format!(
            "wait with `raftctl health --wait`; if it does not end, check the network from node {leader} to it"
        ),
    })
}

/// Members that respond to the caller, but not to the leader.
fn unreachable_from_leader(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let leaders = health
        .members
        .iter()
        .filter(|view| Some(view.node) == health.leader);
    let failures = leaders.flat_map(|leader| leader.unreachable.iter());
    let answering = failures.filter(|failure| {
        let mut members = health.members.iter();
        members.any(|view| view.member_id == failure.member_id && !follows(view, health))
    });
    let finding = |failure: &UnreachableMember| HealthFinding {
        problem: HealthFindingKind::Disconnected,
        impact: HealthFindingImpact::Degraded,
        nodes: vec![failure.node],
        cause: format!(
            "The leader cannot reach node {} at {}: {}",
            failure.node, failure.peer_address, failure.message
        ),
        consequence: health.effect_on_writes(),
        next: "check the network, and the peer_address that `raftctl status -o yaml` shows for the node"
            .to_owned(),
    };
    answering.map(finding).collect()
}
