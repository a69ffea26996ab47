//! Feeds the replicator with operations from other members, because the node's own log does not have them. The replicator checks their
//! hashes, and its log is the progress, so a copy continues after any interruption.
//!
//! A copy has to outrun the writers, so several ranges are requested at a time. A member that fails to answer proves nothing: the next is
//! asked, without end.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_raft::ids::OperationIndex;
use raftlog_raft::membership::Member;
use raftlog_replicate_log::{COPIED_BYTES_MAX, CopiedOperations};
use raftlog_time::MonotonicTime;

use super::Step;
use crate::api::{CopyRequest, HistoryState, ToReplicator};

/// This many ranges may be requested or wait for their turn. Each answer has up to [`COPIED_BYTES_MAX`].
const RANGES_MAX: usize = 8;
/// This many answers may be on their way to the replicator.
const UNCONFIRMED_MAX: usize = 4;
/// A range is meant to fill three quarters of an answer, so that it seldom needs a second.
const RANGE_BYTES: u64 = COPIED_BYTES_MAX as u64 / 4 * 3;
/// The operations of a range until their size is known.
const FIRST_RANGE_OPERATIONS: u64 = 64;
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Copying {
    /// The last operation that the replicator has or was sent.
    pub(super) sent: OperationIndex,
    /// The last operation to copy.
    pub(super) target: OperationIndex,
    /// The replicator's log was to begin after this operation. It takes no operation until it has confirmed that.
    began_after: OperationIndex,
    /// They adjoin, and the first follows `sent`.
    ranges: VecDeque<Range>,
    /// The last operation of each answer that the replicator has not confirmed.
    unconfirmed: VecDeque<OperationIndex>,
    range_operations: u64,
    /// The number of all failures, which selects the source.
    pub(super) turn: usize,
    failures_in_a_row: usize,
    pub(super) is_stalled: bool,
    pub(super) paused_until: Option<MonotonicTime>,
}

#[derive(Debug)]
struct Range {
    first: OperationIndex,
    last: OperationIndex,
    stage: Stage,
}

#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Wanted,
    Requested(u64),
    Received(CopiedOperations),
    Failed,
}

impl Copying {
    pub(super) fn new(after: OperationIndex, target: OperationIndex, turn: usize) -> Self {
        Self {
            sent: after,
            target,
            began_after: after,
            ranges: VecDeque::new(),
            unconfirmed: VecDeque::new(),
            range_operations: FIRST_RANGE_OPERATIONS,
            turn,
            failures_in_a_row: 0,
            is_stalled: false,
            paused_until: None,
        }
    }

    pub(super) fn state(&self) -> HistoryState {
        HistoryState::Copying {
            reached: self.sent,
            target: self.target,
            is_stalled: self.is_stalled,
        }
    }

    /// Takes an answer, and ignores that to a request which was given up.
    pub(super) fn answered(&mut self, id: u64, operations: CopiedOperations) {
        let Some(at) = self
            .ranges
            .iter()
            .position(|range| range.stage == Stage::Requested(id))
        else {
            return;
        };
        let range = &mut self.ranges[at];
        if operations.first != range.first || !(range.first..=range.last).contains(&operations.last) {
            range.stage = Stage::Failed;
            return;
        }
        self.range_operations = (operations.count() * RANGE_BYTES).div_ceil(operations.weight());
        let rest = Range {
            first: operations.last + 1,
            last: range.last,
            stage: Stage::Wanted,
        };
        range.last = rest.first - 1;
        range.stage = Stage::Received(operations);
        if rest.first <= rest.last {
            self.ranges.insert(at + 1, rest);
        }
    }

    /// Passes answers on, in order, to a replicator that has received the operations up to `confirmed`.
    pub(super) fn feed(&mut self, now: MonotonicTime, confirmed: OperationIndex, steps: &mut Vec<Step>) {
        while self.unconfirmed.pop_front_if(|last| *last <= confirmed).is_some() {}
        let is_answered = |range: &mut Range| matches!(range.stage, Stage::Received(_) | Stage::Failed);
        while confirmed >= self.began_after
            && self.unconfirmed.len() < UNCONFIRMED_MAX
            && let Some(range) = self.ranges.pop_front_if(is_answered)
        {
            if let Stage::Received(mut operations) = range.stage {
                operations.more_follow = range.last < self.target;
                self.sent = range.last;
                self.unconfirmed.push_back(range.last);
                self.failures_in_a_row = 0;
                steps.push(Step::Send(ToReplicator::Copied(operations)));
            } else {
                self.ranges.clear();
                self.turn += 1;
                self.failures_in_a_row += 1;
                self.paused_until = Some(now + RETRY_DELAY);
            }
        }
    }

    /// Requests the next ranges. `last_id` outlasts a copy, so that a late answer is not taken for that of a later copy.
    pub(super) fn request(
        &mut self,
        now: MonotonicTime,
        sources: &[Member],
        last_id: &mut u64,
        steps: &mut Vec<Step>,
    ) {
        self.is_stalled = self.failures_in_a_row >= sources.len();
        self.paused_until.take_if(|until| *until <= now);
        if self.paused_until.is_some() || sources.is_empty() {
            return;
        }
        // After a failure, a single request tries the next member. That also suits a link that was too slow for many.
        let ranges_max = if self.failures_in_a_row == 0 {
            RANGES_MAX
        } else {
            1
        };
        let mut planned = self.ranges.back().map_or(self.sent, |range| range.last);
        while self.ranges.len() < ranges_max && planned < self.target {
            let first = planned + 1;
            planned = self.target.min(planned.saturating_add(self.range_operations));
            self.ranges.push_back(Range {
                first,
                last: planned,
                stage: Stage::Wanted,
            });
        }
        let in_window = self.ranges.iter_mut().take(ranges_max);
        for range in in_window.filter(|range| range.stage == Stage::Wanted) {
            *last_id += 1;
            range.stage = Stage::Requested(*last_id);
            steps.push(Step::Copy(Box::new(CopyRequest {
                id: *last_id,
                source: sources[self.turn % sources.len()].clone(),
                first: range.first,
                last: range.last,
            })));
        }
    }
}
