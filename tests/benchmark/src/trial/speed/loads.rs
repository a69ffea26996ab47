//! Loads of this system alone, with the work of each role.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, FutureExt as _},
    stream,
};
use processes::api;
use raftlog_client::{Append, Client, NewOperation};
use raftlog_load::{Connection, Span, closed};
use raftlog_proto::v1::SubmitClientRequestRequest;

use super::{RATE, SpeedArgs};
use crate::{
    arguments::Settings,
    failure::Failure,
    generator::Threads,
    measure::{Sample, measure},
    plan::{Load, Point},
    system::{
        Cluster as _, Kind,
        raftlog::{Running, node_name},
    },
    trial::figures::{Figures, Limit, P99},
    wait,
};

pub(super) const SDK: &str = "Rust SDK";
pub(super) const UNARY: &str = "unary gRPC";
const SDK_THREADS: &str = "Rust SDK on all threads";
const ATOMIC: &str = "one submission for all callers";
const FEW_STREAMS: &str = "8 streams";
const LARGE: &str = "64 KiB";
const NO_SESSIONS: &str = "no idle sessions";
const NODES_CPU: &str = "µs of all nodes per operation";
const MEMORY: &str = "peak MiB of the leader";
const FAILED: &str = "failed operations";

pub(super) async fn own(arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
    let (settings, point) = (&arguments.load.settings, point(arguments, arguments.load.clients));
    let on_all_threads = Settings {
        threads: Some(Threads::All),
        ..settings.clone()
    };
    compared(arguments, figures, (SDK, Kind::Raftlog), (point, settings)).await?;
    let threads =
        async |running: &mut Running| record(running, figures, SDK_THREADS, (point, &on_all_threads)).await;
    arguments.with_cluster((Kind::Raftlog, None), threads).await?;
    compared(arguments, figures, (UNARY, Kind::RaftlogUnary), (point, settings)).await?;
    let atomic = async |running: &mut Running| {
        let (count, span) = (
            arguments.load.clients.min(1_024),
            Span::from_now(settings.warm_up, settings.duration),
        );
        let loading = async {
            let caller: Arc<dyn Connection> = Arc::new(Atomic(running.client(0)?, count));
            Ok(closed::run(
                &[caller],
                1,
                &Bytes::from(vec![b'x'; point.payload]),
                span,
                |_| {},
            )
            .await)
        };
        let outcome = Threads::One.run(loading).await?;
        figures.add(ATOMIC, RATE, outcome.per_second(&span) * f64::from(count));
        outcome
            .first_error
            .map_or(Ok(()), |error| Err(Failure::new(error)))
    };
    arguments.with_cluster((Kind::Raftlog, None), atomic).await
}

/// As many operations as there are callers in a single entry: what is left if the client and Raft do nothing for each operation.
struct Atomic(Client, u16);

impl Connection for Atomic {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), String>> {
        let append = Append::new((0..self.1).map(|_| NewOperation::new(operation.clone())));
        async move {
            self.0
                .append(append)
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        }
        .boxed()
    }
}

pub(super) async fn overload(arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
    let [shared, separate] = many_streams(arguments);
    for (what, streams, connections) in [
        (FEW_STREAMS, 8, 8),
        (&shared, arguments.streams, 8),
        (&separate, arguments.streams, arguments.streams),
    ] {
        let settings = Settings {
            connections: Some(connections),
            ..arguments.load.settings.clone()
        };
        let load = async |running: &mut Running| {
            record(running, figures, what, (point(arguments, streams), &settings)).await
        };
        arguments.with_cluster((Kind::RaftlogStream, None), load).await?;
    }
    Ok(())
}

fn many_streams(arguments: &SpeedArgs) -> [String; 2] {
    ["8 connections", "a connection each"].map(|how| format!("{} streams on {how}", arguments.streams))
}

pub(super) async fn large(arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
    let point = Point {
        payload: 64 << 10,
        ..point(arguments, arguments.load.clients)
    };
    compared(
        arguments,
        figures,
        (LARGE, Kind::Raftlog),
        (point, &arguments.load.settings),
    )
    .await
}

pub(super) async fn sessions(arguments: &SpeedArgs, figures: &mut Figures) -> Result<(), Failure> {
    for count in [0].into_iter().chain(arguments.sessions.iter().copied()) {
        let load = async |running: &mut Running| {
            let leader = running.leader().await.map_err(Failure::new)?.member;
            let client = api::operations(running.node_port(leader).expect("the leader is a member"));
            let open = async |number| {
                let request = SubmitClientRequestRequest {
                    operation: "first".into(),
                    client_id: format!("session-{number}"),
                    sequence: 1,
                    ..Default::default()
                };
                client
                    .clone()
                    .submit_client_request(request)
                    .await
                    .map(drop)
                    .map_err(Failure::new)
            };
            stream::iter(0..count)
                .map(Ok)
                .try_for_each_concurrent(256, open)
                .await?;
            let load = (point(arguments, arguments.load.clients), &arguments.load.settings);
            record(running, figures, &with_sessions(count), load).await
        };
        arguments.with_cluster((Kind::Raftlog, None), load).await?;
    }
    Ok(())
}

fn with_sessions(count: u32) -> String {
    match count {
        0 => NO_SESSIONS.to_owned(),
        _ => format!("{count} idle sessions"),
    }
}

pub(super) fn set_targets(arguments: &SpeedArgs, figures: &mut Figures) {
    for what in [SDK, UNARY] {
        figures.compare((what, &of_baseline(what)), RATE, Limit::None);
    }
    figures.compare((ATOMIC, SDK), RATE, Limit::None);
    for what in many_streams(arguments) {
        figures.compare((&what, FEW_STREAMS), RATE, Limit::AtLeast(0.8));
        figures.require(&what, MEMORY, Limit::AtMost(256.0));
        figures.require(&what, FAILED, Limit::AtMost(0.0));
    }
    figures.compare((LARGE, &of_baseline(LARGE)), RATE, Limit::AtLeast(1.5));
    for &count in &arguments.sessions {
        figures.compare(
            (&with_sessions(count), NO_SESSIONS),
            NODES_CPU,
            Limit::AtMost(1.1),
        );
    }
}

fn point(arguments: &SpeedArgs, clients: u16) -> Point {
    Point {
        load: Load::Clients(clients),
        payload: arguments.load.payload,
        ..Point::default()
    }
}

fn of_baseline(what: &str) -> String {
    format!("{what}, baseline")
}

/// Measures this build, and the baseline if there is one.
async fn compared(
    arguments: &SpeedArgs,
    figures: &mut Figures,
    (what, kind): (&str, Kind),
    load: (Point, &Settings),
) -> Result<(), Failure> {
    let baseline = arguments
        .baseline
        .as_deref()
        .map(|programs| (of_baseline(what), Some(programs)));
    for (what, programs) in [(what.to_owned(), None)].into_iter().chain(baseline) {
        let measuring = async |running: &mut Running| record(running, figures, &what, load).await;
        arguments.with_cluster((kind, programs), measuring).await?;
    }
    Ok(())
}

/// The work of a cluster so far.
struct Work {
    operations: u64,
    fsyncs: u64,
    /// Of the leader, all nodes, and all servers.
    cpu: [Duration; 3],
    leader_bytes: u64,
}

impl Work {
    async fn of(running: &mut Running, leader: u16) -> Result<Self, Failure> {
        let (mut cpu, mut leader_bytes) = ([Duration::ZERO; 3], 0);
        for (name, usage) in running.servers().usage_of_each()? {
            if name == node_name(leader) {
                (cpu[0], leader_bytes) = (usage.cpu, usage.peak_bytes_largest);
            }
            if (1..=9).any(|member| name == node_name(member)) {
                cpu[1] += usage.cpu;
            }
            cpu[2] += usage.cpu;
        }
        let fsyncs = running.fsyncs(leader).await?;
        // After an overload, the nodes may take seconds to answer.
        let committed = async || running.committed().await.map_err(|failure| failure.to_string());
        let operations = processes::wait::poll(wait::TIMEOUT, Duration::from_millis(50), committed).await;
        let operations = operations.map_err(Failure::new)?;
        Ok(Self {
            operations,
            fsyncs,
            cpu,
            leader_bytes,
        })
    }
}

/// Measures a load. The work per operation includes the warm-up.
#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for printed figures"
)]
async fn record(
    running: &mut Running,
    figures: &mut Figures,
    what: &str,
    (point, settings): (Point, &Settings),
) -> Result<(), Failure> {
    let leader = running.leader().await.map_err(Failure::new)?.member;
    let before = Work::of(running, leader).await?;
    let sample: Sample = measure(running, point, settings).await?;
    let after = Work::of(running, leader).await?;
    let operations = after.operations.saturating_sub(before.operations).max(1) as f64;
    let cpu = |role: usize| after.cpu[role].saturating_sub(before.cpu[role]).as_secs_f64() * 1e6 / operations;
    if let Some(error) = &sample.first_error {
        eprintln!("{what}: {error}");
    }
    for (unit, value) in [
        (RATE, sample.operations_per_second),
        (P99, sample.latency_microseconds.p99 / 1e3),
        (FAILED, sample.errors as f64),
        (
            "operations per fsync of the leader",
            operations / after.fsyncs.saturating_sub(before.fsyncs).max(1) as f64,
        ),
        (
            "µs of the client per operation",
            sample.generator_cpu_microseconds,
        ),
        ("µs of the leader per operation", cpu(0)),
        (NODES_CPU, cpu(1)),
        ("µs of all replicators per operation", cpu(2) - cpu(1)),
        (MEMORY, (after.leader_bytes >> 20) as f64),
        ("% of the CPUs for other processes", sample.others_share * 100.0),
    ] {
        figures.add(what, unit, value);
    }
    Ok(())
}
