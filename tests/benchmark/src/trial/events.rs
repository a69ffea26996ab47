//! Compares the delay from commit to delivery of many streams of server-sent events with that of a single stream.
//!
//! The moment of a commit is the arrival of its acknowledgement at a writer on another thread than the streams. Many streams may delay
//! the commit itself, so the delay from the moment at which the operation was due is reported too.

use std::{
    fmt::Write as _,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::try_join_all;
use http::{Request, StatusCode, header::ACCEPT};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper_util::{client::legacy, rt::TokioExecutor};
use raftlog_client::{Client, Submission};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::timeout};

use super::{Resources, publish, verdict, watch::watched_member};
use crate::{
    arguments::{EventsArgs, ExecutorOutput},
    failure::Failure,
    generator::Threads,
    statistics::{Quantiles, Spread, ratio},
    system::{
        Kind,
        raftlog::{Raftlog, Running},
    },
    wait,
};

const RATIO_MAX: f64 = 3.0;
const WARM_UP: Duration = Duration::from_secs(1);

/// The delays of all deliveries of a measurement.
#[derive(Clone, Copy, Debug, Serialize)]
struct Delays {
    from_commit_milliseconds: Quantiles,
    from_due_milliseconds: Quantiles,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    payload: usize,
    rate: u32,
    streams: u16,
    single: Vec<Delays>,
    many: Vec<Delays>,
    /// Of the p99 from the commit, within each round.
    ratio: Spread,
}

#[derive(Clone, Copy, Debug)]
struct Written {
    index: u64,
    due: Instant,
    committed: Instant,
}

pub(crate) async fn run(arguments: &EventsArgs) -> Result<(), Failure> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, so may a connection, whose error says why.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
    let resources = Resources::new(&arguments.directories, arguments.members)?;
    let raftlog = Raftlog::find(
        Kind::Raftlog,
        arguments.own.programs.as_deref(),
        ExecutorOutput::Null,
    );
    let running = raftlog.map_err(Failure::new)?.run(&resources.place()).await?;
    let (mut single, mut many) = (Vec::new(), Vec::new());
    for round in 1..=arguments.rounds {
        for (streams, all) in [(1, &mut single), (arguments.streams, &mut many)] {
            let delays = measure(&running, arguments, streams).await?;
            let p99 = delays.from_commit_milliseconds.p99;
            eprintln!(
                "round {round} of {}: p99 of {p99:.2} ms with {streams}",
                arguments.rounds
            );
            all.push(delays);
        }
    }
    drop(running);
    let p99 = |delays: &Delays| delays.from_commit_milliseconds.p99;
    let ratios = many
        .iter()
        .zip(&single)
        .filter_map(|(many, single)| ratio(p99(many), p99(single)));
    let found = Found {
        members: arguments.members,
        payload: arguments.payload,
        rate: arguments.rate,
        streams: arguments.streams,
        ratio: Spread::of(ratios).ok_or_else(|| Failure::new("no delay was measured: raise --duration"))?,
        single,
        many,
    };
    publish("events", &arguments.directories, &table(&found), &found, &[])?;
    resources.release(&arguments.directories);
    verdict(
        (found.ratio.median > RATIO_MAX)
            .then_some("p99 of many streams")
            .into_iter(),
    )
}

async fn measure(running: &Running, arguments: &EventsArgs, streams: u16) -> Result<Delays, Failure> {
    let interval = Duration::from_secs(1) / arguments.rate;
    let operations_in =
        |span: Duration| usize::try_from(span.as_nanos() / interval.as_nanos()).unwrap_or_default();
    let (unmeasured, count) = (
        operations_in(WARM_UP),
        operations_in(WARM_UP + arguments.duration),
    );
    let member = watched_member(running, arguments.of).await?;
    let port = running.node_port(member);
    let port = port.ok_or_else(|| Failure::new(format!("there is no node {member}: see --of")))?;
    let first = running.committed().await? + 1;

    let http = legacy::Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let mut readers = JoinSet::new();
    for _ in 0..streams {
        let url = format!("http://127.0.0.1:{port}/v1/operations?from={first}");
        let request = Request::get(&url)
            .header(ACCEPT, "text/event-stream")
            .body(Empty::new());
        let response = timeout(wait::TIMEOUT, http.request(request.map_err(Failure::new)?)).await;
        match response {
            Ok(Ok(response)) if response.status() == StatusCode::OK => {
                readers.spawn(read(response.into_body(), first, count));
            }
            other => return Err(Failure::new(format!("cannot follow {url}: {other:?}"))),
        }
    }
    let operation = Bytes::from(vec![b'x'; arguments.payload]);
    let writer = async {
        let writing = write(running.client(0)?, operation, interval, count);
        tokio::spawn(writing).await.map_err(Failure::new)?
    };
    let mut written = Threads::One.run(writer).await?;
    written.sort_by_key(|it| it.index);
    let arrivals = timeout(wait::TIMEOUT, readers.join_all()).await;
    let arrivals = arrivals.map_err(|_| Failure::new("a stream did not receive all operations"))?;
    let arrivals: Vec<Vec<Instant>> = arrivals.into_iter().collect::<Result<_, _>>()?;
    let since = |start: fn(&Written) -> Instant| {
        let pairs = arrivals
            .iter()
            .flat_map(|stream| stream.iter().zip(&written).skip(unmeasured));
        let delays =
            pairs.map(|(arrival, it)| arrival.saturating_duration_since(start(it)).as_secs_f64() * 1e3);
        Quantiles::of(&delays.collect::<Vec<_>>())
    };
    Ok(Delays {
        from_commit_milliseconds: since(|it| it.committed),
        from_due_milliseconds: since(|it| it.due),
    })
}

/// Submits an operation in each interval, without waiting for the one before.
async fn write(
    client: Client,
    operation: Bytes,
    interval: Duration,
    count: usize,
) -> Result<Vec<Written>, Failure> {
    let (mut pace, mut calls) = (tokio::time::interval(interval), Vec::new());
    for _ in 0..count {
        let due = pace.tick().await.into_std();
        let (client, operation) = (client.clone(), operation.clone());
        calls.push(tokio::spawn(async move {
            Ok(Written {
                index: client
                    .submit(Submission::new(operation))
                    .await
                    .map_err(Failure::new)?
                    .index,
                due,
                committed: Instant::now(),
            })
        }));
    }
    try_join_all(calls)
        .await
        .map_err(Failure::new)?
        .into_iter()
        .collect()
}

/// Returns the arrival times of `count` operations, which have to follow each other from `first` on.
async fn read(mut body: Incoming, first: u64, count: usize) -> Result<Vec<Instant>, Failure> {
    #[derive(Deserialize)]
    struct Operation {
        index: u64,
    }
    let (mut arrivals, mut unread, mut next) = (Vec::with_capacity(count), Vec::new(), first);
    while arrivals.len() < count {
        let frame = body
            .frame()
            .await
            .ok_or_else(|| Failure::new("the node ended a stream"))?;
        let now = Instant::now();
        unread.extend_from_slice(&frame.map_err(Failure::new)?.into_data().unwrap_or_default());
        let whole = unread
            .iter()
            .rposition(|&byte| byte == b'\n')
            .map_or(0, |end| end + 1);
        let lines = str::from_utf8(&unread[..whole]).map_err(Failure::new)?.lines();
        for data in lines.filter_map(|line| line.strip_prefix("data: ")) {
            if !serde_json::from_str(data).is_ok_and(|it: Operation| it.index == next) {
                return Err(Failure::new(format!(
                    "a stream has {data} instead of operation {next}"
                )));
            }
            arrivals.push(now);
            next += 1;
        }
        unread.drain(..whole);
    }
    Ok(arrivals)
}

fn table(found: &Found) -> String {
    let mut text = format!(
        "{} members, {} operations/s of {} bytes; every stream received every operation; ms, median (min..max) of the rounds\n\n\
         | streams | p50 from the commit | p99 from the commit | p50 from the submission | p99 from the submission |\n\
         | --- | --- | --- | --- | --- |\n",
        found.members, found.rate, found.payload
    );
    for (streams, rounds) in [(1, &found.single), (found.streams, &found.many)] {
        let of = |value: fn(&Delays) -> f64| Spread::of(rounds.iter().map(value)).unwrap_or_default();
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {streams} | {:.2} | {:.2} | {:.2} | {:.2} |",
            of(|it| it.from_commit_milliseconds.p50),
            of(|it| it.from_commit_milliseconds.p99),
            of(|it| it.from_due_milliseconds.p50),
            of(|it| it.from_due_milliseconds.p99),
        );
    }
    let _ = writeln!(
        text,
        "\nRatio of the p99 from the commit: {:.1}, at most {RATIO_MAX}",
        found.ratio
    );
    text
}
