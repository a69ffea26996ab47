//! The messages that the scheduler exchanges with the store of parked operations, and with administrators.

use bytes::Bytes;
use raftlog_model::ids::OperationIndex;
pub use raftlog_model::parked::PARKED_MAX;
use raftlog_replicate_log::LogOperation;
use thiserror::Error;

/// Why a parked operation is not being attempted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ParkedState {
    /// It waits for an earlier operation of its subject, or for its first attempt after that.
    #[default]
    Waiting,
    /// It has failed, and waits for its next attempt.
    Retrying,
    /// It has failed permanently, and waits for [`ExecutorAdminCommand::Retry`] or [`ExecutorAdminCommand::Drop`].
    GivenUp,
}

/// The state of a parked operation, and how it got there.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ParkedRetryStatus {
    /// Why it is not being attempted.
    pub state: ParkedState,
    /// Failed attempts.
    pub attempts: u64,
    /// Why the last attempt failed, in one line; empty without one.
    pub error: String,
}

/// A parked operation without its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParkedOperationMetadata {
    /// Its index.
    pub index: OperationIndex,
    /// Empty if it has none.
    pub subject: String,
    /// See [`LogOperation::weight`].
    pub weight: usize,
    /// Its last recorded status.
    pub status: ParkedRetryStatus,
}

/// The state that a new scheduler takes over from earlier processes and leaders.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SchedulerTakeover {
    /// In ascending order. They may be above the executed index.
    pub parked: Vec<ParkedOperationMetadata>,
    /// Operations above the executed index that were dropped or skipped. The scheduler must not attempt them again.
    pub settled: Vec<OperationIndex>,
    /// Whether the store takes further operations.
    pub may_park: bool,
}

/// A change of the set of operations that are done without being executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SchedulerParkingChange {
    /// The operation is parked.
    Parked {
        /// The whole operation.
        operation: LogOperation,
        /// Its first status.
        status: ParkedRetryStatus,
    },
    /// A parked operation has another status.
    Status {
        /// The operation.
        index: OperationIndex,
        /// Its new status.
        status: ParkedRetryStatus,
    },
    /// A parked operation is executed, and no longer parked.
    Executed(OperationIndex),
    /// A parked operation is no longer parked, and will not be executed.
    Dropped(OperationIndex),
    /// An operation that was not parked is recorded as a dead letter, and will not be executed.
    Skipped(OperationIndex),
}

/// Parked operations that a command applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParkedOperationSelection {
    /// These operations, all of which have to be parked.
    Indexes(Vec<OperationIndex>),
    /// The parked operations with this subject.
    Subject(String),
    /// All of them.
    All,
}

/// A request of an administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecutorAdminCommand {
    /// Try parked operations again now, in order within each subject.
    Retry(ParkedOperationSelection),
    /// Remove parked operations without executing them.
    Drop(ParkedOperationSelection),
    /// Continue after execution has stopped, with the operation that failed permanently.
    Resume,
    /// Continue without this operation, which is failing or has failed permanently.
    Skip(OperationIndex),
}

/// Identifies an [`ExecutorAdminCommand`]. The caller chooses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExecutorCommandId(pub u64);

/// Why an [`ExecutorAdminCommand`] had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ExecutorCommandRejection {
    /// The replicator does not execute.
    #[error("this replicator does not execute at the moment: try again")]
    NotExecuting,
    /// The operation is not parked.
    #[error("operation {0} is not parked: see raftctl parked list")]
    NotParked(OperationIndex),
    /// There is nothing to resume.
    #[error("execution has not stopped: see raftctl status")]
    NotStopped,
    /// The operation cannot be skipped.
    #[error("execution is not held up by operation {0}: see raftctl status for the operation that fails")]
    NotFailing(OperationIndex),
    /// The dead letter cannot be written.
    #[error("operation {0} cannot be recorded as a dead letter: {1}")]
    NotRecorded(OperationIndex, String),
}

/// The progress since the last report.
///
/// The receiver makes the changes of all reports durable in their order. It must not let the durable executed index reach `executed`, nor
/// forward `responses`, before the changes of this report are durable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeliveryProgressReport {
    /// They may concern operations above `executed`.
    pub changes: Vec<SchedulerParkingChange>,
    /// Every operation up to here is executed, parked, dropped or skipped. Absent if it has not moved.
    pub executed: Option<OperationIndex>,
    /// The operations that attempts have executed, in any order, with their results. Parked operations are in `changes` instead.
    pub results: Vec<(OperationIndex, Option<Bytes>)>,
    /// The number of operations that each command has applied to.
    pub responses: Vec<(ExecutorCommandId, Result<u64, ExecutorCommandRejection>)>,
}
