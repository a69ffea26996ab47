//! Why committed operations are not executed.

use std::collections::{BTreeMap, BTreeSet};

use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::{ExecutorFailure, ExecutorFailureKind, ExecutorStatus, NodeStatus};

use super::{HealthFinding, HealthFindingImpact, HealthFindingKind};
use crate::{
    cluster_health::ClusterHealth,
    history,
    member::{self, ExecutorLag, waiting},
    words,
};

/// A replicator that is behind by more operations is too slow, whatever its node reports: this is the work of several seconds at full load.
const LAG_MAX: u64 = 100_000;

pub(super) fn findings(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let mut findings: Vec<HealthFinding> = disconnected(health).into_iter().collect();
    findings.extend(health.members.iter().copied().filter_map(other_version));
    findings.extend(differing(health));
    findings.extend(super::state::findings(health));
    findings.extend(failing(health));
    findings.extend(stalled(health));
    findings.extend(slow(health));
    for view in &health.members {
        let executor = member::executor(view);
        findings.extend(executor.and_then(|executor| unusual(view, executor)));
    }
    findings
}

fn disconnected(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let views = || {
        health.members.iter().filter(|view| {
            member::executed_index(view).is_none()
                && member::replicator_version_mismatch(view).is_none()
                && !history::is_copying(view)
        })
    };
    let nodes: Vec<u32> = views().map(|view| view.node).collect();
    let first = views().next()?;
    let at = if member::replicator_address(first).is_empty() {
        String::new()
    } else {
        let addresses = views().map(|view| member::replicator_address(view).to_owned());
        format!(" at {}", words::list(&addresses.collect::<Vec<_>>()))
    };
    Some(HealthFinding {
        problem: HealthFindingKind::ReplicatorDisconnected,
        impact: HealthFindingImpact::Degraded,
        cause: format!(
            "The {} of {}{at} {} not connected to {}",
            words::pluralize(nodes.len(), "replicator", "replicators"),
            words::nodes(&nodes),
            words::pluralize(nodes.len(), "is", "are"),
            words::pluralize(nodes.len(), "its node", "their nodes"),
        ),
        nodes,
        consequence: "The node is not ready and executes nothing; it still votes and stores entries".to_owned(),
        next: "start `raft-replicator` again, at the address in --replicator of its node; its log shows any error. If \
               `ps -C raft-replicator -o pid,stat,args` shows state T, it is paused, and `kill -CONT PID` continues it"
            .to_owned(),
    })
}

fn other_version(view: &NodeStatus) -> Option<HealthFinding> {
    let node = view.node;
    let mismatch = member::replicator_version_mismatch(view)?;
    Some(HealthFinding {
        problem: HealthFindingKind::ReplicatorVersionDiffers,
        impact: HealthFindingImpact::Degraded,
        nodes: vec![node],
        cause: format!("Node {node} does not work with its replicator, because {mismatch}"),
        consequence: "The node is not ready and executes nothing; it still votes and stores entries"
            .to_owned(),
        next: format!(
            "restart `raft-node` or `raft-replicator` of node {node} with the version of the other, and keep both data directories"
        ),
    })
}

/// Executors that fail, together if they fail at the same operation.
fn failing(health: &ClusterHealth<'_>) -> Vec<HealthFinding> {
    let mut groups: BTreeMap<(u64, bool), (Vec<u32>, &ExecutorFailure)> = BTreeMap::new();
    for view in &health.members {
        let Some(executor) = member::executor(view) else {
            continue;
        };
        if let Some(failure) = executor.failure.as_ref().filter(|_| !is_unreachable(executor)) {
            let group = groups.entry((failure.index, executor.stopped));
            group.or_insert((Vec::new(), failure)).0.push(view.node);
        }
    }
    let groups = groups.into_iter();
    groups
        .map(|((index, is_stopped), (nodes, failure))| failure_finding(index, is_stopped, nodes, failure))
        .collect()
}

fn failure_finding(
    index: u64,
    is_stopped: bool,
    nodes: Vec<u32>,
    failure: &ExecutorFailure,
) -> HealthFinding {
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
    HealthFinding {
        problem: if is_stopped {
            HealthFindingKind::ExecutorStopped
        } else {
            HealthFindingKind::ExecutorFails
        },
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "The {} of {} {verb}{at} after {}: {}",
            words::pluralize(nodes.len(), "executor", "executors"),
            words::nodes(&nodes),
            words::count(failure.attempts, "attempt"),
            failure.message
        ),
        consequence: format!("{consequence}; clients that wait for results keep waiting"),
        next: if is_stopped {
            format!(
                "correct the failure{look}, and run `raftctl executor resume` or restart `raft-replicator` of {}; `raftctl executor skip {index}` \
                 continues without the operation",
                words::nodes(&nodes)
            )
        } else {
            format!("correct the failure{look}; the executor tries again by itself")
        },
        nodes,
    }
}

/// Whether a state machine is unreachable. A state machine that exits at an operation counts as failing instead.
fn is_unreachable(executor: &ExecutorStatus) -> bool {
    let has_no_connection = |failure: &ExecutorFailure| failure.kind() == ExecutorFailureKind::Unreachable;
    executor.is_state_machine()
        && !executor.connected
        && executor.failure.as_ref().is_none_or(has_no_connection)
}

/// States of an executor that is not failing.
fn unusual(view: &NodeStatus, executor: &ExecutorStatus) -> Option<HealthFinding> {
    let node = view.node;
    let finding = |problem, impact, cause, consequence: &str, next: &str| HealthFinding {
        problem,
        impact,
        nodes: vec![node],
        cause,
        consequence: consequence.to_owned(),
        next: next.to_owned(),
    };
    if let Some(restore) = &executor.restore {
        let progress = format!("{} of {} bytes", restore.received_bytes, restore.total_bytes);
        return Some(finding(
            HealthFindingKind::Restoring,
            HealthFindingImpact::Notice,
            format!(
                "The executor of node {node} restores a snapshot up to operation {}: {progress}",
                restore.index
            ),
            "It executes the operations after the snapshot once it is restored",
            "wait; `raftctl status` shows the progress",
        ));
    }
    if is_unreachable(executor) {
        let error = executor
            .failure
            .as_ref()
            .map(|failure| format!(": {}", failure.message));
        // Scripts wait for a new cluster before they start its state machines.
        let impact = if view.commit_index == 0 {
            HealthFindingImpact::Notice
        } else {
            HealthFindingImpact::Execution
        };
        return Some(finding(
            HealthFindingKind::ExecutorAway,
            impact,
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
            HealthFindingKind::Skipped, HealthFindingImpact::Notice,
            format!(
                "The replicator of node {node} has skipped {} since it started",
                words::count(executor.skipped_operations, "operation")
            ),
            "They are committed, and are not tried again there",
            "read dead-letters.jsonl in the replicator's data directory; `raftctl explain INDEX` says whether an operation is among them",
        )
    })
}

/// Replicators with different values of `--executor` or `--execute-on`. `log` and `none` count as the same: they differ only in what they
/// print, and the default executor reports itself as `log`.
fn differing(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let mut groups: BTreeMap<(&str, bool), Vec<u32>> = BTreeMap::new();
    let mut effects = BTreeSet::new();
    let mut has_state_machine = false;
    let members = health.members.iter().filter(|view| !member::is_removed(view));
    for (node, executor) in members.filter_map(|view| Some((view.node, member::executor(view)?))) {
        groups
            .entry((&executor.kind, executor.on_leader))
            .or_default()
            .push(node);
        let delivery = (!executor.delivers_nothing()).then_some(&executor.kind);
        effects.insert((delivery, executor.on_leader));
        has_state_machine |= executor.is_state_machine();
    }
    if effects.len() < 2 {
        return None;
    }
    let some_on_leader = groups.keys().any(|(_, on_leader)| *on_leader);
    let some_on_every_node = groups.keys().any(|(_, on_leader)| !*on_leader);
    let settings = groups.iter().map(|((kind, on_leader), nodes)| {
        let execute_on = if *on_leader { "leader" } else { "every-node" };
        format!(
            "--executor {kind} --execute-on {execute_on} on {}",
            words::nodes(nodes)
        )
    });
    Some(HealthFinding {
        problem: HealthFindingKind::ExecutorsDiffer,
        impact: HealthFindingImpact::Execution,
        nodes: groups.values().flatten().copied().collect::<BTreeSet<_>>().into_iter().collect(),
        cause: format!("The replicators differ in their executor settings: {}", settings.collect::<Vec<_>>().join("; ")),
        consequence: if some_on_leader && some_on_every_node {
            "Operations are delivered twice or more: by the leader's replicator, and by each replicator with every-node"
        } else if has_state_machine {
            "What is done with an operation, and its result, depend on which node leads. A state machine that is added applies the whole \
             history, and its outputs for old operations are appended once its node leads"
        } else {
            "What is done with an operation, and its result, depend on which node leads"
        }
        .to_owned(),
        next: "restart the replicators with the same --executor and --execute-on, unless such a change is under way".to_owned(),
    })
}

/// The members whose executors report no reason why they do not execute.
fn executing<'a>(health: &ClusterHealth<'a>) -> impl Iterator<Item = &'a NodeStatus> {
    let has_reason = |executor: &ExecutorStatus| {
        executor.failure.is_some() || executor.restore.is_some() || is_unreachable(executor)
    };
    let members = health.members.iter().copied();
    members.filter(move |view| !member::executor(view).is_some_and(has_reason))
}

/// The subject of a sentence about the executors of these nodes.
fn executors(nodes: &[u32]) -> String {
    format!(
        "The {} of {}",
        words::pluralize(nodes.len(), "executor", "executors"),
        words::nodes(nodes)
    )
}

/// A single call of an endpoint or command may take this long, the default of `--attempt-timeout`, while nothing waits behind it.
const CALL_MILLISECONDS_MAX: u64 = 30_000;

/// Executors that neither complete an operation nor fail.
fn stalled(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let views = || executing(health).filter(|view| member::lag(view, LAG_MAX) == Some(ExecutorLag::Stalled));
    let nodes: Vec<u32> = views().map(|view| view.node).collect();
    let last = views().max_by_key(|view| waiting(view))?;
    let index = member::executed_index(last)?.saturating_add(1);
    let may_be_working = |view: &NodeStatus| {
        let kind = member::executor(view).and_then(ExecutorStatus::known_kind);
        let calls = matches!(
            kind,
            Some(ReportedExecutorKind::Http | ReportedExecutorKind::Exec)
        );
        calls && waiting(view) == 1 && member::backlog(view).stalled_milliseconds < CALL_MILLISECONDS_MAX
    };
    Some(HealthFinding {
        problem: HealthFindingKind::ExecutionStalled,
        impact: if views().all(may_be_working) {
            HealthFindingImpact::Notice
        } else {
            HealthFindingImpact::Execution
        },
        cause: format!(
            "{} {} completed nothing for {}: execution stands at operation {index}, with {} to go",
            executors(&nodes),
            words::pluralize(nodes.len(), "has", "have"),
            words::time(member::backlog(last).stalled_milliseconds),
            words::count(waiting(last), "operation"),
        ),
        nodes,
        consequence: "Clients that wait for results keep waiting, and the log grows until it is full"
            .to_owned(),
        next: format!(
            "find out why the endpoint, command or state machine hangs at the operation that `raftctl get {index}` shows, or why nothing \
             reads the replicator's stdout; `kill -CONT PID` continues a paused process"
        ),
    })
}

/// Executors that work without failures, but too slowly.
fn slow(health: &ClusterHealth<'_>) -> Option<HealthFinding> {
    let views = || executing(health).filter(|view| member::lag(view, LAG_MAX) == Some(ExecutorLag::Slow));
    let nodes: Vec<u32> = views().map(|view| view.node).collect();
    let last = views().max_by_key(|view| waiting(view))?;
    let backlog = member::backlog(last);
    let time = |before: &str, milliseconds| match milliseconds {
        0..1_000 => String::new(),
        _ => format!("{before} {}", words::time(milliseconds)),
    };
    Some(HealthFinding {
        problem: HealthFindingKind::ExecutionLags,
        impact: HealthFindingImpact::Execution,
        cause: format!(
            "{} {} slower than the writes: {} {}{}{}",
            executors(&nodes),
            words::pluralize(nodes.len(), "is", "are"),
            words::count(waiting(last), "operation"),
            if waiting(last) == 1 { "waits" } else { "wait" },
            time(", the oldest for", backlog.waited_milliseconds),
            time(", which is work for about", backlog.remaining_milliseconds),
        ),
        nodes,
        consequence: "Results come late, and the log grows until it is full".to_owned(),
        next: "make the executor faster, or submit less; `raftctl status` shows whether it catches up"
            .to_owned(),
    })
}
