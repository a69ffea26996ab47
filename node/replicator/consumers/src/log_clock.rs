//! The log time, which all leaders share. A wait that is stored ends by that time, because the wall clocks of replicators may differ.

use raftlog_time::{MonotonicTime, UnixMicros};

/// The node's latest report of the log time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LogClock {
    pub(crate) reported: UnixMicros,
    pub(crate) reported_at: MonotonicTime,
}

impl LogClock {
    /// The log time at a moment that is not before the report.
    pub(crate) fn time_at(self, moment: MonotonicTime) -> UnixMicros {
        self.reported + (moment - self.reported_at)
    }
}
