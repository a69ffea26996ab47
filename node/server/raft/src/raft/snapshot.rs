//! Installation of a leader's snapshot (Raft 7; thesis 5). A follower that lacks entries which the leader has compacted
//! continues from a snapshot. The runtime transfers the data, apart from the heartbeats; this module decides which follower
//! needs a snapshot and how that changes its log.

use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_time::MonotonicTime;
use thiserror::Error;

use super::{Raft, RoleState, TERM_MAX};
use crate::application::RaftApplication;
use crate::durability::PersistTicket;
use crate::log::{LastCompactedEntryInfo, RaftLogState};
use crate::message::LogPosition;

/// How a snapshot contradicts this member's log: one of the two is corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SnapshotConflict {
    /// The snapshot's term, and the lower term of this member.
    #[error("it ends with an entry of term {0}, and this member is in term {1}")]
    LaterTerm(Term, Term),
    /// The snapshot's last entry, and its term in the log.
    #[error("it ends with entry {index} of term {term}, which has term {1} in this member's log", index = .0.index, term = .0.term)]
    TermMismatch(LogPosition, Term),
    /// The snapshot's operations, its last entry, and the operations of the log up to there.
    #[error(
        "it has {0} operations up to entry {1}, which differ from the {2} operations in this member's log"
    )]
    OperationsMismatch(OperationIndex, LogIndex, OperationIndex),
}

type ReplicatedStateOf<A> = <<A as RaftApplication>::State as RaftLogState>::Replicated;

/// The effect of a snapshot on the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotInstallOutcome {
    /// None: everything in the snapshot was already committed here, or this member leads.
    Unchanged,
    /// The log already contained the snapshot's last entry; the commit index has advanced to it.
    CommitAdvanced,
    /// The log was replaced by an empty log that begins after the snapshot.
    LogReplaced,
}

impl<A: RaftApplication> Raft<A> {
    /// Updates the term from a source other than a [`crate::message::RaftMessage`], such as a snapshot stream.
    pub fn observe_peer_term(&mut self, now: MonotonicTime, term: Term) {
        self.expire(now);
        if term <= TERM_MAX {
            self.observe_term(now, term);
        }
    }

    /// Requests a snapshot from the leader that ends after the entry at `after`, because the log is nearly full and the local replicator
    /// does not execute. `None` withdraws the request. [`NO_SNAPSHOT_HELPS`](crate::message::NO_SNAPSHOT_HELPS) only reports that the log
    /// is nearly full.
    pub fn request_snapshot(&mut self, after: Option<LogIndex>) {
        self.health.wants_snapshot_after = after;
    }

    /// Whether it has requested a snapshot.
    pub fn wants_snapshot(&self) -> bool {
        self.health.wants_snapshot_after.is_some()
    }

    /// Whether to accept a leader's snapshot that ends at `index`: it contains entries that are not known to be
    /// committed here, or it frees space.
    pub fn accepts_snapshot(&self, index: LogIndex) -> bool {
        let frees_space = self
            .health
            .wants_snapshot_after
            .is_some_and(|after| after < index);
        !self.is_leader() && (index > self.log.committed() || frees_space)
    }

    /// Truncates entries that contradict a received snapshot before it is saved. The snapshot may be saved once the
    /// returned ticket is on disk: otherwise a restart could find the snapshot together with entries that contradict
    /// it. `None` if the snapshot is not needed.
    ///
    /// Other entries stay: a leader may have counted them, and the snapshot is not on disk yet.
    pub fn prepare_snapshot(&mut self, now: MonotonicTime, position: LogPosition) -> Option<PersistTicket> {
        self.expire(now);
        if !self.accepts_snapshot(position.index) {
            return None;
        }
        let held = self.log.term_at(position.index);
        if held.is_some_and(|term| term != position.term) {
            // A candidate asked for votes with its whole log.
            self.end_candidacy();
            self.truncate(position.index);
        }
        Some(if self.unwritten.is_empty() {
            self.durability.last_issued()
        } else {
            self.durability.next()
        })
    }

    /// Whether all writes through that ticket are on disk.
    pub fn is_persisted(&self, ticket: PersistTicket) -> bool {
        self.durability.is_done(ticket)
    }

    /// Continues from a leader's snapshot that is on disk and ends at `position`, with `replicated_state` there. Hashes of entries
    /// that are no longer in memory are not compared.
    pub fn snapshot_installed(
        &mut self,
        now: MonotonicTime,
        position: LogPosition,
        replicated_state: ReplicatedStateOf<A>,
    ) -> Result<SnapshotInstallOutcome, SnapshotConflict> {
        self.expire(now);
        let LogPosition { index, term } = position;
        let held = self.log.term_at(index);
        if let Some(held) = held {
            self.check_snapshot(&A::State::base(&replicated_state, position), held)?;
        }
        if self.is_leader() {
            return Ok(SnapshotInstallOutcome::Unchanged);
        }
        let installed = if index <= self.log.committed() {
            SnapshotInstallOutcome::Unchanged
        } else if held.is_some() {
            self.commit_to(index);
            SnapshotInstallOutcome::CommitAdvanced
        } else if term > self.term {
            return Err(SnapshotConflict::LaterTerm(term, self.term));
        } else {
            self.replace_log(position, replicated_state);
            SnapshotInstallOutcome::LogReplaced
        };
        self.acknowledge_snapshot();
        Ok(installed)
    }

    fn check_snapshot(&self, end: &LastCompactedEntryInfo, held: Term) -> Result<(), SnapshotConflict> {
        let LogPosition { index, term } = end.position;
        if held != term {
            return Err(SnapshotConflict::TermMismatch(end.position, held));
        }
        let operation = self.log.operation_index_at(index);
        let hash = self.log.running_hash_at(index);
        if operation != end.operation_index || hash.is_some_and(|hash| hash != end.running_hash) {
            return Err(SnapshotConflict::OperationsMismatch(
                end.operation_index,
                index,
                operation,
            ));
        }
        Ok(())
    }

    fn replace_log(&mut self, position: LogPosition, replicated_state: ReplicatedStateOf<A>) {
        self.end_candidacy();
        self.log.replace(position, replicated_state);
        self.history.start = *self.log.base();
        self.unwritten.truncate_from = None;
        self.unwritten.entries.clear();
        self.durability.cover_by_snapshot(position.index);
        self.integrity.rejection = None;
        self.integrity.check = None;
        // The hard state has to be written again, after the new beginning of the log.
        self.unwritten.hard_state_changed = true;
    }

    /// Ends a candidacy, which applied to the previous log.
    fn end_candidacy(&mut self) {
        if !matches!(self.role, RoleState::Follower(_)) {
            self.become_follower(self.leader);
        }
    }
}
