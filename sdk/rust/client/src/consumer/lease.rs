//! The lease that a handler of whole leases gets, and the outcome that it returns.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use raftlog_proto::v1::{Acknowledgement, LeaseAction, LoggedOperation};

use super::dual_clock::DualClockInstant;
use super::milliseconds;
use super::pull_sizing::EXTENSIONS_PER_TIMEOUT;

/// Longer delays and postponements are shortened to these, because the cluster would reject the whole request for one of them.
const DELAY_MAX: Duration = Duration::from_hours(1);
const POSTPONEMENT_MAX: Duration = Duration::from_hours(24);
/// Errors are cut to this length, because the cluster keeps no more.
const ERROR_BYTES_MAX: usize = 1_024;
/// A handler is cancelled once this part of the timeout has passed without an extension. The rest is its time to stop, before the cluster
/// may give its operations to another worker.
const CANCEL_AT_PART_OF_TIMEOUT: f64 = 0.9;

/// The key for deduplication. It is the same in every attempt, and after a restore, also if that makes a schedule or a timer fire again.
pub fn operation_id(operation: &LoggedOperation) -> String {
    if !operation.derived_id.is_empty() {
        return operation.derived_id.clone();
    }
    format!("{}-{}", operation.index, operation.time_micros)
}

/// The state that a handler and its worker share.
#[derive(Debug)]
pub(super) struct SharedConsumerLeaseState {
    pub(super) done_through: AtomicU64,
    /// The last operation whose handler has called `mark_done`. It counts only if that handler is cancelled.
    pub(super) marked_done: AtomicU64,
    pub(super) is_stopping: AtomicBool,
    /// A cancelled handler runs on until its next `await`, and may return before that.
    pub(super) is_cancelled: AtomicBool,
    timeout: Duration,
    /// The earliest time at which the timeout can last have begun: when the pull or the extension was sent.
    renewed: Mutex<DualClockInstant>,
}

impl SharedConsumerLeaseState {
    pub(super) fn new(timeout: Duration, renewed: DualClockInstant) -> Self {
        Self {
            done_through: AtomicU64::new(0),
            marked_done: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
            timeout,
            renewed: Mutex::new(renewed),
        }
    }

    fn renewed(&self) -> DualClockInstant {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn renew(&self, sent: DualClockInstant) {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = sent;
    }

    pub(super) fn needs_extension(&self, now: DualClockInstant) -> bool {
        now.since(self.renewed()) >= self.timeout / EXTENSIONS_PER_TIMEOUT
    }

    /// Whether to cancel the handler. The wall clock is left out here, because a step of it must not do that.
    pub(super) fn is_expiring(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.renewed().monotonic) >= self.age_max()
    }

    /// Whether an operation may begin. The process may have been suspended, and the worker may not have looked at the time since.
    pub(super) fn may_begin(&self) -> bool {
        !self.is_stopping.load(Relaxed)
            && !self.is_cancelled.load(Relaxed)
            && DualClockInstant::now().since(self.renewed()) < self.age_max()
    }

    fn age_max(&self) -> Duration {
        self.timeout.mul_f64(CANCEL_AT_PART_OF_TIMEOUT)
    }
}

/// The next operations of one queue. The worker extends the lease while its handler runs.
#[derive(Debug)]
pub struct Lease {
    /// The subject of the queue; empty if the whole log is one queue.
    pub subject: String,
    /// 1, and one more for each failure since the queue last made progress or was retried.
    pub attempt: u32,
    /// The number of postponements since then.
    pub postponements: u32,
    /// In the order of the log.
    pub operations: Vec<LoggedOperation>,
    pub(super) progress: Arc<SharedConsumerLeaseState>,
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

    /// All operations of the lease are done, also if the handler was cancelled meanwhile.
    pub fn ack() -> Self {
        Self::new(LeaseAction::Ack, String::new())
    }

    /// A failed attempt: the first operation that is not done comes again after the backoff. `raftctl consumer queues` shows the error.
    pub fn nack(error: impl Display) -> Self {
        Self::new(LeaseAction::Nack, format!("{error:#}"))
    }

    /// The queue waits for this time, and no attempt is counted. More than 24 hours means 24 hours.
    pub fn postpone(delay: Duration) -> Self {
        Self::postpone_because(delay, "")
    }

    /// Like [`Outcome::postpone`]. `raftctl consumer queues` shows the cause.
    pub fn postpone_because(delay: Duration, cause: impl Display) -> Self {
        let mut outcome = Self::nack(cause);
        outcome.0.postpone_milliseconds = Some(milliseconds(delay.min(POSTPONEMENT_MAX)));
        outcome
    }

    /// The queue waits for `raftctl consumer retry` or `drop`.
    pub fn park(error: impl Display) -> Self {
        Self::new(LeaseAction::Park, format!("{error:#}"))
    }

    /// Gives the lease back, and counts no attempt.
    pub fn release() -> Self {
        Self::new(LeaseAction::Release, String::new())
    }

    /// Like [`Outcome::release`]. `raftctl consumer queues` shows what blocks the worker, such as a service that is down.
    pub fn release_because(blocker: impl Display) -> Self {
        Self::new(LeaseAction::Release, format!("{blocker:#}"))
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
