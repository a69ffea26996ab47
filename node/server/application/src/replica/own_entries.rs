//! The entries that a leader appends on behalf of its replicator. Followers need no rule for them: those with operations are ordinary
//! submissions.

use std::sync::Arc;

use raftlog_model::attributes::SubmitterIdentity;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_model::outputs;
use raftlog_model::parked::ParkedOperationSet;
use raftlog_model::rejection::AppendRejection;
use raftlog_model::schedule::ScheduleFiring;
use raftlog_model::submission::{Submission, SubmissionOperations};
use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::RaftReplica;
use crate::entry::Payload;

/// An entry for [`RaftReplica::append_own`], with its precondition.
#[derive(Debug, Clone, Copy)]
pub enum OwnEntry<'a> {
    /// The leader's replicator has executed through this committed operation. It needs no entry if the log says that already.
    Mark {
        /// The last executed operation.
        through: OperationIndex,
        /// The operations that it has parked, dropped or skipped by then, if these may differ from the replicated set.
        parked: Option<&'a ParkedOperationSet>,
    },
    /// Changes that the table of consumers accepts.
    Checkpoint {
        /// The changes.
        changes: &'a Arc<ReplicatedKvTableDelta>,
        /// A cutoff waits for it, so it is appended also if disks are full. The caller limits the use of the reserves.
        may_use_reserve: bool,
    },
    /// An operation of [`expire_operation`](raftlog_model::expiry::expire_operation). Expiry frees space, so it may use the reserves too.
    Cutoffs(&'a SubmissionOperations),
    /// A schedule that is due.
    Firing {
        /// Its submission.
        firing: &'a ScheduleFiring,
        /// Up to this committed index, the setting is the latest operation of its schedule, and not erased.
        read_through: OperationIndex,
    },
    /// The operation of a cursor of schedules.
    ScheduleCursor(&'a SubmissionOperations),
    /// The next outputs of the state machine.
    Outputs {
        /// The number of outputs that the log has so far. It is no operation index.
        after: u64,
        /// The outputs.
        operations: &'a SubmissionOperations,
    },
    /// A tick that [is due](RaftReplica::next_tick).
    Tick,
}

impl RaftReplica {
    /// Appends an entry if this leader need not wait, and its precondition holds.
    pub fn append_own(&mut self, now: MonotonicTime, entry: OwnEntry<'_>) -> Result<(), AppendRejection> {
        self.raft.expire(now);
        if self.is_blocked(now, entry) {
            return Err(AppendRejection::Blocked);
        }
        let member = SubmitterIdentity::member;
        match entry {
            OwnEntry::Mark { through, parked } => {
                if let Some(payload) = self.mark(through, parked)? {
                    self.raft.append(payload);
                }
            }
            OwnEntry::Checkpoint { changes, .. } => {
                assert!(
                    self.state().accepts(changes),
                    "followers would refuse the checkpoint"
                );
                self.raft.append(Payload::ConsumerCheckpoint(Arc::clone(changes)));
            }
            OwnEntry::Cutoffs(operation) => {
                let at = self.append_submission(now, operation, member());
                self.raft.application_mut().0.last_expiry = at;
            }
            OwnEntry::Firing { firing, read_through } => {
                self.check_firing(now, firing, read_through)?;
                self.append_submission(now, &firing.operations, firing.submitter.clone());
            }
            OwnEntry::ScheduleCursor(operation) => _ = self.append_submission(now, operation, member()),
            OwnEntry::Outputs { after, operations } => {
                if self.appends_outputs_after() != Some(after) {
                    return Err(AppendRejection::Outdated);
                }
                let operations = outputs::storable_at(operations, after, self.feature_level());
                self.append_submission(now, &operations, SubmitterIdentity::state_machine());
            }
            OwnEntry::Tick => {
                let operation = self.ticks.take_tick(now);
                self.append_submission(now, &operation, member());
            }
        }
        Ok(())
    }

    /// Own entries get no more space than operations of clients, or they could fill a log without bound. The exceptions free space.
    pub(super) fn is_blocked(&self, now: MonotonicTime, entry: OwnEntry<'_>) -> bool {
        let serves = self.assigns_log_time() && self.pause_reason().is_none();
        let has_space = || self.check_space(now).is_ok();
        let is_checkpoints_turn = || serves && self.checkpoints_in().is_some() && self.memory_left() > 0;
        !match entry {
            // Only one mark is uncommitted at a time.
            OwnEntry::Mark { .. } => self.executes_in().is_some() && !self.is_marking_execution(),
            OwnEntry::Checkpoint { may_use_reserve, .. } => {
                is_checkpoints_turn() && (may_use_reserve || has_space())
            }
            OwnEntry::Cutoffs(_) => is_checkpoints_turn(),
            OwnEntry::Firing { .. }
            | OwnEntry::ScheduleCursor(_)
            | OwnEntry::Outputs { .. }
            | OwnEntry::Tick => serves && has_space(),
        }
    }

    fn append_submission(
        &mut self,
        now: MonotonicTime,
        operations: &SubmissionOperations,
        submitter: SubmitterIdentity,
    ) -> LogIndex {
        self.evict_subjects();
        let operations = operations.storable_at(self.feature_level());
        let submission = Submission::new(operations, submitter, self.next_time(now));
        let at = self.raft.append(Payload::Submission(submission));
        self.record_subjects(at);
        at
    }

    /// The term in which this leader may append a checkpoint or cutoffs now. The table at the end of its log is then the committed table,
    /// and changes only by [`OwnEntry::Checkpoint`] for the rest of the term.
    pub fn checkpoints_in(&self) -> Option<Term> {
        let term = self.executes_in()?;
        let has_uncommitted_cutoffs = self.application().last_expiry > self.commit();
        let is_settled = !self.log().state().has_uncommitted_checkpoint() && !has_uncommitted_cutoffs;
        plant!(EpochBeginsEarly, let is_settled = true);
        is_settled.then_some(term)
    }

    /// The number of outputs in the log, uncommitted ones included, if this member leads.
    pub fn appends_outputs_after(&self) -> Option<u64> {
        let appended = self.state().outputs;
        plant!(OutputsCountedAtCommit, let appended = self.log().state().committed_outputs());
        self.is_leader().then_some(appended)
    }
}
