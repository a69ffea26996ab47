//! The wall clocks of the pods, and the times that operations may get from them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use raftlog_model::ids::{NodeNumber, Term};
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::violation::{InvariantResult, check_invariant};

/// A year in microseconds.
pub(crate) const YEAR: i64 = 365 * 24 * 3_600 * 1_000_000;
/// The true date at time 0.
const START: i64 = 55 * YEAR;
/// A leader advances a reported wall clock by its monotonic clock, which drifts, and the report may have arrived after a suspension.
const TOLERANCE: Duration = Duration::from_mins(2);

/// Offsets are microseconds ahead of the true date.
#[derive(Debug, Default)]
pub(crate) struct SimWallClocks {
    offsets: BTreeMap<NodeNumber, i64>,
    /// The highest offset that each clock has had, as a leader may remember it.
    peaks: BTreeMap<NodeNumber, i64>,
    lowest: i64,
    /// The highest offset that may reach the log.
    highest: i64,
    /// The sum of all jumps of monotonic clocks.
    jumped: Duration,
    /// The cluster began with a single voter, which has only its own clock.
    is_single: bool,
}

impl SimWallClocks {
    pub(crate) fn new(voters: NodeNumber) -> Self {
        Self {
            is_single: voters == 1,
            ..Self::default()
        }
    }

    pub(crate) fn set(&mut self, number: NodeNumber, offset: i64) {
        self.offsets.insert(number, offset);
        let peak = self.peaks.entry(number).or_default();
        *peak = offset.max(*peak);
        self.lowest = self.lowest.min(offset);
        let mut peaks: Vec<i64> = self.peaks.values().copied().collect();
        peaks.sort_unstable();
        let outliers = usize::from(!self.is_single);
        self.highest = peaks.into_iter().nth_back(outliers).unwrap_or(0);
    }

    pub(crate) fn monotonic_clock_jumped(&mut self, ahead: Duration) {
        self.jumped += ahead;
    }

    pub(crate) fn local_time(&self, number: NodeNumber, now: MonotonicTime) -> UnixMicros {
        date(now, self.offsets.get(&number).copied().unwrap_or(0))
    }

    /// Records the time that the leader of `term` gives to a submission when its monotonic clock shows `at`.
    pub(crate) fn timestamp(
        &self,
        term: Term,
        at: MonotonicTime,
        time: UnixMicros,
    ) -> ObservedSubmissionTimestamp {
        let is_right = |offset: i64| offset.abs() < YEAR / 2;
        ObservedSubmissionTimestamp {
            term,
            at,
            time,
            were_clocks_right: is_right(self.lowest) && self.peaks.values().copied().all(is_right),
        }
    }

    /// The time of the slowest clock that there has been.
    pub(crate) fn earliest(&self, now: MonotonicTime) -> UnixMicros {
        date(now, self.lowest)
    }

    /// The times that a leader may give to an operation now. One clock alone cannot take it into the future.
    pub(crate) fn plausible(&self, now: MonotonicTime) -> RangeInclusive<UnixMicros> {
        let tolerance = i64::try_from(TOLERANCE.as_micros()).expect("the value fits");
        date(now, self.lowest - tolerance)..=date(now + self.jumped, self.highest + tolerance)
    }
}

/// The time of a submission, and the circumstances in which a leader gave it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObservedSubmissionTimestamp {
    term: Term,
    at: MonotonicTime,
    time: UnixMicros,
    /// No clock had been off by a year until then.
    were_clocks_right: bool,
}

impl ObservedSubmissionTimestamp {
    /// Within a term, timers never wait for a clock. A leader that has known the right time follows no jump: runs are too short for that.
    pub(crate) fn follows(self, before: Self) -> InvariantResult {
        if self.term != before.term {
            return Ok(());
        }
        let passed = self.at - before.at;
        let advanced = self.time - before.time;
        let describe = || format!("{self:?} follows {before:?}");
        check_invariant(advanced >= passed * 8 / 10, "time never stands still", describe)?;
        let is_steady = advanced <= passed + TOLERANCE || !before.were_clocks_right;
        check_invariant(is_steady, "time does not jump", describe)
    }
}

fn date(now: MonotonicTime, offset: i64) -> UnixMicros {
    UnixMicros(now.0.saturating_add_signed(START + offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_is_plausible_only_with_two_wrong_clocks_or_a_single_voter() {
        let admits = |voters, wrong: &[NodeNumber]| {
            let mut clocks = SimWallClocks::new(voters);
            (1..=voters).for_each(|number| clocks.set(number, 0));
            for &number in wrong {
                clocks.set(number, YEAR);
            }
            clocks
                .plausible(MonotonicTime(5))
                .contains(&clocks.local_time(1, MonotonicTime(5)))
        };
        assert!(admits(3, &[]) && admits(3, &[1, 2]) && admits(1, &[1]));
        assert!(!admits(3, &[1]));
    }
}
