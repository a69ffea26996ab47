//! Full disks and logs, which keep writes waiting.

use raftlog_proto::v1::NodeStatus;

use super::{Finding, Impact, Problem};
use crate::{
    situation::{Situation, Writes},
    words,
};

/// Problems that a full disk causes on its node, and whose advice would be wrong there.
const CAUSED_BY_FULL_DISKS: [Problem; 3] = [
    Problem::NoLeaderDisksStalled,
    Problem::DiskStalled,
    Problem::ExecutionStalled,
];

/// Moves the finding about full disks to the front, and removes the findings that it explains.
pub(super) fn put_full_disks_first(findings: &mut Vec<Finding>) {
    findings.sort_by_key(|finding| finding.problem != Problem::DiskFull);
    let Some(first) = findings
        .first()
        .filter(|first| first.problem == Problem::DiskFull)
    else {
        return;
    };
    let full = first.nodes.clone();
    findings.retain(|finding| {
        !CAUSED_BY_FULL_DISKS.contains(&finding.problem)
            || !finding.nodes.iter().all(|node| full.contains(node))
    });
}

pub(super) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let full = situation.nodes_with(|view| view.disk_full);
    let stalled = situation.nodes_with(|view| view.disk_stalled);
    let mut findings = Vec::new();
    if !full.is_empty() {
        findings.push(disk_full(situation, full));
    }
    if !stalled.is_empty() && situation.leader.is_some() {
        findings.push(disk_stalled(situation, stalled));
    }
    findings.extend(
        situation
            .members
            .iter()
            .filter_map(|view| log_growth(situation, view)),
    );
    if is_refused(situation)
        && !findings
            .iter()
            .any(|finding| finding.impact == Impact::Unavailable)
    {
        findings.push(no_space());
    }
    findings
}

/// Whether the leader refuses submissions for lack of space.
fn is_refused(situation: &Situation<'_>) -> bool {
    matches!(situation.writes(), Writes::NoSpace(_))
}

fn impact(stops_writes: bool) -> Impact {
    if stops_writes {
        Impact::Unavailable
    } else {
        Impact::Degraded
    }
}

/// The consequence of a full disk or log, which the leader refuses with `reason`.
fn without_space(situation: &Situation<'_>, reason: &str) -> String {
    match situation.writes() {
        Writes::NoSpace(_) => {
            format!("Submissions are refused with {reason} until the leader and a majority have room")
        }
        Writes::Continue => "The other voters have room, so writes continue without it".to_owned(),
        _ => "A node without room stores no new entries".to_owned(),
    }
}

/// The members without space cannot be reached from here.
fn no_space() -> Finding {
    Finding {
        problem: Problem::NoRoom,
        impact: Impact::Unavailable,
        nodes: Vec::new(),
        cause: "The leader reports that the disks or logs of too many members are full".to_owned(),
        consequence: "Submissions are refused with DISK_FULL or BACKPRESSURE".to_owned(),
        next: "run `raftctl explain` where it reaches all members".to_owned(),
    }
}

fn disk_full(situation: &Situation<'_>, nodes: Vec<u32>) -> Finding {
    let verb = words::either(nodes.len(), "The disk of {} is full", "The disks of {} are full");
    let (impact, consequence) = if situation.leader.is_none() && situation.majority_needs_disk_space() {
        (
            Impact::Unavailable,
            "No majority of the voters has free space, so writes are refused. Until a majority can store a vote and an entry, there is \
             no leader, and linearizable reads wait"
                .to_owned(),
        )
    } else {
        (
            impact(is_refused(situation)),
            without_space(situation, "DISK_FULL"),
        )
    };
    Finding {
        problem: Problem::DiskFull,
        impact,
        cause: verb.replace("{}", &words::nodes(&nodes)),
        nodes,
        consequence,
        next: "free space on the volumes with the data of the node and its replicator, which `df -h DIRECTORY` shows, or enlarge them; \
               the node continues by itself"
            .to_owned(),
    }
}

fn disk_stalled(situation: &Situation<'_>, nodes: Vec<u32>) -> Finding {
    let disks = words::either(
        nodes.len(),
        "The disk of {} completes",
        "The disks of {} complete",
    );
    Finding {
        problem: Problem::DiskStalled,
        impact: impact(situation.writes() == Writes::Stalled),
        cause: format!("{} nothing", disks.replace("{}", &words::nodes(&nodes))),
        nodes,
        consequence: if situation.writes() == Writes::Stalled {
            "No majority can store entries, so all writes wait"
        } else {
            "Entries do not get to that disk; if a majority stalls, all writes wait"
        }
        .to_owned(),
        next: "look for errors of the disk with `dmesg` on its host; the node continues by itself".to_owned(),
    }
}

/// A full log, or a log that grows because there are no snapshots.
fn log_growth(situation: &Situation<'_>, view: &NodeStatus) -> Option<Finding> {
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
            Problem::LogFull,
            format!(
                "Node {} takes no new entries: its log is full, as {why}",
                view.node
            ),
        )
    } else {
        (
            Problem::SnapshotsFail,
            format!("Node {} cannot shorten its log, as {why}", view.node),
        )
    };
    let (impact, consequence) = if view.log_full {
        (
            impact(is_refused(situation)),
            without_space(situation, "BACKPRESSURE"),
        )
    } else {
        (
            Impact::Degraded,
            "Its log grows until it is full; then it takes no new entries".to_owned(),
        )
    };
    let next = if failure.is_some() {
        "remove that reason; the node tries again by itself, and `raftctl status` shows the result"
    } else {
        "start or repair that replicator and its executor, which `raftctl status` shows; the node then continues by itself"
    };
    Some(Finding {
        problem,
        impact,
        nodes: vec![view.node],
        cause,
        consequence,
        next: next.to_owned(),
    })
}
