//! How often a watch reports that its filter has passed over operations. The first report after a pause is sent at once, so that a client
//! can wait for its own write.

use std::time::Duration;

/// A client may store each report, so they must not come faster than a slow database commits.
const INTERVAL_MIN: Duration = Duration::from_millis(200);
/// Each watch lengthens the interval by this, so that a process sends at most 500 reports in a second.
const INTERVAL_PER_WATCH: Duration = Duration::from_millis(2);
/// An idle watch gets a message after this time in any case.
const INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The least time between two reports to a watch, in a process that serves this many.
pub fn progress_interval(watches: i64) -> Duration {
    let watches = u32::try_from(watches).unwrap_or(u32::MAX);
    (INTERVAL_PER_WATCH * watches).clamp(INTERVAL_MIN, INTERVAL_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_watches_get_fewer_reports() {
        let intervals = [0, 100, 1_000, 50_000].map(|watches| progress_interval(watches).as_millis());
        assert_eq!(intervals, [200, 200, 2_000, 5_000]);
    }
}
