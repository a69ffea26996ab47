//! Describes failing executors for people: which executor fails, where, since when, where its error is, and what to do.

use std::collections::BTreeMap;

use raftlog_proto::ReportedExecutorKind;

use super::executors::FailingExecutor;
use crate::controller::view::executor::{ExecutorFailureState, pointer_to_error};
use crate::crd::executor::{ExecutorFailurePolicySpec, ExecutorSpec};

/// Reason and message of the condition; none if no failure is reported.
pub(super) fn describe(
    failing: &BTreeMap<u32, FailingExecutor>,
    executor: &ExecutorSpec,
) -> Option<(String, String)> {
    let reported = || failing.values().filter(|failing| failing.reported);
    // Failures that do not end by themselves come first.
    let urgency = |failing: &&FailingExecutor| match failing.failure.state {
        ExecutorFailureState::Stopped => 0,
        ExecutorFailureState::ContainerDown(_) => 1,
        ExecutorFailureState::Retrying => 2,
    };
    let first = reported().min_by_key(urgency)?;
    let others: Vec<&str> = reported()
        .filter(|failing| failing.pod != first.pod)
        .map(|failing| failing.pod.as_str())
        .collect();
    let others = match others.as_slice() {
        [] => String::new(),
        others => format!(" (also in {})", others.join(", ")),
    };
    let pointer = match first.failure.cause {
        Some(_) => String::new(),
        None => format!("; {}", pointer_to_error(&first.pod)),
    };
    let message = format!(
        "{}{others}{pointer}; {}",
        sentence(first),
        advice(first, executor)
    );
    let reason = match &first.failure.state {
        ExecutorFailureState::Stopped => "Stopped".to_owned(),
        ExecutorFailureState::Retrying => "Failing".to_owned(),
        ExecutorFailureState::ContainerDown(reason) => reason.clone(),
    };
    Some((reason, message))
}

fn sentence(failing: &FailingExecutor) -> String {
    let FailingExecutor {
        pod, failure, since, ..
    } = failing;
    let operation = match failure.index {
        0 => String::new(),
        index => format!(" at operation {index}"),
    };
    let attempts = match failure.attempts {
        0 => String::new(),
        1 => ", after 1 attempt".to_owned(),
        attempts => format!(", after {attempts} attempts"),
    };
    let verb = match failure.state {
        ExecutorFailureState::Stopped => "has stopped",
        ExecutorFailureState::Retrying | ExecutorFailureState::ContainerDown(_) => "fails",
    };
    let cause = failure.cause.as_ref();
    let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
    format!("the executor of {pod} {verb}{operation} since {since}{attempts}{cause}")
}

fn advice(failing: &FailingExecutor, executor: &ExecutorSpec) -> String {
    let pod = &failing.pod;
    let kind = ReportedExecutorKind::from_name(&failing.failure.kind);
    match (&failing.failure.state, kind) {
        (ExecutorFailureState::Stopped, _) => format!(
            "it executes nothing more: correct the cause, then run kubectl exec {pod} --container node -- /raftctl executor resume, or \
             kubectl delete pod {pod}; with retry.onFailure: Park or Skip, other operations would continue"
        ),
        (ExecutorFailureState::ContainerDown(reason), _) if reason == "CrashLoopBackOff" => format!(
            "run kubectl logs {pod} --container state-machine --previous for details, and correct \
             spec.replicator.executor.stateMachine: the operator restarts the pods. Nodes serve meanwhile, and no operation is lost"
        ),
        (ExecutorFailureState::ContainerDown(_), _) => {
            "correct spec.replicator.executor.stateMachine, or the object that the message mentions. Nodes serve meanwhile, and no \
             operation is lost"
                .into()
        }
        (ExecutorFailureState::Retrying, Some(ReportedExecutorKind::StateMachine)) => {
            format!("it retries until it succeeds: run kubectl logs {pod} --container state-machine for details")
        }
        (ExecutorFailureState::Retrying, Some(ReportedExecutorKind::Log)) => {
            "it retries until it succeeds, and no operation is lost: check where the container's output goes".into()
        }
        (ExecutorFailureState::Retrying, _) => retrying(executor).into(),
    }
}

/// Describes what happens to an operation that the executor http or exec retries.
fn retrying(executor: &ExecutorSpec) -> &'static str {
    let http = executor.http.as_ref().map(|http| &http.retry);
    let retry = http.or(executor.exec.as_ref().map(|exec| &exec.retry));
    match retry.map(|retry| (retry.on_failure, retry.max_attempts)) {
        Some((ExecutorFailurePolicySpec::Park, _)) => {
            "it retries, and parks an operation only while other subjects succeed or when it gives up: check the endpoint or command"
        }
        Some((ExecutorFailurePolicySpec::Skip, None)) => {
            "it retries, and later operations wait: check the endpoint or command, or set retry.maxAttempts to skip such operations"
        }
        Some((ExecutorFailurePolicySpec::Skip, Some(_))) => {
            "it retries, and skips the operation after retry.maxAttempts: check the endpoint or command"
        }
        Some((ExecutorFailurePolicySpec::Stop, _)) | None => {
            "it retries, and later operations wait: check the endpoint or command; with retry.onFailure: Park, other subjects would continue"
        }
    }
}
