//! The container of a pod's state machine, as the kubelet reports it. Its node serves whether the container runs or not.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use k8s_openapi::jiff::Timestamp;
use raftlog_proto::v1::NodeStatus;

use super::age::seconds_since;
use super::container::{PodProblem, container_problem};
use super::memory::OOM_KILLED;
use super::termination::last_termination;
use crate::resources::state_machine::NAME;
use crate::text::excerpt;

/// A container that has run for this time has started successfully.
const SETTLED_SECONDS: i64 = 10;

/// The state of a state machine's container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedStateMachineContainer {
    /// Whether Kubernetes considers it ready: it runs and has passed its startup probe.
    pub ready: bool,
    /// Whether Kubernetes considers all other containers of its pod ready.
    pub others_ready: bool,
    /// The number of its restarts.
    pub restarts: i32,
    /// The time for which it has run, if it runs.
    pub runs_seconds: Option<i64>,
    /// Time since it ended last, if it ever did.
    pub ended_seconds: Option<i64>,
    /// Why it does not run.
    pub problem: Option<PodProblem>,
}

impl ObservedStateMachineContainer {
    /// The view of the pod's container, if any. `node` is the status of the pod's node.
    pub(super) fn new(
        pod: &Pod,
        node: Option<&NodeStatus>,
        age_seconds: i64,
        now: Timestamp,
    ) -> Option<Self> {
        let statuses = pod.status.as_ref()?.container_statuses.as_deref()?;
        let status = statuses.iter().find(|status| status.name == NAME)?;
        let mut others = statuses.iter().filter(|status| status.name != NAME);
        let others_ready = others.all(|status| status.ready);
        let running = status.state.as_ref().and_then(|state| state.running.as_ref());
        let ended = last_termination(status);
        Some(Self {
            ready: status.ready,
            others_ready,
            restarts: status.restart_count,
            runs_seconds: running.map(|running| seconds_since(running.started_at.as_ref(), now)),
            ended_seconds: ended.map(|ended| seconds_since(ended.finished_at.as_ref(), now)),
            problem: problem(status, node, age_seconds),
        })
    }

    /// Whether it has run for long enough that the next pod may restart.
    pub fn is_settled(&self) -> bool {
        self.ready
            && self
                .runs_seconds
                .is_some_and(|seconds| seconds >= SETTLED_SECONDS)
    }
}

/// Why it does not run. After a crash, its exit says more than the message that Kubernetes delays the next start.
fn problem(status: &ContainerStatus, node: Option<&NodeStatus>, age_seconds: i64) -> Option<PodProblem> {
    const BACK_OFF: &str = "CrashLoopBackOff";
    let ends = status
        .state
        .as_ref()
        .is_some_and(|state| state.terminated.is_some());
    let waits = container_problem(status, age_seconds);
    let crashes = ends || waits.as_ref().is_some_and(|problem| problem.reason == BACK_OFF);
    match last_termination(status).filter(|_| crashes) {
        Some(end) => Some(PodProblem {
            reason: BACK_OFF.into(),
            message: excerpt(&format!("container {NAME}: {}", describe(status, end, node))),
            of_container: true,
        }),
        None => waits,
    }
}

fn describe(status: &ContainerStatus, end: &ContainerStateTerminated, node: Option<&NodeStatus>) -> String {
    let how = match (end.signal, end.reason.as_deref()) {
        (Some(signal), _) => format!("ended by signal {signal}"),
        (None, Some(OOM_KILLED)) => "was killed, as it used more memory than its limit".to_owned(),
        (None, Some(reason)) if reason != "Error" && reason != "Completed" => {
            format!("ended with exit code {} ({reason})", end.exit_code)
        }
        (None, _) => format!("ended with exit code {}", end.exit_code),
    };
    let restarts = match status.restart_count {
        0 => String::new(),
        1 => ", restarted once".to_owned(),
        count => format!(", restarted {count} times"),
    };
    // Its termination message may quote an operation, unless there has never been one.
    let has_no_operations = node.is_some_and(|node| node.ready && node.commit_index == 0);
    match end
        .message
        .as_deref()
        .filter(|_| has_no_operations)
        .map(output_tail)
    {
        Some(words) if !words.is_empty() => format!("{how}{restarts}: {words}"),
        _ => format!("{how}{restarts}"),
    }
}

/// The end of its termination message.
fn output_tail(text: &str) -> String {
    const CHARACTERS_MAX: usize = 160;
    let words: Vec<&str> = text.split_whitespace().collect();
    let joined = words.join(" ");
    let count = joined.chars().count();
    if count <= CHARACTERS_MAX {
        return joined;
    }
    let end: String = joined
        .chars()
        .skip(count.saturating_sub(CHARACTERS_MAX))
        .collect();
    format!("…{end}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: i64 = 1_000_000_100;

    fn view(machine: &Value, others_ready: bool) -> ObservedStateMachineContainer {
        view_beside(machine, others_ready, Some(&ready_node(0)))
    }

    fn ready_node(commit_index: u64) -> NodeStatus {
        NodeStatus {
            ready: true,
            commit_index,
            ..NodeStatus::default()
        }
    }

    fn view_beside(
        machine: &Value,
        others_ready: bool,
        node: Option<&NodeStatus>,
    ) -> ObservedStateMachineContainer {
        let status = |name: &str, ready: bool| json!({"name": name, "image": "x", "imageID": "", "ready": ready, "restartCount": 0});
        let mut own = status(NAME, false);
        own.as_object_mut()
            .unwrap()
            .extend(machine.as_object().unwrap().clone());
        let pod = json!({
            "metadata": {"name": "demo-0"},
            "status": {"containerStatuses": [status("node", others_ready), status("replicator", true), own]},
        });
        let now = Timestamp::from_second(NOW).unwrap();
        ObservedStateMachineContainer::new(&serde_json::from_value(pod).unwrap(), node, 100, now).unwrap()
    }

    fn at(seconds_ago: i64) -> String {
        Timestamp::from_second(NOW - seconds_ago).unwrap().to_string()
    }

    #[test]
    fn other_pods_have_no_state_machine() {
        let node = json!({"name": "node", "image": "x", "imageID": "", "ready": true, "restartCount": 0});
        for pod in [
            json!({"metadata": {"name": "demo-0"}}),
            json!({"metadata": {"name": "demo-0"}, "status": {"containerStatuses": [node]}}),
        ] {
            let view = ObservedStateMachineContainer::new(
                &serde_json::from_value(pod).unwrap(),
                None,
                0,
                Timestamp::UNIX_EPOCH,
            );
            assert_eq!(view, None);
        }
    }

    #[test]
    fn the_problem_of_a_crashed_container_is_its_exit() {
        let waits = |reason: &str| json!({"waiting": {"reason": reason, "message": "back-off 40s restarting failed container"}});
        let ended = |fields: Value| {
            let mut terminated = json!({"exitCode": 1, "reason": "Error", "finishedAt": at(9)});
            terminated
                .as_object_mut()
                .unwrap()
                .extend(fields.as_object().unwrap().clone());
            json!({"terminated": terminated})
        };
        let long = "x".repeat(5_000);
        for (state, last, restarts, reason, part) in [
            (
                waits("CrashLoopBackOff"),
                ended(json!({"message": "thread main panicked:\n  no such account"})),
                4,
                "CrashLoopBackOff",
                "container state-machine: ended with exit code 1, restarted 4 times: thread main panicked: no such account",
            ),
            (
                ended(json!({"exitCode": 137, "reason": "OOMKilled"})),
                json!({}),
                0,
                "CrashLoopBackOff",
                "was killed, as it used more memory than its limit",
            ),
            (
                waits("CrashLoopBackOff"),
                ended(json!({"exitCode": 139, "signal": 11})),
                1,
                "CrashLoopBackOff",
                "ended by signal 11, restarted once",
            ),
            (
                waits("CrashLoopBackOff"),
                ended(json!({"exitCode": 0, "reason": "Completed", "message": long})),
                2,
                "CrashLoopBackOff",
                "ended with exit code 0, restarted 2 times: …x",
            ),
            (
                waits("ImagePullBackOff"),
                json!({}),
                0,
                "ImagePullBackOff",
                "back-off 40s",
            ),
            (
                waits("CrashLoopBackOff"),
                json!({}),
                3,
                "CrashLoopBackOff",
                "back-off 40s",
            ),
        ] {
            let machine = json!({"state": state, "lastState": last, "restartCount": restarts});
            let view = view(&machine, true);
            let problem = view.problem.unwrap();
            assert_eq!(problem.reason, reason);
            assert!(
                problem.message.contains(part) && problem.message.chars().count() <= 300,
                "{part}: {}",
                problem.message
            );
            assert!(problem.of_container && view.runs_seconds.is_none());
        }
    }

    #[test]
    fn output_that_may_quote_an_operation_is_left_out() {
        let machine = json!({"state": {"terminated": {"exitCode": 1, "message": "cannot apply a secret"}}});
        for node in [Some(ready_node(1)), Some(NodeStatus::default()), None] {
            let problem = view_beside(&machine, true, node.as_ref()).problem.unwrap();
            assert_eq!(problem.message, "container state-machine: ended with exit code 1");
        }
    }

    #[test]
    fn a_running_container_settles_after_ten_seconds() {
        for (seconds, ready, settled) in [
            (0, true, false),
            (9, true, false),
            (10, true, true),
            (20, false, false),
        ] {
            let last = json!({"terminated": {"exitCode": 1, "finishedAt": at(30)}});
            let machine =
                json!({"state": {"running": {"startedAt": at(seconds)}}, "lastState": last, "ready": ready});
            let view = view(&machine, true);
            assert_eq!(
                (view.runs_seconds, view.ended_seconds, view.problem.as_ref()),
                (Some(seconds), Some(30), None)
            );
            assert_eq!(view.is_settled(), settled, "{seconds} s");
        }
    }

    #[test]
    fn the_readiness_of_other_containers_is_separate() {
        for others_ready in [true, false] {
            let view = view(
                &json!({"state": {"waiting": {"reason": "ContainerCreating"}}}),
                others_ready,
            );
            assert_eq!(view.others_ready, others_ready);
            assert_eq!(view.problem, None, "its creation takes a moment");
        }
    }
}
