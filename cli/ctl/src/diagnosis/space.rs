//! Full disks and logs, which keep writes waiting.

use crate::{
    cluster_status::View,
    diagnosis::{
        finding::{Finding, Impact},
        situation::{Situation, Writes},
        words,
    },
};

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

fn disk_full(situation: &Situation<'_>, nodes: Vec<u32>) -> Finding {
    let verb = words::either(nodes.len(), "The disk of {} is full", "The disks of {} are full");
    Finding {
        problem: "disk-full",
        impact: impact(situation, Writes::NoRoom),
        cause: verb.replace("{}", &words::nodes(&nodes)),
        nodes,
        consequence: without_room(situation, "DISK_FULL"),
        next: "free space on the volume with the node's data, which `df -h DIRECTORY` shows; the node continues by itself"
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
    let why = failure.map_or_else(
        || "its replicator does not execute".to_owned(),
        |failure| format!("its snapshots fail: {}", failure.message),
    );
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
