//! Shares the latest operations, so that they are read and encoded once for all responses at the end of the log.
//!
//! A tail keeps batches by the indexes that they cover. A response that is late finds its batch there too. If it is missing, one response
//! at a time reads it, for all. No response can make a tail keep a batch: the oldest go when all tails together exceed their limit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// Maximum number of batches in all tails.
const BATCHES_MAX: usize = 8_192;

/// Encoded operations.
pub trait EncodedLogTailBatch {
    /// The last index that it covers.
    fn through(&self) -> u64;

    /// The memory that it uses.
    fn bytes(&self) -> usize;

    /// The generation of the log when it was read. That number rises whenever committed operations change, as by an erasure.
    fn generation(&self) -> u64;
}

/// The memory of all tails.
#[derive(Debug)]
pub struct LogTailCachePool<B> {
    bytes_max: usize,
    last_id: AtomicU64,
    cached: Mutex<CachedLogTailBatches<B>>,
}

/// The ID of a tail, and the last index that a batch covers.
type TailCacheKey = (u64, u64);

#[derive(Debug)]
struct CachedLogTailBatches<B> {
    /// Each batch with the index after which it begins.
    batches: BTreeMap<TailCacheKey, (u64, Arc<B>)>,
    /// The oldest first. Some may be gone.
    order: VecDeque<TailCacheKey>,
    bytes: usize,
}

/// Caches the batches for responses that need the same bytes. They are evicted when this is dropped.
///
/// The HTTP API has a tail for each shared watch, whose responses have the same filter and format. The replicator has one tail with hashes
/// and one without. Both have all operations, and each response applies its filter afterwards.
#[derive(Debug)]
pub struct LogTailCache<B: EncodedLogTailBatch> {
    pool: Arc<LogTailCachePool<B>>,
    id: u64,
    is_reading: AtomicBool,
    /// No batch is of an earlier generation. It changes only under the lock of the batches.
    generation: AtomicU64,
    /// Wakes all responses that wait for the read in progress. A lock would wake them one by one.
    has_read: Notify,
}

/// Marks the end of a response's read when dropped, even if the read is cancelled.
struct LogTailCacheFillGuard<'a, B: EncodedLogTailBatch>(&'a LogTailCache<B>);

impl<B: EncodedLogTailBatch> LogTailCachePool<B> {
    /// `bytes_max` has to leave enough of the batches' budget for reading another.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        let kept = CachedLogTailBatches {
            batches: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
        };
        Arc::new(Self {
            bytes_max,
            last_id: AtomicU64::new(0),
            cached: Mutex::new(kept),
        })
    }

    /// A tail without batches.
    pub fn open(self: &Arc<Self>) -> Arc<LogTailCache<B>> {
        Arc::new(LogTailCache {
            pool: Arc::clone(self),
            id: self.last_id.fetch_add(1, Ordering::Relaxed),
            is_reading: AtomicBool::new(false),
            generation: AtomicU64::new(0),
            has_read: Notify::new(),
        })
    }

    fn cached(&self) -> MutexGuard<'_, CachedLogTailBatches<B>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<B: EncodedLogTailBatch> CachedLogTailBatches<B> {
    fn remove_tail(&mut self, id: u64) {
        let own = self.batches.extract_if((id, 0)..=(id, u64::MAX), |_, _| true);
        self.bytes -= own.map(|(_, (_, batch))| batch.bytes()).sum::<usize>();
    }

    fn remove(&mut self, key: TailCacheKey) {
        self.bytes -= self.batches.remove(&key).map_or(0, |(_, batch)| batch.bytes());
    }
}

impl<B: EncodedLogTailBatch> LogTailCache<B> {
    /// A batch that covers the index `after + 1`. It may begin earlier, so the caller has to skip the operations up to `after`.
    pub fn find(&self, after: u64) -> Option<Arc<B>> {
        let kept = self.pool.cached();
        let later = (self.id, after.checked_add(1)?)..=(self.id, u64::MAX);
        let (_, (begins_after, batch)) = kept.batches.range(later).next()?;
        (*begins_after <= after).then(|| Arc::clone(batch))
    }

    /// Like [`Self::find`]. If there is no such batch, `read` has to return the batch that begins after `after`.
    ///
    /// The replicator fills its tails only in this way. The HTTP API [pushes](Self::push) new batches, and reads only those that are gone.
    pub async fn find_or_read<E, F>(&self, after: u64, read: impl FnOnce() -> F) -> Result<Arc<B>, E>
    where
        F: Future<Output = Result<Arc<B>, E>>,
    {
        loop {
            let has_read = self.has_read.notified();
            if let Some(batch) = self.find(after) {
                return Ok(batch);
            }
            if !self.is_reading.swap(true, Ordering::AcqRel) {
                let _reading = LogTailCacheFillGuard(self);
                // Boxed, so that the task of every response is not as large as this rare step.
                let batch = Box::pin(read()).await?;
                self.push(after, Arc::clone(&batch));
                return Ok(batch);
            }
            has_read.await;
        }
    }

    /// The latest generation that the tail has learned of.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Drops all batches if this generation is new.
    pub fn advance_generation(&self, generation: u64) {
        if generation > self.generation() {
            let mut kept = self.pool.cached();
            kept.remove_tail(self.id);
            self.generation.fetch_max(generation, Ordering::AcqRel);
        }
    }

    /// Adds a batch that begins after the index `after`, unless its generation is outdated.
    pub fn push(&self, after: u64, batch: Arc<B>) {
        let mut kept = self.pool.cached();
        if batch.generation() < self.generation() {
            return;
        }
        let key = (self.id, batch.through());
        kept.remove(key);
        kept.bytes += batch.bytes();
        kept.batches.insert(key, (after, batch));
        kept.order.push_back(key);
        while (kept.bytes > self.pool.bytes_max || kept.order.len() > BATCHES_MAX)
            && let Some(oldest) = kept.order.pop_front()
        {
            kept.remove(oldest);
        }
    }
}

impl<B: EncodedLogTailBatch> Drop for LogTailCache<B> {
    fn drop(&mut self) {
        self.pool.cached().remove_tail(self.id);
    }
}

impl<B: EncodedLogTailBatch> Drop for LogTailCacheFillGuard<'_, B> {
    fn drop(&mut self) {
        self.0.is_reading.store(false, Ordering::Release);
        self.0.has_read.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    /// Has one byte, and ends at this index.
    impl EncodedLogTailBatch for u64 {
        fn generation(&self) -> u64 {
            0
        }

        fn through(&self) -> u64 {
            *self
        }

        fn bytes(&self) -> usize {
            1
        }
    }

    #[test]
    fn tails_keep_their_latest_batches_within_one_limit() {
        let tails = LogTailCachePool::new(3);
        let one = tails.open();
        let other = tails.open();
        for (after, through) in [(0, 2_u64), (2, 4), (6, 8)] {
            one.push(after, Arc::new(through));
        }
        other.push(0, Arc::new(9));
        let found = [1, 2, 3, 4, 7, 8, u64::MAX].map(|after| one.find(after).map(|batch| *batch));
        assert_eq!(found, [None, Some(4), Some(4), None, Some(8), None, None]);
        drop(one);
        assert_eq!(tails.cached().bytes, 1);
        assert_eq!(other.find(3), Some(Arc::new(9)));
    }

    #[tokio::test(start_paused = true)]
    async fn one_response_reads_for_all_and_another_goes_on_if_it_leaves() {
        let tail = LogTailCachePool::new(3).open();
        let reads = AtomicU64::new(0);
        let second = Duration::from_secs(1);
        let get = |after| {
            tail.find_or_read(after, || async {
                reads.fetch_add(1, Ordering::Relaxed);
                sleep(second).await;
                Ok::<_, ()>(Arc::new(5_u64))
            })
        };
        let (left, first, later) = tokio::join!(biased; timeout(second / 2, get(0)), get(0), get(3));
        assert!(left.is_err());
        assert_eq!((first, later), (Ok(Arc::new(5)), Ok(Arc::new(5))));
        assert_eq!(reads.load(Ordering::Relaxed), 2);
    }
}
