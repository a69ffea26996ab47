//! Finds the [errors of the log time](raftlog_model::clock).
//!
//! This is no replicated state. The leader watches for errors. The other members copy them from its messages, because they may lead next.
//! All store them, because a restart would make a leap look like downtime.

use std::sync::Arc;
use std::time::Duration;

use raftlog_model::clock::{ClockCorrections, LEAPS_MAX, LogTimeError, STEP_MAX};
use raftlog_time::{MonotonicTime, UnixMicros};

/// What has to outlast elections and restarts. It changes only when clocks are corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClockJumpHistory {
    leaps: [LogTimeError; LEAPS_MAX],
    /// The jump that the log time has not followed yet.
    pending: LogTimeError,
    /// The present lead, with the size that it had when it was noticed.
    lead: LogTimeError,
}

impl ClockJumpHistory {
    /// Appends the encoding: little-endian, `time u64, microseconds u64` of each leap, of the pending jump, and of the lead.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.leaps.iter().for_each(|leap| leap.encode(out));
        self.pending.encode(out);
        self.lead.encode(out);
    }

    /// Reads the output of [`ClockJumpHistory::encode`] from the beginning of `from`.
    pub fn decode(mut from: &[u8]) -> Option<Self> {
        let mut history = Self::default();
        for error in history
            .leaps
            .iter_mut()
            .chain([&mut history.pending, &mut history.lead])
        {
            *error = LogTimeError::decode(&mut from)?;
        }
        Some(history)
    }
}

/// Compares the log time with the wall clocks and with the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct LogTimeErrorDetector {
    /// `None` stands for the default.
    history: Option<Arc<ClockJumpHistory>>,
    /// The last observation. `None` if there was none since the start, or since another member has led.
    observed: Option<LogTimeObservation>,
}

#[derive(Debug, Clone, Copy)]
struct LogTimeObservation {
    lead: Duration,
    /// A log time from before the pending jump was followed, and its moment.
    baseline: (UnixMicros, MonotonicTime),
}

impl LogTimeErrorDetector {
    pub(crate) fn history(&self) -> ClockJumpHistory {
        self.history.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn shared_history(&self) -> Option<Arc<ClockJumpHistory>> {
        self.history.clone()
    }

    pub(crate) fn set_history(&mut self, history: ClockJumpHistory) {
        if history != self.history() {
            self.history = (history != ClockJumpHistory::default()).then(|| Arc::new(history));
        }
    }

    /// A leader without leaps may have missed them, so those of this member stay.
    pub(crate) fn copy_from_leader(&mut self, heard: Option<&Arc<ClockJumpHistory>>) {
        self.observed = None;
        if self.history.as_ref() == heard {
            return;
        }
        let mut history = heard.map_or_default(|heard| **heard);
        if history.leaps == ClockJumpHistory::default().leaps {
            history.leaps = self.history().leaps;
        }
        self.set_history(history);
    }

    pub(crate) fn corrections(&self) -> ClockCorrections {
        let ClockJumpHistory { leaps, mut lead, .. } = self.history();
        lead.size = self.observed.map_or(lead.size, |observed| observed.lead);
        ClockCorrections { leaps, lead }
    }

    /// Takes a leader's log time, and the time of the wall clocks of its quorum at the same moment.
    pub(crate) fn observe(&mut self, now: MonotonicTime, time: UnixMicros, clocks: UnixMicros) {
        let mut history = self.history();
        history.undo_leaps(time);
        let earlier_lead = self.observed.map_or(history.lead.size, |observed| observed.lead);
        let lead = history.observe_lead(time, time - clocks, earlier_lead);
        let earlier = self.observed.map(|observed| observed.baseline);
        let lag = clocks - time;
        let baseline = if lag > STEP_MAX {
            if lag.abs_diff(history.pending.size) > STEP_MAX || history.pending.size.is_zero() {
                history.pending = LogTimeError {
                    noticed: time,
                    size: lag,
                };
            }
            earlier.unwrap_or((time, now))
        } else {
            history.end_jump(time, earlier.map(|(earlier, then)| earlier + (now - then)));
            (time, now)
        };
        self.observed = Some(LogTimeObservation { lead, baseline });
        self.set_history(history);
    }
}

impl ClockJumpHistory {
    /// The log time has followed the pending jump, or the clocks are back. `continued` is the log time by the monotonic clock.
    fn end_jump(&mut self, time: UnixMicros, continued: Option<UnixMicros>) {
        let jump = std::mem::take(&mut self.pending);
        let leap = match continued {
            Some(continued) => time - continued,
            // If so much time seems to have passed, the clocks have not been set back.
            None if time + STEP_MAX >= jump.noticed + jump.size => jump.size,
            None => Duration::ZERO,
        };
        if !jump.size.is_zero()
            && leap > STEP_MAX
            && let Some(smallest) = self.leaps.iter_mut().min_by_key(|leap| leap.size)
        {
            *smallest = LogTimeError {
                noticed: time,
                size: leap,
            };
            self.leaps.sort_by_key(|leap| leap.noticed);
        }
    }

    /// The log time can go back after a leap, as far as no operation has used it.
    fn undo_leaps(&mut self, time: UnixMicros) {
        let leaps = self.leaps.iter_mut();
        for leap in leaps.filter(|leap| leap.noticed - time > STEP_MAX) {
            *leap = LogTimeError {
                noticed: time,
                size: leap.size.saturating_sub(leap.noticed - time),
            };
        }
    }

    /// Returns the lead, which is zero if it is too small to count.
    fn observe_lead(&mut self, time: UnixMicros, size: Duration, earlier: Duration) -> Duration {
        if size <= STEP_MAX {
            self.lead = LogTimeError::default();
            return Duration::ZERO;
        }
        if size > earlier + STEP_MAX || time < self.lead.noticed {
            self.lead = LogTimeError { noticed: time, size };
        }
        size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn at(seconds: u64) -> UnixMicros {
        UnixMicros(seconds * SECOND)
    }

    /// When an operation with the time 1,000 is 100 seconds old, after observations of moment, log time and clocks. `None` is a restart.
    fn due_after(observations: &[Option<(u64, u64, u64)>]) -> u64 {
        let mut detector = LogTimeErrorDetector::default();
        for observation in observations {
            if let Some((now, time, clocks)) = *observation {
                detector.observe(MonotonicTime(now * SECOND), at(time), at(clocks));
                continue;
            }
            let mut stored = Vec::new();
            detector.history().encode(&mut stored);
            detector = LogTimeErrorDetector::default();
            detector.set_history(ClockJumpHistory::decode(&stored).unwrap());
        }
        let corrections = ClockCorrections::decode(&detector.corrections().encode()).unwrap();
        let age = Duration::from_secs(100);
        let due = corrections.time_at_age(at(1_000), age);
        assert!(corrections.aged_through(due, age) >= at(1_000));
        assert!(corrections.aged_through(UnixMicros(due.0 - 1), age) < at(1_000));
        assert_eq!(corrections.time_at_age(at(9_000), age), at(9_100));
        due.0 / SECOND
    }

    #[test]
    fn only_leaps_and_leads_prolong_a_wait() {
        let start = Some((0, 1_000, 1_000));
        let jump = Some((5, 1_005, 1_505));
        for (case, observations, expected) in [
            ("followed", &[start, jump, Some((9, 1_509, 1_509))][..], 1_600),
            (
                "followed twice",
                &[
                    start,
                    jump,
                    Some((9, 1_509, 1_509)),
                    Some((10, 1_510, 1_810)),
                    Some((20, 1_820, 1_820)),
                ],
                1_900,
            ),
            ("taken back", &[start, jump, Some((900, 1_900, 1_900))], 1_100),
            (
                "followed by a restart",
                &[start, jump, None, Some((0, 1_520, 1_520))],
                1_600,
            ),
            ("remembered", &[start, jump, Some((9, 1_509, 1_509)), None], 1_600),
            (
                "taken back in a restart",
                &[start, jump, None, Some((0, 1_020, 1_020))],
                1_100,
            ),
            (
                "undone",
                &[start, jump, Some((9, 1_509, 1_509)), Some((10, 1_010, 1_010))],
                1_101,
            ),
            ("downtime", &[start, None, Some((0, 5_000, 5_000))], 1_100),
            ("ahead", &[Some((0, 1_510, 1_010))], 1_600),
            (
                "ahead through a restart",
                &[Some((0, 1_000, 500)), None, Some((0, 1_050, 560))],
                1_100,
            ),
            (
                "ahead for a moment",
                &[Some((0, 1_510, 1_010)), Some((1, 1_511, 1_511))],
                1_100,
            ),
        ] {
            assert_eq!(due_after(observations), expected, "{case}");
        }
    }
}
