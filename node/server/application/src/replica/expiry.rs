//! Appends the `$expire` operations that the leader's replicator proposes. Followers need no rule: each is an ordinary submission.

use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use crate::entry::Payload;

impl RaftReplica {
    /// Appends an operation of [`expire_operation`](raftlog_model::expiry::expire_operation), unless this leader has to wait. Returns whether it did. Expiry frees space, so a full
    /// disk is no reason to wait. The caller limits the use of the reserves.
    pub fn append_expiry(&mut self, now: MonotonicTime, operation: &SubmissionOperations) -> bool {
        if !self.is_ready_for_checkpoint(now) {
            return false;
        }
        let submission = Submission::new(
            operation.clone(),
            SubmitterIdentity::member(),
            self.next_time(now),
        );
        let at = self.raft.append(Payload::Submission(submission));
        self.record_subjects(at);
        self.raft.application_mut().0.last_expiry = at;
        true
    }

    /// Whether this leader has appended an `$expire` operation that is not committed yet.
    pub fn has_uncommitted_expiry(&self) -> bool {
        self.application().last_expiry > self.commit()
    }

    /// The log time as far as this member knows it. Unless it leads, that is behind by the delay of messages.
    pub fn known_log_time(&mut self, now: MonotonicTime) -> UnixMicros {
        if self.assigns_log_time() {
            return self.next_time(now);
        }
        let trusted = self
            .application()
            .clocks
            .report(now)
            .and_then(|clocks| clocks.trusted);
        self.state().time.max(trusted.unwrap_or_default())
    }
}
