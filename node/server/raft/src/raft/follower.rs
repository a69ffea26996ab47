//! The follower: log replication (Raft 5.3).

use std::sync::Arc;

use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;
use thiserror::Error;

use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::config::ELECTION_TIMEOUT_MAX;
use crate::effect::RaftNotice;
use crate::log::{RaftEntry as _, RaftLogState};
use crate::message::{
    AppendEntries, AppendEntriesResponse, LogConflict, LogPosition, NO_ROUND, RaftMessageBody,
};

/// Why an entry is invalid: no correct leader can have sent it. `M` is the [`RaftLogState::Mismatch`].
#[derive(Debug, Error)]
enum EntryRejection<M> {
    #[error("entry {index} has running hash {theirs:016x} there and {own:016x} here")]
    Hash { index: LogIndex, theirs: u64, own: u64 },
    #[error("entry {0} of term {1} after {2}")]
    Order(LogIndex, Term, LogIndex),
    #[error("it would change the committed entry {0}")]
    Committed(LogIndex),
    #[error("entry {0} goes back to term {1}")]
    Term(LogIndex, Term),
    #[error("{0}")]
    State(M),
}

type EntryCheckResult<A> =
    Result<(), EntryRejection<<<A as RaftApplication>::State as RaftLogState>::Mismatch>>;

/// The state of a follower or learner. It begins anew with each leader.
#[derive(Debug)]
pub(super) struct FollowerState {
    /// The log is known to equal the leader's up to here.
    verified: LogIndex,
    /// The latest round whose response waits for the disk: for its entries or for the timeout that it stated.
    pending_round: Option<u64>,
    /// The end of the verified log when it first included a commit index of the leader's own term. Once the log is on disk through this
    /// index, it has every entry that was committed with this member's acknowledgement, and the member is no longer suspect.
    complete_at: Option<LogIndex>,
}

impl FollowerState {
    /// Committed entries are in every later leader's log (leader completeness, Raft 5.4.3).
    pub(super) fn new(commit: LogIndex) -> Self {
        Self {
            verified: commit,
            pending_round: None,
            complete_at: None,
        }
    }
}

impl<A: RaftApplication> Raft<A> {
    pub(super) fn handle_append_entries(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        term: Term,
        request: AppendEntries<A::Entry>,
    ) {
        if term < self.term {
            // The response makes the sender step down.
            self.respond(from, NO_ROUND, None);
            return;
        }
        self.observe_term(now, term);
        if self.is_leader() {
            // There are no two leaders in one term: the message is invalid.
            return;
        }
        self.follow(now, from, &request);
        let AppendEntries {
            previous,
            previous_hash,
            entries,
            commit,
            round,
            read_responses,
            ..
        } = request;
        for answer in read_responses {
            self.handle_read_response(answer);
        }
        if self.log.term_at(previous.index) != Some(previous.term) && previous.index > self.log.committed() {
            let hint = self.log.agreement_hint(previous.index, previous.term);
            let conflict = LogConflict {
                previous: previous.index,
                hint,
            };
            let round = if self.may_acknowledge_round() {
                round
            } else {
                NO_ROUND
            };
            self.respond(from, round, Some(conflict));
            return;
        }
        if let Err(why) = self.check_hash(previous, previous_hash) {
            return self.reject_entries(now, from, previous.index, why.to_string());
        }
        let has_entries = !entries.is_empty();
        let Some(verified) = self.append_entries(now, from, previous.index, Arc::unwrap_or_clone(entries))
        else {
            return;
        };
        if has_entries || commit <= verified {
            self.integrity.rejection = None;
        }
        if has_entries {
            self.unsupported_level = None;
        }
        plant!(TailCutWithoutConflict if (self.log.committed()..self.log.last().index).contains(&verified), self.truncate(verified + 1));
        let own_commit = commit.min(verified);
        plant!(CommitBeyondVerified, let own_commit = commit.min(self.log.last().index));
        self.commit_to(own_commit);
        let is_persisted = verified <= self.durability.persisted();
        let may_acknowledge_round = self.may_acknowledge_round();
        let complete = commit <= verified && self.log.term_at(commit) == Some(self.term);
        let RoleState::Follower(follower_state) = &mut self.role else {
            return;
        };
        if complete {
            follower_state.complete_at.get_or_insert(verified);
        }
        follower_state.verified = follower_state.verified.max(verified);
        let wants_response = round != NO_ROUND;
        if (has_entries && !is_persisted) || (wants_response && !may_acknowledge_round) {
            follower_state.pending_round = Some(round);
        } else if wants_response {
            self.respond(from, round, None);
        }
        self.clear_suspicion();
    }

    /// Follows the sender, which is the leader of this term.
    fn follow(&mut self, now: MonotonicTime, leader: MemberId, request: &AppendEntries<A::Entry>) {
        if self.leader != Some(leader) {
            // The rejection concerned another leader's entries.
            self.integrity.rejection = None;
            self.unsupported_level = None;
            self.become_follower(Some(leader));
            self.notice(RaftNotice::FollowsLeader {
                node: self.own_node(),
                leader: self.node_of(leader),
                term: self.term,
            });
            self.finish_transfer(leader);
            self.reject_own_reads();
        } else if !matches!(self.role, RoleState::Follower(_)) {
            self.become_follower(Some(leader));
        }
        self.timer.leader_heard_at = Some(now);
        let stated = request.minimum_election_timeout.min(ELECTION_TIMEOUT_MAX);
        if stated > self.timer.leader_timeout_min {
            self.timer.leader_timeout_min = stated;
            self.unwritten.hard_state_changed = true;
            self.timer.leader_timeout_write = self.durability.next();
        }
        self.timer.reset(now, &self.config);
    }

    /// Whether this member may acknowledge rounds. An acknowledgement promises to ignore candidates for the timeout
    /// that the leader stated; before that timeout is on disk, a restart would shorten the promise.
    fn may_acknowledge_round(&self) -> bool {
        self.durability.is_done(self.timer.leader_timeout_write)
    }

    /// Appends the entries after `previous` that are new. Returns how far the logs are equal now, or `None` if no
    /// leader can have sent these entries.
    fn append_entries(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        previous: LogIndex,
        entries: Vec<A::Entry>,
    ) -> Option<LogIndex> {
        let mut verified = previous;
        self.unwritten.entries.reserve(entries.len());
        for entry in entries {
            let LogPosition { index, term } = entry.position();
            if let Err(why) = self.append_entry(verified, entry) {
                let holds_entry = self.log.term_at(index) == Some(term);
                self.reject_entries(
                    now,
                    from,
                    if holds_entry { index } else { verified },
                    why.to_string(),
                );
                return None;
            }
            verified = index;
        }
        Some(verified)
    }

    /// Compares running hashes at an entry that this member and the leader both hold.
    fn check_hash(&self, position: LogPosition, theirs: Option<u64>) -> EntryCheckResult<A> {
        plant!(HashNotCompared, return Ok(()));
        let LogPosition { index, term } = position;
        let holds_entry = self.log.term_at(index) == Some(term);
        let own = self.log.running_hash_at(index).filter(|_| holds_entry);
        match own.zip(theirs) {
            Some((own, theirs)) if own != theirs => Err(EntryRejection::Hash { index, theirs, own }),
            _ => Ok(()),
        }
    }

    /// Rejects the leader's entries. The leader repeats them, but the notice is logged only once. The logs may differ
    /// up to `index`: the voters decide which member is corrupt.
    fn reject_entries(&mut self, now: MonotonicTime, from: MemberId, index: LogIndex, why: String) {
        self.comparer().check_divergence(now, index);
        if self.integrity.rejection.as_ref() != Some(&why) {
            let node = self.own_node();
            let leader = self.node_of(from);
            self.notice(RaftNotice::EntriesRejected {
                node,
                leader,
                why: why.clone(),
            });
            self.integrity.rejection = Some(why);
        }
    }

    fn append_entry(&mut self, verified: LogIndex, entry: A::Entry) -> EntryCheckResult<A> {
        let LogPosition { index, term } = entry.position();
        if index != verified + 1 || term > self.term {
            return Err(EntryRejection::Order(index, term, verified));
        }
        if index <= self.log.base().position.index {
            // The entry is committed and compacted.
            return Ok(());
        }
        let held = self.log.term_at(index);
        if held == Some(term) {
            return self.check_hash(LogPosition { index, term }, Some(entry.end().running_hash));
        }
        if index <= self.log.committed() {
            return Err(EntryRejection::Committed(index));
        }
        if term < self.log.term_at(verified).unwrap_or(Term(0)) {
            return Err(EntryRejection::Term(index, term));
        }
        if held.is_some() {
            self.truncate(index);
        }
        plant!(HashNotCompared, self.log.push(entry.clone()));
        plant!(HashNotCompared, self.unwritten.entries.push(entry.clone()));
        plant!(HashNotCompared, return Ok(()));
        self.log.append(entry.clone()).map_err(EntryRejection::State)?;
        self.unwritten.entries.push(entry);
        Ok(())
    }

    /// Drops the entries from that index on: in memory at once, and on disk with the next write.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        // The disk has been given the entries up to here.
        let submitted = self
            .unwritten
            .entries
            .first()
            .map_or(self.log.last().index, |entry| entry.position().index - 1);
        self.log.truncate(from);
        self.comparer().cancel_divergence_check(from);
        self.durability.truncate(from);
        self.unwritten
            .entries
            .retain(|entry| entry.position().index < from);
        if from <= submitted {
            self.unwritten.truncate_from = Some(
                self.unwritten
                    .truncate_from
                    .map_or(from, |earlier| earlier.min(from)),
            );
        }
        if let RoleState::Follower(follower_state) = &mut self.role {
            follower_state.verified = follower_state.verified.min(from - 1);
        }
    }

    pub(super) fn commit_to(&mut self, index: LogIndex) {
        if index > self.log.committed() {
            let before = self.log.committed();
            self.log.commit_to(index);
            self.log.evict(self.durability.persisted());
            self.persist_committed_configuration(before);
        }
    }

    fn respond(&mut self, to: MemberId, round: u64, conflict: Option<LogConflict>) {
        let response = self.response(round, conflict);
        self.send(to, self.term, RaftMessageBody::AppendEntriesResponse(response));
    }

    pub(super) fn response(&self, round: u64, conflict: Option<LogConflict>) -> AppendEntriesResponse {
        let verified = match &self.role {
            RoleState::Follower(follower_state) => follower_state.verified,
            _ => LogIndex(0),
        };
        let on_disk = self.durability.persisted();
        plant!(AcknowledgedBeforeSync, let on_disk = verified);
        AppendEntriesResponse {
            round,
            match_index: verified.min(on_disk),
            received: verified,
            conflict,
            read_requests: Vec::new(),
            full: self.health.full,
            reserved_bytes: self.config.reserved_bytes,
            supports: self.config.supported_levels,
            wants_snapshot_after: self.health.wants_snapshot_after,
            history_after: self.history_after(),
            execution_fails: self.health.execution_fails_since.is_some(),
            replicator_level: self.health.replicator_level,
            executor: self.health.executor,
            is_watched: self.health.is_watched,
        }
    }

    /// Clears the suspicion once no acknowledged entry can be missing. Every entry that was committed with this
    /// member's acknowledgement is in the log of a leader that has committed in its own term; this member has to hold
    /// that log on disk again. Its own commit index is not enough: it may predate the corruption, or follow the leader's in
    /// steps while entries are sent again.
    pub(super) fn clear_suspicion(&mut self) {
        if let RoleState::Follower(follower_state) = &self.role
            && follower_state
                .complete_at
                .is_some_and(|at| at <= self.durability.persisted())
        {
            self.integrity.is_suspect = false;
        }
    }

    /// Reports an installed snapshot to the leader without being asked: it holds committed entries, which are in every
    /// later leader's log.
    pub(super) fn acknowledge_snapshot(&mut self) {
        let commit = self.log.committed();
        if let RoleState::Follower(follower_state) = &mut self.role {
            follower_state.verified = follower_state.verified.max(commit);
            follower_state.pending_round.get_or_insert(NO_ROUND);
        }
        self.acknowledge_persisted();
    }

    /// Sends the leader this follower's state without being asked.
    pub(super) fn report_to_leader(&mut self) {
        if let (Some(leader), RoleState::Follower(_)) = (self.leader, &self.role) {
            self.respond(leader, NO_ROUND, None);
        }
    }

    /// Reports to the leader that more of its entries are on disk.
    pub(super) fn acknowledge_persisted(&mut self) {
        let Some(leader) = self.leader.filter(|_| self.may_acknowledge_round()) else {
            return;
        };
        let RoleState::Follower(follower_state) = &mut self.role else {
            return;
        };
        let Some(round) = follower_state.pending_round else {
            return;
        };
        if self.durability.persisted() >= follower_state.verified {
            follower_state.pending_round = None;
        }
        self.respond(leader, round, None);
    }
}
