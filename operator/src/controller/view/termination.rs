//! The latest termination of a container, which Kubernetes keeps in one of two fields.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus};

/// The latest termination of the container.
pub(super) fn last_termination(status: &ContainerStatus) -> Option<&ContainerStateTerminated> {
    let mut states = status.state.iter().chain(&status.last_state);
    states.find_map(|state| state.terminated.as_ref())
}
