//! The node's half of the [exchange of proposals](raftlog_replicate_log::proposal). The module of each kind checks and appends its
//! proposals. This one fences them by their epochs, holds them meanwhile, and answers them.
//!
//! Invariants:
//!
//! - A proposal is appended only in its epoch, and is dropped only with that epoch, or for the next of its proposer.
//! - An answer is sent only in the term of the decision, and once all entries of the proposal are committed.

use std::collections::{BTreeMap, VecDeque};

use anyhow::ensure;
use raftlog_model::ids::{LogIndex, Term};
use raftlog_planted::plant;
use raftlog_replicate_log::proposal::{
    AppendRejection, LogEnd, ProposalAnswer, ProposalId, ProposalOutcome, ProposedChange, Proposer,
    ReplicatorProposal,
};
use raftlog_time::MonotonicTime;

use super::JoinedNodeCore;
use crate::api::{NodeOutput, ToReplicator};

/// The proposals of each proposer's latest epoch on this stream.
#[derive(Debug, Default)]
pub(super) struct OpenProposals(BTreeMap<Proposer, EpochProposals>);

#[derive(Debug)]
struct EpochProposals {
    /// The last that has arrived.
    last: ProposalId,
    /// Its change, until that is decided.
    held: Option<ProposedChange>,
    /// Oldest first. Each has an uncommitted entry, or waits behind one that has, so the limit on uncommitted entries bounds them.
    decided: VecDeque<DecidedProposal>,
}

#[derive(Debug)]
struct DecidedProposal {
    id: ProposalId,
    outcome: ProposalOutcome,
    term: Term,
    /// The answer waits for the commit of this entry.
    awaited: LogIndex,
}

impl OpenProposals {
    fn of(&self, proposer: Proposer, epoch: u64) -> Option<&EpochProposals> {
        self.0
            .get(&proposer)
            .filter(|proposals| proposals.last.epoch == epoch)
    }

    /// The change that waits until it may be appended.
    pub(super) fn held(&self, proposer: Proposer, epoch: u64) -> Option<&ProposedChange> {
        self.of(proposer, epoch)?.held.as_ref()
    }

    /// Whether a proposal has no answer yet.
    pub(super) fn is_unanswered(&self, proposer: Proposer, epoch: u64) -> bool {
        self.of(proposer, epoch)
            .is_some_and(|proposals| proposals.held.is_some() || !proposals.decided.is_empty())
    }

    /// The number of the last proposal that has arrived, or 0.
    pub(super) fn last_number(&self, proposer: Proposer, epoch: u64) -> u64 {
        self.of(proposer, epoch)
            .map_or(0, |proposals| proposals.last.number)
    }
}

/// The decision about a proposal with one entry; `None` if it is held, because the leader has to wait.
pub(super) fn hold_if_blocked(appended: Result<(), AppendRejection>) -> Option<ProposalOutcome> {
    match appended {
        Ok(()) => Some(ProposalOutcome::Committed),
        Err(AppendRejection::Blocked) => None,
        Err(rejection) => Some(ProposalOutcome::Rejected(rejection)),
    }
}

impl JoinedNodeCore {
    /// The epoch in which a proposer's changes count now, if there is one.
    fn epoch_of(&self, now: MonotonicTime, proposer: Proposer) -> Option<u64> {
        let replicator = &self.replicator;
        let epoch = match proposer {
            Proposer::Consumers | Proposer::Schedules => replicator.epochs.current(&self.raft),
            Proposer::StateMachine => self.outputs_epoch(now),
            Proposer::Executor => replicator.feed.executor_epoch(),
        };
        epoch.filter(|_| replicator.feed.is_fed())
    }

    /// Takes a proposal. The error is the replicator's violation of the protocol.
    pub(super) fn proposal_received(
        &mut self,
        now: MonotonicTime,
        proposal: ReplicatorProposal,
    ) -> anyhow::Result<()> {
        let id = proposal.id();
        let Some(epoch) = self.epoch_of(now, id.proposer) else {
            if id.proposer == Proposer::StateMachine {
                // Its epoch is the term, and may go on before the next poll has noticed the pause.
                self.replicator.output_fetcher.forget_request();
            }
            return Ok(());
        };
        if id.epoch < epoch {
            return Ok(());
        }
        ensure!(
            id.epoch == epoch,
            "the replicator proposes a change in epoch {}, which has not begun",
            id.epoch
        );
        let replicator = &mut self.replicator;
        let is_unanswered = replicator.proposals.is_unanswered(id.proposer, epoch);
        match &proposal.change {
            ProposedChange::Checkpoint(checkpoint) => {
                replicator.epochs.take_turn(is_unanswered, checkpoint.is_last)?;
                self.check_checkpoint(checkpoint)?;
            }
            ProposedChange::Cutoffs(record) => {
                replicator.epochs.take_turn(is_unanswered, false)?;
                self.check_cutoffs(record)?;
            }
            ProposedChange::Parked(set) => self.check_parked(set)?,
            ProposedChange::Firings(_) | ProposedChange::Outputs(_) => {}
        }
        let open = &mut self.replicator.proposals.0;
        let earlier = open
            .remove(&id.proposer)
            .filter(|earlier| earlier.last.epoch == epoch);
        let proposals = EpochProposals {
            last: id,
            held: Some(proposal.change),
            decided: earlier.map_or_default(|earlier| earlier.decided),
        };
        open.insert(id.proposer, proposals);
        Ok(())
    }

    /// Decides the held proposal of a proposer if it can, and sends the answers that are due. Returns whether it has decided.
    pub(super) fn poll_proposals(
        &mut self,
        now: MonotonicTime,
        proposer: Proposer,
        outputs: &mut Vec<NodeOutput>,
    ) -> bool {
        let open = self.replicator.proposals.0.remove(&proposer);
        let Some(mut proposals) = open.filter(|it| Some(it.last.epoch) == self.epoch_of(now, proposer))
        else {
            return false;
        };
        let end_before = self.raft.log().last().index;
        let outcome = proposals.held.as_ref().and_then(|change| match change {
            ProposedChange::Checkpoint(checkpoint) => self.append_checkpoint(now, checkpoint),
            ProposedChange::Cutoffs(record) => self.append_cutoffs(now, record, outputs),
            ProposedChange::Firings(batch) => Some(self.append_firings(now, batch, outputs)),
            ProposedChange::Outputs(batch) => self.append_outputs(now, batch, outputs),
            ProposedChange::Parked(set) => self.append_parked(now, set, proposals.last.number),
        });
        if let Some(outcome) = outcome {
            let end = self.raft.log().last().index;
            let awaited = if end > end_before { end } else { LogIndex(0) };
            plant!(AnsweredBeforeCommit, let awaited = LogIndex(0));
            proposals.held = None;
            proposals.decided.push_back(DecidedProposal {
                id: proposals.last,
                outcome,
                term: self.raft.term(),
                awaited,
            });
        }
        while let Some(decided) = proposals.decided.pop_front_if(|it| self.is_committed(it)) {
            self.answer(now, &decided, outputs);
        }
        self.replicator.proposals.0.insert(proposer, proposals);
        outcome.is_some()
    }

    /// Another leader may commit another entry at the same index.
    fn is_committed(&self, decided: &DecidedProposal) -> bool {
        self.raft.is_leader() && self.raft.term() == decided.term && decided.awaited <= self.raft.commit()
    }

    fn answer(&mut self, now: MonotonicTime, decided: &DecidedProposal, outputs: &mut Vec<NodeOutput>) {
        let answer = ProposalAnswer {
            id: decided.id,
            outcome: decided.outcome,
            log_end: LogEnd {
                index: self.raft.log().replicated_state().operation_index,
                time: self.raft.next_time(now),
                corrections: self.raft.clock_corrections(now),
            },
        };
        outputs.push(NodeOutput::Replicator(ToReplicator::Answer(Box::new(answer))));
    }
}
