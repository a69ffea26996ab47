//! Checks the node's start message and operations against the log.

use anyhow::anyhow;
use raftlog_history::{ReplicatorLog, TimedPosition};
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::OPERATION_BYTES_MAX;
use raftlog_replicate_log::{
    ExecutorSnapshotDescriptor, LogOperation, OperationPosition, ReplicatorStartAction,
};

use super::incoming::{IncomingSnapshot, check_position};
use crate::core::config::ReplicatorCoreConfig;

/// Appended to every message that advises starting with an empty directory.
const KEEP_DIRECTORY_ADVICE: &str = "keep the old directory, which may be the only copy of the history";

/// Why a message was rejected.
pub(in crate::core) enum FeedRejection {
    /// The node violated the protocol. Only the stream has to end.
    Protocol(anyhow::Error),
    /// The logs of node and replicator contradict each other. The process has to end.
    Fatal(String),
}

/// The state in which the node's start message leaves the stream.
pub(super) enum StartOutcome {
    /// Operations follow.
    Operations,
    /// A snapshot follows. It replaces the log, or only the state of an executor that needs one.
    Snapshot(IncomingSnapshot),
    /// The log is to begin after this position, without the operations that it has. Operations follow once that is on disk.
    LaterBeginning(OperationPosition),
}

/// Checks the node's start message.
pub(super) fn reconcile(
    log: &ReplicatorLog,
    config: &ReplicatorCoreConfig,
    action: ReplicatorStartAction,
    needs_state: bool,
) -> Result<StartOutcome, FeedRejection> {
    let commit = log.commit().index;
    match action {
        // Every node that can lead has all committed operations, so a node that has caught up agrees up
        // to the commit index.
        ReplicatorStartAction::WaitUntil(_) => Ok(StartOutcome::Operations),
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, .. })
            if log.keeps_history() && position.index > commit && commit > log.base().index =>
        {
            Err(FeedRejection::Protocol(anyhow!(
                "it offers a snapshot at index {} instead of the operations after {commit}, which this replicator keeps, \
                 because it has no cap: if you can lose its history, which may be the only copy, replace this member, or start the replicator \
                 with an empty data directory, and keep the old one",
                position.index
            )))
        }
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size }) => {
            let snapshot_index_min = needs_state.then_some(log.base().index);
            check_position(position, commit, snapshot_index_min)
                .and_then(|()| IncomingSnapshot::new(position, size, config.execution.executor))
                .map(StartOutcome::Snapshot)
                .map_err(FeedRejection::Protocol)
        }
        ReplicatorStartAction::BeginAfter(position) if position.index > commit => {
            Ok(StartOutcome::LaterBeginning(position))
        }
        ReplicatorStartAction::BeginAfter(position) => Err(FeedRejection::Protocol(anyhow!(
            "it begins the history after index {}, but this replicator has committed {commit}",
            position.index
        ))),
        ReplicatorStartAction::ResumeFrom(from) if from.checked_sub(1) == Some(commit) => {
            Ok(StartOutcome::Operations)
        }
        ReplicatorStartAction::ResumeFrom(from) => Err(FeedRejection::Protocol(anyhow!(
            "it resumes from index {from}, but this replicator has committed {commit}"
        ))),
    }
}

/// Checks that an operation continues the log after `previous`.
pub(super) fn check_operation(
    operation: &LogOperation,
    previous: TimedPosition,
    commit: OperationIndex,
    node: NodeNumber,
) -> Result<(), FeedRejection> {
    let index = operation.first_index();
    if operation.data.is_empty() != operation.is_hole() || operation.data.len() > OPERATION_BYTES_MAX {
        let bytes = operation.data.len();
        return Err(FeedRejection::Protocol(anyhow!(
            "operation {index} has {bytes} bytes"
        )));
    }
    if index <= commit {
        return Err(FeedRejection::Fatal(format!(
            "node {node} sent an operation for index {index}, which is committed here (commit index {commit}): a committed \
             operation is never replaced; find out whether the node or the replicator has the wrong data; if you can lose the operations \
             that only it has, restart that process with an empty data directory; {KEEP_DIRECTORY_ADVICE}"
        )));
    }
    if index - 1 != previous.position.index {
        return Err(FeedRejection::Protocol(anyhow!(
            "it sent index {index} where {} comes next",
            previous.position.index.saturating_add(1)
        )));
    }
    // The tombstone of an erased operation lacks the original data, so its running hash is accepted as it is.
    let expected = operation.expected_hash(previous.position);
    if operation.running_hash != expected {
        return Err(FeedRejection::Fatal(format!(
            "operation {index} of node {node} has running hash {:016x}, but this replicator computes {expected:016x}: \
             the logs of node and replicator differ at or before index {index}; if the node's log is correct, and if you can lose the \
             history and parked operations that only this replicator has, and repeat its executions, start this replicator with an empty \
             data directory; {KEEP_DIRECTORY_ADVICE}",
            operation.running_hash
        )));
    }
    if let Err(problem) = previous.check_attributes_hash_and_time(operation) {
        return Err(FeedRejection::Fatal(format!(
            "node {node} sent an operation that does not continue this replicator's log: {problem}; if the node's log is correct, and if \
             you can lose the history and parked operations that only this replicator has, and repeat its executions, start this \
             replicator with an empty data directory; {KEEP_DIRECTORY_ADVICE}"
        )));
    }
    Ok(())
}
