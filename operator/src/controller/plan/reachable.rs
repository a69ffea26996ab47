//! Decides whether Services publish unready pods. Kubernetes removes a pod from its Services while any of its containers is unready. But
//! a node serves without its state machine, and an operation that crashes all state machines must not make the cluster unreachable.

use super::DesiredRaftCluster;
use crate::controller::view::ObservedRaftCluster;
use crate::controller::view::pod::ObservedKubePod;

/// Kubernetes resets the back-off of a container after this time without a crash.
const BACK_OFF_SECONDS: i64 = 600;
/// A single restart may be an accident.
const RESTARTS_MIN: i32 = 2;

/// Whether Services have to publish unready pods.
pub(super) fn publish_unready(desired: &DesiredRaftCluster<'_>, observed: &ObservedRaftCluster) -> bool {
    let mut wanted = observed.pods.range(..=desired.replicas());
    wanted.any(|(_, pod)| !pod.deleting && serves_unready(pod))
}

/// Whether only the state machine keeps the pod from being ready, now or after its next crash.
fn serves_unready(pod: &ObservedKubePod) -> bool {
    let crashes = pod.state_machine.as_ref().is_some_and(|machine| {
        machine.restarts >= RESTARTS_MIN
            && machine
                .ended_seconds
                .is_some_and(|seconds| seconds < BACK_OFF_SECONDS)
    });
    pod.waits_for_state_machine_only() || crashes
}
