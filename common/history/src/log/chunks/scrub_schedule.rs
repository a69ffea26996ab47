//! When scrubs run: after each start, periodically, and on request.

use std::time::Duration;

use raftlog_time::UnixMicros;

/// The scrubs of this process, which count from 1. In every state, `finished ≤ begun ≤ wanted ≤ finished + 2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScrubSchedule {
    /// The last scrub that has finished, or 0.
    pub finished: u64,
    begun: u64,
    /// The last scrub that was asked for.
    pub wanted: u64,
    /// When the last scrub has finished.
    pub finished_at: Option<UnixMicros>,
    /// The time of the last tick.
    now: Option<UnixMicros>,
}

impl ScrubSchedule {
    /// Asks for a scrub that begins after this call. A running scrub finishes first, so that frequent requests starve no chunk.
    pub(super) fn request(&mut self) {
        self.wanted = self.begun + 1;
    }

    /// Asks for a scrub if the last one is `interval` ago, unless that is zero. A clock that was set back by as much has the same effect.
    pub(super) fn tick(&mut self, now: UnixMicros, interval: Duration) {
        self.now = Some(now);
        if self.finished == self.wanted {
            let finished_at = self.finished_at.get_or_insert(now);
            if !interval.is_zero() && finished_at.since_1970().abs_diff(now.since_1970()) >= interval {
                self.request();
            }
        }
    }

    pub(super) fn is_due(&self) -> bool {
        self.finished == self.begun && self.begun < self.wanted
    }

    pub(super) fn begin(&mut self) {
        assert!(self.is_due(), "one scrub runs at a time");
        self.begun += 1;
    }

    pub(super) fn finish(&mut self) {
        self.finished = self.begun;
        self.finished_at = self.now;
    }
}
