//! A token bucket, and a rate limiter for a sequence of values that uses it. The limiter holds back the latest value, replaces it when a
//! newer value arrives, and releases it as soon as there is a token.

use std::time::Duration;

use crate::MonotonicTime;

const MICROS_PER_SECOND: u64 = 1_000_000;

/// A token bucket. It divides a token into as many parts as its period has microseconds, so that no time is lost to rounding.
#[derive(Debug, Clone)]
pub struct TokenBucket {
    capacity: u64,
    parts_per_token: u64,
    parts_per_micro: u64,
    parts: u64,
    filled_at: Option<MonotonicTime>,
}

impl TokenBucket {
    /// A bucket that holds at most `burst` tokens, is full at first, and gains `per_second` tokens a second.
    pub fn new(burst: u32, per_second: u32) -> Self {
        let capacity = u64::from(burst) * MICROS_PER_SECOND;
        Self {
            capacity,
            parts_per_token: MICROS_PER_SECOND,
            parts_per_micro: u64::from(per_second),
            parts: capacity,
            filled_at: None,
        }
    }

    /// A bucket that is empty at `now`, and gains `tokens` in each `period`. It holds those of one second, or one token if that is more.
    pub fn empty(now: MonotonicTime, tokens: u32, period: Duration) -> Self {
        let parts_per_token = u64::try_from(period.as_micros()).unwrap_or(u64::MAX).max(1);
        Self {
            capacity: parts_per_token.max(u64::from(tokens) * MICROS_PER_SECOND),
            parts_per_token,
            parts_per_micro: u64::from(tokens),
            parts: 0,
            filled_at: Some(now),
        }
    }

    /// Takes over the content of a bucket with another rate, as far as it fits.
    pub fn inherit(&mut self, other: &Self) {
        let parts =
            u128::from(other.parts) * u128::from(self.parts_per_token) / u128::from(other.parts_per_token);
        self.parts = u64::try_from(parts).unwrap_or(u64::MAX).min(self.capacity);
    }

    /// The number of whole tokens at the time of the last call.
    pub fn tokens(&self) -> u64 {
        self.parts / self.parts_per_token
    }

    /// Takes a token, if any.
    pub fn take(&mut self, now: MonotonicTime) -> bool {
        self.fill(now);
        let enough = self.parts >= self.parts_per_token;
        if enough {
            self.parts -= self.parts_per_token;
        }
        enough
    }

    /// When the next token is available; `now` if there is a token already.
    pub fn next(&mut self, now: MonotonicTime) -> MonotonicTime {
        self.fill(now);
        let missing = self.parts_per_token.saturating_sub(self.parts);
        if self.parts_per_micro == 0 && missing > 0 {
            return MonotonicTime::NEVER;
        }
        now + Duration::from_micros(missing.div_ceil(self.parts_per_micro.max(1)))
    }

    /// Adds the tokens up to `now`.
    pub fn fill(&mut self, now: MonotonicTime) {
        let passed = self.filled_at.map_or(Duration::ZERO, |at| now - at);
        let micros = u64::try_from(passed.as_micros()).unwrap_or(u64::MAX);
        self.parts = self
            .parts
            .saturating_add(micros.saturating_mul(self.parts_per_micro))
            .min(self.capacity);
        self.filled_at = Some(self.filled_at.map_or(now, |at| at.max(now)));
    }
}

/// Limits a sequence of values with a [`TokenBucket`], and keeps the latest value that it held back.
#[derive(Debug, Clone)]
pub struct CoalescingRateLimiter<T> {
    bucket: TokenBucket,
    held: Option<T>,
    suppressed: u64,
}

impl<T> CoalescingRateLimiter<T> {
    /// Lets `burst` values pass at once, then `per_second` a second.
    pub fn new(burst: u32, per_second: u32) -> Self {
        Self {
            bucket: TokenBucket::new(burst, per_second),
            held: None,
            suppressed: 0,
        }
    }

    /// Returns `latest` if it may pass. Otherwise the limiter holds it until [`Self::release`], or until the next value replaces it.
    pub fn offer(&mut self, now: MonotonicTime, latest: T) -> Option<T> {
        if self.held.take().is_some() {
            self.suppressed += 1;
        }
        if self.bucket.take(now) {
            return Some(latest);
        }
        self.held = Some(latest);
        None
    }

    /// When to call [`CoalescingRateLimiter::release`]; `None` if no value is held.
    pub fn due(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        self.held.is_some().then(|| self.bucket.next(now))
    }

    /// Returns the held value if it may pass now.
    pub fn release(&mut self, now: MonotonicTime) -> Option<T> {
        if self.held.is_some() && self.bucket.take(now) {
            self.held.take()
        } else {
            None
        }
    }

    /// Returns the held value without a token, for the end of the process.
    pub fn flush(&mut self) -> Option<T> {
        self.held.take()
    }

    /// Number of values that were replaced before they could pass.
    pub fn suppressed(&self) -> u64 {
        self.suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const MILLISECOND: u64 = 1_000;

    #[test]
    fn burst_passes_and_then_a_steady_rate() {
        let mut bucket = TokenBucket::new(20, 10);
        let passed = (0..100).filter(|_| bucket.take(MonotonicTime(5))).count();
        assert_eq!(passed, 20);
        // One second with an attempt every 7 ms yields ten tokens, although the attempts do not coincide with the tokens.
        let passed = (1..=143)
            .filter(|i| bucket.take(MonotonicTime(5 + i * 7 * MILLISECOND)))
            .count();
        assert_eq!(passed, 10);
        // The bucket does not fill beyond the burst.
        assert_eq!(
            (0..100)
                .filter(|_| bucket.take(MonotonicTime(3_600 * SECOND)))
                .count(),
            20
        );
    }

    #[test]
    fn next_returns_the_time_of_the_next_token() {
        for (taken, per_second, expected) in [
            (0, 10, 0),
            (1, 10, 100 * MILLISECOND),
            (1, 3, 333_334),
            (1, 0, u64::MAX),
        ] {
            let mut bucket = TokenBucket::new(1, per_second);
            for _ in 0..taken {
                assert!(bucket.take(MonotonicTime(0)));
            }
            let next = bucket.next(MonotonicTime(0));
            assert_eq!(
                next,
                MonotonicTime(expected),
                "{taken} taken, {per_second} a second"
            );
            assert_eq!(bucket.take(next), next != MonotonicTime::NEVER);
        }
    }

    #[test]
    fn time_that_goes_back_yields_no_tokens() {
        let mut bucket = TokenBucket::new(1, 10);
        assert!(bucket.take(MonotonicTime(SECOND)));
        assert!(!bucket.take(MonotonicTime(0)));
        assert!(!bucket.take(MonotonicTime(SECOND + 50 * MILLISECOND)));
        assert!(bucket.take(MonotonicTime(SECOND + 100 * MILLISECOND)));
    }

    #[test]
    fn latest_value_is_released_in_the_end() {
        let mut gate = CoalescingRateLimiter::new(2, 10);
        let passed: Vec<_> = (1..=50).filter_map(|i| gate.offer(MonotonicTime(0), i)).collect();
        assert_eq!(passed, [1, 2]);
        assert_eq!(gate.suppressed(), 47);
        assert_eq!(gate.release(MonotonicTime(0)), None);
        let due = gate.due(MonotonicTime(0)).unwrap();
        assert_eq!(gate.release(due), Some(50));
        assert_eq!(gate.due(due), None);
        assert_eq!(gate.release(MonotonicTime::NEVER), None);
    }

    #[test]
    fn passing_value_replaces_the_held_value() {
        let mut gate = CoalescingRateLimiter::new(1, 10);
        assert_eq!(gate.offer(MonotonicTime(0), 'a'), Some('a'));
        assert_eq!(gate.offer(MonotonicTime(0), 'b'), None);
        assert_eq!(gate.offer(MonotonicTime(SECOND), 'c'), Some('c'));
        assert_eq!((gate.flush(), gate.suppressed()), (None, 1));
    }
}
