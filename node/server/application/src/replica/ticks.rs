//! Ticks. A state machine learns the time only from operations, so the leader appends one when a deadline of its own state machine is due
//! and no other operation has come. Followers need no rule: a tick is an ordinary submission.

use std::time::Duration;

use bytes::Bytes;
use raftlog_model::attributes::{EncodedSubjectAndHeaders, SubmitterIdentity, TICK_SUBJECT};
use raftlog_model::ids::OperationIndex;
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_planted::plant;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use crate::entry::Payload;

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

/// The result of [`RaftReplica::wake_state_machine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateMachineWakeOutcome {
    /// A tick was appended.
    Appended,
    /// Call again at this time, or when anything has changed.
    Later(MonotonicTime),
}

impl RaftReplica {
    /// Appends a tick if this member leads and `wake_at` is due: the earliest deadline of its state machine after the operation `applied`.
    ///
    /// A tick gives the log a time at or after the deadline. So the next tick needs a later deadline, or a state machine that has applied
    /// the whole log, and one that is stuck or behind causes no further ticks.
    pub fn wake_state_machine(
        &mut self,
        now: MonotonicTime,
        wake_at: UnixMicros,
        applied: OperationIndex,
    ) -> StateMachineWakeOutcome {
        self.raft.expire(now);
        let state = self.state();
        // The log has reached the deadline, and the state machine will learn that from an operation that it has yet to apply.
        let is_on_its_way = state.time >= wake_at && applied < state.operation_index;
        plant!(TickWhileBehind, let is_on_its_way = false);
        plant!(OverdueDeadlineIgnored, let is_on_its_way = state.time >= wake_at);
        // Ticks get no more space than operations of clients, or they could fill a log without bound.
        let may_append =
            self.assigns_log_time() && self.pause_reason().is_none() && self.check_space(now).is_ok();
        if is_on_its_way || !may_append {
            return StateMachineWakeOutcome::Later(MonotonicTime::NEVER);
        }
        let time = self.next_time(now);
        let due = (now + (wake_at - time).min(WAIT_MAX)).max(self.ticks.not_before);
        if now < due {
            return StateMachineWakeOutcome::Later(due);
        }
        let at = self.raft.append(Payload::Submission(tick(time)));
        self.record_subjects(at);
        self.ticks.appended += 1;
        plant!(TicksUnlimited, return StateMachineWakeOutcome::Appended);
        self.ticks.not_before = now + TICK_INTERVAL;
        StateMachineWakeOutcome::Appended
    }

    /// The number of ticks that this member has appended since its start.
    pub fn ticks_appended(&self) -> u64 {
        self.ticks.appended
    }
}

fn tick(time: UnixMicros) -> Submission {
    let envelope = EncodedSubjectAndHeaders::new(TICK_SUBJECT, []).expect("the subject is valid");
    let operations = SubmissionOperations::new(&[(envelope, Bytes::from_static(b"tick"))])
        .expect("the operation is valid");
    Submission::new(operations, SubmitterIdentity::member(), time)
}
