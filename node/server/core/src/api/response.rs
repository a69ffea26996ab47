//! Results of requests, and the reasons why requests are rejected.

use bytes::Bytes;
use raftlog_model::ids::{ClusterId, MemberId, OperationIndex, Term};
use raftlog_model::table::ReplicatedKvTable;
use raftlog_raft::membership::LeaderInfo;
use raftlog_storage::snapshots::StoredSnapshotManifest;

use super::{ExecutorQueryRejection, OperationPosition};

/// A completed transfer of leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderTransferResponse {
    /// The new leader.
    pub leader: LeaderInfo,
    /// The new leader's term.
    pub term: Term,
}

/// Why leadership was not transferred.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaderTransferError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<LeaderInfo>,
    },
    /// The target cannot lead, for this reason.
    BadTarget(String),
    /// The transfer timed out, or another node was elected. The text is for people.
    Failed(String),
}

/// A snapshot on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedSnapshot {
    /// Its manifest.
    pub manifest: StoredSnapshotManifest,
    /// The last operation in it.
    pub position: OperationPosition,
    /// Its consumers; `None` for a snapshot that has only just come from the leader.
    pub table: Option<ReplicatedKvTable>,
}

/// Why a request for a snapshot failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeSnapshotError {
    /// The node belongs to no cluster.
    Unformed,
    /// Too many requests are pending.
    Busy,
    /// The replicator, which has the state, is not connected.
    NoReplicator,
    /// No operation is executed, so there is no state.
    NothingExecuted,
    /// The attempt failed, for this reason.
    Failed(&'static str),
    /// The snapshot was not on disk in time. It may still be completed later.
    TimedOut,
}

/// The executor's response to a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateMachineQueryResult {
    /// At most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub result: Bytes,
    /// The last operation that the executor had executed.
    pub index: OperationIndex,
    /// The term of that operation.
    pub term: Term,
}

/// Why a query failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateMachineQueryError {
    /// No leader has returned the read index.
    NoLeader {
        /// The leader, if it is known.
        leader: Option<LeaderInfo>,
    },
    /// Too many queries are pending.
    Backpressure,
    /// This node's replicator is not connected, or has disconnected.
    NoReplicator,
    /// The leader did not return the read index in time.
    NotReadInTime,
    /// The replicator has not executed the operations up to the read index in time.
    NotExecutedInTime {
        /// The read index.
        index: OperationIndex,
        /// The last operation that the replicator has executed; `None` while it is not connected.
        executed: Option<OperationIndex>,
    },
    /// The replicator did not respond to the query in time.
    NotAnsweredInTime,
    /// The executor rejected the query.
    Executor(ExecutorQueryRejection),
}

/// Why a bootstrap request was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapRejection {
    /// The node already belongs to this cluster, which has another ID or other initial members than the request.
    AlreadyFormed(ClusterId),
    /// The request is for another member. This is the node's own ID.
    WrongMember(MemberId),
    /// The members are no valid configuration, or this node is not among them. The text is for people.
    Invalid(String),
}

/// The table of consumers at a node's commit index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedConsumerTable {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The consumers.
    pub table: ReplicatedKvTable,
    /// The number of checkpoints that have changed the table.
    pub revision: u64,
    /// The last committed operation.
    pub commit_index: OperationIndex,
}
