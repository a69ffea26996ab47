//! `raft-operator`, the Kubernetes operator of the Raft Log Replicator: it creates, repairs, scales and upgrades `RaftCluster`s,
//! and runs the workers of `RaftConsumer`s.
//!
//! [`crd`] defines the custom resources, [`resources`] derives the manifests of a cluster's objects from them, and the [`controller`]
//! observes clusters, [plans](controller::plan) the next step by pure functions, and applies it.
//!
//! ```
//! use raft_operator::{crd::{RaftCluster, RaftClusterSpec}, resources};
//!
//! let spec: RaftClusterSpec = serde_json::from_value(serde_json::json!({"replicas": 3})).unwrap();
//! let services = resources::services::all(&RaftCluster::new("demo", spec), false);
//! assert_eq!(services.map(|service| service.name), ["demo-peers", "demo", "demo-leader"]);
//! ```

pub mod api;
pub mod ca;
pub mod controller;
pub mod crd;
mod flags;
mod lease;
mod own_namespace;
mod quantity;
pub mod resources;
mod run;
mod text;

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{CommandFactory as _, Parser as _};
use raftlog_process::exit;
use raftlog_telemetry::logging;

use crate::flags::{OperatorFlags, OperatorSubcommand};

/// The prefix of messages on stderr.
const BINARY: &str = "raft-operator";
/// Threads of the runtime. The operator waits most of the time.
const WORKERS: usize = 2;

/// Runs the binary. Exit codes: 0 stopped, 1 failed, 2 wrong usage.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let flags = match OperatorFlags::try_parse_from(arguments) {
        Ok(flags) => flags,
        Err(error) => return exit::rejected_flags(&OperatorFlags::command(), &error),
    };
    let done = match flags.command {
        Some(OperatorSubcommand::Crd) => print_manifest(),
        None => run(flags),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => exit::failed(BINARY, &format!("{why:#}")),
    }
}

/// The command line of `raft-operator`, for generated documentation.
pub fn command() -> clap::Command {
    OperatorFlags::command()
}

fn run(flags: OperatorFlags) -> anyhow::Result<()> {
    // Only the text of the error is kept, because that already includes its source.
    let logging = logging::init(flags.log_format, None).map_err(anyhow::Error::msg)?;
    own_namespace::init(flags.pod_namespace.as_deref());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .thread_name("operator")
        .enable_all()
        .build()
        .map_err(|error| anyhow!("cannot start threads: {error}"))?;
    let result = runtime.block_on(run::run(flags, &logging));
    runtime.shutdown_background();
    result
}

fn print_manifest() -> anyhow::Result<()> {
    let manifest = crd::manifest::manifest()?;
    std::io::stdout()
        .write_all(manifest.as_bytes())
        .map_err(|error| anyhow!("cannot write the manifest: {error}"))
}
