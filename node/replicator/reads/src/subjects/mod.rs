//! The index of subjects: which committed operations have a subject, a subject with a prefix, or tags, and which subjects there are.
//!
//! It is a log-structured merge tree. New operations go into a table in memory. A full table becomes an immutable
//! file (`format`) that is sorted by subject, and consecutive files are merged, so that their number grows with the logarithm of the
//! history. Their filters and inner nodes stay in memory, within a budget.
//!
//! The table that takes new operations is the **head**. All other tables and the files are **sealed**, and each is a **part**.
//!
//! The index is derived from the log, and each of its parts says which operations it describes. Operations that no part describes are a
//! **gap**: after a start, because a file was damaged or belonged to another history, or because the disk was full. A search reports a gap
//! as such, and never as the absence of a subject. Reads then go through the log itself, lookups and lists wait, and `maintenance` fills
//! the gap.
//!
//! The index does nothing until there is a file, an operation with a subject or a tag, or a search.

mod count;
mod cutoffs;
mod due;
mod expiry;
mod files;
mod fingerprint;
mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod list;
mod maintenance;
mod offline;
mod page;
mod parts;
mod range;
mod schedule_keys;
mod search_many;
mod searched_part;
mod subscriptions;
mod survey;
mod table;
mod tag_keys;
mod tag_search;
mod tag_table;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use raftlog_model::ids::{NodeNumber, OperationIndex};
use raftlog_replicate_log::OperationPosition;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::committed::CommittedLog;
use crate::disk_wait::DiskWait;
use files::SubjectIndexFile;
use format::{IndexFileReadError, ResidentBudget};
use parts::{SubjectIndexSegment, SubjectIndexSegmentLocation, SubjectIndexSegments};
use range::NearestSubjectMatchCollector;
use searched_part::{SearchedPart, SearchedPartSource};
use subscriptions::SubjectSubscriptions;

pub(crate) use cutoffs::IndexedPrefixExtent;
pub use due::DueScheduleKeyPage;
pub use fingerprint::OperationFilterFingerprint;
pub use offline::oldest_pending_schedule;
pub(crate) use page::{LatestSubjectOperation, SubjectListPage};
pub use raftlog_model::attributes::{InvalidOperationFilter, OperationFilter};
pub(crate) use range::{IndexSearchResult, LogSearchDirection, LogSearchRange};
pub(crate) use search_many::SubjectSearch;
pub(crate) use subscriptions::{SubjectSubscriptionHandle, SubscriptionMatchHint};
pub use table::MemtableLimits;

/// Maximum number of searches at a time, and likewise of lookups. Each has a thread.
const SEARCHES_MAX: usize = 4;
/// Maximum number of threads on which loads wait for the files. A disk serves many reads at a time.
const LOAD_THREADS_MAX: usize = 16;
/// Up to this many subjects are first searched without a change of thread.
const SUBJECTS_IN_PLACE_MAX: usize = 256;
/// Maximum number of counts at a time.
const COUNTS_MAX: usize = 2;
/// A search reports at most this many operations of a gap, because the gap may be filled while they are read.
const GAP_OPERATIONS_MAX: u64 = 16_384;
/// Maximum time that a lookup or a list waits for commits, and for gaps to be filled.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

raftlog_metrics::declare! {
    struct SubjectIndexMetrics {
        /// Files of the index of subjects
        files: Gauge = "raftlog_replicator_subject_index_files",
        /// Size of the files of the index of subjects
        bytes: Gauge = "raftlog_replicator_subject_index_bytes",
        /// Memory for filters and inner nodes of these files, of at most a quarter of `--read-cache-bytes`
        cached: Gauge = "raftlog_replicator_subject_index_cache_bytes",
        /// Full tables of the index that wait in memory to be written, of at most 4
        unwritten: Gauge = "raftlog_replicator_subject_index_unwritten_tables",
        /// Operations that have to be indexed again. Meanwhile reads by subject are slower, and conditions may have to wait
        missing: Gauge = "raftlog_replicator_subject_index_missing_operations",
        /// Files of the index that were removed because they were damaged, or did not match the log
        discarded: Counter = "raftlog_replicator_subject_index_discarded_files",
        /// Failed attempts to write a file of the index, as on a full disk
        write_failures: Counter = "raftlog_replicator_subject_index_write_failures",
        /// Subjects of conditions that the leader has asked for
        lookups: Counter = "raftlog_replicator_subject_lookups",
        /// Subjects of conditions that the leader has asked for, and that got no answer in time
        lookups_late: Counter = "raftlog_replicator_subject_lookups_late",
    }
}

/// A handle of the subject index. Clones share the index.
#[derive(Debug, Clone)]
pub struct SubjectIndex(Arc<SubjectIndexInner>);

#[derive(Debug)]
struct SubjectIndexInner {
    node: NodeNumber,
    directory: PathBuf,
    limits: MemtableLimits,
    resident: Arc<ResidentBudget>,
    log: Box<dyn CommittedLog>,
    stopping: CancellationToken,
    parts: RwLock<SubjectIndexSegments>,
    /// False until the files of earlier processes are open. From then on, it announces every change of the sealed parts.
    loaded: watch::Sender<bool>,
    /// The last operation of the head.
    indexed: watch::Sender<OperationIndex>,
    /// Cancelled when the index is first needed.
    needed: CancellationToken,
    subscriptions: SubjectSubscriptions,
    searches: Arc<Semaphore>,
    /// Loads have their own slots, because each is short.
    loads: Arc<Semaphore>,
    /// Lookups have their own slots, so that reads do not delay appends.
    lookups: Arc<Semaphore>,
    /// Counts have their own slots, because a count may go through a whole file.
    counts: Arc<Semaphore>,
    /// The walk through due schedules has its own slot, so that reads do not make it late.
    walks: Arc<Semaphore>,
    has_schedules: watch::Sender<bool>,
    metrics: SubjectIndexMetrics,
}

/// The response to a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectLookupResult {
    /// For each subject, its last operation among those that were searched, if that is above the given index.
    pub last_indexes: Vec<Option<OperationIndex>>,
    /// All operations from here to `through` were searched. Earlier operations were dropped.
    pub first: OperationIndex,
    /// The last operation that was searched.
    pub through: OperationIndex,
}

/// Why a lookup has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectLookupError {
    /// The operations were not committed, or not indexed, in time.
    TimedOut,
    /// The process is shutting down.
    Stopping,
}

/// The process is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexShutdownError;

/// The index lacks the operations from the start of a range to `reached`, so they have to be read from the log.
struct SubjectIndexGap {
    reached: OperationIndex,
}

/// The settings and the state with which an index starts.
#[derive(Debug)]
pub struct SubjectIndexConfig {
    /// The number of the node, for log lines.
    pub node: NodeNumber,
    /// The directory for the files.
    pub directory: PathBuf,
    /// When a table is full.
    pub limits: MemtableLimits,
    /// The memory for the parts of files that every search needs.
    pub cache_bytes: usize,
    /// The last operation that earlier processes have left in the log.
    pub commit: OperationPosition,
    /// Cancelled when the process shuts down.
    pub stopping: CancellationToken,
}

impl SubjectIndex {
    /// The index of `log`, which must not have committed anything in this process yet, and the work that keeps it up to date.
    pub fn open(log: Box<dyn CommittedLog>, setup: SubjectIndexConfig) -> (Self, impl Future<Output = ()>) {
        let metrics = SubjectIndexMetrics::default();
        let shared = Arc::new(SubjectIndexInner {
            node: setup.node,
            directory: setup.directory,
            limits: setup.limits,
            resident: ResidentBudget::new(setup.cache_bytes, metrics.cached.clone()),
            log,
            stopping: setup.stopping,
            parts: RwLock::new(SubjectIndexSegments::after(setup.commit)),
            loaded: watch::Sender::new(false),
            indexed: watch::Sender::new(setup.commit.index),
            needed: CancellationToken::new(),
            subscriptions: SubjectSubscriptions::after(setup.commit.index),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
            loads: Arc::new(Semaphore::new(LOAD_THREADS_MAX)),
            lookups: Arc::new(Semaphore::new(SEARCHES_MAX)),
            counts: Arc::new(Semaphore::new(COUNTS_MAX)),
            walks: Arc::new(Semaphore::new(1)),
            has_schedules: watch::Sender::new(false),
            metrics,
        });
        (Self(Arc::clone(&shared)), shared.maintain(setup.commit.index))
    }

    /// Adds the metrics of the index.
    pub fn register(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
    }

    /// The size of the index's files.
    pub fn disk_bytes(&self) -> u64 {
        u64::try_from(self.0.metrics.bytes.get()).unwrap_or_default()
    }

    /// Finds up to `count` matches at the start of a range of committed operations. It may include dropped operations.
    pub(crate) async fn search(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
        count: usize,
    ) -> Result<IndexSearchResult, IndexShutdownError> {
        self.0.loaded().await?;
        let shared = Arc::clone(&self.0);
        let filter = filter.clone();
        in_slot(&self.0.searches, move || {
            shared.search(&filter, range, count, DiskWait::Allowed)
        })
        .await
    }

    /// Finds the last operation of each subject, if it is above the index that is paired with the subject. The search first waits until
    /// `through` is indexed, and also covers later operations that are indexed by then.
    pub async fn look_up(
        &self,
        subjects: &[(&str, OperationIndex)],
        through: OperationIndex,
    ) -> Result<SubjectLookupResult, SubjectLookupError> {
        let patterns = subjects.iter();
        let patterns: Arc<[_]> = patterns
            .map(|(subject, since)| (OperationFilter::of_subject(subject), *since))
            .collect();
        let count = patterns.len() as u64;
        self.0.metrics.lookups.inc_by(count);
        let is_ready = *self.0.loaded.borrow() && *self.0.indexed.borrow() >= through;
        if is_ready
            && patterns.len() <= SUBJECTS_IN_PLACE_MAX
            && let Some(response) = self.0.look_up(&patterns, DiskWait::Forbidden)
        {
            return Ok(response);
        }
        let look_up = move |shared: &SubjectIndexInner| shared.look_up(&patterns, DiskWait::Allowed);
        let response = self.without_gaps(&self.0.lookups, through, look_up).await;
        if response == Err(SubjectLookupError::TimedOut) {
            self.0.metrics.lookups_late.inc_by(count);
        }
        response
    }

    /// Runs work on a thread, once the operations up to `through` are indexed. If it meets a gap, it returns `None`, and runs again after
    /// the next change of the parts.
    async fn without_gaps<T: Send + 'static>(
        &self,
        slots: &Arc<Semaphore>,
        through: OperationIndex,
        work: impl Fn(&SubjectIndexInner) -> Option<T> + Send + Sync + 'static,
    ) -> Result<T, SubjectLookupError> {
        let work = Arc::new(work);
        let response = async {
            let mut changes = self.0.loaded().await?;
            let mut indexed = self.0.indexed.subscribe();
            indexed
                .wait_for(|last| *last >= through)
                .await
                .map_err(|_| IndexShutdownError)?;
            loop {
                let shared = Arc::clone(&self.0);
                let work = Arc::clone(&work);
                if let Some(response) = in_slot(slots, move || work(&shared)).await? {
                    return Ok(response);
                }
                changes.changed().await.map_err(|_| IndexShutdownError)?;
            }
        };
        let response = timeout(LOOKUP_MAX, response)
            .await
            .map_err(|_| SubjectLookupError::TimedOut)?;
        response.map_err(|IndexShutdownError| SubjectLookupError::Stopping)
    }

    /// The last operation that subscriptions have been notified of.
    pub fn indexed(&self) -> watch::Receiver<OperationIndex> {
        self.0.indexed.subscribe()
    }

    /// Subscribes to the matches among the operations that are indexed from now on.
    pub(crate) fn subscribe(&self, filter: &OperationFilter) -> SubjectSubscriptionHandle {
        self.0.needed.cancel();
        self.0.subscriptions.subscribe(filter)
    }
}

impl SubjectIndexInner {
    /// Waits until searches can begin, and returns the changes of the parts from then on.
    async fn loaded(&self) -> Result<watch::Receiver<bool>, IndexShutdownError> {
        self.needed.cancel();
        let mut loaded = self.loaded.subscribe();
        loaded
            .wait_for(|loaded| *loaded)
            .await
            .map_err(|_| IndexShutdownError)?;
        Ok(loaded)
    }

    /// `None` if a response depends on a gap.
    fn look_up(
        &self,
        patterns: &[(OperationFilter, OperationIndex)],
        wait: DiskWait,
    ) -> Option<SubjectLookupResult> {
        let through = *self.indexed.borrow();
        let dropped = self.dropped();
        let cutoffs = self.cutoffs();
        let last_of = |(filter, since): &(OperationFilter, OperationIndex)| {
            let first = dropped
                .max(*since)
                .max(filter.lowest_cutoff(&cutoffs))
                .checked_add(1);
            let Some(range) =
                first.and_then(|first| LogSearchRange::new(first, through, LogSearchDirection::Backward))
            else {
                return Some(None);
            };
            let found = self.search(filter, range, 1, wait);
            let last = found.indexes?.pop();
            (last.is_some() || found.reached == range.first).then_some(last)
        };
        Some(SubjectLookupResult {
            last_indexes: patterns.iter().map(last_of).collect::<Option<_>>()?,
            first: dropped + 1,
            through: through.max(dropped),
        })
    }

    /// Searches one part after another, until it has `count` matches, the range ends, it meets a gap, or the search of a part ends early. A
    /// file that it may not wait for counts as a gap.
    fn search(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
        count: usize,
        wait: DiskWait,
    ) -> IndexSearchResult {
        let (mut all, mut is_whole) = self.search_part(filter, range, count, wait);
        while is_whole
            && let Some(indexes) = all.indexes.as_mut().filter(|indexes| indexes.len() < count)
            && let Some(rest) = range.beyond(all.reached)
            && let (found, is_next_whole) = self.search_part(filter, rest, count - indexes.len(), wait)
            && let Some(more) = found.indexes
        {
            indexes.extend(more);
            all.reached = found.reached;
            is_whole = is_next_whole;
        }
        all
    }

    /// Searches the part at the start of the range. Also returns whether the result reaches the end of that part, or of the range.
    fn search_part(
        &self,
        filter: &OperationFilter,
        range: LogSearchRange,
        count: usize,
        wait: DiskWait,
    ) -> (IndexSearchResult, bool) {
        let searched = self.in_part(range, wait, |part, range| {
            let found = if filter.tags().is_some() {
                tag_search::search_tags(part, filter, range, count)?
            } else {
                let mut nearest = NearestSubjectMatchCollector::new(range, count);
                part.visit_subjects(filter.patterns(), &mut nearest)?;
                nearest.into_result()
            };
            let is_whole = range.beyond(found.reached).is_none();
            Ok((found, is_whole))
        });
        searched.unwrap_or_else(|SubjectIndexGap { reached }| {
            let indexes = None;
            (IndexSearchResult { reached, indexes }, false)
        })
    }

    /// Runs a search on the part at the start of the range, with the range within that part.
    fn in_part<T>(
        &self,
        range: LogSearchRange,
        wait: DiskWait,
        search: impl FnOnce(SearchedPart<'_>, LogSearchRange) -> Result<T, IndexFileReadError>,
    ) -> Result<T, SubjectIndexGap> {
        let cutoffs = &self.cutoffs();
        let within = |first, last| range.within(first, last).expect("the part is in the range");
        let run = |source: SearchedPartSource<'_>, first, last| {
            search(
                SearchedPart {
                    source,
                    cutoffs,
                    wait,
                },
                within(first, last),
            )
        };
        let gap = |first, last| SubjectIndexGap {
            reached: within(first, last).at(GAP_OPERATIONS_MAX - 1),
        };
        let parts = self.parts();
        let part = match parts.locate(range.at(0)) {
            SubjectIndexSegmentLocation::Head(table) => {
                let found = run(SearchedPartSource::Table(table), table.first, table.last.index);
                return found.map_err(|_| gap(table.first, table.last.index));
            }
            SubjectIndexSegmentLocation::Gap(first, last) => return Err(gap(first, last)),
            SubjectIndexSegmentLocation::Sealed(part) => part,
        };
        drop(parts);
        let source = match &part {
            SubjectIndexSegment::Table(table) => SearchedPartSource::Table(table),
            SubjectIndexSegment::File(file) => {
                file.reader.use_budget(&self.resident);
                SearchedPartSource::File(&file.reader)
            }
        };
        run(source, part.first(), part.last()).map_err(|damaged| {
            // A search that may wait removes the file if it is damaged.
            if let (SubjectIndexSegment::File(file), DiskWait::Allowed) = (&part, wait) {
                self.remove_damaged(file, &damaged);
            }
            gap(part.first(), part.last())
        })
    }

    /// Leaves a gap in place of a file.
    fn remove_damaged(&self, file: &Arc<SubjectIndexFile>, why: &IndexFileReadError) {
        // The file is removed before the gap is announced, because the file that fills the gap may get the same name.
        if self
            .parts_mut()
            .remove(&[SubjectIndexSegment::File(Arc::clone(file))])
        {
            self.discard(&file.path, why);
            self.announce();
        }
    }

    fn discard(&self, path: &Path, why: &dyn std::fmt::Display) {
        warn!(
            file = %path.display(),
            "Node {}: its replicator rebuilds a part of the index of subjects from its log, and removes {}: {why}",
            self.node,
            path.display()
        );
        files::remove(path);
        self.metrics.discarded.inc();
    }

    /// Publishes a change of the sealed parts.
    fn announce(&self) {
        let dropped = self.dropped();
        let number = |value| i64::try_from(value).unwrap_or(i64::MAX);
        let parts = self.parts();
        let metrics = &self.metrics;
        metrics.files.set(number(parts.files().count() as u64));
        metrics
            .bytes
            .set(number(parts.files().map(|file| file.reader.bytes()).sum()));
        metrics.unwritten.set(number(parts.unwritten() as u64));
        let gaps = parts.gaps(dropped).map(|(first, last)| last - first + 1);
        metrics.missing.set(number(gaps.sum()));
        self.loaded.send_replace(true);
    }

    fn cutoffs(&self) -> Arc<ExpiryCutoffs> {
        Arc::clone(&self.log.cutoffs().borrow())
    }

    fn dropped(&self) -> OperationIndex {
        self.log.dropped().borrow().index
    }

    fn parts(&self) -> RwLockReadGuard<'_, SubjectIndexSegments> {
        self.parts.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn parts_mut(&self) -> RwLockWriteGuard<'_, SubjectIndexSegments> {
        self.parts.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs work on a thread, once it has a slot. It keeps the slot even if its caller is cancelled.
async fn in_slot<T: Send + 'static>(
    slots: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, IndexShutdownError> {
    let slot = Arc::clone(slots)
        .acquire_owned()
        .await
        .map_err(|_| IndexShutdownError)?;
    blocking(move || {
        let _slot = slot;
        work()
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, IndexShutdownError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => IndexShutdownError,
    })
}
