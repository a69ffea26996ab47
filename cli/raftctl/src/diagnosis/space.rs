//! Full disks and logs, which keep writes waiting.

use crate::{
    cluster_status::View,
    diagnosis::{finding::Finding, situation::Situation, words},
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
        findings.push(disk_stalled(stalled));
    }
    findings.extend(
        situation
            .members
            .iter()
            .filter_map(|view| log_growth(situation, view)),
    );
    findings
}

/// Whether writes are refused. A voter with a full disk or log takes no new entries.
fn is_refused(situation: &Situation<'_>) -> bool {
    let voters = situation.members.iter().filter(|view| view.role != "learner");
    let lacking = voters.filter(|view| view.disk_full || view.log_full);
    situation.working_voters().saturating_sub(lacking.count()) < situation.majority()
}

fn disk_full(situation: &Situation<'_>, nodes: Vec<u32>) -> Finding {
    let verb = words::either(nodes.len(), "The disk of {} is full", "The disks of {} are full");
    Finding {
        problem: "disk-full",
        cause: verb.replace("{}", &words::nodes(&nodes)),
        nodes,
        consequence: if is_refused(situation) {
            "No majority has room, so submissions are refused with DISK_FULL and nothing is appended".to_owned()
        } else {
            "The other voters have room, so writes continue without it".to_owned()
        },
        next: "free space on the volume with the node's data, which `df -h DIRECTORY` shows; the node continues by itself"
            .to_owned(),
    }
}

fn disk_stalled(nodes: Vec<u32>) -> Finding {
    let disks = words::either(
        nodes.len(),
        "The disk of {} completes",
        "The disks of {} complete",
    );
    Finding {
        problem: "disk-stalled",
        cause: format!("{} nothing", disks.replace("{}", &words::nodes(&nodes))),
        nodes,
        consequence: "Entries do not get to that disk; if a majority stalls, all writes wait".to_owned(),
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
            format!("The log of node {} is full, as {why}", view.node),
        )
    } else {
        (
            "snapshots-fail",
            format!("Node {} cannot shorten its log, as {why}", view.node),
        )
    };
    let consequence = match (view.log_full, is_refused(situation)) {
        (true, true) => {
            "No majority has room, so submissions are refused with BACKPRESSURE and nothing is appended"
        }
        (true, false) => "The other voters have room, so writes continue without it",
        (false, _) => "Its log grows until it is full; then it takes no new entries",
    };
    Some(Finding {
        problem,
        nodes: vec![view.node],
        cause,
        consequence: consequence.to_owned(),
        next: "remove that reason; the node tries again by itself, and `raftctl status` shows the result"
            .to_owned(),
    })
}
