//! The delay and the pause of one consumer, which decide when its operations may be leased.

use std::time::Duration;

use raftlog_consumer_model::stored::StoredConsumer;
use raftlog_proto::v1::{self, ConsumerSettings};
use raftlog_time::UnixMicros;

use super::{ConsumerSimWorld, SimClockReading, SubjectIndexModel};
use crate::coverage::CoveragePoint;
use crate::violation::{InvariantResult, check_invariant};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DeliveryScheduleModel {
    pub(super) delay: Duration,
    pub(super) is_paused: bool,
}

impl DeliveryScheduleModel {
    pub(super) fn of(stored: &StoredConsumer) -> Self {
        Self {
            delay: Duration::from_millis(stored.settings.to_wire().delay_milliseconds()),
            is_paused: stored.settings.is_paused(),
        }
    }

    /// The schedule after a declaration with `update`. Only a caller without a name shortens the delay at once.
    pub(super) fn with(self, worker: &str, given: &ConsumerSettings) -> Self {
        let declared = given.delay_milliseconds.map(Duration::from_millis);
        let taken = declared.filter(|delay| worker.is_empty() || *delay > self.delay);
        Self {
            delay: taken.unwrap_or(self.delay),
            ..self
        }
    }

    pub(super) fn due_time(self, index: u64, log: &SubjectIndexModel) -> UnixMicros {
        log.time_of(index) + self.delay
    }

    /// The operations up to this index are due by the node's latest report.
    pub(super) fn last_due(self, moment: SimClockReading, log: &SubjectIndexModel) -> u64 {
        if self.delay.is_zero() {
            return u64::MAX;
        }
        log.last_with_time(|time| Some(moment.corrections.time_at_age(time, self.delay)) <= moment.reported)
            .0
    }

    pub(super) fn check_lease(
        self,
        moment: SimClockReading,
        lease: &v1::Lease,
        world: &mut ConsumerSimWorld,
    ) -> InvariantResult {
        check_invariant(!self.is_paused, "a paused consumer gives no lease", || {
            format!("'{}' is leased", lease.subject)
        })?;
        if !self.delay.is_zero() {
            world.coverage.count(CoveragePoint::LeasedAfterDelay);
        }
        let last_due = self.last_due(moment, &world.log);
        let early = lease
            .operations
            .iter()
            .find(|operation| operation.index > last_due);
        check_invariant(
            early.is_none(),
            "no operation is leased before its time plus the delay",
            || format!("{early:?} is leased at {moment:?} with {self:?}"),
        )
    }
}
