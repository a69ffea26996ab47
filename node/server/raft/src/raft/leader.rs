//! The leader: its state, the commit index and check-quorum (Raft 5.4.2; thesis 6.2).

use std::collections::BTreeMap;
use std::mem;

use raftlog_model::ids::{LogIndex, MemberId, RequestId, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::follower::FollowerState;
use super::health::{EXECUTION_FAILURE_TIMEOUT, EXECUTION_TRANSFER_INTERVAL, LocalMemberHealth};
use super::planned_raise::PlannedRaise;
use super::progress::PendingHeartbeatKind;
use super::reads::LeaderReadIndexQueue;
use super::transfer::PlannedLeadershipTransfer;
use super::{FollowerProgress, Raft, RoleState};
use crate::application::RaftApplication;
use crate::config::RaftConfig;
use crate::effect::{ElectionCause, RaftEffect, RaftNotice};
use crate::log::{RaftLog, RaftLogState};
use crate::membership::MembershipConfig;
use crate::membership::change::MembershipChangeRejection;
use crate::message::StorageFullStatus;

#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) elected_by: ElectionCause,
    /// The progress of every other member, learners included. The leader itself has no record. A removed member keeps its record until it
    /// has been sent the commit of its removal, or has stopped responding.
    pub(super) peers: BTreeMap<MemberId, FollowerProgress>,
    pub(super) heartbeat_due: MonotonicTime,
    /// Members that have reported a full disk or log.
    pub(super) full_members: BTreeMap<MemberId, StorageFullStatus>,
    /// The smallest reserve of another voter for a full disk, as a weight of entries. It is `usize::MAX` while no voter has reported a
    /// reserve.
    pub(super) smallest_reserve: usize,
    /// The weight of the committed entries that a quorum of members with space still lacks, because full members have acknowledged them
    /// first. It is `usize::MAX` if those entries are no longer all in memory, so that their weight is unknown.
    pub(super) claimed_reserve: usize,
    /// The earliest time at which this leader transfers leadership because its replicator does not execute.
    pub(super) next_execution_transfer: MonotonicTime,
    /// The earliest time at which this leader transfers leadership because its replicator is unavailable.
    pub(super) next_replicator_transfer: MonotonicTime,
    pub(super) planned_transfer: Option<PlannedLeadershipTransfer>,
    /// The number of the last round that was sent. A round's number is its send time in microseconds, or the previous number plus one if
    /// that is higher. Before the first round, this is the time of the election.
    pub(super) round: u64,
    /// The largest difference between a round's number and its send time, in microseconds.
    rounds_ahead: u64,
    /// Whether this leader has sent TimeoutNow in this term.
    pub(super) sent_timeout_now: bool,
    /// Requests that wait for the open membership change.
    pub(super) pending_changes: Vec<RequestId>,
    pub(super) reads: LeaderReadIndexQueue,
    pub(super) planned_raise: Option<PlannedRaise>,
}

/// A read-only view of a leader, for queries about its followers. The modules `lease`, `reserves`, `watchdog` and `feature_level` add
/// methods to it.
pub(super) struct ReadOnlyLeaderState<'a, S: RaftLogState> {
    pub(super) state: &'a LeaderState,
    pub(super) config: &'a RaftConfig,
    pub(super) log: &'a RaftLog<S>,
    pub(super) term: Term,
    pub(super) health: &'a LocalMemberHealth,
    /// The target of a transfer in progress.
    pub(super) successor: Option<MemberId>,
}

impl<'a, S: RaftLogState> ReadOnlyLeaderState<'a, S> {
    pub(super) fn peer(&self, id: MemberId) -> Option<&'a FollowerProgress> {
        self.state.peers.get(&id)
    }

    /// The resources that this follower has reported as full.
    pub(super) fn full(&self, id: MemberId) -> StorageFullStatus {
        self.state.full_members.get(&id).copied().unwrap_or_default()
    }

    /// Whether that follower has responded within the maximum election timeout.
    pub(super) fn is_responsive(&self, now: MonotonicTime, id: MemberId) -> bool {
        self.peer(id)
            .is_some_and(|progress| progress.is_responsive(now, self.config.election_timeout_max))
    }

    /// Whether that follower holds the log, except for the latest entries.
    pub(super) fn is_caught_up(&self, now: MonotonicTime, id: MemberId) -> bool {
        let within = self.config.election_timeout_min;
        self.is_responsive(now, id)
            && self
                .peer(id)
                .is_some_and(|progress| progress.is_caught_up(now, within))
    }

    pub(super) fn can_execute(&self, id: MemberId) -> bool {
        self.peer(id).is_some_and(FollowerProgress::can_execute)
    }

    /// Whether that follower has reported that it keeps its whole log.
    pub(super) fn keeps_history(&self, id: MemberId) -> bool {
        self.peer(id)
            .is_some_and(|progress| progress.reported.history_after.is_some())
    }
}

impl LeaderState {
    pub(super) fn new(
        others: impl Iterator<Item = MemberId>,
        last: LogIndex,
        elected_by: ElectionCause,
        now: MonotonicTime,
        heartbeat_due: MonotonicTime,
    ) -> Self {
        Self {
            elected_by,
            peers: others.map(|id| (id, FollowerProgress::new(last, now))).collect(),
            heartbeat_due,
            full_members: BTreeMap::new(),
            smallest_reserve: usize::MAX,
            claimed_reserve: 0,
            next_execution_transfer: now
                + match elected_by {
                    ElectionCause::Election => EXECUTION_FAILURE_TIMEOUT,
                    ElectionCause::Transfer => EXECUTION_TRANSFER_INTERVAL,
                },
            next_replicator_transfer: now,
            planned_transfer: None,
            round: now.0,
            rounds_ahead: 0,
            sent_timeout_now: false,
            pending_changes: Vec::new(),
            reads: LeaderReadIndexQueue::default(),
            planned_raise: None,
        }
    }

    /// The highest value that a quorum has reached. The leader's is `own`.
    pub(super) fn quorum_value<T: Ord + Copy + Default>(
        &self,
        voters: &MembershipConfig,
        own: T,
        value: impl Fn(&FollowerProgress) -> T,
    ) -> T {
        voters.quorum_value(|member| self.peers.get(&member.id).map_or(own, &value))
    }

    /// The latest round that a quorum has acknowledged.
    pub(super) fn round_of_quorum(&self, voters: &MembershipConfig) -> u64 {
        self.quorum_value(voters, u64::MAX, |progress| progress.acknowledged.round)
    }

    pub(super) fn request_heartbeats(&mut self) {
        self.peers
            .values_mut()
            .for_each(FollowerProgress::request_heartbeat);
    }

    /// Has the next flush send a message to every follower. Returns a number that only that round and later rounds reach.
    pub(super) fn request_round(&mut self) -> u64 {
        self.peers.values_mut().for_each(FollowerProgress::request_round);
        self.round + 1
    }

    /// Like [`LeaderState::request_round`], but a follower that the quorum can do without may get its message later.
    pub(super) fn request_quorum_round(&mut self) -> u64 {
        self.peers
            .values_mut()
            .for_each(FollowerProgress::request_quorum_round);
        self.round + 1
    }

    /// Whether a round for reads is to be sent, and the followers that made the last commit have responded a moment ago.
    pub(super) fn is_quorum_prompt(
        &self,
        config: &RaftConfig,
        voters: &MembershipConfig,
        now: MonotonicTime,
    ) -> bool {
        let is_prompt = |it: &FollowerProgress| {
            !it.pacing.is_outside_quorum && now < it.acknowledged.at + config.commit_notice_interval
        };
        let awaits_round =
            |it: &FollowerProgress| it.outbox.pending_send == PendingHeartbeatKind::QuorumRound;
        self.peers.values().any(awaits_round) && self.quorum_value(voters, true, is_prompt)
    }

    /// The earliest time at which any follower is due a message with this commit index, or with entries that were delayed.
    pub(super) fn commit_notice_due(&self, commit: LogIndex) -> MonotonicTime {
        let times = self
            .peers
            .values()
            .map(|progress| progress.commit_notice_due(commit));
        times.min().unwrap_or(MonotonicTime::NEVER)
    }

    /// The number for a round that is sent at `now`.
    pub(super) fn next_round(&self, now: MonotonicTime) -> u64 {
        now.0.max(self.round + 1)
    }

    /// Records that messages of that round were sent at `now`.
    pub(super) fn sent_round(&mut self, round: u64, now: MonotonicTime) {
        self.round = round;
        self.rounds_ahead = self.rounds_ahead.max(round.saturating_sub(now.0));
    }

    /// A lower bound on the send time of a round; [`MonotonicTime`] 0 for [`NO_ROUND`](crate::message::NO_ROUND).
    pub(super) fn sent_at(&self, round: u64) -> MonotonicTime {
        MonotonicTime(round.saturating_sub(self.rounds_ahead))
    }
}

impl<A: RaftApplication> Raft<A> {
    /// Whether the leader has committed an entry of its own term, and with it all earlier entries (Raft 5.4.2).
    pub fn term_has_commit(&self) -> bool {
        self.log.has_commit_in(self.term)
    }

    /// When a leader has heard no quorum for the maximum election timeout (check-quorum).
    pub(super) fn quorum_deadline(&self) -> MonotonicTime {
        plant!(LeaderWithoutQuorum, return MonotonicTime::NEVER);
        let Some(leader_state) = self.leader_state() else {
            return MonotonicTime::NEVER;
        };
        let heard = leader_state.quorum_value(self.configuration(), MonotonicTime::NEVER, |progress| {
            progress.acknowledged.at
        });
        heard + self.config.election_timeout_max
    }

    /// Steps down, and ends everything that waits for this leader.
    pub(super) fn step_down(&mut self, now: MonotonicTime, why: &'static str) {
        let follower_state = RoleState::Follower(FollowerState::new(self.log.committed()));
        let RoleState::Leader(leader_state) = mem::replace(&mut self.role, follower_state) else {
            return;
        };
        self.leader = None;
        self.notice(RaftNotice::SteppedDown {
            node: self.own_node(),
            term: self.term,
            why,
        });
        self.application.stepped_down(&mut self.effects);
        for id in leader_state.pending_changes {
            self.effects.push(RaftEffect::MembershipChanged(
                id,
                Err(MembershipChangeRejection::LeadershipLost),
            ));
        }
        for id in leader_state.reads.into_local() {
            self.effects.push(RaftEffect::ReadReady(id, None));
        }
        self.timer.reset(now, &self.config);
    }

    /// Advances the commit index to the highest entry that a quorum has on disk, if it is of the current term (Raft
    /// 5.4.2).
    pub(super) fn advance_commit(&mut self, now: MonotonicTime) {
        let Some(leader_state) = self.leader_state() else {
            return;
        };
        let own = self.durability.persisted();
        plant!(OwnDiskNotAwaited, let own = self.log.last().index);
        let reached = leader_state.quorum_value(&self.deciding_configuration(), own, |progress| {
            progress.match_index
        });
        let of_this_term = self.log.term_at(reached) == Some(self.term);
        plant!(OlderTermByCount, let of_this_term = true);
        if reached <= self.log.committed() || !of_this_term {
            return;
        }
        let before = self.log.committed();
        if let RoleState::Leader(leader_state) = &mut self.role {
            for progress in leader_state.peers.values_mut() {
                progress.pacing.is_outside_quorum = progress.match_index < reached;
            }
        }
        self.durability.committed(reached, now);
        self.log.commit_to(reached);
        self.persist_committed_configuration(before);
        self.application.committed(&self.log, &mut self.effects);
        self.log.evict(own);
        self.start_waiting_reads(now);
        self.advance_membership(now, before);
        self.report_confirmation();
        self.raise_feature_level(now);
    }
}
