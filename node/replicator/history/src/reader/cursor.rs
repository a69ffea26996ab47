//! The progress of one read.
//!
//! All matches before `next` were returned, each once and in order. In history, a cursor gathers its matches itself. A cursor without an
//! end takes them from the shared tail while it keeps up with the log, and sleeps until an operation is committed that may match.

use std::sync::Arc;
use std::time::Duration;

use raftlog_raft::ids::OperationIndex;
use tokio::time::Instant;

use super::batch::{BATCH_BYTES, Batch, Collector, Draft, Encoding, Span};
use super::search::Plan;
use super::token::{Hashes, Seen, Token};
use super::{Lane, OperationReader, READS_MAX};
use crate::committed::ReadError;
use crate::subjects::{Direction, Filter, News, SearchRange, Subscription};

/// A cursor counts as being at the end of the log for this long after it was last there.
const LIVE_MAX: Duration = Duration::from_secs(1);
/// Reading this many operations at the end of the log is faster than a search, which needs another thread.
const FEW_OPERATIONS: u64 = 128;
/// A read for a [`Collector`] has at least this size, because the collector may leave out most operations.
const FETCH_BYTES_MIN: usize = 16 << 10;

/// A read in progress. If a step is cancelled or fails, it may have passed operations that it has not returned.
#[derive(Debug)]
pub struct Cursor {
    reader: Arc<OperationReader>,
    filter: Option<Filter>,
    next: OperationIndex,
    /// The end of the range; `None` if it follows the log.
    to: Option<OperationIndex>,
    /// Number of operations that may still be returned.
    left: u64,
    /// The lane, unless it is at the end of the log.
    lane: Lane,
    has_tokens: bool,
    hashes: Hashes,
    /// The last operation that was read. No match was returned after it.
    seen: Option<Seen>,
    plan: Option<Plan>,
    /// Present from the first step on, if it follows the log with a filter.
    subscription: Option<Subscription>,
    /// When it was last at the end of the log.
    caught_up: Option<Instant>,
    woken_at: Option<Instant>,
}

/// The result of [`Cursor::step`].
#[derive(Debug)]
pub enum Step {
    /// The next operations that match.
    Found(Batch),
    /// Nothing has matched. The search goes on, unless the cursor is done.
    Passed,
    /// The cursor is at the end of the log, until it is [woken](Cursor::woken).
    Idle,
}

impl Cursor {
    pub(super) fn new(reader: Arc<OperationReader>, next: OperationIndex, filter: Option<Filter>) -> Self {
        Self {
            reader,
            filter,
            next,
            to: None,
            left: u64::MAX,
            lane: Lane::Behind,
            has_tokens: false,
            hashes: Hashes::Shown,
            seen: None,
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
        self.left = limit.unwrap_or(u64::MAX);
        self
    }

    /// Takes the memory for batches from this lane.
    #[must_use]
    pub fn in_lane(mut self, lane: Lane) -> Self {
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
    pub fn with_hashes(mut self, hashes: Hashes) -> Self {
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
        self.left == 0 || self.to.is_some_and(|to| self.next > to)
    }

    /// The commit index. It is at least that of every operation that was returned.
    pub fn commit(&self) -> OperationIndex {
        let known = self.seen.map(|seen| seen.index).max(self.to).unwrap_or_default();
        known.max(*self.reader.log.commit().borrow())
    }

    /// When a cursor that waits at the end of the log last learned of a new operation, whether that has matched or not.
    pub fn committed_at(&self) -> Option<Instant> {
        self.subscription
            .as_ref()
            .map_or(self.woken_at, Subscription::committed_at)
    }

    /// The token that continues with the next operation. If there is none, an earlier token may do as well, because the operations after
    /// it have not matched.
    pub async fn token(&self, previous: Option<Token>) -> Option<Token> {
        let cluster = *self.reader.log.cluster().borrow();
        let seen = self
            .seen
            .zip(cluster)
            .map(|(seen, cluster)| Token::after(seen, cluster, self.hashes));
        match [previous, seen]
            .into_iter()
            .flatten()
            .find(|token| token.next() == self.next)
        {
            Some(token) => Some(token),
            None => Token::before(self.next, self.reader.log(), self.hashes)
                .await
                .or(seen)
                .or(previous),
        }
    }

    /// Resolves when a cursor that was [`Step::Idle`] may have new matches. This may be cancelled.
    pub async fn woken(&mut self) -> Result<(), ReadError> {
        if let Some(subscription) = &self.subscription {
            subscription.woken().await;
        } else {
            let mut commits = self.reader.log.commit();
            let next = self.next;
            let committed = commits.wait_for(|commit| *commit >= next).await;
            committed.map_err(|_| ReadError::Stopping)?;
        }
        self.woken_at = Some(Instant::now());
        self.caught_up = self.woken_at;
        Ok(())
    }

    /// Resolves when the log has dropped operations that the cursor may need. No operation is kept for it.
    pub async fn overtaken(&self) -> ReadError {
        let mut dropped = self.reader.log.dropped();
        loop {
            if let Err(dropped) = self.reader.held_from(self.next, self.filter.as_ref()) {
                return dropped;
            }
            if dropped.changed().await.is_err() {
                return ReadError::Stopping;
            }
        }
    }

    /// Does a bounded amount of work.
    pub async fn step(&mut self) -> Result<Step, ReadError> {
        if self.is_done() {
            return Ok(Step::Passed);
        }
        let is_following = self.to.is_none() && self.plan.is_none();
        if is_following && self.skip_to_news() {
            self.caught_up = Some(Instant::now());
            return Ok(Step::Idle);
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
        Ok(batch.map_or(Step::Passed, Step::Found))
    }

    /// Whether a cursor without an end has nothing to [collect](Cursor::collect) until it is [woken](Cursor::woken).
    pub fn is_idle(&mut self) -> bool {
        self.to.is_none() && self.plan.is_none() && self.skip_to_news()
    }

    /// Does a bounded amount of work like [`Cursor::step`], but encodes nothing, and takes nothing of the budget. Whatever the outcome,
    /// the collector has got all matches before [`Cursor::next`]. Without a filter, the limit of [`Cursor::until`] does not apply.
    pub async fn collect(&mut self, collector: &mut impl Collector) -> Result<(), ReadError> {
        let to = self.to.unwrap_or_else(|| self.commit());
        if let Some(filter) = self.filter.clone() {
            if self.to.is_none() && self.plan.is_none() && to.since(self.next) < FEW_OPERATIONS {
                self.next = self.reader.held_from(self.next, Some(&filter))?;
                self.plan = Some(Plan::without_index(to));
            }
            return self.gather_matches(&filter, collector, to).await;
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
                self.seen = Some(Seen::of(&operation));
                collector.push(operation);
            }
        }
        Ok(())
    }

    /// The same bytes as a batch that this cursor has returned, unless the operations were dropped or erased meanwhile.
    pub async fn read_again(&self, span: Span) -> Result<Batch, ReadError> {
        self.reader.metrics.read_again.inc();
        let mut draft = self.reader.draft(self.lane, span.encoding).await;
        draft.bytes_max = usize::MAX;
        let again = self.reader.read(span.first, self.filter.clone());
        let mut again = again.until(span.last, None);
        while !again.is_done() {
            again.gather(&mut draft, span.last).await?;
        }
        let batch = draft
            .finish()
            .and_then(|all| Batch::select(all, span.first, None));
        batch.filter(|batch| batch.span == span).ok_or(ReadError::Erased)
    }

    /// Passes the new operations that are known not to match. Returns whether no others are left.
    fn skip_to_news(&mut self) -> bool {
        let Some(filter) = &self.filter else {
            return self.next > self.commit();
        };
        let subscribe = || self.reader.index.subscribe(filter.clone());
        let news = self.subscription.get_or_insert_with(subscribe).news(self.next);
        self.next = self.next.max(match news {
            News::MatchesFrom(first) => first,
            News::NoMatchThrough(last) => last + 1,
        });
        matches!(news, News::NoMatchThrough(_))
    }

    async fn take_from_tail(&mut self, commit: OperationIndex) -> Result<Option<Batch>, ReadError> {
        if self.filter.is_some() {
            self.next = self.reader.held_from(self.next, self.filter.as_ref())?;
        }
        let from = self.next;
        if from > commit {
            return Ok(None);
        }
        let encoded = self.reader.tail_around(from, self.hashes).await?;
        self.next = encoded.last.index + 1;
        self.seen = Some(encoded.last);
        Ok(Batch::select(encoded, from, self.filter.as_ref()))
    }

    async fn read_history(&mut self) -> Result<Option<Batch>, ReadError> {
        let encoding = Encoding {
            tokens: self.reader.log.cluster().borrow().filter(|_| self.has_tokens),
            hashes: self.hashes,
        };
        let from = self.next;
        let mut draft = self.reader.draft(self.lane, encoding).await;
        self.gather(&mut draft, self.to.unwrap_or_else(|| self.commit()))
            .await?;
        Ok(draft.finish().and_then(|all| Batch::select(all, from, None)))
    }

    /// Adds matches up to the committed operation `to` to a batch.
    async fn gather(&mut self, draft: &mut Draft, to: OperationIndex) -> Result<(), ReadError> {
        let Some(filter) = self.filter.clone() else {
            let last = to.min(self.next.saturating_add(self.left - 1));
            let operations = self.reader.fetch(self.next, last, BATCH_BYTES).await?;
            self.seen = operations.last().map(Seen::of);
            self.next += operations.len() as u64;
            self.left -= operations.len() as u64;
            draft.extend(operations);
            return Ok(());
        };
        self.gather_matches(&filter, draft, to).await
    }

    async fn gather_matches(
        &mut self,
        filter: &Filter,
        collector: &mut impl Collector,
        to: OperationIndex,
    ) -> Result<(), ReadError> {
        for _ in 0..READS_MAX {
            let Some(piece) = self.plan.as_mut().and_then(|plan| plan.piece(self.next)) else {
                self.next = self
                    .plan
                    .take()
                    .map_or(self.next, |plan| self.next.max(plan.through + 1));
                if self.next > to {
                    break;
                }
                self.next = self.reader.held_from(self.next, Some(filter))?.min(to + 1);
                if let Some(range) = SearchRange::new(self.next, to, Direction::Forward) {
                    self.plan = Some(self.reader.plan(filter, range, self.left).await?);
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
                self.seen = Some(Seen::of(&operation));
                if is_match {
                    collector.push(operation);
                    self.left -= 1;
                }
                if self.left == 0 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}
