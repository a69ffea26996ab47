//! Elections: pre-vote, votes, and ignoring candidates while a leader is alive (Raft 5.2, 5.4.1; thesis 4.2.3, 9.6).

use std::collections::BTreeMap;

use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::leader::LeaderState;
use super::{Raft, RoleState, to_voters};
use crate::application::RaftApplication;
use crate::durability::PersistTicket;
use crate::effect::{ElectionCause, RaftNotice};
use crate::log::ControlPayload;
use crate::membership::MembershipConfig;
use crate::message::{RaftMessageBody, RequestVote, VoteResponse};

/// The votes of a pre-vote or an election.
#[derive(Debug)]
pub(super) struct VoteTracker {
    responses: BTreeMap<MemberId, VoteResponse>,
    elected_by: ElectionCause,
    /// The write that persists the candidate's own vote, which counts only then.
    own_vote: PersistTicket,
}

impl VoteTracker {
    /// Whether the votes elect the candidate in that configuration. The log is committed through `commit`.
    ///
    /// A vote of a member that may have lost the end of its log (`GrantedIfAll`) counts only if all other voters grant
    /// theirs. Every entry that was committed with its acknowledgement is then also held by a voter with an intact log.
    /// This fails if the corrupt voters form a quorum by themselves, or if the configuration may not be the latest.
    fn is_won(&self, voters: &MembershipConfig, commit: LogIndex) -> bool {
        let says = |id, response| self.responses.get(&id) == Some(&response);
        if voters.is_quorum(|id| says(id, VoteResponse::Granted)) {
            return true;
        }
        let may_lack_entries = |id| says(id, VoteResponse::GrantedIfAll);
        let all = voters
            .voters()
            .all(|voter| may_lack_entries(voter.id) || says(voter.id, VoteResponse::Granted));
        let is_settled = !voters.is_joint() && voters.version <= commit;
        all && is_settled && !voters.is_quorum(may_lack_entries)
    }
}

impl<A: RaftApplication> Raft<A> {
    /// Starts a pre-vote after an election timeout: asks whether an election could be won, so that a member that was
    /// partitioned does not disrupt the others with a higher term (thesis 9.6). A leader must not call this.
    pub(crate) fn start_pre_vote(&mut self, now: MonotonicTime) {
        self.timer.reset(now, &self.config);
        self.leader = None;
        if self.disk_stalled() {
            // With a stalled disk this member could not lead. A candidate still waits for its own vote: if all disks
            // are slow, one of them has to win.
            if !matches!(self.role, RoleState::Candidate(_)) {
                self.become_follower(None);
            }
            return;
        }
        let votes = VoteTracker {
            responses: BTreeMap::from([(self.config.id, VoteResponse::Granted)]),
            elected_by: ElectionCause::Election,
            own_vote: 0,
        };
        self.role = RoleState::PreCandidate(votes);
        if !self.tally_pre_votes(now) {
            let request = RequestVote {
                pre_vote: true,
                transfer: false,
                last: self.log.last(),
            };
            self.request_votes(self.term + 1, request);
        }
    }

    /// Starts an election in a new term. A leader must not call this.
    pub(crate) fn start_election(&mut self, now: MonotonicTime, elected_by: ElectionCause) {
        self.timer.reset(now, &self.config);
        self.term += 1;
        self.voted_for = Some(self.config.id);
        self.unwritten.hard_state_changed = true;
        self.leader = None;
        let own_vote = self.durability.next();
        self.role = RoleState::Candidate(VoteTracker {
            responses: BTreeMap::new(),
            elected_by,
            own_vote,
        });
        let transfer = elected_by == ElectionCause::Transfer;
        self.notice(RaftNotice::CampaignStarted {
            node: self.own_node(),
            term: self.term,
            transfer,
        });
        let request = RequestVote {
            pre_vote: false,
            transfer,
            last: self.log.last(),
        };
        self.request_votes(self.term, request);
    }

    fn request_votes(&mut self, term: Term, request: RequestVote) {
        self.effects.extend(to_voters::<A>(
            &self.config,
            &self.log,
            term,
            RaftMessageBody::RequestVote(request),
        ));
    }

    pub(super) fn handle_request_vote(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        term: Term,
        request: RequestVote,
    ) {
        let ignores = !request.transfer && self.ignores_candidates(now);
        // A voter with a stalled disk could not persist its vote.
        let ignores = ignores || (request.pre_vote && self.disk_stalled());
        if ignores || term < self.term || (request.pre_vote && term == self.term) {
            return self.reject_vote(from, request);
        }
        let up_to_date = self.log.is_up_to_date(request.last);
        plant!(NotUpToDate, let up_to_date = true);
        let granted = if self.integrity.is_suspect {
            VoteResponse::GrantedIfAll
        } else {
            VoteResponse::Granted
        };
        if request.pre_vote && up_to_date {
            // Only a plain grant carries the requested term: the candidate adopts the term of any other response.
            let term = if self.integrity.is_suspect {
                self.term
            } else {
                term
            };
            let vote = RaftMessageBody::Vote {
                pre_vote: true,
                response: granted,
            };
            return self.send(from, term, vote);
        }
        if request.pre_vote {
            // Under load, only a quorum has the last entries, and the other members cannot win. So a member that is more up to date than a
            // candidate shortens its own timeout, to elect a leader as soon as if all could win.
            if self.leader.is_some() {
                self.timer.halve(now);
            }
            return self.reject_vote(from, request);
        }
        self.observe_term(now, term);
        let has_vote_left = self.voted_for.is_none_or(|voted| voted == from) && self.leader.is_none();
        plant!(TwoVotesInATerm, let has_vote_left = true);
        if !up_to_date || !has_vote_left {
            return self.reject_vote(from, request);
        }
        self.voted_for = Some(from);
        self.unwritten.hard_state_changed = true;
        self.timer.reset(now, &self.config);
        let vote = RaftMessageBody::Vote {
            pre_vote: false,
            response: granted,
        };
        plant!(VoteNotPersisted, self.unwritten.hard_state_changed = false);
        plant!(VoteNotPersisted, return self.send(from, self.term, vote));
        self.send_persisted(from, vote);
    }

    fn reject_vote(&mut self, from: MemberId, request: RequestVote) {
        let vote = RaftMessageBody::Vote {
            pre_vote: request.pre_vote,
            response: VoteResponse::Rejected,
        };
        self.send(from, self.term, vote);
    }

    /// Whether this member ignores candidates: it leads, or has recently heard a leader, possibly before a restart.
    pub fn ignores_candidates(&self, now: MonotonicTime) -> bool {
        self.is_leader() || self.timer.ignores_candidates(now, &self.config)
    }

    pub(super) fn handle_vote(
        &mut self,
        now: MonotonicTime,
        from: MemberId,
        term: Term,
        pre_vote: bool,
        response: VoteResponse,
    ) {
        // A granted pre-vote carries the requested term, in which no member is yet.
        let is_granted = response == VoteResponse::Granted;
        if !(pre_vote && is_granted) {
            self.observe_term(now, term);
        }
        if !self.configuration().is_voter(from) {
            return;
        }
        let is_for_this_election = !pre_vote && term == self.term;
        plant!(StaleResponseCounted, let is_for_this_election = true);
        match &mut self.role {
            RoleState::PreCandidate(votes) if pre_vote && (term == self.term + 1 || !is_granted) => {
                votes.responses.insert(from, response);
                self.tally_pre_votes(now);
            }
            RoleState::Candidate(votes) if is_for_this_election => {
                votes.responses.insert(from, response);
                self.tally_votes(now);
            }
            _ => {}
        }
    }

    /// Starts the election if the pre-vote is won; returns whether it is.
    fn tally_pre_votes(&mut self, now: MonotonicTime) -> bool {
        let RoleState::PreCandidate(votes) = &self.role else {
            return false;
        };
        let won = votes.is_won(&self.deciding_configuration(), self.log.committed());
        if won {
            self.start_election(now, ElectionCause::Election);
        }
        won
    }

    pub(super) fn own_vote_persisted(&mut self, now: MonotonicTime) {
        let me = self.config.id;
        if let RoleState::Candidate(votes) = &mut self.role
            && self.durability.is_done(votes.own_vote)
        {
            let earlier = votes.responses.insert(me, VoteResponse::Granted);
            if earlier.is_none() {
                self.tally_votes(now);
            }
        }
    }

    fn tally_votes(&mut self, now: MonotonicTime) {
        let RoleState::Candidate(votes) = &self.role else {
            return;
        };
        let won = votes.is_won(&self.deciding_configuration(), self.log.committed());
        if won {
            // Other votes may be a quorum already, but a leader's own disk has to work as well.
            if votes.responses.contains_key(&self.config.id) {
                let elected_by = votes.elected_by;
                self.become_leader(now, elected_by);
            }
        } else if !self
            .configuration()
            .is_quorum(|id| votes.responses.get(&id) != Some(&VoteResponse::Rejected))
        {
            // The outstanding votes cannot make a quorum any more.
            self.become_follower(None);
        }
    }

    fn become_leader(&mut self, now: MonotonicTime, by: ElectionCause) {
        let others = self
            .configuration()
            .members()
            .iter()
            .map(|member| member.id)
            .filter(|&id| id != self.config.id);
        let leader_state = LeaderState::new(
            others,
            self.log.last().index,
            by,
            now,
            now + self.config.heartbeat_interval,
        );
        self.role = RoleState::Leader(Box::new(leader_state));
        self.leader = Some(self.config.id);
        self.integrity.rejection = None;
        self.reject_own_reads();
        self.finish_transfer(self.config.id);
        self.notice(RaftNotice::BecameLeader {
            node: self.own_node(),
            term: self.term,
            by,
        });
        self.plan_founding_raise(now);
        // The entry that begins a leader's term (Raft 8).
        self.append_control(ControlPayload::Noop);
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::member::RaftMember;

    use super::*;
    use VoteResponse::{Granted, GrantedIfAll, Rejected};

    fn id(n: u64) -> MemberId {
        MemberId::new(n).unwrap()
    }

    fn voters(count: u64) -> MembershipConfig {
        let member = |n| RaftMember {
            id: id(n),
            node: u32::try_from(n).unwrap(),
            peer_address: String::new(),
            client_address: String::new(),
            voter: true,
        };
        MembershipConfig::new(LogIndex(0), (1..=count).map(member).collect())
    }

    #[test]
    fn conditional_vote_counts_only_if_all_voters_grant() {
        for (count, responses, won) in [
            (3, &[Granted, Granted][..], true),
            (3, &[Granted, Rejected, Granted], true),
            (3, &[Granted, GrantedIfAll], false),
            (3, &[Granted, GrantedIfAll, Rejected], false),
            (3, &[Granted, GrantedIfAll, Granted], true),
            // No intact log may hold an entry that only the two corrupt voters acknowledged.
            (3, &[Granted, GrantedIfAll, GrantedIfAll], false),
            (2, &[Granted, GrantedIfAll], true),
            (4, &[Granted, GrantedIfAll, GrantedIfAll, Granted], true),
            (5, &[Granted, GrantedIfAll, GrantedIfAll, Granted], false),
            (5, &[Granted, GrantedIfAll, GrantedIfAll, Granted, Granted], true),
        ] {
            let votes = VoteTracker {
                responses: (1..).map(id).zip(responses.iter().copied()).collect(),
                elected_by: ElectionCause::Election,
                own_vote: 0,
            };
            assert_eq!(
                votes.is_won(&voters(count), LogIndex(0)),
                won,
                "{count} voters: {responses:?}"
            );
        }
    }

    #[test]
    fn conditional_vote_needs_the_latest_configuration() {
        let votes = VoteTracker {
            responses: BTreeMap::from([(id(1), Granted), (id(2), GrantedIfAll)]),
            elected_by: ElectionCause::Election,
            own_vote: 0,
        };
        let new = MembershipConfig::new(LogIndex(7), voters(2).members().to_vec());
        assert!(!votes.is_won(&new, LogIndex(6)), "not known to be committed");
        assert!(votes.is_won(&new, LogIndex(7)));
    }
}
