//! Condition `OperationsParked`: an executor has set operations aside, so that a failing subject does not stop the others.

use kube::ResourceExt as _;
use raftlog_health::member;

use super::ClusterStatusContext;
use crate::controller::report::condition::{OPERATIONS_PARKED, StatusConditionValue};

/// The reason while nothing more can be parked, so that execution waits.
pub const PARKING_FULL: &str = "ParkingFull";

impl ClusterStatusContext<'_> {
    /// The condition `OperationsParked`. Its message has no counts, because they would change the status with every operation.
    pub(super) fn operations_parked(&self) -> StatusConditionValue {
        if self
            .observed
            .statuses()
            .all(|status| member::executor(status).is_none())
        {
            return StatusConditionValue::unknown(
                OPERATIONS_PARKED,
                "NotReported",
                "no replicator reports its executor",
            );
        }
        let mut holding = self.situation.parking();
        holding.retain(|(_, parking)| parking.operations > 0 || parking.full);
        if holding.is_empty() {
            return StatusConditionValue::new(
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
        let pods = self.pods_with(|status| holding.iter().any(|(node, _)| *node == status.node));
        if holding.iter().all(|(_, parking)| parking.operations == 0) {
            let message = format!(
                "an operation is too large to be parked in {pods}; execution waits: raise retry.parkedMax"
            );
            return StatusConditionValue::new(OPERATIONS_PARKED, true, reason, message);
        }
        let message = format!(
            "operations are parked in {pods}; {state}: see kubectl raft parked {} list",
            self.desired.cluster.name_any()
        );
        StatusConditionValue::new(OPERATIONS_PARKED, true, reason, message)
    }
}
