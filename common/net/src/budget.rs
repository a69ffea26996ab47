//! A number of bytes that all clients share. A slow client may keep its share for as long as nobody waits for bytes.

use std::sync::Arc;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

/// Bytes that [`Share`]s take in the order of their requests.
#[derive(Debug)]
pub struct Budget {
    max: usize,
    free: Semaphore,
    /// The number of tasks that wait for bytes.
    waiting: watch::Sender<usize>,
    used: Gauge,
    evictions: Counter,
}

/// Bytes of a budget, until this is dropped.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    bytes: usize,
}

/// Counts a task that waits for bytes.
struct Waiting<'a>(&'a watch::Sender<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl Budget {
    /// A budget of less than 4 GiB. Several budgets may add to the same metrics.
    pub fn new(max: usize, used: &Gauge, evictions: &Counter) -> Arc<Self> {
        Arc::new(Self {
            max,
            free: Semaphore::new(max),
            waiting: watch::Sender::new(0),
            used: used.clone(),
            evictions: evictions.clone(),
        })
    }

    /// The number of tasks that wait for bytes.
    pub fn waiting(&self) -> usize {
        *self.waiting.borrow()
    }

    /// A share without bytes.
    pub fn share(self: &Arc<Self>) -> Share {
        Share {
            budget: Arc::clone(self),
            bytes: 0,
        }
    }

    /// Counts the bytes as used until a share returns them.
    fn take(&self, permit: SemaphorePermit<'_>) -> usize {
        let bytes = permit.num_permits();
        permit.forget();
        self.used.inc_by(gauged(bytes));
        bytes
    }
}

fn gauged(bytes: usize) -> i64 {
    i64::try_from(bytes).expect("a budget is below 4 GiB")
}

impl Share {
    /// The number of bytes that it has.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds bytes if they are free now, and nobody waits. A share is at most the whole budget.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let permit = self.budget.free.try_acquire_many(self.addable(bytes));
        permit
            .map(|permit| self.bytes += self.budget.take(permit))
            .is_ok()
    }

    /// Adds bytes as soon as they are free, in the order of the calls.
    pub async fn grow(&mut self, bytes: usize) {
        if !self.try_grow(bytes) {
            let budget = &*self.budget;
            budget.waiting.send_modify(|count| *count += 1);
            let _waiting = Waiting(&budget.waiting);
            let permit = budget.free.acquire_many(self.addable(bytes)).await;
            self.bytes += budget.take(permit.expect("nothing closes the semaphore"));
        }
    }

    fn addable(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.budget.max - self.bytes)).expect("a budget is below 4 GiB")
    }

    /// Returns the bytes above this number.
    pub fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        self.budget.used.dec_by(gauged(freed));
        self.budget.free.add_permits(freed);
    }

    /// Returns once the holder has to give up: `patient_until` has passed, and another task waits for bytes.
    pub async fn evicted(&self, patient_until: Instant) {
        if self.bytes == 0 {
            return std::future::pending().await;
        }
        sleep_until(patient_until).await;
        // The budget keeps the sender.
        let _ = self.budget.waiting.subscribe().wait_for(|count| *count > 0).await;
        self.budget.evictions.inc();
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
        let second = Duration::from_secs(1);
        let budget = Budget::new(10, &Gauge::default(), &Counter::default());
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
        assert_eq!((budget.used.get(), budget.evictions.get()), (3, 1));
        other.grow(usize::MAX).await;
        assert_eq!(budget.used.get(), 10);
        drop(other);
        assert_eq!((budget.used.get(), budget.free.available_permits()), (0, 10));
    }
}
