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
    /// Counts how often the node has begun to lead on this stream.
    pub epoch: u64,
    /// The version of the last [`ParkedOperationsReport`] of this epoch that is committed.
    pub confirmed: u64,
}

/// The current parked set of the leader's replicator. Its copies of the parked operations are on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParkedOperationsReport {
    /// The set.
    pub set: Arc<ParkedOperationSet>,
    /// The epoch from whose committed set the replicator has started.
    pub epoch: u64,
    /// Higher in every report. A [`ReplicatorProgress`](crate::ReplicatorProgress) names the report that it depends on.
    pub version: u64,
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
            turn: self.epoch,
            confirmed_version: self.confirmed,
        }
    }

    pub(crate) fn decode(message: v1::CommittedParking) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            set: message.set.map(decode).transpose()?,
            epoch: message.turn,
            confirmed: message.confirmed_version,
        })
    }
}

impl ParkedOperationsReport {
    pub(crate) fn encode(&self) -> v1::ParkingReport {
        v1::ParkingReport {
            set: encode(&self.set),
            turn: self.epoch,
            version: self.version,
        }
    }

    pub(crate) fn decode(message: v1::ParkingReport) -> Result<Self, MalformedReplicationMessage> {
        Ok(Self {
            set: decode(message.set)?,
            epoch: message.turn,
            version: message.version,
        })
    }
}

fn encode(set: &ParkedOperationSet) -> Bytes {
    let mut out = Vec::new();
    set.encode(&mut out);
    out.into()
}

fn decode(mut bytes: Bytes) -> Result<Arc<ParkedOperationSet>, MalformedReplicationMessage> {
    let set = ParkedOperationSet::decode(&mut bytes)
        .ok()
        .filter(|_| bytes.is_empty());
    set.map(Arc::new).ok_or(MalformedReplicationMessage(
        "the set of parked operations is invalid",
    ))
}
