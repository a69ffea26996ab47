//! Log time: the timestamps of operations. It never goes back, so a wrong clock must not take it into the future, and the timers of state
//! machines must not have to wait for a clock that is behind.
//!
//! - **One wrong clock** is outvoted. Every message carries its sender's wall clock, so the votes that elect a leader already bring those
//!   of a quorum. The leader takes their lower median.
//! - **A jump** is a step of that median against the monotonic clock. The leader keeps a trusted clock, which follows a jump only once that
//!   has lasted. Messages carry it too, so it survives as long as a member of the next quorum keeps running. After downtime there is
//!   none, and the wall clocks count.
//! - **The time never stands still.** While the log is ahead of the clocks, it advances a little slower than the monotonic clock.
//!
//! None of this is replicated state: other members only check that the time does not go back. [`crate::clock_corrections`] keeps waits
//! from ending early.

use std::collections::BTreeMap;
use std::time::Duration;

use raftlog_model::clock::{JUMP_WAIT_MAX, STEP_MAX};
use raftlog_model::ids::{MemberId, Term};
use raftlog_planted::plant;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::clock_corrections::LogTimeErrorDetector;
use crate::consensus::{ReplicaLog, ReplicaMessage, ReplicaMessageBody, WallClock};

/// The medians are computed again after this long. Meanwhile the monotonic clock advances them.
const ESTIMATE_INTERVAL: Duration = Duration::from_millis(100);
/// Messages take time, so equal clocks seem to be behind the local clock. If the local clock is ahead of a median by less than this, it
/// replaces that median.
const DELAY_MAX_MICROS: i128 = 100_000;
/// No clock is trusted while the medians differ by more. Either may be the wrong one, and its correction must not count as a jump.
const DISAGREEMENT_MAX: Duration = Duration::from_mins(1);
/// A log that is ahead of the clocks loses one part in this many of the time that passes.
const SLOWDOWN: i128 = 10;

/// A wall clock, as its distance from the monotonic clock of this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct WallClockOffset(i128);

impl WallClockOffset {
    fn of(wall_clock: UnixMicros, now: MonotonicTime) -> Self {
        Self(i128::from(wall_clock.0) - i128::from(now.0))
    }

    fn at(self, now: MonotonicTime) -> UnixMicros {
        UnixMicros((self.0 + i128::from(now.0)).max(0).try_into().unwrap_or(u64::MAX))
    }

    fn distance(self, other: Self) -> Duration {
        Duration::from_micros(self.0.abs_diff(other.0).try_into().unwrap_or(u64::MAX))
    }

    fn micros_ahead_of(self, other: Self) -> i64 {
        let ahead = self.0 - other.0;
        ahead
            .try_into()
            .unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX })
    }
}

/// The middle of the wall clocks of a quorum. `lower <= upper`, and they are equal for an odd number of clocks. With at most one wrong
/// clock among several, the true time is between them.
#[derive(Debug, Clone, Copy)]
struct QuorumClockMedians {
    lower: WallClockOffset,
    upper: WallClockOffset,
}

impl QuorumClockMedians {
    fn nearest_to(self, clock: WallClockOffset) -> WallClockOffset {
        clock.clamp(self.lower, self.upper)
    }
}

/// A jump that the trusted clock has not followed.
#[derive(Debug, Clone, Copy)]
struct ClockJump {
    to: WallClockOffset,
    since: MonotonicTime,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterWallClockTracker {
    own: Option<WallClockOffset>,
    /// The clock of the cluster without the jumps that have not lasted. The leader sets it, and the others copy it.
    trusted: Option<WallClockOffset>,
    /// The lowest of all clocks that this member has read or heard since its start.
    slowest: Option<WallClockOffset>,
    /// The time of the last operation in the log, and when this member first saw it there. The operation is at least that old.
    last_operation: (UnixMicros, MonotonicTime),
    in_term: TermClockSamples,
    pub(crate) errors: LogTimeErrorDetector,
}

/// The clocks that a candidate or leader has heard in one term.
#[derive(Debug, Default)]
struct TermClockSamples {
    term: Term,
    others: BTreeMap<MemberId, WallClockOffset>,
    medians: Option<QuorumClockMedians>,
    /// When to compute `medians` again.
    due: MonotonicTime,
    jump: Option<ClockJump>,
}

impl ClusterWallClockTracker {
    /// This member's clocks, as its messages carry them.
    pub(crate) fn report(&self, now: MonotonicTime) -> Option<WallClock> {
        Some(WallClock {
            own: self.own?.at(now),
            trusted: self.trusted.map(|trusted| trusted.at(now)),
            jumps: self.errors.shared_history(),
        })
    }

    /// The time now, had no clock ever jumped ahead since this member's start. It keeps a jump from expiring idempotency keys early.
    pub(crate) fn slowest(&self, now: MonotonicTime) -> Option<UnixMicros> {
        self.slowest.map(|slowest| slowest.at(now))
    }

    /// Notes the time of the last operation in the log.
    pub(crate) fn observe_log(&mut self, now: MonotonicTime, time: UnixMicros) {
        if self.last_operation.0 != time {
            self.last_operation = (time, now);
        }
    }

    fn read(&mut self, now: MonotonicTime, wall_clock: UnixMicros) -> WallClockOffset {
        let offset = WallClockOffset::of(wall_clock, now);
        self.slowest = Some(self.slowest.map_or(offset, |slowest| slowest.min(offset)));
        offset
    }

    fn enter_term(&mut self, term: Term) {
        if self.in_term.term != term {
            self.in_term = TermClockSamples {
                term,
                ..TermClockSamples::default()
            };
        }
    }

    /// Moves the trusted clock to the medians, unless that is a jump that has not lasted.
    fn follow(&mut self, now: MonotonicTime, medians: QuorumClockMedians) {
        let earlier = self.in_term.jump.take();
        let Some(trusted) = self.trusted else {
            let agree = medians.lower.distance(medians.upper) <= DISAGREEMENT_MAX;
            self.trusted = agree.then_some(medians.lower);
            return;
        };
        let to = if trusted.distance(medians.lower) <= STEP_MAX {
            medians.lower
        } else {
            medians.nearest_to(trusted)
        };
        let size = trusted.distance(to);
        let since = earlier
            .filter(|jump| jump.to.distance(to) <= STEP_MAX)
            .map_or(now, |jump| jump.since);
        if size <= STEP_MAX || now - since >= size.min(JUMP_WAIT_MAX) {
            self.trusted = Some(to);
        } else {
            self.in_term.jump = Some(ClockJump { to, since });
        }
    }

    /// The clock that gives operations their time. It is never behind the time of the last operation in the log.
    fn log_clock(&self, now: MonotonicTime, medians: QuorumClockMedians) -> WallClockOffset {
        let trusted = self.trusted.unwrap_or(medians.lower);
        // A trusted clock that is ahead of the medians may have been wrong from the start. It counts only as far as the log has used it.
        let earliest = trusted.min(medians.upper);
        let latest = trusted.max(medians.upper);
        let (time, seen_at) = self.last_operation;
        if time == UnixMicros(0) {
            return earliest;
        }
        let seen_at = seen_at.min(now);
        let continued = WallClockOffset::of(time, seen_at);
        let slowed = WallClockOffset(continued.0 - i128::from(now.0 - seen_at.0) / SLOWDOWN);
        continued.clamp(earliest, latest).max(slowed)
    }

    /// Records this member's wall clock.
    pub(crate) fn set_own(&mut self, now: MonotonicTime, wall_clock: UnixMicros) {
        self.own = Some(self.read(now, wall_clock));
    }

    /// How far a member's wall clock was ahead of the local clock in that term, in microseconds.
    pub(crate) fn offset_of(&self, member: MemberId, term: Term) -> Option<i64> {
        let theirs = self
            .in_term
            .others
            .get(&member)
            .filter(|_| self.in_term.term == term)?;
        Some(theirs.micros_ahead_of(self.own?))
    }

    /// How far the time of the next operation is ahead of the wall clocks of the quorum of that term, in microseconds.
    pub(crate) fn offset_of_log(&self, now: MonotonicTime, term: Term) -> Option<i64> {
        let medians = self.in_term.medians.filter(|_| self.in_term.term == term)?;
        let of_log = self.log_clock(now, medians);
        Some(of_log.micros_ahead_of(medians.nearest_to(of_log)))
    }

    /// Records the clocks in a message. `term` and `leader` are those of the receiver.
    pub(crate) fn observe_message(
        &mut self,
        now: MonotonicTime,
        message: &ReplicaMessage,
        term: Term,
        leader: Option<MemberId>,
    ) {
        let Some(heard) = message.attachment.as_ref().filter(|_| message.term >= term) else {
            return;
        };
        let theirs = self.read(now, heard.own);
        if message.term == term && leader.is_none_or(|leader| leader == message.to) {
            self.enter_term(term);
            self.in_term.others.insert(message.from, theirs);
        }
        if matches!(message.body, ReplicaMessageBody::AppendEntries(_)) {
            self.errors.copy_from_leader(heard.jumps.as_ref());
        }
        let Some(trusted) = heard.trusted else { return };
        match message.body {
            ReplicaMessageBody::AppendEntries(_) => self.trusted = Some(self.read(now, trusted)),
            // A voter's copy of the trusted clock is behind by the delay of its messages, so the copy that is furthest ahead is the best.
            ReplicaMessageBody::Vote { .. } => {
                let trusted = self.read(now, trusted);
                self.trusted = self.trusted.max(Some(trusted));
            }
            _ => {}
        }
    }

    /// The time for the next submission of `leader`, which is this member.
    pub(crate) fn next_time(
        &mut self,
        now: MonotonicTime,
        leader: MemberId,
        term: Term,
        log: &ReplicaLog,
    ) -> UnixMicros {
        let last = log.replicated_state().time;
        self.observe_log(now, last);
        self.estimate(now, leader, term, log);
        let Some(medians) = self.in_term.medians else {
            return last;
        };
        plant!(TimeGoesBack, return medians.lower.at(now));
        plant!(JumpFollowed, return medians.lower.at(now).max(last));
        plant!(OwnClockTrusted, return medians.lower.at(now).max(last));
        self.log_clock(now, medians).at(now)
    }

    /// Computes the medians if that is due. `leader` is this member.
    pub(crate) fn estimate(&mut self, now: MonotonicTime, leader: MemberId, term: Term, log: &ReplicaLog) {
        self.enter_term(term);
        if now < self.in_term.due {
            return;
        }
        // New voters may not have been heard yet.
        if let Some(medians) = self.medians(leader, log).or(self.in_term.medians) {
            self.in_term.medians = Some(medians);
            self.in_term.due = now + ESTIMATE_INTERVAL;
            self.follow(now, medians);
        }
    }

    /// The medians of the voters' clocks; `None` until a quorum was heard.
    fn medians(&self, leader: MemberId, log: &ReplicaLog) -> Option<QuorumClockMedians> {
        let own = self.own;
        let clock_of = |id| {
            plant!(OwnClockTrusted, return own);
            if id == leader {
                own
            } else {
                self.in_term.others.get(&id).copied()
            }
        };
        if !log.configuration().is_quorum(|id| clock_of(id).is_some()) {
            return None;
        }
        let mut heard: Vec<WallClockOffset> = log
            .configuration()
            .voters()
            .filter_map(|voter| clock_of(voter.id))
            .collect();
        heard.sort_unstable();
        let without_delay = |median: WallClockOffset| {
            own.filter(|own| (0..DELAY_MAX_MICROS).contains(&(own.0 - median.0)))
                .unwrap_or(median)
        };
        Some(QuorumClockMedians {
            lower: without_delay(*heard.get(heard.len().checked_sub(1)? / 2)?),
            upper: without_delay(*heard.get(heard.len() / 2)?),
        })
    }
}
