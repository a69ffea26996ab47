//! Summaries of the segments, which decide how many of the first segments can be dropped.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::format::WalBatchChainId;
use super::log_start::WalCompactionPoint;

/// Describes each segment as far as necessary to let the log begin with it.
#[derive(Debug, Default)]
pub(crate) struct SegmentStartStates {
    pub(super) by_segment: BTreeMap<u64, SegmentStartState>,
    /// The last state so far.
    pub(super) state: Option<Bytes>,
    /// The highest index in all segments except the last, including dropped segments.
    highest_before_last: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentStartState {
    /// The last batch before the segment.
    pub(super) link: WalBatchChainId,
    /// The last state before the segment.
    pub(super) state: Option<Bytes>,
    /// The highest index of its records, including truncated records.
    pub(super) highest: u64,
}

impl SegmentStartStates {
    /// The summaries of a log with this start.
    pub(crate) fn new(log_start: &WalCompactionPoint) -> Self {
        Self {
            by_segment: BTreeMap::new(),
            state: log_start.state.clone(),
            highest_before_last: 0,
        }
    }

    /// A batch is in this segment, after `previous`. Calls for its items follow.
    pub(crate) fn batch(&mut self, segment: u64, previous: WalBatchChainId) {
        if self
            .by_segment
            .last_key_value()
            .is_none_or(|(&last, _)| last < segment)
        {
            let summary = SegmentStartState {
                link: previous,
                state: self.state.clone(),
                highest: 0,
            };
            self.push(segment, summary);
        }
    }

    /// Adds a segment after all others.
    pub(super) fn push(&mut self, segment: u64, summary: SegmentStartState) {
        self.highest_before_last = self.highest();
        self.by_segment.insert(segment, summary);
    }

    /// A record of the latest batch.
    pub(crate) fn record(&mut self, index: u64) {
        if let Some(mut last) = self.by_segment.last_entry() {
            let summary = last.get_mut();
            summary.highest = summary.highest.max(index);
        }
    }

    /// A state of the latest batch. It is copied, because it outlives the buffer that contains it.
    pub(crate) fn state(&mut self, state: &[u8]) {
        self.state = Some(Bytes::copy_from_slice(state));
    }

    /// The highest index in all segments, including truncated records.
    pub(super) fn highest(&self) -> u64 {
        let last = self.by_segment.last_key_value();
        last.map_or(0, |(_, summary)| summary.highest)
            .max(self.highest_before_last)
    }

    /// The first segment up to `last` with a record beyond `through`; `last` if there is none.
    pub(super) fn first_beyond(&self, through: u64, last: u64) -> u64 {
        let mut before = self.by_segment.range(..last);
        before
            .find(|(_, summary)| summary.highest > through)
            .map_or(last, |(segment, _)| *segment)
    }

    /// The highest index in the segments before `segment` that contain no record beyond `through`; `None` if there are
    /// none.
    pub(super) fn droppable(&self, through: u64, segment: u64) -> Option<u64> {
        let highest = self
            .by_segment
            .range(..segment)
            .map(|(_, summary)| summary.highest);
        highest.take_while(|highest| *highest <= through).reduce(u64::max)
    }

    /// The segments with records beyond `index` and all after them, the last segment first.
    pub(crate) fn beyond(&self, index: u64) -> impl Iterator<Item = u64> {
        let segments = self.by_segment.iter().rev();
        segments
            .take_while(move |(_, summary)| summary.highest > index)
            .map(|(segment, _)| *segment)
    }

    pub(super) fn drop_before(&mut self, segment: u64) {
        self.by_segment = self.by_segment.split_off(&segment);
    }
}
