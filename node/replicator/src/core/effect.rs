//! Outputs of the core.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use raftlog_executors::{
    ExecutionEffect, ExecutorDiagnosticEvent, ExecutorRequest, ExecutorSnapshotState, ExecutorStateLostError,
};
use raftlog_history::{
    ChunkCompressionJob, ChunkDecompressionJob, HistoryForkPoint, LogStorageNotice, OperationFetchError,
    ReplicatorLogEffect, TooManyPendingError,
};
use raftlog_model::ids::{ClusterId, MemberId, NodeNumber, OperationIndex};
use raftlog_replicate_log::proposal::ReplicatorProposal;
use raftlog_replicate_log::version::VersionMismatch;
use raftlog_replicate_log::{
    LogOperation, OperationPosition, ReplicatorPosition, ReplicatorProgress, ReplicatorStreamId,
};
use raftlog_storage::{DiskIoOp, DiskOpId};
use thiserror::Error;

use super::event::{OperationFetchId, ReadIndexId};

/// An action for the driver, which carries out effects one after the other, in order.
#[derive(Debug)]
pub enum ReplicatorCoreEffect {
    /// Execute this operation on the disk. [`ReplicatorCoreEvent::Disk`](super::ReplicatorCoreEvent::Disk) returns the result. Operations
    /// reach the disk in this order.
    Disk(DiskOpId, DiskIoOp),
    /// Run this, preferably on another thread. [`ReplicatorCoreEvent::Compressed`](super::ReplicatorCoreEvent::Compressed) returns the result. Only one is pending at a
    /// time.
    Compress(ChunkCompressionJob),
    /// Run this, and report [`ReplicatorCoreEvent::Decompressed`](super::ReplicatorCoreEvent::Decompressed).
    Decompress(ChunkDecompressionJob),
    /// Carry this out, and return the result as [`ReplicatorCoreEvent::Searched`](super::ReplicatorCoreEvent::Searched).
    Search(raftlog_history::ErasureChunkSearch),
    /// Send the position to the node, before anything else on the stream.
    Position(ReplicatorStreamId, ReplicatorPosition),
    /// Send the progress to the node. Only the latest progress matters.
    Progress(ReplicatorStreamId, ReplicatorProgress),
    /// Send the node this proposal, in place of an earlier one of its proposer that was not sent yet.
    Propose(ReplicatorStreamId, ReplicatorProposal),
    /// Send the node the snapshot that it requested. Only the latest snapshot matters.
    Snapshot(ReplicatorStreamId, OutgoingExecutorSnapshot),
    /// Request a read index from the node.
    RequestReadIndex(ReplicatorStreamId, ReadIndexId),
    /// End the stream.
    Close(ReplicatorStreamId, NodeStreamRejection),
    /// Pass this on to the executor.
    Executor(ExecutorRequest),
    /// Pass a query to the executor, and its response to the node.
    Query {
        /// The stream that the query came on.
        stream: ReplicatorStreamId,
        /// The node's ID for the query.
        id: u64,
        /// The last executed operation. The response must come from this state or a later state.
        executed: OperationPosition,
        /// The query, which only the executor interprets.
        query: Bytes,
    },
    /// A log line about the progress of operations. It precedes the [`ExecutorRequest::Execute`] that results from it.
    Trace(ReplicatorProgressMessage),
    /// The response to [`ReplicatorCoreEvent::Fetch`](super::ReplicatorCoreEvent::Fetch).
    Fetched {
        /// The request's ID.
        id: OperationFetchId,
        /// Consecutive operations from the requested index on; empty if that index is not committed yet.
        result: Result<Vec<LogOperation>, OperationFetchError>,
        /// The commit index.
        commit: OperationIndex,
    },
    /// The response to [`ReplicatorCoreEvent::ReadIndex`](super::ReplicatorCoreEvent::ReadIndex). Every operation that the cluster
    /// acknowledged before the request is at or below this index, and committed here.
    ReadIndexReady(ReadIndexId, Result<OperationIndex, ReadIndexError>),
    /// Send [`ReplicatorCoreEvent::Wake`](super::ReplicatorCoreEvent::Wake) after this delay. Only one delay is pending at a time.
    WakeIn(Duration),
    /// Print this line in the log.
    Notice(ReplicatorNotice),
    /// Print this reason and exit: the replicator must not continue. No effect follows.
    Fatal(String),
    /// Mark the data directory for quarantine at the next start, print the reason and exit: the cluster was
    /// recovered without some of the committed operations in it. No effect follows.
    Quarantine {
        /// The cluster that the data directory belongs to.
        cluster: ClusterId,
        /// The reason, for users.
        why: String,
        /// The next start keeps the history up to here. Without it, the replicator starts empty.
        fork: Option<HistoryForkPoint>,
    },
    /// The shutdown that [`ReplicatorCoreEvent::Stop`](super::ReplicatorCoreEvent::Stop) requested is complete.
    Stopped,
}

impl From<ReplicatorLogEffect> for ReplicatorCoreEffect {
    fn from(effect: ReplicatorLogEffect) -> Self {
        match effect {
            ReplicatorLogEffect::Disk(id, op) => Self::Disk(id, op),
            ReplicatorLogEffect::Compress(compression) => Self::Compress(compression),
            ReplicatorLogEffect::Decompress(job) => Self::Decompress(job),
            ReplicatorLogEffect::Search(search) => Self::Search(search),
            ReplicatorLogEffect::WakeIn(delay) => Self::WakeIn(delay),
            ReplicatorLogEffect::Committed(commit) => {
                Self::Trace(ReplicatorProgressMessage::Committed(commit))
            }
            ReplicatorLogEffect::Notice(notice) => Self::Notice(ReplicatorNotice::Log(notice)),
        }
    }
}

impl From<ExecutionEffect> for ReplicatorCoreEffect {
    fn from(effect: ExecutionEffect) -> Self {
        match effect {
            ExecutionEffect::Disk(id, op) => Self::Disk(id, op),
            ExecutionEffect::Propose(stream, proposal) => Self::Propose(stream, proposal),
            ExecutionEffect::Request(order) => Self::Executor(order),
            ExecutionEffect::Notice(notice) => Self::Notice(ReplicatorNotice::Execution(notice)),
        }
    }
}

/// Log lines that show the progress of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicatorProgressMessage {
    /// The node sent a batch of operations.
    Replicated {
        /// The node that sent it.
        from: NodeNumber,
    },
    /// The commit index moved to this operation.
    Committed(OperationIndex),
}

/// Why the replicator ended a node's stream. These texts are released log lines, so they keep their words.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NodeStreamRejection {
    /// The node and the data directory belong to different clusters.
    #[error(
        "node {node} belongs to cluster {theirs}, this replicator's data folder to cluster {ours}: give the node its own \
         replicator, or, if you can lose that folder's history and parked operations, this replicator an empty data folder; keep the \
         old one, which may be the only copy of that history"
    )]
    WrongCluster {
        /// The node's number.
        node: NodeNumber,
        /// Its cluster.
        theirs: ClusterId,
        /// The data directory's cluster.
        ours: ClusterId,
    },
    /// The node's cluster was recovered from the cluster of this data directory, but its log differs from the
    /// operations that are committed here.
    #[error(
        "cluster {theirs} of node {node} was recovered from cluster {ours}, and this replicator holds a different history, \
         committed up to index {commit}; it may be the only copy of operations that the recovery left out; if you can lose them, move its \
         data folder away, so that the replicator receives and executes the cluster's operations"
    )]
    DivergedHistory {
        /// The node's number.
        node: NodeNumber,
        /// Its cluster.
        theirs: ClusterId,
        /// The data directory's cluster.
        ours: ClusterId,
        /// The commit index of this replicator.
        commit: OperationIndex,
    },
    /// The node is not this replicator's own node.
    #[error(
        "node {node} called the replicator of node {ours}: check --replicator of the node and --id of the replicator"
    )]
    WrongNode {
        /// The node's number.
        node: NodeNumber,
        /// The number of the replicator's own node.
        ours: NodeNumber,
    },
    /// The node has another version.
    #[error(transparent)]
    OtherVersion(VersionMismatch),
    /// The node violated the protocol.
    #[error("node {node} broke the ReplicateLog protocol: {what}")]
    Protocol {
        /// The node's number.
        node: NodeNumber,
        /// The violation.
        what: String,
    },
    /// The node opened another stream.
    #[error("replaced by a newer stream from node {node}")]
    Replaced {
        /// The node's number.
        node: NodeNumber,
    },
    /// The executor has lost its state.
    #[error(transparent)]
    NeedsState(ExecutorStateLostError),
    /// The executor needs a snapshot, which the node learns from the position on the next stream.
    #[error("the executor goes on from a snapshot that covers operation {index}")]
    NeedsSnapshot {
        /// An operation that the executor cannot get from the log, or only after a long time.
        index: OperationIndex,
    },
    /// The executor failed to restore a snapshot.
    #[error("the executor did not restore the snapshot: {why}")]
    NotRestored {
        /// The reason.
        why: String,
    },
    /// The replicator shuts down.
    #[error("the replicator is stopping")]
    Stopping,
}

/// The snapshot that a node requested by [`ToReplicator::TakeSnapshot`](super::ToReplicator::TakeSnapshot).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingExecutorSnapshot {
    /// The node's ID for the request.
    pub id: u64,
    /// The last operation in the snapshot.
    pub position: OperationPosition,
    /// The executor's state after that operation.
    pub state: ExecutorSnapshotState,
}

/// Why there is no read index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadIndexError {
    /// The node is not connected, or knows no leader.
    #[error(
        "there is no leader to confirm the commit index: try again later, or read with allow_stale (stale=true, --stale)"
    )]
    NoLeader,
    /// Too many reads are waiting.
    #[error(transparent)]
    Busy(TooManyPendingError),
}

/// Events that are printed in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicatorNotice {
    /// A node's stream was accepted, and the node and the replicator are paired.
    Paired {
        /// The node's number.
        node: NodeNumber,
        /// The node's member ID.
        member: MemberId,
        /// The cluster of both.
        cluster: ClusterId,
        /// The member ID that the replicator was paired with before, if it was another.
        before: Option<MemberId>,
    },
    /// The node's cluster was recovered from the replicator's cluster, and has every operation that is
    /// committed here.
    Adopted {
        /// The node's number.
        node: NodeNumber,
        /// The replicator's previous cluster.
        before: ClusterId,
        /// The replicator's new cluster.
        cluster: ClusterId,
        /// The commit index of this replicator.
        index: OperationIndex,
    },
    /// The node's log ends before the replicator's commit index.
    Waiting {
        /// The node's number.
        node: NodeNumber,
        /// The operation that the node must receive first.
        until: OperationIndex,
    },
    /// An event of the log.
    Log(LogStorageNotice),
    /// An event of execution.
    Execution(ExecutorDiagnosticEvent),
    /// A node's stream was rejected.
    Rejected(NodeStreamRejection),
}

impl fmt::Display for ReplicatorNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paired {
                node,
                member,
                cluster,
                before: None,
            } => {
                write!(
                    f,
                    "Node {node} is paired with its replicator: member {member} of cluster {cluster}"
                )
            }
            Self::Paired {
                node,
                member,
                cluster,
                before: Some(before),
            } => write!(
                f,
                "Node {node} is paired with its replicator: member {member} of cluster {cluster}, which was member {before}"
            ),
            Self::Adopted {
                node,
                before,
                cluster,
                index,
            } => write!(
                f,
                "Node {node} is of cluster {cluster}, which was recovered from cluster {before}: its replicator goes on \
                 after index {index}"
            ),
            Self::Waiting { node, until } => write!(
                f,
                "Node {node} holds less than its replicator has committed: waiting until it holds index {until}"
            ),
            Self::Log(notice) => notice.fmt(f),
            Self::Execution(notice) => notice.fmt(f),
            Self::Rejected(rejection) => write!(f, "Refused a ReplicateLog stream: {rejection}"),
        }
    }
}
