//! The limit on client requests in progress.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::telemetry::metrics::{Level, Metrics};

/// Maximum bytes of client requests in progress, including forwarded requests.
const BYTES_MAX: usize = 64 << 20;
/// Added to the bytes of each request, so that [`BYTES_MAX`] also limits the number of requests.
const OVERHEAD_BYTES: usize = 512;

/// The byte budget of requests in progress. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    room: Arc<Semaphore>,
    in_flight: Level,
}

/// Capacity that is reserved until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    _permit: OwnedSemaphorePermit,
    bytes: u64,
    in_flight: Level,
}

impl Limits {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            room: Arc::new(Semaphore::new(BYTES_MAX)),
            in_flight: metrics.requests_in_flight_bytes.clone(),
        }
    }

    /// Reserves room for an operation of this size, if there is enough.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let weight = weight(bytes);
        let permit = Arc::clone(&self.room).try_acquire_many_owned(weight).ok()?;
        Some(self.reservation(permit, weight))
    }

    /// Reserves room for `count` operations of this size in all, if there is enough.
    pub(crate) fn try_reserve_many(&self, count: usize, bytes: usize) -> Option<Reservation> {
        // The overhead of the last is added below.
        let overhead = OVERHEAD_BYTES.saturating_mul(count.saturating_sub(1));
        self.try_reserve(bytes.saturating_add(overhead))
    }

    /// Reserves room for an operation of this size, as soon as there is enough.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        let weight = weight(bytes);
        let permit = Arc::clone(&self.room).acquire_many_owned(weight).await.ok()?;
        Some(self.reservation(permit, weight))
    }

    fn reservation(&self, permit: OwnedSemaphorePermit, weight: u32) -> Reservation {
        let bytes = u64::from(weight);
        self.in_flight.inc_by(bytes);
        Reservation {
            _permit: permit,
            bytes,
            in_flight: self.in_flight.clone(),
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.in_flight.dec_by(self.bytes);
    }
}

fn weight(bytes: usize) -> u32 {
    u32::try_from(bytes.saturating_add(OVERHEAD_BYTES).min(BYTES_MAX)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn room_is_limited_and_released_when_reservations_are_dropped() {
        let limits = Limits::new(&Metrics::default());
        let reservations: Vec<Reservation> = std::iter::from_fn(|| limits.try_reserve(1 << 20)).collect();
        assert_eq!(reservations.len(), 63);
        assert!(limits.in_flight.get() <= BYTES_MAX as u64);
        drop(reservations);
        assert!(limits.try_reserve(BYTES_MAX).is_some());
        assert_eq!(limits.in_flight.get(), 0);
    }
}
