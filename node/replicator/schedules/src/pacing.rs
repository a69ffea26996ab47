//! Leaves writers half of the cluster while a backlog of schedules fires.
//!
//! After each batch, writers get a **turn**. It ends when they have appended as much as the batch has cost, or after about as long as the
//! batch has taken. So busy writers get half of the work, and a few slow writers cannot hold the backlog to their own rate.

use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

/// The event of a firing costs this percentage of an append, together with its marker. So does the next setting of a series.
const OPERATION_COST_PERCENT: u64 = 150;
/// After a batch with series, the turn may last this percentage of its time. Writers are owed a third more operations then.
const SERIES_TIME_PERCENT: u32 = 133;

#[derive(Debug)]
pub(crate) struct WriterTurn {
    round_began: MonotonicTime,
    /// The log would end here without writers.
    own_end: OperationIndex,
    owed_operations: u64,
    /// The longest turn, in percent of the time that the batch has taken.
    time_percent: u32,
    /// `None` until the batch is committed and indexed.
    ends: Option<MonotonicTime>,
}

impl WriterTurn {
    /// The turn after a round that began when the log ended at `last_index`, and whose firings have that many operations in all.
    pub(crate) fn after(
        round_began: MonotonicTime,
        last_index: OperationIndex,
        firings: u64,
        operations: u64,
    ) -> Self {
        Self {
            round_began,
            own_end: last_index.saturating_add(operations),
            owed_operations: operations.saturating_sub(firings) * OPERATION_COST_PERCENT / 100,
            time_percent: if operations > 2 * firings {
                SERIES_TIME_PERCENT
            } else {
                100
            },
            ends: None,
        }
    }

    /// Takes the end of the log, which is indexed. Without writers, the turn is over at once.
    pub(crate) fn is_over(&mut self, now: MonotonicTime, last_index: OperationIndex) -> bool {
        let ends = *self
            .ends
            .get_or_insert(now + (now - self.round_began) * self.time_percent / 100);
        let written = last_index.since(self.own_end);
        written == 0 || written >= self.owed_operations || now >= ends
    }
}
