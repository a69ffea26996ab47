//! Feeds the [detector of errors in the log time](crate::clock_corrections).

use raftlog_model::clock::ClockCorrections;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use crate::clock_corrections::ClockJumpHistory;

impl RaftReplica {
    /// The corrections for waits that are measured by the log time of this moment.
    pub fn clock_corrections(&mut self, now: MonotonicTime) -> ClockCorrections {
        self.observe_log_time(now);
        self.application().clocks.errors.corrections()
    }

    /// What the runtime has to store whenever it changes.
    pub fn clock_jumps(&self) -> ClockJumpHistory {
        self.application().clocks.errors.history()
    }

    /// Takes the stored [`RaftReplica::clock_jumps`] at the start.
    pub fn set_clock_jumps(&mut self, history: ClockJumpHistory) {
        let (hooks, _) = self.raft.application_mut();
        hooks.clocks.errors.set_history(history);
    }

    /// Only a leader hears enough clocks to tell an error of the log time from one wrong clock.
    pub(super) fn observe_log_time(&mut self, now: MonotonicTime) {
        let time = self.next_time(now);
        if let Some(offset) = self.log_time_offset(now) {
            let clocks = UnixMicros(time.0.saturating_add_signed(offset.saturating_neg()));
            let (hooks, _) = self.raft.application_mut();
            hooks.clocks.errors.observe(now, time, clocks);
        }
    }
}
