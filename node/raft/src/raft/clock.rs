//! The time of operations. A leader takes the lower median of the wall clocks of a quorum, so that one wrong clock cannot push the time of
//! the log into the future, from where it could never return. Every message carries its sender's clock, so the votes that elect a leader
//! already bring enough of them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Raft;
use crate::ids::{MemberId, Term};
use crate::planted::Bug;
use raftlog_time::{Time, UnixMicros};

/// The median is computed again after this long. Meanwhile the monotonic clock advances it.
const ESTIMATE_INTERVAL: Duration = Duration::from_millis(100);
/// Messages take time, so equal clocks seem to be behind the own clock. If that is ahead of the median by less than this, it counts.
const DELAY_MAX_MICROS: i128 = 100_000;

/// A wall clock, as its distance from the monotonic clock of this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offset(i128);

impl Offset {
    fn of(wall_clock: UnixMicros, now: Time) -> Self {
        Self(i128::from(wall_clock.0) - i128::from(now.0))
    }

    fn at(self, now: Time) -> UnixMicros {
        UnixMicros((self.0 + i128::from(now.0)).max(0).try_into().unwrap_or(u64::MAX))
    }
}

#[derive(Debug, Default)]
pub(super) struct Clocks {
    own: Option<Offset>,
    /// The term in which `others` were heard and `median` was computed.
    term: Term,
    others: BTreeMap<MemberId, Offset>,
    /// The last result, and when to compute the next.
    median: Option<(Offset, Time)>,
}

impl Clocks {
    pub(super) fn own(&self, now: Time) -> Option<UnixMicros> {
        self.own.map(|own| own.at(now))
    }

    fn enter(&mut self, term: Term) {
        if self.term != term {
            *self = Self {
                own: self.own,
                term,
                ..Self::default()
            };
        }
    }
}

impl Raft {
    /// Reports this member's wall clock. The runtime repeats that often, as the clock may be set.
    pub fn set_wall_clock(&mut self, now: Time, wall_clock: UnixMicros) {
        self.clocks.own = Some(Offset::of(wall_clock, now));
    }

    /// How far a member's wall clock was ahead of the own clock in this term, in microseconds.
    pub fn clock_offset(&self, member: MemberId) -> Option<i64> {
        let theirs = self
            .clocks
            .others
            .get(&member)
            .filter(|_| self.clocks.term == self.term)?;
        let ahead = theirs.0 - self.clocks.own?.0;
        Some(
            ahead
                .try_into()
                .unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX }),
        )
    }

    pub(super) fn clock_heard(&mut self, now: Time, from: MemberId, term: Term, wall_clock: UnixMicros) {
        // Only members count, which bounds the map within a term.
        if term == self.term
            && self.leader.is_none_or(|leader| leader == self.config.id)
            && self.configuration().member(from).is_some()
        {
            self.clocks.enter(term);
            self.clocks.others.insert(from, Offset::of(wall_clock, now));
        }
    }

    /// The time for the next submission of this leader.
    pub(super) fn next_time(&mut self, now: Time) -> UnixMicros {
        self.clocks.enter(self.term);
        if self.clocks.median.is_none_or(|(_, due)| now >= due) {
            // New voters may not have been heard yet.
            let median = self
                .median_clock()
                .or(self.clocks.median.map(|(previous, _)| previous));
            self.clocks.median = median.map(|median| (median, now + ESTIMATE_INTERVAL));
        }
        let time = self
            .clocks
            .median
            .map(|(median, _)| median.at(now))
            .unwrap_or_default();
        if self.has(Bug::TimeGoesBack) {
            time
        } else {
            time.max(self.log.replicated_state().time)
        }
    }

    /// `None` until a quorum was heard.
    fn median_clock(&self) -> Option<Offset> {
        let own = self.clocks.own;
        if self.has(Bug::OwnClockTrusted) {
            return own;
        }
        let clock_of = |id| {
            if id == self.config.id {
                own
            } else {
                self.clocks.others.get(&id).copied()
            }
        };
        if !self.configuration().is_quorum(|id| clock_of(id).is_some()) {
            return None;
        }
        let mut heard: Vec<Offset> = self
            .configuration()
            .voters()
            .filter_map(|voter| clock_of(voter.id))
            .collect();
        heard.sort_unstable();
        let median = *heard.get(heard.len().checked_sub(1)? / 2)?;
        Some(
            own.filter(|own| (0..DELAY_MAX_MICROS).contains(&(own.0 - median.0)))
                .unwrap_or(median),
        )
    }
}
