//! Finds the schedules that are due, for the leader's node to append. This is a core of its own, which shares only the epochs with consumers.
//!
//! The **walk** goes through the keys of settings in **rounds**. A round takes the log time and the end of the log from the node's last
//! answer. It waits until that end is indexed, visits the next due keys, reads the settings that are still pending, and proposes a batch.
//!
//! Invariants:
//!
//! - No pending schedule has a key before the position of the walk, unless it is held for a wrong clock.
//! - One query or proposal is open at a time. So between rounds, no schedule is in memory.

mod cursor;
mod held;
mod pacing;
mod query;
mod walk;

use std::time::Duration;

use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::proposal::ProposalAnswer;
use raftlog_replicate_log::schedule_batch::BATCH_FIRINGS_MAX;
use raftlog_time::MonotonicTime;

pub use query::{ScheduleEffect, ScheduleQuery, ScheduleQueryId, ScheduleQueryResult};
use walk::{ScheduleWalk, ScheduleWalkRequest};

/// The bounds of the walk. Only tests change them, to reach them with little data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScheduleWalkLimits {
    /// Maximum number of keys that a round visits.
    pub keys_max: usize,
    /// Maximum number of schedules in a batch.
    pub firings_max: usize,
    /// A batch ends with the setting that takes it to this weight.
    pub batch_bytes: usize,
    /// A cursor gets an operation of its own at most once for this many visited keys.
    pub cursor_keys: usize,
    /// The minimum time before each such operation.
    pub cursor_interval: Duration,
}

impl Default for ScheduleWalkLimits {
    fn default() -> Self {
        Self {
            keys_max: 16_384,
            firings_max: BATCH_FIRINGS_MAX,
            batch_bytes: 1 << 20,
            cursor_keys: 4_096,
            cursor_interval: Duration::from_mins(1),
        }
    }
}

/// The core of schedules. A driver calls [`Self::poll`] after each event, and at the [deadline](Self::deadline).
#[derive(Debug)]
pub struct ScheduleWalker {
    limits: ScheduleWalkLimits,
    has_schedules: bool,
    walk: Option<ScheduleWalk>,
    last_query: ScheduleQueryId,
}

impl ScheduleWalker {
    /// A walker without an epoch.
    pub fn new(limits: ScheduleWalkLimits) -> Self {
        Self {
            limits,
            has_schedules: false,
            walk: None,
            last_query: ScheduleQueryId::default(),
        }
    }

    /// Notes that the committed log has a setting. Until then, the walker has no effects.
    pub fn schedule_indexed(&mut self) {
        self.has_schedules = true;
    }

    /// Takes a message of the node. The driver passes [`ConsumersControl::End`] when the stream ends.
    pub fn control(&mut self, now: MonotonicTime, control: &ConsumersControl) {
        match (control, &mut self.walk) {
            (ConsumersControl::Begin(epoch), walk) => {
                *walk = Some(ScheduleWalk::begin(now, *epoch, self.limits));
            }
            (ConsumersControl::End, walk) => *walk = None,
            _ => {}
        }
    }

    /// Takes an answer of the node, and ignores it unless it is for the last [`ScheduleEffect::Propose`].
    pub fn answered(&mut self, now: MonotonicTime, answer: &ProposalAnswer) {
        if let Some(walk) = &mut self.walk {
            walk.answered(now, answer);
        }
    }

    /// Takes the result of a [`ScheduleEffect::Query`].
    pub fn query_completed(&mut self, now: MonotonicTime, id: ScheduleQueryId, result: ScheduleQueryResult) {
        if id == self.last_query
            && let Some(walk) = &mut self.walk
        {
            walk.query_completed(now, result);
        }
    }

    /// The next effect. No other follows before its result or answer, unless the epoch ends.
    pub fn poll(&mut self, now: MonotonicTime) -> Option<ScheduleEffect> {
        let walk = self.walk.as_mut().filter(|_| self.has_schedules)?;
        Some(match walk.poll(now)? {
            ScheduleWalkRequest::Batch(batch) => ScheduleEffect::Propose(walk.propose(batch)),
            ScheduleWalkRequest::Query(query) => {
                self.last_query.0 += 1;
                ScheduleEffect::Query(self.last_query, query)
            }
        })
    }

    /// When to poll again without an event.
    pub fn deadline(&self) -> MonotonicTime {
        let walk = self.walk.as_ref().filter(|_| self.has_schedules);
        walk.map_or(MonotonicTime::NEVER, ScheduleWalk::deadline)
    }
}
