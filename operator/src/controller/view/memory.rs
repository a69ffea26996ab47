//! Containers that were killed for lack of memory. Their logs do not say so, and they may run again a second later.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use super::age::seconds_since;
use super::termination::last_termination;
use crate::resources::{bootstrap, state_machine};

/// The kubelet's reason for an OOM kill, and the reason in conditions and Events.
pub const OOM_KILLED: &str = "OOMKilled";
/// A kill counts as a fault for this time. Kubernetes forgets a container's crashes after the same time.
const RECENT_SECONDS: i64 = 600;

/// A container whose latest termination was an OOM kill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OomKill {
    /// One line: the pod, the container, the time, and what to do.
    pub message: String,
    /// The time since the kill.
    pub seconds: i64,
    /// Whether the cluster needs the container. It does not need the web UI or the test client.
    pub is_needed: bool,
}

impl OomKill {
    /// The kills that the status of a pod shows.
    pub fn all_of(pod: &Pod, now: Timestamp) -> Vec<Self> {
        let lists = pod
            .status
            .iter()
            .flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
        let kills = lists.flatten().flatten().filter_map(|status| {
            let end = last_termination(status)?;
            let cause = oom_message(&status.name, end)?;
            let at = end.finished_at.as_ref()?;
            Some(Self {
                message: format!(
                    "at {}, container {} of pod {} {cause}",
                    at.0,
                    status.name,
                    pod.name_any()
                ),
                seconds: seconds_since(Some(at), now),
                is_needed: !["console", "client"].contains(&status.name.as_str()),
            })
        });
        kills.collect()
    }

    /// Whether it is still worth a warning.
    pub fn is_recent(&self) -> bool {
        self.seconds < RECENT_SECONDS
    }
}

/// The cause and the remedy, if the container was OOM-killed.
pub(super) fn oom_message(container: &str, end: &ContainerStateTerminated) -> Option<String> {
    if end.reason.as_deref() != Some(OOM_KILLED) {
        return None;
    }
    let place = match container {
        "node" | "replicator" | "archive" | "console" | bootstrap::NAME => {
            &format!("spec.resources.{container}")
        }
        "client" => "spec.resources.testClient",
        "deliver" => "spec.resources",
        state_machine::NAME => "spec.replicator.executor.stateMachine.resources",
        _ => "the settings of that sidecar",
    };
    Some(format!(
        "was killed for lack of memory ({OOM_KILLED}): raise the memory limit and request in {place}"
    ))
}
