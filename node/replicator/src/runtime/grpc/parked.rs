//! `ListOwnParked` and `ControlOwnExecution`: checks the requests, and passes them to the core.

use raftlog_executors::scheduler::{
    ExecutorAdminCommand, ExecutorCommandRejection, ParkedOperationSelection, ParkedState,
};
use raftlog_executors::{ExecutorCommandError, ListedParkedOperation};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::error::{reason_of, status};
use raftlog_proto::v1::control_execution_request::Command as Requested;
use raftlog_proto::{reason, v1};
use tokio::sync::oneshot;
use tonic::{Code, Status};

use crate::runtime::grpc::{operation_log, wire};
use crate::runtime::handle::{ReplicatorCoreHandle, ReplicatorCoreRequest};

/// Maximum number of operations in a page.
const PAGE_MAX: usize = 1_000;
/// Maximum number of indexes in a selection.
const INDEXES_MAX: usize = 10_000;

pub(super) async fn list(
    request: v1::ListParkedRequest,
    handle: &ReplicatorCoreHandle,
) -> Result<v1::ListParkedResponse, Status> {
    let limit = match request.limit as usize {
        0 => PAGE_MAX,
        limit => limit.min(PAGE_MAX),
    };
    let (response, answered) = oneshot::channel();
    let list = ReplicatorCoreRequest::ListParked {
        selection: request
            .selection
            .map_or(Ok(ParkedOperationSelection::All), selection)?,
        after: OperationIndex(request.after_index),
        limit: limit + 1,
        response,
    };
    // With the number of a node, the caller asks for the copy that this replicator has.
    let is_for_cluster = request.node == 0;
    if is_for_cluster {
        confirm_leader(handle).await?;
    }
    handle.request(list).await.map_err(|_| wire::stopping())?;
    let page = answered.await.map_err(|_| wire::stopping())?;
    let replicator = handle.status();
    if is_for_cluster && !page.is_current {
        let message = format!(
            "the replicator of node {} does not have the latest parked operations yet, as it catches up or the leader changes: try again",
            replicator.node
        );
        return Err(status(Code::Unavailable, reason::NO_REPLICATOR, message));
    }
    let outcomes = page.outcomes.into_iter();
    Ok(v1::ListParkedResponse {
        more: page.parked.len() > limit,
        operations: page.parked.into_iter().take(limit).map(operation).collect(),
        outcomes: outcomes
            .map(|(index, outcome)| (index.0, outcome.into()))
            .collect(),
        node: replicator.node,
        on_leader: replicator.mark.is_some(),
    })
}

pub(super) async fn control(
    request: v1::ControlExecutionRequest,
    handle: &ReplicatorCoreHandle,
) -> Result<v1::ControlExecutionResponse, Status> {
    let command = match request.command {
        Some(Requested::Retry(selected)) => ExecutorAdminCommand::Retry(selection(selected)?),
        Some(Requested::Drop(selected)) => ExecutorAdminCommand::Drop(selection(selected)?),
        Some(Requested::Resume(true)) => ExecutorAdminCommand::Resume,
        Some(Requested::Skip(index @ 1..)) => ExecutorAdminCommand::Skip(OperationIndex(index)),
        _ => {
            return Err(wire::invalid(
                "give one command: retry, drop, resume, or skip with an index",
            ));
        }
    };
    confirm_leader(handle).await?;
    let (response, answered) = oneshot::channel();
    handle
        .request(ReplicatorCoreRequest::Command { command, response })
        .await
        .map_err(|_| wire::stopping())?;
    let result = answered.await.map_err(|_| wire::stopping())?;
    let replicator = handle.status();
    Ok(v1::ControlExecutionResponse {
        operations: result.map_err(|error| failed(replicator.node, &error))?,
        node: replicator.node,
        on_leader: replicator.mark.is_some(),
    })
}

/// If only the leader's replicator executes, waits until the replicator knows whether its node has led since the call began. A partitioned
/// leader would otherwise respond from an outdated set.
async fn confirm_leader(handle: &ReplicatorCoreHandle) -> Result<(), Status> {
    if handle.status().mark.is_none() {
        return Ok(());
    }
    match operation_log::read_index(handle).await {
        Err(rejected) if reason_of(&rejected).as_deref() == Some(reason::NO_LEADER) => {
            let message = "the replicator is not known to be up to date, as there is no leader, it catches up, or its disk is \
                           full: try again later, and see `raftctl explain`";
            Err(status(Code::Unavailable, reason::NO_LEADER, message))
        }
        response => response.map(drop),
    }
}

fn selection(selection: v1::ParkedSelection) -> Result<ParkedOperationSelection, Status> {
    let v1::ParkedSelection {
        indexes,
        subject,
        all,
    } = selection;
    match (indexes.len(), subject, all) {
        (0, None, true) => Ok(ParkedOperationSelection::All),
        (0, Some(subject), false) => Ok(ParkedOperationSelection::Subject(subject)),
        (1..=INDEXES_MAX, None, false) => Ok(ParkedOperationSelection::Indexes(
            indexes.into_iter().map(OperationIndex).collect(),
        )),
        _ => Err(wire::invalid(&format!(
            "select parked operations in one way: by up to {INDEXES_MAX} indexes, by a subject, or all"
        ))),
    }
}

fn operation(
    ListedParkedOperation {
        entry,
        time,
        error_term,
    }: ListedParkedOperation,
) -> v1::ParkedOperation {
    let state = match entry.status.state {
        ParkedState::Waiting => v1::ParkedState::Waiting,
        ParkedState::Retrying => v1::ParkedState::Retrying,
        ParkedState::GivenUp => v1::ParkedState::GivenUp,
    };
    v1::ParkedOperation {
        index: entry.index.0,
        subject: entry.subject,
        state: state.into(),
        attempts: entry.status.attempts,
        error: entry.status.error,
        time_micros: time.0,
        bytes: entry.weight as u64,
        error_term: error_term.0,
    }
}

fn failed(node: u32, error: &ExecutorCommandError) -> Status {
    let (code, reason) = match error {
        ExecutorCommandError::Rejected(ExecutorCommandRejection::NotExecuting) => {
            (Code::Unavailable, reason::NO_REPLICATOR)
        }
        ExecutorCommandError::Rejected(_) | ExecutorCommandError::OtherExecutor => {
            (Code::FailedPrecondition, reason::NOT_APPLICABLE)
        }
        ExecutorCommandError::Busy(_) => (Code::ResourceExhausted, reason::BACKPRESSURE),
        ExecutorCommandError::LeadershipLost => (Code::Aborted, reason::LEADERSHIP_LOST),
    };
    status(code, reason, format!("node {node}: {error}"))
}
