//! A memory budget that all clients share. A slow client may keep its share for as long as nobody waits for bytes.
//!
//! Clients take turns: only one share per [`ClientFairnessKey`] is in the queue for bytes. So the wait of a client does not grow with the
//! number of responses that another client leaves unread.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

/// Identifies a client for fair queuing, whichever connection it uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ClientFairnessKey(pub u64);

impl ClientFairnessKey {
    /// The client with this identity or address.
    pub fn named(name: impl Hash) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
    }
}

/// The tasks of one client that wait for bytes.
#[derive(Debug, Default)]
struct MemoryBudgetClientQueue {
    tasks: usize,
    /// Of the shares of a client, only the one that holds this lock is in the queue of the budget.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// Bytes that [`MemoryBudgetReservation`]s take in the order of their requests.
#[derive(Debug)]
pub struct MemoryBudget {
    max: usize,
    free: Semaphore,
    /// The number of tasks that wait for bytes.
    waiting: watch::Sender<usize>,
    /// Has an entry for a client only while one of its tasks waits.
    client_queues: Mutex<HashMap<ClientFairnessKey, MemoryBudgetClientQueue>>,
    used: Gauge,
    evictions: Counter,
}

/// Bytes that are reserved from a budget until this is dropped.
#[derive(Debug)]
pub struct MemoryBudgetReservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
    /// Without a client, a share joins the queue at once.
    client: Option<ClientFairnessKey>,
}

/// The entry of a task in the wait queue of its client.
struct MemoryBudgetQueueEntry<'a> {
    budget: &'a MemoryBudget,
    client: ClientFairnessKey,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Drop for MemoryBudgetQueueEntry<'_> {
    fn drop(&mut self) {
        let mut lines = self.budget.client_queues();
        let line = lines.get_mut(&self.client).expect("a place is in a line");
        line.tasks -= 1;
        if line.tasks == 0 {
            lines.remove(&self.client);
        }
    }
}

/// Counts a task that waits for bytes.
struct MemoryBudgetWaiterGuard<'a>(&'a watch::Sender<usize>);

impl Drop for MemoryBudgetWaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl MemoryBudget {
    /// A budget of `max` bytes, which must be less than 4 GiB. Several budgets may add to the same metrics.
    pub fn new(max: usize, used: &Gauge, evictions: &Counter) -> Arc<Self> {
        Arc::new(Self {
            max,
            free: Semaphore::new(max),
            waiting: watch::Sender::new(0),
            client_queues: Mutex::default(),
            used: used.clone(),
            evictions: evictions.clone(),
        })
    }

    /// The number of tasks that wait for bytes.
    pub fn waiting(&self) -> usize {
        *self.waiting.borrow()
    }

    /// A share without bytes.
    pub fn share(self: &Arc<Self>) -> MemoryBudgetReservation {
        MemoryBudgetReservation {
            budget: Arc::clone(self),
            bytes: 0,
            client: None,
        }
    }

    /// A share without bytes, which waits behind the other shares of its client.
    pub fn share_for(self: &Arc<Self>, client: ClientFairnessKey) -> MemoryBudgetReservation {
        let mut share = self.share();
        share.client = Some(client);
        share
    }

    fn client_queues(&self) -> MutexGuard<'_, HashMap<ClientFairnessKey, MemoryBudgetClientQueue>> {
        self.client_queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, client: ClientFairnessKey) -> MemoryBudgetQueueEntry<'_> {
        let mut lines = self.client_queues();
        let line = lines.entry(client).or_default();
        line.tasks += 1;
        MemoryBudgetQueueEntry {
            budget: self,
            client,
            turn: Arc::clone(&line.turn),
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

impl MemoryBudgetReservation {
    /// The number of bytes that it has.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds bytes if they are free now, and nobody waits. A share is at most the whole budget.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let Ok(permit) = self.budget.free.try_acquire_many(self.addable(bytes)) else {
            return false;
        };
        self.bytes += self.budget.take(permit);
        true
    }

    /// Adds bytes as soon as they are free, and it is the turn of this share. A share is at most the whole budget, so it may get fewer
    /// bytes than it asks for.
    pub async fn grow(&mut self, bytes: usize) {
        if !self.try_grow(bytes) {
            let budget = &*self.budget;
            budget.waiting.send_modify(|count| *count += 1);
            let _waiting = MemoryBudgetWaiterGuard(&budget.waiting);
            let place = self.client.map(|client| budget.enqueue(client));
            let _turn = match &place {
                Some(place) => Some(place.turn.lock().await),
                None => None,
            };
            let permit = budget.free.acquire_many(self.addable(bytes)).await;
            self.bytes += budget.take(permit.expect("nothing closes the semaphore"));
        }
    }

    fn addable(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.budget.max - self.bytes)).expect("a budget is below 4 GiB")
    }

    /// Keeps at most `bytes`, and gives the rest back to the budget.
    pub fn shrink_to(&mut self, bytes: usize) {
        let freed = self.bytes.saturating_sub(bytes);
        self.bytes -= freed;
        self.budget.used.dec_by(gauged(freed));
        self.budget.free.add_permits(freed);
    }

    /// Returns once the holder is evicted: `patient_until` has passed, and another task waits for bytes. This frees nothing, so the holder
    /// has to drop the share. For a share without bytes, it never returns.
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

impl Drop for MemoryBudgetReservation {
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
        let budget = MemoryBudget::new(10, &Gauge::default(), &Counter::default());
        let mut slow = budget.share();
        let mut other = budget.share();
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

    #[tokio::test(start_paused = true)]
    async fn wait_does_not_grow_with_the_unread_responses_of_another_client() {
        let patience = Duration::from_secs(2);
        let budget = MemoryBudget::new(4, &Gauge::default(), &Counter::default());
        let mut unread = tokio::task::JoinSet::new();
        for _ in 0..100 {
            let mut share = budget.share_for(ClientFairnessKey(1));
            unread.spawn(async move {
                share.grow(1).await;
                share.evicted(Instant::now() + patience).await;
            });
        }
        budget
            .waiting
            .subscribe()
            .wait_for(|count| *count == 96)
            .await
            .unwrap();
        let began = Instant::now();
        budget.share_for(ClientFairnessKey(2)).grow(1).await;
        assert_eq!(began.elapsed(), patience);
        unread.shutdown().await;
        assert!(budget.client_queues().is_empty());
    }
}
