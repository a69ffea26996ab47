//! Ticks. A state machine learns the time only from operations, so the leader appends one when a deadline of its own state machine is due
//! and no other operation has come.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, TICK_SUBJECT};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::SubmissionOperations;
use raftlog_planted::plant;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use super::own_entries::OwnEntry;

/// Minimum time between two ticks of a member.
const TICK_INTERVAL: Duration = Duration::from_millis(10);
/// A deadline that is further away is looked at again after this long, as the clocks may have been set.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct StateMachineTimerState {
    /// No tick is appended before this time.
    not_before: MonotonicTime,
    /// Ticks that this member has appended since its start.
    appended: u64,
}

impl StateMachineTimerState {
    /// Counts a tick as appended, and returns its operation.
    pub(super) fn take_tick(&mut self, now: MonotonicTime) -> SubmissionOperations {
        self.appended += 1;
        self.not_before = now + TICK_INTERVAL;
        plant!(TicksUnlimited, self.not_before = now);
        let envelope = EncodedSubjectAndHeaders::new(TICK_SUBJECT, []).expect("the subject is valid");
        SubmissionOperations::new(&[(envelope, Bytes::from_static(b"tick"))]).expect("the operation is valid")
    }
}

impl RaftReplica {
    /// When a tick is due for `wake_at`, the earliest deadline of the state machine after the operation `applied`. If that is after `now`,
    /// ask again then, or when anything has changed.
    ///
    /// A tick gives the log a time at or after the deadline. So the next tick needs a later deadline, or a state machine that has applied
    /// the whole log, and one that is stuck or behind causes no further ticks.
    pub fn next_tick(
        &mut self,
        now: MonotonicTime,
        wake_at: UnixMicros,
        applied: OperationIndex,
    ) -> MonotonicTime {
        self.raft.expire(now);
        let state = self.state();
        // The log has reached the deadline, and the state machine will learn that from an operation that it has yet to apply.
        let is_on_its_way = state.time >= wake_at && applied < state.operation_index;
        plant!(TickWhileBehind, let is_on_its_way = false);
        plant!(OverdueDeadlineIgnored, let is_on_its_way = state.time >= wake_at);
        if is_on_its_way || self.is_blocked(now, OwnEntry::Tick) {
            return MonotonicTime::NEVER;
        }
        (now + (wake_at - self.next_time(now)).min(WAIT_MAX)).max(self.ticks.not_before)
    }

    /// The number of ticks that this member has appended since its start.
    pub fn ticks_appended(&self) -> u64 {
        self.ticks.appended
    }
}
