//! Fits the pulls of a worker to the speed of its handlers and of its link. Pure.

use std::time::Duration;

/// After this time, a worker gives the rest of a lease back. So other queues get a slot, and a crash repeats little.
pub(super) const LEASE_USE_MAX: Duration = Duration::from_secs(1);
/// A running handler's lease is extended this many times within its timeout, so that one lost extension does not end it.
pub(super) const EXTENSIONS_PER_TIMEOUT: u32 = 3;
const OPERATIONS_DEFAULT: usize = 64;
const OPERATIONS_AT_FIRST: usize = 2;
/// Leases grow by at most this factor at a time.
const OPERATIONS_GROWTH: usize = 8;
/// A handler of whole leases may take as long for one operation as for many, so its leases grow by at least this factor.
const WHOLE_LEASE_GROWTH: usize = 2;
const RESPONSE_BYTES_MIN: usize = 8 << 10;
const RESPONSE_BYTES_AT_FIRST: usize = 256 << 10;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The limit of a response grows by at most this factor at a time, and shrinks by it after a response that has not arrived.
const RESPONSE_BYTES_STEP: usize = 4;
/// A response should arrive within this time, and before its leases need an extension.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);
/// If a pull fails this long after its wait, its response was probably on its way.
const RESPONSE_OVERDUE: Duration = Duration::from_millis(250);
/// After a slow response, the next gets this many times as long.
const SLACK_FACTOR: u32 = 2;
/// Enough for the largest response on a slow link.
const SLACK_MAX: Duration = Duration::from_mins(2);

/// The unit of work that the application's handler gets in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandlerGranularity {
    Operation,
    Lease,
}

/// How many fit into `time`, if `count` have taken `took`.
fn fitting(count: usize, took: Duration, time: Duration) -> usize {
    let fitting = count as u128 * time.as_nanos() / took.as_nanos().max(1);
    usize::try_from(fitting).unwrap_or(usize::MAX)
}

/// Adapts the size of leases, so that handlers neither wait for operations nor leave many unused.
#[derive(Debug)]
pub(super) struct ConsumerLeaseBatchSizer {
    pub(super) granularity: HandlerGranularity,
    pub(super) operations: usize,
    operations_max: usize,
}

impl ConsumerLeaseBatchSizer {
    /// `chosen` is the maximum that the application has set. For a handler of whole leases, that is the size of its batches.
    /// The caller ensures that it is at least 1.
    pub(super) fn new(granularity: HandlerGranularity, chosen: Option<usize>) -> Self {
        let operations_max = chosen.unwrap_or(OPERATIONS_DEFAULT);
        let batch = chosen.filter(|_| granularity == HandlerGranularity::Lease);
        Self {
            granularity,
            operations: batch.unwrap_or(OPERATIONS_AT_FIRST).min(operations_max),
            operations_max,
        }
    }

    /// Takes the numbers of operations of a lease that has not failed.
    pub(super) fn on_lease_end(&mut self, done: usize, left: usize, took: Duration) {
        let is_cut_short = done > 0 && left > 0 && took >= LEASE_USE_MAX;
        if !is_cut_short && done < self.operations {
            // A lease that was not full says nothing about the subjects that have a backlog.
            return;
        }
        let mut wanted = fitting(done, took, LEASE_USE_MAX).saturating_add(1);
        if self.granularity == HandlerGranularity::Lease && !is_cut_short {
            wanted = wanted.max(self.operations * WHOLE_LEASE_GROWTH);
        }
        let most = self.operations_max.min(self.operations * OPERATIONS_GROWTH);
        self.operations = wanted.min(most);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PullResponseSizer {
    /// The limit of a response.
    pub(super) bytes: usize,
    /// Adds to the time limit of a pull, because a single operation cannot be made smaller.
    pub(super) slack: Duration,
}

impl Default for PullResponseSizer {
    fn default() -> Self {
        Self {
            bytes: RESPONSE_BYTES_AT_FIRST,
            slack: Duration::ZERO,
        }
    }
}

impl PullResponseSizer {
    /// Takes the size of a response, and the time since its pull was sent. If the pull has waited, the limit shrinks for no reason, and the
    /// next responses restore it.
    pub(super) fn on_response(&mut self, bytes: usize, took: Duration, lease_timeout: Duration) {
        let time = RESPONSE_TIME_MAX.min(lease_timeout / EXTENSIONS_PER_TIMEOUT);
        let wanted = fitting(bytes, took, time);
        // No limit would make a small response smaller, and its pull has probably spent the time waiting for operations.
        if took > time && bytes > RESPONSE_BYTES_MIN {
            self.bytes = wanted.clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX);
            self.slack = SLACK_MAX.min(took * SLACK_FACTOR);
        } else {
            let most = RESPONSE_BYTES_MAX.min(self.bytes * RESPONSE_BYTES_STEP);
            self.bytes = wanted.clamp(self.bytes, most);
            self.slack = Duration::ZERO;
        }
    }

    /// Records a pull that has ended without any response from the cluster.
    pub(super) fn on_no_response(&mut self, took: Duration, wait: Duration) {
        if took >= wait + RESPONSE_OVERDUE {
            self.bytes = RESPONSE_BYTES_MIN.max(self.bytes / RESPONSE_BYTES_STEP);
            self.slack = SLACK_MAX.min(took * SLACK_FACTOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_fit_the_speed_of_handlers() {
        let mut pace = ConsumerLeaseBatchSizer::new(HandlerGranularity::Operation, None);
        for (done, left, milliseconds, operations) in [
            (1, 0, 1, 2),
            (2, 0, 1, 16),
            (16, 0, 1, 64),
            (1, 0, 60_000, 64),
            (10, 54, 1_050, 10),
            (1, 9, 1_050, 1),
            (1, 0, 1_050, 1),
            (1, 0, 0, 8),
        ] {
            pace.on_lease_end(done, left, Duration::from_millis(milliseconds));
            assert_eq!(pace.operations, operations);
        }
    }

    #[test]
    fn whole_leases_shrink_only_if_operations_are_left() {
        let slow = Duration::from_secs(5);
        let mut pace = ConsumerLeaseBatchSizer::new(HandlerGranularity::Lease, Some(100));
        assert_eq!(pace.operations, 100);
        for (done, left, operations) in [(100, 0, 100), (1, 99, 1), (1, 0, 2), (2, 0, 4)] {
            pace.on_lease_end(done, left, slow);
            assert_eq!(pace.operations, operations);
        }
    }

    #[test]
    fn answers_fit_the_speed_of_the_link() {
        let seconds = Duration::from_secs;
        let mut link = PullResponseSizer::default();
        link.on_response(100, seconds(10), seconds(60));
        link.on_no_response(seconds(5), seconds(10));
        assert_eq!(link, PullResponseSizer::default());
        for _ in 0..3 {
            link.on_response(link.bytes, Duration::from_millis(1), seconds(60));
        }
        assert_eq!(link.bytes, RESPONSE_BYTES_MAX);
        link.on_no_response(seconds(15), seconds(10));
        assert_eq!((link.bytes, link.slack), (1 << 20, seconds(30)));
        link.on_response(1 << 20, seconds(16), seconds(60));
        assert_eq!((link.bytes, link.slack), (128 << 10, seconds(32)));
    }
}
