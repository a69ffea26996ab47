//! Full disks and logs, which keep writes waiting, and disks that will be full.

use raftlog_proto::v1::NodeStatus;

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::{ClusterHealth, WriteAvailability},
    member, volume, words,
};

/// The three remedies for a disk that events fill.
const REMEDIES: &str = "grow the volumes, let old events expire with --expire PREFIX=AGE on the nodes, or cap the history with \
                        --retain-bytes on the replicators, which drops the oldest events even if no consumer has handled them";

/// Problems that a full disk causes on its node, and whose advice would be wrong there.
const CAUSED_BY_FULL_DISKS: [HealthFindingKind; 3] = [
    HealthFindingKind::NoLeaderDisksStalled,
    HealthFindingKind::DiskStalled,
    HealthFindingKind::ExecutionStalled,
];

/// Moves the finding about full disks to the front, and removes the findings that it explains.
pub(super) fn put_full_disks_first(findings: &mut Vec<HealthFinding>) {
    findings.sort_by_key(|finding| finding.problem != HealthFindingKind::DiskFull);
    let Some(first) = findings
        .first()
        .filter(|first| first.problem == HealthFindingKind::DiskFull)
    else {
        return;
    };
    let full = first.nodes.clone();
    findings.retain(|finding| {
        !CAUSED_BY_FULL_DISKS.contains(&finding.problem)
            || !finding.nodes.iter().all(|node| full.contains(node))
    });
}

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let full = health.nodes_with(|view| view.disk_full);
    let stalled = health.nodes_with(|view| view.disk_stalled);
    let mut findings = Vec::new();
    if !full.is_empty() {
        findings.push(disk_full(health, full));
    }
    findings.extend(disk_filling(health));
    if !stalled.is_empty() && health.leader.is_some() {
        findings.push(disk_stalled(health, stalled));
    }
    findings.extend(health.members.iter().filter_map(|view| log_growth(health, view)));
    if is_rejected(health)
        && !findings
            .iter()
            .any(|finding| finding.impact == HealthFindingImpact::Unavailable)
    {
        findings.push(no_space());
    }
    findings
}

/// Whether the leader rejects submissions for lack of space.
fn is_rejected(health: &ClusterHealth<'_>) -> bool {
    matches!(health.writes(), WriteAvailability::NoSpace(_))
}

fn impact(stops_writes: bool) -> HealthFindingImpact {
    if stops_writes {
        HealthFindingImpact::Unavailable
    } else {
        HealthFindingImpact::Degraded
    }
}

/// The consequence of a full disk or log, which the leader rejects with `reason`.
fn without_space(health: &ClusterHealth<'_>, reason: &str) -> String {
    match health.writes() {
        WriteAvailability::NoSpace(_) => {
            format!("Submissions are refused with {reason} until the leader and a majority have room")
        }
        WriteAvailability::Available => {
            "The other voters have room, so writes continue without it".to_owned()
        }
        _ => "A node without room stores no new entries".to_owned(),
    }
}

/// The members without space cannot be reached from here.
fn no_space() -> HealthFinding {
    HealthFinding {
        problem: HealthFindingKind::NoRoom,
        impact: HealthFindingImpact::Unavailable,
        nodes: Vec::new(),
        cause: "The leader reports that the disks or logs of too many members are full".to_owned(),
        consequence: "Submissions are refused with DISK_FULL or BACKPRESSURE".to_owned(),
        next: "run `raftctl explain` where it reaches all members".to_owned(),
    }
}

fn disk_full(health: &ClusterHealth<'_>, nodes: Vec<u32>) -> HealthFinding {
    let verb = words::pluralize(nodes.len(), "The disk of {} is full", "The disks of {} are full");
    let (impact, consequence) = if health.leader.is_none() && health.majority_needs_disk_space() {
        (
            HealthFindingImpact::Unavailable,
            "No majority of the voters has free space, so writes are refused. Until a majority can store a vote and an entry, there is \
             no leader, and linearizable reads wait"
                .to_owned(),
        )
    } else {
        (impact(is_rejected(health)), without_space(health, "DISK_FULL"))
    };
    HealthFinding {
        problem: HealthFindingKind::DiskFull,
        impact,
        cause: verb.replace("{}", &words::nodes(&nodes)),
        nodes,
        consequence,
        next: format!(
            "free space on the volumes of the node and its replicator, which `df -h DIRECTORY` shows, or {REMEDIES}; the node continues \
             by itself"
        ),
    }
}

/// It is a notice, because the cluster works, and the restarts that apply a remedy wait for a healthy cluster.
fn disk_filling(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let members = health.members.iter().filter(|status| !member::is_removed(status));
    let filling: Vec<_> = members
        .filter_map(|status| Some((*status, member::filling_volume(status)?)))
        .collect();
    let &(status, first) = filling.iter().min_by_key(|(_, volume)| volume::urgency(volume))?;
    let nodes: Vec<u32> = filling.iter().map(|(status, _)| status.node).collect();
    let owner = if status.volume.as_ref() == Some(first) {
        format!("node {}", status.node)
    } else {
        format!("the replicator of node {}", status.node)
    };
    let space = words::bytes(first.usable_bytes);
    let state = match first.seconds_left {
        Some(seconds) => format!(
            "will be full in about {} at the present rate, with {space} left",
            words::nearest_time(seconds.max(1).saturating_mul(words::MILLIS_PER_SECOND))
        ),
        None => format!("is nearly full, with {space} left"),
    };
    let others: Vec<u32> = nodes
        .iter()
        .copied()
        .filter(|node| *node != status.node)
        .collect();
    let others = match others.len() {
        0 => String::new(),
        1 => format!(", and that of {} is filling too", words::nodes(&others)),
        _ => format!(", and those of {} are filling too", words::nodes(&others)),
    };
    Some(HealthFinding {
        problem: HealthFindingKind::DiskFilling,
        impact: HealthFindingImpact::Notice,
        nodes,
        // `raftctl health` prints only the cause.
        cause: format!("The disk of {owner} {state}{others}: grow the volumes, expire old events, or cap the history"),
        consequence: "Once the disks of a majority are full, appends are refused with DISK_FULL until there is space again. Reads, \
                      consumers and expiry go on"
            .to_owned(),
        next: format!("{REMEDIES} (see docs/operating/disks.md)"),
    })
}

fn disk_stalled(health: &ClusterHealth<'_>, nodes: Vec<u32>) -> HealthFinding {
    let disks = words::pluralize(
        nodes.len(),
        "The disk of {} completes",
        "The disks of {} complete",
    );
    HealthFinding {
        problem: HealthFindingKind::DiskStalled,
        impact: impact(health.writes() == WriteAvailability::Stalled),
        cause: format!("{} nothing", disks.replace("{}", &words::nodes(&nodes))),
        nodes,
        consequence: if health.writes() == WriteAvailability::Stalled {
            "No majority can store entries, so all writes wait"
        } else {
            "Entries do not get to that disk; if a majority stalls, all writes wait"
        }
        .to_owned(),
        next: "look for errors of the disk with `dmesg` on its host; the node continues by itself".to_owned(),
    }
}

/// A full log, or a log that grows because there are no snapshots.
fn log_growth(health: &ClusterHealth<'_>, view: &NodeStatus) -> Option<HealthFinding> {
    let failure = view.snapshot_failure.as_ref();
    if !view.log_full && failure.is_none() {
        return None;
    }
    let why = match failure {
        Some(failure) => format!("its snapshots fail: {}", failure.message),
        None if view.disk_full => "its disk is full".to_owned(),
        None => "its replicator does not execute".to_owned(),
    };
    let (problem, cause) = if view.log_full {
        (
            HealthFindingKind::LogFull,
            format!(
                "Node {} takes no new entries: its log is full, as {why}",
                view.node
            ),
        )
    } else {
        (
            HealthFindingKind::SnapshotsFail,
            format!("Node {} cannot shorten its log, as {why}", view.node),
        )
    };
    let (impact, consequence) = if view.log_full {
        (impact(is_rejected(health)), without_space(health, "BACKPRESSURE"))
    } else {
        (
            HealthFindingImpact::Degraded,
            "Its log grows until it is full; then it takes no new entries".to_owned(),
        )
    };
    let next = if failure.is_some() {
        "remove that reason; the node tries again by itself, and `raftctl status` shows the result"
    } else {
        "start or repair that replicator and its executor, which `raftctl status` shows; the node then continues by itself"
    };
    Some(HealthFinding {
        problem,
        impact,
        nodes: vec![view.node],
        cause,
        consequence,
        next: next.to_owned(),
    })
}
