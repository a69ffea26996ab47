//! Describes failing executors for people: which executor fails, where, since when, why, and what to do.

use std::collections::BTreeMap;

use super::executors::FailingExecutor;
use crate::controller::view::executor::FailureState;

/// Reason and message of the condition; none if no failure is reported.
pub(super) fn describe(failing: &BTreeMap<u32, FailingExecutor>) -> Option<(String, String)> {
    let reported = || failing.values().filter(|failing| failing.reported);
    // Failures that do not end by themselves come first.
    let urgency = |failing: &&FailingExecutor| match failing.failure.state {
        FailureState::Stopped => 0,
        FailureState::ContainerDown(_) => 1,
        FailureState::Retrying => 2,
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
    let message = format!("{}{others}; {}", sentence(first), advice(first));
    let reason = match &first.failure.state {
        FailureState::Stopped => "Stopped".to_owned(),
        FailureState::Retrying => "Failing".to_owned(),
        FailureState::ContainerDown(reason) => reason.clone(),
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
        FailureState::Stopped => "has stopped",
        FailureState::Retrying | FailureState::ContainerDown(_) => "fails",
    };
    let cause = match failure.message.as_str() {
        "" => String::new(),
        message => format!(": {message}"),
    };
    format!("the executor of {pod} {verb}{operation} since {since}{attempts}{cause}")
}

fn advice(failing: &FailingExecutor) -> String {
    let pod = &failing.pod;
    match (&failing.failure.state, failing.failure.kind.as_str()) {
        (FailureState::Stopped, _) => format!(
            "it executes nothing more: correct the cause, then run kubectl exec {pod} --container node -- /raftctl executor resume, or \
             kubectl delete pod {pod}; with retry.onFailure: Park or Skip, other operations would continue"
        ),
        (FailureState::ContainerDown(reason), _) if reason == "CrashLoopBackOff" => format!(
            "run kubectl logs {pod} --container state-machine --previous for details, and correct \
             spec.replicator.executor.stateMachine: the operator restarts the pods. Nodes serve meanwhile, and no operation is lost"
        ),
        (FailureState::ContainerDown(_), _) => {
            "correct spec.replicator.executor.stateMachine, or the object that the message mentions. Nodes serve meanwhile, and no \
             operation is lost"
                .into()
        }
        (FailureState::Retrying, "state-machine") => {
            format!("it retries until it succeeds: run kubectl logs {pod} --container state-machine for details")
        }
        (FailureState::Retrying, "log") => {
            "it retries until it succeeds, and no operation is lost: check where the container's output goes".into()
        }
        (FailureState::Retrying, _) => {
            "it retries, and later operations wait: check the endpoint or command, or limit the attempts in \
             spec.replicator.executor (retry)"
                .into()
        }
    }
}
