//! The lease of one queue.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_consumer_model::worker_name::WorkerName;
use raftlog_model::ids::OperationIndex;
use raftlog_time::{MonotonicTime, UnixMicros};

/// To whom a lease was issued, and when.
#[derive(Debug, Clone)]
pub(crate) struct QueueLeaseGrant {
    /// The number in its token.
    pub(crate) number: u64,
    pub(crate) worker: WorkerName,
    /// The number of the pull that got it, or 0.
    pub(crate) pull: u64,
    pub(crate) since: UnixMicros,
    /// The timeout that the worker was told. The worker extends the lease by it, so a shorter setting applies only to later leases.
    pub(crate) timeout: Duration,
}

/// A lease whose token is still accepted. It **runs** while its queue is [`ActiveDeliveryQueueState::Leased`](super::queue::ActiveDeliveryQueueState::Leased), and has otherwise expired.
#[derive(Debug, Clone)]
pub(crate) struct QueueLease {
    pub(crate) grant: QueueLeaseGrant,
    /// Its operations that are not done.
    pub(crate) operations: VecDeque<(OperationIndex, UnixMicros)>,
    /// When it began, or an operation of it was last done.
    pub(crate) progress_at: MonotonicTime,
    /// It began with one operation, so a failure is the fault of that operation.
    pub(crate) is_single: bool,
    /// Its failure was counted when it expired. It stays one attempt, whatever the worker says later.
    pub(crate) has_failed: bool,
    /// Its failure counts towards `max_attempts`.
    pub(crate) is_blamed: bool,
    /// Set if a drop or another filter has taken its operations, which began with this one. It goes on running without them, so that no
    /// second worker gets the queue.
    pub(crate) emptied_at: Option<OperationIndex>,
}

impl QueueLease {
    pub(crate) fn new(
        now: MonotonicTime,
        grant: QueueLeaseGrant,
        operations: VecDeque<(OperationIndex, UnixMicros)>,
    ) -> Self {
        Self {
            grant,
            is_single: operations.len() == 1,
            operations,
            progress_at: now,
            has_failed: false,
            is_blamed: false,
            emptied_at: None,
        }
    }
}
