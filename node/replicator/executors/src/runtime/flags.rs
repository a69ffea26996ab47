//! The flags of the executors, as given on the command line. [`super::config`] checks their
//! combination.

use std::ffi::OsString;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, ValueEnum};
use raftlog_delivery::{CommandLine, HttpDeliveryFlags, RetryBackoffRange, attempt_timeout};
use raftlog_process::quantity;

use crate::scheduler::OnFailure;
use crate::snapshot_header::ExecutorKind;

/// Enough for two dead letters of the maximum length.
pub(super) const DEAD_LETTERS_MIN: u64 = 4 << 20;

/// The executor and its settings.
#[derive(Debug, Clone, Args)]
pub struct ExecutorFlags {
    /// Executor of committed operations. The data directory remembers http, exec and state-machine, and then needs this flag [default:
    /// like log, but of an event with a subject or tag it prints only the size, at a limited rate]
    #[arg(long, env = "REPLICATOR_EXECUTOR", value_name = "EXECUTOR")]
    pub executor: Option<ExecutorKind>,

    /// Address of the state machine, with --executor state-machine
    #[arg(
        long,
        help = "Address of the state machine, with --executor state-machine: http://HOST:PORT or unix:///PATH \
                [default: http://127.0.0.1:7001]",
        env = "REPLICATOR_STATE_MACHINE",
        value_name = "URL"
    )]
    pub(super) state_machine: Option<StateMachineUrl>,

    /// Settings of the executor `http`
    #[command(flatten)]
    pub(super) http: HttpDeliveryFlags,

    /// How the command receives operations, with --executor exec [default: operation]
    #[arg(long, env = "REPLICATOR_EXEC_MODE", value_name = "MODE")]
    pub(super) exec_mode: Option<SubprocessInputMode>,

    /// Command that executes operations, as a JSON array of strings, with --executor exec; or give it after
    /// --
    #[arg(
        long,
        env = "REPLICATOR_EXEC_COMMAND",
        value_name = "JSON",
        hide_env_values = true
    )]
    pub(super) exec_command: Option<CommandLine>,

    /// Attempts at a time, from 1 to 1024, with --executor http or exec. The operations of a subject stay in order [default: 1]
    #[arg(long, env = "REPLICATOR_PARALLEL", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) parallel: Option<u16>,

    /// Waiting operations in one request, with --executor http, or unanswered lines, with --exec-mode lines: from 1 to 10000 [default: no
    /// batches]
    #[arg(long, env = "REPLICATOR_BATCH", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub(super) batch: Option<u16>,

    /// Timeout of an attempt to execute an operation, with --executor http or exec [default: 30s]
    #[arg(long, env = "REPLICATOR_ATTEMPT_TIMEOUT", value_name = "DURATION", value_parser = attempt_timeout)]
    pub(super) attempt_timeout: Option<Duration>,

    /// First and longest wait between attempts, with --executor http or exec [default: 100ms..30s]
    #[arg(long, env = "REPLICATOR_RETRY_BACKOFF", value_name = "MIN..MAX")]
    pub(super) retry_backoff: Option<RetryBackoffRange>,

    /// Failed attempts after which an operation is given up, with --executor http or exec [default: no limit]
    #[arg(long, env = "REPLICATOR_ATTEMPTS_MAX", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) attempts_max: Option<u64>,

    /// Handling of an operation that is given up, with --executor http or exec: after --attempts-max
    /// attempts, or at once if no retry can succeed (HTTP 3xx, and 4xx except 401, 403, 404, 407, 408, 409, 421, 425, 429, and 413
    /// with Retry-After; exit code 65) [default: stop]
    #[arg(long, env = "REPLICATOR_ON_FAILURE", value_name = "ACTION")]
    pub(super) on_failure: Option<OnFailure>,

    /// Size limit of the records of skipped operations in the data directory, with --on-failure skip [default:
    /// 16MiB]
    #[arg(long, env = "REPLICATOR_DEAD_LETTERS_MAX", value_name = "SIZE", value_parser = dead_letters_max)]
    pub(super) dead_letters_max: Option<u64>,

    /// Failed attempts after which an operation is parked if other subjects succeed, with --on-failure park [default: 5]
    #[arg(long, env = "REPLICATOR_PARK_AFTER", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) park_after: Option<u64>,

    /// Size limit of the parked operations, with --on-failure park; at the limit, execution waits [default: 256MiB]
    #[arg(long, env = "REPLICATOR_PARKED_MAX", value_name = "SIZE", value_parser = parked_max)]
    pub(super) parked_max: Option<usize>,

    /// Command that executes operations, with --executor exec
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

impl ExecutorFlags {
    /// The kind of the chosen executor, or of the default executor.
    pub fn kind(&self) -> ExecutorKind {
        self.executor.unwrap_or(ExecutorKind::Log)
    }
}

/// How a command receives operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum SubprocessInputMode {
    /// Runs the command once per operation, with the operation on stdin
    #[default]
    Operation,
    /// Runs one process, which reads a line of JSON per operation and answers each with a line
    Lines,
}

/// `http://HOST:PORT` or `unix:///PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StateMachineUrl(pub(super) String);

impl FromStr for StateMachineUrl {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let host = text.strip_prefix("http://");
        let has_host = host.is_some_and(|host| !host.is_empty() && !host.starts_with('/'));
        let has_path = text
            .strip_prefix("unix://")
            .is_some_and(|path| path.len() > 1 && path.starts_with('/'));
        let is_url = tonic::transport::Endpoint::from_shared(text.to_owned()).is_ok();
        if is_url && (has_host || has_path) {
            Ok(Self(text.to_owned()))
        } else {
            Err(anyhow!("give http://HOST:PORT or unix:///PATH"))
        }
    }
}

fn parked_max(text: &str) -> anyhow::Result<usize> {
    let bytes = quantity::bytes(text)?;
    if bytes < 1 << 10 {
        bail!("give at least 1KiB");
    }
    Ok(usize::try_from(bytes).unwrap_or(usize::MAX))
}

fn dead_letters_max(text: &str) -> anyhow::Result<u64> {
    let bytes = quantity::bytes(text)?;
    if bytes < DEAD_LETTERS_MIN {
        bail!("give at least 4MiB, which has room for the two longest operations");
    }
    Ok(bytes)
}
