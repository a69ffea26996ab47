//! The executors of a replicator, and everything that decides what they do.
//!
//! Three parts are pure: no I/O, no clock, no threads.
//!
//! | part | decides |
//! | --- | --- |
//! | [`Execution`] | which committed operations the executor gets, and whether this replicator executes at all |
//! | [`Parking`] | when the operations that were parked, dropped or skipped are durable, and who may learn of them |
//! | [`scheduler`] | for `http` and `exec`: which operation is attempted when, and what follows a failure |
//!
//! The first two belong to the replicator's core, which gives them a view of its log. They return [`ExecutionEffect`]s.
//!
//! [`Executor`] is the runtime. It runs one of `log`, `http`, `exec` and `state-machine` as a task, carries out [`Order`]s, answers with
//! [`ExecutorEvent`]s, and keeps the results that clients wait for. The executor `none` needs no task.

mod config;
mod effect;
mod execution;
mod parking;
mod runtime;
pub mod scheduler;
mod snapshot_header;

pub use config::{ExecuteOn, ExecutionConfig};
pub use effect::{
    CommandError, Effects, ExecutionEffect, ExecutionNotice, ExecutorEvent, NeedsState, Order, Restore, Run,
    SnapshotState,
};
pub use execution::Execution;
#[cfg(feature = "fuzzing")]
pub use parking::fuzz as fuzz_parked_file;
pub use parking::{Listed, Obstacle, PARKING_FILES, ParkedCounts, ParkedPage, Parking};
pub use runtime::{
    CallingConfig, Core, ExecMode, Executor, ExecutorConfig, ExecutorFlags, Host, Known, Query, ResultHashes,
    Setup, Source, Spool, Wanted, has_dead_letters,
};
pub use snapshot_header::{ExecutorKind, STATE_HEADER_BYTES};
