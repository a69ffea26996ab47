//! Holds operations back until the consumer's delay has passed.
//!
//! Times never decrease along the log, so the position simply waits before the first scheduled match, and later ones cost nothing. An open
//! queue can have scheduled operations only if the delay has grown, or a new leader's time is behind. Each lease checks for that.
//!
//! Only the node's reports of the log time make an operation due. No clock of the replicator does.

use std::sync::Arc;
use std::time::Duration;

use raftlog_time::UnixMicros;

use super::Consumer;
use super::pulls::WaitingPull;
use super::queue::{CachedOperation, OpenQueue, OpenQueueState};
use super::queues::QueueListKind;
use crate::{AT_ONCE, ConsumerContext};

impl Consumer {
    /// The operations whose time is at most this are due.
    pub(super) fn due_through(&self, context: &ConsumerContext) -> UnixMicros {
        due_after(self.settings.delay, context)
    }

    /// Whether the worker of a pull has declared a longer delay than the consumer has, as after a restore or an administrator's update.
    pub(super) fn has_own_delay(&self, pull: &WaitingPull) -> bool {
        pull.delay > self.settings.delay
    }

    /// Whether the worker's own longer delay withholds an operation from this pull. Other workers may get it.
    pub(super) fn is_early_for(
        &self,
        pull: &WaitingPull,
        operation: &CachedOperation,
        context: &ConsumerContext,
    ) -> bool {
        self.has_own_delay(pull) && operation.time() > due_after(pull.delay, context)
    }

    /// When an operation with this time is due. The time 0 means "unknown", and stays 0.
    pub(super) fn due_time(&self, time: UnixMicros) -> UnixMicros {
        if time.0 == 0 {
            time
        } else {
            time + self.settings.delay
        }
    }

    /// Asks for a poll if the node's latest report may have made an operation due.
    pub(crate) fn log_time_reported(&mut self, context: &ConsumerContext) {
        let due_through = self.due_through(context);
        let has_due_match = self
            .read_ahead
            .first_scheduled()
            .is_some_and(|(_, time)| time <= due_through);
        let has_due_queue = self.queues.due(QueueListKind::Scheduled, due_through.0).is_some();
        if has_due_match || has_due_queue || self.pulls.iter().any(|pull| self.has_own_delay(pull)) {
            self.deadline = AT_ONCE;
        }
    }

    /// Makes the operations that have become due available for leases.
    pub(super) fn release_due(&mut self, context: &ConsumerContext) {
        let due_through = self.due_through(context);
        self.read_ahead.release(due_through, &self.settings);
        while let Some(subject) = self.queues.due(QueueListKind::Scheduled, due_through.0) {
            let ready = self.queues.next_turn();
            self.queues.edit(&subject, |queue| queue.state = ready);
        }
    }

    /// Has a queue that was chosen for a lease wait if its next operation is not due. Returns whether it waits.
    pub(super) fn postpone_if_scheduled(&mut self, subject: &Arc<str>, due_through: UnixMicros) -> bool {
        let first = self
            .queues
            .all()
            .get(subject)
            .and_then(|queue| queue.cached.front());
        let Some(time) = first
            .map(CachedOperation::time)
            .filter(|time| *time > due_through)
        else {
            return false;
        };
        self.queues.edit(subject, |queue| {
            queue.state = OpenQueueState::Scheduled { time };
            queue.rewind();
        });
        true
    }

    /// Whether only the delay keeps an open queue from its next lease.
    pub(super) fn is_scheduled(&self, queue: &OpenQueue, context: &ConsumerContext) -> bool {
        !queue.is_leased() && !queue.has_failed() && queue.time > self.due_through(context)
    }
}

/// The operations whose time is at most the result have waited for this delay.
fn due_after(delay: Duration, context: &ConsumerContext) -> UnixMicros {
    if delay.is_zero() {
        return UnixMicros(u64::MAX);
    }
    let reported = context.log_clock.map_or(0, |clock| clock.reported.0);
    let delay = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
    UnixMicros(reported.saturating_sub(delay))
}
