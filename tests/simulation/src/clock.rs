//! The clock of a pod. It has its own start value, drifts, and may jump ahead.

use std::time::Duration;

use raftlog_time::MonotonicTime;

/// The rate of an exact clock.
pub(crate) const TRUE_RATE: u64 = 1_000_000;

/// A monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SimClock {
    /// True time of the last adjustment.
    since: MonotonicTime,
    /// Clock time at that moment.
    local_time_then: MonotonicTime,
    /// Microseconds on this clock per true second.
    rate: u64,
}

impl SimClock {
    /// Creates a clock that shows `shown` at the true time `now`.
    pub(crate) fn new(now: MonotonicTime, shown: MonotonicTime, rate: u64) -> Self {
        Self {
            since: now,
            local_time_then: shown,
            rate: rate.max(1),
        }
    }

    /// The clock time at the true time `now`.
    pub(crate) fn local_time(&self, now: MonotonicTime) -> MonotonicTime {
        let passed = u128::from(now.0.saturating_sub(self.since.0)) * u128::from(self.rate);
        let passed = u64::try_from(passed / u128::from(TRUE_RATE)).unwrap_or(u64::MAX);
        MonotonicTime(self.local_time_then.0.saturating_add(passed))
    }

    /// The first true time at which the clock shows `shown`.
    pub(crate) fn true_time_of(&self, shown: MonotonicTime) -> MonotonicTime {
        if shown == MonotonicTime::NEVER {
            return MonotonicTime::NEVER;
        }
        let remaining = u128::from(shown.0.saturating_sub(self.local_time_then.0)) * u128::from(TRUE_RATE);
        let passed = u64::try_from(remaining.div_ceil(u128::from(self.rate))).unwrap_or(u64::MAX);
        MonotonicTime(self.since.0.saturating_add(passed))
    }

    /// Advances the clock.
    pub(crate) fn jump(&mut self, now: MonotonicTime, ahead: Duration) {
        *self = Self::new(now, self.local_time(now) + ahead, self.rate);
    }

    /// Changes the rate.
    pub(crate) fn drift(&mut self, now: MonotonicTime, rate: u64) {
        *self = Self::new(now, self.local_time(now), rate);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn true_time_of_a_deadline_is_exact() {
        for rate in [900_000, 999_999, TRUE_RATE, 1_000_001, 1_100_000] {
            let mut clock = SimClock::new(MonotonicTime(1_000), MonotonicTime(77), rate);
            clock.jump(MonotonicTime(5_000), Duration::from_secs(1));
            clock.drift(MonotonicTime(9_000), rate + 1);
            for deadline in [1_100_000, 1_234_567, 98_765_432] {
                let at = clock.true_time_of(MonotonicTime(deadline));
                assert!(
                    clock.local_time(at) >= MonotonicTime(deadline),
                    "{rate}: too early"
                );
                assert!(
                    clock.local_time(MonotonicTime(at.0 - 1)) < MonotonicTime(deadline),
                    "{rate}: too late"
                );
            }
        }
        assert_eq!(
            SimClock::new(MonotonicTime(0), MonotonicTime(0), 1).true_time_of(MonotonicTime::NEVER),
            MonotonicTime::NEVER
        );
    }
}
