//! The answers that a leader holds back. A proposal is answered once its entry is committed.
//!
//! Some refusals are final: a client does not retry them, and takes them to mean that no attempt of its submission was appended. So each
//! waits until
//!
//! - the operation that it rests on is committed, because another leader could still truncate that operation;
//! - the leader has committed in its term, because until then another member may hold an earlier attempt that can still be committed;
//! - a quorum has confirmed the leader, because a newer leader may have appended an earlier attempt.

use std::collections::VecDeque;

use raftlog_planted::plant;
use raftlog_raft::ids::{LogIndex, OperationIndex, RequestId};
use raftlog_raft::message::NO_ROUND;
use raftlog_time::{MonotonicTime, UnixMicros};

use super::Replica;
use crate::consensus::{Effect, Log};
use crate::entry::{Entry, Payload};
use crate::proposal::{ClientEffect, Committed, Refusal};

/// Maximum number of refusals that wait. Clients retry further submissions.
const REFUSALS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// The proposals that wait for the commit of an entry, in the order of the log.
    proposals: VecDeque<(LogIndex, RequestId)>,
    /// The final refusals, each with the round that a quorum has to acknowledge; [`NO_ROUND`] if a lease has confirmed the leader.
    refusals: Vec<(RequestId, FinalRefusal, u64)>,
}

/// A refusal that a retry would not change.
#[derive(Debug)]
pub(super) struct FinalRefusal {
    pub(super) refusal: Refusal,
    /// The refusal holds once this operation is committed. It is 0 if the refusal depends on no operation.
    pub(super) rests_on: OperationIndex,
}

impl FinalRefusal {
    /// The key was used for other operations, which begin at `first`.
    pub(super) fn key_reused(first: OperationIndex) -> Self {
        Self {
            refusal: Refusal::KeyReused(first),
            rests_on: first,
        }
    }
}

impl Waiting {
    pub(super) fn assert_invariants(&self, log: &Log) {
        let last = self.proposals.back();
        assert!(
            last.is_none_or(|&(index, _)| index <= log.last().index),
            "proposals wait for entries of the log"
        );
    }

    pub(super) fn answer_committed(&mut self, log: &Log, effects: &mut Vec<Effect>) {
        let count = self.proposals.partition_point(|&(at, _)| at <= log.committed());
        let committed = self.proposals.drain(..count);
        effects.extend(committed.map(|(at, id)| answer(id, Ok(committed_at(log, at)))));
    }

    pub(super) fn answer_confirmed(
        &mut self,
        log: &Log,
        round: impl FnOnce() -> Option<u64>,
        effects: &mut Vec<Effect>,
    ) {
        if !self.refusals.is_empty()
            && let Some(confirmed) = round()
        {
            let committed = log.committed_operations();
            let settled = self.refusals.extract_if(.., |(_, refused, round)| {
                refused.rests_on <= committed && *round <= confirmed
            });
            effects.extend(settled.map(|(id, refused, _)| answer(id, Err(refused.refusal))));
        }
    }

    /// Answers everything, and the `undecided` proposals, after the leader has stepped down. The outcome of its entries is unknown.
    pub(super) fn abandon(
        self,
        undecided: impl Iterator<Item = RequestId>,
        why: &'static str,
        log: &Log,
        effects: &mut Vec<Effect>,
    ) {
        let lost = Refusal::LeadershipLost;
        plant!(log.state().planted, LostLeadershipDenied, let lost = Refusal::NotAppended(why));
        effects.extend(
            self.proposals
                .iter()
                .map(|&(_, id)| answer(id, Err(lost.clone()))),
        );
        for id in undecided.chain(self.refusals.iter().map(|&(id, ..)| id)) {
            let refusal = Refusal::NotAppended("the leader has stepped down before it could decide");
            effects.push(answer(id, Err(refusal)));
        }
    }
}

impl Replica {
    pub(super) fn answer(&mut self, id: RequestId, result: Result<Committed, Refusal>) {
        self.raft.emit(ClientEffect::Answer(id, result));
    }

    pub(super) fn answer_after_commit(&mut self, id: RequestId, at: LogIndex) {
        let is_committed = at <= self.commit();
        plant!(self.config().planted, AnsweredAtAppend, let is_committed = true);
        if is_committed {
            return self.answer(id, Ok(committed_at(self.log(), at)));
        }
        // Only a duplicate goes anywhere but to the end.
        let proposals = &mut self.raft.application_mut().0.waiting.proposals;
        proposals.insert(proposals.partition_point(|&(earlier, _)| earlier <= at), (at, id));
    }

    /// Answers a duplicate of the operation `first` once that is committed. If it is committed already, `adjust` completes the answer.
    pub(super) fn answer_duplicate(
        &mut self,
        id: RequestId,
        first: OperationIndex,
        adjust: impl FnOnce(&mut Committed),
    ) {
        let log = self.log();
        let mut committed = match log.log_index_of(first) {
            Some(at) if at > log.committed() => return self.answer_after_commit(id, at),
            Some(at) => committed_at(log, at),
            // Only a snapshot still covers it: its log index and term are at most those of the base.
            None => Committed {
                operation_index: first,
                log_index: log.base().position.index,
                term: log.base().position.term,
                time: UnixMicros::default(),
                not_compared: false,
            },
        };
        adjust(&mut committed);
        self.answer(id, Ok(committed));
    }

    /// Answers a proposal that has the sequence of the committed operation `first`, and possibly other data.
    pub(super) fn answer_not_compared(&mut self, id: RequestId, first: OperationIndex) {
        self.answer_duplicate(id, first, |committed| committed.not_compared = true);
    }

    /// Answers with a final refusal once that is certain, as the top of this file describes.
    pub(super) fn refuse_for_good(&mut self, now: MonotonicTime, id: RequestId, refused: FinalRefusal) {
        let has_lease = self.has_lease(now);
        let is_certain = has_lease && refused.rests_on <= self.log().committed_operations();
        plant!(self.config().planted, RefusalUnconfirmed, let is_certain = true);
        if is_certain {
            return self.answer(id, Err(refused.refusal));
        }
        if self.application().waiting.refusals.len() >= REFUSALS_MAX {
            return self.answer(id, Err(Refusal::Backpressure));
        }
        let round = if has_lease {
            NO_ROUND
        } else {
            self.raft.request_round()
        };
        let (hooks, _) = self.raft.application_mut();
        hooks.waiting.refusals.push((id, refused, round));
    }
}

fn answer(id: RequestId, result: Result<Committed, Refusal>) -> Effect {
    Effect::Application(ClientEffect::Answer(id, result))
}

/// The answer for the committed entry at `at`. It names the first operation of the entry, whereas `Entry::operation_index` is the last.
fn committed_at(log: &Log, at: LogIndex) -> Committed {
    let (operation_index, time) = if let Some(Entry {
        operation_index: last,
        payload: Payload::Submission(submission),
        ..
    }) = log.entry(at)
    {
        (*last + 1 - submission.operations.count(), submission.time)
    } else {
        // A new session has no operation, and gets the index of the last operation before it.
        let before = log.operation_index_at(at - 1);
        (log.operation_index_at(at).min(before + 1), UnixMicros::default())
    };
    Committed {
        operation_index,
        time,
        log_index: at,
        term: log.term_at(at).expect("a committed entry is in the log"),
        not_compared: false,
    }
}
