//! Inputs of the core.

use raftlog_raft::ids::{ClusterId, OperationIndex};
use raftlog_storage::{DiskError, OpId, Outcome};
use raftlog_time::UnixMicros;
use replicate_log::{Hello, ToReplicator};

use crate::scheduler::{Command, CommandId, Report};

/// Identifies a `ReplicateLog` stream from a node. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// Identifies a request for operations ([`Event::Fetch`]). The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchId(pub u64);

/// Identifies a request for a read index ([`Event::ReadIndex`]). The driver chooses it and never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadIndexId(pub u64);

/// An event that the core handles.
#[derive(Debug)]
pub enum Event {
    /// A node opened a stream. It replaces the stream before it.
    NodeOpened {
        /// The new stream.
        stream: StreamId,
        /// The node's first message.
        hello: Hello,
    },
    /// The node sent another message. [`ToReplicator::ResultsWanted`] is for the driver: the core ignores it.
    Received {
        /// The stream that the message came on.
        stream: StreamId,
        /// The message.
        message: ToReplicator,
    },
    /// The stream ended or broke.
    NodeClosed {
        /// The stream.
        stream: StreamId,
    },
    /// The result of an [`Effect::Disk`](super::Effect::Disk).
    Disk(OpId, Result<Outcome, DiskError>),
    /// The executor has executed everything up to here, with effects that survive a kill of this process.
    Executed {
        /// Operation index.
        through: OperationIndex,
    },
    /// Changes of the parked set, and answers to commands. [`Event::Executed`] follows for the executed index in the report.
    Report(Report),
    /// The executor needs these parked operations. [`Effect::Loaded`](super::Effect::Loaded) answers, unless its turn ends.
    LoadParked(Vec<OperationIndex>),
    /// A command of an administrator. The driver chooses the ID and never reuses it. [`Effect::Answer`](super::Effect::Answer) follows.
    Command(CommandId, Command),
    /// The executor has released everything that [`Effect::Revoke`](super::Effect::Revoke) revoked. Before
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
        /// The ID from [`Effect::RestoreBegin`](super::Effect::RestoreBegin).
        restore: u64,
        /// Size of that part.
        bytes: usize,
    },
    /// The executor has stored the whole state of the snapshot, or the restore failed.
    Restored {
        /// The ID from [`Effect::RestoreBegin`](super::Effect::RestoreBegin).
        restore: u64,
        /// The error is one line for users.
        result: Result<(), String>,
    },
    /// A client requests committed operations.
    Fetch {
        /// Returned with the answer.
        id: FetchId,
        /// First requested index, at least 1.
        from: OperationIndex,
        /// Last requested index.
        to: OperationIndex,
        /// The answer has as many operations as fit into this, and at least one.
        bytes_max: usize,
    },
    /// A client needs a read index for a linearizable read.
    ReadIndex {
        /// Returned with the answer.
        id: ReadIndexId,
    },
    /// The client no longer waits for the read index.
    ReadIndexAbandoned {
        /// The request.
        id: ReadIndexId,
    },
    /// The current time. [`Retention::tick_interval`](super::Retention::tick_interval) is the interval at
    /// which the core needs it. It affects only the age of operations, and may differ after a restart.
    Tick {
        /// Milliseconds since 1970.
        unix_millis: u64,
    },
    /// The free space of the volume with the log has changed. The log that is kept for clients leaves some of it
    /// to others, such as the node.
    FreeSpace {
        /// In bytes.
        bytes: u64,
    },
    /// The delay of [`Effect::WakeIn`](super::Effect::WakeIn) has passed.
    Wake,
    /// Shut down: the core executes nothing more, writes its state, and then returns
    /// [`Effect::Stopped`](super::Effect::Stopped).
    Stop,
}
