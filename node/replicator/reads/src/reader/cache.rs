//! The operations that loads have returned recently, by index. Free space is filled with the operations that follow them in a long block.
//!
//! Only erasure and expiry change a committed operation. So all entries belong to one **generation**, which is named by the last erasure and
//! the cutoffs, and each was fetched after these. A later erasure or cutoff clears the cache, and a load that began before it adds nothing more.
//!
//! The cache knows no clients. A load gets only the operations that match its own filter, and the hashes only if it may see them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lru::LruCache;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_metrics::gauge_value;
use raftlog_model::ids::OperationIndex;
use xxhash_rust::xxh3::xxh3_64;

use super::preencoded::PreencodedOperation;

/// The memory for an entry without the bytes of its operation: a list node, a slot of the hash table, and the allocator's headers.
const ENTRY_BYTES: usize = 160;
/// A long block of a chunk has about this many events of 300 bytes.
const READ_AHEAD_OPERATIONS_MAX: u64 = 96;
/// The cache counts as full with less free space than this. An eviction leaves less, because no entry is that large.
const READ_AHEAD_FREE_BYTES_MIN: usize = 512 << 10;
/// For admissions, the cache counts as full once less than this share of it is free.
const FREE_DIVISOR: usize = 128;
/// A full cache takes one of this many operations. An eviction costs about as much as a read of a chunk, and gains nothing for an
/// operation that is read only once. One that is read often soon gets in.
const MISSES_PER_ADMISSION: u64 = 16;

raftlog_metrics::declare! {
    struct OperationCacheMetrics {
        /// Memory for the operations that reads of subjects have returned recently
        bytes: Gauge = "raftlog_replicator_read_cache_bytes",
        /// Limit of that memory: `--read-cache-bytes`
        bytes_max: Gauge = "raftlog_replicator_read_cache_limit_bytes",
        /// Operations that reads of subjects have found in the cache
        hits: Counter = "raftlog_replicator_read_cache_hits",
        /// Operations that reads of subjects have not found in the cache
        misses: Counter = "raftlog_replicator_read_cache_misses",
    }
}

#[derive(Debug, Clone)]
pub(super) enum OperationCacheEntry {
    Operation(Arc<PreencodedOperation>),
    /// The operation is too large for a load. The entry saves the next load from fetching it in vain.
    Oversized,
}

impl OperationCacheEntry {
    fn bytes(&self) -> usize {
        match self {
            Self::Operation(operation) => ENTRY_BYTES + operation.bytes(),
            Self::Oversized => ENTRY_BYTES,
        }
    }
}

/// The last erasure and the generation of the cutoffs when a load began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OperationCacheGeneration(OperationIndex, u64);

#[derive(Debug)]
pub(super) struct OperationCache {
    bytes_max: usize,
    contents: Mutex<OperationCacheContents>,
    metrics: OperationCacheMetrics,
}

#[derive(Debug)]
struct OperationCacheContents {
    generation: OperationCacheGeneration,
    entries: LruCache<OperationIndex, OperationCacheEntry>,
    /// The size of all entries; at most `bytes_max`.
    bytes: usize,
    /// Its hash chooses the operations that a full cache takes. The count itself would pass over the same ones in a series of equal loads.
    offers: u64,
}

impl OperationCacheContents {
    fn empty(generation: OperationCacheGeneration) -> Self {
        Self {
            generation,
            entries: LruCache::unbounded(),
            bytes: 0,
            offers: 0,
        }
    }
}

impl OperationCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        let metrics = OperationCacheMetrics::default();
        metrics.bytes_max.set(gauge_value(bytes_max));
        let contents = OperationCacheContents::empty(OperationCacheGeneration(OperationIndex(0), 0));
        Self {
            bytes_max,
            contents: Mutex::new(contents),
            metrics,
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// Clears the cache if it is older than this erasure or these cutoffs. Returns the generation of the operations that are fetched from now on.
    pub(super) fn advance(
        &self,
        last_erasure: OperationIndex,
        expiry_generation: u64,
    ) -> OperationCacheGeneration {
        let generation = OperationCacheGeneration(last_erasure, expiry_generation);
        let mut contents = self.contents();
        if generation > contents.generation {
            *contents = OperationCacheContents::empty(generation);
            self.metrics.bytes.set(0);
        }
        generation
    }

    pub(super) fn get(&self, index: OperationIndex) -> Option<OperationCacheEntry> {
        let entry = self.contents().entries.get(&index).cloned();
        match entry {
            Some(_) => self.metrics.hits.inc(),
            None => self.metrics.misses.inc(),
        };
        entry
    }

    /// Whether the next operation that was missed should be [inserted](Self::insert).
    pub(super) fn admits(&self) -> bool {
        let mut contents = self.contents();
        contents.offers += 1;
        let has_room = contents.bytes < self.bytes_max - self.bytes_max / FREE_DIVISOR;
        has_room || xxh3_64(&contents.offers.to_le_bytes()).is_multiple_of(MISSES_PER_ADMISSION)
    }

    /// Adds an entry unless its generation is outdated, and evicts the entries that were used least recently.
    pub(super) fn insert(
        &self,
        generation: OperationCacheGeneration,
        index: OperationIndex,
        entry: OperationCacheEntry,
    ) {
        let mut contents = self.contents();
        if generation != contents.generation {
            return;
        }
        contents.bytes += entry.bytes();
        if let Some(replaced) = contents.entries.put(index, entry) {
            contents.bytes -= replaced.bytes();
        }
        while contents.bytes > self.bytes_max {
            let (_, evicted) = contents.entries.pop_lru().expect("only entries take bytes");
            contents.bytes -= evicted.bytes();
        }
        self.metrics.bytes.set(gauge_value(contents.bytes));
    }

    /// The end of the operations after `index` that are worth fetching with it. While the cache is full, that is `index` itself.
    ///
    /// A fetch decompresses a whole block, so the next operations cost little. Without them, a cold cache would decompress each block once
    /// for each of its operations.
    pub(super) fn read_ahead_end(&self, index: OperationIndex) -> OperationIndex {
        let contents = self.contents();
        if contents.bytes + READ_AHEAD_FREE_BYTES_MIN > self.bytes_max {
            return index;
        }
        let following = (index + 1).through(index + READ_AHEAD_OPERATIONS_MAX);
        following
            .take_while(|next| !contents.entries.contains(next))
            .last()
            .unwrap_or(index)
    }

    fn contents(&self) -> MutexGuard<'_, OperationCacheContents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cached(cache: &OperationCache) -> Vec<u64> {
        (1..=3)
            .filter(|index| cache.get(OperationIndex(*index)).is_some())
            .collect()
    }

    #[test]
    fn read_ahead_ends_before_a_cached_operation_and_when_the_cache_is_full() {
        let cache = OperationCache::new(READ_AHEAD_FREE_BYTES_MIN + ENTRY_BYTES);
        let generation = cache.advance(OperationIndex(0), 0);
        assert_eq!(
            cache.read_ahead_end(OperationIndex(1)).0,
            1 + READ_AHEAD_OPERATIONS_MAX
        );
        cache.insert(generation, OperationIndex(9), OperationCacheEntry::Oversized);
        assert_eq!(cache.read_ahead_end(OperationIndex(1)).0, 8);
        cache.insert(generation, OperationIndex(10), OperationCacheEntry::Oversized);
        assert_eq!(cache.read_ahead_end(OperationIndex(1)).0, 1);
    }

    #[test]
    fn a_full_cache_admits_few_operations_but_each_of_a_repeated_load() {
        let cache = OperationCache::new(ENTRY_BYTES);
        assert!((0..100).all(|_| cache.admits()));
        let generation = cache.advance(OperationIndex(0), 0);
        cache.insert(generation, OperationIndex(1), OperationCacheEntry::Oversized);
        let admitted: Vec<_> = (0..16 * 200).filter(|_| cache.admits()).collect();
        assert!((100..300).contains(&admitted.len()), "{}", admitted.len());
        assert!((0..16).all(|place| admitted.iter().any(|offer| offer % 16 == place)));
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted_at_the_limit() {
        let cache = OperationCache::new(2 * ENTRY_BYTES);
        let generation = cache.advance(OperationIndex(0), 0);
        for index in [1, 2, 1, 3] {
            cache.insert(generation, OperationIndex(index), OperationCacheEntry::Oversized);
        }
        assert_eq!(cached(&cache), [1, 3]);
        assert_eq!(cache.metrics.bytes.get(), cache.metrics.bytes_max.get());
    }

    #[test]
    fn an_erasure_clears_the_cache_and_keeps_out_the_fetches_before_it() {
        let cache = OperationCache::new(usize::MAX);
        let before = cache.advance(OperationIndex(0), 0);
        cache.insert(before, OperationIndex(1), OperationCacheEntry::Oversized);
        let after = cache.advance(OperationIndex(9), 0);
        let delayed = cache.advance(OperationIndex(0), 0);
        cache.insert(delayed, OperationIndex(2), OperationCacheEntry::Oversized);
        cache.insert(after, OperationIndex(3), OperationCacheEntry::Oversized);
        assert_eq!(cached(&cache), [3]);
        cache.advance(OperationIndex(9), 1);
        cache.insert(after, OperationIndex(2), OperationCacheEntry::Oversized);
        assert!(cached(&cache).is_empty(), "a cutoff does the same");
    }
}
