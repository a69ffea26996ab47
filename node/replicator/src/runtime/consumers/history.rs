//! Carries out the reads of consumers, as [queries](ConsumerLogQuery) of the log. The reader of this replicator serves them. If its log
//! lacks the start of a range, another member is queried.
//!
//! A query runs in steps. Each step does a bounded amount of work, and holds a slot of a semaphore meanwhile. Slots are given in the order
//! of arrival, and a consumer has few reads at a time, so no consumer starves another. Watches do not use these slots.
//! The step of a count or a survey goes through one part of the subject index.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use raftlog_consumer_model::grouping::group_of;
use raftlog_consumers::{
    ConsumerReadPurpose, ConsumerReadRequest, ConsumerReadResult, OperationSelection, SubjectSelection,
    weight,
};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::history_answer::Outcome;
use raftlog_proto::v1::{HistoryAnswer, LoggedOperation};
use raftlog_reads::committed::LogReadError;
use raftlog_reads::reader::{OperationReader, ReadCursor, ReadCursorSink, to_logged_operation};
use raftlog_reads::subjects::OperationFilter;
use raftlog_replicate_log::LogOperation;
use raftlog_replicate_log::erasure::{ERASE_SUBJECT, ErasureSelection};
use raftlog_replicate_log::history_requests::{
    FilteredLogCountRequest, FilteredLogCountResponse, FilteredLogReadRequest, FilteredLogReadResponse,
    HistoryRpc, LogIndexForTimeRequest, LogIndexForTimeResponse, SubjectFilteredLogRange,
};
use raftlog_time::UnixMicros;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::members::PeerLogQueryClient;
use crate::runtime::handle::ReplicatorCoreHandle;

/// Maximum number of concurrent steps that read operations.
const READS_MAX: usize = 8;
/// Maximum number of concurrent steps that count operations. They have their own slots, because a count may take long.
const COUNTS_MAX: usize = 4;
/// Maximum number of concurrent queries from other members.
const MEMBER_QUERIES_MAX: usize = 32;
/// No operation has a lower [`weight`].
const WEIGHT_MIN: usize = 256;
/// The index of subjects counts tombstones too. Up to this many operations of a count are read, to leave those out. A longer backlog counts
/// its tombstones as pending until the consumer comes to them.
const RECOUNTED_MAX: u64 = 100_000;
/// The size of each of these reads.
const RECOUNT_BYTES: usize = 1 << 20;
/// A scan of fewer operations is no survey: reading them takes only milliseconds, and fills the caches of the backlogs.
const SURVEYED_OPERATIONS_MIN: u64 = 8_192;
/// While a read waits for the end of its range, it checks this often whether the disk is full.
const FULL_DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval of these checks once the other members could not rule out an erasure.
const ERASURE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(in crate::runtime) struct ConsumerHistoryReader {
    handle: ReplicatorCoreHandle,
    pub(super) reader: Arc<OperationReader>,
    pub(super) members: PeerLogQueryClient,
    reads: Semaphore,
    counts: Semaphore,
    member_queries: Semaphore,
    /// Counts the queries that other members have served for this one.
    member_reads: Counter,
}

/// Why a query has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::runtime) enum LogQueryError {
    /// The start of its range is not kept, but the operations from `first` on are.
    Gone { first: OperationIndex },
    /// It needs a damaged chunk.
    Damaged,
    /// The read has failed for now, and may succeed later.
    Failed,
}

impl From<LogReadError> for LogQueryError {
    fn from(error: LogReadError) -> Self {
        match error {
            LogReadError::Dropped { first, .. } => Self::Gone { first },
            LogReadError::Damaged(_) => Self::Damaged,
            _ => Self::Failed,
        }
    }
}

/// Collects the selected operations for one result. A tombstone is done, so it is never selected.
struct ConsumerFilterCursorSink<'a> {
    selection: &'a OperationSelection,
    operations: Vec<LoggedOperation>,
    bytes_left: usize,
}

impl ReadCursorSink for ConsumerFilterCursorSink<'_> {
    fn bytes_wanted(&self) -> usize {
        self.bytes_left
    }

    fn fits(&self, _: &LogOperation) -> bool {
        self.bytes_left > 0
    }

    fn push(&mut self, operation: LogOperation) {
        if !operation.is_erased && self.selection.matches(operation.subject(), operation.tags()) {
            let mut operation = to_logged_operation(operation);
            // A copy, because the data are a slice of a whole message or block.
            operation.data = Bytes::copy_from_slice(&operation.data);
            self.bytes_left = self.bytes_left.saturating_sub(weight(&operation));
            self.operations.push(operation);
        }
    }
}

/// A request that searches a range of committed operations.
pub(in crate::runtime) trait ConsumerLogQuery: HistoryRpc {
    fn first(&self) -> OperationIndex;

    fn last(&self) -> OperationIndex;

    /// Ends the range at this index, unless it ends earlier.
    fn limit_to(&mut self, last: OperationIndex);

    /// Whether its subjects and prefixes are valid.
    fn is_valid(&self) -> bool;

    /// Whether a response would be true of a longer range too.
    fn is_conclusive(&self, _response: &Self::Response) -> bool {
        true
    }

    /// Runs one step of the query on this log alone. The range has to be committed here.
    async fn run_locally(&self, history: &ConsumerHistoryReader) -> Result<Self::Response, LogQueryError>;
}

impl ConsumerHistoryReader {
    pub(super) fn new(
        handle: ReplicatorCoreHandle,
        reader: Arc<OperationReader>,
        member_reads: Counter,
    ) -> Self {
        Self {
            handle,
            reader,
            members: PeerLogQueryClient::new(),
            reads: Semaphore::new(READS_MAX),
            counts: Semaphore::new(COUNTS_MAX),
            member_queries: Semaphore::new(MEMBER_QUERIES_MAX),
            member_reads,
        }
    }

    pub(super) fn commits(&self) -> watch::Receiver<OperationIndex> {
        self.reader.log().commit()
    }

    pub(super) fn erasures(&self) -> watch::Receiver<OperationIndex> {
        self.reader.log().last_erasure()
    }

    /// Carries out a read of the core.
    pub(super) async fn read(&self, read: ConsumerReadRequest) -> ConsumerReadResult {
        let range = SubjectFilteredLogRange {
            selection: read.selection,
            from: read.from,
            to: read.to.unwrap_or(OperationIndex::MAX),
        };
        let found = match read.purpose {
            ConsumerReadPurpose::CountDue(_, due_through) => self.count_due(range, due_through).await,
            ConsumerReadPurpose::Count(_) => self
                .count_without_tombstones(range)
                .await
                .map(ConsumerReadResult::Count),
            ConsumerReadPurpose::Tombstones(erasure) => self.tombstones(&erasure, range).await,
            ConsumerReadPurpose::Scan
            | ConsumerReadPurpose::Refill(_)
            | ConsumerReadPurpose::RefillAll
            | ConsumerReadPurpose::RefillBacklog(_)
            | ConsumerReadPurpose::RefillAllBacklogs(_)
            | ConsumerReadPurpose::CountShallow(_)
            | ConsumerReadPurpose::Erasures
            | ConsumerReadPurpose::Subject(_) => {
                let mut request = FilteredLogReadRequest {
                    range,
                    bytes_max: read.bytes_max,
                };
                let response = if read.to.is_some() {
                    request.limit_to(self.wait_for_readable_end(&request.range).await);
                    if let Some(survey) = self.survey(&request.range, read.survey_depth).await {
                        return survey;
                    }
                    self.query(request).await
                } else {
                    let own = self.wait_for_match(&request).await;
                    self.query_members_if_gone(own, request).await
                };
                response.map(|response| ConsumerReadResult::Operations {
                    operations: response.operations,
                    through: response.through,
                })
            }
        };
        found.unwrap_or_else(|missing| match missing {
            LogQueryError::Gone { first } => ConsumerReadResult::Gone { first },
            LogQueryError::Damaged => ConsumerReadResult::Damaged,
            LogQueryError::Failed => ConsumerReadResult::Failed,
        })
    }

    /// Serves a long scan from the subject index, if it permits that. `None` if it has to be read, which also reports any failure.
    async fn survey(
        &self,
        range: &SubjectFilteredLogRange,
        depth: Option<NonZeroU32>,
    ) -> Option<ConsumerReadResult> {
        let depth = depth.filter(|_| range.selection.tags.is_none())?;
        let to = range.to.min(*self.reader.index().indexed().borrow());
        // The index cannot tell tombstones from other operations. A later erasure cancels the read.
        if to.since(range.from) < SURVEYED_OPERATIONS_MIN || *self.erasures().borrow() >= range.from {
            return None;
        }
        let subjects = range.selection.subjects.clone();
        let filter = filter_of(&range.selection).ok()?;
        let surveying = self.reader.survey(filter, range.from, to, move |subject| {
            subjects.matches(subject).then(|| group_of(subject, depth))
        });
        let (groups, through) = surveying.await.ok()?;
        Some(ConsumerReadResult::Survey { groups, through })
    }

    /// No member of a cluster that erases has a cap, so this log alone is searched.
    async fn tombstones(
        &self,
        erasure: &ErasureSelection,
        range: SubjectFilteredLogRange,
    ) -> Result<ConsumerReadResult, LogQueryError> {
        self.wait_for_commit(range.to).await?;
        let _slot = self.reads.acquire().await;
        let (tombstones, through) = self.reader.tombstones_of(erasure, range.from..=range.to).await?;
        let operations = tombstones.into_iter().map(to_logged_operation).collect();
        Ok(ConsumerReadResult::Operations { operations, through })
    }

    /// Returns the index up to which a range may be read.
    ///
    /// On a full disk, the end of the range may arrive only after consumers have finished its start, so that it can expire.
    /// A replicator that only lags waits for the whole range, whose end may erase or expire its start.
    async fn wait_for_readable_end(&self, range: &SubjectFilteredLogRange) -> OperationIndex {
        let last = range.to;
        let mut interval = FULL_DISK_CHECK_INTERVAL;
        while timeout(interval, self.wait_for_commit(last)).await.is_err() {
            let commit = *self.commits().borrow();
            if commit >= range.from && self.handle.status().disk_full {
                if self.rules_out_erasure(commit + 1, last).await {
                    return commit;
                }
                interval = ERASURE_CHECK_INTERVAL;
            }
        }
        last
    }

    /// Whether no `$erase` is among these committed operations, which have not arrived here. Other members that have them can tell.
    async fn rules_out_erasure(&self, from: OperationIndex, to: OperationIndex) -> bool {
        if !self.handle.may_lack_erasure() {
            return true;
        }
        let selection = SubjectSelection::Subject(ERASE_SUBJECT.into()).into();
        let mut request = FilteredLogReadRequest {
            range: SubjectFilteredLogRange { selection, from, to },
            bytes_max: WEIGHT_MIN,
        };
        while request.range.from <= to {
            let response = self.members.query(request.encode()).await;
            let Some(Outcome::Part(part)) = response.and_then(|response| response.outcome) else {
                return false;
            };
            match request.decode_response(part) {
                Some(found) if found.operations.is_empty() => request.range.from = found.through + 1,
                _ => return false,
            }
        }
        true
    }

    /// Returns the commit index, once it has reached `index`.
    pub(super) async fn wait_for_commit(
        &self,
        index: OperationIndex,
    ) -> Result<OperationIndex, LogQueryError> {
        let mut commits = self.commits();
        let reached = commits.wait_for(|commit| *commit >= index).await;
        reached.map(|commit| *commit).map_err(|_| LogQueryError::Failed)
    }

    /// The first operation at or after a time. If there is none up to `commit`, it is the one after `commit`.
    pub(super) async fn first_since(
        &self,
        time: UnixMicros,
        commit: OperationIndex,
    ) -> Result<OperationIndex, LogQueryError> {
        let response = self.query(LogIndexForTimeRequest { time, to: commit }).await?;
        Ok(response.last_before + 1)
    }

    /// The first selected operation in this committed range that is no tombstone.
    pub(super) async fn first_selected(
        &self,
        selection: &OperationSelection,
        mut from: OperationIndex,
        to: OperationIndex,
    ) -> Result<Option<OperationIndex>, LogQueryError> {
        while from <= to {
            // On a full disk, the end of the range may not arrive.
            let arrived = *self.commits().borrow();
            let range = SubjectFilteredLogRange {
                selection: selection.clone(),
                from,
                to: arrived.clamp(from, to),
            };
            let request = FilteredLogReadRequest {
                range,
                bytes_max: WEIGHT_MIN,
            };
            let response = self.query(request).await?;
            if let Some(operation) = response.operations.first() {
                return Ok(Some(OperationIndex(operation.index)));
            }
            from = response.through + 1;
        }
        Ok(None)
    }

    /// Serves the query of another member from the committed part of this log alone. Returns `None` if the query is invalid, and a response
    /// without an outcome if it cannot be served now.
    pub(in crate::runtime) async fn serve_member<Q: ConsumerLogQuery>(
        &self,
        mut request: Q,
    ) -> Option<HistoryAnswer> {
        if !request.is_valid() {
            return None;
        }
        let Ok(_slot) = self.member_queries.try_acquire() else {
            return Some(HistoryAnswer { outcome: None });
        };
        let asked = request.last();
        // In the protocol, the first index 0 says that this member has not received the operations yet.
        let behind = Outcome::FirstIndex(0);
        request.limit_to(*self.commits().borrow());
        if request.first() > request.last() {
            return Some(HistoryAnswer {
                outcome: Some(behind),
            });
        }
        let outcome = match request.run_locally(self).await {
            Ok(response) if request.last() < asked && !request.is_conclusive(&response) => Some(behind),
            Ok(response) => Some(Outcome::Part(Q::encode_response(response))),
            Err(LogQueryError::Gone { first }) => Some(Outcome::FirstIndex(first.0)),
            Err(LogQueryError::Damaged | LogQueryError::Failed) => None,
        };
        Some(HistoryAnswer { outcome })
    }

    /// Takes the response that the node has got from the other members for the query with this ID.
    pub(in crate::runtime) fn deliver(&self, id: u64, response: HistoryAnswer) {
        self.members.deliver(id, response);
    }

    async fn count_due(
        &self,
        range: SubjectFilteredLogRange,
        due_through: UnixMicros,
    ) -> Result<ConsumerReadResult, LogQueryError> {
        let later = UnixMicros(due_through.0.saturating_add(1));
        let first_scheduled = match self.first_since(later, range.to).await {
            // No operation that is kept is due.
            Err(LogQueryError::Gone { first }) if first <= range.from => first,
            found => found?,
        };
        let through = first_scheduled.max(range.from) - 1;
        let count = self
            .count_without_tombstones(SubjectFilteredLogRange { to: through, ..range })
            .await?;
        Ok(ConsumerReadResult::Due { count, through })
    }

    pub(super) async fn count_without_tombstones(
        &self,
        range: SubjectFilteredLogRange,
    ) -> Result<u64, LogQueryError> {
        let last_erasure = *self.erasures().borrow();
        let earlier = SubjectFilteredLogRange {
            to: range.to.min(last_erasure),
            ..range.clone()
        };
        let later = SubjectFilteredLogRange {
            from: range.from.max(last_erasure + 1),
            ..range
        };
        let mut count = self.count_all(earlier.clone()).await?;
        if (1..=RECOUNTED_MAX).contains(&count) {
            count = self.count_by_reading(earlier).await?;
        }
        Ok(count + self.count_all(later).await?)
    }

    pub(super) async fn count_all(&self, mut range: SubjectFilteredLogRange) -> Result<u64, LogQueryError> {
        let mut count = 0;
        while range.from <= range.to {
            let response = self
                .query(FilteredLogCountRequest { range: range.clone() })
                .await?;
            count += response.count;
            range.from = response.through + 1;
        }
        Ok(count)
    }

    async fn count_by_reading(&self, mut range: SubjectFilteredLogRange) -> Result<u64, LogQueryError> {
        let mut count = 0;
        while range.from <= range.to {
            let request = FilteredLogReadRequest {
                range: range.clone(),
                bytes_max: RECOUNT_BYTES,
            };
            let response = self.query(request).await?;
            count += response.operations.len() as u64;
            range.from = response.through + 1;
        }
        Ok(count)
    }

    /// Waits until the whole range is committed here, and then runs one step of the query. The response may end before the range does: its
    /// `through` says where.
    async fn query<Q: ConsumerLogQuery>(&self, request: Q) -> Result<Q::Response, LogQueryError> {
        self.wait_for_commit(request.last()).await?;
        let own = request.run_locally(self).await;
        self.query_members_if_gone(own, request).await
    }

    /// Returns the `own` result, unless it says that this log has dropped the start of the range. Then it queries the other members for
    /// that.
    async fn query_members_if_gone<Q: ConsumerLogQuery>(
        &self,
        own: Result<Q::Response, LogQueryError>,
        mut request: Q,
    ) -> Result<Q::Response, LogQueryError> {
        let Err(LogQueryError::Gone { first }) = own else {
            return own;
        };
        request.limit_to(first - 1);
        let response = self.members.query(request.encode()).await;
        match response
            .and_then(|response| response.outcome)
            .ok_or(LogQueryError::Failed)?
        {
            Outcome::Part(part) => {
                self.member_reads.inc();
                request.decode_response(part).ok_or(LogQueryError::Failed)
            }
            Outcome::FirstIndex(other) => {
                // No member has the start. The next operation that anybody keeps is either here or at another member.
                let other = Some(OperationIndex(other)).filter(|other| *other > request.first());
                let first = other.map_or(first, |other| other.min(first));
                Err(LogQueryError::Gone { first })
            }
        }
    }

    pub(super) async fn read_matches(
        &self,
        request: &FilteredLogReadRequest,
    ) -> Result<FilteredLogReadResponse, LogQueryError> {
        let range = &request.range;
        // With a limit, the index does not search for more matches than a result can hold.
        let limit = Some((request.bytes_max / WEIGHT_MIN + 1) as u64);
        let filter = filter_of(&range.selection)?;
        let mut cursor = self.reader.read(range.from, filter).until(range.to, limit);
        self.collect(&mut cursor, request).await
    }

    pub(super) async fn find_time(
        &self,
        request: &LogIndexForTimeRequest,
    ) -> Result<LogIndexForTimeResponse, LogQueryError> {
        let _slot = self.reads.acquire().await;
        let first = self.reader.first_since(request.time, request.to).await?;
        Ok(LogIndexForTimeResponse {
            last_before: first - 1,
        })
    }

    /// Serves a scan that has no end. It reads the operations that are already committed, and if none of them matches, it sleeps until a
    /// match is committed. A read with a filter is not woken by other operations.
    async fn wait_for_match(
        &self,
        request: &FilteredLogReadRequest,
    ) -> Result<FilteredLogReadResponse, LogQueryError> {
        let range = &request.range;
        let mut cursor = self.reader.read(range.from, filter_of(&range.selection)?);
        let mut drops = self.reader.log().dropped();
        let mut has_dropped = false;
        drops.mark_unchanged();
        loop {
            if !cursor.is_idle() {
                let part = self.collect(&mut cursor, request).await?;
                if !part.operations.is_empty() || !cursor.is_idle() {
                    return Ok(part);
                }
            }
            // Retention is dropping operations, and only this cursor knows that none of them matches. The core has to learn that now, or
            // its next scan would begin among operations that are gone.
            if has_dropped && cursor.next() > range.from {
                return Ok(FilteredLogReadResponse {
                    through: cursor.next() - 1,
                    operations: Vec::new(),
                });
            }
            tokio::select! {
                woken = cursor.woken() => woken?,
                changed = drops.changed() => {
                    changed.map_err(|_| LogQueryError::Failed)?;
                    has_dropped = true;
                }
            }
        }
    }

    /// Takes one step of a cursor that has returned no match yet. If the step fails after some progress, that progress is returned, and the
    /// next read meets the failure again.
    async fn collect(
        &self,
        cursor: &mut ReadCursor,
        request: &FilteredLogReadRequest,
    ) -> Result<FilteredLogReadResponse, LogQueryError> {
        let range = &request.range;
        let _slot = self.reads.acquire().await;
        let mut selected = ConsumerFilterCursorSink {
            selection: &range.selection,
            operations: Vec::new(),
            bytes_left: request.bytes_max,
        };
        let collected = cursor.collect(&mut selected).await;
        if cursor.next() <= range.from {
            return Err(collected.err().map_or(LogQueryError::Failed, LogQueryError::from));
        }
        Ok(FilteredLogReadResponse {
            through: cursor.next() - 1,
            operations: selected.operations,
        })
    }

    /// Counts the selected operations in the beginning of the range. The index has no operations without subject and tags. If the selection
    /// includes those, the index counts the operations that are not selected, and they are subtracted.
    pub(super) async fn count_matches(
        &self,
        range: &SubjectFilteredLogRange,
    ) -> Result<FilteredLogCountResponse, LogQueryError> {
        let _slot = self.counts.acquire().await;
        let filter = filter_of(&range.selection)?;
        let counts_unselected = filter.is_none();
        let filter = match (filter, &range.selection.subjects) {
            (Some(filter), _) => Some(filter),
            // The selection is the operations without a subject, so all that have one are unselected.
            (None, SubjectSelection::Subject(_)) => None,
            // An empty filter selects everything but the reserved subjects.
            (None, SubjectSelection::Filter(_)) => {
                OperationFilter::new(&[], &["$".into()]).expect("a valid prefix")
            }
        };
        let (matches, through) = self
            .reader
            .count_subjects(filter.as_ref(), range.from, range.to)
            .await?;
        let all = through.since(range.from) + 1;
        Ok(FilteredLogCountResponse {
            through,
            count: if counts_unselected { all - matches } else { matches },
        })
    }
}

/// The filter for the subject index. It is `None` if operations without subject and tags are selected, so that the whole log has to be
/// read.
pub(super) fn filter_of(selection: &OperationSelection) -> Result<Option<OperationFilter>, LogQueryError> {
    let tags = selection.tags.as_deref().cloned();
    let filter = match &selection.subjects {
        SubjectSelection::Filter(filter) => {
            OperationFilter::with_named_schedules_only(&filter.subjects, &filter.prefixes)
        }
        SubjectSelection::Subject(subject) if subject.is_empty() => {
            return Ok(tags.map(OperationFilter::tagged_without_subject));
        }
        SubjectSelection::Subject(subject) => OperationFilter::new(&[subject.to_string()], &[]),
    };
    let filter = filter.map_err(|_| LogQueryError::Failed)?;
    Ok(OperationFilter::tagged(filter, tags))
}
