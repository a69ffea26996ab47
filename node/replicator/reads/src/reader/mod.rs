//! Reads committed operations: [`OperationReader::read`] serves history and the end of the log, with and without a filter.
//!
//! A read is a [`ReadCursor`] that yields [`ReadBatch`]es of encoded operations. In history, it reads them for itself. At the end of the log, all
//! cursors take them from one tail, whatever their filters; those without hashes share a second.
//! The reader knows nothing of connections, and of the replicator only the
//! [`CommittedLog`] and the index of subjects.
//!
//! All batches are within a budget of bytes. It has a part for each [`ReadLane`], so that cursors in one lane never wait for those in
//! another. A caller that holds a batch for long has to drop it [on request](ReadBatch::eviction_requested), and can [read it
//! again](ReadCursor::read_again).
//!
//! A caller that bounds its own memory, and wants the operations themselves, [collects](ReadCursor::collect) them without batches.
//!
//! Short reads of subjects or tags need no cursor: [`OperationReader::load`] serves many at once, and caches their operations.
//!
//! Nothing here returns an expired operation. A cursor passes over them, unless it is given an [`ExpiredReadGuard`].

mod aged;
mod batch;
mod cache;
mod count;
mod cursor;
mod erased_series;
mod erasure;
mod expiry;
mod expiry_guard;
mod first_match;
mod late_firings;
mod list;
mod list_schedules;
mod load;
mod picked;
mod preencoded;
mod schedule_removal;
mod search;
mod since;
mod submission_end;
mod survey;
mod token;

use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_net::budget::{MemoryBudget, MemoryBudgetReservation};
use raftlog_net::streams::{LogTailCache, LogTailCachePool};
use raftlog_replicate_log::LogOperation;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::committed::{CommittedLog, LogReadError};
use crate::subjects::{OperationFilter, SubjectIndex};
use batch::{
    BATCH_BYTES, ENCODED_BYTES_MAX, EncodedOperations, ReadBatchBuilder, ReadBatchEncodingOptions,
    ReadBatchEnd,
};
use cache::OperationCache;

pub use batch::{ReadBatch, ReadBatchIndexRange, ReadCursorSink, to_logged_operation};
pub use cursor::{ReadCursor, ReadCursorOutcome};
pub use expiry_guard::{ExpiredReadGuard, ExpiredReadPolicy, ReportedExpiry, mask_expired};
pub use first_match::FirstMatchProgress;
pub use load::{ReadManyResults, SubjectReadLimit, SubjectReadOutcome, SubjectReadRequest};
pub use token::{LogHashVisibility, ParsedResumeToken};

/// The budget of each lane.
const LANE_BYTES: usize = 8 << 20;
/// The part of the budget of [`ReadLane::Live`] in which the latest batches stay for other cursors.
const TAIL_BYTES: usize = LANE_BYTES / 2;

/// The budget for pages of the list of subjects.
const PAGES_BYTES: usize = 16 << 20;
/// The budget for short pages while that is used up.
const SHORT_PAGES_BYTES: usize = 4 << 20;

/// A step ends after this many reads and searches, because others may wait for its share of the budget.
const READS_MAX: usize = 64;

/// The cursors that share a part of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadLane {
    /// The cursors at the end of the log.
    Live,
    /// The cursors of calls in reserved slots.
    Reserved,
    /// All other cursors.
    CatchUp,
}

raftlog_metrics::declare! {
    struct OperationReaderMetrics {
        /// Memory for the messages of watches, reads and lists of subjects, of a budget of 52 MiB
        bytes: Gauge = "raftlog_replicator_watch_buffer_bytes",
        /// Messages that were read from the log and encoded for watches and reads; watches at the end of the log share them
        encoded: Counter = "raftlog_replicator_watch_messages_encoded",
        /// Messages that were read again, because their client was slow and others needed the memory
        read_again: Counter = "raftlog_replicator_watch_messages_read_again",
        /// Pages of the list of subjects that were aborted, because their client was slow and others needed the memory
        pages_aborted: Counter = "raftlog_replicator_subject_pages_aborted",
        /// Short reads of subjects that were served in one piece
        loads: Counter = "raftlog_replicator_loads",
        /// Attempts to serve a read of subjects in one piece that were left to a stream, as for a long result
        loads_abandoned: Counter = "raftlog_replicator_loads_abandoned",
    }
}

/// The reader of a replicator.
#[derive(Debug)]
pub struct OperationReader {
    log: Box<dyn CommittedLog>,
    index: SubjectIndex,
    /// By [`ReadLane`].
    lanes: [Arc<MemoryBudget>; 3],
    copies: Arc<MemoryBudget>,
    pages: Arc<MemoryBudget>,
    short_pages: Arc<MemoryBudget>,
    live: Mutex<EncodedLogTailCaches>,
    cache: OperationCache,
    load_fetches: Semaphore,
    /// One for each thread of the runtime.
    load_turns: Semaphore,
    metrics: OperationReaderMetrics,
}

/// The batches at the end of the log.
#[derive(Debug)]
struct EncodedLogTailCaches {
    /// The cluster in their resume tokens.
    cluster: Option<ClusterId>,

    /// By [`LogHashVisibility`]. They share their memory, and one that nobody reads stays empty.
    tails: [Arc<LogTailCache<EncodedOperations>>; 2],
}

impl EncodedLogTailCaches {
    fn new(cluster: Option<ClusterId>) -> Self {
        let memory = LogTailCachePool::new(TAIL_BYTES);
        let tails = [memory.open(), memory.open()];
        Self { cluster, tails }
    }
}

impl OperationReader {
    /// The reader of `log`, whose subjects `index` describes. Its cache for loads takes up to `cache_bytes`.
    pub fn new(log: impl CommittedLog + 'static, index: SubjectIndex, cache_bytes: usize) -> Arc<Self> {
        let metrics = OperationReaderMetrics::default();
        let pages = MemoryBudget::new(PAGES_BYTES, &metrics.bytes, &metrics.pages_aborted);
        // Batches that are evicted count when they are read again.
        let budget = || MemoryBudget::new(LANE_BYTES, &metrics.bytes, &Counter::default());
        Arc::new(Self {
            log: Box::new(log),
            index,
            lanes: [budget(), budget(), budget()],
            copies: budget(),
            pages,
            short_pages: MemoryBudget::new(SHORT_PAGES_BYTES, &metrics.bytes, &metrics.pages_aborted),
            live: Mutex::new(EncodedLogTailCaches::new(None)),
            cache: OperationCache::new(cache_bytes),
            load_fetches: Semaphore::new(load::FETCHES_MAX),
            load_turns: Semaphore::new(Handle::try_current().map_or(1, |it| it.metrics().num_workers())),
            metrics,
        })
    }

    /// Adds the metrics of the reader.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
        self.cache.register(registry);
    }

    /// A cursor for the committed operations from `from` on that match the filter. Unless it is given an end, it also returns those
    /// that are committed later. `from` is at least 1.
    pub fn read(self: &Arc<Self>, from: OperationIndex, filter: Option<OperationFilter>) -> ReadCursor {
        ReadCursor::new(Arc::clone(self), from, filter)
    }

    /// The log that is read.
    pub fn log(&self) -> &dyn CommittedLog {
        &*self.log
    }

    /// The index of that log.
    pub fn index(&self) -> &SubjectIndex {
        &self.index
    }

    /// The part of the budget for copies of batches that are on their way to clients.
    pub fn copies(&self) -> &Arc<MemoryBudget> {
        &self.copies
    }

    /// The first operation from `from` on that can match. Fails if such an operation was dropped: those from before feature level 3 match
    /// no filter, as they have no subject.
    pub fn first_readable_from(
        &self,
        from: OperationIndex,
        filter: Option<&OperationFilter>,
    ) -> Result<OperationIndex, LogReadError> {
        let dropped = *self.log.dropped().borrow();
        let first = dropped.index.saturating_add(1);
        match filter {
            _ if from < first && (filter.is_none() || dropped.attributes_hash != 0) => {
                Err(LogReadError::Dropped { from, first })
            }
            Some(_) => Ok(from.max(first).max(self.log.first_with_attributes())),
            None => Ok(from),
        }
    }

    /// Waits until the budget allows the largest batch. Its operations are read only then.
    async fn share(&self, lane: ReadLane) -> MemoryBudgetReservation {
        let mut share = self.lanes[lane as usize].share();
        share.grow(ENCODED_BYTES_MAX).await;
        share
    }

    async fn batch_builder(
        &self,
        lane: ReadLane,
        encoding: ReadBatchEncodingOptions,
        end: ReadBatchEnd,
    ) -> ReadBatchBuilder {
        let mut share = self.lanes[lane as usize].share();
        share.grow(end.bytes_max()).await;
        ReadBatchBuilder::new(share, encoding, self.metrics.encoded.clone())
    }

    /// The operations for one batch from the committed operation `first` on, at least one. Those that have expired are holes, of
    /// which the last may end after `last`.
    async fn fetch(
        &self,
        first: OperationIndex,
        last: OperationIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogOperation>, LogReadError> {
        let operations = self.log.fetch(first, last, bytes_max).await?;
        Some(mask_expired(operations, &self.cutoffs()))
            .filter(|it| !it.is_empty())
            .ok_or(LogReadError::Stopping)
    }

    /// Consecutive operations from the tail, among which is the committed operation `index`. They end with a submission.
    async fn tail_around(
        &self,
        index: OperationIndex,
        hashes: LogHashVisibility,
    ) -> Result<Arc<EncodedOperations>, LogReadError> {
        let tokens = *self.log.cluster().borrow();
        let tail = {
            let mut live = self.live.lock().unwrap_or_else(PoisonError::into_inner);
            if live.cluster != tokens {
                *live = EncodedLogTailCaches::new(tokens);
            }
            Arc::clone(&live.tails[hashes as usize])
        };
        tail.advance_generation(self.log.last_erasure().borrow().0);
        let read = || async {
            let encoding = ReadBatchEncodingOptions { tokens, hashes };
            let mut builder = self
                .batch_builder(ReadLane::Live, encoding, ReadBatchEnd::Submission)
                .await;
            builder.set_last_erasure(tail.generation());
            builder.extend(self.fetch(index, OperationIndex::MAX, BATCH_BYTES).await?);
            for operation in self.rest_of_submission(&builder, OperationIndex::MAX).await? {
                if !builder.fits_beyond_limit(&operation) {
                    break;
                }
                builder.push(operation);
            }
            builder.finish().ok_or(LogReadError::Stopping)
        };
        tail.find_or_read(index.0 - 1, read).await
    }
}
