//! The progress of one read.
//!
//! All matches before `next` were returned, each once and in order. In history, a cursor reads its matches itself. A cursor without an end
//! takes them from the shared tail while it keeps up with the log, and sleeps until an operation is committed that may match.

use std::sync::Arc;
use std::time::Duration;

use raftlog_raft::ids::OperationIndex;
use tokio::time::Instant;

use super::batch::{
    BATCH_BYTES, ReadBatch, ReadBatchBuilder, ReadBatchEncodingOptions, ReadBatchIndexRange, ReadCursorSink,
};
use super::search::FilteredReadPlan;
use super::token::{LogHashVisibility, ParsedResumeToken, ResumeTokenSource};
use super::{OperationReader, READS_MAX, ReadMemoryBudgetClass};
use crate::committed::LogReadError;
use crate::subjects::{
    LogSearchDirection, LogSearchRange, SubjectFilter, SubjectSubscriptionHandle, SubscriptionMatchHint,
};

/// A cursor counts as being at the end of the log for this long after it was last there.
const LIVE_MAX: Duration = Duration::from_secs(1);
/// Reading this many operations at the end of the log is faster than a search, which needs another thread.
const FEW_OPERATIONS: u64 = 128;
/// A read for a [`ReadCursorSink`] has at least this size, because the collector may leave out most operations.
const FETCH_BYTES_MIN: usize = 16 << 10;

/// A read in progress. If a step is cancelled or fails, it may have passed operations that it has not returned.
#[derive(Debug)]
pub struct ReadCursor {
    reader: Arc<OperationReader>,
    filter: Option<SubjectFilter>,
    next: OperationIndex,
    /// The end of the range; `None` if it follows the log.
    to: Option<OperationIndex>,
    /// Number of operations that may still be returned.
    remaining: u64,
    /// The lane, unless it is at the end of the log.
    lane: ReadMemoryBudgetClass,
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
        filter: Option<SubjectFilter>,
    ) -> Self {
        Self {
            reader,
            filter,
            next,
            to: None,
            remaining: u64::MAX,
            lane: ReadMemoryBudgetClass::CatchUp,
            has_tokens: false,
            hashes: LogHashVisibility::Shown,
            last_read: None,
            plan: None,
            subscription: None,
            caught_up: None,
            woken_at: None,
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
    pub fn in_lane(mut self, lane: ReadMemoryBudgetClass) -> Self {
        self.lane = lane;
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

    /// The operation to continue with.
    pub fn next(&self) -> OperationIndex {
        self.next
    }

    /// The operation at which the read ends, if it has an end.
    pub fn end(&self) -> Option<OperationIndex> {
        self.to
    }

    /// Whether only some subjects are read.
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
            return Ok(ReadCursorOutcome::Idle);
        }
        let commit = self.commit();
        let batch = if is_following && self.caught_up.is_some_and(|at| at.elapsed() < LIVE_MAX) {
            self.take_from_tail(commit).await?
        } else {
            // Boxed, so that a cursor that waits at the end of the log takes little memory.
            Box::pin(self.read_history()).await?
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
                if !collector.fits(&operation) {
                    return Ok(());
                }
                self.next = operation.index + 1;
                self.last_read = Some(ResumeTokenSource::of(&operation));
                collector.push(operation);
            }
        }
        Ok(())
    }

    /// The same bytes as a batch that this cursor has returned, unless the operations were dropped or erased meanwhile.
    pub async fn read_again(&self, span: ReadBatchIndexRange) -> Result<ReadBatch, LogReadError> {
        self.reader.metrics.read_again.inc();
        let mut builder = self.reader.batch_builder(self.lane, span.encoding).await;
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
            .filter(|batch| batch.span == span)
            .ok_or(LogReadError::Erased)
    }

    /// Passes the new operations that are known not to match. Returns whether no others are left.
    fn skip_non_matching(&mut self) -> bool {
        let Some(filter) = &self.filter else {
            return self.next > self.commit();
        };
        let subscribe = || self.reader.index.subscribe(filter.clone());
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
        let mut builder = self.reader.batch_builder(self.lane, encoding).await;
        self.fill_batch(&mut builder, self.to.unwrap_or_else(|| self.commit()))
            .await?;
        Ok(builder
            .finish()
            .and_then(|all| ReadBatch::select(all, from, None)))
    }

    /// Adds matches up to the committed operation `to` to a batch.
    async fn fill_batch(
        &mut self,
        builder: &mut ReadBatchBuilder,
        to: OperationIndex,
    ) -> Result<(), LogReadError> {
        let Some(filter) = self.filter.clone() else {
            let last = to.min(self.next.saturating_add(self.remaining - 1));
            let operations = self.reader.fetch(self.next, last, BATCH_BYTES).await?;
            self.last_read = operations.last().map(ResumeTokenSource::of);
            self.next += operations.len() as u64;
            self.remaining -= operations.len() as u64;
            builder.extend(operations);
            return Ok(());
        };
        self.collect_matches(&filter, builder, to).await
    }

    async fn collect_matches(
        &mut self,
        filter: &SubjectFilter,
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
                let is_match = filter.matches(operation.subject().as_bytes());
                if is_match && !collector.fits(&operation) {
                    return Ok(());
                }
                self.next = operation.index + 1;
                self.last_read = Some(ResumeTokenSource::of(&operation));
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
