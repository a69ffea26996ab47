//! Settings of the scheduler.

use raftlog_replicate_log::LogOperation;

use super::parking::PARKED_MAX;
use super::policy::{ExecutorRetryPolicy, OnFailure};

/// Settings of a [`DeliveryScheduler`](super::DeliveryScheduler).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliverySchedulerConfig {
    /// Retries, and when they end.
    pub policy: ExecutorRetryPolicy,
    /// Attempts at a time; at least 1.
    pub parallel: usize,
    /// Operations in an attempt; absent without batches.
    pub batch: Option<usize>,
    /// Failed attempts after which an operation is parked, if other subjects succeed.
    pub park_after: u64,
    /// Limit for the number of parked operations.
    pub parked_max: usize,
    /// Limit for the [weight](LogOperation::weight) of parked operations.
    pub parked_bytes_max: usize,
    /// Execution runs at most this many operations ahead of the executed index.
    pub window: usize,
    /// Execution runs at most this [weight](LogOperation::weight) ahead of the executed index, but at least one operation.
    pub window_bytes: usize,
}

impl DeliverySchedulerConfig {
    /// The defaults: one operation at a time.
    pub fn new(policy: ExecutorRetryPolicy) -> Self {
        Self {
            policy,
            parallel: 1,
            batch: None,
            park_after: 5,
            parked_max: PARKED_MAX,
            parked_bytes_max: 256 << 20,
            window: 1 << 16,
            window_bytes: 64 << 20,
        }
    }

    /// Whether operations are executed one at a time, in log order.
    pub fn is_serial(&self) -> bool {
        self.parallel == 1 && self.batch.is_none() && !self.parks()
    }

    /// Whether failing operations are parked.
    pub fn parks(&self) -> bool {
        self.policy.on_failure == OnFailure::Park
    }
}

/// The size limit of a batch, which depends on its encoding.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryBatchByteLimit {
    /// An upper bound for the size of an operation in a batch.
    pub bytes: fn(&LogOperation) -> usize,
    /// Limit for their sum, in a batch of several operations.
    pub bytes_max: usize,
}

/// Counts the operations of a batch.
#[derive(Debug)]
pub(super) struct DeliveryBatchCapacity {
    limit: DeliveryBatchByteLimit,
    operations_max: usize,
    operations: usize,
    bytes: usize,
}

impl DeliveryBatchCapacity {
    pub(super) fn new(operations_max: usize, limit: DeliveryBatchByteLimit) -> Self {
        Self {
            limit,
            operations_max,
            operations: 0,
            bytes: 0,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.operations >= self.operations_max
    }

    /// Counts the operation, if it fits. The first always does.
    pub(super) fn take(&mut self, operation: &LogOperation) -> bool {
        let bytes = self.bytes.saturating_add((self.limit.bytes)(operation));
        let fits = self.operations == 0 || !self.is_full() && bytes <= self.limit.bytes_max;
        if fits {
            self.operations += 1;
            self.bytes = bytes;
        }
        fits
    }
}
