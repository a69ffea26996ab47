//! `raft-node`: one Raft server.
//!
//! [`raftlog_core`] is the pure core: consensus, the log and snapshots. It takes inputs and returns outputs, without I/O and without a clock.
//! The other modules run it:
//!
//! - `flags` and `config` read and check the command line. `recover` is the subcommand of that name.
//! - `run` starts all parts of a node and stops them gracefully, in the stages of `lifecycle`.
//! - `clone_guard` keeps a copy of a member's data from running.
//! - `driver` has the task that owns the core.
//! - `handle` is the bounded queue through which all other parts send commands to the core.
//! - `grpc` serves clients and other members, `peers` sends to the other members, and `replicator` feeds this node's replicator.
//! - `http2` has the connections on which calls arrive.
//! - `relay` serves reads from the replicator, and `http_api` gives the same services to the HTTP API.
//! - `pool_capacity` collects how many open queues the members have room for.
//! - `expiry_file` follows the rules in `--expire-file`.
//! - `forecast` estimates when the volumes of the member are full.
//! - `wire` converts between protobuf messages and the types of the core.
//! - `telemetry` has log lines, metrics, readiness and `/status`.

mod clone_guard;
mod config;
pub mod confirm;
mod driver;
mod expiry_file;
mod flags;
mod forecast;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc;
mod handle;
mod http2;
mod http_api;
mod lifecycle;
mod peers;
mod pool_capacity;
mod recover;
mod relay;
mod replicator;
mod run;
mod telemetry;
mod wire;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{CommandFactory as _, Parser as _};
use raftlog_access::ExposureError;
pub use raftlog_http_api::WebOrigin;
use raftlog_model::feature::FeatureLevelRange;
use raftlog_process::exit;
use raftlog_process::hostname;
use raftlog_process::workers;
use raftlog_telemetry::logging::{self, LoggingHandle};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::config::NodeServerConfig;
use crate::flags::{NodeFlags, NodeSubcommand};
use crate::recover::NodeRecoverCommandError;

/// Prefix of messages on stderr.
const PROGRAM: &str = "raft-node";
/// Maximum number of threads for the network and the core; the disk has its own thread. Up to this limit they are half of the
/// CPUs: a node mostly passes on small messages, which one thread does faster than two that wake each other, and the
/// replicator and the kernel need the rest.
const WORKERS_MAX: usize = 4;

/// Runs the node with these arguments until a signal arrives. Exit codes: 0 stopped, 1 failed, 2 wrong usage.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    main_of_version(FeatureLevelRange::default(), arguments)
}

/// Like [`main`], for a binary that supports the given feature levels: for tests of two versions in one cluster.
pub fn main_of_version(
    supports: FeatureLevelRange,
    arguments: impl IntoIterator<Item = OsString>,
) -> ExitCode {
    let flags = match NodeFlags::try_parse_from(arguments) {
        Ok(flags) => flags,
        Err(error) => return exit::rejected_flags(&command(), &error),
    };
    if let Some(NodeSubcommand::Recover(flags)) = &flags.command {
        return match recover::recover(flags) {
            Ok(()) => ExitCode::SUCCESS,
            Err(NodeRecoverCommandError::Usage(why)) => exit::usage(PROGRAM, &why),
            Err(NodeRecoverCommandError::Failed(why)) => exit::failed(PROGRAM, &why),
        };
    }
    let config = match NodeServerConfig::from_flags(flags, &hostname::hostname()) {
        Ok(config) => config,
        Err(why) => return exit::usage(PROGRAM, &why.to_string()),
    };
    match start(NodeServerConfig { supports, ..config }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) if why.is::<ExposureError>() => exit::usage(PROGRAM, &why.to_string()),
        // The sources of the error are left out, because the text of each error already has its cause.
        Err(why) => exit::failed(PROGRAM, &why.to_string()),
    }
}

/// Runs a node with these flags in the caller's runtime, at the port `clients`, until `stop` is sent or dropped. The future is boxed, so
/// that a binary has its code once.
pub fn embedded(
    flags: Vec<OsString>,
    clients: TcpListener,
    logging: &LoggingHandle,
    stop: oneshot::Receiver<()>,
) -> Pin<Box<dyn Future<Output = anyhow::Result<()>> + '_>> {
    Box::pin(async move {
        let flags = raftlog_process::embedded::flags::<NodeFlags>(flags)?;
        let config = NodeServerConfig::from_flags(flags, &hostname::hostname())?;
        let config = NodeServerConfig {
            formation_wait: None,
            ..config
        };
        run::run_embedded(config, clients, logging, stop).await
    })
}

/// The command line of `raft-node`, for generated documentation.
pub fn command() -> clap::Command {
    NodeFlags::command()
}

/// Sets up logging and threads, and runs the node on them.
fn start(config: NodeServerConfig) -> anyhow::Result<()> {
    let logging = logging::init(config.log_format, Some(config.node))?;
    let service = raftlog_trace::Service {
        name: PROGRAM,
        node: Some(config.node),
        warn: |line| tracing::warn!("{line}"),
    };
    let tracing = raftlog_trace::start(service, config.otlp_endpoint.as_ref());
    let runtime =
        workers::runtime("node", WORKERS_MAX).map_err(|error| anyhow!("cannot start threads: {error}"))?;
    let result = runtime.block_on(run::run(config, &logging));
    runtime.shutdown_background();
    drop(tracing);
    drop(logging);
    result
}
