//! Condition `OperationsParked`: an executor has set operations aside, so that a failing subject does not stop the others.

use kube::ResourceExt as _;
use raftlog_health::{HealthFindingKind, member};

use super::ClusterStatusContext;
use crate::controller::report::condition::{OPERATIONS_PARKED, StatusConditionValue};
use crate::controller::report::findings::NO_ADVICE;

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
        let findings = raftlog_health::findings(self.health, NO_ADVICE);
        let find = |kind| findings.iter().find(|finding| finding.problem == kind);
        let full = find(HealthFindingKind::ParkingFull);
        let parked = find(HealthFindingKind::Parked);
        if full.is_none() && parked.is_none() {
            return StatusConditionValue::new(
                OPERATIONS_PARKED,
                false,
                "NoneParked",
                "no operation is parked, as far as pods report",
            );
        }
        let holds = |node| {
            full.iter()
                .chain(&parked)
                .any(|finding| finding.nodes.contains(&node))
        };
        let mut parking = self.health.parking().into_iter();
        let (reason, state) = if full.is_some() {
            (PARKING_FULL, "no more fit, so execution waits")
        } else if parking.any(|(node, parking)| holds(node) && parking.given_up > 0) {
            (
                "GivenUp",
                "some are given up, and wait for parked retry or parked drop",
            )
        } else {
            ("Retrying", "they are retried")
        };
        let pods = self.pods_with(|status| holds(status.node));
        if parked.is_none() {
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
