//! Why there is no cluster, or no leader.

use raftlog_proto::v1::NodeStatus;

use super::{Advice, Finding, Impact, Problem};
use crate::{
    member::{self, reasons_except},
    observation::Silence,
    situation::{Situation, Writes},
    words,
};

/// A finding quotes at most this many failed connections, so that it stays short.
const QUOTED_FAILURES_MAX: usize = 3;

pub(super) fn findings(situation: &Situation<'_>, advice: Advice) -> Vec<Finding> {
    if !situation.has_members() {
        let finding = if situation.unformed.is_empty() {
            no_answer(situation, advice)
        } else {
            not_formed(situation, advice)
        };
        return vec![finding];
    }
    let without_leader = match situation.writes() {
        Writes::NoLeader => Some(no_leader(situation, advice)),
        Writes::NoMajority => Some(no_majority(situation, advice)),
        Writes::Continue | Writes::Unknown | Writes::NoSpace(_) | Writes::Stalled => None,
    };
    different_clusters(situation)
        .into_iter()
        .chain(without_leader)
        .collect()
}

fn no_answer(situation: &Situation<'_>, advice: Advice) -> Finding {
    let mut errors: Vec<&str> = Vec::new();
    for node in situation.nodes {
        let error = node.error();
        if !errors.contains(&error) {
            errors.push(error);
        }
    }
    let endpoints: Vec<&str> = situation
        .nodes
        .iter()
        .map(|node| node.endpoint.as_str())
        .collect();
    if situation
        .nodes
        .iter()
        .any(|node| node.silence() == Some(Silence::Untrusted))
    {
        return Finding {
            problem: Problem::Tls,
            impact: Impact::Unavailable,
            nodes: Vec::new(),
            cause: format!(
                "No connection to {} is accepted: {}",
                endpoints.join(", "),
                errors.join(", ")
            ),
            consequence: "A server runs there, but nothing is known about its cluster".to_owned(),
            next:
                "compare --cacert, --cert and --server-name with the TLS flags and certificates of the nodes, and check the token"
                    .to_owned(),
        };
    }
    Finding {
        problem: Problem::NoAnswer,
        impact: Impact::Unavailable,
        nodes: Vec::new(),
        cause: format!(
            "No node answers at {}: {}",
            endpoints.join(", "),
            errors.join(", ")
        ),
        consequence: "Either no node runs there, or the addresses are wrong; nothing else is known"
            .to_owned(),
        next: format!(
            "check --endpoints and that the nodes are running{}",
            (advice.without_answer)(&endpoints)
        ),
    }
}

fn not_formed(situation: &Situation<'_>, advice: Advice) -> Finding {
    let reasons = situation
        .unformed
        .iter()
        .map(|view| format!("node {} {}", view.node, reasons_except(view, &[])));
    let next = if has_operator(&situation.unformed, advice) {
        "`kubectl describe raft` shows whether the operator forms a new cluster, or has found the data of an earlier one lost"
    } else {
        "start all nodes, each with the others as --peer, and wait with `raftctl health --wait`"
    };
    Finding {
        problem: Problem::NotFormed,
        impact: Impact::Unavailable,
        nodes: numbers(&situation.unformed),
        cause: format!(
            "There is no cluster yet: {}",
            reasons.collect::<Vec<_>>().join("; ")
        ),
        consequence: "All requests are refused until the nodes have formed a cluster".to_owned(),
        next: next.to_owned(),
    }
}

fn different_clusters(situation: &Situation<'_>) -> Option<Finding> {
    if situation.clusters.len() < 2 {
        return None;
    }
    let answering = situation.nodes.iter().filter_map(|node| node.status.as_ref());
    let own = situation.clusters.first()?;
    let clusters: Vec<String> = situation.clusters.iter().map(|id| format!("{id:016x}")).collect();
    let others: Vec<&NodeStatus> = answering
        .filter(|view| view.cluster_id != 0 && view.cluster_id != *own)
        .collect();
    Some(Finding {
        problem: Problem::DifferentClusters,
        impact: Impact::Degraded,
        nodes: numbers(&others),
        cause: format!(
            "The addresses belong to different clusters: {}",
            clusters.join(", ")
        ),
        consequence: format!(
            "Requests may reach any of these clusters; the rest of this report is about cluster {own:016x}"
        ),
        next:
            "give the addresses of a single cluster with --endpoints, or choose it with `raftctl context use NAME`"
                .to_owned(),
    })
}

/// The members of a cluster answer, and none of them leads.
fn no_leader(situation: &Situation<'_>, advice: Advice) -> Finding {
    let working = situation.working_voters();
    let majority = situation.majority();
    let is_isolated = |view: &NodeStatus| situation.voters.saturating_sub(view.unreachable.len()) < majority;
    if working < majority {
        no_majority(situation, advice)
    } else if !situation.has_majority_without(|view| view.disk_stalled) {
        let stalled: Vec<&NodeStatus> = situation.voters_here().filter(|view| view.disk_stalled).collect();
        Finding {
            problem: Problem::NoLeaderDisksStalled,
            impact: Impact::Unavailable,
            nodes: numbers(&stalled),
            cause: format!(
                "There is no leader, because the disks of {} complete nothing",
                words::nodes(&numbers(&stalled))
            ),
            consequence: "A node with a stalled disk starts no election, so all writes wait".to_owned(),
            next:
                "look for errors of these disks with `dmesg` on their hosts; the nodes continue by themselves"
                    .to_owned(),
        }
    } else if !situation.has_majority_without(is_isolated) {
        let isolated: Vec<&NodeStatus> = situation.voters_here().filter(|view| is_isolated(view)).collect();
        no_connection(situation, &isolated)
    } else if let Some(leader) = situation.silent_leader {
        Finding {
            problem: Problem::LeaderSilent,
            impact: Impact::Unavailable,
            nodes: vec![leader],
            cause: format!("No leader answers: node {leader}, which was elected in term {}, is silent", situation.term),
            consequence: "Unless only this host is cut off from it, writes wait until the others have elected a new leader".to_owned(),
            next: "wait with `raftctl health --wait --available`; if it does not end, check the network from here to that node".to_owned(),
        }
    } else if situation.nodes.iter().any(|node| node.hidden.is_some()) {
        Finding {
            problem: Problem::NoLeaderKnown,
            impact: Impact::Unavailable,
            nodes: numbers(&situation.members),
            cause: format!(
                "No leader is known to {}, and the other members cannot be reached from here",
                words::nodes(&numbers(&situation.members))
            ),
            consequence: "Writes through this address wait, although the others may have a leader".to_owned(),
            next: "wait with `raftctl health --wait`; if it does not end, run `raftctl explain` where it reaches all members"
                .to_owned(),
        }
    } else {
        Finding {
            problem: Problem::Election,
            impact: Impact::Unavailable,
            nodes: Vec::new(),
            cause: format!(
                "There is no leader in term {}: {working} of {} voters answer, and an election is under way",
                situation.term, situation.voters
            ),
            consequence: "Writes wait until a leader is elected, normally for less than a few seconds"
                .to_owned(),
            next: "wait with `raftctl health --wait`; if it does not end, compare the logs of the nodes"
                .to_owned(),
        }
    }
}

fn no_majority(situation: &Situation<'_>, advice: Advice) -> Finding {
    let working = situation.working_voters();
    let majority = situation.majority();
    let missing = majority - working;
    let recovery = if has_operator(&situation.members, advice) {
        "follow 'Lost majority' in docs/operating/recovery.md, which the operator never does by itself"
    } else {
        "`raft-node recover --data-dir DIRECTORY --as-single-voter --dry-run` shows what a remaining node holds"
    };
    let (consequence, next) = match situation.lost_majority() {
        Some(lost) => (
            format!(
                "No leader can be elected without the data of {}, and committed operations that no other member has received are lost with them",
                words::nodes(&lost)
            ),
            format!("keep the data of the remaining members, and bring the lost disks back; if that is impossible, {recovery}"),
        ),
        None => (
            "All writes wait or are refused; the latest operations may be only on the disks of the missing nodes".to_owned(),
            format!("start {missing} or more of the missing nodes; only if their disks are permanently lost, {recovery}"),
        ),
    };
    Finding {
        problem: Problem::NoMajority,
        impact: Impact::Unavailable,
        nodes: Vec::new(),
        cause: format!(
            "{}, because only {working} of {} voters {}, and a majority needs {majority}",
            if situation.leader.is_some() {
                "The leader cannot commit"
            } else {
                "There is no leader"
            },
            situation.voters,
            words::either(working, "answers", "answer"),
        ),
        consequence,
        next,
    }
}

fn has_operator(views: &[&NodeStatus], advice: Advice) -> bool {
    views
        .iter()
        .any(|view| (advice.of_the_operator)(&view.client_address).is_some())
}

fn no_connection(situation: &Situation<'_>, isolated: &[&NodeStatus]) -> Finding {
    let failures = isolated.iter().copied().flat_map(member::failed_connections);
    let failures: Vec<String> = failures.take(QUOTED_FAILURES_MAX).collect();
    Finding {
        problem: Problem::NoLeaderDisconnected,
        impact: Impact::Unavailable,
        nodes: numbers(isolated),
        cause: format!(
            "There is no leader, because the nodes cannot reach each other: {}",
            failures.join(", ")
        ),
        consequence: format!(
            "No node gets the votes of {} of {} voters, so all writes wait",
            situation.majority(),
            situation.voters
        ),
        next: "check the network between the nodes, and the addresses that `raftctl status -o yaml` shows as peer_address"
            .to_owned(),
    }
}

fn numbers(views: &[&NodeStatus]) -> Vec<u32> {
    views.iter().map(|view| view.node).collect()
}
