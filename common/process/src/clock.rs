//! The two clocks of the host. Runtimes read them here, and pass the readings to the pure cores.

use std::time::{Duration, SystemTime};

use raftlog_time::{MonotonicTime, UnixMicros};
use rustix::time::{ClockId, clock_gettime};

const MICROS_PER_SECOND: u64 = 1_000_000;
const NANOS_PER_MICRO: u64 = 1_000;
/// A wait for the wall clock reads it at this interval, because timers notice neither its jumps nor a suspension of the host.
const WALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The current time of a clock that also runs while the host is suspended: after a suspension, a node must not take its lease or its
/// leader for current. The clock starts at an arbitrary time and never goes back.
pub fn now() -> MonotonicTime {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS, the monotonic clock also runs during suspension.
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::Monotonic;
    let now = clock_gettime(CLOCK);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanoseconds = u64::try_from(now.tv_nsec).unwrap_or(0);
    MonotonicTime(
        seconds
            .saturating_mul(MICROS_PER_SECOND)
            .saturating_add(nanoseconds / NANOS_PER_MICRO),
    )
}

/// The current time of the wall clock, which can jump. It is 0 if the clock is set to a time before 1970.
pub fn wall() -> UnixMicros {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    UnixMicros(since_1970.as_micros().try_into().unwrap_or(u64::MAX))
}

/// Waits until the wall clock has reached this time; without a time, for ever.
pub async fn wait_for_wall(time: Option<UnixMicros>) {
    let Some(time) = time else {
        return std::future::pending().await;
    };
    while wall() < time {
        tokio::time::sleep(WALL_CHECK_INTERVAL.min(time - wall())).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_never_goes_back() {
        let first = now();
        assert!(first > MonotonicTime(0));
        assert!(now() >= first);
    }
}
