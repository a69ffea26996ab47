//! `raftctl`: the command line of the Raft Log Replicator.
//!
//! The binary also contains `raft-node` and `raft-replicator`, and runs as either
//! when it is called by that name. So `raftctl demo` starts a whole cluster of real processes from a single file.
//!
//! Each module imports only those that follow it in this list: `command_line`, `commands`, `web_ui`, `diagnosis`, `cluster`,
//! `operation`, `settings`, `process`, `terminal`.

mod cluster;
mod command_line;
mod commands;
mod diagnosis;
#[cfg(test)]
#[path = "../../../common/health/src/tests/fixture.rs"]
#[allow(dead_code, reason = "the tests of its own crate use the rest")]
mod fixture;
mod operation;
mod process;
mod settings;
mod terminal;
mod web_ui;

use std::process::ExitCode;

use command_line::{kubectl, run};
use process::binary::{self, MulticallBinaryKind};

/// Runs the binary that the process is called as.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().unwrap_or_default();
    let binary = MulticallBinaryKind::called_as(&called_as);
    if let Err(message) = binary::end_with_parent() {
        return raftlog_process::exit::failed(binary.name(), &format!("{message:#}"));
    }
    let first = std::iter::once(called_as);
    match binary {
        MulticallBinaryKind::Raftctl => run::main(first.chain(arguments), None),
        MulticallBinaryKind::KubectlRaft => kubectl::main(arguments),
        MulticallBinaryKind::RaftNode => raftlog_server::main(first.chain(arguments)),
        MulticallBinaryKind::RaftReplicator => raftlog_replicator::main(first.chain(arguments)),
    }
}

/// The command line of `raftctl`, for generated documentation.
pub fn command() -> clap::Command {
    <commands::RaftctlArgs as clap::CommandFactory>::command()
}
