//! Runs the core: a task that owns it, a thread for the disk, the executor, consumers, gRPC and HTTP.

mod config;
mod consumers;
mod directory;
mod driver;
mod executor_record;
mod executor_status;
mod flags;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc;
mod handle;
mod listen;
mod listeners;
mod outbox;
mod run;
mod shared_request;
mod tasks;
mod telemetry;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Command, CommandFactory as _, Parser as _};
use raftlog_delivery::guard;
use raftlog_process::{exit, hostname, workers};
use raftlog_telemetry::logging::{self, LoggingHandle};
use tokio::sync::oneshot;

use config::ReplicatorConfig;
use flags::ReplicatorFlags;

const PROGRAM: &str = "raft-replicator";
/// Maximum number of threads for everything except the disk and stdout. Otherwise half of the CPUs,
/// like its node.
const WORKERS_MAX: usize = 2;
/// Maximum time that the exit waits for connections.
const SHUTDOWN_MAX: Duration = Duration::from_millis(500);

pub(super) fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|word| word == guard::SUBCOMMAND) {
        return guard::main(args.into_iter().skip(2));
    }
    let flags = match ReplicatorFlags::try_parse_from(args) {
        Ok(flags) => flags,
        Err(error) => return exit::rejected_flags(&command(), &error),
    };
    let config = match ReplicatorConfig::from_flags(flags, &hostname::hostname()) {
        Ok(config) => config,
        Err(wrong) => return exit::usage(PROGRAM, &format!("{wrong:#}")),
    };
    match start(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => exit::failed(PROGRAM, &format!("{why:#}")),
    }
}

pub(super) async fn embedded(
    flags: Vec<OsString>,
    logging: &LoggingHandle,
    stop: oneshot::Receiver<()>,
) -> anyhow::Result<()> {
    let flags = raftlog_process::embedded::flags::<ReplicatorFlags>(flags)?;
    let config = ReplicatorConfig::from_flags(flags, &hostname::hostname())?;
    run::run(config, logging, Some(stop)).await
}

pub(super) fn command() -> Command {
    ReplicatorFlags::command()
}

fn start(config: ReplicatorConfig) -> anyhow::Result<()> {
    let logging = logging::init(config.log_format, Some(config.node)).map_err(anyhow::Error::msg)?;
    let service = raftlog_trace::Service {
        name: PROGRAM,
        node: Some(config.node),
        warn: |line| tracing::warn!("{line}"),
    };
    let tracing = raftlog_trace::start(service, config.otlp_endpoint.as_ref());
    let runtime = workers::runtime("replicator", WORKERS_MAX)
        .map_err(|error| anyhow!("cannot start threads: {error}"))?;
    let result = runtime.block_on(run::run(config, &logging, None));
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    drop(tracing);
    result
}
