//! Holds operations back until the consumer's delay has passed.
//!
//! Times never decrease along the log, so the position simply waits before the first scheduled match, and later ones cost nothing. An open
//! queue can have scheduled operations only if the delay has grown, a new leader's time is behind, or clocks were corrected.
//! Each lease checks for that.
//!
//! Only the node's reports of the log time make an operation due. No clock of the replicator does.

use std::time::Duration;

use raftlog_consumer_model::settings::ValidatedConsumerSettings;
use raftlog_time::UnixMicros;

use super::parts::queue::OpenQueue;
use crate::ConsumerContext;

/// The operations whose time is at most this are due.
pub(super) fn due_through(settings: &ValidatedConsumerSettings, context: &ConsumerContext) -> UnixMicros {
    due_after(settings.delay, context)
}

/// When an operation with this time is due. The time 0 means "unknown", and stays 0.
pub(super) fn due_time(settings: &ValidatedConsumerSettings, time: UnixMicros) -> UnixMicros {
    if time.0 == 0 { time } else { time + settings.delay }
}

/// Whether only the delay keeps an open queue from its next lease.
pub(super) fn is_scheduled(
    queue: &OpenQueue,
    settings: &ValidatedConsumerSettings,
    context: &ConsumerContext,
) -> bool {
    !queue.is_leased() && !queue.has_failed() && queue.time > due_through(settings, context)
}

/// The operations whose time is at most the result have waited for this delay.
pub(super) fn due_after(delay: Duration, context: &ConsumerContext) -> UnixMicros {
    if delay.is_zero() {
        return UnixMicros(u64::MAX);
    }
    context
        .clock_corrections
        .aged_through(context.log_clock.reported, delay)
}
