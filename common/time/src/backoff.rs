//! Exponential backoff: the wait between attempts doubles up to a limit.

use std::time::Duration;

/// The backoff state of one retried action. Callers that count failures themselves use only [`ExponentialBackoff::after`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExponentialBackoff {
    first: Duration,
    longest: Duration,
    /// Failures since the last success.
    failures: u64,
}

impl ExponentialBackoff {
    /// Begins with `first`, and never waits longer than `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
        }
    }

    /// The wait after this many consecutive failures, of which the first is 1.
    pub fn after(&self, failures: u64) -> Duration {
        let doublings = u32::try_from(failures.saturating_sub(1)).unwrap_or(u32::MAX);
        let doubled = self.first.saturating_mul(2_u32.saturating_pow(doublings));
        doubled.min(self.longest)
    }

    /// Counts a failure, and returns the wait before the next attempt.
    pub fn fail(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.after(self.failures)
    }

    /// Starts over after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Failures since the last success.
    pub fn failures(&self) -> u64 {
        self.failures
    }
}

/// Between half and all of `wait` for `random` from 0 to 1, so that processes that failed together do not retry together.
pub fn jitter(wait: Duration, random: f64) -> Duration {
    // Unlike `mul_f64`, this does not panic where rounding passes the longest duration.
    let seconds = wait.as_secs_f64() * (0.5 + random.clamp(0.0, 1.0) / 2.0);
    Duration::try_from_secs_f64(seconds).unwrap_or(wait)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_limit_and_start_over_after_a_success() {
        let mut backoff = ExponentialBackoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let waits: Vec<u128> = (0..100).map(|_| backoff.fail().as_millis()).collect();
        assert_eq!(waits[..5], [50, 100, 200, 400, 800]);
        assert!(waits[5..].iter().all(|&wait| wait == 1_000));
        assert_eq!(backoff.after(u64::MAX).as_millis(), 1_000);
        backoff.reset();
        assert_eq!(backoff.fail().as_millis(), 50);
    }

    #[test]
    fn jitter_takes_up_to_half_of_a_wait() {
        let waits =
            [-1.0, 0.0, 0.5, 1.0, f64::NAN].map(|random| jitter(Duration::from_secs(4), random).as_secs());
        assert_eq!(waits, [2, 2, 3, 4, 4]);
        assert_eq!(jitter(Duration::MAX, 1.0), Duration::MAX);
    }
}
