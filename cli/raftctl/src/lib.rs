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
mod retained;
mod run;
mod saved_clusters;
mod status_collector;
mod status_json;
mod subject_progress;
mod text;
mod traced;
mod usage;
mod user_process;
mod web_ui;
mod wildcards;

use std::process::ExitCode;

use binary::LinkedBinary;

/// Runs the binary that the process is called as.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called_as = arguments.next().unwrap_or_default();
    let binary = LinkedBinary::called_as(&called_as);
    if let Err(message) = binary::end_with_parent() {
        return raftlog_process::exit::failed(binary.name(), &format!("{message:#}"));
    }
    let first = std::iter::once(called_as);
    match binary {
        LinkedBinary::Raftctl => run::main(first.chain(arguments), None),
        LinkedBinary::KubectlRaft => kubectl::main(arguments),
        LinkedBinary::RaftNode => raftlog_server::main(first.chain(arguments)),
        LinkedBinary::RaftReplicator => raftlog_replicator::main(first.chain(arguments)),
    }
}

/// The command line of `raftctl`, for generated documentation.
pub fn command() -> clap::Command {
    <commands::RaftctlArgs as clap::CommandFactory>::command()
}
