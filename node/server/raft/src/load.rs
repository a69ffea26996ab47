//! Measures whether the load is high. A client that watches a member usually gets each commit at once. Under high load, several commits
//! share a message even then.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_time::MonotonicTime;

/// The load is high once this many operations arrive within [`PERIOD`], which is 2,000 a second.
pub const OPERATIONS_MAX: u64 = 100;
/// The time over which operations are counted.
pub const PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct WriteLoadMeter {
    /// The start of the current period.
    since: MonotonicTime,
    /// The last operation of the log at that time.
    last_before: OperationIndex,
    /// Whether the previous period reached [`OPERATIONS_MAX`].
    is_high: bool,
}

impl WriteLoadMeter {
    /// Takes the last operation of the log, which a truncation lowers.
    pub(crate) fn observe(&mut self, now: MonotonicTime, last: OperationIndex) {
        let is_full = last >= self.last_before.saturating_add(OPERATIONS_MAX);
        if is_full || now >= self.since + PERIOD {
            self.since = now;
            self.last_before = last;
            self.is_high = is_full;
        }
    }

    pub(crate) fn is_high(&self) -> bool {
        self.is_high
    }
}
