//! `raftctl`: the command line of the Raft Log Replicator.
//!
//! The binary also contains `raft-node` and `raft-replicator`, and runs as either
//! when it is called by that name. So `raftctl demo` starts a whole cluster of real processes from a single file.

mod archive;
mod args;
mod bench;
mod cert;
mod cluster_status;
mod completions;
mod context;
mod credentials;
mod demo;
mod executor_status;
mod explain;
mod failure;
mod health;
mod kubectl;
mod leader;
mod listening;
mod member;
mod output;
mod program;
mod query;
mod released;
mod replicators;
mod run;
mod snapshot;
mod status;
mod submit;
mod test_client;
mod text;
mod traced;
mod ui;
mod usage;
mod verify;
mod version;
mod watch;

use std::process::ExitCode;

/// Runs the program that the process is called as.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().unwrap_or_default();
    program::Program::called_as(&called_as).main(called_as, arguments)
}

/// The command line of `raftctl`, for generated documentation.
pub fn command() -> clap::Command {
    <args::Arguments as clap::CommandFactory>::command()
}
