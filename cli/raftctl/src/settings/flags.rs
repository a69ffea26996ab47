//! The flags that all commands accept, and parsers of values that several commands use.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use clap::Args;
use raftlog_http_api::UserTimestamp;

use crate::{
    settings::{common::EndpointList, credentials::CredentialFlags},
    terminal::output::OutputFormat,
};

/// The longest duration that a flag accepts.
const DURATION_MAX: Duration = Duration::from_hours(24);

/// Flags that all commands accept.
#[derive(Clone, Debug, Args)]
pub(crate) struct CommonFlags {
    /// Client addresses of nodes, with ranges of ports; every node forwards requests to the leader. The port is 5001 where none is
    /// given [default: those of the saved cluster in use, otherwise 127.0.0.1:5001..5005]
    #[arg(long, global = true, env = "RAFTCTL_ENDPOINTS", value_name = "HOST:PORT,...")]
    #[arg(value_parser = EndpointList::parse::<5001>)]
    pub(crate) endpoints: Option<EndpointList>,
    /// Addresses of the replicators, with ranges of ports, for commands that read the log. The port is 6001 where none is given
    /// [default: those that the nodes report, otherwise 127.0.0.1:6001..6005]
    #[arg(
        long,
        global = true,
        env = "RAFTCTL_REPLICATORS",
        value_name = "HOST:PORT,..."
    )]
    #[arg(value_parser = EndpointList::parse::<6001>)]
    pub(crate) replicators: Option<EndpointList>,
    /// Name of a saved cluster, see `raftctl context list`; it replaces `RAFTCTL_ENDPOINTS` and `RAFTCTL_REPLICATORS` [default: the cluster in use]
    #[arg(long, global = true, env = "RAFTCTL_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT", default_value_t = OutputFormat::Table)]
    pub(crate) output: OutputFormat,
    #[command(flatten)]
    pub(crate) credentials: CredentialFlags,
}

pub(crate) fn duration(text: &str) -> anyhow::Result<Duration> {
    match positive_duration(text, "1500ms or 10s")? {
        duration if duration > DURATION_MAX => bail!("must be at most 24h"),
        duration => Ok(duration),
    }
}

pub(crate) fn positive_duration(text: &str, examples: &str) -> anyhow::Result<Duration> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration.is_zero() => bail!("must be more than 0"),
        Ok(duration) => Ok(duration),
        Err(error) => bail!("{error}; for example {examples}"),
    }
}

/// Parses RFC 3339. A time without an offset is in UTC.
pub(crate) fn time(text: &str) -> Option<UserTimestamp> {
    UserTimestamp::parse_or_utc(text)
}

/// A time, or a duration before now.
pub(crate) fn past_time(text: &str) -> anyhow::Result<SystemTime> {
    if let Ok(ago) = humantime::parse_duration(text) {
        return Ok(SystemTime::now().checked_sub(ago).unwrap_or(UNIX_EPOCH));
    }
    let time = time(text)
        .context("must be a time such as 2026-01-31T12:00:00Z, or a duration such as 15min or 2d")?;
    Ok(UNIX_EPOCH + Duration::from_micros(time.start_micros()))
}

pub(crate) fn file_name(text: &str) -> anyhow::Result<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    match text.len() {
        1..=64 if text.bytes().all(is_allowed) && !text.starts_with('-') => Ok(text.to_owned()),
        _ => bail!(
            "must be 1 to 64 letters, digits, dots, hyphens or underscores, and not begin with a hyphen"
        ),
    }
}

/// Parses a subject, or a prefix of subjects.
pub(crate) fn subject(text: &str) -> anyhow::Result<String> {
    if text.is_empty() {
        bail!("it is empty");
    }
    raftlog_model::attributes::check_subject(text)?;
    Ok(text.to_owned())
}

pub(crate) fn header(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = text.split_once('=').context("write it as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
