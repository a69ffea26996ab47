//! Why members do not answer, or are not ready.

use raftlog_proto::v1::{NodeStatus, NotReadyKind, UnreachableMember};

use super::{Advice, Finding, Impact, Problem};
use crate::{
    history,
    member::{self, has_old_replicator, hears_leader, reasons_except},
    observation::{Observation, Silence},
    situation::Situation,
    words,
};

pub(super) fn findings(situation: &Situation<'_>, advice: Advice) -> Vec<Finding> {
    let mut findings = silent(situation);
    findings.extend(
        situation
            .members
            .iter()
            .filter_map(|view| not_ready(view, advice)),
    );
    findings.extend(
        situation
            .unformed
            .iter()
            .map(|view| not_added(view, situation, advice)),
    );
    findings.extend(deposed(situation));
    findings.extend(out_of_reach(situation));
    findings
}

/// The kinds of silence that get a finding each, in the order of the report.
const SILENCES: [Silence; 5] = [
    Silence::Refused,
    Silence::TimedOut,
    Silence::OtherNode,
    Silence::Pod,
    Silence::Failed,
];

fn silence(node: &Observation) -> Option<Silence> {
    match node.silence()? {
        // While other nodes accept the same credentials, the message of the error is the best advice.
        Silence::Untrusted => Some(Silence::Failed),
        kind => Some(kind),
    }
}

fn problem(kind: Silence) -> Problem {
    match kind {
        Silence::Refused => Problem::NotRunning,
        Silence::TimedOut => Problem::NotResponding,
        Silence::OtherNode => Problem::WrongAddress,
        Silence::Pod | Silence::Untrusted | Silence::Failed => Problem::Unreachable,
    }
}

fn silent(situation: &Situation<'_>) -> Vec<Finding> {
    // The leader hears from members that cannot be reached from here, for example through a port-forward.
    let silent = situation.nodes.iter().filter(|node| {
        node.status.is_none()
            && node.hidden.is_none()
            && (silence(node) == Some(Silence::OtherNode) || !situation.answers_leader(node))
    });
    let is_explained = |node: &&Observation| {
        node.unreachable_node
            .is_some_and(|node| situation.has_lost_data(node))
    };
    let silent: Vec<&Observation> = silent.filter(|node| !is_explained(node)).collect();
    let all_voters_answer = situation.working_voters() >= situation.voters;
    let of_kind = |kind| {
        let nodes: Vec<&Observation> = silent
            .iter()
            .copied()
            .filter(|node| silence(node) == Some(kind))
            .collect();
        (!nodes.is_empty()).then(|| describe(kind, &nodes, situation, all_voters_answer))
    };
    SILENCES.into_iter().filter_map(of_kind).collect()
}

fn describe(
    kind: Silence,
    nodes: &[&Observation],
    situation: &Situation<'_>,
    all_voters_answer: bool,
) -> Finding {
    let numbers: Vec<u32> = nodes.iter().filter_map(|node| node.unreachable_node).collect();
    let names: Vec<String> = nodes.iter().map(|node| name(node)).collect();
    let names = words::sentence(&words::list(&names));
    let error = nodes.first().map_or("no answer", |node| node.error());
    let is_are = words::either(nodes.len(), "is", "are");
    let (cause, next) = match kind {
        Silence::Refused => (
            format!("{names} {is_are} not running: nothing listens there"),
            if situation.working_voters() < situation.majority() {
                "start it again with its data: without a majority, no member can be replaced"
            } else {
                "start it again; a node that lost its disk is replaced with `raftctl member replace NODE`"
            },
        ),
        Silence::TimedOut => (
            format!(
                "{names} {} not respond: the process is paused or overloaded, or the network drops its packets ({error})",
                words::either(nodes.len(), "does", "do")
            ),
            "run `ps -C raft-node -o pid,stat,args` on its host: a process with state T is paused, and `kill -CONT PID` continues it",
        ),
        Silence::OtherNode => (
            format!("{names} cannot be found at the address that it advertises: another node answers there"),
            "correct --advertise of the node, and compare the addresses in `raftctl member list`",
        ),
        Silence::Pod => (
            format!("{names} cannot be reached: the pod is missing, does not run, or is cut off"),
            "`kubectl describe raft` shows the reason that the operator sees, and `kubectl describe pod` the events of the pod",
        ),
        Silence::Untrusted | Silence::Failed if !numbers.is_empty() => (
            format!("{names} cannot be reached: {error}"),
            "check that its host or pod runs, and the network to it",
        ),
        Silence::Untrusted | Silence::Failed => (
            format!("{names} cannot be used: {error}"),
            "check the address in --endpoints, and that a node listens there: `raftctl status`",
        ),
    };
    // An address with a node number belongs to a member, such as a learner.
    if all_voters_answer && numbers.is_empty() {
        return Finding {
            problem: Problem::WrongEndpoint,
            impact: Impact::Degraded,
            nodes: numbers,
            cause,
            consequence: format!(
                "All {} voters answer elsewhere, so the cluster lacks nothing",
                situation.voters
            ),
            next:
                "remove the address from --endpoints, or correct it; `raftctl member list` shows the members"
                    .to_owned(),
        };
    }
    Finding {
        problem: problem(kind),
        impact: Impact::Degraded,
        nodes: numbers,
        cause,
        consequence: situation.effect_on_writes(),
        next: next.to_owned(),
    }
}

fn name(node: &Observation) -> String {
    match node.unreachable_node {
        Some(number) => format!("node {number} at {}", node.endpoint),
        None => format!("the node at {}", node.endpoint),
    }
}

/// The reasons that no other rule explains.
fn not_ready(view: &NodeStatus, advice: Advice) -> Option<Finding> {
    let others = reasons_except(
        view,
        &[NotReadyKind::NoLeader, NotReadyKind::ReplicatorDisconnected],
    );
    let was_removed = member::is_removed(view);
    let waits_for_history = !was_removed && (history::is_copying(view) || history::is_lacking(view));
    if others.is_empty() || has_old_replicator(view) || waits_for_history {
        return None;
    }
    let next = if was_removed {
        (advice.of_the_operator)(&view.client_address).unwrap_or_else(|| {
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
    Some(Finding {
        problem: if was_removed {
            Problem::Removed
        } else {
            Problem::NotReady
        },
        impact: Impact::Degraded,
        nodes: vec![view.node],
        cause: format!("Node {} is not ready: {others}", view.node),
        consequence: "Until then, clients and load balancers should use the other nodes".to_owned(),
        next,
    })
}

fn follows(view: &NodeStatus, situation: &Situation<'_>) -> bool {
    member::leader(view) == situation.leader && hears_leader(view)
}

/// A node without a cluster, while others have a cluster.
fn not_added(view: &NodeStatus, situation: &Situation<'_>, advice: Advice) -> Finding {
    if let Some(member) = situation.working_namesake(view) {
        return Finding {
            problem: Problem::DuplicateId,
            impact: Impact::Degraded,
            nodes: vec![view.node],
            cause: format!("A second process uses --id {}, which belongs to the member at {}", view.node, member.client_address),
            consequence: "That member works; the second process is not a member, and stores and executes nothing".to_owned(),
            next: "stop the second process, or start it with another --id and an empty data directory, and add it with `raftctl member add ADDRESS`"
                .to_owned(),
        };
    }
    if situation.has_lost_data(view.node) {
        return Finding {
            problem: Problem::DataLost,
            impact: Impact::Degraded,
            nodes: vec![view.node],
            cause: format!(
                "Node {} has started without its data, so it is no longer the member that the others know",
                view.node
            ),
            consequence: situation.effect_on_writes(),
            next: if situation.working_voters() < situation.majority() {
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
    Finding {
        problem: Problem::NotAdded,
        impact: Impact::Degraded,
        nodes: vec![view.node],
        cause: format!("Node {} is not a member of the cluster: it {reason}", view.node),
        consequence: "It stores and executes nothing".to_owned(),
        next: (advice.of_the_operator)(&view.client_address)
            .unwrap_or_else(|| format!("run `raftctl member add {}`", view.client_address)),
    }
}

/// A node that does not follow the latest leader yet. Nodes that hear from no leader at all are explained by that.
fn deposed(situation: &Situation<'_>) -> Option<Finding> {
    let leader = situation.leader?;
    let behind = situation.nodes_with(|view| !follows(view, situation) && !member::is_removed(view));
    if behind.is_empty() {
        return None;
    }
    let verb = words::either(behind.len(), "does", "do");
    Some(Finding {
        problem: Problem::WithoutLeader,
        impact: Impact::Degraded,
        cause: format!(
            "{} {verb} not hear from node {leader}, which leads term {}",
            words::sentence(&words::nodes(&behind)),
            situation.term
        ),
        nodes: behind,
        consequence: "Requests to it wait or are refused until it follows the leader".to_owned(),
        next: format!(
            "wait with `raftctl health --wait`; if it does not end, check the network from node {leader} to it"
        ),
    })
}

/// Members that answer here, but not the leader.
fn out_of_reach(situation: &Situation<'_>) -> Vec<Finding> {
    let leaders = situation
        .members
        .iter()
        .filter(|view| Some(view.node) == situation.leader);
    let failures = leaders.flat_map(|leader| leader.unreachable.iter());
    let answering = failures.filter(|failure| {
        let mut members = situation.members.iter();
        members.any(|view| view.member_id == failure.member_id && !follows(view, situation))
    });
    let finding = |failure: &UnreachableMember| Finding {
        problem: Problem::Disconnected,
        impact: Impact::Degraded,
        nodes: vec![failure.node],
        cause: format!(
            "The leader cannot reach node {} at {}: {}",
            failure.node, failure.peer_address, failure.message
        ),
        consequence: situation.effect_on_writes(),
        next: "check the network, and the peer_address that `raftctl status -o yaml` shows for the node"
            .to_owned(),
    };
    answering.map(finding).collect()
}
