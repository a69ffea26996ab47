//! Time as the cores see it: passed in, never read from a clock.

use std::ops::{Add, Sub};
use std::time::Duration;

/// Microseconds on a clock that also counts while the host is suspended (`CLOCK_BOOTTIME`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct MonotonicTime(pub u64);

impl MonotonicTime {
    /// Later than anything that happens.
    pub const NEVER: Self = Self(u64::MAX);
}

impl Add<Duration> for MonotonicTime {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub for MonotonicTime {
    type Output = Duration;

    /// Zero where `earlier` is later.
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// A reading of a wall clock: microseconds since 1970 in UTC. Unlike [`MonotonicTime`], it can jump, and differs between hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct UnixMicros(pub u64);

impl UnixMicros {
    /// The same reading as a duration, for callers that need another unit.
    pub fn since_1970(self) -> Duration {
        Duration::from_micros(self.0)
    }
}

impl Add<Duration> for UnixMicros {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self((MonotonicTime(self.0) + span).0)
    }
}

impl Sub for UnixMicros {
    type Output = Duration;

    /// Zero where `earlier` is later.
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// The whole milliseconds of a duration, for messages.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
