//! The lease that a handler of whole leases gets, and the outcome that it returns.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use raftlog_proto::v1::{Acknowledgement, LeaseAction, LoggedOperation};

use super::milliseconds;

/// Longer delays are shortened to this, because the cluster would refuse the whole request for one of them.
const DELAY_MAX: Duration = Duration::from_hours(1);
/// Errors are cut to this length, because the cluster keeps no more.
const ERROR_BYTES_MAX: usize = 1_024;

/// The key for deduplication, `INDEX-TIME`. It is the same in every attempt, and after a restore.
pub fn operation_id(operation: &LoggedOperation) -> String {
    format!("{}-{}", operation.index, operation.time_micros)
}

/// The state that a handler and its worker share.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) done_through: AtomicU64,
    pub(super) is_stopping: AtomicBool,
}

/// The next operations of one queue. The worker extends the lease while its handler runs.
#[derive(Debug)]
pub struct Lease {
    /// The subject of the queue; empty if the whole log is one queue.
    pub subject: String,
    /// 1, and one more for each failure since the queue last made progress or was retried.
    pub attempt: u32,
    /// In the order of the log.
    pub operations: Vec<LoggedOperation>,
    pub(super) progress: Arc<Progress>,
}

impl Lease {
    /// Says that the operations up to this index are done, whatever the outcome is, and also if the handler is cancelled.
    pub fn done_through(&self, index: u64) {
        self.progress.done_through.fetch_max(index, Relaxed);
    }

    /// Whether the worker stops. A handler should then begin no further operation, and return [`Outcome::release`].
    pub fn is_stopping(&self) -> bool {
        self.progress.is_stopping.load(Relaxed)
    }
}

/// The way in which a lease ends.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Outcome(pub(super) Acknowledgement);

impl Outcome {
    fn new(action: LeaseAction, mut error: String) -> Self {
        error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
        Self(Acknowledgement {
            action: action.into(),
            error,
            ..Default::default()
        })
    }

    /// All operations of the lease are done.
    pub fn ack() -> Self {
        Self::new(LeaseAction::Ack, String::new())
    }

    /// A failed attempt: the first operation that is not done comes again after the backoff. `raftctl consumer queues` shows the error.
    pub fn nack(error: impl Display) -> Self {
        Self::new(LeaseAction::Nack, format!("{error:#}"))
    }

    /// The queue waits for `raftctl consumer retry` or `drop`.
    pub fn park(error: impl Display) -> Self {
        Self::new(LeaseAction::Park, format!("{error:#}"))
    }

    /// Gives the lease back, and counts no attempt.
    pub fn release() -> Self {
        Self::new(LeaseAction::Release, String::new())
    }

    /// With [`Outcome::nack`]: the wait instead of the backoff. More than 1 hour means 1 hour.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.0.delay_milliseconds = Some(milliseconds(delay.min(DELAY_MAX)));
        self
    }

    /// The operations up to this index are done.
    pub fn done_through(mut self, index: u64) -> Self {
        self.0.done_through = index;
        self
    }
}
