//! Installation of a leader's snapshot (Raft 7; thesis 5). A follower that lacks entries which the leader has compacted
//! continues from a snapshot. The runtime transfers the data, apart from the heartbeats; this module decides which follower
//! needs a snapshot and how that changes its log.

use super::{Raft, Role, TERM_MAX};
use crate::durability::Ticket;
use crate::ids::{LogIndex, Term};
use crate::log::Log;
use crate::message::LogPosition;
use crate::planted::Bug;
use crate::replicated_state::ReplicatedState;
use raftlog_time::Time;

/// The effect of a snapshot on the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installed {
    /// None: everything in the snapshot was already committed here, or this member leads.
    Unchanged,
    /// The log already contained the snapshot's last entry; the commit index has advanced to it.
    CommitAdvanced,
    /// The log was replaced by an empty log that begins after the snapshot.
    LogReplaced,
}

impl Raft {
    /// Updates the term from a source other than a [`crate::message::Message`], such as a snapshot stream.
    pub fn observe_peer_term(&mut self, now: Time, term: Term) {
        self.expire(now);
        if term <= TERM_MAX {
            self.observe_term(now, term);
        }
    }

    /// Requests a snapshot from the leader that ends after the entry at `after`, because the log is nearly full and
    /// the own replicator does not execute. `None` withdraws the request.
    pub fn request_snapshot(&mut self, after: Option<LogIndex>) {
        self.wants_snapshot = after;
    }

    /// Whether to accept a leader's snapshot that ends at `index`: it contains entries that are not known to be
    /// committed here, or it makes room.
    pub fn accepts_snapshot(&self, index: LogIndex) -> bool {
        let makes_room = self.wants_snapshot.is_some_and(|after| after < index);
        !self.is_leader() && (index > self.commit || makes_room)
    }

    /// Truncates entries that contradict a received snapshot before it is saved. The snapshot may be saved once the
    /// returned ticket is on disk: otherwise a restart could find the snapshot together with entries that contradict
    /// it. `None` if the snapshot is not needed.
    ///
    /// Other entries stay: a leader may have counted them, and the snapshot is not on disk yet.
    pub fn prepare_snapshot(&mut self, now: Time, position: LogPosition) -> Option<Ticket> {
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
        let unwritten = self.truncate_from.is_some() || !self.entries.is_empty() || self.hard_state_changed;
        Some(if unwritten {
            self.durability.next()
        } else {
            self.durability.last_issued()
        })
    }

    /// Whether all writes through that ticket are on disk.
    pub fn is_persisted(&self, ticket: Ticket) -> bool {
        self.durability.is_done(ticket)
    }

    /// Continues from a leader's snapshot that is on disk and ends at `position`, with `replicated_state` there. The
    /// error states how the snapshot contradicts this member's log: one of the two is corrupt. Hashes of entries that
    /// are no longer in memory are not compared.
    pub fn snapshot_installed(
        &mut self,
        now: Time,
        position: LogPosition,
        replicated_state: ReplicatedState,
    ) -> Result<Installed, String> {
        self.expire(now);
        let LogPosition { index, term } = position;
        let held = self.log.term_at(index);
        if let Some(held) = held {
            self.check_snapshot(position, held, &replicated_state)?;
        }
        if self.is_leader() {
            return Ok(Installed::Unchanged);
        }
        let installed = if index <= self.commit {
            Installed::Unchanged
        } else if held.is_some() {
            self.commit_to(index);
            Installed::CommitAdvanced
        } else if term > self.term {
            return Err(format!(
                "it ends with an entry of term {term}, and this member is in term {}",
                self.term
            ));
        } else {
            self.replace_log(position, replicated_state);
            Installed::LogReplaced
        };
        self.acknowledge_snapshot();
        Ok(installed)
    }

    fn check_snapshot(
        &self,
        position: LogPosition,
        held: Term,
        replicated_state: &ReplicatedState,
    ) -> Result<(), String> {
        let LogPosition { index, term } = position;
        if held != term {
            return Err(format!(
                "it ends with entry {index} of term {term}, which has term {held} in this member's log"
            ));
        }
        let operation = self.log.operation_index_at(index);
        let hash = self.log.running_hash_at(index);
        if operation != replicated_state.operation_index
            || hash.is_some_and(|hash| hash != replicated_state.running_hash)
        {
            return Err(format!(
                "it has {} operations up to entry {index}, which differ from the {operation} operations in this member's log",
                replicated_state.operation_index
            ));
        }
        Ok(())
    }

    fn replace_log(&mut self, position: LogPosition, mut replicated_state: ReplicatedState) {
        self.end_candidacy();
        if self.has(Bug::SessionsNotTakenOver) {
            replicated_state
                .sessions
                .clone_from(&self.log.replicated_state().sessions);
        }
        let mut log = Log::after_snapshot(position, replicated_state, self.config.recent_bytes_max);
        log.plant(self.config.planted);
        log.continue_counts(&self.log);
        self.log = log;
        self.history.start = *self.log.base();
        self.truncate_from = None;
        self.entries.clear();
        self.durability.cover_by_snapshot(position.index);
        self.commit = position.index;
        self.rejection = None;
        self.divergence_check = None;
        // The hard state has to be written again, after the new beginning of the log.
        self.hard_state_changed = true;
    }

    /// Ends a candidacy, which applied to the previous log.
    fn end_candidacy(&mut self) {
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.leader);
        }
    }
}
