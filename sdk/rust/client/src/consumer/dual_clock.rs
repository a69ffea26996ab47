//! A time on both the monotonic clock and the wall clock. Only the wall clock goes on while the machine is suspended.

use std::time::{Duration, Instant, SystemTime};

#[derive(Clone, Copy, Debug)]
pub(super) struct DualClockInstant {
    pub(super) monotonic: Instant,
    wall: SystemTime,
}

impl DualClockInstant {
    pub(super) fn now() -> Self {
        Self {
            monotonic: Instant::now(),
            wall: SystemTime::now(),
        }
    }

    /// The longer of the times that the two clocks have measured.
    pub(super) fn since(self, earlier: Self) -> Duration {
        let monotonic = self.monotonic.saturating_duration_since(earlier.monotonic);
        monotonic.max(self.wall.duration_since(earlier.wall).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspended_machine_counts_and_a_clock_that_was_set_back_does_not() {
        let hour = Duration::from_hours(1);
        let before = DualClockInstant::now();
        let after = DualClockInstant {
            wall: before.wall + hour,
            ..before
        };
        assert_eq!(after.since(before), hour);
        assert_eq!(before.since(after), Duration::ZERO);
    }
}
