//! Why there is no cluster, or no leader.

use raftlog_proto::v1::NodeStatus;

use super::{DeploymentAdvice, HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::{ClusterHealth, WriteAvailability},
    member::{self, reasons_except},
    observation::UnreachableReason,
    words,
};

/// A finding quotes at most this many failed connections, so that it stays short.
const QUOTED_FAILURES_MAX: usize = 3;

pub(super) fn findings(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> Vec<HealthFinding> {
    if !health.has_members() {
        let finding = if health.unformed.is_empty() {
            no_response(health, advice)
        } else {
            not_formed(health, advice)
        };
        return vec![finding];
    }
    let without_leader = match health.writes() {
        WriteAvailability::NoLeader => Some(no_leader(health, advice)),
        WriteAvailability::NoMajority => Some(no_majority(health, advice)),
        WriteAvailability::Available
        | WriteAvailability::Unknown
        | WriteAvailability::NoSpace(_)
        | WriteAvailability::Stalled => None,
    };
    different_clusters(health)
        .into_iter()
        .chain(without_leader)
        .collect()
}

fn no_response(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> HealthFinding {
    let mut errors: Vec<&str> = Vec::new();
    for node in health.nodes {
        let error = node.error();
        if !errors.contains(&error) {
            errors.push(error);
        }
    }
    let endpoints: Vec<&str> = health.nodes.iter().map(|node| node.endpoint.as_str()).collect();
    if health
        .nodes
        .iter()
        .any(|node| node.unreachable_reason() == Some(UnreachableReason::Untrusted))
    {
        return HealthFinding {
            problem: HealthFindingKind::Tls,
            impact: HealthFindingImpact::Unavailable,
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
    HealthFinding {
        problem: HealthFindingKind::NoAnswer,
        impact: HealthFindingImpact::Unavailable,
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
            (advice.when_unreachable)(health.nodes)
        ),
    }
}

fn not_formed(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> HealthFinding {
    let reasons = health
        .unformed
        .iter()
        .map(|view| format!("node {} {}", view.node, reasons_except(view, &[])));
    let next = if has_operator(&health.unformed, advice) {
        "`kubectl describe raft` shows whether the operator forms a new cluster, or has found the data of an earlier one lost"
    } else {
        "start all nodes, each with the others as --peer, and wait with `raftctl health --wait`"
    };
    HealthFinding {
        problem: HealthFindingKind::NotFormed,
        impact: HealthFindingImpact::Unavailable,
        nodes: numbers(&health.unformed),
        cause: format!(
            "There is no cluster yet: {}",
            reasons.collect::<Vec<_>>().join("; ")
        ),
        consequence: "All requests are refused until the nodes have formed a cluster".to_owned(),
        next: next.to_owned(),
    }
}

fn different_clusters(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    if health.clusters.len() < 2 {
        return None;
    }
    let answering = health.nodes.iter().filter_map(|node| node.status.as_ref());
    let own = health.clusters.first()?;
    let clusters: Vec<String> = health.clusters.iter().map(|id| format!("{id:016x}")).collect();
    let others: Vec<&NodeStatus> = answering
        .filter(|view| view.cluster_id != 0 && view.cluster_id != *own)
        .collect();
    Some(HealthFinding {
        problem: HealthFindingKind::DifferentClusters,
        impact: HealthFindingImpact::Degraded,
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

/// The members of a cluster respond, and none of them leads.
fn no_leader(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> HealthFinding {
    let working = health.working_voters();
    let majority = health.majority();
    let is_isolated = |view: &NodeStatus| health.voters.saturating_sub(view.unreachable.len()) < majority;
    if working < majority {
        no_majority(health, advice)
    } else if !health.has_majority_without(|view| view.disk_stalled) {
        let stalled: Vec<&NodeStatus> = health
            .reachable_voters()
            .filter(|view| view.disk_stalled)
            .collect();
        HealthFinding {
            problem: HealthFindingKind::NoLeaderDisksStalled,
            impact: HealthFindingImpact::Unavailable,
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
    } else if !health.has_majority_without(is_isolated) {
        let isolated: Vec<&NodeStatus> = health
            .reachable_voters()
            .filter(|view| is_isolated(view))
            .collect();
        no_connection(health, &isolated)
    } else if let Some(leader) = health.unreachable_leader {
        HealthFinding {
            problem: HealthFindingKind::LeaderSilent,
            impact: HealthFindingImpact::Unavailable,
            nodes: vec![leader],
            cause: format!("No leader answers: node {leader}, which was elected in term {}, is silent", health.term),
            consequence: "Unless only this host is cut off from it, writes wait until the others have elected a new leader".to_owned(),
            next: "wait with `raftctl health --wait --available`; if it does not end, check the network from here to that node".to_owned(),
        }
    } else if health.nodes.iter().any(|node| node.liveness_evidence.is_some()) {
        HealthFinding {
            problem: HealthFindingKind::NoLeaderKnown,
            impact: HealthFindingImpact::Unavailable,
            nodes: numbers(&health.members),
            cause: format!(
                "No leader is known to {}, and the other members cannot be reached from here",
                words::nodes(&numbers(&health.members))
            ),
            consequence: "Writes through this address wait, although the others may have a leader".to_owned(),
            next: "wait with `raftctl health --wait`; if it does not end, run `raftctl explain` where it reaches all members"
                .to_owned(),
        }
    } else {
        HealthFinding {
            problem: HealthFindingKind::Election,
            impact: HealthFindingImpact::Unavailable,
            nodes: Vec::new(),
            cause: format!(
                "There is no leader in term {}: {working} of {} voters answer, and an election is under way",
                health.term, health.voters
            ),
            consequence: "Writes wait until a leader is elected, normally for less than a few seconds"
                .to_owned(),
            next: "wait with `raftctl health --wait`; if it does not end, compare the logs of the nodes"
                .to_owned(),
        }
    }
}

fn no_majority(health: &ClusterHealth<'_>, advice: DeploymentAdvice) -> HealthFinding {
    let working = health.working_voters();
    let majority = health.majority();
    let missing = majority - working;
    let recovery = if has_operator(&health.members, advice) {
        "follow 'Lost majority' in docs/operating/recovery.md, which the operator never does by itself"
    } else {
        "`raft-node recover --data-dir DIRECTORY --as-single-voter --dry-run` shows what a remaining node holds"
    };
    let (consequence, next) = match health.lost_majority() {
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
    HealthFinding {
        problem: HealthFindingKind::NoMajority,
        impact: HealthFindingImpact::Unavailable,
        nodes: Vec::new(),
        cause: format!(
            "{}, because only {working} of {} voters {}, and a majority needs {majority}",
            if health.leader.is_some() {
                "The leader cannot commit"
            } else {
                "There is no leader"
            },
            health.voters,
            words::pluralize(working, "answers", "answer"),
        ),
        consequence,
        next,
    }
}

fn has_operator(views: &[&NodeStatus], advice: DeploymentAdvice) -> bool {
    views
        .iter()
        .any(|view| (advice.when_operator_managed)(&view.client_address).is_some())
}

fn no_connection(health: &ClusterHealth<'_>, isolated: &[&NodeStatus]) -> HealthFinding {
    let failures = isolated.iter().copied().flat_map(member::failed_connections);
    let failures: Vec<String> = failures.take(QUOTED_FAILURES_MAX).collect();
    HealthFinding {
        problem: HealthFindingKind::NoLeaderDisconnected,
        impact: HealthFindingImpact::Unavailable,
        nodes: numbers(isolated),
        cause: format!(
            "There is no leader, because the nodes cannot reach each other: {}",
            failures.join(", ")
        ),
        consequence: format!(
            "No node gets the votes of {} of {} voters, so all writes wait",
            health.majority(),
            health.voters
        ),
        next: "check the network between the nodes, and the addresses that `raftctl status -o yaml` shows as peer_address"
            .to_owned(),
    }
}

fn numbers(views: &[&NodeStatus]) -> Vec<u32> {
    views.iter().map(|view| view.node).collect()
}
