//! Inputs and outputs of the scheduler.

use raftlog_delivery::{AttemptOutcomes, DeliveryFailure};
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_replicate_log::LogOperation;

use super::parking::{Command, CommandId};

/// Identifies an attempt while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId(pub(super) u64);

/// An event that the scheduler handles.
#[derive(Debug)]
pub enum Event {
    /// The next committed operations, in log order.
    Committed(Vec<LogOperation>),
    /// The end of an [`Effect::Attempt`].
    Answered {
        /// The attempt.
        id: AttemptId,
        /// Its result.
        answer: AttemptOutcomes,
        /// From 0 to 1, for the jitter of waits.
        random: f64,
    },
    /// The answer to [`Effect::Load`], in ascending order: the first of the operations, as far as they could be read.
    Loaded(Vec<LogOperation>),
    /// The answer to [`Effect::LookAhead`]: consecutive committed operations, or none if there are none or they could not be read.
    LookedAhead(Vec<LogOperation>),
    /// The answer to [`Effect::Record`].
    Recorded {
        /// The operation.
        index: OperationIndex,
        /// The error is one line for users.
        result: anyhow::Result<()>,
    },
    /// Whether the store takes further parked operations.
    MayPark(bool),
    /// A request of an administrator. A [`Report`](super::Report) answers it.
    Command(CommandId, Command),
    /// The changes of a command that has succeeded are durable, and committed if only the leader's replicator executes.
    Confirmed(CommandId),
    /// The process stops: begin no further attempts.
    Stop,
}

/// An action for the runtime.
#[derive(Debug)]
pub enum Effect {
    /// Call the endpoint. [`Event::Answered`] follows.
    Attempt {
        /// Returned with the answer.
        id: AttemptId,
        /// In log order, and never empty.
        operations: Vec<LogOperation>,
        /// 1 for the first attempt at these operations.
        number: u64,
    },
    /// Read these parked operations. [`Event::Loaded`] follows; until then there is no other load.
    Load(Vec<OperationIndex>),
    /// Read some committed operations from this index on. [`Event::LookedAhead`] follows; until then there is no other request.
    LookAhead(OperationIndex),
    /// Write a dead letter. [`Event::Recorded`] follows; until then no attempt begins.
    Record {
        /// The operation that is skipped.
        operation: LogOperation,
        /// Its last failure.
        failure: Failure,
    },
    /// Something for the log and the metrics.
    Notice(Notice),
}

/// The last failure of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The operation, or the first operation of a batch.
    pub index: OperationIndex,
    /// Its term.
    pub term: Term,
    /// Consecutive failed attempts.
    pub attempts: u64,
    /// The outcome of the last of them.
    pub failed: DeliveryFailure,
}

/// Events that users should know of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The first attempt at an operation or a batch has failed.
    Fails(Failure),
    /// A batch is halved.
    Halved,
    /// An operation is given up, and execution has stopped.
    Stopped(Failure),
    /// An operation is skipped, and its dead letter is on disk.
    Skipped(Failure),
    /// An operation is parked as soon as there is room, and so are the later operations of its subject.
    Parks(Failure),
}

/// The state of execution, for users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Status<'a> {
    /// The failure that holds up execution. Parked operations have none, and neither have failures that are still likely to pass while other
    /// operations succeed.
    pub failure: Option<&'a Failure>,
    /// Execution has stopped at `failure`.
    pub is_stopped: bool,
    /// Operations wait for room among the parked operations.
    pub is_parking_full: bool,
    /// Attempts in progress.
    pub running: usize,
}
