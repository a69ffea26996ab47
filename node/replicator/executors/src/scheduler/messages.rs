//! Inputs and outputs of the scheduler.

use raftlog_delivery::{DeliveryAttemptOutcomes, DeliveryFailure};
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::LogOperation;

use super::parking::{ExecutorAdminCommand, ExecutorCommandId};

/// Identifies an attempt while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryAttemptId(pub(super) u64);

/// An event that the scheduler handles.
#[derive(Debug)]
pub enum DeliverySchedulerEvent {
    /// The next committed operations, in log order.
    Committed(Vec<LogOperation>),
    /// The end of a [`DeliverySchedulerEffect::Attempt`].
    AttemptFinished {
        /// The attempt.
        id: DeliveryAttemptId,
        /// Its result.
        outcomes: DeliveryAttemptOutcomes,
        /// From 0 to 1, for the jitter of waits.
        random: f64,
    },
    /// The response to [`DeliverySchedulerEffect::Load`], in ascending order: the first of the operations, as far as they could be read.
    Loaded(Vec<LogOperation>),
    /// The response to [`DeliverySchedulerEffect::LookAhead`]: consecutive committed operations, or none if there are none or they could not be read.
    LookedAhead(Vec<LogOperation>),
    /// The response to [`DeliverySchedulerEffect::RecordDeadLetter`].
    DeadLetterRecorded {
        /// The operation.
        index: OperationIndex,
        /// The error is one line for users.
        result: anyhow::Result<()>,
    },
    /// Whether the store takes further parked operations.
    MayPark(bool),
    /// A request of an administrator. The response is in a [`DeliveryProgressReport`](super::DeliveryProgressReport).
    Command(ExecutorCommandId, ExecutorAdminCommand),
    /// The changes of a command that has succeeded are durable, and committed if only the leader's replicator executes.
    Confirmed(ExecutorCommandId),
    /// The process stops: begin no further attempts.
    Stop,
}

/// An action for the runtime.
#[derive(Debug)]
pub enum DeliverySchedulerEffect {
    /// Call the endpoint. [`DeliverySchedulerEvent::AttemptFinished`] follows.
    Attempt {
        /// Returned with the response.
        id: DeliveryAttemptId,
        /// In log order, and never empty.
        operations: Vec<LogOperation>,
        /// 1 for the first attempt at these operations.
        number: u64,
    },
    /// Read these parked operations. [`DeliverySchedulerEvent::Loaded`] follows; until then there is no other load.
    Load(Vec<OperationIndex>),
    /// Read some committed operations from this index on. [`DeliverySchedulerEvent::LookedAhead`] follows; until then there is no other request.
    LookAhead(OperationIndex),
    /// Write a dead letter. [`DeliverySchedulerEvent::DeadLetterRecorded`] follows; until then no attempt begins.
    RecordDeadLetter {
        /// The operation that is skipped.
        operation: LogOperation,
        /// Its last failure.
        failure: OperationDeliveryFailure,
    },
    /// An event to log and to count in the metrics.
    Notice(DeliverySchedulerNotice),
}

/// The last failure of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationDeliveryFailure {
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
pub enum DeliverySchedulerNotice {
    /// The first attempt at an operation or a batch has failed.
    Fails(OperationDeliveryFailure),
    /// A batch is halved.
    Halved,
    /// An operation has failed permanently, and execution has stopped.
    Stopped(OperationDeliveryFailure),
    /// An operation is skipped, and its dead letter is on disk.
    Skipped(OperationDeliveryFailure),
    /// An operation is parked as soon as there is room, and so are the later operations of its subject.
    Parks(OperationDeliveryFailure),
}

/// The state of execution, for users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeliverySchedulerStatus<'a> {
    /// The failure that blocks execution. Failures of parked operations do not count, nor do failures that are probably transient while
    /// other operations succeed.
    pub failure: Option<&'a OperationDeliveryFailure>,
    /// Execution has stopped at `failure`.
    pub is_stopped: bool,
    /// Operations wait for room among the parked operations.
    pub is_parking_full: bool,
    /// Attempts in progress.
    pub running: usize,
}
