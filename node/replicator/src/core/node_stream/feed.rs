//! Checks the node's start message and operations against the log, and applies them to it.
//!
//! The node also sends operations that are not committed yet, and may replace them later.

use anyhow::anyhow;
use raftlog_application::entry::OPERATION_BYTES_MAX;
use raftlog_history::Log;
use raftlog_planted::plant;
use raftlog_raft::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::{LogOperation, ReplicatorStartAction, StateSnapshot};

use super::incoming::{IncomingSnapshot, check_position};
use crate::core::config::Config;
use crate::core::effect::Effect;

/// Follows all advice to start with an empty directory.
const KEEP: &str = "keep the old directory, which may be the only copy of the history";

/// Why a message was rejected.
pub(in crate::core) enum Rejected {
    /// The node violated the protocol. Only the stream has to end.
    Protocol(anyhow::Error),
    /// The logs of node and replicator contradict each other. The process has to end.
    Fatal(String),
}

/// The state in which the node's start message leaves the stream.
pub(super) enum Agreement {
    /// Both logs agree up to this index, and operations follow.
    Through(OperationIndex),
    /// A snapshot follows. It replaces the log, or only the state of an executor that needs one.
    Snapshot(IncomingSnapshot),
    /// The empty log is to begin later. Operations follow once that is on disk.
    LaterBeginning,
}

/// Checks the node's start message, and truncates the log if the node requires that.
pub(super) fn agree(
    log: &mut Log,
    config: &Config,
    action: ReplicatorStartAction,
    needs_state: bool,
    effects: &mut Vec<Effect>,
) -> Result<Agreement, Rejected> {
    let node = config.log.node;
    let last = log.last().index;
    let commit = log.commit().index;
    // Committed operations are never cut off.
    let cut_min = commit;
    plant!(config.log.planted, CutBelowCommit, let cut_min = OperationIndex(0));
    match action {
        // Every node that can lead has all committed operations, so a node that has caught up agrees up
        // to the commit index.
        ReplicatorStartAction::WaitUntil(_) => Ok(Agreement::Through(commit)),
        ReplicatorStartAction::Restore(StateSnapshot { position, .. })
            if log.retains_all() && position.index > commit && commit > log.base().index =>
        {
            Err(Rejected::Protocol(anyhow!(
                "it offers a snapshot at index {} instead of the operations after {commit}, which this replicator keeps \
                 (--retain-all): if you can lose its history, which may be the only copy, replace this member, or start the replicator \
                 with an empty data directory, and keep the old one",
                position.index
            )))
        }
        ReplicatorStartAction::Restore(StateSnapshot { position, size }) => {
            let snapshot_index_min = needs_state.then_some(log.base().index);
            check_position(position, commit, snapshot_index_min)
                .and_then(|()| IncomingSnapshot::new(position, size, config.execution.executor))
                .map(Agreement::Snapshot)
                .map_err(Rejected::Protocol)
        }
        ReplicatorStartAction::BeginAfter(position)
            if position.index > commit && commit == log.base().index =>
        {
            Ok(Agreement::LaterBeginning)
        }
        ReplicatorStartAction::BeginAfter(position) => Err(Rejected::Protocol(anyhow!(
            "it begins the history after index {}, but this replicator has committed {commit}",
            position.index
        ))),
        ReplicatorStartAction::ResumeFrom(from) if from > commit && from <= last + 1 => {
            Ok(Agreement::Through(from - 1))
        }
        ReplicatorStartAction::ResumeFrom(from) => Err(Rejected::Protocol(anyhow!(
            "it resumes from index {from}, but this replicator has committed {commit} and holds {last}"
        ))),
        ReplicatorStartAction::TruncateTo(to) if to < cut_min => Err(Rejected::Fatal(format!(
            "node {node} wants index {} dropped, which is committed here (commit index {commit}): the data directory of \
             the node or of the replicator has the log of another cluster, or a different history; nothing was \
             dropped. Compare both with GetStatus of the other nodes; if you can lose the operations that only it has, restart the \
             process that has the wrong data with an empty data directory; {KEEP}",
            to + 1
        ))),
        ReplicatorStartAction::TruncateTo(to) if to > last => Err(Rejected::Protocol(anyhow!(
            "it truncates the log to index {to}, but this replicator's log ends at {last}"
        ))),
        ReplicatorStartAction::TruncateTo(to) => {
            log.truncate(to + 1, effects);
            Ok(Agreement::Through(to))
        }
    }
}

/// Takes consecutive operations. Returns the last index up to which both logs agree.
pub(super) fn take_all(
    log: &mut Log,
    node: NodeNumber,
    mut agreed: OperationIndex,
    operations: Vec<LogOperation>,
    effects: &mut Vec<Effect>,
) -> Result<OperationIndex, Rejected> {
    let mut next = None;
    for operation in operations {
        let index = operation.index;
        if let Some(next) = next.filter(|next| *next != index) {
            return Err(Rejected::Protocol(anyhow!(
                "it sent index {index} where {next} comes next"
            )));
        }
        take(log, node, agreed, operation, effects)?;
        agreed = index;
        next = index.checked_add(1);
    }
    Ok(agreed)
}

/// Takes one operation whose index is above the commit index and at most `agreed + 1`. It may replace uncommitted operations.
fn take(
    log: &mut Log,
    node: NodeNumber,
    agreed: OperationIndex,
    operation: LogOperation,
    effects: &mut Vec<Effect>,
) -> Result<(), Rejected> {
    let index = operation.index;
    let last = log.last().index;
    if operation.data.is_empty() || operation.data.len() > OPERATION_BYTES_MAX {
        let bytes = operation.data.len();
        return Err(Rejected::Protocol(anyhow!("operation {index} has {bytes} bytes")));
    }
    if index <= log.commit().index {
        return Err(Rejected::Fatal(format!(
            "node {node} sent an operation for index {index}, which is committed here (commit index {}): a committed \
             operation is never replaced; find out whether the node or the replicator has the wrong data; if you can lose the operations \
             that only it has, restart that process with an empty data directory; {KEEP}",
            log.commit().index
        )));
    }
    if index > agreed + 1 {
        return Err(Rejected::Protocol(anyhow!(
            "it sent index {index} where {} comes next",
            agreed + 1
        )));
    }
    let previous = log
        .timed_position(index - 1)
        .expect("positions are known from the commit index on");
    // The stub of an erased operation lacks the original data, so its running hash is accepted as it is.
    let expected = operation.expected_hash(previous.position);
    if operation.running_hash != expected {
        return Err(Rejected::Fatal(format!(
            "operation {index} of node {node} has running hash {:016x}, but this replicator computes {expected:016x}: \
             the logs of node and replicator differ at or before index {index}; if the node's log is correct, and if you can lose the \
             history and parked operations that only this replicator has, and repeat its executions, start this replicator with an empty \
             data directory; {KEEP}",
            operation.running_hash
        )));
    }
    if let Err(problem) = previous.check_attributes_hash_and_time(&operation) {
        return Err(Rejected::Fatal(format!(
            "node {node} sent an operation that does not continue this replicator's log: {problem}; if the node's log is correct, and if \
             you can lose the history and parked operations that only this replicator has, and repeat its executions, start this \
             replicator with an empty data directory; {KEEP}"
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
