//! Checks the node's start message and operations against the log, and applies them to it.
//!
//! The node also sends operations that are not committed yet, and may replace them later.

use anyhow::anyhow;
use raftlog_history::ReplicatorLog;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_model::submission::OPERATION_BYTES_MAX;
use raftlog_planted::plant;
use raftlog_replicate_log::{
    ExecutorSnapshotDescriptor, LogOperation, OperationPosition, ReplicatorStartAction,
};

use super::incoming::{IncomingSnapshot, check_position};
use crate::core::config::ReplicatorCoreConfig;
use crate::core::effect::ReplicatorCoreEffect;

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
pub(super) enum NodeStreamStartOutcome {
    /// Both logs agree up to this index, and operations follow.
    AgreedThrough(OperationIndex),
    /// A snapshot follows. It replaces the log, or only the state of an executor that needs one.
    Snapshot(IncomingSnapshot),
    /// The log is to begin after this position, without the operations that it has. Operations follow once that is on disk.
    LaterBeginning(OperationPosition),
}

/// Checks the node's start message, and truncates the log if the node requires that.
pub(super) fn reconcile(
    log: &mut ReplicatorLog,
    config: &ReplicatorCoreConfig,
    action: ReplicatorStartAction,
    needs_state: bool,
    effects: &mut Vec<ReplicatorCoreEffect>,
) -> Result<NodeStreamStartOutcome, FeedRejection> {
    let node = config.log.node;
    let last = log.last().index;
    let commit = log.commit().index;
    // Committed operations are never cut off.
    let cut_min = commit;
    plant!(CutBelowCommit, let cut_min = OperationIndex(0));
    match action {
        // Every node that can lead has all committed operations, so a node that has caught up agrees up
        // to the commit index.
        ReplicatorStartAction::WaitUntil(_) => Ok(NodeStreamStartOutcome::AgreedThrough(commit)),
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
                .map(NodeStreamStartOutcome::Snapshot)
                .map_err(FeedRejection::Protocol)
        }
        ReplicatorStartAction::BeginAfter(position) if position.index > commit => {
            Ok(NodeStreamStartOutcome::LaterBeginning(position))
        }
        ReplicatorStartAction::BeginAfter(position) => Err(FeedRejection::Protocol(anyhow!(
            "it begins the history after index {}, but this replicator has committed {commit}",
            position.index
        ))),
        ReplicatorStartAction::ResumeFrom(from) if from > commit && from <= last + 1 => {
            Ok(NodeStreamStartOutcome::AgreedThrough(from - 1))
        }
        ReplicatorStartAction::ResumeFrom(from) => Err(FeedRejection::Protocol(anyhow!(
            "it resumes from index {from}, but this replicator has committed {commit} and holds {last}"
        ))),
        ReplicatorStartAction::TruncateTo(to) if to < cut_min => Err(FeedRejection::Fatal(format!(
            "node {node} wants index {} dropped, which is committed here (commit index {commit}): the data directory of \
             the node or of the replicator has the log of another cluster, or a different history; nothing was \
             dropped. Compare both with GetStatus of the other nodes; if you can lose the operations that only it has, restart the \
             process that has the wrong data with an empty data directory; {KEEP_DIRECTORY_ADVICE}",
            to + 1
        ))),
        ReplicatorStartAction::TruncateTo(to) if to > last => Err(FeedRejection::Protocol(anyhow!(
            "it truncates the log to index {to}, but this replicator's log ends at {last}"
        ))),
        ReplicatorStartAction::TruncateTo(to) => {
            log.truncate(to + 1, effects);
            Ok(NodeStreamStartOutcome::AgreedThrough(to))
        }
    }
}

/// Takes consecutive operations. Returns the last index up to which both logs agree.
pub(super) fn append_all(
    log: &mut ReplicatorLog,
    node: NodeNumber,
    mut agreed: OperationIndex,
    operations: Vec<LogOperation>,
    effects: &mut Vec<ReplicatorCoreEffect>,
) -> Result<OperationIndex, FeedRejection> {
    let mut next = None;
    for operation in operations {
        let index = operation.first_index();
        let last = operation.index;
        if let Some(next) = next.filter(|next| *next != index) {
            return Err(FeedRejection::Protocol(anyhow!(
                "it sent index {index} where {next} comes next"
            )));
        }
        append_one(log, node, agreed, operation, effects)?;
        agreed = last;
        next = last.checked_add(1);
    }
    Ok(agreed)
}

/// Takes one operation whose index is above the commit index and at most `agreed + 1`. It may replace uncommitted operations.
fn append_one(
    log: &mut ReplicatorLog,
    node: NodeNumber,
    agreed: OperationIndex,
    operation: LogOperation,
    effects: &mut Vec<ReplicatorCoreEffect>,
) -> Result<(), FeedRejection> {
    let index = operation.first_index();
    let last = log.last().index;
    if operation.data.is_empty() != operation.is_hole() || operation.data.len() > OPERATION_BYTES_MAX {
        let bytes = operation.data.len();
        return Err(FeedRejection::Protocol(anyhow!(
            "operation {index} has {bytes} bytes"
        )));
    }
    if index <= log.commit().index {
        return Err(FeedRejection::Fatal(format!(
            "node {node} sent an operation for index {index}, which is committed here (commit index {}): a committed \
             operation is never replaced; find out whether the node or the replicator has the wrong data; if you can lose the operations \
             that only it has, restart that process with an empty data directory; {KEEP_DIRECTORY_ADVICE}",
            log.commit().index
        )));
    }
    if index > agreed + 1 {
        return Err(FeedRejection::Protocol(anyhow!(
            "it sent index {index} where {} comes next",
            agreed + 1
        )));
    }
    let previous = log
        .timed_position(index - 1)
        .expect("positions are known from the commit index on");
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
    if let Err(problem) = previous.check_attributes_hash_and_time(&operation) {
        return Err(FeedRejection::Fatal(format!(
            "node {node} sent an operation that does not continue this replicator's log: {problem}; if the node's log is correct, and if \
             you can lose the history and parked operations that only this replicator has, and repeat its executions, start this \
             replicator with an empty data directory; {KEEP_DIRECTORY_ADVICE}"
        )));
    }
    if log.position(index) == Some(operation.position()) {
        return Ok(());
    }
    if index <= last {
        log.truncate(index, effects);
    }
    log.append(operation);
    Ok(())
}
