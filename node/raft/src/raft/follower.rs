//! The follower: log replication (Raft 5.3).

use super::{Raft, Role};
use crate::config::ELECTION_TIMEOUT_MAX;
use crate::effect::Notice;
use crate::entry::Entry;
use crate::ids::{LogIndex, MemberId, Term};
use crate::message::{AppendEntries, AppendEntriesResponse, Body, Conflict, LogPosition};
use crate::planted::Bug;
use raftlog_time::Time;

#[derive(Debug)]
pub(super) struct FollowerState {
    /// The log is known to equal the leader's up to here.
    verified: LogIndex,
    /// The latest round whose response waits for the disk: for its entries or for the timeout that it stated.
    pending_round: Option<u64>,
    /// Once the log is on disk up to here, it contains everything that was committed when the leader reported this: no
    /// acknowledged entry is missing.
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

impl Raft {
    pub(super) fn handle_append_entries(
        &mut self,
        now: Time,
        from: MemberId,
        term: Term,
        request: AppendEntries,
    ) {
        if term < self.term {
            // The response makes the sender step down.
            self.send(
                from,
                self.term,
                Body::AppendEntriesResponse(self.response(0, None)),
            );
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
            read_answers,
            ..
        } = request;
        for answer in read_answers {
            self.handle_read_answer(answer);
        }
        if self.log.term_at(previous.index) != Some(previous.term) && previous.index > self.commit {
            let hint = self.log.agreement_hint(previous.index, previous.term);
            let conflict = Conflict {
                previous: previous.index,
                hint,
            };
            let round = if self.may_acknowledge_round() { round } else { 0 };
            self.send(
                from,
                self.term,
                Body::AppendEntriesResponse(self.response(round, Some(conflict))),
            );
            return;
        }
        if let Err(why) = self.check_hash(previous, previous_hash) {
            return self.reject_entries(now, from, previous.index, why);
        }
        let has_entries = !entries.is_empty();
        let Some(verified) = self.append_entries(now, from, previous.index, entries) else {
            return;
        };
        if has_entries || commit <= verified {
            self.rejection = None;
        }
        if has_entries {
            self.unsupported_feature_level = None;
        }
        if self.has(Bug::TailCutWithoutConflict) && (self.commit..self.log.last().index).contains(&verified) {
            self.truncate(verified + 1);
        }
        let committed = if self.has(Bug::CommitBeyondVerified) {
            self.log.last().index
        } else {
            verified
        };
        self.commit_to(commit.min(committed));
        let is_persisted = verified <= self.durability.persisted();
        let may_acknowledge_round = self.may_acknowledge_round();
        let complete = commit <= verified && self.log.term_at(commit) == Some(self.term);
        let Role::Follower(follower_state) = &mut self.role else {
            return;
        };
        if complete {
            follower_state.complete_at.get_or_insert(verified);
        }
        follower_state.verified = follower_state.verified.max(verified);
        if has_entries && !is_persisted || round > 0 && !may_acknowledge_round {
            follower_state.pending_round = Some(round);
        } else if round > 0 {
            self.send(
                from,
                self.term,
                Body::AppendEntriesResponse(self.response(round, None)),
            );
        }
        self.clear_suspicion();
    }

    /// Follows the sender, which is the leader of this term.
    fn follow(&mut self, now: Time, leader: MemberId, request: &AppendEntries) {
        if self.leader != Some(leader) {
            // The rejection concerned another leader's entries.
            self.rejection = None;
            self.unsupported_feature_level = None;
            self.become_follower(Some(leader));
            self.notice(Notice::FollowsLeader {
                node: self.own_node(),
                leader: self.node_of(leader),
                term: self.term,
            });
            self.finish_transfer(leader);
            self.reject_own_reads();
        } else if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(Some(leader));
        }
        self.leader_heard_at = Some(now);
        let stated = request.minimum_election_timeout.min(ELECTION_TIMEOUT_MAX);
        if stated > self.leader_timeout_min {
            self.leader_timeout_min = stated;
            self.hard_state_changed = true;
            self.leader_timeout_write = self.durability.next();
        }
        self.reset_election_timer(now);
    }

    /// Whether this member may acknowledge rounds. An acknowledgement promises to ignore candidates for the timeout
    /// that the leader stated; before that timeout is on disk, a restart would shorten the promise.
    fn may_acknowledge_round(&self) -> bool {
        self.durability.is_done(self.leader_timeout_write)
    }

    /// Appends the entries after `previous` that are new. Returns how far the logs are equal now, or `None` if no
    /// leader can have sent these entries.
    fn append_entries(
        &mut self,
        now: Time,
        from: MemberId,
        previous: LogIndex,
        entries: Vec<Entry>,
    ) -> Option<LogIndex> {
        let mut verified = previous;
        self.entries.reserve(entries.len());
        for entry in entries {
            let (index, term) = (entry.log_index, entry.term);
            if let Err(why) = self.append_entry(verified, entry) {
                let holds_entry = self.log.term_at(index) == Some(term);
                self.reject_entries(now, from, if holds_entry { index } else { verified }, why);
                return None;
            }
            verified = index;
        }
        Some(verified)
    }

    /// Compares running hashes at an entry that this member and the leader both hold.
    fn check_hash(&self, position: LogPosition, theirs: Option<u64>) -> Result<(), String> {
        let LogPosition { index, term } = position;
        let holds_entry = self.log.term_at(index) == Some(term) && !self.has(Bug::HashNotCompared);
        let own = self.log.running_hash_at(index).filter(|_| holds_entry);
        match own.zip(theirs) {
            Some((own, theirs)) if own != theirs => Err(format!(
                "entry {index} has running hash {theirs:016x} there and {own:016x} here"
            )),
            _ => Ok(()),
        }
    }

    /// Rejects the leader's entries. The leader repeats them, but the notice is logged only once. The logs may differ
    /// up to `index`: the voters decide which member is corrupt.
    fn reject_entries(&mut self, now: Time, from: MemberId, index: LogIndex, why: String) {
        self.check_divergence(now, index);
        if self.rejection.as_ref() != Some(&why) {
            let (node, leader) = (self.own_node(), self.node_of(from));
            self.notice(Notice::EntriesRejected {
                node,
                leader,
                why: why.clone(),
            });
            self.rejection = Some(why);
        }
    }

    fn append_entry(&mut self, verified: LogIndex, entry: Entry) -> Result<(), String> {
        let Entry {
            log_index: index,
            term,
            ..
        } = entry;
        if index != verified + 1 || term > self.term {
            return Err(format!("entry {index} of term {term} after {verified}"));
        }
        if index <= self.log.base().position.index {
            // The entry is committed and compacted.
            return Ok(());
        }
        let held = self.log.term_at(index);
        if held == Some(term) {
            return self.check_hash(LogPosition { index, term }, Some(entry.running_hash));
        }
        if index <= self.commit {
            return Err(format!("it would change the committed entry {index}"));
        }
        if term < self.log.term_at(verified).unwrap_or(Term(0)) {
            return Err(format!("entry {index} goes back to term {term}"));
        }
        if held.is_some() {
            self.truncate(index);
        }
        if self.has(Bug::HashNotCompared) {
            self.log.push(entry.clone());
        } else {
            let appended = self.log.append(entry.clone());
            appended.map_err(|mismatch| mismatch.to_string())?;
        }
        self.entries.push(entry);
        Ok(())
    }

    pub(super) fn truncate(&mut self, from: LogIndex) {
        let submitted = self
            .entries
            .first()
            .map_or(self.log.last().index, |entry| entry.log_index - 1);
        self.log.truncate(from);
        self.cancel_divergence_check(from);
        self.durability.truncate(from);
        self.entries.retain(|entry| entry.log_index < from);
        if from <= submitted {
            self.truncate_from = Some(self.truncate_from.map_or(from, |earlier| earlier.min(from)));
        }
        if let Role::Follower(follower_state) = &mut self.role {
            follower_state.verified = follower_state.verified.min(from - 1);
        }
    }

    pub(super) fn commit_to(&mut self, index: LogIndex) {
        if index > self.commit {
            let before = std::mem::replace(&mut self.commit, index);
            self.log.commit_to(index);
            self.log.evict(self.durability.persisted());
            self.persist_committed_configuration(before);
        }
    }

    fn response(&self, round: u64, conflict: Option<Conflict>) -> AppendEntriesResponse {
        let verified = match &self.role {
            Role::Follower(follower_state) => follower_state.verified,
            _ => LogIndex(0),
        };
        let on_disk = if self.has(Bug::AcknowledgedBeforeSync) {
            verified
        } else {
            self.durability.persisted()
        };
        AppendEntriesResponse {
            round,
            match_index: verified.min(on_disk),
            received: verified,
            conflict,
            read_requests: Vec::new(),
            full: self.full,
            reserved_bytes: self.config.reserved_bytes,
            supports: self.config.supports,
            wants_snapshot: self.wants_snapshot,
            history_after: self.history_after(),
            execution_fails: self.execution_fails_since.is_some(),
            replicator_level: self.replicator_level,
            is_watched: self.is_watched,
        }
    }

    /// Clears the suspicion once no acknowledged entry can be missing. Every entry that was committed with this
    /// member's acknowledgement is in the log of a leader that has committed in its own term; this member has to hold
    /// that log on disk again. Its own commit index is not enough: it may predate the corruption, or follow the leader's in
    /// steps while entries are sent again.
    pub(super) fn clear_suspicion(&mut self) {
        if let Role::Follower(follower_state) = &self.role
            && follower_state
                .complete_at
                .is_some_and(|at| at <= self.durability.persisted())
        {
            self.suspect = false;
        }
    }

    /// Reports an installed snapshot to the leader without being asked: it holds committed entries, which are in every
    /// later leader's log.
    pub(super) fn acknowledge_snapshot(&mut self) {
        let commit = self.commit;
        if let Role::Follower(follower_state) = &mut self.role {
            follower_state.verified = follower_state.verified.max(commit);
            follower_state.pending_round.get_or_insert(0);
        }
        self.acknowledge_persisted();
    }

    /// Sends the leader this follower's state without being asked.
    pub(super) fn report_to_leader(&mut self) {
        if let (Some(leader), Role::Follower(_)) = (self.leader, &self.role) {
            self.send(
                leader,
                self.term,
                Body::AppendEntriesResponse(self.response(0, None)),
            );
        }
    }

    /// Reports to the leader that more of its entries are on disk.
    pub(super) fn acknowledge_persisted(&mut self) {
        let Some(leader) = self.leader.filter(|_| self.may_acknowledge_round()) else {
            return;
        };
        let Role::Follower(follower_state) = &mut self.role else {
            return;
        };
        let Some(round) = follower_state.pending_round else {
            return;
        };
        if self.durability.persisted() >= follower_state.verified {
            follower_state.pending_round = None;
        }
        self.send(
            leader,
            self.term,
            Body::AppendEntriesResponse(self.response(round, None)),
        );
    }
}
