//! Finds the operations for a watch or read with a filter.
//!
//! The index only says which operations need not be read: every operation that is sent has passed the filter itself. At the end of the
//! log, a watch sleeps until one of its operations is committed, and takes it from the messages that all such watches share.

use std::collections::VecDeque;

use raftlog_raft::ids::OperationIndex;
use tokio::time::Instant;
use tonic::Status;

use crate::core::{Operation, OperationPosition};
use crate::runtime::grpc::encoded::{Buffers, Draft, LIVE_MAX, Lane, Selection, Span, Tokens, fetch};
use crate::runtime::grpc::operation_log::dropped_status;
use crate::runtime::grpc::wire;
use crate::runtime::handle::{Handle, Stopping};
use crate::runtime::subjects::{Direction, Filter, Found, News, SearchRange, SubjectIndex, Subscription};

/// Maximum number of matches that a call asks the index for at a time.
const SEARCHED_MAX: u64 = 512;
/// Matches that are at most this far apart are read together, with the operations between them.
const READ_TOGETHER: u64 = 128;
/// A message is sent after this many reads and searches, because others may wait for its room.
const STEPS_MAX: usize = 64;
/// To go backward, the log is read forward in pieces of this many operations.
const PIECE_OPERATIONS: u64 = 1_024;

/// A filter, and where to apply it.
#[derive(Debug, Clone)]
pub(super) struct Search {
    pub(super) filter: Filter,
    pub(super) index: SubjectIndex,
    pub(super) handle: Handle,
    pub(super) buffers: Buffers,
}

/// The progress of a call with a filter.
#[derive(Debug)]
pub(super) struct Matches {
    search: Search,
    /// All matches before this operation were returned.
    next: OperationIndex,
    /// The last operation that was read.
    seen: Option<OperationPosition>,
    /// The end of the range; `None` for a watch that follows the log.
    to: Option<OperationIndex>,
    /// Number of operations that may still be returned.
    left: u64,
    /// What the index has said about the operations from `next` on.
    plan: Option<Plan>,
    subscription: Option<Subscription>,
    /// What the subscription has said about them.
    news: Option<News>,
}

#[derive(Debug)]
struct Plan {
    through: OperationIndex,
    /// `None` if any operation may match.
    indexes: Option<VecDeque<OperationIndex>>,
}

/// The result of [`Matches::step`].
pub(super) enum Step {
    Send(Selection, Lane),
    /// Nothing has matched, and the search goes on.
    Passed,
    /// The watch is at the end of the log.
    Idle,
}

impl Search {
    /// The first operation from `from` on that can have a subject. Fails if such an operation was dropped.
    pub(super) fn held_from(&self, from: OperationIndex) -> Result<OperationIndex, Status> {
        let dropped = *self.handle.dropped().borrow();
        if from <= dropped.index && dropped.attributes_hash != 0 {
            return Err(dropped_status(from, dropped.index + 1));
        }
        Ok(from
            .max(dropped.index + 1)
            .max(self.handle.first_with_attributes()))
    }

    /// Where the last `count` matches between `from` and `to` begin. Dropped operations matter only if there are too few after them.
    pub(super) async fn start_of_last(
        &self,
        (from, to): (OperationIndex, OperationIndex),
        mut count: u64,
        lane: Lane,
    ) -> Result<OperationIndex, Status> {
        let held = self.handle.dropped().borrow().index + 1;
        let floor = from.max(held).max(self.handle.first_with_attributes());
        // The operations from `end` on were counted. Only the log can tell about those from `unknown` to there.
        let (mut start, mut end, mut unknown) = (to + 1, to + 1, to + 1);
        while count > 0
            && let Some(window) = SearchRange::new(floor, end - 1, Direction::Backward)
        {
            let descending = if unknown < end {
                let last = end - 1;
                end = unknown.max(end.saturating_sub(PIECE_OPERATIONS));
                self.scan_backward(end, last, lane).await?
            } else {
                let found = self.search(window, count).await?;
                unknown = found.reached;
                let Some(indexes) = found.indexes else { continue };
                end = found.reached;
                indexes
            };
            for index in descending
                .into_iter()
                .take(usize::try_from(count).unwrap_or(usize::MAX))
            {
                (start, count) = (index, count - 1);
            }
        }
        if count > 0 && from <= to {
            self.held_from(from)?;
        }
        Ok(start)
    }

    /// The same bytes as before, unless the operations were compacted meanwhile.
    pub(super) async fn read_again(&self, lane: Lane, span: Span) -> Result<Selection, Status> {
        let mut draft = self.buffers.draft_again(lane, span).await?;
        let mut matches = Matches::new(self.clone(), span.first, Some(span.last.index), None);
        while !matches.is_done() {
            matches.gather(&mut draft, span.last.index).await?;
        }
        let selection = draft.finish().map(Selection::all);
        selection
            .filter(|again| again.span.bytes == span.bytes)
            .ok_or_else(wire::stopping)
    }

    async fn scan_backward(
        &self,
        mut next: OperationIndex,
        last: OperationIndex,
        lane: Lane,
    ) -> Result<Vec<OperationIndex>, Status> {
        let _room = self.buffers.draft(lane, Tokens::NONE).await?;
        let mut indexes = Vec::new();
        while next <= last {
            for operation in fetch(&self.handle, next, last).await? {
                indexes.extend(self.matches(&operation).then_some(operation.index));
                next = operation.index + 1;
            }
        }
        indexes.reverse();
        Ok(indexes)
    }

    async fn search(&self, window: SearchRange, count: u64) -> Result<Found, Status> {
        let count = usize::try_from(count.min(SEARCHED_MAX)).expect("a few hundred");
        let found = self.index.search(&self.filter, window, count).await;
        found.map_err(|Stopping| wire::stopping())
    }

    fn matches(&self, operation: &Operation) -> bool {
        self.filter.matches(operation.subject().as_bytes())
    }
}

impl Matches {
    /// Up to `limit` matches from `next` to the committed operation `to`, or without an end.
    pub(super) fn new(
        search: Search,
        next: OperationIndex,
        to: Option<OperationIndex>,
        limit: Option<u64>,
    ) -> Self {
        Self {
            subscription: to
                .is_none()
                .then(|| search.index.subscribe(search.filter.clone())),
            search,
            next,
            seen: None,
            to,
            left: limit.unwrap_or(u64::MAX),
            plan: None,
            news: None,
        }
    }

    /// All matches before this operation were returned.
    pub(super) fn next(&self) -> OperationIndex {
        self.next
    }

    /// No match was returned after this operation.
    pub(super) fn last_read(&self) -> Option<OperationPosition> {
        self.seen
    }

    pub(super) fn is_done(&self) -> bool {
        self.left == 0 || self.to.is_some_and(|to| self.next > to)
    }

    /// When a watch that follows the log last passed a new operation.
    pub(super) fn committed_at(&self) -> Option<Instant> {
        self.subscription.as_ref()?.committed_at()
    }

    /// Resolves when a watch that was [`Step::Idle`] may have new matches.
    pub(super) async fn woken(&self) {
        match &self.subscription {
            Some(subscription) => subscription.woken().await,
            None => std::future::pending().await,
        }
    }

    /// Does a bounded amount of work. `lane` and `tokens` apply unless the call is at the end of the log.
    pub(super) async fn step(&mut self, lane: Lane, tokens: Tokens) -> Result<Step, Status> {
        if self.is_done() {
            return Ok(Step::Passed);
        }
        if let Some(step) = self.follow().await? {
            return Ok(step);
        }
        let to = self.to.unwrap_or_else(|| *self.search.handle.commit().borrow());
        let mut draft = self.search.buffers.draft(lane, tokens).await?;
        self.gather(&mut draft, to).await?;
        let selection = draft.finish().map(Selection::all);
        Ok(selection.map_or(Step::Passed, |selection| Step::Send(selection, lane)))
    }

    /// A step at the end of the log; `None` if the call is not there.
    async fn follow(&mut self) -> Result<Option<Step>, Status> {
        let Some(subscription) = self.subscription.as_ref().filter(|_| self.plan.is_none()) else {
            return Ok(None);
        };
        let next = self.next;
        let is_used_up = |news: &mut News| news.matches.is_none_or(|matches| matches.last < next);
        if let Some(news) = self.news.take_if(is_used_up) {
            self.next = next.max(news.through + 1);
        }
        self.news = self.news.or_else(|| subscription.take(self.next));
        let Some(news) = self.news else {
            return Ok(None);
        };
        let Some(matches) = news.matches else {
            self.next = self.next.max(news.through + 1);
            return Ok(Some(Step::Idle));
        };
        self.next = self.search.held_from(self.next.max(matches.first))?;
        if self.next > matches.last {
            return Ok(Some(Step::Passed));
        }
        if matches.at.elapsed() >= LIVE_MAX {
            self.news = None;
            return Ok(None);
        }
        let shared = self
            .search
            .buffers
            .read_around(&self.search.handle, self.next)
            .await?;
        let (first, last) = (self.next, shared.span.last);
        (self.next, self.seen) = (last.index + 1, Some(last));
        let selection = Selection::matching(shared, first, &self.search.filter);
        Ok(Some(selection.map_or(Step::Passed, |selection| {
            Step::Send(selection, Lane::Live)
        })))
    }

    /// Adds matches up to the committed operation `to` to a message.
    async fn gather(&mut self, draft: &mut Draft, to: OperationIndex) -> Result<(), Status> {
        for _ in 0..STEPS_MAX {
            let Some((first, last)) = self.next_to_read() else {
                if self.next > to {
                    break;
                }
                self.make_plan(to).await?;
                continue;
            };
            if draft.is_half_full() {
                break;
            }
            for operation in fetch(&self.search.handle, first, last).await? {
                let (place, is_match) = (operation.place(), self.search.matches(&operation));
                if is_match && !draft.has_room_for(&operation) {
                    return Ok(());
                }
                (self.next, self.seen) = (place.index + 1, Some(place));
                if is_match {
                    draft.push(operation);
                    self.left -= 1;
                }
                if self.left == 0 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn make_plan(&mut self, to: OperationIndex) -> Result<(), Status> {
        self.next = self.search.held_from(self.next)?.min(to + 1);
        if let Some(window) = SearchRange::new(self.next, to, Direction::Forward) {
            let found = self.search.search(window, self.left).await?;
            self.plan = Some(Plan {
                through: found.reached,
                indexes: found.indexes.map(VecDeque::from),
            });
        }
        Ok(())
    }

    /// The next operations of the plan. If there are none, moves on to its end.
    fn next_to_read(&mut self) -> Option<(OperationIndex, OperationIndex)> {
        let (plan, next) = (self.plan.as_mut()?, self.next);
        let range = match &mut plan.indexes {
            None => Some((next, plan.through)).filter(|_| next <= plan.through),
            Some(indexes) => {
                indexes.drain(..indexes.partition_point(|index| *index < next));
                let pairs = indexes.iter().zip(indexes.iter().skip(1));
                let together = pairs
                    .take_while(|(one, other)| other.since(**one) <= READ_TOGETHER)
                    .count();
                indexes.front().copied().zip(indexes.get(together).copied())
            }
        };
        if range.is_none() {
            self.next = next.max(plan.through + 1);
            self.plan = None;
        }
        range
    }
}
