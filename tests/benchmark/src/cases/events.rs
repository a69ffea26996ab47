//! Compares the delay from commit to delivery of many streams of server-sent events with that of a single stream.
//!
//! The moment of a commit is the arrival of its acknowledgement at a writer on another thread than the streams. Many streams may delay
//! the commit itself, so the delay from the moment at which the operation was due is reported too.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::{Args, value_parser};
use futures::future::try_join_all;
use http::{Request, StatusCode, header::ACCEPT};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper_util::{client::legacy, rt::TokioExecutor};
use raftlog_client::{Client, Submission};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Deserialize;
use tokio::{task::JoinSet, time::timeout};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::{BenchSizeFlags, CommonBenchFlags, LoadDurationFlags, operation},
    generator::on_one_thread,
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, TIMEOUT},
    statistics::SampleQuantiles,
};

#[derive(Debug, Args)]
pub(crate) struct EventStreamBenchArgs {
    /// Number of streams, each with a separate connection to the same follower
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u16).range(2..=4096))]
    streams: u16,
    /// Operations per second
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Open the streams at the leader instead
    #[arg(long)]
    at_leader: bool,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    times: LoadDurationFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug)]
struct WriteTiming {
    index: u64,
    due: Instant,
    committed: Instant,
}

pub(crate) async fn run(flags: &EventStreamBenchArgs) -> Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, so may a connection, whose error says why.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    rounds::run(flags, &[1, flags.streams], &flags.common)
        .await
        .map(drop)
}

impl Benchmark for EventStreamBenchArgs {
    /// The number of streams.
    type Case = u16;

    fn name(&self, streams: u16) -> String {
        match streams {
            1 => "1 stream".to_owned(),
            _ => format!("{streams} streams"),
        }
    }

    fn comparisons(&self) -> Vec<(u16, u16)> {
        vec![(self.streams, 1)]
    }

    async fn measure(&self, streams: u16, programs: &Path) -> Result<BenchSample> {
        let interval = Duration::from_secs(1) / self.rate;
        let operations_in = |span: Duration| usize::try_from(span.as_nanos() / interval.as_nanos());
        let unmeasured = operations_in(self.times.warm_up)?;
        let count = operations_in(self.times.warm_up + self.times.duration)?;
        ensure!(
            count > unmeasured,
            "no operation is measured: raise --duration or --rate"
        );
        let servers = BenchServers::new(&self.common, self.sizes.members).await?;
        let cluster = BenchCluster::start(servers, programs, ExtraServerFlags::default()).await?;
        let leader = cluster.leader().await?;
        let member = cluster
            .servers
            .members()
            .find(|&member| (member == leader) == self.at_leader);
        let member = member.context("a single member has no follower: give --at-leader")?;
        let first = cluster.committed().await? + 1;

        let address = cluster.servers.address(PortPurpose::Clients, member);
        let url = format!("http://{address}/v1/operations?from={first}");
        let http = legacy::Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
        let mut readers = JoinSet::new();
        for _ in 0..streams {
            let request = Request::get(&url).header(ACCEPT, "text/event-stream");
            match timeout(TIMEOUT, http.request(request.body(Empty::new())?)).await {
                Ok(Ok(response)) if response.status() == StatusCode::OK => {
                    readers.spawn(read(response.into_body(), first, count));
                }
                other => bail!("cannot follow {url}: {other:?}"),
            }
        }
        let operation = operation(self.sizes.payload);
        let writer = async { tokio::spawn(write(cluster.client()?, operation, interval, count)).await? };
        let mut written = on_one_thread(writer).await?;
        written.sort_by_key(|it| it.index);
        let arrivals = timeout(TIMEOUT, readers.join_all()).await;
        let arrivals = arrivals.context("a stream did not receive all operations")?;
        let arrivals: Vec<Vec<Instant>> = arrivals.into_iter().collect::<Result<_>>()?;
        Ok(delays(&written, &arrivals, unmeasured))
    }
}

/// `arrivals` has a time for each stream and each written operation. The first `unmeasured` operations are the warm-up.
fn delays(written: &[WriteTiming], arrivals: &[Vec<Instant>], unmeasured: usize) -> BenchSample {
    let milliseconds = |from, to: Instant| to.saturating_duration_since(from).as_secs_f64() * 1e3;
    let since = |start: fn(&WriteTiming) -> Instant| {
        let pairs = arrivals
            .iter()
            .flat_map(|stream| stream.iter().zip(written).skip(unmeasured));
        let delays = pairs.map(|(&arrival, it)| milliseconds(start(it), arrival));
        SampleQuantiles::of(&delays.collect::<Vec<_>>())
    };
    let commits = written.iter().skip(unmeasured);
    let commits: Vec<f64> = commits.map(|it| milliseconds(it.due, it.committed)).collect();
    let commit = SampleQuantiles::of(&commits);
    let event = since(|it| it.committed);
    vec![
        ("p50 of a commit in ms", commit.p50),
        ("p99 of a commit in ms", commit.p99),
        ("p50 from commit to event in ms", event.p50),
        ("p99 from commit to event in ms", event.p99),
        ("p99 from submission to event in ms", since(|it| it.due).p99),
    ]
}

/// Submits an operation in each interval, without waiting for the one before.
async fn write(
    client: Client,
    operation: Bytes,
    interval: Duration,
    count: usize,
) -> Result<Vec<WriteTiming>> {
    let mut pace = tokio::time::interval(interval);
    let mut calls = Vec::new();
    for _ in 0..count {
        let due = pace.tick().await.into_std();
        let client = client.clone();
        let operation = operation.clone();
        calls.push(tokio::spawn(async move {
            Ok(WriteTiming {
                index: client.submit(Submission::new(operation)).await?.index,
                due,
                committed: Instant::now(),
            })
        }));
    }
    try_join_all(calls).await?.into_iter().collect()
}

/// Returns the arrival times of `count` operations, which have to follow each other from `first` on.
async fn read(mut body: Incoming, first: u64, count: usize) -> Result<Vec<Instant>> {
    #[derive(Deserialize)]
    struct BenchStreamEventJson {
        index: u64,
    }
    let mut arrivals = Vec::with_capacity(count);
    let mut unread = Vec::new();
    let mut next = first;
    while arrivals.len() < count {
        let frame = body.frame().await.context("the node ended a stream")?;
        let now = Instant::now();
        unread.extend_from_slice(&frame?.into_data().unwrap_or_default());
        let whole = unread
            .iter()
            .rposition(|&byte| byte == b'\n')
            .map_or(0, |end| end + 1);
        let lines = str::from_utf8(&unread[..whole])?.lines();
        for data in lines.filter_map(|line| line.strip_prefix("data: ")) {
            let is_next = serde_json::from_str(data).is_ok_and(|it: BenchStreamEventJson| it.index == next);
            ensure!(is_next, "a stream has {data} instead of operation {next}");
            arrivals.push(now);
            next += 1;
        }
        unread.drain(..whole);
    }
    Ok(arrivals)
}
