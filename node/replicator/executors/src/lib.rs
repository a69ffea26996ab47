//! The executors of a replicator, and everything that decides what they do.
//!
//! Three parts are pure: no I/O, no clock, no threads.
//!
//! | part | decides |
//! | --- | --- |
//! | [`ExecutionCore`] | which committed operations the executor gets, and whether this replicator executes at all |
//! | [`ParkedOperationsCore`] | when the operations that were parked, dropped or skipped are durable, and who may learn of them |
//! | [`scheduler`] | for `http` and `exec`: which operation is attempted when, and what follows a failure |
//!
//! The first two belong to the replicator's core, which gives them a view of its log. They return [`ExecutionEffect`]s.
//!
//! [`ExecutorRuntime`] runs one of `log`, `http`, `exec` and `state-machine` as a task, carries out [`ExecutorRequest`]s, responds with
//! [`ExecutorEvent`]s, and keeps the results that clients wait for. The executor `none` needs no task.

mod config;
mod effect;
mod execution;
mod parking;
mod runtime;
pub mod scheduler;
mod server_operations;
mod snapshot_header;

pub use config::{ExecutionConfig, ExecutorPlacement};
pub use effect::{
    ExecutionEffect, ExecutionEffectSink, ExecutorCommandError, ExecutorDiagnosticEvent, ExecutorEvent,
    ExecutorOperationBatch, ExecutorRequest, ExecutorSnapshotState, ExecutorStateLostError,
    SnapshotToRestore,
};
pub use execution::ExecutionCore;
#[cfg(feature = "fuzzing")]
pub use parking::fuzz as fuzz_parked_file;
pub use parking::{
    ListedParkedOperation, OperationParkingBlockedReason, PARKING_FILES, ParkedOperationCounts,
    ParkedOperationsCore, ParkedOperationsPage,
};
pub use runtime::{
    ApplyResultHashCache, ApplyResultHashesResponse, AwaitedExecutionResults, DeliveryExecutorConfig,
    ExecutionCoreAccess, ExecutorConfig, ExecutorFlags, ExecutorLogSource, ExecutorProcessResources,
    ExecutorRuntime, ExecutorSetup, PendingExecutorQuery, SnapshotSpoolFile, SubprocessInputMode,
    has_dead_letters,
};
pub use snapshot_header::{ExecutorKind, STATE_HEADER_BYTES};
