//! Finds out how far an operation has come, and on which nodes.

pub(crate) mod dead_letters;
#[cfg(test)]
mod tests;

use raftlog_health::{ClusterHealth, member, words};
use raftlog_proto::v1::{ExecutionOutcome, ExecutionOutcomes, GetLogStatusResponse, NodeStatus, ParkedState};
use serde::Serialize;

use self::dead_letters::DeadLetterSummary;
use crate::{
    cluster::parking::{ParkedOperationListing, ParkedOperationView},
    diagnosis::executor_status,
    operation::attributes::OperationMetadataJson,
    terminal::text,
};

/// The stage that an operation has reached.
#[derive(Clone, Copy, Debug, Serialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OperationLifecycleStage {
    /// No member that responds has it, and those that do not respond may have committed it.
    Unknown,
    NotAppended,
    /// In the log of a node, and not committed.
    Appended,
    /// On the disks of a majority, and executed by no replicator.
    Committed,
    /// Executed by some replicators.
    PartlyExecuted,
    /// Executed, and no replicator that responds has yet to execute it.
    Executed,
    /// Skipped by a replicator.
    Skipped,
    /// Set aside by a replicator, which may still execute it.
    Parked,
    /// Parked, and then removed by an administrator.
    Dropped,
    /// Executed or skipped, and no replicator that responds knows which.
    #[serde(rename = "unknown")]
    OutcomeUnknown,
}

impl OperationLifecycleStage {
    /// The name in JSON.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Unknown | Self::OutcomeUnknown => "unknown",
            Self::NotAppended => "not-appended",
            Self::Appended => "appended",
            Self::Committed => "committed",
            Self::PartlyExecuted => "partly-executed",
            Self::Executed => "executed",
            Self::Skipped => "skipped",
            Self::Parked => "parked",
            Self::Dropped => "dropped",
        }
    }

    /// Whether the operation is known to be committed.
    pub(crate) fn is_committed(self) -> bool {
        !matches!(self, Self::Unknown | Self::NotAppended | Self::Appended)
    }

    /// Whether the operation is neither executed nor known to be progressing towards execution.
    pub(crate) fn is_problem(self) -> bool {
        matches!(
            self,
            Self::Unknown | Self::NotAppended | Self::Skipped | Self::Parked | Self::Dropped
        )
    }
}

/// The state of an operation, and the nodes that have reached each stage with it.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct OperationProgressReport {
    pub(crate) index: u64,
    pub(crate) state: OperationLifecycleStage,
    /// Nodes that hold it on disk, or a snapshot with it.
    pub(crate) persisted_on: Vec<u32>,
    /// Nodes whose replicators have executed it.
    pub(crate) executed_on: Vec<u32>,
    /// Nodes whose replicators have skipped it.
    pub(crate) skipped_on: Vec<u32>,
    /// Nodes whose replicators hold it as parked.
    pub(crate) parked_on: Vec<u32>,
    /// Nodes whose replicators know that it was dropped.
    pub(crate) dropped_on: Vec<u32>,
    /// Why it is parked, as far as replicators have reported it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) parked: Vec<ParkedOperationView>,
    /// Nodes whose replicators are past it, and do not know what became of it.
    pub(crate) unknown_on: Vec<u32>,
    /// Whether any replicator has skipped it; `None` if that is unknown, or not decided yet.
    pub(crate) skipped: Option<bool>,
    pub(crate) not_executed: Vec<NodeAwaitingExecution>,
    /// Whether a replicator still has its content; `None` if none of them tells.
    pub(crate) kept: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dead_letter: Option<DeadLetterSummary>,
    /// `None` unless a replicator has returned the operation.
    #[serde(flatten)]
    pub(crate) attributes: Option<OperationMetadataJson>,
    /// All of this in a few sentences.
    pub(crate) text: String,
}

impl OperationProgressReport {
    /// Whether the replicators may know more than their status. That shows only the latest outcomes of each process, and none above the
    /// executed index.
    pub(crate) fn is_in_doubt(&self, health: &ClusterHealth<'_>) -> bool {
        let members = || health.members.iter();
        let mut parking = members().filter_map(|view| member::parking(view));
        let may_be_parked = parking.any(|parked| parked.operations > 0 && parked.first_index <= self.index);
        let is_open = self.state == OperationLifecycleStage::OutcomeUnknown
            || !self.unknown_on.is_empty()
            || self.dead_letter.is_some();
        may_be_parked || is_open && members().any(|view| may_skip(view))
    }

    /// Adds the responses of the replicators that were queried.
    pub(crate) fn add_listing(&mut self, listing: &ParkedOperationListing, health: &ClusterHealth<'_>) {
        let index = self.index;
        for &(_, node, outcome) in listing.outcomes.iter().filter(|(of, ..)| *of == index) {
            self.add_outcome(node, outcome, listing.on_leader);
            self.text = describe(self, health, index);
        }
        let parked = listing.parked.iter().filter(|parked| parked.index == index);
        self.add_parked(parked.cloned().collect(), health);
    }

    /// Adds a final outcome that a replicator has on disk. If only the leader's replicator executes, it corrects the other members.
    fn add_outcome(&mut self, node: u32, outcome: ExecutionOutcome, on_leader: bool) {
        let is_skipped = outcome == ExecutionOutcome::Skipped;
        match outcome {
            ExecutionOutcome::Executed | ExecutionOutcome::Skipped | ExecutionOutcome::Dropped => {}
            _ => return,
        }
        let is_open = |other: &u32| !on_leader && *other != node;
        self.parked_on.retain(is_open);
        self.unknown_on.retain(is_open);
        self.not_executed.retain(|waiting| is_open(&waiting.node));
        if on_leader && !is_skipped {
            // A dead letter is written before its skip is committed.
            self.skipped_on = Vec::new();
            self.dead_letter = None;
        }
        if outcome == ExecutionOutcome::Dropped {
            insert(&mut self.dropped_on, node);
        } else if is_skipped && !on_leader {
            insert(&mut self.skipped_on, node);
        }
        (self.state, self.skipped) =
            if is_skipped || !self.skipped_on.is_empty() || self.dead_letter.is_some() {
                (OperationLifecycleStage::Skipped, Some(true))
            } else if !self.parked_on.is_empty() {
                (OperationLifecycleStage::Parked, None)
            } else if !self.dropped_on.is_empty() {
                (OperationLifecycleStage::Dropped, None)
            } else if self.not_executed.is_empty() {
                (
                    OperationLifecycleStage::Executed,
                    self.unknown_on.is_empty().then_some(false),
                )
            } else {
                (OperationLifecycleStage::PartlyExecuted, None)
            };
    }

    fn add_parked(&mut self, parked: Vec<ParkedOperationView>, health: &ClusterHealth<'_>) {
        if parked.is_empty() {
            return;
        }
        for parked in &parked {
            insert(&mut self.parked_on, parked.node);
        }
        // The others leave it to the leader.
        let leaves = |node: u32| {
            health
                .members
                .iter()
                .any(|view| view.node == node && member::defers_execution_to_leader(view))
        };
        let is_open = |node: &u32| !self.parked_on.contains(node) && !leaves(*node);
        self.executed_on.retain(is_open);
        self.unknown_on.retain(is_open);
        self.not_executed.retain(|waiting| is_open(&waiting.node));
        self.state = OperationLifecycleStage::Parked;
        self.skipped = None;
        self.parked = parked;
        self.text = describe(self, health, self.index);
    }
}

/// Adds a node to an ascending list, unless that has it.
fn insert(nodes: &mut Vec<u32>, node: u32) {
    if let Err(at) = nodes.binary_search(&node) {
        nodes.insert(at, node);
    }
}

/// A node whose replicator has not executed the operation.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct NodeAwaitingExecution {
    pub(crate) node: u32,
    pub(crate) reason: String,
}

/// Finds an operation in the status of all members and in the logs of the replicators that respond.
pub(crate) fn locate(
    index: u64,
    health: &ClusterHealth<'_>,
    logs: &[GetLogStatusResponse],
    dead_letter: Option<DeadLetterSummary>,
) -> OperationProgressReport {
    let logs: Vec<&GetLogStatusResponse> = logs
        .iter()
        .filter(|log| is_of_same_cluster(log, health))
        .collect();
    let members = &health.members;
    let with = |outcome| health.nodes_with(|view| outcome_of(view, index) == Some(outcome));
    let executed_on = with(ExecutionOutcome::Executed);
    let skipped_on = with(ExecutionOutcome::Skipped);
    let parked_on = with(ExecutionOutcome::Parked);
    let dropped_on = with(ExecutionOutcome::Dropped);
    let is_passed = members.iter().any(|view| outcome_of(view, index).is_some());
    let is_uncertain = executed_on.is_empty() && members.iter().any(|view| may_skip(view));
    // If only the leader's replicator executes, the outcome that any one replicator reports holds for all.
    let is_settled = |view: &NodeStatus| {
        member::executor(view).is_some_and(|executor| executor.on_leader)
            && [&executed_on, &skipped_on, &parked_on, &dropped_on]
                .iter()
                .any(|nodes| !nodes.is_empty())
    };
    let unknown_on = health.nodes_with(|view| {
        outcome_of(view, index) == Some(ExecutionOutcome::Unspecified) && !is_settled(view)
    });
    let waiting = members.iter().filter(|view| outcome_of(view, index).is_none());
    let not_executed: Vec<NodeAwaitingExecution> =
        waiting.filter_map(|view| why_not_executed(index, view)).collect();
    let commits = members.iter().map(|view| view.commit_index);
    let commit = commits.chain(logs.iter().map(|log| log.commit_index)).max();
    let last = members.iter().map(|view| view.last_index).max().max(commit);
    let state = match (commit, last) {
        _ if dead_letter.is_some() || !skipped_on.is_empty() => OperationLifecycleStage::Skipped,
        _ if !parked_on.is_empty() => OperationLifecycleStage::Parked,
        _ if !dropped_on.is_empty() => OperationLifecycleStage::Dropped,
        (Some(commit), _) if commit >= index && !is_passed => OperationLifecycleStage::Committed,
        (Some(commit), _) if commit >= index && is_uncertain => OperationLifecycleStage::OutcomeUnknown,
        (Some(commit), _) if commit >= index && not_executed.is_empty() => OperationLifecycleStage::Executed,
        (Some(commit), _) if commit >= index => OperationLifecycleStage::PartlyExecuted,
        (_, Some(last)) if last >= index => OperationLifecycleStage::Appended,
        _ if sees_all_commits(health) => OperationLifecycleStage::NotAppended,
        _ => OperationLifecycleStage::Unknown,
    };
    let kept = (!logs.is_empty()).then(|| logs.iter().any(|log| (1..=index).contains(&log.first_index)));
    let mut location = OperationProgressReport {
        index,
        state,
        persisted_on: health.nodes_with(|view| view.persisted_index >= index),
        executed_on,
        skipped_on,
        parked_on,
        dropped_on,
        parked: Vec::new(),
        skipped: match state {
            OperationLifecycleStage::Skipped => Some(true),
            OperationLifecycleStage::Executed
                if !members
                    .iter()
                    .any(|view| may_skip(view) && unknown_on.contains(&view.node)) =>
            {
                Some(false)
            }
            _ => None,
        },
        unknown_on,
        not_executed,
        kept: kept.filter(|_| commit.is_some_and(|commit| commit >= index)),
        dead_letter,
        attributes: None,
        text: String::new(),
    };
    location.text = describe(&location, health, last.unwrap_or(0));
    location
}

/// Whether every committed operation is in a log that is known here: the leader and every majority have them all.
fn sees_all_commits(health: &ClusterHealth<'_>) -> bool {
    health.leader.is_some() || health.reachable_voters().count() >= health.majority()
}

/// The outcome of an operation at the replicator of a node; `None` until the executed index has reached it.
fn outcome_of(view: &NodeStatus, index: u64) -> Option<ExecutionOutcome> {
    member::executed_index(view).filter(|executed| *executed >= index)?;
    Some(outcomes(view).map_or(ExecutionOutcome::Executed, |outcomes| outcomes.of(index)))
}

/// Whether it may have skipped or parked operations.
fn may_skip(view: &NodeStatus) -> bool {
    outcomes(view).is_some_and(|outcomes| outcomes.may_skip || outcomes.may_park)
}

fn outcomes(view: &NodeStatus) -> Option<&ExecutionOutcomes> {
    member::executor(view)?.outcomes.as_ref()
}

/// Whether a replicator belongs to the cluster of the members, as far as any of them responds.
fn is_of_same_cluster(log: &GetLogStatusResponse, health: &ClusterHealth<'_>) -> bool {
    health.clusters.first().is_none_or(|own| *own == log.cluster_id)
}

/// `None` if the replicator does not have to execute it.
fn why_not_executed(index: u64, view: &NodeStatus) -> Option<NodeAwaitingExecution> {
    if member::defers_execution_to_leader(view) {
        return None;
    }
    let remark = executor_status::remark(view);
    let reason = match member::executed_index(view) {
        None => "its replicator is not connected".to_owned(),
        Some(_) if !remark.is_empty() => remark.trim_start_matches("; ").to_owned(),
        Some(_) if view.commit_index < index => "it does not know the operation as committed".to_owned(),
        Some(executed) if executed + 1 == index => "its executor has not finished it".to_owned(),
        Some(executed) => format!(
            "{} to execute before it",
            text::count(index - 1 - executed.min(index - 1), "operation")
        ),
    };
    Some(NodeAwaitingExecution {
        node: view.node,
        reason,
    })
}

fn describe(location: &OperationProgressReport, health: &ClusterHealth<'_>, last: u64) -> String {
    let index = location.index;
    let mut sentences = Vec::new();
    match location.state {
        OperationLifecycleStage::Unknown if !health.has_members() => sentences.push(format!("Nothing is known about operation {index}, as no member answers.")),
        OperationLifecycleStage::Unknown => sentences.push(format!(
            "It is unknown whether operation {index} was appended: the members that answer have operations up to index {last}, and are no majority."
        )),
        OperationLifecycleStage::NotAppended => sentences.push(format!(
            "Operation {index} has not been appended: the last operation of the cluster has index {last}."
        )),
        OperationLifecycleStage::Appended => sentences.push(format!(
            "Operation {index} is appended, and {}: {} of {} voters hold it on disk as far as known, and it needs {}.",
            if sees_all_commits(health) { "not committed" } else { "not known to be committed" },
            location.persisted_on.len(),
            health.voters,
            health.majority()
        )),
        OperationLifecycleStage::Committed if !health.has_members() => sentences.push(format!(
            "Operation {index} is committed, and it is unknown whether it was executed, as no member answers."
        )),
        OperationLifecycleStage::Committed if health.members.len() < health.configuration.len() => sentences.push(format!(
            "Operation {index} is committed, and no member that answers has executed it."
        )),
        OperationLifecycleStage::Committed => sentences.push(format!("Operation {index} is committed, and no replicator has executed it.")),
        OperationLifecycleStage::Executed | OperationLifecycleStage::PartlyExecuted if location.executed_on.is_empty() => sentences.push(format!(
            "Operation {index} is committed and executed, and it is unknown by which replicator."
        )),
        OperationLifecycleStage::Executed | OperationLifecycleStage::PartlyExecuted => sentences.push(format!(
            "Operation {index} is committed, and executed on {}.",
            words::nodes(&location.executed_on)
        )),
        OperationLifecycleStage::OutcomeUnknown => sentences.push(format!(
            "Operation {index} is committed, and it is unknown whether it was executed or skipped: replicators remember that only for a \
             while, and not after a restore or if they have lost their data. --dead-letters DIRECTORY looks for it among the dead letters of a replicator."
        )),
        OperationLifecycleStage::Parked => sentences.extend(describe_parked(location)),
        OperationLifecycleStage::Dropped => sentences.push(format!(
            "Operation {index} is committed, but was parked and then dropped on {}. To execute it after all, submit it again.",
            words::nodes(&location.dropped_on)
        )),
        OperationLifecycleStage::Skipped if location.skipped_on.is_empty() => sentences.extend(location.dead_letter.is_none().then(|| {
            format!("Operation {index} is committed, but was skipped. The dead letters of the leader at that time have the error.")
        })),
        OperationLifecycleStage::Skipped => sentences.push(format!(
            "Operation {index} is committed, but was skipped on {}, where the dead letters have the error.",
            words::nodes(&location.skipped_on)
        )),
    }
    if matches!(
        location.state,
        OperationLifecycleStage::Skipped | OperationLifecycleStage::Parked | OperationLifecycleStage::Dropped
    ) && !location.executed_on.is_empty()
    {
        sentences.push(format!(
            "It was executed only on {}.",
            words::nodes(&location.executed_on)
        ));
    }
    if !location.unknown_on.is_empty() && !location.executed_on.is_empty() {
        sentences.push(format!(
            "Its outcome on {} is unknown.",
            words::nodes(&location.unknown_on)
        ));
    }
    if let Some(letter) = &location.dead_letter {
        sentences.push(format!(
            "Operation {index} was given up after {} and is in the dead letters: {}. To execute it after all, submit it again.",
            text::count(letter.attempts, "attempt"),
            letter.error.trim_end_matches('.')
        ));
    }
    if matches!(
        location.state,
        OperationLifecycleStage::Committed
            | OperationLifecycleStage::PartlyExecuted
            | OperationLifecycleStage::OutcomeUnknown
    ) {
        let waiting = location.not_executed.iter();
        sentences.extend(waiting.map(|waiting| format!("Node {} waits: {}.", waiting.node, waiting.reason)));
    }
    if location.kept == Some(false) && location.state != OperationLifecycleStage::Parked {
        sentences.push(
            "No replicator that answers still keeps its content, as their --retain flags limit what they keep.".to_owned(),
        );
    }
    sentences.join(" ")
}

fn describe_parked(location: &OperationProgressReport) -> Vec<String> {
    let index = location.index;
    let first = format!(
        "Operation {index} is committed, and parked on {}.",
        words::nodes(&location.parked_on)
    );
    let Some(parked) = location.parked.first() else {
        return vec![first, format!("`raftctl parked list {index}` shows why.")];
    };
    // The member that made the attempts may not have responded.
    let failure = match text::printable(parked.error.trim_end_matches('.').as_bytes()) {
        error if error.is_empty() => format!("; {}", parked.error_or_hint()),
        error => format!(" after {}: {error}", text::count(parked.attempts, "attempt")),
    };
    let why = match parked.kind {
        ParkedState::Retrying => format!("It is tried again with backoff{failure}."),
        ParkedState::GivenUp => format!(
            "It was given up{failure}. Correct that and run `raftctl parked retry {index}`, or, if it need never be executed, run `raftctl \
             parked drop {index}`."
        ),
        ParkedState::Waiting | ParkedState::Unspecified => {
            "It waits for the earlier operations of its subject, which `raftctl parked list` shows."
                .to_owned()
        }
    };
    vec![first, why]
}
