//! The inputs and outputs of [`ExecutionCore`](crate::ExecutionCore) and [`ParkedOperationsCore`](crate::ParkedOperationsCore).

use std::fmt;

use bytes::Bytes;
use raftlog_history::TooManyPendingError;
use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex, Term};
use raftlog_replicate_log::proposal::ReplicatorProposal;
use raftlog_replicate_log::{
    LogOperation, NotExecutedReason, OperationPosition, ReplicatorStreamId, StateMachineOutputBatch,
};
use raftlog_storage::{DataFileName, DiskIoOp, DiskOpId};
use raftlog_time::UnixMicros;
use thiserror::Error;

use crate::scheduler::{
    DeliveryProgressReport, ExecutorAdminCommand, ExecutorCommandId, ExecutorCommandRejection,
    SchedulerTakeover,
};
use crate::snapshot_header::STATE_HEADER_BYTES;

/// An action for the caller.
#[derive(Debug)]
pub enum ExecutionEffect {
    /// Execute this operation on the disk, after the earlier ones.
    Disk(DiskOpId, DiskIoOp),
    /// Propose the parked set to the node.
    Propose(ReplicatorStreamId, ReplicatorProposal),
    /// Send this request to the executor.
    Request(ExecutorRequest),
    /// Print this line.
    Notice(ExecutorDiagnosticEvent),
}

/// Takes effects in the order in which they arise, among those of the caller.
pub trait ExecutionEffectSink {
    /// Adds an effect.
    fn push(&mut self, effect: ExecutionEffect);

    /// Adds a request to the executor.
    fn request(&mut self, order: ExecutorRequest) {
        self.push(ExecutionEffect::Request(order));
    }
}

impl<E: From<ExecutionEffect>> ExecutionEffectSink for Vec<E> {
    fn push(&mut self, effect: ExecutionEffect) {
        Vec::push(self, effect.into());
    }
}

/// A request of the core to the executor.
#[derive(Debug)]
pub enum ExecutorRequest {
    /// Execute these operations, in order and one at a time. [`ExecutorEvent::Executed`]
    /// reports them.
    Execute(ExecutorOperationBatch),
    /// Revoke every operation that [`ExecutorRequest::Execute`] handed out and that is not executed: the executor
    /// begins none of them, and aborts the current operation where it can.
    /// [`ExecutorEvent::Released`] follows once it has released all of them.
    Revoke,
    /// The executor `http` or `exec` begins an epoch with these parked operations. It precedes the first [`ExecutorRequest::Execute`] of the epoch.
    TakeOver {
        /// The state that earlier epochs have left.
        takeover: SchedulerTakeover,
        /// As in [`ExecutorOperationBatch`].
        leader_term: Option<Term>,
    },
    /// Whether the executor may park further operations.
    MayPark(bool),
    /// The response to [`ExecutorEvent::LoadParked`]: those of the operations that are parked.
    Loaded(Vec<LogOperation>),
    /// Pass a command to the executor, which responds in an [`ExecutorEvent::Report`].
    Command {
        /// The ID from [`ExecutorEvent::Command`].
        id: ExecutorCommandId,
        /// The command.
        command: ExecutorAdminCommand,
    },
    /// The drops and skips of these operations are durable, so clients may learn of them.
    Decided(Vec<(OperationIndex, NotExecutedReason)>),
    /// The effect of a command on this many operations is durable, which the executor waits to hear. Or the command has failed.
    CommandResult(ExecutorCommandId, Result<u64, ExecutorCommandError>),
    /// Reconnect the executor: [`ExecutorEvent::ExecutorDetached`] follows, and then
    /// [`ExecutorEvent::ExecutorAttached`].
    Reattach,
    /// Disconnect the executor, because its state does not fit. It may connect again.
    RefuseExecutor(String),
    /// Let the executor copy its state after exactly the operations that it was given so far:
    /// [`ExecutorEvent::CopyBegun`] follows, and then
    /// [`ExecutorEvent::Copied`].
    CopyState,
    /// Fetch outputs from the state machine. [`ExecutorEvent::Outputs`] follows, unless it disconnects.
    FetchOutputs {
        /// The first output has the next number.
        after: u64,
    },
    /// Replace the executor's state by that of a snapshot. The executor counts as disconnected until it
    /// attaches again, which it does only after it has reported the result.
    RestoreBegin(SnapshotToRestore),
    /// The next chunk of the state, never empty. [`ExecutorEvent::RestoreTaken`] acknowledges it, and [`ExecutorEvent::Restored`] follows
    /// the last chunk.
    RestoreChunk(Bytes),
    /// The restore is aborted: no more chunks follow.
    RestoreAbort(u64),
}

/// A report of the executor, or the command of an administrator.
#[derive(Debug)]
pub enum ExecutorEvent {
    /// The executor has executed everything up to here, with effects that survive a kill of this process.
    Executed {
        /// Operation index.
        through: OperationIndex,
    },
    /// Changes of the parked set, and responses to commands. [`ExecutorEvent::Executed`] follows for the executed index in the report.
    Report(DeliveryProgressReport),
    /// The executor needs these parked operations. [`ExecutorRequest::Loaded`] follows, unless its epoch ends.
    LoadParked(Vec<OperationIndex>),
    /// A command of an administrator. The driver chooses the ID and never reuses it. [`ExecutorRequest::CommandResult`] follows.
    Command(ExecutorCommandId, ExecutorAdminCommand),
    /// The executor has released everything that [`ExecutorRequest::Revoke`] revoked. Before
    /// that, it has reported which of those operations it executed.
    Released,
    /// An executor with its own state has connected.
    ExecutorAttached {
        /// The last operation in its state.
        applied: OperationIndex,
        /// The cluster that its state belongs to; absent if the state is empty.
        cluster: Option<ClusterId>,
    },
    /// A state machine reports its earliest deadline. It counts while that operation is the last executed operation.
    Deadline {
        /// The last operation in its state.
        after: OperationIndex,
        /// Absent if it has no deadline.
        wake_at: Option<UnixMicros>,
    },
    /// The connected state machine reports the number of its newest output.
    Emitted(u64),
    /// The response to [`ExecutorRequest::FetchOutputs`].
    Outputs(StateMachineOutputBatch),
    /// The executor has disconnected. The operations that it was given and has not reported as executed count
    /// as not executed.
    ExecutorDetached,
    /// The executor has begun to copy its state, as of the last operation that it reported as executed.
    CopyBegun,
    /// The driver has the complete copy, or the copy failed. The driver reports a failure only after a delay.
    Copied {
        /// Size of the copy; absent if it failed.
        bytes: Option<u64>,
    },
    /// The executor has taken a part of a snapshot's state.
    RestoreTaken {
        /// The ID from [`ExecutorRequest::RestoreBegin`].
        restore: u64,
        /// Size of that part.
        bytes: usize,
    },
    /// The executor has stored the whole state of the snapshot, or the restore failed.
    Restored {
        /// The ID from [`ExecutorRequest::RestoreBegin`].
        restore: u64,
        /// The error is one line for users.
        result: anyhow::Result<()>,
    },
}

/// Operations for the executor, in log order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorOperationBatch {
    /// Never empty.
    pub operations: Vec<LogOperation>,
    /// The term that the node leads, if only the leader's replicator executes. It is sent with every call, so
    /// that an endpoint can reject calls of an outdated leader.
    pub leader_term: Option<Term>,
}

/// A snapshot to restore.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotToRestore {
    /// Identifies the restore in later events and requests. Never reused.
    pub id: u64,
    /// The last operation in the snapshot.
    pub position: OperationPosition,
    /// The cluster that the snapshot belongs to.
    pub cluster: Option<ClusterId>,
    /// Size of the whole state.
    pub bytes: u64,
}

/// The state in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorSnapshotState {
    /// The whole state.
    Whole(Bytes),
    /// These bytes, followed by the beginning of a file in the data directory. The driver opens the file before it carries out later
    /// effects, which may remove it.
    Parked {
        /// The first bytes of the state.
        head: Bytes,
        /// The file with the parked operations.
        file: DataFileName,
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

/// Why a command has failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ExecutorCommandError {
    /// It had no effect.
    #[error(transparent)]
    Rejected(ExecutorCommandRejection),
    /// Only the executors `http` and `exec` park or skip operations.
    #[error("the executor is neither http nor exec, so it never parks, skips or stops")]
    OtherExecutor,
    /// Too many commands wait.
    #[error(transparent)]
    Busy(TooManyPendingError),
    /// The replicator has meanwhile stopped executing on behalf of the cluster.
    #[error("leadership was lost before the command was durable: the outcome is unknown; repeat it")]
    LeadershipLost,
}

/// The executor has lost its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the executor has operations up to {applied} in its state, and the log here begins with {first}: it needs a snapshot"
)]
pub struct ExecutorStateLostError {
    /// The last operation in its state.
    pub applied: OperationIndex,
    /// The first operation in the log, or the next if the log is empty.
    pub first: OperationIndex,
}

/// Events of execution that are printed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorDiagnosticEvent {
    /// The executor's state ends with another operation than the executed index on disk.
    ExecutorResumes {
        /// The replicator's node.
        node: NodeNumber,
        /// The last operation in the executor's state.
        after: OperationIndex,
        /// The executed index on disk.
        before: OperationIndex,
    },
    /// The node leads, so this replicator executes on behalf of all.
    ExecutesAsLeader {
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
}

impl fmt::Display for ExecutorDiagnosticEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ExecutorResumes { node, after, before } => write!(
                f,
                "Node {node}: its executor goes on after index {after}, which was at {before} as far as its replicator knew"
            ),
            Self::ExecutesAsLeader { node, term, after } => write!(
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
        }
    }
}
