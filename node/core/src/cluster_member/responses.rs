//! Translates the core's answers to requests into the node's outputs, which report the leader with its address.

use raftlog_raft::effect::{self, RequestId};
use raftlog_raft::ids::MemberId;
use raftlog_raft::membership::change::ChangeRefusal;

use super::ClusterMember;
use crate::api::{Committed, Leader, MembershipRefusal, Output, Refusal, TransferRefusal, Transferred};

impl ClusterMember {
    pub(super) fn proposal_response(
        &self,
        id: RequestId,
        result: Result<effect::Committed, effect::Refusal>,
    ) -> Output {
        let committed = |committed: effect::Committed| Committed {
            operation_index: committed.operation_index,
            log_index: committed.log_index,
            term: committed.term,
            not_compared: committed.not_compared,
            time: committed.time,
        };
        Output::Answer {
            id,
            result: result
                .map(committed)
                .map_err(|refusal| self.proposal_refusal(refusal)),
        }
    }

    fn proposal_refusal(&self, refusal: effect::Refusal) -> Refusal {
        use effect::Refusal as Core;
        match refusal {
            Core::NotLeader { .. } => Refusal::NotLeader {
                leader: self.leader(),
            },
            Core::NotAppended(why) => Refusal::NotAppended(why),
            Core::Backpressure => Refusal::Backpressure,
            Core::DiskFull => Refusal::DiskFull,
            Core::LogFull => Refusal::LogFull,
            Core::InvalidOperation(why) => Refusal::InvalidOperation(why.to_owned()),
            Core::SessionExpired => Refusal::SessionExpired,
            Core::SequenceForgotten => Refusal::SequenceForgotten,
            Core::ForeignSession => Refusal::ForeignSession,
            Core::SequenceReused(first) => Refusal::SequenceReused(first),
            Core::FeatureUnavailable(holdback) => Refusal::FeatureUnavailable(holdback),
            Core::ConditionFailed { subject, index } => Refusal::ConditionFailed { subject, index },
            Core::ConditionTooOld { first_index } => Refusal::ConditionTooOld { first_index },
            Core::KeyReused(first) => Refusal::KeyReused(first),
            Core::KeysFull => Refusal::KeysFull,
            Core::LeadershipLost => Refusal::LeadershipLost,
        }
    }

    pub(super) fn transfer_response(
        &self,
        id: RequestId,
        result: Result<MemberId, effect::TransferRefusal>,
    ) -> Output {
        use effect::TransferRefusal as Core;
        // A leader that stops also logs these texts: they stay as they are.
        let failed = |why: &str| Err(TransferRefusal::Failed(why.to_owned()));
        let result = match result {
            Ok(member) => match self.leader_of(member) {
                Some(leader) => Ok(Transferred {
                    leader,
                    term: self.raft.term(),
                }),
                None => failed("the new leader is not in the configuration"),
            },
            Err(Core::NotLeader { .. }) => Err(TransferRefusal::NotLeader {
                leader: self.leader(),
            }),
            Err(Core::NoTarget) => Err(TransferRefusal::BadTarget(
                "no other voter of that number".to_owned(),
            )),
            Err(Core::Busy) => failed("another transfer is under way"),
            Err(Core::TimedOut) => failed("the target did not take over within the minimum election timeout"),
        };
        Output::Transferred { id, result }
    }

    pub(super) fn membership_refusal(&self, refusal: ChangeRefusal) -> MembershipRefusal {
        match refusal {
            ChangeRefusal::NotLeader { .. } => MembershipRefusal::NotLeader {
                leader: self.leader(),
            },
            ChangeRefusal::NotNow(why) => MembershipRefusal::NotNow(why),
            ChangeRefusal::OtherVersion(version) => MembershipRefusal::OtherVersion(version),
            ChangeRefusal::Invalid(why) => MembershipRefusal::Invalid(why),
            ChangeRefusal::NotCaughtUp(id) => MembershipRefusal::NotCaughtUp(id),
            ChangeRefusal::WouldLoseQuorum { responsive, voters } => {
                MembershipRefusal::WouldLoseQuorum { responsive, voters }
            }
            ChangeRefusal::LeadershipLost => MembershipRefusal::LeadershipLost,
        }
    }

    pub(super) fn leader(&self) -> Option<Leader> {
        self.raft.leader().and_then(|id| self.leader_of(id))
    }

    fn leader_of(&self, id: MemberId) -> Option<Leader> {
        let member = self.raft.configuration().member(id)?;
        Some(Leader {
            member_id: id,
            node: member.node,
            client_address: member.client_address.clone(),
        })
    }
}
