//! raft-replicator: holds the committed operations of its node and executes them in order.
//!
//! [`core`] is a pure state machine over the log of [`raftlog_storage`]. `runtime` runs it: gRPC for the node
//! and for clients, a thread for the disk, the executor, health and metrics. [`scheduler`] is the pure core of
//! the executors `http` and `exec`.

pub mod core;
mod runtime;
pub mod scheduler;

#[cfg(feature = "fuzzing")]
pub use runtime::fuzzing;

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs the replicator with these arguments, of which the first is the binary's name, until a signal stops it.
/// Returns the exit code.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    runtime::main(args)
}

/// The command line of `raft-replicator`, for generated documentation.
pub fn command() -> clap::Command {
    runtime::command()
}
