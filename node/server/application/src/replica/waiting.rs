//! The responses that a leader holds back. A proposal gets its response once its entry is committed.
//!
//! Some rejections are permanent: a client does not retry them, and takes them to mean that no attempt of its submission was appended. So
//! each waits until
//!
//! - the operation that it depends on is committed, because another leader could still truncate that operation;
//! - the leader has committed in its term, because until then another member may hold an earlier attempt that can still be committed;
//! - a quorum has confirmed the leader, because a newer leader may have appended an earlier attempt.

use std::collections::VecDeque;

use raftlog_model::ids::{LogIndex, OperationIndex, RequestId};
use raftlog_planted::plant;
use raftlog_raft::message::NO_ROUND;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::RaftReplica;
use crate::consensus::{ReplicaEffect, ReplicaLog};
use crate::proposal::{CommittedProposal, ProposalEffect, ProposalRejection};

/// Maximum number of rejections that wait. Clients retry further submissions.
const REJECTIONS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct PendingProposalResponses {
    /// The proposals that wait for the commit of an entry, in the order of the log.
    proposals: VecDeque<(LogIndex, RequestId)>,
    /// The permanent rejections, each with the round that a quorum has to acknowledge; [`NO_ROUND`] if a lease has confirmed the leader.
    rejections: Vec<(RequestId, PermanentProposalRejection, u64)>,
}

/// A rejection that a retry would not change.
#[derive(Debug)]
pub(super) struct PermanentProposalRejection {
    pub(super) rejection: ProposalRejection,
    /// The rejection holds once this operation is committed. It is 0 if the rejection depends on no operation.
    pub(super) depends_on: OperationIndex,
}

impl PermanentProposalRejection {
    /// The key was used for other operations, which begin at `first`.
    pub(super) fn key_reused(first: OperationIndex) -> Self {
        Self {
            rejection: ProposalRejection::KeyReused(first),
            depends_on: first,
        }
    }
}

impl PendingProposalResponses {
    pub(super) fn assert_invariants(&self, log: &ReplicaLog) {
        let last = self.proposals.back();
        assert!(
            last.is_none_or(|&(index, _)| index <= log.last().index),
            "proposals wait for entries of the log"
        );
    }

    pub(super) fn respond_committed(&mut self, log: &ReplicaLog, effects: &mut Vec<ReplicaEffect>) {
        let count = self.proposals.partition_point(|&(at, _)| at <= log.committed());
        let committed = self.proposals.drain(..count);
        effects.extend(committed.map(|(at, id)| response_effect(id, Ok(committed_at(log, at)))));
    }

    pub(super) fn respond_confirmed(
        &mut self,
        log: &ReplicaLog,
        round: impl FnOnce() -> Option<u64>,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        if !self.rejections.is_empty()
            && let Some(confirmed) = round()
        {
            let committed = log.committed_operations();
            let settled = self.rejections.extract_if(.., |(_, rejected, round)| {
                rejected.depends_on <= committed && *round <= confirmed
            });
            effects.extend(settled.map(|(id, rejected, _)| response_effect(id, Err(rejected.rejection))));
        }
    }

    /// Responds to all waiting requests, and to the `undecided` proposals, after the leader has stepped down. The outcome of its entries is
    /// unknown.
    pub(super) fn abandon(
        self,
        undecided: impl Iterator<Item = RequestId>,
        effects: &mut Vec<ReplicaEffect>,
    ) {
        let lost = ProposalRejection::LeadershipLost;
        plant!(LostLeadershipDenied, let lost = ProposalRejection::NotAppended("the leader has stepped down"));
        effects.extend(
            self.proposals
                .iter()
                .map(|&(_, id)| response_effect(id, Err(lost.clone()))),
        );
        for id in undecided.chain(self.rejections.iter().map(|&(id, ..)| id)) {
            let rejection =
                ProposalRejection::NotAppended("the leader has stepped down before it could decide");
            effects.push(response_effect(id, Err(rejection)));
        }
    }
}

impl RaftReplica {
    pub(super) fn respond(&mut self, id: RequestId, result: Result<CommittedProposal, ProposalRejection>) {
        self.raft.emit(ProposalEffect::Respond(id, result));
    }

    pub(super) fn respond_after_commit(&mut self, id: RequestId, at: LogIndex) {
        let is_committed = at <= self.commit();
        plant!(AnsweredAtAppend, let is_committed = true);
        if is_committed {
            return self.respond(id, Ok(committed_at(self.log(), at)));
        }
        // Only a duplicate goes anywhere but to the end.
        let proposals = &mut self.raft.application_mut().0.waiting.proposals;
        proposals.insert(proposals.partition_point(|&(earlier, _)| earlier <= at), (at, id));
    }

    /// Responds to a duplicate of the operation `first` once that is committed. If it is committed already, `adjust` completes the
    /// response.
    pub(super) fn respond_to_duplicate(
        &mut self,
        id: RequestId,
        first: OperationIndex,
        adjust: impl FnOnce(&mut CommittedProposal),
    ) {
        let log = self.log();
        let mut committed = match log.log_index_of(first) {
            Some(at) if at > log.committed() => return self.respond_after_commit(id, at),
            Some(at) => committed_at(log, at),
            // Only a snapshot still covers it: its log index and term are at most those of the base.
            None => CommittedProposal {
                operation_index: first,
                log_index: log.base().position.index,
                term: log.base().position.term,
                time: UnixMicros::default(),
                not_compared: false,
            },
        };
        adjust(&mut committed);
        self.respond(id, Ok(committed));
    }

    /// Responds to a proposal that has the sequence of the committed operation `first`, and possibly other data.
    pub(super) fn respond_not_compared(&mut self, id: RequestId, first: OperationIndex) {
        self.respond_to_duplicate(id, first, |committed| committed.not_compared = true);
    }

    /// Responds with a permanent rejection once that is certain, as the top of this file describes.
    pub(super) fn reject_permanently(
        &mut self,
        now: MonotonicTime,
        id: RequestId,
        rejected: PermanentProposalRejection,
    ) {
        let has_lease = self.has_lease(now);
        let is_certain = has_lease && rejected.depends_on <= self.log().committed_operations();
        plant!(RefusalUnconfirmed, let is_certain = true);
        if is_certain {
            return self.respond(id, Err(rejected.rejection));
        }
        if self.application().waiting.rejections.len() >= REJECTIONS_MAX {
            return self.respond(id, Err(ProposalRejection::Backpressure));
        }
        let round = if has_lease {
            NO_ROUND
        } else {
            self.raft.request_round()
        };
        let (hooks, _) = self.raft.application_mut();
        hooks.waiting.rejections.push((id, rejected, round));
    }
}

fn response_effect(id: RequestId, result: Result<CommittedProposal, ProposalRejection>) -> ReplicaEffect {
    ReplicaEffect::Application(ProposalEffect::Respond(id, result))
}

/// The response for the committed entry at `at`. It names the first operation of the entry, whereas `LogEntry::operation_index` is the
/// last.
fn committed_at(log: &ReplicaLog, at: LogIndex) -> CommittedProposal {
    let (operation_index, time) = if let Some(entry) = log.entry(at)
        && let Some(submission) = entry.payload.submission()
    {
        (
            entry.operation_index + 1 - submission.operations.count(),
            submission.time,
        )
    } else {
        // A new session has no operation, and gets the index of the last operation before it.
        let before = log.operation_index_at(at - 1);
        (log.operation_index_at(at).min(before + 1), UnixMicros::default())
    };
    CommittedProposal {
        operation_index,
        time,
        log_index: at,
        term: log.term_at(at).expect("a committed entry is in the log"),
        not_compared: false,
    }
}
