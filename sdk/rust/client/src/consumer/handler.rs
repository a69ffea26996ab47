//! A worker whose handler gets one operation at a time.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use raftlog_proto::v1::LoggedOperation;

use super::lease::SharedConsumerLeaseState;
use super::pull_sizing::{HandlerGranularity, LEASE_USE_MAX};
use super::{Lease, Outcome, Worker, operation_id};
use crate::{Client, Error};

/// An operation for a handler.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Delivery {
    /// The operation.
    pub operation: LoggedOperation,
    /// 1, and one more for each failure. An operation can also come again as attempt 1, as after a change of leader.
    pub attempt: u32,
    /// The number of times that this operation was postponed. A handler can give up by it, because `max_attempts` does not count them.
    pub postponements: u32,
    mark: DeliveryDoneMark,
}

/// The way from a delivery back to its lease.
#[derive(Clone, Debug)]
struct DeliveryDoneMark {
    index: u64,
    progress: Arc<SharedConsumerLeaseState>,
}

impl PartialEq for DeliveryDoneMark {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}

impl Delivery {
    /// The key for deduplication. It is the same in every attempt, and after a restore.
    pub fn id(&self) -> String {
        operation_id(&self.operation)
    }

    /// Says that the work is done, so that the operation does not come again if the handler is cancelled, before or after this call.
    pub fn mark_done(&self) {
        self.mark.progress.marked_done.fetch_max(self.mark.index, Relaxed);
    }
}

/// A failed attempt, or a postponement. The operator `?` makes one of any error, and the operation then comes again after the backoff.
#[derive(Clone, Debug, PartialEq)]
pub struct HandlerError(Outcome);

impl HandlerError {
    /// Another attempt cannot help: the queue waits for `raftctl consumer retry` or `drop`.
    pub fn park(error: impl Display) -> Self {
        Self(Outcome::park(error))
    }

    /// The operation comes again after this delay, at most 1 hour, instead of the backoff.
    pub fn retry_after(delay: Duration, error: impl Display) -> Self {
        Self(Outcome::nack(error).delay(delay))
    }

    /// The operation comes again after this delay, at most 24 hours, and no attempt is counted. See [`Outcome::postpone`].
    pub fn postpone(delay: Duration) -> Self {
        Self(Outcome::postpone(delay))
    }
}

impl<E: Display> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self(Outcome::nack(error))
    }
}

impl Client {
    /// Declares a consumer, and calls `handler` for each of its operations, at least once: in order within each subject, and for several
    /// subjects at a time. `Ok` acknowledges the operation. After an error or a panic, which is logged, it comes again.
    ///
    /// A handler is cancelled if its lease is lost, or [`Worker::stop_timeout`] has passed after the stop: its future is dropped. Its
    /// operation then comes again, also if it still returns `Ok`, unless it calls [`Delivery::mark_done`]. [`Client::consume_leases`] says
    /// when the call ends.
    pub async fn consume<H, F>(&self, worker: Worker, stop: impl Future, handler: H) -> Result<(), Error>
    where
        H: Fn(Delivery) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send,
    {
        let handler = Arc::new(handler);
        let handler = move |lease| one_by_one(lease, Arc::clone(&handler));
        Box::pin(self.run_worker(worker, HandlerGranularity::Operation, stop, handler)).await
    }
}

async fn one_by_one<F>(mut lease: Lease, handler: Arc<impl Fn(Delivery) -> F>) -> Outcome
where
    F: Future<Output = Result<(), HandlerError>>,
{
    let began = Instant::now();
    let mut attempt = lease.attempt;
    let mut postponements = lease.postponements;
    for operation in std::mem::take(&mut lease.operations) {
        if !lease.progress.may_begin() || began.elapsed() >= LEASE_USE_MAX {
            return Outcome::release();
        }
        let index = operation.index;
        let delivery = Delivery {
            operation,
            attempt,
            postponements,
            mark: DeliveryDoneMark {
                index,
                progress: Arc::clone(&lease.progress),
            },
        };
        if let Err(HandlerError(outcome)) = handler(delivery).await {
            return outcome;
        }
        if lease.progress.is_cancelled.load(Relaxed) {
            return Outcome::release();
        }
        lease.done_through(index);
        attempt = 1;
        postponements = 0;
        // A handler that never waits would keep the worker from cancelling it.
        tokio::task::coop::consume_budget().await;
    }
    Outcome::ack()
}
