//! The wall clocks of the pods, and the times that operations may get from them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use raftlog_raft::ids::NodeNumber;
use raftlog_time::{Time, UnixMicros};

/// A year in microseconds.
pub(crate) const YEAR: i64 = 365 * 24 * 3_600 * 1_000_000;
/// The true date at time 0.
const START: i64 = 55 * YEAR;
/// A leader advances what it has heard by its monotonic clock, which drifts, and it may have heard it after a suspension.
const TOLERANCE: Duration = Duration::from_mins(2);

/// Offsets are microseconds ahead of the true date.
#[derive(Debug, Default)]
pub(crate) struct WallClocks {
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

impl WallClocks {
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

    pub(crate) fn shown(&self, number: NodeNumber, now: Time) -> UnixMicros {
        date(now, self.offsets.get(&number).copied().unwrap_or(0))
    }

    /// The time of the slowest clock that there has been.
    pub(crate) fn earliest(&self, now: Time) -> UnixMicros {
        date(now, self.lowest)
    }

    /// The times that a leader may give to an operation now. One clock alone cannot take it into the future.
    pub(crate) fn plausible(&self, now: Time) -> RangeInclusive<UnixMicros> {
        let tolerance = i64::try_from(TOLERANCE.as_micros()).expect("the value fits");
        date(now, self.lowest - tolerance)..=date(now + self.jumped, self.highest + tolerance)
    }
}

fn date(now: Time, offset: i64) -> UnixMicros {
    UnixMicros(now.0.saturating_add_signed(START + offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_is_plausible_only_with_two_wrong_clocks_or_a_single_voter() {
        let admits = |voters, wrong: &[NodeNumber]| {
            let mut clocks = WallClocks::new(voters);
            (1..=voters).for_each(|number| clocks.set(number, 0));
            for &number in wrong {
                clocks.set(number, YEAR);
            }
            clocks.plausible(Time(5)).contains(&clocks.shown(1, Time(5)))
        };
        assert!(admits(3, &[]) && admits(3, &[1, 2]) && admits(1, &[1]));
        assert!(!admits(3, &[1]));
    }
}
