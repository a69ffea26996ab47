//! A **load** is a short read of subjects or tags that is served in one piece: one search of the index, and then the cache or the log.
//!
//! A load returns exactly the operations that a cursor would, or it leaves the whole read to a cursor. It does that whenever it would have
//! to wait or to scan: for a long result, a gap in the index, a used-up budget or a fetch that fails or is slow. So no load blocks the
//! others of its call.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use raftlog_model::ids::OperationIndex;
use raftlog_net::budget::MemoryBudgetReservation;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use tokio::time::timeout;

use super::batch::BATCH_BYTES;
use super::cache::{OperationCacheEntry, OperationCacheGeneration};
use super::preencoded::PreencodedOperation;
use super::search::{BYTES_PER_MATCH, COALESCE_DISTANCE};
use super::{
    ExpiredReadGuard, ExpiredReadPolicy, LogHashVisibility, OperationReader, ReadLane, ReportedExpiry,
    mask_expired,
};
use crate::committed::{ImmediateFetch, LogReadError};
use crate::subjects::{LogSearchDirection, LogSearchRange, OperationFilter, SubjectSearch};

/// Maximum number of operations in a load. For more, the cost of a stream hardly matters.
const LOAD_OPERATIONS_MAX: usize = 256;
/// Maximum size of a load, which is that of a message of a stream.
const LOAD_BYTES_MAX: usize = BATCH_BYTES;
/// Maximum size of all loads of a call.
const CALL_BYTES_MAX: usize = 1 << 20;
/// Maximum number of fetches of all loads at a time. Their results are not in a budget yet.
pub(super) const FETCHES_MAX: usize = 16;
/// A single load has at most this many of them, so that short loads do not queue behind all fetches of a longer one.
const FETCHES_PER_LOAD_MAX: usize = 4;
/// A call makes at most this many fetches without letting other tasks run, which takes a few milliseconds.
const IMMEDIATE_FETCHES_MAX: usize = 512;
/// A load waits this long for its fetches. Unlike a stream, it can neither show its client progress nor let the other loads return.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);

/// A read of the operations from `from` to `to` that match a filter.
#[derive(Debug, Clone)]
pub struct SubjectReadRequest {
    /// The subjects or tags.
    pub filter: OperationFilter,
    /// At least 1, and at most one beyond `to`.
    pub from: OperationIndex,
    /// A committed operation, or 0.
    pub to: OperationIndex,
    /// The matches to return.
    pub extent: SubjectReadLimit,
    /// The expired operations to pass over.
    pub expired: ExpiredReadPolicy,
}

/// The matches of its range that a load returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectReadLimit {
    /// Every match.
    All,
    /// Up to this many from the start; at least 1.
    First(u64),
    /// Up to this many from the end; at least 1.
    Last(u64),
}

/// The result of a load that has not failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SubjectReadOutcome {
    /// The whole result.
    Loaded {
        /// The field `operations` of a `ReadResponse`, encoded.
        operations: Bytes,
        /// The field `searched_through` of that response.
        searched_through: OperationIndex,
        /// Its fields about expiry.
        expiry: ReportedExpiry,
    },
    /// A cursor has to serve this read.
    NeedsStream,
}

/// The results of the loads of a call.
#[derive(Debug)]
pub struct ReadManyResults {
    /// In the order of the loads.
    pub outcomes: Vec<Result<SubjectReadOutcome, LogReadError>>,
    /// Covers the operations of all outcomes.
    pub share: MemoryBudgetReservation,
}

/// The state that the loads of a call share.
struct ReadManyCallContext<'a> {
    reader: &'a OperationReader,
    /// `None` if fetched operations must not be cached.
    generation: Option<OperationCacheGeneration>,
    /// The cutoffs from before the search.
    cutoffs: Arc<ExpiryCutoffs>,
    /// The cutoffs from after the search.
    later_cutoffs: Arc<ExpiryCutoffs>,
    lane: ReadLane,
    hashes: LogHashVisibility,
    share: Mutex<MemoryBudgetReservation>,
    immediate_fetches: AtomicUsize,
}

/// The operations that a load has so far, in any order. The share of its call covers their `bytes`.
#[derive(Default)]
struct PartialSubjectRead {
    operations: Vec<(OperationIndex, Arc<PreencodedOperation>)>,
    bytes: usize,
}

/// Matches that one fetch may return, because they are near each other. There is at least one.
#[derive(Clone, Copy)]
struct MissingRun<'a> {
    indexes: &'a [OperationIndex],
    /// The fetch gets the following operations almost for free.
    reads_ahead: bool,
}

fn runs_of(matches: &[OperationIndex]) -> impl Iterator<Item = &[OperationIndex]> {
    matches.chunk_by(|one, next| next.since(*one) <= COALESCE_DISTANCE)
}

fn bytes_for(run: &[OperationIndex]) -> usize {
    BATCH_BYTES.min(run.len() * BYTES_PER_MATCH)
}

/// A load cannot go on, and becomes [`SubjectReadOutcome::NeedsStream`].
struct ReadNeedsStreamError;

impl OperationReader {
    /// Serves loads concurrently.
    pub async fn load(
        &self,
        loads: &[SubjectReadRequest],
        hashes: LogHashVisibility,
        lane: ReadLane,
    ) -> ReadManyResults {
        let last = loads.iter().map(|load| load.to).max();
        self.index.catch_up(last.unwrap_or_default()).await;
        // Most calls need no wait from here on. They take turns, and each lets the response to the previous one leave first. Otherwise
        // concurrent calls would end together, and their client could not handle one response while the next is prepared.
        let turn = self.load_turns.acquire().await;
        tokio::task::yield_now().await;
        let mut serving = pin!(self.serve(loads, hashes, lane));
        let served = futures::future::poll_immediate(&mut serving).await;
        drop(turn);
        match served {
            Some(results) => results,
            None => serving.await,
        }
    }

    async fn serve(
        &self,
        loads: &[SubjectReadRequest],
        hashes: LogHashVisibility,
        lane: ReadLane,
    ) -> ReadManyResults {
        let first_kept = self.log.dropped().borrow().index + 1;
        let floor = first_kept.max(self.log.first_with_attributes());
        let cutoffs = self.cutoffs();
        let searches: Vec<_> = loads.iter().map(|load| load.search_from(floor)).collect();
        let matches = self.index.search_many(&searches).await;

        let generation = self
            .cache
            .advance(*self.log.last_erasure().borrow(), self.expiry_generation());
        let call = ReadManyCallContext {
            reader: self,
            generation: (!self.log.is_auditing_erasures()).then_some(generation),
            cutoffs,
            later_cutoffs: self.cutoffs(),
            lane,
            hashes,
            share: Mutex::new(self.lanes[lane as usize].share()),
            immediate_fetches: AtomicUsize::new(0),
        };
        let outcomes = join_all(
            loads
                .iter()
                .zip(matches)
                .map(|(load, indexes)| call.load(load, indexes)),
        )
        .await;
        for outcome in outcomes.iter().flatten() {
            match outcome {
                SubjectReadOutcome::Loaded { .. } => self.metrics.loads.inc(),
                SubjectReadOutcome::NeedsStream => self.metrics.loads_abandoned.inc(),
            };
        }
        let share = call.share.into_inner().unwrap_or_else(PoisonError::into_inner);
        ReadManyResults { outcomes, share }
    }

    /// Clears the cache after an erasure or a cutoff, so that their data do not stay in it until the next load.
    pub fn evict_erased(&self, last_erasure: OperationIndex) {
        self.cache.advance(last_erasure, self.expiry_generation());
    }
}

impl SubjectReadRequest {
    /// The search for the matches from `floor` on. It finds one more than a load may have, which shows that there are too many.
    fn search_from(&self, floor: OperationIndex) -> SubjectSearch {
        let (direction, count) = match self.extent {
            SubjectReadLimit::All => (LogSearchDirection::Forward, u64::MAX),
            SubjectReadLimit::First(count) => (LogSearchDirection::Forward, count),
            SubjectReadLimit::Last(count) => (LogSearchDirection::Backward, count),
        };
        SubjectSearch {
            filter: self.filter.clone(),
            range: LogSearchRange::new(self.from.max(floor), self.to, direction),
            count: usize::try_from(count)
                .unwrap_or(usize::MAX)
                .min(LOAD_OPERATIONS_MAX + 1),
        }
    }

    /// Whether the result is complete only if no operation from `from` on was dropped.
    fn reaches_start(&self, matches: &[OperationIndex]) -> bool {
        match self.extent {
            SubjectReadLimit::All | SubjectReadLimit::First(_) => true,
            SubjectReadLimit::Last(count) => (matches.len() as u64) < count && self.from <= self.to,
        }
    }

    fn searched_through(&self, matches: &[OperationIndex]) -> OperationIndex {
        match matches.last() {
            Some(last) if self.extent == SubjectReadLimit::First(matches.len() as u64) => *last,
            _ => self.to,
        }
    }
}

impl ReadManyCallContext<'_> {
    async fn load(
        &self,
        load: &SubjectReadRequest,
        matches: Option<Vec<OperationIndex>>,
    ) -> Result<SubjectReadOutcome, LogReadError> {
        let Some(matches) = matches.filter(|matches| matches.len() <= LOAD_OPERATIONS_MAX) else {
            return Ok(SubjectReadOutcome::NeedsStream);
        };
        if load.reaches_start(&matches) {
            self.reader.first_readable_from(load.from, Some(&load.filter))?;
        }
        let Some(expiry) = self.reported_expiry(load).await? else {
            return Ok(SubjectReadOutcome::NeedsStream);
        };
        let mut partial = PartialSubjectRead::default();
        if let Err(ReadNeedsStreamError) = self.collect(&load.filter, &matches, &mut partial).await {
            self.release(partial.bytes);
            return Ok(SubjectReadOutcome::NeedsStream);
        }
        assert_eq!(
            partial.operations.len(),
            matches.len(),
            "a load has all its matches"
        );
        partial.operations.sort_unstable_by_key(|(index, _)| *index);
        let mut encoded = Vec::with_capacity(partial.bytes);
        for (_, operation) in &partial.operations {
            operation.append_to(&mut encoded, self.hashes);
        }
        Ok(SubjectReadOutcome::Loaded {
            operations: encoded.into(),
            searched_through: load.searched_through(&matches),
            expiry,
        })
    }

    /// Applies the policy of a load. `None` if a cursor has to decide, because a cutoff has moved during the search or the check is slow.
    async fn reported_expiry(
        &self,
        load: &SubjectReadRequest,
    ) -> Result<Option<ReportedExpiry>, LogReadError> {
        if self.later_cutoffs.is_empty() {
            return Ok(Some(ReportedExpiry::default()));
        }
        let filter = Some(load.filter.clone());
        let mut guard = ExpiredReadGuard::new(load.expired, filter, load.from, Arc::clone(&self.cutoffs));
        if !Arc::ptr_eq(&self.cutoffs, &self.later_cutoffs)
            && guard.highest_of(&self.later_cutoffs) >= load.from
        {
            return Ok(None);
        }
        let range = load.from..=load.to;
        if !guard.ranges_to_check(&range, &self.cutoffs).is_empty() {
            let check = self.reader.check_expiry(&mut guard, range, self.lane);
            let Ok(checked) = Box::pin(timeout(FETCH_TIMEOUT, check)).await else {
                return Ok(None);
            };
            checked?;
        }
        Ok(Some(guard.reported()))
    }

    /// Takes the ascending matches from the cache, and fetches the others.
    async fn collect(
        &self,
        filter: &OperationFilter,
        matches: &[OperationIndex],
        partial: &mut PartialSubjectRead,
    ) -> Result<(), ReadNeedsStreamError> {
        let mut missing = Vec::new();
        for &index in matches {
            match self.reader.cache.get(index) {
                Some(entry) => self.add(filter, index, entry, partial)?,
                None => missing.push(index),
            }
        }
        let mut waiting = Vec::new();
        for run in runs_of(&missing) {
            let (rest, reads_ahead) = match self.fetch_at_once(run) {
                ImmediateFetch::Fetched(operations) => {
                    (self.add_fetched(filter, run, operations, partial)?, false)
                }
                ImmediateFetch::WouldBlock => (run, false),
                ImmediateFetch::InLongBlock => (run, true),
            };
            if !rest.is_empty() {
                waiting.push(MissingRun {
                    indexes: rest,
                    reads_ahead,
                });
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        // Boxed, so that a load that does not wait takes little memory.
        let fetches = Box::pin(timeout(FETCH_TIMEOUT, self.fetch_all(filter, waiting, partial)));
        fetches.await.unwrap_or(Err(ReadNeedsStreamError))
    }

    fn fetch_at_once(&self, run: &[OperationIndex]) -> ImmediateFetch {
        if self.immediate_fetches.fetch_add(run.len(), Ordering::Relaxed) >= IMMEDIATE_FETCHES_MAX {
            return ImmediateFetch::WouldBlock;
        }
        match self
            .reader
            .log
            .fetch_at_once(run[0], run[run.len() - 1], bytes_for(run))
        {
            ImmediateFetch::Fetched(operations) => {
                ImmediateFetch::Fetched(mask_expired(operations, &self.reader.cutoffs()))
            }
            other => other,
        }
    }

    async fn fetch_all(
        &self,
        filter: &OperationFilter,
        mut waiting: Vec<MissingRun<'_>>,
        partial: &mut PartialSubjectRead,
    ) -> Result<(), ReadNeedsStreamError> {
        while !waiting.is_empty() {
            let fetches: Vec<_> = waiting.drain(..).map(|run| self.fetch(run)).collect();
            let mut fetches = stream::iter(fetches).buffer_unordered(FETCHES_PER_LOAD_MAX);
            while let Some(fetched) = fetches.next().await {
                let (run, operations) = fetched?;
                let indexes = self.add_fetched(filter, run.indexes, operations, partial)?;
                waiting.extend(runs_of(indexes).map(|indexes| MissingRun { indexes, ..run }));
            }
        }
        Ok(())
    }

    /// Fetches at least the first operation of a run.
    async fn fetch<'a>(
        &self,
        run: MissingRun<'a>,
    ) -> Result<(MissingRun<'a>, Vec<LogOperation>), ReadNeedsStreamError> {
        let slot = self.reader.load_fetches.acquire().await;
        let _slot = slot.expect("nothing closes the semaphore");
        let last = run.indexes[run.indexes.len() - 1];
        let end = if run.reads_ahead && self.generation.is_some() {
            self.reader.cache.read_ahead_end(last)
        } else {
            last
        };
        let fetched = self
            .reader
            .fetch(run.indexes[0], end, bytes_for(run.indexes))
            .await;
        Ok((run, fetched.map_err(|_| ReadNeedsStreamError)?))
    }

    /// Takes the operations from the start of a run on. Returns the matches that they do not reach.
    fn add_fetched<'a>(
        &self,
        filter: &OperationFilter,
        run: &'a [OperationIndex],
        operations: Vec<LogOperation>,
        partial: &mut PartialSubjectRead,
    ) -> Result<&'a [OperationIndex], ReadNeedsStreamError> {
        let mut rest = run;
        for operation in operations {
            match rest.split_first() {
                Some((next, _)) if operation.index < *next => {}
                Some(_) if operation.is_hole() => return Err(ReadNeedsStreamError),
                Some((_, later)) => {
                    self.add(filter, operation.index, self.cache(operation), partial)?;
                    rest = later;
                }
                None if operation.subject().is_empty() && operation.tags().is_empty() => {}
                None => _ = self.cache(operation),
            }
        }
        Ok(rest)
    }

    fn cache(&self, operation: LogOperation) -> OperationCacheEntry {
        let index = operation.index;
        let entry = if operation.weight() > LOAD_BYTES_MAX {
            OperationCacheEntry::Oversized
        } else {
            OperationCacheEntry::Operation(Arc::new(PreencodedOperation::new(operation)))
        };
        let is_worth_it = matches!(entry, OperationCacheEntry::Oversized) || self.reader.cache.admits();
        if let Some(generation) = self.generation.filter(|_| is_worth_it) {
            self.reader.cache.insert(generation, index, entry.clone());
        }
        entry
    }

    fn add(
        &self,
        filter: &OperationFilter,
        index: OperationIndex,
        entry: OperationCacheEntry,
        partial: &mut PartialSubjectRead,
    ) -> Result<(), ReadNeedsStreamError> {
        let OperationCacheEntry::Operation(operation) = entry else {
            return Err(ReadNeedsStreamError);
        };
        // Not even a wrong index file may give a client the operation of another subject.
        if !filter.matches(operation.subject(), operation.tags()) {
            return Err(ReadNeedsStreamError);
        }
        if partial.bytes + operation.bytes() > LOAD_BYTES_MAX {
            return Err(ReadNeedsStreamError);
        }
        self.reserve(operation.bytes())?;
        partial.bytes += operation.bytes();
        partial.operations.push((index, operation));
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Result<(), ReadNeedsStreamError> {
        let mut share = self.share.lock().unwrap_or_else(PoisonError::into_inner);
        if share.bytes() + bytes > CALL_BYTES_MAX {
            return Err(ReadNeedsStreamError);
        }
        share.try_grow(bytes).then_some(()).ok_or(ReadNeedsStreamError)
    }

    fn release(&self, bytes: usize) {
        let mut share = self.share.lock().unwrap_or_else(PoisonError::into_inner);
        let remaining = share.bytes() - bytes;
        share.shrink_to(remaining);
    }
}
