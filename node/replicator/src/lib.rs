//! raft-replicator: holds the committed operations of its node and executes them in order.
//!
//! This crate joins the [log](raftlog_history) and the [executors](raftlog_executors) with the stream of the node.
//! [`core`] does so as a pure state machine. `runtime` runs it: gRPC for the node and for clients, a thread for the disk, health and metrics.

pub mod core;
mod runtime;

#[cfg(feature = "fuzzing")]
pub use runtime::fuzzing;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use raftlog_telemetry::logging::LoggingHandle;
use tokio::sync::oneshot;

/// Runs the replicator with these arguments, of which the first is the binary's name, until a signal stops it.
/// Returns the exit code.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    runtime::main(args)
}

/// Runs a replicator with these flags in the caller's runtime, until `stop` is sent or dropped. The future is boxed, so that a binary has
/// its code once.
pub fn embedded(
    flags: Vec<OsString>,
    logging: &LoggingHandle,
    stop: oneshot::Receiver<()>,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + '_>> {
    Box::pin(runtime::embedded(flags, logging, stop))
}

/// The command line of `raft-replicator`, for generated documentation.
pub fn command() -> clap::Command {
    runtime::command()
}
