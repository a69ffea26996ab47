//! The clock by which operations age.

use std::time::{Duration, SystemTime};

use raftlog_process::clock;
use raftlog_time::Time;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The wall clock of the start, advanced by the monotonic clock. So a wall clock that jumps ahead drops no history.
pub(super) struct AgeClock {
    ticks: Interval,
    started_at: Time,
    /// The time since 1970 at the start.
    started_on: Duration,
}

impl AgeClock {
    pub(super) fn ticking(every: Duration) -> Self {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            ticks,
            started_on: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
            started_at: clock::now(),
        }
    }
}

/// Waits for the next tick, and returns the time in milliseconds since 1970; never returns without a clock.
pub(super) async fn next_tick(ages: &mut Option<AgeClock>) -> u64 {
    let Some(ages) = ages else {
        return std::future::pending().await;
    };
    ages.ticks.tick().await;
    let since = ages.started_on.saturating_add(clock::now() - ages.started_at);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
