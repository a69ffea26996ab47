//! Problems of a pod's containers.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus};
use raftlog_process::exit::{FAILED, USAGE};

use super::memory::oom_message;
use super::termination::last_termination;
use crate::text::excerpt;

/// Why a pod does not run, as Kubernetes reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodProblem {
    /// Such as ImagePullBackOff.
    pub reason: String,
    /// One line.
    pub message: String,
    /// Whether a container does not start, possibly because of the template. Otherwise the pod is not scheduled or still being created.
    pub of_container: bool,
}

/// Why a container waits. Its creation is a problem only if it takes long: a volume may be missing.
pub(super) fn container_problem(status: &ContainerStatus, age_seconds: i64) -> Option<PodProblem> {
    const TRANSIENT_REASONS: [&str; 2] = ["ContainerCreating", "PodInitializing"];
    const CREATED_WITHIN_SECONDS: i64 = 120;
    const BACK_OFF: &str = "CrashLoopBackOff";
    let state = status.state.as_ref()?;
    let Some(waiting) = &state.waiting else {
        // A container that is killed again and again is reported as terminated for much of the time.
        let end = state.terminated.as_ref().filter(|_| status.restart_count > 0)?;
        return Some(PodProblem {
            reason: BACK_OFF.into(),
            message: format!("container {}: {}", status.name, oom_message(&status.name, end)?),
            of_container: true,
        });
    };
    let reason = waiting.reason.clone()?;
    let passing = TRANSIENT_REASONS.contains(&reason.as_str());
    if passing && age_seconds < CREATED_WITHIN_SECONDS {
        return None;
    }
    let crash = last_termination(status).and_then(|end| cause_of_end(&status.name, end));
    let message = match waiting.message.as_deref() {
        None | Some("") if passing => {
            "is not created, for example because a volume cannot be mounted: see the Events of the pod"
        }
        message if reason == BACK_OFF => crash.as_deref().or(message).unwrap_or_default(),
        message => message.unwrap_or_default(),
    };
    Some(PodProblem {
        message: excerpt(&format!("container {}: {message}", status.name))
            + field_hint(&status.name, message),
        reason,
        of_container: !passing,
    })
}

/// The addition to the error of a container that names a flag, for users who can only edit the spec.
fn field_hint(container: &str, error: &str) -> &'static str {
    match container {
        "replicator" if error.contains("--executor") => {
            "; --executor is spec.replicator.executor: name the previous executor there, or write none: {} to end it"
        }
        "replicator" if error.contains("--retain") => "; the --retain flags are spec.replicator.retention",
        _ => "",
    }
}

/// Why a container has crashed: a lack of memory, or else the last line of its termination message.
pub(in crate::controller) fn cause_of_end(container: &str, end: &ContainerStateTerminated) -> Option<String> {
    oom_message(container, end).or_else(|| {
        let lines = end.message.as_deref().unwrap_or_default().lines();
        let last = lines.map(str::trim).rfind(|line| !line.is_empty());
        // These containers log the errors of executors and handlers, which may quote operations. In a pod of 0.5.0, the message is their
        // last output, which ends with an error of their own only if they exit of their own accord.
        let logs_operations = ["node", "replicator", "deliver"].contains(&container);
        let has_own_error = last.is_some() && [FAILED, USAGE].map(i32::from).contains(&end.exit_code);
        if logs_operations && !has_own_error {
            return Some(format!("ended with exit code {}: see its log", end.exit_code));
        }
        last.map(str::to_owned)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_crashed_container_is_reported_with_its_error() {
        for (end, expected) in [
            (
                json!({"exitCode": 137, "reason": "OOMKilled", "message": "executed operation 7"}),
                "container replicator: was killed for lack of memory (OOMKilled): raise the memory limit and request in \
                 spec.resources.replicator",
            ),
            (
                json!({"exitCode": 137, "message": "operation 7 fails: a secret"}),
                "container replicator: ended with exit code 137: see its log",
            ),
            (
                json!({"exitCode": 101}),
                "container replicator: ended with exit code 101: see its log",
            ),
            (
                json!({"exitCode": 2, "message": "starts\nunexpected argument '--http-ca'\n"}),
                "container replicator: unexpected argument '--http-ca'",
            ),
            (
                json!({"exitCode": 2, "message": "give --executor"}),
                "container replicator: give --executor; --executor is spec.replicator.executor: name the previous executor there, or \
                 write none: {} to end it",
            ),
        ] {
            let status = json!({
                "name": "replicator", "image": "x", "imageID": "", "ready": false, "restartCount": 1,
                "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}},
                "lastState": {"terminated": end},
            });
            let problem = container_problem(&serde_json::from_value(status).unwrap(), 100).unwrap();
            assert_eq!(problem.message, expected);
        }
    }
}
