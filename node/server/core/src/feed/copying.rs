//! Feeds the replicator with operations from other members, because the node's own log does not have them. The replicator checks their
//! hashes, and its log is the progress, so a copy continues after any interruption.
//!
//! A copy has to outrun the writers, so several ranges are requested at a time. An unresponsive member does not prove that operations are
//! lost: the next member is tried, until the member decides to [begin its history later](HistoryCopyFailure).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raftlog_model::ids::{MemberId, OperationIndex};
use raftlog_model::member::RaftMember;
use raftlog_replicate_log::{COPIED_BYTES_MAX, CopiedOperations, CopyRefusal};
use raftlog_time::MonotonicTime;

use super::FeedStep;
use crate::api::{HistoryCopyRequest, HistoryState, ToReplicator};

/// This many ranges may be requested or wait for their turn. Each response has up to [`COPIED_BYTES_MAX`].
const RANGES_MAX: usize = 8;
/// This many responses may be in flight to the replicator.
const UNCONFIRMED_MAX: usize = 4;
/// A range is meant to fill three quarters of a response, so that it seldom needs a second.
const RANGE_BYTES: u64 = COPIED_BYTES_MAX as u64 / 4 * 3;
/// The operations of a range until their size is known.
const FIRST_RANGE_OPERATIONS: u64 = 64;
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A member that has not responded for this long is not merely restarting.
const RESTART_MAX: Duration = Duration::from_secs(10);

/// No member has sent the operation after `reached`, and each has been asked.
#[derive(Debug)]
pub(crate) struct HistoryCopyFailure<'a> {
    pub(crate) reached: OperationIndex,
    /// The members that have said that they lack it.
    pub(crate) refusals: &'a BTreeMap<MemberId, CopyRefusal>,
    /// The others have had time to restart, and were asked again.
    pub(crate) is_lasting: bool,
}

#[derive(Debug)]
pub(super) struct HistoryCopy {
    /// The member's history began after this operation when the copy began.
    pub(super) history_after: OperationIndex,
    /// The last operation that the replicator has or was sent.
    pub(super) sent: OperationIndex,
    /// The last operation to copy.
    pub(super) target: OperationIndex,
    /// The replicator's log was to begin after this operation. It takes no operation until it has confirmed that.
    began_after: OperationIndex,
    /// Ranges without gaps, the first of which continues `sent`. They overlap where a response has ended with a hole, which cannot be
    /// divided. The replicator skips what it has.
    ranges: VecDeque<CopyRange>,
    /// The last operation of each response that the replicator has not confirmed.
    unconfirmed: VecDeque<OperationIndex>,
    range_operations: u64,
    has_met_holes: bool,
    /// The number of all failures, which selects the source.
    pub(super) source_cursor: usize,
    consecutive_failures: usize,
    failing_since: Option<MonotonicTime>,
    /// The members that have refused since the last success. Each is one of the sources.
    refusals: BTreeMap<MemberId, CopyRefusal>,
    pub(super) is_stalled: bool,
    is_stalled_twice: bool,
    pub(super) paused_until: Option<MonotonicTime>,
}

#[derive(Debug)]
struct CopyRange {
    first: OperationIndex,
    last: OperationIndex,
    stage: CopyStage,
}

#[derive(Debug, PartialEq, Eq)]
enum CopyStage {
    Wanted,
    Requested(u64, MemberId),
    Received(CopiedOperations),
    Failed,
}

impl HistoryCopy {
    pub(super) fn new(
        history_after: OperationIndex,
        after: OperationIndex,
        target: OperationIndex,
        source_cursor: usize,
    ) -> Self {
        Self {
            history_after,
            sent: after,
            target,
            began_after: after,
            ranges: VecDeque::new(),
            unconfirmed: VecDeque::new(),
            range_operations: FIRST_RANGE_OPERATIONS,
            has_met_holes: false,
            source_cursor,
            consecutive_failures: 0,
            failing_since: None,
            refusals: BTreeMap::new(),
            is_stalled: false,
            is_stalled_twice: false,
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

    pub(super) fn failure(&self, now: MonotonicTime) -> Option<HistoryCopyFailure<'_>> {
        (self.is_stalled && self.sent < self.target).then(|| HistoryCopyFailure {
            reached: self.sent,
            refusals: &self.refusals,
            is_lasting: self.is_stalled_twice
                && self.failing_since.is_some_and(|since| since + RESTART_MAX <= now),
        })
    }

    /// Takes a response, and ignores it if its request was abandoned.
    pub(super) fn handle_response(&mut self, id: u64, operations: CopiedOperations) {
        let mut ranges = self.ranges.iter().enumerate();
        let Some((at, source)) = ranges.find_map(|(at, range)| match range.stage {
            CopyStage::Requested(requested, source) if requested == id => Some((at, source)),
            _ => None,
        }) else {
            return;
        };
        let range = &mut self.ranges[at];
        let last_max = range.last.max(operations.cutoffs.highest());
        if operations.first != range.first || !(range.first..=last_max).contains(&operations.last) {
            range.stage = CopyStage::Failed;
            if let Some(refusal) = operations.refusal.filter(|_| range.first == self.sent + 1) {
                self.refusals.insert(source, refusal);
            }
            return;
        }
        self.has_met_holes |= operations.has_holes();
        self.range_operations = operations
            .count()
            .saturating_mul(RANGE_BYTES)
            .div_ceil(operations.weight().max(1));
        let rest = CopyRange {
            first: operations.last.saturating_add(1),
            last: range.last,
            stage: CopyStage::Wanted,
        };
        range.last = rest.first - 1;
        range.stage = CopyStage::Received(operations);
        if self.has_met_holes && rest.last.since(rest.first) / RANGES_MAX as u64 > self.range_operations {
            // The ranges were planned for holes, and each would now take many responses, one after the other.
            self.ranges.truncate(at + 1);
        } else if rest.first <= rest.last {
            self.ranges.insert(at + 1, rest);
        }
    }

    /// Forwards responses, in order, to a replicator that has received the operations up to `confirmed`.
    pub(super) fn feed(&mut self, now: MonotonicTime, confirmed: OperationIndex, steps: &mut Vec<FeedStep>) {
        while self.unconfirmed.pop_front_if(|last| *last <= confirmed).is_some() {}
        let is_answered =
            |range: &mut CopyRange| matches!(range.stage, CopyStage::Received(_) | CopyStage::Failed);
        while confirmed >= self.began_after
            && self.unconfirmed.len() < UNCONFIRMED_MAX
            && let Some(range) = self.ranges.pop_front_if(is_answered)
        {
            if let CopyStage::Received(mut operations) = range.stage {
                operations.more_follow = range.last < self.target;
                self.sent = range.last;
                self.ranges.retain(|later| later.last > range.last);
                self.unconfirmed.push_back(range.last);
                self.consecutive_failures = 0;
                self.failing_since = None;
                self.refusals.clear();
                steps.push(FeedStep::Send(ToReplicator::Copied(operations)));
            } else {
                self.ranges.clear();
                self.source_cursor += 1;
                self.consecutive_failures += 1;
                self.failing_since.get_or_insert(now);
                self.paused_until = Some(now + RETRY_DELAY);
            }
        }
    }

    /// Requests the next ranges. `last_id` outlasts a copy, so that a late response is not taken for that of a later copy.
    pub(super) fn request(
        &mut self,
        now: MonotonicTime,
        sources: &[RaftMember],
        last_id: &mut u64,
        steps: &mut Vec<FeedStep>,
    ) {
        self.is_stalled = self.consecutive_failures >= sources.len();
        self.is_stalled_twice = self.consecutive_failures >= 2 * sources.len();
        self.refusals
            .retain(|id, _| sources.iter().any(|source| source.id == *id));
        self.paused_until.take_if(|until| *until <= now);
        if self.paused_until.is_some() || sources.is_empty() {
            return;
        }
        // After a failure, a single request tries the next member. That also suits a link that was too slow for many.
        let ranges_max = if self.consecutive_failures == 0 {
            RANGES_MAX
        } else {
            1
        };
        let mut planned = self.ranges.back().map_or(self.sent, |range| range.last);
        while self.ranges.len() < ranges_max && planned < self.target {
            let first = planned + 1;
            planned = self.target.min(planned.saturating_add(self.range_operations));
            self.ranges.push_back(CopyRange {
                first,
                last: planned,
                stage: CopyStage::Wanted,
            });
        }
        let in_window = self.ranges.iter_mut().take(ranges_max);
        for range in in_window.filter(|range| range.stage == CopyStage::Wanted) {
            *last_id += 1;
            let source = &sources[self.source_cursor % sources.len()];
            range.stage = CopyStage::Requested(*last_id, source.id);
            steps.push(FeedStep::Copy(Box::new(HistoryCopyRequest {
                id: *last_id,
                source: source.clone(),
                first: range.first,
                last: range.last,
            })));
        }
    }
}
