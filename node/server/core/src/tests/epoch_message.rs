//! The node's messages about consumers, in a form that tests compare.

use std::sync::Arc;

use raftlog_model::table::ReplicatedKvTableDelta;
use raftlog_replicate_log::ConsumersControl;
use raftlog_replicate_log::proposal::{ProposalOutcome, Proposer};
use raftlog_time::UnixMicros;

use crate::ToReplicator;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EpochMessage {
    Load(Arc<ReplicatedKvTableDelta>),
    Begin(u64),
    Committed,
    Full(bool),
    Handover,
    LogTime(UnixMicros),
    End,
    Other(ToReplicator),
}

impl EpochMessage {
    pub(super) fn of(message: ToReplicator) -> Option<Self> {
        Some(match message {
            // The keys of test tables count as a use of level 6, so that reviews begin.
            ToReplicator::Consumers(ConsumersControl::ReviewExpiry(_)) => return None,
            ToReplicator::Consumers(ConsumersControl::Load(part)) => Self::Load(part),
            ToReplicator::Consumers(ConsumersControl::Begin(epoch)) => Self::Begin(epoch),
            ToReplicator::Consumers(ConsumersControl::Full(is_full)) => Self::Full(is_full),
            ToReplicator::Consumers(ConsumersControl::Handover) => Self::Handover,
            ToReplicator::Consumers(ConsumersControl::LogTime(time)) => Self::LogTime(time),
            ToReplicator::Consumers(ConsumersControl::End) => Self::End,
            ToReplicator::Answer(answer) if answer.id.proposer != Proposer::Consumers => return None,
            ToReplicator::Answer(answer) if answer.outcome == ProposalOutcome::Committed => Self::Committed,
            ToReplicator::Answer(_) | ToReplicator::Consumers(_) => Self::Other(message),
            _ => return None,
        })
    }
}
