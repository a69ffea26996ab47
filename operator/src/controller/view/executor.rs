//! The failure of a pod's executor, as its replicator and the container of its state machine report it.
//!
//! The error of an executor may quote an operation, and whoever reads Kubernetes objects need not have the permission `read`. So the
//! operator only says where to find it.

use raftlog_health::member;
use raftlog_proto::ReportedExecutorKind;
use raftlog_proto::v1::NodeStatus;

use super::pod::ObservedKubePod;

/// The state of an executor that fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorFailureState {
    /// It retries the operation.
    Retrying,
    /// It has stopped at the operation until its replicator restarts.
    Stopped,
    /// The container of the state machine does not run, for this reason.
    ContainerDown(String),
}

/// The failure of an executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodExecutorFailure {
    /// The executor's state.
    pub state: ExecutorFailureState,
    /// http, exec or state-machine; empty if the replicator does not report it.
    pub kind: String,
    /// The operation that fails; 0 if the failure concerns no single operation.
    pub index: u64,
    /// How the container of the state machine has ended; none if it runs.
    pub cause: Option<String>,
    /// Failed attempts in a row.
    pub attempts: u64,
}

/// The failure of the pod's executor, if it fails.
pub fn failure(pod: &ObservedKubePod) -> Option<PodExecutorFailure> {
    if pod.deleting {
        return None;
    }
    let status = pod.node.as_ref();
    let executor = status.and_then(member::executor);
    let failure = executor.and_then(|executor| executor.failure.as_ref());
    // A crashed state machine reports no operation: the next operation is the likely cause.
    let index = failure
        .map(|failure| failure.index)
        .filter(|index| *index > 0)
        .or_else(|| next_operation(status?))
        .unwrap_or_default();
    let attempts = failure.map_or(0, |failure| failure.attempts);
    let machine = pod.state_machine.as_ref();
    if let Some(problem) = machine.and_then(|machine| machine.problem.as_ref()) {
        return Some(PodExecutorFailure {
            state: ExecutorFailureState::ContainerDown(problem.reason.clone()),
            kind: ReportedExecutorKind::StateMachine.name().into(),
            index,
            cause: Some(problem.message.clone()),
            attempts,
        });
    }
    if machine.is_some_and(|machine| machine.runs_seconds.is_none()) {
        // The container is being created.
        return None;
    }
    let stopped = executor.is_some_and(|executor| executor.stopped);
    if failure.is_none() && !stopped {
        return None;
    }
    Some(PodExecutorFailure {
        state: if stopped {
            ExecutorFailureState::Stopped
        } else {
            ExecutorFailureState::Retrying
        },
        kind: executor.map_or_else(String::new, |executor| executor.kind.clone()),
        index,
        cause: None,
        attempts,
    })
}

/// Says where the error of a pod's executor is.
pub fn pointer_to_error(pod: &str) -> String {
    format!("run kubectl logs {pod} --container replicator for the error")
}

/// Whether the pod's replicator is connected and its state machine, if any, is ready.
pub fn can_execute(pod: &ObservedKubePod) -> bool {
    let connected = pod.node.as_ref().and_then(member::replicator).is_some();
    connected && !pod.deleting && pod.state_machine.as_ref().is_none_or(|machine| machine.ready)
}

/// The first committed operation that is not executed.
fn next_operation(status: &NodeStatus) -> Option<u64> {
    let executed = status.replicator.as_ref()?.executed_index;
    (executed < status.commit_index).then(|| executed.saturating_add(1))
}
