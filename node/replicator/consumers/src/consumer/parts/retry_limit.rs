//! Prevents a retry storm. Beyond its share, a consumer pays for each retry from a credit that grows with time, and gets the price back
//! unless the retry fails or is postponed again. Each success in a row also permits one more retry on credit, so after an outage the
//! number of retries doubles with each round trip.

use std::time::Duration;

use raftlog_time::MonotonicTime;

/// The time in which the credit for one retry accrues: 200 a second.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// Time alone saves up the credit for this many retries.
const SAVED_MAX: i32 = 20;
/// A failure leaves at most the credit of one second.
const CREDIT_AFTER_FAILURE_MAX: i32 = 200;
/// The bound of the credit that successes give back, and of the successes that count.
const SUCCESSES_MAX: i32 = 2_048;

#[derive(Debug, Default)]
pub(crate) struct FailingRetryLimit {
    /// The time up to which credit has accrued. `None` within the share, where there is no limit.
    accrued_at: Option<MonotonicTime>,
    credit: i32,
    /// The number of the latest retries that have all succeeded.
    successes: i32,
}

impl FailingRetryLimit {
    /// Begins a poll of a consumer that takes this many places in the pool.
    pub(crate) fn accrue(&mut self, now: MonotonicTime, pool_places: usize) {
        if pool_places == 0 {
            *self = Self::default();
            return;
        }
        let mut accrued_at = self.accrued_at.unwrap_or(now);
        while self.credit < SAVED_MAX && accrued_at + RETRY_INTERVAL <= now {
            self.credit += 1;
            accrued_at = accrued_at + RETRY_INTERVAL;
        }
        self.accrued_at = Some(if self.credit < SAVED_MAX { accrued_at } else { now });
    }

    pub(crate) fn permits_retry(&self) -> bool {
        self.accrued_at.is_none() || self.credit + self.successes > 0
    }

    /// When a retry that is not permitted now may become so.
    pub(crate) fn deadline(&self) -> Option<MonotonicTime> {
        Some(self.accrued_at.filter(|_| !self.permits_retry())? + RETRY_INTERVAL)
    }

    /// The number of retries that are likely to be permitted soon.
    pub(crate) fn expected_retries(&self) -> usize {
        match self.accrued_at {
            Some(_) => usize::try_from(self.credit.max(0) + 2 * self.successes).unwrap_or(0),
            None => usize::MAX,
        }
    }

    pub(crate) fn retry_began(&mut self) {
        self.credit -= 1;
    }

    /// Gives the price of a retry back that was not tried.
    pub(crate) fn retry_released(&mut self) {
        self.credit = SUCCESSES_MAX.min(self.credit + 1);
    }

    pub(crate) fn retry_succeeded(&mut self) {
        self.retry_released();
        self.successes = SUCCESSES_MAX.min(self.successes + 1);
    }

    pub(crate) fn retry_failed(&mut self) {
        self.successes = 0;
        self.credit = self.credit.min(CREDIT_AFTER_FAILURE_MAX);
    }
}
