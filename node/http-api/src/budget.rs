//! A number of bytes that all clients share. A slow client may keep its share for as long as nobody waits for bytes.

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until};

use crate::metrics::Metrics;

#[derive(Debug)]
pub(crate) struct Budget {
    max: usize,
    room: Semaphore,
    /// The number of tasks that wait for room.
    waiting: watch::Sender<usize>,
    metrics: Metrics,
}

/// Bytes of a budget, until this is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    bytes: usize,
}

/// Counts a task that waits for room.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl Budget {
    pub(crate) fn new(max: usize, metrics: &Metrics) -> Arc<Self> {
        Arc::new(Self {
            max,
            room: Semaphore::new(max),
            waiting: watch::Sender::new(0),
            metrics: metrics.clone(),
        })
    }

    /// A share without bytes.
    pub(crate) fn share(self: &Arc<Self>) -> Share {
        Share {
            budget: Arc::clone(self),
            bytes: 0,
        }
    }
}

impl Share {
    /// Adds bytes as soon as there is room, in the order of the calls. A share is at most the whole budget.
    pub(crate) async fn grow(&mut self, bytes: usize) {
        let budget = &*self.budget;
        let bytes = bytes.min(budget.max - self.bytes);
        let count = u32::try_from(bytes).expect("a budget is below 4 GiB");
        if let Ok(permit) = budget.room.try_acquire_many(count) {
            permit.forget();
        } else {
            budget.waiting.send_modify(|count| *count += 1);
            let _waiting = Waiting(&budget.waiting);
            let permit = budget.room.acquire_many(count).await;
            permit.expect("nothing closes the semaphore").forget();
        }
        budget.metrics.buffered.inc_by(count.into());
        self.bytes += bytes;
    }

    /// Returns the bytes above this number.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        let gauged = i64::try_from(freed).expect("a budget is below 4 GiB");
        self.budget.metrics.buffered.dec_by(gauged);
        self.budget.room.add_permits(freed);
    }

    /// Returns once the holder has to give up: `patient_until` has passed, and another task waits for room.
    pub(crate) async fn evicted(&self, patient_until: Instant) {
        if self.bytes == 0 {
            return std::future::pending().await;
        }
        sleep_until(patient_until).await;
        // The budget keeps the sender.
        let _ = self.budget.waiting.subscribe().wait_for(|count| *count > 0).await;
        self.budget.metrics.evicted.inc();
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn share_is_evicted_only_when_it_is_old_and_wanted() {
        let (metrics, second) = (Metrics::default(), Duration::from_secs(1));
        let budget = Budget::new(10, &metrics);
        let (mut slow, mut other) = (budget.share(), budget.share());
        slow.grow(8).await;
        assert!(timeout(second, other.grow(3)).await.is_err());
        assert!(timeout(second, slow.evicted(Instant::now())).await.is_err());
        let began = Instant::now();
        let giving_up = async move {
            slow.evicted(began + second).await;
            drop(slow);
        };
        tokio::join!(giving_up, other.grow(3));
        assert_eq!(began.elapsed(), second);
        assert_eq!((metrics.buffered.get(), metrics.evicted.get()), (3, 1));
        other.grow(usize::MAX).await;
        assert_eq!(metrics.buffered.get(), 10);
        drop(other);
        assert_eq!((metrics.buffered.get(), budget.room.available_permits()), (0, 10));
    }
}
