//! The time span of a load.

use std::time::{Duration, Instant};

/// The time span of a load: a warm-up, and then the measured time until the end.
#[derive(Clone, Copy, Debug)]
pub struct LoadTestTimeSpan {
    /// Start of the load.
    pub begin: Instant,
    /// Start of the measured time.
    pub from: Instant,
    /// End of the measured time and of the load, exclusive.
    pub until: Instant,
}

impl LoadTestTimeSpan {
    /// A load that starts now, with a warm-up that is not measured.
    pub fn from_now(warm_up: Duration, duration: Duration) -> Self {
        let begin = Instant::now();
        let from = begin + warm_up;
        Self {
            begin,
            from,
            until: from + duration,
        }
    }

    /// Whether `at` is within the measured time.
    pub fn measures(&self, at: Instant) -> bool {
        at >= self.from && at < self.until
    }

    /// The length of the measured time.
    pub fn measured(&self) -> Duration {
        self.until.duration_since(self.from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_time_excludes_the_warm_up_and_the_end() {
        let span = LoadTestTimeSpan::from_now(Duration::from_secs(1), Duration::from_secs(2));
        for (milliseconds, expected) in [
            (0, false),
            (999, false),
            (1000, true),
            (2999, true),
            (3000, false),
        ] {
            let at = span.begin + Duration::from_millis(milliseconds);
            assert_eq!(span.measures(at), expected, "{milliseconds}");
        }
        assert_eq!(span.measured(), Duration::from_secs(2));
    }
}
