//! Tracks whether a consumer is active, and when it has to be polled.

use std::time::Duration;

use raftlog_time::MonotonicTime;

use super::backlog::DeliveryBacklog;
use crate::AT_ONCE;

/// A consumer is **active** for this long after the last call of a worker, or after a retry or a drop. Only an active consumer caches
/// operations.
const ACTIVE_FOR: Duration = Duration::from_secs(10);

/// Every event that may give a poll work has to call [`Self::wake`] or [`Self::activate`].
#[derive(Debug)]
pub(crate) struct ConsumerWakeupSchedule {
    /// `None` if the consumer is not active.
    active_until: Option<MonotonicTime>,
    deadline: MonotonicTime,
}

impl ConsumerWakeupSchedule {
    pub(crate) fn new() -> Self {
        Self {
            active_until: None,
            deadline: AT_ONCE,
        }
    }

    /// When the consumer has to be polled.
    pub(crate) fn deadline(&self) -> MonotonicTime {
        self.deadline
    }

    /// Has the consumer polled at once.
    pub(crate) fn wake(&mut self) {
        self.deadline = AT_ONCE;
    }

    /// Ends a poll. The next is at the first of these times that is in the future, or when the consumer becomes inactive.
    pub(crate) fn sleep(&mut self, now: MonotonicTime, times: impl Iterator<Item = MonotonicTime>) {
        let future = times.chain(self.active_until).filter(|time| *time > now);
        self.deadline = future.min().unwrap_or(MonotonicTime::NEVER);
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active_until.is_some()
    }

    /// Discards the matches that an inactive consumer has scanned. The log may have dropped them since, and only a new scan can tell.
    pub(crate) fn forget_idle_scan(&self, backlog: &mut DeliveryBacklog) {
        if !self.is_active() {
            backlog.read_ahead.clear();
        }
    }

    pub(crate) fn activate(&mut self, now: MonotonicTime, backlog: &mut DeliveryBacklog) {
        self.forget_idle_scan(backlog);
        self.active_until = Some(now + ACTIVE_FOR);
        self.wake();
    }

    pub(crate) fn deactivate_if_idle(&mut self, now: MonotonicTime, backlog: &mut DeliveryBacklog) {
        if self.active_until.take_if(|until| *until <= now).is_some() {
            backlog.read_ahead.clear();
        }
    }
}
