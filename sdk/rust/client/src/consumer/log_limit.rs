//! Bounds the rate of a worker's warnings of one kind. Pure.

use std::time::{Duration, Instant};

const LINES_PER_PERIOD: u32 = 10;
const PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct WarningRateLimiter {
    period_ends: Option<Instant>,
    lines: u32,
    omitted: u64,
}

impl WarningRateLimiter {
    /// Returns `None` if a line is to be omitted. Otherwise returns its end, which says how many were omitted before it, if any.
    pub(super) fn admit(&mut self, now: Instant) -> Option<String> {
        if self.period_ends.is_none_or(|ends| now >= ends) {
            self.period_ends = Some(now + PERIOD);
            self.lines = 0;
        }
        if self.lines == LINES_PER_PERIOD {
            self.omitted += 1;
            return None;
        }
        self.lines += 1;
        Some(match std::mem::take(&mut self.omitted) {
            0 => String::new(),
            omitted => format!(" ({omitted} such lines were omitted)"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_counted() {
        let mut limit = WarningRateLimiter::default();
        let now = Instant::now();
        for line in 0..LINES_PER_PERIOD + 3 {
            assert_eq!(limit.admit(now).is_some(), line < LINES_PER_PERIOD);
        }
        assert_eq!(limit.admit(now + PERIOD).unwrap(), " (3 such lines were omitted)");
    }
}
