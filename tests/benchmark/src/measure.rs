//! A single measurement: applies a load to a running cluster, and records latency, CPU time and memory.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftlog_load::{Outcome, Span, closed, latency::Summary, open, streamed};
use serde::Serialize;

use crate::{
    arguments::Settings,
    disturbance::Disturbance,
    failure::Failure,
    generator::Threads,
    plan::{Load, Point},
    server::Servers,
    system::{Clients, Cluster},
    usage::{self, Usage},
};

/// Some clients are fastest with a single connection, others with several.
const SEVERAL_CONNECTIONS: u16 = 8;
/// Maximum share of the CPU time of other processes before the report contains a warning.
pub(crate) const OTHERS_SHARE_MAX: f64 = 0.1;

/// The result of a measurement.
#[derive(Clone, Debug, Serialize, PartialEq)]
pub(crate) struct Sample {
    /// Number of connections that the clients could share.
    pub(crate) connections: u16,
    pub(crate) threads: Threads,
    pub(crate) operations_per_second: f64,
    pub(crate) latency_microseconds: Summary,
    pub(crate) errors: u64,
    /// Operations of an open loop without an answer.
    pub(crate) unanswered: u64,
    pub(crate) first_error: Option<String>,
    /// CPU time of all servers per operation.
    pub(crate) server_cpu_microseconds: f64,
    /// CPU time of the load generator per operation.
    pub(crate) generator_cpu_microseconds: f64,
    /// Share of the CPU time that other processes used. Above a few percent, the results are unreliable.
    pub(crate) others_share: f64,
    /// Peak resident memory of the largest server.
    pub(crate) peak_bytes_largest: u64,
    /// Sum of the peaks of all servers.
    pub(crate) peak_bytes_all: u64,
    /// Number of snapshots that the nodes took under load.
    pub(crate) snapshots_taken: u64,
    /// Size of the snapshots that followers received.
    pub(crate) snapshot_bytes_installed: u64,
}

/// Runs a measurement with the threads and the number of connections that suit the system best, unless the settings name them.
pub(crate) async fn measure_best(
    cluster: &mut dyn Cluster,
    point: Point,
    settings: &Settings,
    attempts: u16,
    mut progress: impl FnMut(&Sample),
) -> Result<Sample, Failure> {
    let choices = if matches!(point.load, Load::Clients(SEVERAL_CONNECTIONS..)) {
        2
    } else {
        1
    };
    let threads = settings
        .threads
        .map_or(vec![Threads::One, Threads::All], |given| vec![given]);
    let connections = settings
        .connections
        .map_or(vec![1, SEVERAL_CONNECTIONS], |given| vec![given]);
    let mut samples = Vec::new();
    for &threads in threads.iter().take(choices) {
        for &connections in connections.iter().take(choices) {
            let settings = Settings {
                threads: Some(threads),
                connections: Some(connections),
                ..settings.clone()
            };
            let sample = quietest(attempts, async || measure(cluster, point, &settings).await).await?;
            progress(&sample);
            samples.push(sample);
        }
    }
    let best = samples
        .into_iter()
        .max_by(|a, b| a.operations_per_second.total_cmp(&b.operations_per_second));
    Ok(best.expect("there is at least one choice"))
}

/// The first sample that is quiet or has errors, or else the quietest. The rate plays no part in the choice.
async fn quietest(
    attempts: u16,
    mut attempt: impl AsyncFnMut() -> Result<Sample, Failure>,
) -> Result<Sample, Failure> {
    let mut disturbed = Vec::new();
    for _ in 0..attempts {
        let sample = attempt().await?;
        if sample.others_share <= OTHERS_SHARE_MAX || sample.errors + sample.unanswered > 0 {
            return Ok(sample);
        }
        disturbed.push(sample);
    }
    let quietest = disturbed
        .into_iter()
        .min_by(|a, b| a.others_share.total_cmp(&b.others_share));
    Ok(quietest.expect("there is at least one attempt"))
}

/// Runs a measurement.
pub(crate) async fn measure(
    cluster: &mut dyn Cluster,
    point: Point,
    settings: &Settings,
) -> Result<Sample, Failure> {
    if let Some(length) = point.log_length {
        cluster.fill(length, point.payload).await?;
    }
    let clients = match point.load {
        Load::Clients(clients) => clients,
        Load::Rate(_) => settings.pending,
    };
    let connections = settings.connections.unwrap_or(1);
    let threads = settings.threads.unwrap_or_default();
    let connected = threads.run(cluster.connect(connections, clients)).await?;
    let disturbance = cluster.disturb(point.follower).await?;
    let before = cluster.snapshots().await?;
    let servers = cluster.servers();
    servers.check()?;
    let span = Span::from_now(settings.warm_up, settings.duration);
    let measuring = async {
        tokio::join!(
            threads.run(apply_load(connected, point, settings, span)),
            record_usage(servers, &span)
        )
    };
    let (outcome, usage) = tokio::select! {
        measured = measuring => measured,
        () = disturb(disturbance.as_ref(), settings.warm_up / 2) => unreachable!("a disturbance never ends"),
    };
    drop(disturbance);
    cluster.servers().check()?;
    let after = cluster.snapshots().await?;
    Ok(Sample {
        connections,
        threads,
        snapshots_taken: after.taken.saturating_sub(before.taken),
        snapshot_bytes_installed: after.installed_bytes.saturating_sub(before.installed_bytes),
        ..sample(outcome?, &span, &usage?)?
    })
}

/// Suspends a follower repeatedly. Starts after a delay, so that clients can first find the leader.
async fn disturb(disturbance: Option<&Disturbance>, delay: Duration) {
    tokio::time::sleep(delay).await;
    match disturbance {
        Some(disturbance) => disturbance.run().await,
        None => std::future::pending().await,
    }
}

async fn apply_load(
    clients: Clients,
    point: Point,
    settings: &Settings,
    span: Span,
) -> Result<Outcome, Failure> {
    let operation = Bytes::from(vec![b'x'; point.payload]);
    match (clients, point.load) {
        (Clients::Shared(connections), Load::Clients(clients)) => {
            Ok(closed::run(&connections, clients.into(), &operation, span, |_| {}).await)
        }
        (Clients::Shared(connections), Load::Rate(rate)) => {
            let pace = open::Pace {
                rate,
                under_way: settings.pending.into(),
            };
            let outcome = open::run(&connections, pace, &operation, span, |_| {}).await;
            outcome.map_err(|error| Failure::new(format!("cannot start a thread: {error}; see ulimit -u")))
        }
        (Clients::Conditional(callers), _) => {
            let outcome = closed::run(&callers, callers.len(), &operation, span, |_| {}).await;
            match &outcome.first_error {
                Some(error) => Err(Failure::new(format!("a conditional write failed: {error}"))),
                None => Ok(outcome),
            }
        }
        (Clients::Streams(sessions), _) => Ok(streamed::run(sessions, &operation, span, |_| {}).await),
    }
}

/// CPU time and memory during a measurement.
struct MeasuredUsage {
    servers: Usage,
    servers_cpu: Duration,
    generator_cpu: Duration,
    /// Of other processes on this host.
    others_cpu: Duration,
    /// The available CPU time of all cores.
    cpu: Duration,
}

/// CPU time up to a moment, of the servers, of this process, and of the host.
struct UsageSnapshot {
    at: Instant,
    servers: Usage,
    generator: Duration,
    machine: Duration,
}

impl UsageSnapshot {
    fn now(servers: &Servers) -> Result<Self, Failure> {
        let unavailable = |why| {
            Failure::new(format!(
                "cannot read the CPU time: {why}; check that /proc is mounted"
            ))
        };
        Ok(Self {
            at: Instant::now(),
            servers: servers.usage()?,
            generator: Usage::of_process("self").map_err(unavailable)?.cpu,
            machine: usage::of_machine().map_err(unavailable)?,
        })
    }
}

async fn record_usage(servers: &Servers, span: &Span) -> Result<MeasuredUsage, Failure> {
    sleep_until(span.from).await;
    servers.reset_peaks();
    let before = UsageSnapshot::now(servers)?;
    sleep_until(span.until).await;
    let after = UsageSnapshot::now(servers)?;
    Ok(difference(&before, &after, available_cores()))
}

fn difference(before: &UsageSnapshot, after: &UsageSnapshot, cores: u32) -> MeasuredUsage {
    let servers_cpu = after.servers.cpu.saturating_sub(before.servers.cpu);
    let generator_cpu = after.generator.saturating_sub(before.generator);
    let machine = after.machine.saturating_sub(before.machine);
    MeasuredUsage {
        servers: after.servers,
        servers_cpu,
        generator_cpu,
        others_cpu: machine.saturating_sub(servers_cpu + generator_cpu),
        cpu: after.at.duration_since(before.at) * cores,
    }
}

fn available_cores() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u32::try_from(cores).unwrap_or(1)
}

async fn sleep_until(at: Instant) {
    tokio::time::sleep_until(tokio::time::Instant::from_std(at)).await;
}

fn sample(outcome: Outcome, span: &Span, usage: &MeasuredUsage) -> Result<Sample, Failure> {
    if outcome.answered == 0 {
        let why = outcome.first_error.as_deref().unwrap_or("no answer came in time");
        return Err(Failure::new(format!("no operation was answered: {why}")));
    }
    let per_operation = |cpu: Duration| microseconds_each(cpu, outcome.answered);
    Ok(Sample {
        operations_per_second: outcome.per_second(span),
        latency_microseconds: outcome.latencies.summary(),
        server_cpu_microseconds: per_operation(usage.servers_cpu),
        generator_cpu_microseconds: per_operation(usage.generator_cpu),
        others_share: usage.others_cpu.as_secs_f64() / usage.cpu.as_secs_f64().max(f64::MIN_POSITIVE),
        peak_bytes_largest: usage.servers.peak_bytes_largest,
        peak_bytes_all: usage.servers.peak_bytes_all,
        connections: 1,
        threads: Threads::One,
        snapshots_taken: 0,
        snapshot_bytes_installed: 0,
        errors: outcome.errors,
        unanswered: outcome.unanswered,
        first_error: outcome.first_error,
    })
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for a printed mean"
)]
fn microseconds_each(total: Duration, operations: u64) -> f64 {
    total.as_secs_f64() * 1e6 / operations as f64
}

#[cfg(test)]
mod tests {
    use raftlog_load::latency::Latencies;

    use super::*;

    fn outcome(answered: u64, first_error: Option<&str>) -> Outcome {
        let latencies = Latencies::new();
        for _ in 0..answered {
            latencies.record(Duration::from_millis(2));
        }
        Outcome {
            latencies,
            answered,
            errors: u64::from(first_error.is_some()),
            unanswered: 0,
            first_error: first_error.map(str::to_owned),
        }
    }

    fn usage_of_ten_seconds() -> MeasuredUsage {
        MeasuredUsage {
            servers: Usage {
                cpu: Duration::from_secs(100),
                peak_bytes_largest: 5,
                peak_bytes_all: 7,
            },
            servers_cpu: Duration::from_millis(500),
            generator_cpu: Duration::from_millis(100),
            others_cpu: Duration::from_secs(5),
            cpu: Duration::from_secs(20),
        }
    }

    #[test]
    fn processor_time_is_reported_per_operation() {
        let span = Span::from_now(Duration::from_secs(1), Duration::from_secs(4));
        let sample = sample(outcome(1000, None), &span, &usage_of_ten_seconds()).unwrap();
        assert!((sample.operations_per_second - 250.0).abs() < 1e-9);
        assert!((sample.server_cpu_microseconds - 500.0).abs() < 1e-9);
        assert!((sample.generator_cpu_microseconds - 100.0).abs() < 1e-9);
        assert!((sample.others_share - 0.25).abs() < 1e-9);
        assert_eq!((sample.peak_bytes_largest, sample.peak_bytes_all), (5, 7));
    }

    #[tokio::test]
    async fn disturbed_measurements_are_repeated() {
        let span = Span::from_now(Duration::ZERO, Duration::from_secs(1));
        for (attempts, shares, chosen) in [
            (1, &[0.3][..], 0.3),
            (3, &[0.05], 0.05),
            (3, &[0.3, 0.08], 0.08),
            (3, &[0.3, 0.2, 0.4], 0.2),
        ] {
            let mut shares = shares.iter();
            let attempt = async || {
                Ok(Sample {
                    others_share: *shares.next().unwrap(),
                    ..sample(outcome(1, None), &span, &usage_of_ten_seconds())?
                })
            };
            let sample = quietest(attempts, attempt).await.unwrap();
            assert!((sample.others_share - chosen).abs() < 1e-9, "{sample:?}");
            assert_eq!(shares.len(), 0);
        }
        let mut outcomes = [outcome(1, None), outcome(1, Some("refused"))].into_iter();
        let attempt = async || sample(outcomes.next().unwrap(), &span, &usage_of_ten_seconds());
        assert_eq!(quietest(3, attempt).await.unwrap().errors, 1);
    }

    #[test]
    fn remaining_processor_time_belongs_to_other_processes() {
        let start = Instant::now();
        let snapshot = |seconds, servers, generator, machine| UsageSnapshot {
            at: start + Duration::from_secs(seconds),
            servers: Usage {
                cpu: Duration::from_secs(servers),
                ..Usage::default()
            },
            generator: Duration::from_secs(generator),
            machine: Duration::from_secs(machine),
        };
        let usage = difference(&snapshot(0, 5, 1, 100), &snapshot(10, 13, 4, 115), 2);
        assert_eq!(usage.others_cpu, Duration::from_secs(4));
        assert_eq!(usage.cpu, Duration::from_secs(20));
    }

    #[test]
    fn measurement_without_answers_fails_with_the_first_error() {
        let span = Span::from_now(Duration::ZERO, Duration::from_secs(1));
        let failure = sample(outcome(0, Some("no space")), &span, &usage_of_ten_seconds()).unwrap_err();
        assert!(failure.to_string().contains("no space"), "{failure}");
    }
}
