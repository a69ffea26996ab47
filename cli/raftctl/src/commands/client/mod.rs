//! `client`: the test client. It submits `operation-1`, `operation-2`, ... to all endpoints in turn, and does not follow the
//! leader, so that the nodes have to forward operations.
//!
//! `operation-N` has sequence N in a session with a fixed `client_id`, so it is never appended twice. A restarted client finds the
//! last sequence of its session in the cluster and continues there, without a file.

mod log;
mod resume;

use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use raftlog_client::{Client, Committed, Error, Options, Submission};
use raftlog_process::signals::ShutdownSignals;
use raftlog_proto::reason;
use raftlog_telemetry::logging::LogFormat;
use tokio::time::MissedTickBehavior;

use self::{
    log::TestClientLogger,
    resume::{LastSequenceSearch, SequenceSearchStep},
};
use crate::{
    cluster::cluster_status,
    settings::{common::CommandContext, flags::duration, traced},
    terminal::failure::CliError,
};

/// Interval between attempts to find a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time limit for the response of a node during such an attempt.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before a failed submission is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
pub(crate) struct TestClientArgs {
    /// Interval between operations
    #[arg(long, env = "RAFTCTL_INTERVAL", value_name = "DURATION", default_value = "10s", value_parser = duration)]
    interval: Duration,
    /// Session to submit under; a client with the same ID continues its count
    #[arg(long, env = "RAFTCTL_CLIENT_ID", value_name = "ID", default_value = "raftctl-client", value_parser = client_id)]
    client_id: String,
    /// Exit after this many operations [default: run until stopped]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Format of log lines
    #[arg(long, env = "LOG_FORMAT", value_enum, default_value_t = LogFormat::Plain)]
    log_format: LogFormat,
}

fn client_id(text: &str) -> anyhow::Result<String> {
    match text.len() {
        0 => bail!("must not be empty"),
        1..=raftlog_proto::CLIENT_ID_BYTES_MAX if text.starts_with('~') => {
            bail!("IDs that start with ~ are reserved for the cluster: choose another")
        }
        1..=raftlog_proto::CLIENT_ID_BYTES_MAX => Ok(text.to_owned()),
        _ => bail!("must be at most {} bytes", raftlog_proto::CLIENT_ID_BYTES_MAX),
    }
}

/// Submits operations until `--count` is reached or a signal arrives.
pub(crate) async fn run(common: &CommandContext, arguments: &TestClientArgs) -> Result<(), CliError> {
    let mut signals = ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}; see ulimit -n")))?;
    let options = Options {
        follow_leader: false,
        ..Options::default()
    };
    let client = common.client(options)?;
    let _tracing = traced::start(None);
    tokio::select! {
        result = submit_all(&client, arguments) => result,
        _ = signals.next() => Ok(()),
    }
}

async fn submit_all(client: &Client, arguments: &TestClientArgs) -> Result<(), CliError> {
    let log = TestClientLogger::new(arguments.log_format);
    let mut number = last_number(client, &arguments.client_id).await? + 1;
    let mut ticks = tokio::time::interval(arguments.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut submitted = 0;
    while arguments.count != Some(submitted) {
        ticks.tick().await;
        log.line(log::SENDS)?;
        let operation = format!("operation-{number}");
        if let Some(committed) = submit(client, &arguments.client_id, number).await? {
            log.line(&log::accepted(&committed, &operation))?;
            submitted += 1;
        }
        number += 1;
        client.advance();
    }
    Ok(())
}

/// Submits an operation until it is committed. `None` if the cluster has already forgotten the response. Fails if another client uses
/// the same `client_id`.
async fn submit(client: &Client, client_id: &str, number: u64) -> Result<Option<Committed>, CliError> {
    loop {
        let submission = Submission {
            operation: Bytes::from(format!("operation-{number}")),
            client_id: client_id.to_owned(),
            sequence: number,
            ..Submission::default()
        };
        match client.submit(submission).await {
            Ok(committed) => return Ok(Some(committed)),
            Err(Error::Unknown { reason, .. }) if reason == reason::SEQUENCE_FORGOTTEN => return Ok(None),
            Err(error @ Error::Invalid(_)) => return Err(error.into()),
            Err(error) if is_reused(&error) => {
                let note =
                    format!("another client uses the ID {client_id:?} too: choose another --client-id");
                return Err(CliError::from(error).with_note(&note));
            }
            Err(error) => {
                eprintln!("raftctl client: {error}; retrying operation-{number}");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Whether the session has appended another operation under the sequence.
fn is_reused(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } | Error::Unknown { reason, .. } if reason == reason::SEQUENCE_REUSED)
}

/// Finds the highest number that was submitted under this `client_id`.
async fn last_number(client: &Client, client_id: &str) -> Result<u64, CliError> {
    let mut search = LastSequenceSearch::new(operation_count(client).await);
    loop {
        match search.next() {
            SequenceSearchStep::Highest(number) => return Ok(number),
            SequenceSearchStep::Probe(sequence) => {
                let remembered = is_remembered(client, client_id, sequence).await?;
                search.record_probe(sequence, remembered);
            }
        }
    }
}

/// Waits for a leader and returns the number of operations that the nodes hold.
async fn operation_count(client: &Client) -> u64 {
    loop {
        let views = cluster_status::fetch_given(client, POLL_TIMEOUT).await;
        if let Some(refusal) = cluster_status::refusal(&views) {
            eprintln!("raftctl client: {refusal}; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let views = views.into_iter().filter_map(|node| node.status);
        if let Some(count) = views
            .filter(|view| view.leader.is_some())
            .map(|view| view.last_index)
            .max()
        {
            return count;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the cluster remembers this sequence. The submission acknowledges its own sequence, so it is never appended.
async fn is_remembered(client: &Client, client_id: &str, sequence: u64) -> Result<bool, CliError> {
    loop {
        let probe = Submission {
            operation: Bytes::from(format!("operation-{sequence}")),
            client_id: client_id.to_owned(),
            sequence,
            acknowledged_through: sequence,
            ..Submission::default()
        };
        match client.submit(probe).await {
            Ok(_) => return Ok(true),
            Err(Error::Unknown { reason, .. }) if reason == reason::SEQUENCE_FORGOTTEN => return Ok(false),
            Err(error @ Error::Invalid(_)) => return Err(error.into()),
            Err(error) => {
                eprintln!(
                    "raftctl client: {error}; retrying to find the last operation of client {client_id:?}"
                );
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
