//! Whether operations arrive so fast that messages should wait for each other, although a watch waits for them.

use std::time::Duration;

use raftlog_time::Time;

use crate::ids::OperationIndex;

/// The load is high once this many operations arrive within [`PERIOD`], which is 2,000 a second.
pub const OPERATIONS_MAX: u64 = 100;
/// The time over which operations are counted.
pub const PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct Load {
    /// When the period began, and the last operation at that time.
    start: (Time, OperationIndex),
    is_high: bool,
}

impl Load {
    /// Takes the last operation of the log, which a truncation lowers.
    pub(crate) fn observe(&mut self, now: Time, last: OperationIndex) {
        let is_full = last >= self.start.1.saturating_add(OPERATIONS_MAX);
        if is_full || now >= self.start.0 + PERIOD {
            self.start = (now, last);
            self.is_high = is_full;
        }
    }

    pub(crate) fn is_high(&self) -> bool {
        self.is_high
    }
}
