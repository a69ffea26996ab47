//! Leadership transfer (thesis 3.10): the leader stops accepting proposals, waits until the target has the whole log,
//! and asks it to campaign.
//!
//! If the runtime has entries to append first, a leader that decides to transfer leadership only *plans* the transfer, and the runtime
//! begins it. Transfers because of a disk do not wait for that.

use raftlog_model::ids::{MemberId, NodeNumber, RequestId, Term};
use raftlog_planted::plant;
use raftlog_time::MonotonicTime;

use super::{Raft, RoleState};
use crate::application::RaftApplication;
use crate::effect::{ElectionCause, LeadershipTransferRejection, RaftEffect, RaftNotice};
use crate::message::RaftMessageBody;

const RESIGNED: &str = "it is no voter any more";

/// A voter that has missed two heartbeats is a poor target. Counted back from the next heartbeat, that is this many intervals.
const RECENT_HEARTBEATS: u32 = 3;

/// A transfer in progress.
#[derive(Debug)]
pub(super) struct LeadershipTransfer {
    /// The request, or `None` if the leader transfers leadership by itself.
    id: Option<RequestId>,
    pub(super) target: MemberId,
    timeout_now_sent: bool,
    pub(super) deadline: MonotonicTime,
}

/// A transfer that the leader has decided on, and that waits for the runtime.
#[derive(Debug)]
pub(super) struct PlannedLeadershipTransfer {
    target: MemberId,
    why: &'static str,
}

impl<A: RaftApplication> Raft<A> {
    /// Transfers leadership to that node, or to the voter with the highest match index. The response is [`RaftEffect::Transferred`]. A
    /// transfer is aborted after the minimum election timeout.
    pub fn transfer_leadership(&mut self, now: MonotonicTime, id: RequestId, node: Option<NodeNumber>) {
        self.expire(now);
        match self.choose_target(node) {
            Ok(target) if target == self.config.id => {
                self.effects.push(RaftEffect::Transferred(id, Ok(target)));
            }
            Ok(target) => self.start_transfer(now, Some(id), target, None),
            Err(rejection) => self.effects.push(RaftEffect::Transferred(id, Err(rejection))),
        }
    }

    /// Whether [`Raft::transfer_leadership`] would begin a transfer now.
    pub fn can_transfer_to(&self, node: Option<NodeNumber>) -> bool {
        self.choose_target(node)
            .is_ok_and(|target| target != self.config.id)
    }

    /// Reports whether the runtime has entries to append before leadership moves. If so, it has to respond to
    /// [`Raft::has_planned_transfer`] with [`Raft::begin_planned_transfer`] in bounded time.
    pub fn set_prepares_transfers(&mut self, prepares: bool) {
        self.health.prepares_transfers = prepares;
    }

    /// Whether this leader wants to transfer leadership, and waits for [`Raft::begin_planned_transfer`].
    pub fn has_planned_transfer(&self) -> bool {
        self.leader_state()
            .is_some_and(|leader_state| leader_state.planned_transfer.is_some())
    }

    /// Begins the planned transfer, if there is one, and no other has begun meanwhile.
    pub fn begin_planned_transfer(&mut self, now: MonotonicTime) {
        self.expire(now);
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let Some(PlannedLeadershipTransfer { target, why }) = leader_state.planned_transfer.take() else {
            return;
        };
        if self.is_leader_without_vote() {
            self.transfer_or_step_down(now, RESIGNED);
        } else if !self.is_transferring() && self.configuration().is_voter(target) {
            self.start_transfer(now, None, target, Some(why));
        }
    }

    /// Transfers leadership to `target`: at once, or when the runtime is prepared.
    pub(super) fn plan_transfer(&mut self, now: MonotonicTime, target: MemberId, why: &'static str) {
        if !self.health.prepares_transfers {
            self.start_transfer(now, None, target, Some(why));
        } else if let RoleState::Leader(leader_state) = &mut self.role {
            leader_state.planned_transfer = Some(PlannedLeadershipTransfer { target, why });
        }
    }

    /// Begins a transfer to `target`. A requested transfer has the `id` of its request. If the leader transfers leadership by itself, `why`
    /// is the reason for the notice.
    pub(super) fn start_transfer(
        &mut self,
        now: MonotonicTime,
        id: Option<RequestId>,
        target: MemberId,
        why: Option<&'static str>,
    ) {
        let deadline = now + self.config.election_timeout_min;
        self.transfer = Some(LeadershipTransfer {
            id,
            target,
            timeout_now_sent: false,
            deadline,
        });
        self.notice(RaftNotice::TransferStarted {
            node: self.own_node(),
            target: self.node_of(target),
            why,
        });
        self.advance_transfer();
    }

    /// Whether leadership is being transferred.
    pub fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Resigns as leader after the committed configuration has removed this member as a voter (Raft 6).
    pub(super) fn resign(&mut self, now: MonotonicTime) {
        match self.choose_target(None) {
            Ok(target) => self.plan_transfer(now, target, RESIGNED),
            Err(_) => self.transfer_or_step_down(now, RESIGNED),
        }
    }

    /// Transfers leadership to the best voter without an election timeout, or steps down if there is none.
    pub(super) fn transfer_or_step_down(&mut self, now: MonotonicTime, why: &'static str) {
        match self.choose_target(None) {
            Ok(target) => self.start_transfer(now, None, target, Some(why)),
            // The transfer in progress has the same result.
            Err(LeadershipTransferRejection::Busy) => {}
            Err(_) => self.step_down(now, why),
        }
    }

    /// The voter with that node number. Without a number, the best voter is one that responds, then one with space, then one whose
    /// replicator executes, then one whose replicator is connected, and then the one with the longest log.
    pub(super) fn choose_target(
        &self,
        node: Option<NodeNumber>,
    ) -> Result<MemberId, LeadershipTransferRejection> {
        let Some(leader_state) = self.leader_state() else {
            return Err(LeadershipTransferRejection::NotLeader {
                leader: self.known_leader(),
            });
        };
        if self.transfer.is_some() {
            return Err(LeadershipTransferRejection::Busy);
        }
        let configuration = self.configuration();
        let target = if let Some(node) = node {
            configuration
                .node(node)
                .filter(|member| member.voter)
                .map(|member| member.id)
        } else {
            let oldest_recent = self.oldest_recent_acknowledgement(leader_state.heartbeat_due);
            let others = leader_state
                .peers
                .iter()
                .filter(|(id, _)| configuration.member(**id).is_some_and(|member| member.voter));
            others
                .max_by_key(|(id, p)| {
                    (
                        p.acknowledged.at >= oldest_recent,
                        !leader_state.full_members.contains_key(id),
                        p.can_execute(),
                        p.has_replicator(),
                        p.match_index,
                    )
                })
                .map(|(&id, _)| id)
        };
        target.ok_or(LeadershipTransferRejection::NoTarget)
    }

    /// The earliest acknowledgement that counts as recent.
    fn oldest_recent_acknowledgement(&self, heartbeat_due: MonotonicTime) -> MonotonicTime {
        let span = self.config.heartbeat_interval.saturating_mul(RECENT_HEARTBEATS);
        MonotonicTime(
            heartbeat_due
                .0
                .saturating_sub(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)),
        )
    }

    /// Sends TimeoutNow as soon as the target has the whole log.
    pub(super) fn advance_transfer(&mut self) {
        let last = self.log.last().index;
        let RoleState::Leader(leader_state) = &mut self.role else {
            return;
        };
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let caught_up = leader_state
            .peers
            .get(&transfer.target)
            .is_some_and(|progress| progress.match_index == last);
        if caught_up && !transfer.timeout_now_sent {
            transfer.timeout_now_sent = true;
            let target = transfer.target;
            // This ends the lease for the rest of the term.
            leader_state.sent_timeout_now = true;
            plant!(LeaseAfterTimeoutNow, leader_state.sent_timeout_now = false);
            self.send(target, self.term, RaftMessageBody::TimeoutNow);
        }
    }

    /// Handles TimeoutNow: the leader asks this member to campaign.
    pub(super) fn handle_timeout_now(&mut self, now: MonotonicTime, from: MemberId, term: Term) {
        let by_leader = term == self.term && self.leader == Some(from);
        if by_leader
            && matches!(self.role, RoleState::Follower(_))
            && self.may_campaign()
            && !self.disk_stalled()
        {
            self.start_election(now, ElectionCause::Transfer);
        }
    }

    /// Ends the transfer, if any, after a new leader was elected.
    pub(super) fn finish_transfer(&mut self, leader: MemberId) {
        if let Some(transfer) = self.transfer.take() {
            let result = if leader == transfer.target {
                Ok(leader)
            } else {
                Err(LeadershipTransferRejection::TimedOut)
            };
            self.respond_to_transfer(transfer.id, result);
        }
    }

    fn respond_to_transfer(
        &mut self,
        id: Option<RequestId>,
        result: Result<MemberId, LeadershipTransferRejection>,
    ) {
        if let Some(id) = id {
            self.effects.push(RaftEffect::Transferred(id, result));
        }
    }

    /// Aborts a transfer whose target has not taken over in time, so that the leader accepts proposals again.
    pub(super) fn expire_transfer(&mut self, now: MonotonicTime) {
        if let Some(transfer) = self.transfer.take_if(|transfer| now >= transfer.deadline) {
            self.respond_to_transfer(transfer.id, Err(LeadershipTransferRejection::TimedOut));
            if self.is_leader_without_vote() {
                self.step_down(now, RESIGNED);
            }
        }
    }
}
