//! The clock by which operations age.

use std::time::Duration;

use raftlog_model::clock::{JUMP_WAIT_MAX, STEP_MAX};
use raftlog_process::clock;
use raftlog_time::MonotonicTime;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Ticks with the time of the wall clock, without its brief jumps, which would drop history.
///
/// A jump that lasts for [`JUMP_WAIT_MAX`] has corrected the clock. It has to be followed, because the next start goes by the wall clock
/// again.
pub(super) struct RetentionAgeClock {
    ticks: Interval,
    trusted: TrustedWallClockReading,
}

impl RetentionAgeClock {
    pub(super) fn ticking(every: Duration) -> Self {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let trusted = TrustedWallClockReading::new(clock::now(), clock::wall().since_1970());
        Self { ticks, trusted }
    }
}

/// Waits for the next tick, and returns the time in milliseconds since 1970; never returns without a clock.
pub(super) async fn next_tick(ages: &mut Option<RetentionAgeClock>) -> u64 {
    let Some(ages) = ages else {
        return std::future::pending().await;
    };
    ages.ticks.tick().await;
    let since_1970 = ages.trusted.read(clock::now(), clock::wall().since_1970());
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

/// The last reading of the wall clock that was trusted.
struct TrustedWallClockReading {
    read_at: MonotonicTime,
    since_1970: Duration,
    /// When the wall clock was first seen to differ.
    jumped_at: Option<MonotonicTime>,
}

impl TrustedWallClockReading {
    fn new(read_at: MonotonicTime, since_1970: Duration) -> Self {
        Self {
            read_at,
            since_1970,
            jumped_at: None,
        }
    }

    /// The time since 1970, given both clocks.
    fn read(&mut self, now: MonotonicTime, wall: Duration) -> Duration {
        let expected = self.since_1970.saturating_add(now - self.read_at);
        if wall.abs_diff(expected) > STEP_MAX && now - *self.jumped_at.get_or_insert(now) < JUMP_WAIT_MAX {
            return expected;
        }
        *self = Self::new(now, wall);
        wall
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jump_that_lasts_is_followed() {
        let start = clock::now();
        let mut trusted = TrustedWallClockReading::new(start, Duration::from_mins(1_000));
        for (minute, wall, expected) in [
            (1, 1_001, 1_001),
            (2, 9_002, 1_002),
            (3, 1_003, 1_003),
            (30, 5_030, 1_030),
            (49, 5_049, 1_049),
            (50, 5_050, 5_050),
            (51, 51, 5_051),
        ] {
            let read = trusted.read(start + Duration::from_mins(minute), Duration::from_mins(wall));
            assert_eq!(read, Duration::from_mins(expected), "minute {minute}");
        }
    }
}
