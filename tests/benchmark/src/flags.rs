//! The flags that several subcommands have.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use raftlog_load::LoadTestTimeSpan;
use raftlog_proto::OPERATION_BYTES_MAX;

use crate::server::flag;

/// Flags of all subcommands.
#[derive(Debug, Args)]
pub(crate) struct CommonBenchFlags {
    /// Number of rounds, each of which measures everything once
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pub(crate) rounds: u16,
    /// Directory with the raft-node and raft-replicator to measure [default: build them with the profile dist]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) programs: Option<PathBuf>,
    /// Directory with another raft-node and raft-replicator to compare with, such as those of a release
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) baseline: Option<PathBuf>,
    /// Directory for the data, on the disk to measure
    #[arg(long, value_name = "DIRECTORY", default_value = "target/benchmark")]
    pub(crate) directory: PathBuf,
    /// Keep data and logs
    #[arg(long)]
    pub(crate) keep: bool,
}

/// The size of a cluster and of its operations.
#[derive(Debug, Args)]
pub(crate) struct BenchSizeFlags {
    /// Number of members of a cluster
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(1..=9))]
    pub(crate) members: u16,
    /// Size of an operation in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = payload)]
    pub(crate) payload: usize,
}

/// The time of a load.
#[derive(Debug, Args)]
pub(crate) struct LoadDurationFlags {
    /// Duration of each measurement
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) duration: Duration,
    /// Duration of the load before each measurement
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    pub(crate) warm_up: Duration,
}

impl LoadDurationFlags {
    pub(crate) fn span(&self) -> LoadTestTimeSpan {
        LoadTestTimeSpan::from_now(self.warm_up, self.duration)
    }

    /// The same durations, as flags of the Go load generator.
    pub(crate) fn for_go(&self) -> [OsString; 2] {
        [("warm-up", self.warm_up), ("duration", self.duration)]
            .map(|(name, time)| flag(name, format_args!("{}us", time.as_micros())))
    }
}

/// The data of an operation of this size.
pub(crate) fn operation(payload: usize) -> Bytes {
    Bytes::from(vec![b'x'; payload])
}

/// The name of a value on the command line.
pub(crate) fn value_name(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no value is hidden");
    value.get_name().to_owned()
}

pub(crate) fn payload(text: &str) -> Result<usize> {
    match text.parse() {
        Ok(bytes @ 1..=OPERATION_BYTES_MAX) => Ok(bytes),
        _ => bail!("must be 1 to {OPERATION_BYTES_MAX}"),
    }
}

pub(crate) fn duration(text: &str) -> Result<Duration> {
    let duration = humantime::parse_duration(text)?;
    ensure!(!duration.is_zero(), "must be more than 0");
    ensure!(duration <= Duration::from_hours(1), "must be at most 1h");
    Ok(duration)
}
