//! The limits on client requests: those that are arriving, and those in progress.

use std::sync::Arc;

use raftlog_net::budget::MemoryBudget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::telemetry::metrics::{NodeMetrics, UnsignedGauge};

/// Maximum bytes of client requests in progress, including forwarded requests. Streams do not count here, but in `STREAM_BYTES_MAX`.
pub(crate) const BYTES_MAX: usize = 64 << 20;
/// Added to the bytes of a request for each of its elements, such as submissions, so that [`BYTES_MAX`] also limits their number.
pub(crate) const OVERHEAD_BYTES: usize = 512;
/// Maximum bytes of operations in progress for all streams together, which wait instead of being rejected. It is half of what the log may
/// have uncommitted, which leaves memory for other requests.
const STREAM_BYTES_MAX: usize = 8 << 20;
/// Maximum bytes of long messages that are being read.
const ARRIVING_CALL_BYTES_MAX: usize = 32 << 20;
/// Maximum bytes of the short and of the long messages of streams that are being read or forwarded, or that wait for [`STREAM_BYTES_MAX`].
const ARRIVING_SHORT_BYTES_MAX: usize = 8 << 20;
const ARRIVING_LONG_BYTES_MAX: usize = 16 << 20;

/// The byte budgets of requests. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct RequestMemoryLimits {
    pub(crate) arriving_call_bytes: Arc<MemoryBudget>,
    pub(crate) arriving_streams: StreamMemoryBudgets,
    free: Arc<Semaphore>,
    free_for_streams: Arc<Semaphore>,
    in_flight: UnsignedGauge,
}

/// The budgets for the messages of streams. They are separate, so that a few long messages that stall do not block all streams.
#[derive(Debug, Clone)]
pub(crate) struct StreamMemoryBudgets {
    pub(crate) short: Arc<MemoryBudget>,
    pub(crate) long: Arc<MemoryBudget>,
}

/// Capacity that is reserved until this is dropped.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    permit: OwnedSemaphorePermit,
    in_flight: UnsignedGauge,
}

impl RequestMemoryLimits {
    pub(crate) fn new(metrics: &NodeMetrics) -> Self {
        let arriving = |max| MemoryBudget::new(max, &metrics.arriving_bytes, &metrics.arriving_evictions);
        Self {
            arriving_call_bytes: arriving(ARRIVING_CALL_BYTES_MAX),
            arriving_streams: StreamMemoryBudgets {
                short: arriving(ARRIVING_SHORT_BYTES_MAX),
                long: arriving(ARRIVING_LONG_BYTES_MAX),
            },
            free: Arc::new(Semaphore::new(BYTES_MAX)),
            free_for_streams: Arc::new(Semaphore::new(STREAM_BYTES_MAX)),
            in_flight: metrics.requests_in_flight_bytes.clone(),
        }
    }

    /// Reserves memory for `count` operations of this size in all, if there is enough.
    pub(crate) fn try_reserve(&self, count: usize, bytes: usize) -> Option<MemoryReservation> {
        let weight = weight(count, bytes, BYTES_MAX);
        let permit = Arc::clone(&self.free).try_acquire_many_owned(weight).ok()?;
        Some(self.reservation(permit))
    }

    /// Reserves memory for operations of a stream as soon as there is enough, in the order of the calls.
    pub(crate) async fn reserve_for_stream(&self, count: usize, bytes: usize) -> MemoryReservation {
        let weight = weight(count, bytes, STREAM_BYTES_MAX);
        let permit = Arc::clone(&self.free_for_streams)
            .acquire_many_owned(weight)
            .await;
        self.reservation(permit.expect("nothing closes the semaphore"))
    }

    fn reservation(&self, permit: OwnedSemaphorePermit) -> MemoryReservation {
        self.in_flight.inc_by(permit.num_permits() as u64);
        let in_flight = self.in_flight.clone();
        MemoryReservation { permit, in_flight }
    }
}

impl MemoryReservation {
    pub(crate) fn bytes(&self) -> usize {
        self.permit.num_permits()
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.in_flight.dec_by(self.bytes() as u64);
    }
}

/// The bytes to reserve. They are at most the whole budget `max`, so that even a larger request fits once nothing else is reserved.
fn weight(count: usize, bytes: usize, max: usize) -> u32 {
    let weight = bytes.saturating_add(OVERHEAD_BYTES.saturating_mul(count));
    u32::try_from(weight.min(max)).expect("a budget is below 4 GiB")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn space_is_limited_and_released_when_reservations_are_dropped() {
        let limits = RequestMemoryLimits::new(&NodeMetrics::default());
        let reservations: Vec<MemoryReservation> =
            std::iter::from_fn(|| limits.try_reserve(1, 1 << 20)).collect();
        assert_eq!(reservations.len(), 63);
        assert!(limits.in_flight.get() <= BYTES_MAX as u64);
        drop(reservations);
        assert!(limits.try_reserve(1, BYTES_MAX).is_some());
        assert_eq!(limits.in_flight.get(), 0);
    }
}
