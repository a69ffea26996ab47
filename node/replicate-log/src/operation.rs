//! Operations, and places in the log.

use bytes::Bytes;
use raftlog_proto::v1;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_raft::replicated_state::running_hash;

/// One operation of the log, committed or not yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// 1, 2, 3, ...
    pub index: OperationIndex,
    /// Term of the leader that appended it.
    pub term: Term,
    /// [`running_hash`] over all operations up to and including this operation.
    pub running_hash: u64,
    /// The data that the client submitted: 1 byte to 1 MiB.
    pub data: Bytes,
}

/// A place in the log of operations. If two logs have the same place, they are equal up to there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OperationPosition {
    /// Operation index; 0 for the place before the first operation.
    pub index: OperationIndex,
    /// Term of that operation.
    pub term: Term,
    /// [`running_hash`] over all operations up to and including it.
    pub running_hash: u64,
}

/// The description of an executor's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateSnapshot {
    /// The last operation in the state.
    pub place: OperationPosition,
    /// Size of the state in bytes.
    pub size: u64,
}

impl Operation {
    /// Its place in the log.
    pub fn place(&self) -> OperationPosition {
        OperationPosition {
            index: self.index,
            term: self.term,
            running_hash: self.running_hash,
        }
    }

    /// Approximate memory usage in bytes. Limits in bytes refer to this.
    pub fn weight(&self) -> usize {
        const FIXED: usize = 64;
        FIXED + self.data.len()
    }

    /// The running hash that the operation must have if it follows `previous`.
    pub fn expected_hash(&self, previous: OperationPosition) -> u64 {
        running_hash(previous.running_hash, self.index, self.term, &self.data)
    }
}

impl From<Operation> for v1::ReplicatedOperation {
    fn from(operation: Operation) -> Self {
        Self {
            index: operation.index.0,
            term: operation.term.0,
            running_hash: operation.running_hash,
            data: operation.data,
        }
    }
}

impl From<v1::ReplicatedOperation> for Operation {
    fn from(operation: v1::ReplicatedOperation) -> Self {
        Self {
            index: OperationIndex(operation.index),
            term: Term(operation.term),
            running_hash: operation.running_hash,
            data: operation.data,
        }
    }
}

impl From<OperationPosition> for v1::Place {
    fn from(place: OperationPosition) -> Self {
        Self {
            index: place.index.0,
            term: place.term.0,
            running_hash: place.running_hash,
        }
    }
}

impl From<v1::Place> for OperationPosition {
    fn from(place: v1::Place) -> Self {
        Self {
            index: OperationIndex(place.index),
            term: Term(place.term),
            running_hash: place.running_hash,
        }
    }
}

impl From<StateSnapshot> for v1::Snapshot {
    fn from(snapshot: StateSnapshot) -> Self {
        Self {
            place: Some(snapshot.place.into()),
            size: snapshot.size,
        }
    }
}
