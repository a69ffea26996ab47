//! Appends the firings and cursors that the leader's replicator proposes. The replicator has checked the log up to an index, and the
//! [table of subjects](crate::subjects) covers the rest. So a firing needs no lookup, and firings stay in their order.

use raftlog_model::attributes::{ERASE_SUBJECT, SubmitterIdentity};
use raftlog_model::ids::OperationIndex;
use raftlog_model::schedule::{ScheduleFiring, ScheduleFiringOutcome};
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::entry::Payload;

impl RaftReplica {
    /// Appends a firing if it is due, and if neither its schedule nor `$erase` has an operation after `read_through`. Up to that committed
    /// index, the setting has to be the latest operation of its schedule, and not erased.
    pub fn append_firing(
        &mut self,
        now: MonotonicTime,
        firing: &ScheduleFiring,
        read_through: OperationIndex,
    ) -> ScheduleFiringOutcome {
        if !self.is_ready_for_schedules(now) {
            return ScheduleFiringOutcome::Blocked;
        }
        let time = self.next_time(now);
        let (marker, _) = firing
            .operations
            .iter()
            .next()
            .expect("a submission has an operation");
        let table = self.prepare_subject_table();
        let is_superseded = table.last(marker.subject()) > Some(read_through);
        plant!(FiredAfterCancellation, let is_superseded = false);
        if is_superseded {
            return ScheduleFiringOutcome::Superseded;
        }
        let may_be_erased = table.last(ERASE_SUBJECT) > Some(read_through);
        plant!(FiredAfterErasure, let may_be_erased = false);
        let may_be_superseded = read_through < table.floor();
        plant!(FiredBelowTableFloor, let may_be_superseded = false);
        if may_be_erased || may_be_superseded {
            return ScheduleFiringOutcome::Outdated;
        }
        let is_early = time < firing.due_time;
        plant!(FiredEarly, let is_early = false);
        if is_early {
            return ScheduleFiringOutcome::Early;
        }
        let operations = firing.operations.storable_at(self.feature_level());
        let submission = Submission::new(operations, firing.submitter.clone(), time);
        let at = self.raft.append(Payload::Submission(submission));
        self.record_subjects(at);
        ScheduleFiringOutcome::Appended
    }

    /// Appends the operation of a cursor, unless this member has to wait. Returns whether it did.
    pub fn append_schedule_cursor(&mut self, now: MonotonicTime, operation: SubmissionOperations) -> bool {
        if !self.is_ready_for_schedules(now) {
            return false;
        }
        let submission = Submission::new(operation, SubmitterIdentity::member(), self.next_time(now));
        let at = self.raft.append(Payload::Submission(submission));
        self.record_subjects(at);
        true
    }

    fn is_ready_for_schedules(&mut self, now: MonotonicTime) -> bool {
        self.raft.expire(now);
        self.assigns_log_time() && self.pause_reason().is_none() && self.check_space(now).is_ok()
    }
}
