//! `bench`: measures throughput and latency of a cluster, and the lowest latency that this host allows (the floor).

mod sessions;
mod trial;

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{bail, ensure};
use bytes::Bytes;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use raftlog_client::Options;
use raftlog_load::{
    LoadTestConnection, LoadTestResult, LoadTestTimeSpan, closed,
    floor::{self, CommitLatencyFloor},
    latency::LatencyQuantiles,
    streamed,
};
use raftlog_proto::OPERATION_BYTES_MAX;
use serde::Serialize;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::{failure::CliError, output::BufferedStdout, text},
};

/// Size of the cluster that the floor is calculated for.
const MEMBERS: usize = 5;

#[derive(Clone, Debug, Args)]
pub(crate) struct BenchArgs {
    /// Number of clients, each with one operation (with --stream: one stream) at a time, and its own connection unless --shared is set
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Size of an operation in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = operation_size)]
    size: usize,
    /// Duration of the measurement
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = measured_duration)]
    duration: Duration,
    /// Duration of the load before the measurement
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = measured_duration)]
    warm_up: Duration,
    /// Pipeline operations: each client sends a stream with up to 1024 operations in flight
    #[arg(long)]
    stream: bool,
    /// Let all clients share one SDK client, which sends concurrent operations in one request, as an application's tasks do; not with --stream
    #[arg(long, conflicts_with = "stream")]
    shared: bool,
    /// Directory on the disk to measure for the floor [default: the system's temporary directory]
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Run although the cluster is in use. The made-up operations stay in its log, and its consumers and executors get them
    #[arg(long)]
    force: bool,
}

/// Bounds the duration of a benchmark, and with it the memory for its measurements.
fn measured_duration(text: &str) -> anyhow::Result<Duration> {
    let duration = duration(text)?;
    ensure!(duration <= Duration::from_hours(1), "must be at most 1h");
    Ok(duration)
}

fn operation_size(text: &str) -> anyhow::Result<usize> {
    match text.parse() {
        Ok(bytes @ 1..=OPERATION_BYTES_MAX) => Ok(bytes),
        _ => bail!("must be 1 to {OPERATION_BYTES_MAX}"),
    }
}

#[derive(Debug, Serialize, PartialEq)]
struct BenchReport {
    clients: u16,
    size: usize,
    stream: bool,
    shared: bool,
    seconds: f64,
    operations: u64,
    errors: u64,
    operations_per_second: f64,
    latency_microseconds: LatencyQuantiles,
    floor_microseconds: CommitLatencyFloor,
    /// The median latency divided by the floor.
    p50_over_floor: f64,
}

/// Measures the floor, then the cluster, and prints both.
pub(crate) async fn run(common: &CommandContext, arguments: &BenchArgs) -> Result<(), CliError> {
    if !arguments.force {
        Box::pin(trial::check_unused(common)).await?;
    }
    let exclusion = progress_bar(arguments.warm_up + arguments.duration);
    exclusion.set_message("measuring the floor");
    let floor = measure_floor(arguments).await?;
    exclusion.set_message(format!(
        "{} of {} bytes",
        text::count(arguments.clients.into(), "client"),
        arguments.size
    ));
    let outcome = measure(common, arguments, |elapsed| {
        exclusion.set_position(milliseconds(elapsed));
    })
    .await?;
    exclusion.finish_and_clear();
    if let Some(notice) = raftlog_version::DEBUG_NOTICE {
        eprintln!("raftctl: {notice}");
    }
    if outcome.acknowledged == 0 && outcome.first_error.is_none() {
        return Err(CliError::failed(
            "no operation was answered within --duration, so there is no latency; measure for longer",
        ));
    }
    let report = report(arguments, &outcome, floor);
    BufferedStdout::stdout().result(
        common.output,
        &report,
        || render(&report),
        || format!("{:.0}", report.operations_per_second),
    )?;
    match outcome.first_error {
        None => Ok(()),
        Some(error) => Err(CliError::failed(format!(
            "{} failed, the first with: {error}",
            text::count(outcome.errors, "operation")
        ))),
    }
}

async fn measure_floor(arguments: &BenchArgs) -> Result<CommitLatencyFloor, CliError> {
    let directory = arguments.data_dir.clone().unwrap_or_else(std::env::temp_dir);
    let measured = floor::measure(arguments.size, MEMBERS, &directory).await;
    measured.map_err(|error| match error {
        floor::LatencyFloorError::Echo(_) => CliError::failed(error.to_string()),
        floor::LatencyFloorError::Fsync(_) => {
            CliError::failed(format!("{error}; choose a directory with --data-dir"))
        }
    })
}

/// Runs the load. All sessions are open before the measurement starts.
async fn measure(
    common: &CommandContext,
    arguments: &BenchArgs,
    tick: impl FnMut(Duration),
) -> Result<LoadTestResult, CliError> {
    let operation = Bytes::from(vec![trial::FILLER; arguments.size]);
    if arguments.shared {
        let client = common.client(Options::default())?;
        // This finds the leader, and fails early without a cluster.
        client.open_session().await?;
        let span = LoadTestTimeSpan::from_now(arguments.warm_up, arguments.duration);
        return Ok(closed::run(
            &[Arc::new(client)],
            arguments.clients.into(),
            &operation,
            span,
            tick,
        )
        .await);
    }
    let sessions = sessions::open(common, arguments.clients).await?;
    let span = LoadTestTimeSpan::from_now(arguments.warm_up, arguments.duration);
    if arguments.stream {
        return Ok(streamed::run(sessions, &operation, span, tick).await);
    }
    let connections: Vec<Arc<dyn LoadTestConnection>> = sessions
        .into_iter()
        .map(|session| Arc::new(session) as Arc<dyn LoadTestConnection>)
        .collect();
    Ok(closed::run(&connections, connections.len(), &operation, span, tick).await)
}

fn report(arguments: &BenchArgs, outcome: &LoadTestResult, floor: CommitLatencyFloor) -> BenchReport {
    let operations = outcome.acknowledged;
    let seconds = arguments.duration.as_secs_f64();
    let latency = outcome.latencies.summary();
    BenchReport {
        clients: arguments.clients,
        size: arguments.size,
        stream: arguments.stream,
        shared: arguments.shared,
        seconds,
        operations,
        errors: outcome.errors,
        operations_per_second: rate(operations, seconds),
        latency_microseconds: latency,
        floor_microseconds: floor,
        p50_over_floor: (latency.p50 / floor.sum * 100.0).round() / 100.0,
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for a printed rate"
)]
fn rate(operations: u64, seconds: f64) -> f64 {
    (operations as f64 / seconds * 10.0).round() / 10.0
}

fn render(report: &BenchReport) -> String {
    let BenchReport {
        latency_microseconds: latency,
        floor_microseconds: floor,
        ..
    } = report;
    let clients = text::count(
        report.clients.into(),
        if report.stream { "stream" } else { "client" },
    );
    let sharing = if report.shared {
        " with shared requests"
    } else {
        ""
    };
    [
        format!(
            "{clients}{sharing}, {} bytes an operation, {} s",
            report.size, report.seconds
        ),
        format!(
            "  {:.0} operations/s ({} answered, {} failed)",
            report.operations_per_second, report.operations, report.errors
        ),
        format!(
            "  latency   p50 {:.0} us   p99 {:.0} us   max {:.0} us",
            latency.p50, latency.p99, latency.max
        ),
        format!(
            "  floor     {:.0} us = gRPC echo {:.0} us + echo between nodes {:.0} us + {} {:.0} us",
            floor.sum,
            floor.client_echo,
            floor.node_echo,
            floor::name_of_fsync(MEMBERS),
            floor.majority_sync
        ),
        format!("  p50 is {:.2} x the floor", report.p50_over_floor),
    ]
    .join("\n")
}

/// Shown on stderr if that is a terminal.
fn progress_bar(whole: Duration) -> ProgressBar {
    let exclusion = ProgressBar::new(milliseconds(whole));
    match ProgressStyle::with_template("{exclusion:40} {msg}, {elapsed}") {
        Ok(style) => exclusion.with_style(style),
        Err(_) => exclusion,
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use raftlog_load::latency::LatencyHistogram;

    use super::*;

    #[test]
    fn report_compares_the_median_with_the_floor() {
        let latencies = LatencyHistogram::new();
        for _ in 0..5000 {
            latencies.record(Duration::from_micros(900));
        }
        let arguments = BenchArgs {
            clients: 1,
            size: 256,
            duration: Duration::from_secs(5),
            warm_up: Duration::ZERO,
            stream: false,
            shared: false,
            data_dir: None,
            force: false,
        };
        let floor = CommitLatencyFloor {
            client_echo: 100.0,
            node_echo: 100.0,
            majority_sync: 250.0,
            sum: 450.0,
        };
        let outcome = LoadTestResult {
            latencies,
            acknowledged: 5000,
            errors: 0,
            first_error: None,
        };
        assert_eq!(
            render(&report(&arguments, &outcome, floor)),
            "1 client, 256 bytes an operation, 5 s\n  1000 operations/s (5000 answered, 0 failed)\n  \
             latency   p50 900 us   p99 900 us   max 900 us\n  \
             floor     450 us = gRPC echo 100 us + echo between nodes 100 us + 3rd of 5 fdatasyncs 250 us\n  \
             p50 is 2.00 x the floor"
        );
    }
}
