//! The progress of one read.
//!
//! All matches before `next` were returned, each once and in order. In history, a cursor reads its matches itself. A cursor without an end
//! takes them from the shared tail while it keeps up with the log, and sleeps until an operation is committed that may match.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::LogOperation;
use tokio::time::Instant;

use super::batch::{
    BATCH_BYTES, ReadBatch, ReadBatchBuilder, ReadBatchEncodingOptions, ReadBatchEnd, ReadBatchIndexRange,
    ReadCursorSink,
};
use super::search::FilteredReadPlan;
use super::token::{LogHashVisibility, ParsedResumeToken, ResumeTokenSource};
use super::{ExpiredReadGuard, ExpiredReadPolicy, OperationReader, READS_MAX, ReadLane, ReportedExpiry};
use crate::committed::LogReadError;
use crate::subjects::{
    LogSearchDirection, LogSearchRange, OperationFilter, SubjectSubscriptionHandle, SubscriptionMatchHint,
};

/// A cursor counts as being at the end of the log for this long after it was last there.
const LIVE_MAX: Duration = Duration::from_secs(1);
/// Reading this many operations at the end of the log is faster than a search, which needs another thread.
const FEW_OPERATIONS: u64 = 128;
/// A read for a [`ReadCursorSink`] has at least this size, because the collector may leave out most operations.
const FETCH_BYTES_MIN: usize = 16 << 10;
/// The first step of a read of what is kept begins again at most this often, if a cutoff overtakes it.
const RESTARTS_MAX: u8 = 8;

/// A read in progress. If a step is cancelled or fails, it may have passed operations that it has not returned.
#[derive(Debug)]
pub struct ReadCursor {
    reader: Arc<OperationReader>,
    filter: Option<OperationFilter>,
    next: OperationIndex,
    /// The end of the range; `None` if it follows the log.
    to: Option<OperationIndex>,
    /// Number of operations that may still be returned.
    remaining: u64,
    /// The lane, unless it is at the end of the log.
    lane: ReadLane,
    batch_end: ReadBatchEnd,
    has_tokens: bool,
    hashes: LogHashVisibility,
    /// The last operation that was read. No match was returned after it.
    last_read: Option<ResumeTokenSource>,
    plan: Option<FilteredReadPlan>,
    /// Present from the first step on, if it follows the log with a filter.
    subscription: Option<SubjectSubscriptionHandle>,
    /// When it was last at the end of the log.
    caught_up: Option<Instant>,
    woken_at: Option<Instant>,
    /// Without a guard, it passes over all expired operations.
    guard: Option<ExpiredReadGuard>,
    restarts_left: u8,
}

/// The result of [`ReadCursor::step`].
#[derive(Debug)]
pub enum ReadCursorOutcome {
    /// The next operations that match.
    Found(ReadBatch),
    /// Nothing has matched. The search goes on, unless the cursor is done.
    NoMatch,
    /// The cursor is at the end of the log, until it is [woken](ReadCursor::woken).
    Idle,
}

impl ReadCursor {
    pub(super) fn new(
        reader: Arc<OperationReader>,
        next: OperationIndex,
        filter: Option<OperationFilter>,
    ) -> Self {
        Self {
            reader,
            filter,
            next,
            to: None,
            remaining: u64::MAX,
            lane: ReadLane::CatchUp,
            batch_end: ReadBatchEnd::AnyOperation,
            has_tokens: false,
            hashes: LogHashVisibility::Shown,
            last_read: None,
            plan: None,
            subscription: None,
            caught_up: None,
            woken_at: None,
            guard: None,
            restarts_left: 0,
        }
    }

    /// Ends the read after the committed operation `to`, which is included, or after `limit` matches if that is earlier.
    #[must_use]
    pub fn until(mut self, to: OperationIndex, limit: Option<u64>) -> Self {
        self.to = Some(to);
        self.remaining = limit.unwrap_or(u64::MAX);
        self
    }

    /// Takes the memory for batches from this lane.
    #[must_use]
    pub fn in_lane(mut self, lane: ReadLane) -> Self {
        self.lane = lane;
        self
    }

    /// Ends each batch with the last match of a submission, as those from the tail always do. The cursor must have no limit.
    #[must_use]
    pub fn in_whole_submissions(mut self) -> Self {
        self.batch_end = ReadBatchEnd::Submission;
        self
    }

    /// Gives each operation its resume token. Those from the tail always have one.
    #[must_use]
    pub fn with_tokens(mut self) -> Self {
        self.has_tokens = true;
        self
    }

    /// Says whether batches and resume tokens have hashes, as they do by default.
    #[must_use]
    pub fn with_hashes(mut self, hashes: LogHashVisibility) -> Self {
        self.hashes = hashes;
        self
    }

    /// Lets the guard decide about expired operations, now and at each [step](Self::step). The end of the read must be set before.
    pub async fn guarded(mut self, guard: ExpiredReadGuard) -> Result<Self, LogReadError> {
        if guard.policy() == ExpiredReadPolicy::SkipInitial {
            self.restarts_left = RESTARTS_MAX;
        }
        self.skip_to(guard.first_selectable());
        self.guard = Some(guard);
        self.check_expiry().await?;
        Ok(self)
    }

    /// The read may have passed over expired operations up to this index, or may yet do so; otherwise 0.
    pub fn expired_through(&self) -> OperationIndex {
        self.reported_expiry().through
    }

    /// The values with which a later call passes over the same expired operations.
    pub fn reported_expiry(&self) -> ReportedExpiry {
        self.guard.as_ref().map_or_default(ExpiredReadGuard::reported)
    }

    /// Whether a guarded read selects subjects of a prefix that has a cutoff.
    pub fn overlaps_cutoff(&self) -> bool {
        let guard = self.guard.as_ref();
        guard.is_some_and(|guard| guard.highest_of(&self.reader.cutoffs()) > OperationIndex(0))
    }

    /// The operation to continue with.
    pub fn next(&self) -> OperationIndex {
        self.next
    }

    /// The operation at which the read ends, if it has an end.
    pub fn end(&self) -> Option<OperationIndex> {
        self.to
    }

    /// Whether only some subjects or tags are read.
    pub fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Whether the read has reached its end or its limit.
    pub fn is_done(&self) -> bool {
        self.remaining == 0 || self.to.is_some_and(|to| self.next > to)
    }

    /// The commit index. It is at least that of every operation that was returned.
    pub fn commit(&self) -> OperationIndex {
        let known = self
            .last_read
            .map(|seen| seen.index)
            .max(self.to)
            .unwrap_or_default();
        known.max(*self.reader.log.commit().borrow())
    }

    /// When a cursor that waits at the end of the log last learned of a new operation, whether that has matched or not.
    pub fn committed_at(&self) -> Option<Instant> {
        self.subscription
            .as_ref()
            .map_or(self.woken_at, SubjectSubscriptionHandle::committed_at)
    }

    /// The token that continues with the next operation. If there is none, an earlier token may do as well, because the operations after
    /// it have not matched.
    pub async fn token(&self, previous: Option<ParsedResumeToken>) -> Option<ParsedResumeToken> {
        let cluster = *self.reader.log.cluster().borrow();
        let seen = self
            .last_read
            .zip(cluster)
            .map(|(seen, cluster)| ParsedResumeToken::after(seen, cluster, self.hashes));
        match [previous, seen]
            .into_iter()
            .flatten()
            .find(|token| token.next() == self.next)
        {
            Some(token) => Some(token),
            None => ParsedResumeToken::before(self.next, self.reader.log(), self.hashes)
                .await
                .or(seen)
                .or(previous),
        }
    }

    /// Resolves when a cursor that was [`ReadCursorOutcome::Idle`] may have new matches. This may be cancelled.
    pub async fn woken(&mut self) -> Result<(), LogReadError> {
        if let Some(subscription) = &self.subscription {
            subscription.woken().await;
        } else {
            let mut commits = self.reader.log.commit();
            let next = self.next;
            let committed = commits.wait_for(|commit| *commit >= next).await;
            committed.map_err(|_| LogReadError::Stopping)?;
        }
        self.woken_at = Some(Instant::now());
        self.caught_up = self.woken_at;
        Ok(())
    }

    /// Resolves when the log has dropped operations that the cursor may need. No operation is kept for it.
    pub async fn overtaken_by_retention(&self) -> LogReadError {
        let mut dropped = self.reader.log.dropped();
        loop {
            if let Err(dropped) = self.reader.first_readable_from(self.next, self.filter.as_ref()) {
                return dropped;
            }
            if dropped.changed().await.is_err() {
                return LogReadError::Stopping;
            }
        }
    }

    /// Does a bounded amount of work.
    pub async fn step(&mut self) -> Result<ReadCursorOutcome, LogReadError> {
        if self.is_done() {
            return Ok(ReadCursorOutcome::NoMatch);
        }
        let is_following = self.to.is_none() && self.plan.is_none();
        if is_following && self.skip_non_matching() {
            self.caught_up = Some(Instant::now());
            self.restarts_left = 0;
            return Ok(ReadCursorOutcome::Idle);
        }
        let commit = self.commit();
        let is_live = is_following && self.caught_up.is_some_and(|at| at.elapsed() < LIVE_MAX);
        let batch = if is_live && self.is_beyond_cutoffs() {
            self.take_from_tail(commit).await?
        } else {
            // Boxed, so that a cursor that waits at the end of the log takes little memory.
            Box::pin(self.read_guarded()).await?
        };
        if self.next > commit {
            self.caught_up = Some(Instant::now());
        }
        Ok(batch.map_or(ReadCursorOutcome::NoMatch, ReadCursorOutcome::Found))
    }

    /// Whether a cursor without an end has nothing to [collect](ReadCursor::collect) until it is [woken](ReadCursor::woken).
    pub fn is_idle(&mut self) -> bool {
        self.to.is_none() && self.plan.is_none() && self.skip_non_matching()
    }

    /// Does a bounded amount of work like [`ReadCursor::step`], but encodes nothing, and takes nothing of the budget. Whatever the outcome,
    /// the collector has got all matches before [`ReadCursor::next`]. Without a filter, the limit of [`ReadCursor::until`] does not apply.
    pub async fn collect(&mut self, collector: &mut impl ReadCursorSink) -> Result<(), LogReadError> {
        let to = self.to.unwrap_or_else(|| self.commit());
        if let Some(filter) = self.filter.clone() {
            if self.to.is_none() && self.plan.is_none() && to.since(self.next) < FEW_OPERATIONS {
                self.next = self.reader.first_readable_from(self.next, Some(&filter))?;
                self.plan = Some(FilteredReadPlan::without_index(to));
            }
            return self.collect_matches(&filter, collector, to).await;
        }
        for _ in 0..READS_MAX {
            if self.next > to || collector.bytes_wanted() == 0 {
                break;
            }
            let bytes_max = collector.bytes_wanted().clamp(FETCH_BYTES_MIN, BATCH_BYTES);
            for operation in self.reader.fetch(self.next, to, bytes_max).await? {
                let is_kept = !operation.is_hole();
                if is_kept && !collector.fits(&operation) {
                    return Ok(());
                }
                self.move_past(&operation, to);
                if is_kept {
                    collector.push(operation);
                }
            }
        }
        Ok(())
    }

    /// The same bytes as a batch that this cursor has returned, unless the operations were dropped, erased or expired meanwhile.
    /// A batch with holes cannot be read again.
    pub async fn read_again(&self, span: ReadBatchIndexRange) -> Result<ReadBatch, LogReadError> {
        self.reader.metrics.read_again.inc();
        let mut builder = self
            .reader
            .batch_builder(self.lane, span.encoding, self.batch_end)
            .await;
        builder.bytes_max = usize::MAX;
        let again = self.reader.read(span.first, self.filter.clone());
        let mut again = again.until(span.last, None);
        while !again.is_done() {
            again.fill_batch(&mut builder, span.last).await?;
        }
        let batch = builder
            .finish()
            .and_then(|all| ReadBatch::select(all, span.first, None));
        batch
            .map(|batch| batch.with_token_filter(span.token_filter))
            .filter(|batch| batch.span == span)
            .ok_or(LogReadError::Erased)
    }

    /// Whether nothing from the next operation on has expired. Only then may it come from the tail, which knows nothing of expiry.
    fn is_beyond_cutoffs(&self) -> bool {
        self.next > self.reader.cutoffs().highest()
    }

    fn skip_to(&mut self, first: OperationIndex) {
        let end = self.to.unwrap_or_else(|| self.commit()) + 1;
        self.next = self.next.max(first.min(end));
    }

    /// A hole may end after `to`, which the cursor does not pass.
    fn move_past(&mut self, operation: &LogOperation, to: OperationIndex) {
        self.next = operation.index.min(to) + 1;
        if operation.index <= to {
            self.last_read = Some(ResumeTokenSource::of(operation));
        }
    }

    /// The indexes that the read may still reach.
    fn remaining_range(&self) -> RangeInclusive<OperationIndex> {
        let to = self.to.unwrap_or(OperationIndex::MAX);
        if self.filter.is_some() || self.next <= self.expired_through() {
            return self.next..=to;
        }
        self.next..=to.min((self.next - 1).saturating_add(self.remaining))
    }

    async fn check_expiry(&mut self) -> Result<(), LogReadError> {
        let remaining = self.remaining_range();
        let Some(guard) = &mut self.guard else {
            return Ok(());
        };
        if self.restarts_left == 0 {
            return self.reader.check_expiry(guard, remaining, self.lane).await;
        }
        self.restarts_left -= 1;
        guard.restart(self.next, self.reader.cutoffs());
        Ok(())
    }

    /// Reads history. If a cutoff has overtaken the cursor, the batch may lack operations, so it is discarded.
    async fn read_guarded(&mut self) -> Result<Option<ReadBatch>, LogReadError> {
        loop {
            let range = self.remaining_range();
            let remaining = self.remaining;
            let last_read = self.last_read;
            let batch = self.read_history().await?;
            if self.try_accept_cutoffs(&range) {
                self.restarts_left = 0;
                return Ok(batch);
            }
            drop(batch);
            self.next = *range.start();
            self.remaining = remaining;
            self.last_read = last_read;
            self.plan = None;
            self.check_expiry().await?;
        }
    }

    /// Returns whether the guard allows this range under the present cutoffs, without a look into the log.
    fn try_accept_cutoffs(&mut self, range: &RangeInclusive<OperationIndex>) -> bool {
        let cutoffs = self.reader.cutoffs();
        let Some(guard) = self.guard.as_mut().filter(|it| !it.has_accepted(&cutoffs)) else {
            return true;
        };
        let is_allowed = guard.ranges_to_check(range, &cutoffs).is_empty();
        if is_allowed {
            guard.accept(*range.start(), cutoffs);
        }
        is_allowed
    }

    /// Passes the new operations that are known not to match. Returns whether no others are left.
    fn skip_non_matching(&mut self) -> bool {
        let Some(filter) = &self.filter else {
            return self.next > self.commit();
        };
        let subscribe = || self.reader.index.subscribe(filter);
        let news = self
            .subscription
            .get_or_insert_with(subscribe)
            .update_from(self.next);
        self.next = self.next.max(match news {
            SubscriptionMatchHint::MatchesFrom(first) => first,
            SubscriptionMatchHint::NoMatchThrough(last) => last + 1,
        });
        matches!(news, SubscriptionMatchHint::NoMatchThrough(_))
    }

    async fn take_from_tail(&mut self, commit: OperationIndex) -> Result<Option<ReadBatch>, LogReadError> {
        if self.filter.is_some() {
            self.next = self.reader.first_readable_from(self.next, self.filter.as_ref())?;
        }
        let from = self.next;
        if from > commit {
            return Ok(None);
        }
        let encoded = self.reader.tail_around(from, self.hashes).await?;
        if !self.is_beyond_cutoffs() {
            return Ok(None);
        }
        self.next = encoded.last.index + 1;
        self.last_read = Some(encoded.last);
        Ok(ReadBatch::select(encoded, from, self.filter.as_ref()))
    }

    async fn read_history(&mut self) -> Result<Option<ReadBatch>, LogReadError> {
        let encoding = ReadBatchEncodingOptions {
            tokens: self.reader.log.cluster().borrow().filter(|_| self.has_tokens),
            hashes: self.hashes,
        };
        let from = self.next;
        let mut builder = self
            .reader
            .batch_builder(self.lane, encoding, self.batch_end)
            .await;
        self.fill_batch(&mut builder, self.to.unwrap_or_else(|| self.commit()))
            .await?;
        if self.batch_end == ReadBatchEnd::Submission {
            self.complete_submission(&mut builder).await?;
        }
        Ok(builder
            .finish()
            .and_then(|all| ReadBatch::select(all, from, None)))
    }

    /// Adds the other matches of the batch's last submission.
    async fn complete_submission(&mut self, builder: &mut ReadBatchBuilder) -> Result<(), LogReadError> {
        let to = self.to.unwrap_or(OperationIndex::MAX);
        let mut rest = self.reader.rest_of_submission(builder, to).await?;
        rest.retain(|operation| operation.index >= self.next);
        for operation in rest {
            let is_returned = match &self.filter {
                Some(filter) => operation.matches(filter),
                None => self.returns_holes() || !operation.is_hole(),
            };
            if is_returned && !builder.fits_beyond_limit(&operation) {
                break;
            }
            self.move_past(&operation, to);
            if is_returned {
                builder.push(operation);
            }
        }
        Ok(())
    }

    fn returns_holes(&self) -> bool {
        self.guard.as_ref().map(ExpiredReadGuard::policy) == Some(ExpiredReadPolicy::ReturnHoles)
    }

    /// Adds matches up to the committed operation `to` to a batch.
    async fn fill_batch(
        &mut self,
        builder: &mut ReadBatchBuilder,
        to: OperationIndex,
    ) -> Result<(), LogReadError> {
        if let Some(filter) = self.filter.clone() {
            return self.collect_matches(&filter, builder, to).await;
        }
        let last = to.min(*self.remaining_range().end());
        let mut operations = self.reader.fetch(self.next, last, BATCH_BYTES).await?;
        let returns_holes = self.returns_holes();
        let end = if returns_holes { OperationIndex::MAX } else { to };
        operations.retain(|operation| {
            if self.remaining == 0 {
                return false;
            }
            self.move_past(operation, end);
            let is_returned = returns_holes || !operation.is_hole();
            self.remaining -= u64::from(is_returned);
            is_returned
        });
        builder.extend(operations);
        Ok(())
    }

    async fn collect_matches(
        &mut self,
        filter: &OperationFilter,
        collector: &mut impl ReadCursorSink,
        to: OperationIndex,
    ) -> Result<(), LogReadError> {
        for _ in 0..READS_MAX {
            let Some(piece) = self.plan.as_mut().and_then(|plan| plan.next_range(self.next)) else {
                self.next = self
                    .plan
                    .take()
                    .map_or(self.next, |plan| self.next.max(plan.through + 1));
                if self.next > to {
                    break;
                }
                self.next = self
                    .reader
                    .first_readable_from(self.next, Some(filter))?
                    .min(to + 1);
                if let Some(range) = LogSearchRange::new(self.next, to, LogSearchDirection::Forward) {
                    self.plan = Some(self.reader.plan(filter, range, self.remaining).await?);
                }
                continue;
            };
            if collector.bytes_wanted() == 0 {
                break;
            }
            let operations = self
                .reader
                .fetch(piece.first, piece.last, piece.bytes_max)
                .await?;
            if let Some(plan) = &mut self.plan {
                plan.fetched(&operations);
            }
            for operation in operations {
                let is_match = operation.matches(filter);
                if is_match && !collector.fits(&operation) {
                    return Ok(());
                }
                self.move_past(&operation, to);
                if is_match {
                    collector.push(operation);
                    self.remaining -= 1;
                }
                if self.remaining == 0 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
