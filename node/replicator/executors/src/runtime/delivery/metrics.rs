//! Metrics of the executors `http` and `exec`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::scheduler::DeliverySchedulerStatus;

raftlog_metrics::declare! {
    pub(crate) struct DeliveryExecutorMetrics {
        /// Attempts at executing an operation, by the executors http and exec
        pub(super) attempts: Counter = "raft_replicator_attempts",
        /// Attempts that failed
        pub(super) failures: Counter = "raft_replicator_attempts_failed",
        /// Attempts after a failed attempt at the same operation
        pub(super) retries: Counter = "raft_replicator_retries",
        /// Attempts in progress, at most --parallel
        running: Gauge = "raft_replicator_attempts_running",
        /// Batches that were halved to find the operations that fail
        pub(super) halved: Counter = "raft_replicator_batches_halved",
        /// Operations that this replicator has parked
        pub(super) parked: Counter = "raft_replicator_operations_parked",
        /// 1 while execution waits because no further operation can be parked
        parking_full: Gauge = "raft_replicator_parking_full",
        /// Operations that were given up and recorded as dead letters
        pub(super) skipped: Counter = "raft_replicator_operations_skipped",
        /// Files of dead letters that were deleted to make room for newer letters
        pub(super) dead_letters_dropped: Counter = "raft_replicator_dead_letter_files_dropped",
        /// 1 while execution is stopped because an operation was given up
        stopped: Gauge = "raft_replicator_execution_stopped",
        /// How long an attempt at executing an operation takes
        pub(super) seconds: Histogram = "raft_replicator_attempt_seconds" with Histogram::new(exponential_buckets(0.001, 2.0, 17)),
    }
}

impl DeliveryExecutorMetrics {
    pub(super) fn update(&self, status: &DeliverySchedulerStatus<'_>) {
        self.running
            .set(i64::try_from(status.running).unwrap_or(i64::MAX));
        self.stopped.set(status.is_stopped.into());
        self.parking_full.set(status.is_parking_full.into());
    }
}
