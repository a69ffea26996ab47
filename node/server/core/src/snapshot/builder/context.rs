//! The state of the log and of the replicator, from which the builder decides when a snapshot is due and where it ends.

use raftlog_application::RaftReplica;
use raftlog_application::consensus::ReplicaLog;
use raftlog_model::ids::{LogIndex, OperationIndex, Term};

use crate::api::OperationPosition;
use crate::log_size::LogSizeEstimator;

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct SnapshotBuilderContext<'a> {
    pub(crate) log: &'a ReplicaLog,
    pub(crate) log_size: &'a LogSizeEstimator,
    /// The last entry that is both committed and on this node's disk.
    pub(crate) committed: LogIndex,
    /// The last end of a submission that the replicator has durably executed; `None` while it is not fed.
    pub(crate) executed: Option<OperationIndex>,
    /// Take only snapshots that were requested, not those that are due by the interval.
    pub(crate) only_requested: bool,
    /// A log is short of space, or a member waits for a snapshot: the size of the newest snapshot does not delay the next.
    pub(crate) is_needed: bool,
    /// The newest snapshot was taken before a state machine was added, and has none of its state. So the next snapshot is due at once.
    pub(crate) lacks_state: bool,
    /// Expiry waits for a newer snapshot of the state machine, so that is due at once.
    pub(crate) is_for_expiry: bool,
    /// The replicator keeps all operations, so the log is a second, uncompressed copy of them.
    pub(crate) moves_history: bool,
    /// An erasure waits for a snapshot that covers this entry.
    pub(crate) entry_to_erase: Option<LogIndex>,
}

/// The last end of a submission at or before `executed`. An executor may stay inside a submission for any time, and no snapshot ends there.
pub(crate) fn last_submission_boundary(log: &ReplicaLog, executed: OperationIndex) -> OperationIndex {
    match log.log_index_of(executed) {
        Some(at) if log.operation_index_at(at) != executed => log.operation_index_at(at - 1),
        _ => executed,
    }
}

impl<'a> SnapshotBuilderContext<'a> {
    /// The context of a member whose replicator has durably executed that far. Nothing hastens or delays the next snapshot.
    pub(crate) fn of(
        raft: &'a RaftReplica,
        log_size: &'a LogSizeEstimator,
        executed: Option<OperationIndex>,
    ) -> Self {
        Self {
            log: raft.log(),
            log_size,
            committed: raft.commit().min(raft.persisted_index()),
            executed: executed.map(|executed| last_submission_boundary(raft.log(), executed)),
            only_requested: false,
            is_needed: false,
            lacks_state: false,
            is_for_expiry: false,
            moves_history: false,
            entry_to_erase: None,
        }
    }

    pub(super) fn has_committed(&self, operation: OperationIndex) -> bool {
        operation <= self.log.operation_index_at(self.committed)
    }

    /// The last committed entry that a snapshot at this operation covers: the entry before the next operation. The log holds the
    /// operation, or begins after it.
    pub(super) fn last_covered(&self, operation: OperationIndex) -> LogIndex {
        let next = self.log.log_index_of(operation + 1);
        next.map_or(self.committed, |next| (next - 1).min(self.committed))
    }

    /// The entry that a snapshot at this operation has to cover, in order to have the latest checkpoint of consumers that it can have.
    pub(crate) fn last_checkpoint_with(&self, operation: OperationIndex) -> LogIndex {
        if operation < self.log.base().operation_index {
            return LogIndex(0);
        }
        self.last_covered(operation)
            .min(self.log_size.last_checkpoint().index)
    }

    /// The term that the log has for the operation at that position. Where the log begins after the operation, the running hashes are
    /// compared instead, as they include the term.
    pub(super) fn term_of(&self, position: OperationPosition) -> Option<Term> {
        let base = self.log.base();
        match self.log.log_index_of(position.index) {
            Some(at) => self.log.term_at(at),
            None => (position.index == base.operation_index && position.running_hash == base.running_hash)
                .then_some(position.term),
        }
    }
}
