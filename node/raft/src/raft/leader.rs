//! The leader: its state, the commit index and check-quorum (Raft 5.4.2; thesis 6.2).

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use super::conditions::Conditions;
use super::feature_level::Raising;
use super::follower::FollowerState;
use super::reads::LeaderReads;
use super::refusals::WaitingRefusal;
use super::reserves::Reserves;
use super::watchdog::first_execution_handover;
use super::{Progress, Raft, Role};
use crate::effect::{Effect, ElectedBy, Notice, Refusal, RequestId};
use crate::entry::Payload;
use crate::ids::{LogIndex, MemberId, OperationIndex};
use crate::membership::change::ChangeRefusal;
use crate::message::Full;
use crate::planted::Bug;
use raftlog_time::Time;

#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) elected_by: ElectedBy,
    pub(super) peers: BTreeMap<MemberId, Progress>,
    pub(super) heartbeat_due: Time,
    /// Members that have reported a full disk or log.
    pub(super) full_members: BTreeMap<MemberId, Full>,
    pub(super) reserves: Reserves,
    /// The earliest time at which it hands over because its replicator does not execute.
    pub(super) next_execution_handover: Time,
    /// The last round that was sent.
    pub(super) round: u64,
    /// The largest difference between a round's number and its send time, in microseconds.
    rounds_ahead: u64,
    /// Whether it has sent TimeoutNow in this term.
    pub(super) sent_timeout_now: bool,
    /// Proposals that wait for a commit, in the order of their log indexes.
    pub(super) pending_proposals: VecDeque<(LogIndex, RequestId)>,
    /// Requests that wait for the open membership change.
    pub(super) pending_changes: Vec<RequestId>,
    pub(super) reads: LeaderReads,
    pub(super) conditions: Conditions,
    /// Final refusals that wait for a commit or a round.
    pub(super) refusals: Vec<WaitingRefusal>,
    /// Set while all members support a higher feature level.
    pub(super) raising: Option<Raising>,
}

impl LeaderState {
    pub(super) fn new(
        others: impl Iterator<Item = MemberId>,
        last: LogIndex,
        elected_by: ElectedBy,
        now: Time,
        heartbeat_due: Time,
    ) -> Self {
        Self {
            elected_by,
            peers: others.map(|id| (id, Progress::new(last, now))).collect(),
            heartbeat_due,
            full_members: BTreeMap::new(),
            reserves: Reserves::UNKNOWN,
            next_execution_handover: first_execution_handover(elected_by, now),
            round: now.0,
            rounds_ahead: 0,
            sent_timeout_now: false,
            pending_proposals: VecDeque::new(),
            pending_changes: Vec::new(),
            reads: LeaderReads::default(),
            conditions: Conditions::default(),
            refusals: Vec::new(),
            raising: None,
        }
    }

    pub(super) fn request_heartbeats(&mut self) {
        self.peers.values_mut().for_each(Progress::request_heartbeat);
    }

    /// Has the next flush send a message to every follower. Returns a number that only that round and later rounds reach.
    pub(super) fn request_round(&mut self) -> u64 {
        self.peers.values_mut().for_each(Progress::request_round);
        self.round + 1
    }

    /// When the first follower has to be sent this commit index.
    pub(super) fn commit_notice_due(&self, commit: LogIndex) -> Time {
        let times = self
            .peers
            .values()
            .map(|progress| progress.commit_notice_due(commit));
        times.min().unwrap_or(Time::NEVER)
    }

    /// The number for a round that is sent at `now`.
    pub(super) fn next_round(&self, now: Time) -> u64 {
        now.0.max(self.round + 1)
    }

    pub(super) fn sent_round(&mut self, round: u64, now: Time) {
        self.round = round;
        self.rounds_ahead = self.rounds_ahead.max(round.saturating_sub(now.0));
    }

    /// A lower bound on the send time of a round; [`Time`] 0 for round 0, which means none.
    pub(super) fn sent_at(&self, round: u64) -> Time {
        Time(round.saturating_sub(self.rounds_ahead))
    }
}

impl Raft {
    /// Whether the leader has committed an entry of its own term, and with it all earlier entries (Raft 5.4.2).
    pub(super) fn term_has_commit(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.term)
    }

    /// The latest round that a quorum has acknowledged; 0 if this member does not lead.
    pub(super) fn round_of_quorum(&self) -> u64 {
        self.leader_state().map_or(0, |leader_state| {
            let round_of = |id| {
                leader_state
                    .peers
                    .get(&id)
                    .map_or(u64::MAX, |progress| progress.acknowledged_round)
            };
            self.configuration().quorum_value(|member| round_of(member.id))
        })
    }

    /// When a leader has heard no quorum for the maximum election timeout (check-quorum).
    pub(super) fn quorum_deadline(&self) -> Time {
        let Some(leader_state) = self
            .leader_state()
            .filter(|_| !self.has(Bug::LeaderWithoutQuorum))
        else {
            return Time::NEVER;
        };
        let heard = |id| {
            leader_state
                .peers
                .get(&id)
                .map_or(u64::MAX, |progress| progress.acknowledged_at.0)
        };
        Time(self.configuration().quorum_value(|member| heard(member.id))) + self.config.election_timeout_max
    }

    /// Steps down. The outcome of pending proposals is unknown.
    pub(super) fn step_down(&mut self, now: Time, why: &'static str) {
        let follower_state = Role::Follower(FollowerState::new(self.commit));
        let Role::Leader(leader_state) = mem::replace(&mut self.role, follower_state) else {
            return;
        };
        self.leader = None;
        self.notice(Notice::SteppedDown {
            node: self.own_node(),
            term: self.term,
            why,
        });
        let refusal = if self.has(Bug::LostLeadershipDenied) {
            Refusal::NotAppended(why)
        } else {
            Refusal::LeadershipLost
        };
        for (_, id) in leader_state.pending_proposals {
            self.effects.push(Effect::Answer(id, Err(refusal.clone())));
        }
        let undecided = leader_state.conditions.into_waiting().map(|append| append.id);
        for id in undecided.chain(leader_state.refusals.iter().map(|waiting| waiting.id)) {
            let refusal = Refusal::NotAppended("the leader has stepped down before it could decide");
            self.effects.push(Effect::Answer(id, Err(refusal)));
        }
        for id in leader_state.pending_changes {
            self.effects
                .push(Effect::MembershipChanged(id, Err(ChangeRefusal::LeadershipLost)));
        }
        for id in leader_state.reads.into_local() {
            self.effects.push(Effect::ReadReady(id, None));
        }
        self.reset_election_timer(now);
    }

    pub(super) fn append_noop(&mut self) {
        // Another leader may have served clients for any time.
        if self.log.replicated_state().operation_index > OperationIndex(0) {
            self.founding = None;
        }
        self.append_payload(Payload::Noop);
    }

    pub(super) fn append_payload(&mut self, payload: Payload) -> LogIndex {
        let entry = self
            .log
            .replicated_state()
            .next_entry(self.log.last().index + 1, self.term, payload);
        let at = entry.log_index;
        self.log.push(entry.clone());
        self.entries.push(entry);
        at
    }

    /// Advances the commit index to the highest entry that a quorum has on disk, if it is of the current term (Raft
    /// 5.4.2).
    pub(super) fn advance_commit(&mut self, now: Time) {
        let Some(leader_state) = self.leader_state() else {
            return;
        };
        let own = if self.has(Bug::OwnDiskNotAwaited) {
            self.log.last().index
        } else {
            self.durability.persisted()
        };
        let match_index = |id| {
            leader_state
                .peers
                .get(&id)
                .map_or(own, |progress| progress.match_index)
        };
        let reached = self
            .deciding_configuration()
            .quorum_value(|member| match_index(member.id));
        let of_this_term = self.log.term_at(reached) == Some(self.term) || self.has(Bug::OlderTermByCount);
        if reached <= self.commit || !of_this_term {
            return;
        }
        let before = mem::replace(&mut self.commit, reached);
        if let Role::Leader(leader_state) = &mut self.role {
            for progress in leader_state.peers.values_mut() {
                progress.is_outside_quorum = progress.match_index < reached;
            }
        }
        self.durability.committed(reached, now);
        self.log.commit_to(reached);
        self.persist_committed_configuration(before);
        while let Role::Leader(leader_state) = &mut self.role
            && let Some((at, id)) = leader_state
                .pending_proposals
                .pop_front_if(|(at, _)| *at <= reached)
        {
            self.answer_committed(at, id);
        }
        // Only now, because the answers take their times from the entries.
        self.log.evict(own);
        self.start_waiting_reads(now);
        self.advance_membership(now, before);
        self.settle_refusals();
        self.raise_feature_level(now);
    }
}
