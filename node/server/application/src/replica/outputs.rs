//! Appends the [outputs](raftlog_model::outputs) of the leader's state machine. Followers need no rule: outputs are an ordinary submission.

use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::entry::Payload;

impl RaftReplica {
    /// The number of outputs in the log, uncommitted ones included, if this member leads.
    pub fn appends_outputs_after(&self) -> Option<u64> {
        let appended = self.state().outputs;
        plant!(OutputsCountedAtCommit, let appended = self.log().state().committed_outputs());
        self.is_leader().then_some(appended)
    }

    /// Appends outputs if the log has exactly `after` outputs so far and this leader need not wait. `after` counts outputs, and is no
    /// operation index. Returns whether they were appended. Outputs get no more space than operations of clients.
    pub fn append_outputs(&mut self, now: MonotonicTime, after: u64, outputs: &SubmissionOperations) -> bool {
        self.raft.expire(now);
        if self.appends_outputs_after() != Some(after)
            || self.pause_reason().is_some()
            || self.check_space(now).is_err()
        {
            return false;
        }
        let submission = Submission::new(
            outputs.storable_at(self.feature_level()),
            SubmitterIdentity::state_machine(),
            self.next_time(now),
        );
        let at = self.raft.append(Payload::Submission(submission));
        self.record_subjects(at);
        true
    }
}
