//! The election timer, and the promise that goes with it: a member that has heard a leader neither votes nor campaigns for a while.

use std::time::Duration;

use raftlog_planted::plant;
use raftlog_time::MonotonicTime;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::config::{ELECTION_TIMEOUT_MAX, RaftConfig};
use crate::durability::PersistTicket;

/// The pre-vote of an outdated candidate divides the time that is left by this. Under load, only about half of the members have the last
/// entries and can win, so each of them has to time out twice as fast.
const TIME_LEFT_DIVISOR: u32 = 2;

#[derive(Debug)]
pub(super) struct ElectionTimer {
    random: ChaCha8Rng,
    pub(super) deadline: MonotonicTime,
    /// An outdated candidate has shortened the timeout. Doing that repeatedly would split votes.
    is_halved: bool,
    /// When this member last heard a leader. After a restart this is the start time, as it may have heard a leader
    /// just before; a member that has never been in any term has heard none.
    pub(super) leader_heard_at: Option<MonotonicTime>,
    /// The largest minimum election timeout that a leader has stated.
    pub(super) leader_timeout_min: Duration,
    /// The write that persists `leader_timeout_min`.
    pub(super) leader_timeout_write: PersistTicket,
}

impl ElectionTimer {
    /// A timer that has yet to be [reset](Self::reset).
    pub(super) fn new(
        random: ChaCha8Rng,
        leader_heard_at: Option<MonotonicTime>,
        leader_timeout_min: Duration,
    ) -> Self {
        Self {
            random,
            deadline: MonotonicTime::NEVER,
            is_halved: false,
            leader_heard_at,
            leader_timeout_min: leader_timeout_min.min(ELECTION_TIMEOUT_MAX),
            leader_timeout_write: 0,
        }
    }

    pub(super) fn reset(&mut self, now: MonotonicTime, config: &RaftConfig) {
        let low = config.election_timeout_min;
        let high = config.election_timeout_max;
        let spread = u64::try_from(high.saturating_sub(low).as_micros()).unwrap_or(u64::MAX - 1);
        self.is_halved = false;
        // A candidate votes for itself, so it must wait as long as any voter.
        self.deadline =
            now + self.vote_timeout(config) + Duration::from_micros(self.random.random_range(0..=spread));
    }

    /// Halves the time that is left, once after each reset.
    pub(super) fn halve(&mut self, now: MonotonicTime) {
        if now < self.deadline && !self.is_halved {
            self.is_halved = true;
            self.deadline = now + (self.deadline - now) / TIME_LEFT_DIVISOR;
        }
    }

    /// Whether this member has recently heard a leader, possibly before a restart.
    pub(super) fn ignores_candidates(&self, now: MonotonicTime, config: &RaftConfig) -> bool {
        self.leader_heard_at
            .is_some_and(|at| now < at + self.vote_timeout(config))
    }

    /// How long this member ignores other candidates after hearing a leader: the minimum election timeout, its own or
    /// the longest that a leader has stated. Leases rely on it.
    fn vote_timeout(&self, config: &RaftConfig) -> Duration {
        plant!(ShorterMinimum, return config.election_timeout_min);
        config.election_timeout_min.max(self.leader_timeout_min)
    }
}
