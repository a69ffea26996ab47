//! Decides how far the position has to be stored, and holds a consumer until the checkpoint of its command is committed.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

use crate::consumer::Consumer;
use crate::consumer::parts::backlog::DeliveryBacklog;
use crate::consumer::parts::checkpoints::ConsumerCheckpointTracker;
use crate::consumer::parts::queues::DeliveryQueueSchedulingClass;
use crate::consumer::parts::schedule::ConsumerWakeupSchedule;

/// If a consumer has no workers and its position passes only operations that do not match, the position is stored at this interval.
const IDLE_POSITION_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct ConsumerCheckpointHandler<'a> {
    backlog: &'a mut DeliveryBacklog,
    checkpoints: &'a mut ConsumerCheckpointTracker,
    schedule: &'a mut ConsumerWakeupSchedule,
}

impl<'a> ConsumerCheckpointHandler<'a> {
    pub(crate) fn of(consumer: &'a mut Consumer) -> Self {
        Self {
            backlog: &mut consumer.backlog,
            checkpoints: &mut consumer.checkpoints,
            schedule: &mut consumer.schedule,
        }
    }

    /// Holds the whole consumer until this command is committed.
    pub(crate) fn hold(&mut self, command: u64) {
        self.checkpoints.hold(command, self.schedule);
    }

    /// Ends the holds of the commands up to this number, which are committed.
    pub(crate) fn commands_committed(&mut self, committed: u64) {
        self.checkpoints.end_hold(committed, self.schedule);
        self.backlog.queues.committed_command = committed;
        let has_released = self
            .backlog
            .queues
            .release_due(DeliveryQueueSchedulingClass::Held, committed);
        if has_released {
            self.schedule.wake();
        }
    }

    pub(crate) fn hand_over_leases(&mut self) {
        self.checkpoints.hand_over_leases();
    }

    /// Scans up to `commit`, so that the position passes the operations that do not match. If the consumer has no workers, the new position
    /// is stored only at [`IDLE_POSITION_INTERVAL`]. It counts as having workers while it is [active](ConsumerWakeupSchedule).
    ///
    /// The epoch calls this for all consumers at its `POSITION_INTERVAL`, not for each commit.
    pub(crate) fn follow_commit(&mut self, now: MonotonicTime, commit: OperationIndex) {
        self.scan_through(commit);
        self.backlog.queues.groups.catch_up_with_sweep();
        if self.schedule.is_active() {
            self.store_position_through(commit);
        } else if now >= self.checkpoints.stored_at() + IDLE_POSITION_INTERVAL {
            self.store_position_through(self.backlog.position());
        }
    }

    /// Scans up to the committed `index`, and has every move of the position stored until it gets there.
    pub(crate) fn store_position_through(&mut self, index: OperationIndex) {
        let is_further = self.checkpoints.store_position_through(index);
        if is_further {
            self.scan_through(index);
        }
    }

    fn scan_through(&mut self, index: OperationIndex) {
        self.backlog.want_through(index);
        self.schedule.wake();
    }
}
