//! Runs the core: a task that owns it, a thread for the disk, the executor, gRPC and HTTP.

mod config;
mod driver;
mod executor;
mod executor_config;
mod executor_flags;
mod executor_status;
mod flags;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod grpc;
mod handle;
mod listen;
mod query;
mod result_hashes;
mod run;
mod security_flags;
mod telemetry;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Command, CommandFactory as _, FromArgMatches as _};
use raftlog_telemetry::{exit, hostname, logging, workers};

use config::Config;
pub use executor::calling;
use executor::guard;
pub use executor_config::HttpConfig;
use executor_flags::Executor;
pub use executor_flags::KeyFormat;
use flags::Flags;
use telemetry::story;

const PROGRAM: &str = "raft-replicator";
const WITHOUT_HTTP: &str =
    "raftctl does not contain --executor http: run the program raft-replicator, which has it";
/// Maximum number of threads for everything except the disk and stdout. Otherwise half of the processors,
/// like the node beside it.
const WORKERS_MAX: usize = 2;
/// Maximum time that the exit waits for connections.
const SHUTDOWN_MAX: Duration = Duration::from_millis(500);

/// The parts of the executor `http` that need an HTTP client.
#[derive(Debug, Clone, Copy)]
pub struct HttpExecutor {
    /// Adds the checks of `--http-url` and `--http-content-type` to the command line.
    pub flags: fn(Command) -> Command,
    /// Makes the endpoint. The error is one line.
    pub connect: fn(&HttpConfig) -> Result<calling::AnyEndpoint, String>,
}

pub(super) fn main(args: impl IntoIterator<Item = OsString>, http: Option<HttpExecutor>) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|word| word == guard::WORD) {
        return guard::main(args.into_iter().skip(2));
    }
    let command = http.map_or_else(command, |http| (http.flags)(command()));
    let matches = command.try_get_matches_from(args);
    let flags = match matches.and_then(|matches| Flags::from_arg_matches(&matches)) {
        Ok(flags) => flags,
        Err(error) => return exit::refused_flags(&Flags::command(), &error),
    };
    if flags.executor.executor == Executor::Http && http.is_none() {
        return exit::usage(PROGRAM, WITHOUT_HTTP);
    }
    let config = match Config::from_flags(flags, &hostname::hostname()) {
        Ok(config) => config,
        Err(wrong) => return exit::usage(PROGRAM, &wrong),
    };
    match start(config, http) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => exit::failed(PROGRAM, &why),
    }
}

pub(super) fn command() -> Command {
    Flags::command()
}

fn start(config: Config, http: Option<HttpExecutor>) -> Result<(), String> {
    let logging = logging::init(config.log_format).map_err(|error| error.to_string())?;
    let service = raftlog_trace::Service {
        name: PROGRAM,
        node: Some(config.node),
        warn: |line| tracing::warn!("{line}"),
    };
    let tracing = raftlog_trace::start(service, config.otlp_endpoint.as_ref());
    let runtime = workers::runtime("replicator", WORKERS_MAX)
        .map_err(|error| format!("cannot start threads: {error}"))?;
    let result = runtime.block_on(run::run(config, &logging, http));
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    drop(tracing);
    result
}
