//! The set of parked, dropped and skipped operations on its way between node and replicator. Messages carry the whole set, so that only
//! the latest matters.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_model::parked::{ParkedOperationSet, ParkedOperationState};
use raftlog_proto::v1::{self, ExecutionOutcome};

use crate::MalformedReplicationMessage;

/// The committed set. It belongs to the [`LeadershipUpdate`](crate::LeadershipUpdate) that follows, and to later ones until it is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommittedParkedOperations {
    /// Absent below feature level 3, where the set is not replicated.
    pub set: Option<Arc<ParkedOperationSet>>,
    /// The executor's epoch, which counts how often the node has begun to lead on this stream.
    pub epoch: u64,
}

/// Why an operation that the replicator is done with does not count as executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotExecutedReason {
    /// It is parked.
    Parked,
    /// It was parked, and then dropped.
    Dropped,
    /// It was recorded as a dead letter.
    Skipped,
    /// It is not known whether it was executed.
    Unknown,
}

impl From<ParkedOperationState> for NotExecutedReason {
    fn from(fate: ParkedOperationState) -> Self {
        match fate {
            ParkedOperationState::Waiting
            | ParkedOperationState::Retrying
            | ParkedOperationState::GivenUp => Self::Parked,
            ParkedOperationState::Dropped => Self::Dropped,
            ParkedOperationState::Skipped => Self::Skipped,
        }
    }
}

impl From<NotExecutedReason> for ExecutionOutcome {
    fn from(cause: NotExecutedReason) -> Self {
        match cause {
            NotExecutedReason::Parked => Self::Parked,
            NotExecutedReason::Dropped => Self::Dropped,
            NotExecutedReason::Skipped => Self::Skipped,
            NotExecutedReason::Unknown => Self::Unspecified,
        }
    }
}

impl NotExecutedReason {
    pub(crate) fn encode(self) -> i32 {
        ExecutionOutcome::from(self).into()
    }

    /// Any other number is decoded as `Unknown`.
    pub(crate) fn decode(outcome: i32) -> Self {
        let mut known = [Self::Parked, Self::Dropped, Self::Skipped].into_iter();
        known
            .find(|cause| cause.encode() == outcome)
            .unwrap_or(Self::Unknown)
    }
}

impl CommittedParkedOperations {
    pub(crate) fn encode(&self) -> v1::CommittedParking {
        v1::CommittedParking {
            set: self.set.as_deref().map(encode),
            epoch: self.epoch,
        }
    }

    pub(crate) fn decode(message: v1::CommittedParking) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            set: message.set.map(decode).transpose()?,
            epoch: message.epoch,
        })
    }
}

pub(crate) fn encode(set: &ParkedOperationSet) -> Bytes {
    let mut out = Vec::new();
    set.encode(&mut out);
    out.into()
}

pub(crate) fn decode(mut bytes: Bytes) -> Result<Arc<ParkedOperationSet>, MalformedReplicationMessage> {
    let set = ParkedOperationSet::decode(&mut bytes)
        .ok()
        .filter(|_| bytes.is_empty());
    set.map(Arc::new).ok_or(MalformedReplicationMessage(
        "the set of parked operations is invalid",
    ))
}
