//! The one way in which a replicator changes the log. It sends a [`ReplicatorProposal`], and its node, which leads, a [`ProposalAnswer`].
//!
//! Each [`Proposer`] works in **epochs**, which the node begins and ends. An epoch lies within one term and one stream, and begins from
//! committed state. So nobody else changes the state that a proposal builds on, except as its precondition says:
//!
//! | change | its epoch begins with | precondition |
//! | --- | --- | --- |
//! | checkpoint | [`ConsumersControl::Begin`](crate::ConsumersControl::Begin) | the previous proposal of the consumers has its answer |
//! | cutoffs | the same | that, and their rules are still those of the leader |
//! | firings | the same | no operation after [`read_through`](DueScheduleBatch::read_through) concerns the schedule |
//! | outputs | [`ToReplicator::OutputsWanted`](crate::ToReplicator::OutputsWanted) | the log has exactly [`after`](StateMachineOutputBatch::after) outputs |
//! | parked set | [`ToReplicator::Parking`](crate::ToReplicator::Parking) | the replicator's progress names this proposal |
//!
//! The node holds a proposal until it may be appended, so no proposer retries. Firings, and cutoffs while expiry has an obstacle, would be
//! outdated by then, and so are rejected at once. There is no answer after the end of the epoch, and none to a held proposal that the next
//! one replaces.
//!
//! Execution marks and ticks need no proposal. They follow from the [progress](crate::ReplicatorProgress), so ticks go on while the
//! replicator is away.

use std::sync::Arc;

use raftlog_model::clock::ClockCorrections;
use raftlog_model::ids::OperationIndex;
use raftlog_model::parked::ParkedOperationSet;
pub use raftlog_model::rejection::AppendRejection;
use raftlog_proto::v1::{self, replicator_proposal::Change};
use raftlog_time::UnixMicros;

use crate::consumers::ConsumerCheckpoint;
use crate::expiry::{ExpiryRecord, decode_record};
use crate::schedule_batch::DueScheduleBatch;
use crate::{MalformedReplicationMessage, StateMachineOutputBatch, decode_corrections, parking};

/// A change that a replicator wants in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatorProposal {
    /// The epoch of its proposer.
    pub epoch: u64,
    /// Chosen by the proposer.
    pub number: u64,
    /// The change, with its precondition.
    pub change: ProposedChange,
}

/// The kinds of proposals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposedChange {
    /// Changes of the table of consumers.
    Checkpoint(ConsumerCheckpoint),
    /// The next `$expire` operation. It takes the place of a checkpoint, so that it passes no operation that a stored consumer needs.
    Cutoffs(Arc<ExpiryRecord>),
    /// The next due schedules.
    Firings(DueScheduleBatch),
    /// The next outputs of the state machine.
    Outputs(StateMachineOutputBatch),
    /// The executor's whole parked set. Its copies of the parked operations are on disk.
    Parked(Arc<ParkedOperationSet>),
}

/// The parts of a replicator that propose changes. The proposals of each are appended in their order, and wait for no other proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposer {
    /// Proposes checkpoints and cutoffs.
    Consumers,
    /// Proposes firings.
    Schedules,
    /// Proposes outputs.
    StateMachine,
    /// Proposes the parked set.
    Executor,
}

/// Identifies a proposal on its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposalId {
    /// The sender.
    pub proposer: Proposer,
    /// See [`ReplicatorProposal::epoch`].
    pub epoch: u64,
    /// See [`ReplicatorProposal::number`].
    pub number: u64,
}

/// The node's answer. It comes once all that was appended for the proposal is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProposalAnswer {
    /// The proposal.
    pub id: ProposalId,
    /// What has become of it.
    pub outcome: ProposalOutcome,
    /// The leader's log at the time of the answer.
    pub log_end: LogEnd,
}

/// What has become of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// All of it is committed, or needed no entry.
    Committed,
    /// That is true of this many firings at the start of the batch, at least one. The next was rejected, and the rest discarded.
    PartlyCommitted(usize, AppendRejection),
    /// Nothing was appended.
    Rejected(AppendRejection),
}

/// The end of the leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogEnd {
    /// The last operation, which may be uncommitted.
    pub index: OperationIndex,
    /// The log time. No later operation has an earlier time.
    pub time: UnixMicros,
    /// The corrections for due times.
    pub corrections: ClockCorrections,
}

impl Proposer {
    /// All proposers.
    pub const ALL: [Self; 4] = [
        Self::Consumers,
        Self::Schedules,
        Self::StateMachine,
        Self::Executor,
    ];

    fn encode(self) -> i32 {
        i32::from(match self {
            Self::Consumers => v1::Proposer::Consumers,
            Self::Schedules => v1::Proposer::Schedules,
            Self::StateMachine => v1::Proposer::StateMachine,
            Self::Executor => v1::Proposer::Executor,
        })
    }
}

impl ProposalOutcome {
    /// The outcome of a proposal of which `committed` parts precede the first that was rejected.
    pub fn ended_by(rejection: AppendRejection, committed: usize) -> Self {
        match committed {
            0 => Self::Rejected(rejection),
            _ => Self::PartlyCommitted(committed, rejection),
        }
    }
}

impl ReplicatorProposal {
    /// The ID that its answer has.
    pub fn id(&self) -> ProposalId {
        let proposer = match self.change {
            ProposedChange::Checkpoint(_) | ProposedChange::Cutoffs(_) => Proposer::Consumers,
            ProposedChange::Firings(_) => Proposer::Schedules,
            ProposedChange::Outputs(_) => Proposer::StateMachine,
            ProposedChange::Parked(_) => Proposer::Executor,
        };
        ProposalId {
            proposer,
            epoch: self.epoch,
            number: self.number,
        }
    }

    pub(crate) fn encode(self) -> v1::ReplicatorProposal {
        let change = match self.change {
            ProposedChange::Checkpoint(checkpoint) => Change::Checkpoint(checkpoint.encode()),
            ProposedChange::Cutoffs(record) => Change::Cutoffs(record.encode().into()),
            ProposedChange::Firings(batch) => Change::Firings(batch.encode()),
            ProposedChange::Outputs(batch) => Change::Outputs(batch.encode()),
            ProposedChange::Parked(set) => Change::Parked(parking::encode(&set)),
        };
        v1::ReplicatorProposal {
            epoch: self.epoch,
            number: self.number,
            change: Some(change),
        }
    }

    pub(crate) fn decode(proposal: v1::ReplicatorProposal) -> Result<Self, MalformedReplicationMessage> {
        const EMPTY: MalformedReplicationMessage = MalformedReplicationMessage("a proposal has no change");
        let change = match proposal.change.ok_or(EMPTY)? {
            Change::Checkpoint(checkpoint) => {
                ProposedChange::Checkpoint(ConsumerCheckpoint::decode(checkpoint)?)
            }
            Change::Cutoffs(record) => {
                ProposedChange::Cutoffs(Arc::new(decode_record(&record)?.ok_or(EMPTY)?))
            }
            Change::Firings(batch) => ProposedChange::Firings(DueScheduleBatch::decode(batch)?),
            Change::Outputs(batch) => ProposedChange::Outputs(StateMachineOutputBatch::decode(batch)?),
            Change::Parked(set) => ProposedChange::Parked(parking::decode(set)?),
        };
        Ok(Self {
            epoch: proposal.epoch,
            number: proposal.number,
            change,
        })
    }
}

impl ProposalAnswer {
    pub(crate) fn encode(&self) -> v1::ProposalAnswer {
        let (committed, rejection) = match self.outcome {
            ProposalOutcome::Committed => (0, None),
            ProposalOutcome::PartlyCommitted(committed, rejection) => (committed, Some(rejection)),
            ProposalOutcome::Rejected(rejection) => (0, Some(rejection)),
        };
        let rejection = match rejection {
            None => v1::AppendRejection::Unspecified,
            Some(AppendRejection::Blocked) => v1::AppendRejection::Blocked,
            Some(AppendRejection::Early) => v1::AppendRejection::Early,
            Some(AppendRejection::Superseded) => v1::AppendRejection::Superseded,
            Some(AppendRejection::Outdated) => v1::AppendRejection::Outdated,
        };
        v1::ProposalAnswer {
            proposer: self.id.proposer.encode(),
            epoch: self.id.epoch,
            number: self.id.number,
            rejection: rejection.into(),
            committed: committed as u64,
            time_micros: self.log_end.time.0,
            last_index: self.log_end.index.0,
            clock_corrections: self.log_end.corrections.encode().into(),
        }
    }

    pub(crate) fn decode(answer: &v1::ProposalAnswer) -> Result<Self, MalformedReplicationMessage> {
        const UNKNOWN: MalformedReplicationMessage =
            MalformedReplicationMessage("an answer has an unknown proposer or reason");
        let proposer = Proposer::ALL
            .into_iter()
            .find(|it| it.encode() == answer.proposer);
        let rejection = match v1::AppendRejection::try_from(answer.rejection).map_err(|_| UNKNOWN)? {
            v1::AppendRejection::Unspecified => None,
            v1::AppendRejection::Blocked => Some(AppendRejection::Blocked),
            v1::AppendRejection::Early => Some(AppendRejection::Early),
            v1::AppendRejection::Superseded => Some(AppendRejection::Superseded),
            v1::AppendRejection::Outdated => Some(AppendRejection::Outdated),
        };
        let committed = usize::try_from(answer.committed).unwrap_or(usize::MAX);
        Ok(Self {
            id: ProposalId {
                proposer: proposer.ok_or(UNKNOWN)?,
                epoch: answer.epoch,
                number: answer.number,
            },
            outcome: rejection.map_or(ProposalOutcome::Committed, |it| {
                ProposalOutcome::ended_by(it, committed)
            }),
            log_end: LogEnd {
                index: OperationIndex(answer.last_index),
                time: UnixMicros(answer.time_micros),
                corrections: *decode_corrections(&answer.clock_corrections)?,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_proposal_and_answer_survives_a_round_trip() {
        let changes = [
            ProposedChange::Checkpoint(ConsumerCheckpoint {
                changes: Arc::default(),
                is_last: true,
            }),
            ProposedChange::Cutoffs(Arc::default()),
            ProposedChange::Firings(DueScheduleBatch::default()),
            ProposedChange::Outputs(StateMachineOutputBatch::new(7, Vec::new())),
            ProposedChange::Parked(Arc::default()),
        ];
        let outcomes = [
            ProposalOutcome::Committed,
            ProposalOutcome::Rejected(AppendRejection::Blocked),
            ProposalOutcome::PartlyCommitted(2, AppendRejection::Early),
            ProposalOutcome::Rejected(AppendRejection::Outdated),
            ProposalOutcome::Rejected(AppendRejection::Superseded),
        ];
        for (change, outcome) in changes.into_iter().zip(outcomes) {
            let proposal = ReplicatorProposal {
                epoch: 3,
                number: 4,
                change,
            };
            let answer = ProposalAnswer {
                id: proposal.id(),
                outcome,
                log_end: LogEnd {
                    index: OperationIndex(5),
                    time: UnixMicros(6),
                    corrections: ClockCorrections::default(),
                },
            };
            assert_eq!(
                ReplicatorProposal::decode(proposal.clone().encode()),
                Ok(proposal)
            );
            assert_eq!(ProposalAnswer::decode(&answer.encode()), Ok(answer));
        }
    }

    #[test]
    fn an_unknown_reason_is_not_taken_for_a_commit() {
        let answer = v1::ProposalAnswer {
            proposer: Proposer::Consumers.encode(),
            rejection: 99,
            ..v1::ProposalAnswer::default()
        };
        assert!(ProposalAnswer::decode(&answer).is_err());
        assert!(ProposalAnswer::decode(&v1::ProposalAnswer::default()).is_err());
        assert!(ReplicatorProposal::decode(v1::ReplicatorProposal::default()).is_err());
    }
}
