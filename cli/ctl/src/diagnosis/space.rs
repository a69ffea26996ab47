//! Full disks and logs, which keep writes waiting.

use crate::{
    cluster_status::View,
    diagnosis::{
        finding::{Finding, Impact},
        situation::{Situation, Writes},
        words,
    },
};

const DISK_FULL: &str = "disk-full";
/// Problems that a full disk causes on its node, and whose advice would be wrong there.
const CAUSED_BY_FULL_DISKS: [&str; 3] = ["no-leader-disks-stalled", "disk-stalled", "execution-stalled"];

/// Moves the finding about full disks to the front, and removes the findings that it explains.
pub(crate) fn put_full_disks_first(findings: &mut Vec<Finding>) {
    findings.sort_by_key(|finding| finding.problem != DISK_FULL);
    let Some(first) = findings.first().filter(|first| first.problem == DISK_FULL) else {
        return;
    };
    let full = first.nodes.clone();
    findings.retain(|finding| {
        !CAUSED_BY_FULL_DISKS.contains(&finding.problem)
            || !finding.nodes.iter().all(|node| full.contains(node))
    });
}

pub(crate) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let affected = |has_problem: fn(&View) -> bool| -> Vec<u32> {
        let views = situation.members.iter().filter(|view| has_problem(view));
        views.map(|view| view.node).collect()
    };
    let full = affected(|view| view.disk_full);
    let stalled = affected(|view| view.disk_stalled);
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
    if situation.writes() == Writes::NoRoom
        && !findings
            .iter()
            .any(|finding| finding.impact == Impact::Unavailable)
    {
        findings.push(no_room());
    }
    findings
}

/// The impact of a problem that is the cause if writes are in this state.
fn impact(situation: &Situation<'_>, caused: Writes) -> Impact {
    if situation.writes() == caused {
        Impact::Unavailable
    } else {
        Impact::Degraded
    }
}

/// The consequence of a full disk or log, which the leader refuses with `reason`.
fn without_room(situation: &Situation<'_>, reason: &str) -> String {
    match situation.writes() {
        Writes::NoRoom => {
            format!("Submissions are refused with {reason} until the leader and a majority have room")
        }
        Writes::Continue => "The other voters have room, so writes continue without it".to_owned(),
        _ => "A node without room stores no new entries".to_owned(),
    }
}

/// The members without room cannot be reached from here.
fn no_room() -> Finding {
    Finding {
        problem: "no-room",
        impact: Impact::Unavailable,
        nodes: Vec::new(),
        cause: "The leader reports that the disks or logs of too many members are full".to_owned(),
        consequence: "Submissions are refused with DISK_FULL or BACKPRESSURE".to_owned(),
        next: "run `raftctl explain` where it reaches all members".to_owned(),
    }
}

/// Whether there is no leader, and a majority of the voters answers, but only together with voters whose disks are full.
fn leaves_no_majority(situation: &Situation<'_>) -> bool {
    let (working, majority) = (situation.working_voters(), situation.majority());
    let full = situation.voters_here().filter(|view| view.disk_full).count();
    situation.writes() == Writes::NoLeader && working >= majority && working - full < majority
}

fn disk_full(situation: &Situation<'_>, nodes: Vec<u32>) -> Finding {
    let verb = words::either(nodes.len(), "The disk of {} is full", "The disks of {} are full");
    let (impact, consequence) = if leaves_no_majority(situation) {
        (
            Impact::Unavailable,
            "No majority of the voters has free space, so writes are refused. Until a majority can store a vote and an entry, there is \
             no leader, and linearizable reads wait"
                .to_owned(),
        )
    } else {
        (
            impact(situation, Writes::NoRoom),
            without_room(situation, "DISK_FULL"),
        )
    };
    Finding {
        problem: DISK_FULL,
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
        problem: "disk-stalled",
        impact: impact(situation, Writes::Stalled),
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
fn log_growth(situation: &Situation<'_>, view: &View) -> Option<Finding> {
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
            "log-full",
            format!(
                "Node {} takes no new entries: its log is full, as {why}",
                view.node
            ),
        )
    } else {
        (
            "snapshots-fail",
            format!("Node {} cannot shorten its log, as {why}", view.node),
        )
    };
    let (impact, consequence) = if view.log_full {
        (
            impact(situation, Writes::NoRoom),
            without_room(situation, "BACKPRESSURE"),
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
