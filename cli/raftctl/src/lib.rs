//! `raftctl`: the command line of the Raft Log Replicator.
//!
//! The binary also contains `raft-node` and `raft-replicator`, and runs as either
//! when it is called by that name. So `raftctl demo` starts a whole cluster of real processes from a single file.

mod advice;
mod archives;
mod attributes;
mod binary;
mod certificates;
mod cluster_status;
mod commands;
mod common;
mod confirmation;
mod console;
mod consumer_causes;
mod consumers;
mod credentials;
mod declaration;
mod executor_status;
mod failure;
#[cfg(test)]
#[path = "../../../common/health/src/tests/fixture.rs"]
#[allow(dead_code, reason = "the tests of its own crate use the rest")]
mod fixture;
mod flags;
mod json_fields;
mod json_line;
mod kept;
mod kubectl;
mod listening;
mod location;
mod logged_operation;
mod original_time;
mod output;
mod parking;
#[cfg(test)]
mod printed_commands;
mod replicators;
mod run;
mod saved_clusters;
mod status_json;
mod subject_progress;
mod survey;
mod text;
mod traced;
mod usage;
mod user_process;
mod wildcards;

use std::process::ExitCode;

use binary::Binary;

/// Runs the binary that the process is called as.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().unwrap_or_default();
    let binary = Binary::called_as(&called_as);
    if let Err(message) = binary::end_with_parent() {
        return raftlog_process::exit::failed(binary.name(), &format!("{message:#}"));
    }
    let first = std::iter::once(called_as);
    match binary {
        Binary::Raftctl => run::main(first.chain(arguments), None),
        Binary::KubectlRaft => kubectl::main(arguments),
        Binary::RaftNode => raftlog_server::main(first.chain(arguments)),
        Binary::RaftReplicator => raftlog_replicator::main(first.chain(arguments)),
    }
}

/// The command line of `raftctl`, for generated documentation.
pub fn command() -> clap::Command {
    <commands::Arguments as clap::CommandFactory>::command()
}
