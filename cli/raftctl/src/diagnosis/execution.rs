//! Why committed operations are not executed.

use std::collections::BTreeMap;

use raftlog_proto::v1::ExecutorFailureKind;

use crate::{
    cluster_status::View,
    diagnosis::{finding::Finding, situation::Situation, words},
    executor_status::{ExecutorView, FailureView},
    text,
};

/// A replicator that is behind by more operations is too slow: this is the work of several seconds at full load.
const LAG_MAX: u64 = 100_000;

pub(crate) fn findings(situation: &Situation<'_>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = disconnected(situation).into_iter().collect();
    findings.extend(failing(situation));
    for view in &situation.members {
        let executor = view.executor.as_ref();
        findings.extend(executor.and_then(|executor| unusual(view.node, executor)));
        findings.extend(slow(view));
    }
    findings
}

fn disconnected(situation: &Situation<'_>) -> Option<Finding> {
    let views = || {
        situation
            .members
            .iter()
            .filter(|view| view.executed_index.is_none())
    };
    let nodes: Vec<u32> = views().map(|view| view.node).collect();
    let first = views().next()?;
    let place = if first.replicator_address.is_empty() {
        String::new()
    } else {
        let addresses = views().map(|view| view.replicator_address.clone());
        format!(" at {}", words::list(&addresses.collect::<Vec<_>>()))
    };
    Some(Finding {
        problem: "replicator-disconnected",
        cause: format!(
            "The {} of {}{place} {} not connected to {}",
            words::either(nodes.len(), "replicator", "replicators"),
            words::nodes(&nodes),
            words::either(nodes.len(), "is", "are"),
            words::either(nodes.len(), "its node", "their nodes"),
        ),
        nodes,
        consequence: "The node is not ready and executes nothing; it still votes and stores entries".to_owned(),
        next: "start `raft-replicator` again, at the address in --replicator of its node; its log shows any error"
            .to_owned(),
    })
}

/// Executors that fail, together if they fail at the same operation.
fn failing(situation: &Situation<'_>) -> Vec<Finding> {
    let mut groups: BTreeMap<(u64, bool), (Vec<u32>, &FailureView)> = BTreeMap::new();
    for view in &situation.members {
        let Some(executor) = &view.executor else { continue };
        if let Some(failure) = executor.failure.as_ref().filter(|_| !is_away(executor)) {
            let group = groups.entry((failure.index, executor.stopped));
            group.or_insert((Vec::new(), failure)).0.push(view.node);
        }
    }
    let groups = groups.into_iter();
    groups
        .map(|((index, is_stopped), (nodes, failure))| failure_finding(index, is_stopped, nodes, failure))
        .collect()
}

fn failure_finding(index: u64, is_stopped: bool, nodes: Vec<u32>, failure: &FailureView) -> Finding {
    let (at, consequence, look) = match index {
        0 => (
            String::new(),
            "No operation is executed there".to_owned(),
            String::new(),
        ),
        index => (
            format!(" at operation {index}"),
            format!("Operations from {index} on are committed and safe, but not executed there"),
            format!(", which `raftctl get {index}` shows"),
        ),
    };
    let verb = match (is_stopped, nodes.len()) {
        (true, 1) => "has stopped",
        (true, _) => "have stopped",
        (false, 1) => "fails",
        (false, _) => "fail",
    };
    Finding {
        problem: if is_stopped {
            "executor-stopped"
        } else {
            "executor-fails"
        },
        cause: format!(
            "The {} of {} {verb}{at} after {}: {}",
            words::either(nodes.len(), "executor", "executors"),
            words::nodes(&nodes),
            text::count(failure.attempts, "attempt"),
            failure.message
        ),
        consequence: format!("{consequence}; clients that wait for results keep waiting"),
        next: if is_stopped {
            format!(
                "correct the failure{look}, and restart `raft-replicator` of {}",
                words::nodes(&nodes)
            )
        } else {
            format!("correct the failure{look}; the executor tries again by itself")
        },
        nodes,
    }
}

/// Whether a state machine cannot be reached. A state machine that ends at an operation fails instead.
fn is_away(executor: &ExecutorView) -> bool {
    let has_no_connection = |failure: &FailureView| failure.kind == ExecutorFailureKind::Unreachable;
    executor.kind == "state-machine"
        && !executor.connected
        && executor.failure.as_ref().is_none_or(has_no_connection)
}

/// States of an executor that is not failing.
fn unusual(node: u32, executor: &ExecutorView) -> Option<Finding> {
    let finding = |problem, cause, consequence: &str, next: &str| Finding {
        problem,
        nodes: vec![node],
        cause,
        consequence: consequence.to_owned(),
        next: next.to_owned(),
    };
    if let Some(restore) = &executor.restore {
        let progress = format!("{} of {} bytes", restore.received_bytes, restore.total_bytes);
        return Some(finding(
            "restoring",
            format!(
                "The executor of node {node} restores a snapshot up to operation {}: {progress}",
                restore.index
            ),
            "It executes the operations after the snapshot once it is restored",
            "wait; `raftctl status` shows the progress",
        ));
    }
    if is_away(executor) {
        let error = executor
            .failure
            .as_ref()
            .map(|failure| format!(": {}", failure.message));
        return Some(finding(
            "executor-away",
            format!(
                "The state machine of node {node} is not connected to its replicator{}",
                error.unwrap_or_default()
            ),
            "Operations are committed, and wait to be executed",
            "start the state machine; `raftctl status` shows when it executes",
        ));
    }
    (executor.skipped_operations > 0).then(|| {
        finding(
            "skipped",
            format!(
                "The replicator of node {node} has skipped {} since it started",
                text::count(executor.skipped_operations, "operation")
            ),
            "They count as executed, and had no effect there",
            "read dead-letters.jsonl in the replicator's data directory; `raftctl explain INDEX --dead-letters DIRECTORY` looks for an operation",
        )
    })
}

/// A replicator that executes without failures, but too slowly.
fn slow(view: &View) -> Option<Finding> {
    let executor = view.executor.as_ref();
    let waits = executor.is_some_and(|executor| {
        let is_elsewhere = executor.on_leader && view.role != "leader";
        executor.failure.is_some() || executor.restore.is_some() || is_elsewhere
    });
    let behind = view.commit_index.saturating_sub(view.executed_index?);
    if waits || behind <= LAG_MAX {
        return None;
    }
    Some(Finding {
        problem: "execution-lags",
        nodes: vec![view.node],
        cause: format!(
            "The executor of node {} is slower than the writes: {behind} operations wait",
            view.node
        ),
        consequence: "Results come late, and the log grows until it is full".to_owned(),
        next: "make the executor faster, or submit less; `raftctl status` shows whether it catches up"
            .to_owned(),
    })
}
