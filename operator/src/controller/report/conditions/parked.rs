//! Condition `OperationsParked`: an executor has set operations aside, so that a failing subject does not stop the others.

use kube::ResourceExt as _;

use super::Context;
use crate::controller::report::condition::{ConditionState, OPERATIONS_PARKED};
use crate::controller::view::executor::reported_executor;

/// The reason while nothing more can be parked, so that execution waits.
pub const PARKING_FULL: &str = "ParkingFull";

impl Context<'_> {
    /// The message has no counts, which would change the status with every operation.
    pub(super) fn operations_parked(&self) -> ConditionState {
        let pods = self.observed.pods.values();
        let executors: Vec<_> = pods
            .filter_map(|pod| Some((&pod.name, reported_executor(pod.node.as_ref()?)?)))
            .collect();
        if executors.is_empty() {
            return ConditionState::unknown(
                OPERATIONS_PARKED,
                "NotReported",
                "no replicator reports its executor",
            );
        }
        let holding: Vec<_> = executors
            .iter()
            .filter_map(|(pod, executor)| Some((pod.as_str(), executor.parking.as_ref()?)))
            .filter(|(_, parking)| parking.operations > 0)
            .collect();
        if holding.is_empty() {
            return ConditionState::new(
                OPERATIONS_PARKED,
                false,
                "NoneParked",
                "no operation is parked, as far as pods report",
            );
        }
        let (reason, state) = if holding.iter().any(|(_, parking)| parking.full) {
            (PARKING_FULL, "no more fit, so execution waits")
        } else if holding.iter().any(|(_, parking)| parking.given_up > 0) {
            (
                "GivenUp",
                "some are given up, and wait for parked retry or parked drop",
            )
        } else {
            ("Retrying", "they are retried")
        };
        let pods: Vec<&str> = holding.iter().map(|(pod, _)| *pod).collect();
        let message = format!(
            "operations are parked in {}; {state}: see kubectl raft parked {} list",
            pods.join(", "),
            self.desired.cluster.name_any()
        );
        ConditionState::new(OPERATIONS_PARKED, true, reason, message)
    }
}
