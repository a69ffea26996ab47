//! Outputs of the core.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use raftlog_raft::ids::{ClusterId, MemberId, NodeNumber, OperationIndex, Term};
use raftlog_storage::{FileName, Op, OpId};
use replicate_log::{Cause, Operation, OperationPosition, ParkingReport, Position, Progress};
use thiserror::Error;

use super::event::{FetchId, ReadIndexId, StreamId};
use super::execution::Run;
use super::execution::executor_state::STATE_HEADER_BYTES;
use super::parking::CommandError;
use crate::scheduler::{Command, CommandId, Takeover};

/// An action for the driver, which carries out effects one after the other, in order.
#[derive(Debug)]
pub enum Effect {
    /// Execute this operation on the disk. [`Event::Disk`](super::Event::Disk) returns the result. Operations
    /// reach the disk in this order.
    Disk(OpId, Op),
    /// Send the position to the node, before anything else on the stream.
    Position(StreamId, Position),
    /// Send the progress to the node. Only the latest progress matters.
    Progress(StreamId, Progress),
    /// Send the node the parked set. Only the latest matters.
    Parking(StreamId, ParkingReport),
    /// Send the node the snapshot that it requested. Only the latest snapshot matters.
    Snapshot(StreamId, Snapshot),
    /// Ask the node for a read index.
    AskReadIndex(StreamId, ReadIndexId),
    /// End the stream.
    Close(StreamId, Refusal),
    /// Execute these operations, in order and one at a time. [`Event::Executed`](super::Event::Executed)
    /// reports them.
    Execute(Run),
    /// Revoke every operation that [`Effect::Execute`] handed out and that is not executed: the executor
    /// begins none of them, and aborts the current operation where it can.
    /// [`Event::Released`](super::Event::Released) follows once it has released all of them.
    Revoke,
    /// The executor `http` or `exec` begins a turn with these parked operations. It precedes the first [`Effect::Execute`] of the turn.
    TakeOver {
        /// What earlier turns have left behind.
        takeover: Takeover,
        /// As in [`Run`].
        leader_term: Option<Term>,
    },
    /// Whether the executor may park further operations.
    MayPark(bool),
    /// The answer to [`Event::LoadParked`](super::Event::LoadParked): those of the operations that are parked.
    Loaded(Vec<Operation>),
    /// Pass a command to the executor, which answers in an [`Event::Report`](super::Event::Report).
    Command {
        /// The ID from [`Event::Command`](super::Event::Command).
        id: CommandId,
        /// The command.
        command: Command,
    },
    /// The drops and skips of these operations are durable, so clients may learn of them.
    Decided(Vec<(OperationIndex, Cause)>),
    /// The effect of a command on this many operations is durable, which the executor waits to hear. Or the command has failed.
    Answer(CommandId, Result<u64, CommandError>),
    /// Reconnect the executor: [`Event::ExecutorDetached`](super::Event::ExecutorDetached) follows, and then
    /// [`Event::ExecutorAttached`](super::Event::ExecutorAttached).
    Reattach,
    /// Disconnect the executor, because its state does not fit. It may connect again.
    RefuseExecutor(String),
    /// Let the executor copy its state after exactly the operations that it was given so far:
    /// [`Event::CopyBegun`](super::Event::CopyBegun) follows, and then
    /// [`Event::Copied`](super::Event::Copied).
    CopyState,
    /// Replace the executor's state by that of a snapshot. The executor counts as disconnected until it
    /// attaches again, which it does only after it has reported the result.
    RestoreBegin {
        /// Identifies the restore in later events and effects. Never reused.
        restore: u64,
        /// The last operation in the snapshot.
        place: OperationPosition,
        /// The cluster that the snapshot belongs to.
        cluster: Option<ClusterId>,
        /// Size of the whole state.
        bytes: u64,
    },
    /// The next chunk of the state, never empty. [`Event::RestoreTaken`](super::Event::RestoreTaken) answers
    /// it, and [`Event::Restored`](super::Event::Restored) follows the last chunk.
    RestoreChunk(Bytes),
    /// The restore is aborted: no more chunks follow.
    RestoreAbort(u64),
    /// Pass a query to the executor, and its answer to the node.
    Query {
        /// The stream that the query came on.
        stream: StreamId,
        /// The node's ID for the query.
        id: u64,
        /// The last executed operation. The answer must come from this state or a later state.
        executed: OperationPosition,
        /// The query, which only the executor interprets.
        query: Bytes,
    },
    /// A log line about the progress of operations. It precedes the [`Effect::Execute`] that results from it.
    Story(Story),
    /// The answer to [`Event::Fetch`](super::Event::Fetch).
    Fetched {
        /// The request's ID.
        id: FetchId,
        /// Consecutive operations from the requested index on; empty if that index is not committed yet.
        result: Result<Vec<Operation>, FetchError>,
        /// The commit index.
        commit: OperationIndex,
    },
    /// The answer to [`Event::ReadIndex`](super::Event::ReadIndex). Every operation that the cluster
    /// acknowledged before the request is at or below this index, and committed here.
    ReadIndexReady(ReadIndexId, Result<OperationIndex, ReadIndexError>),
    /// Send [`Event::Wake`](super::Event::Wake) after this delay. Only one delay is pending at a time.
    WakeIn(Duration),
    /// Print this line in the log.
    Notice(Notice),
    /// Print this reason and exit: the replicator must not continue. No effect follows.
    Fatal(String),
    /// Mark the data directory for quarantine at the next start, print the reason and exit: the cluster was
    /// recovered without some of the committed operations in it. No effect follows.
    Quarantine {
        /// The cluster that the data directory belongs to.
        cluster: ClusterId,
        /// The reason, for users.
        why: String,
    },
    /// The shutdown that [`Event::Stop`](super::Event::Stop) requested is complete.
    Stopped,
}

/// Log lines that show the progress of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// The node sent a batch of operations.
    Replicated {
        /// The node that sent it.
        from: NodeNumber,
    },
    /// The commit index moved.
    Committed {
        /// Operation index.
        commit: OperationIndex,
        /// The last operation in the log.
        total: OperationIndex,
    },
}

/// Why the replicator ended a node's stream. These texts are released log lines, so they keep their words.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The node and the data directory belong to different clusters.
    #[error(
        "node {node} belongs to cluster {theirs}, this replicator's data folder to cluster {ours}: give the node its own \
         replicator, or this replicator an empty data folder"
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
         committed up to index {commit}; move its data folder away, so that the replicator receives and executes the cluster's \
         operations"
    )]
    OtherPast {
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
    #[error(
        "the executor has operations up to {applied} in its state, and the log here begins with {first}: it needs a snapshot"
    )]
    NeedsState {
        /// The last operation in its state.
        applied: OperationIndex,
        /// The first operation in the log, or the next if the log is empty.
        first: OperationIndex,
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
pub struct Snapshot {
    /// The node's ID for the request.
    pub id: u64,
    /// The last operation in the snapshot.
    pub place: OperationPosition,
    /// The executor's state after that operation.
    pub state: SnapshotState,
}

/// The state in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotState {
    /// The whole state.
    Whole(Bytes),
    /// These bytes, followed by the beginning of a file in the data directory. The driver opens the file before it carries out later
    /// effects, which may remove it.
    Parked {
        /// The first bytes of the state.
        head: Bytes,
        /// The file with the parked operations.
        file: FileName,
        /// How much of the file follows.
        bytes: u64,
    },
    /// This header, followed by the executor's last copy, which the driver has.
    Copied {
        /// The first bytes of the state.
        header: [u8; STATE_HEADER_BYTES],
        /// Size of header and copy together.
        bytes: u64,
    },
}

/// Why a request for operations failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FetchError {
    /// Too many requests are pending.
    #[error(transparent)]
    Busy(Busy),
    /// The log was compacted beyond the requested index.
    #[error("earlier operations are only in snapshots: the log begins with {first}")]
    Compacted {
        /// The first index in the log, or the next if the log is empty.
        first: OperationIndex,
    },
}

/// A request was refused because this many are pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("too many requests: {0} are pending; try again later")]
pub struct Busy(pub usize);

/// Why there is no read index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadIndexError {
    /// The node is not connected, or knows no leader.
    #[error("there is no leader to confirm the commit index: try again later, or read with allow_stale")]
    NoLeader,
    /// Too many reads are waiting.
    #[error(transparent)]
    Busy(Busy),
}

/// Events that are printed in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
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
    /// The end of the log was truncated, because the node's log differs there.
    Cut {
        /// The replicator's node.
        node: NodeNumber,
        /// The first truncated operation. None of them was committed.
        from: OperationIndex,
    },
    /// The node's log ends before the replicator's commit index.
    Waiting {
        /// The node's number.
        node: NodeNumber,
        /// The operation that the node must receive first.
        until: OperationIndex,
    },
    /// A snapshot has replaced the log.
    Restored {
        /// The replicator's node.
        node: NodeNumber,
        /// The last operation in the snapshot.
        index: OperationIndex,
    },
    /// The log was compacted.
    Compacted {
        /// The replicator's node.
        node: NodeNumber,
        /// The first operation in the log, or the next if the log is empty.
        first: OperationIndex,
    },
    /// The executor's state ends with another operation than the executed index on disk.
    ExecutorGoesOn {
        /// The replicator's node.
        node: NodeNumber,
        /// The last operation in the executor's state.
        after: OperationIndex,
        /// The executed index on disk.
        before: OperationIndex,
    },
    /// The node leads, so this replicator executes on behalf of all.
    ExecutesForAll {
        /// The replicator's node.
        node: NodeNumber,
        /// The term that the node leads.
        term: Term,
        /// The last operation that is already executed.
        after: OperationIndex,
    },
    /// The replicator begins to execute without copies of some parked operations, and removes them from the set.
    ParkedMissing {
        /// The replicator's node.
        node: NodeNumber,
        /// Their number.
        operations: usize,
        /// The last of them.
        last: OperationIndex,
    },
    /// A node's stream was refused.
    Refused(Refusal),
    /// The disk is full, or has room again.
    DiskFull {
        /// The replicator's node.
        node: NodeNumber,
        /// Whether the disk is full.
        full: bool,
    },
}

impl fmt::Display for Notice {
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
            Self::Cut { node, from } => {
                write!(f, "Node {node}: uncommitted entries from {from} on are replaced")
            }
            Self::Waiting { node, until } => write!(
                f,
                "Node {node} holds less than its replicator has committed: waiting until it holds index {until}"
            ),
            Self::Restored { node, index } => {
                write!(
                    f,
                    "Node {node} restored its replicator from a snapshot at index {index}"
                )
            }
            Self::Compacted { node, first } => write!(
                f,
                "Node {node}: its replicator holds operations from index {first} on, earlier ones are in snapshots"
            ),
            Self::ExecutorGoesOn { node, after, before } => write!(
                f,
                "Node {node}: its executor goes on after index {after}, which was at {before} as far as its replicator knew"
            ),
            Self::ExecutesForAll { node, term, after } => write!(
                f,
                "Node {node} leads term {term}: its replicator executes for all, after index {after}"
            ),
            Self::ParkedMissing {
                node,
                operations,
                last,
            } => write!(
                f,
                "Node {node}: {operations} operations up to index {last} are no longer parked, and their outcome is unknown: they had left \
                 the parked set by the time of a restored snapshot, or this replicator has executed them for itself"
            ),
            Self::Refused(refusal) => write!(f, "Refused a ReplicateLog stream: {refusal}"),
            Self::DiskFull { node, full: true } => {
                write!(
                    f,
                    "Node {node}: the replicator's disk is full, its log stays in memory up to a limit: make room"
                )
            }
            Self::DiskFull { node, full: false } => {
                write!(f, "Node {node}: the replicator's disk has room again")
            }
        }
    }
}
