//! Measures whether all watchers of a replicator receive every operation, and how they affect the write rate.

use std::{
    fmt::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use raftlog_client::{Endpoint, OperationLog, Options};
use serde::Serialize;
use tokio::task::JoinSet;

use super::{Resources, publish};
use crate::{
    arguments::{WatchArgs, Watched},
    failure::Failure,
    measure::{Sample, measure},
    plan::{Load, Point},
    statistics::Spread,
    system::{
        Kind,
        raftlog::{Raftlog, Running},
    },
    wait,
};

/// Interval between checks of the watchers.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A measurement with watchers.
#[derive(Clone, Debug, Serialize)]
struct Watching {
    written: Sample,
    /// Operations per second of the slowest watcher, until it has received all.
    slowest_per_second: f64,
    /// Number of operations that the slowest watcher had not received when the load ended.
    behind: u64,
    /// Time until it had received them.
    caught_up_milliseconds: f64,
    /// Number of operations that every watcher received.
    operations: u64,
}

#[derive(Debug, Serialize)]
struct Found {
    members: u16,
    clients: u16,
    payload: usize,
    watchers: u16,
    without: Vec<Sample>,
    with: Vec<Watching>,
}

/// Measures without and with watchers in each round.
pub(crate) async fn run(arguments: &WatchArgs) -> Result<(), Failure> {
    let load = &arguments.load;
    let directories = &load.settings.directories;
    let resources = Resources::new(directories, load.members)?;
    let programs = load.own.programs.as_deref();
    let raftlog = Raftlog::find(Kind::Raftlog, programs, load.settings.executor_output);
    let mut running = raftlog.map_err(Failure::new)?.run(&resources.place()).await?;
    let mut found = Found {
        members: load.members,
        clients: load.clients,
        payload: load.payload,
        watchers: arguments.watchers,
        without: Vec::new(),
        with: Vec::new(),
    };
    for round in 1..=arguments.rounds {
        let without = measure(&mut running, point(arguments), &load.settings).await?;
        let with = measure_with_watchers(&mut running, arguments).await?;
        eprintln!(
            "round {round} of {}: {:.0}/s without watchers, {:.0}/s with {}",
            arguments.rounds,
            without.operations_per_second,
            with.written.operations_per_second,
            arguments.watchers
        );
        found.without.push(without);
        found.with.push(with);
    }
    drop(running);
    publish("watch", directories, &table(&found), &found, &[])?;
    resources.release(directories);
    Ok(())
}

fn point(arguments: &WatchArgs) -> Point {
    Point {
        load: Load::Clients(arguments.load.clients),
        payload: arguments.load.payload,
        ..Point::default()
    }
}

async fn measure_with_watchers(running: &mut Running, arguments: &WatchArgs) -> Result<Watching, Failure> {
    let member = watched_member(running, arguments.of).await?;
    let port = running.replicator_port(member);
    let port = port.ok_or_else(|| Failure::new(format!("there is no replicator {member}")))?;
    let first = running.committed().await? + 1;
    let mut watchers = Watchers::start(port, arguments.watchers, first)?;
    let start = Instant::now();
    let written = measure(running, point(arguments), &arguments.load.settings).await?;
    let (end, received) = (Instant::now(), watchers.received_by_all());
    let last = running.committed().await?;
    watchers.wait_for(last).await?;
    let operations = last + 1 - first;
    Ok(Watching {
        written,
        slowest_per_second: per_second(operations, start.elapsed()),
        behind: last.saturating_sub(received),
        caught_up_milliseconds: end.elapsed().as_secs_f64() * 1e3,
        operations,
    })
}

pub(super) async fn watched_member(running: &Running, of: Watched) -> Result<u16, Failure> {
    match of {
        Watched::Leader => Ok(running.leader().await.map_err(Failure::new)?.member),
        Watched::Follower => running.follower().await,
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits are precise enough for a printed rate"
)]
fn per_second(operations: u64, span: Duration) -> f64 {
    operations as f64 / span.as_secs_f64().max(f64::MIN_POSITIVE)
}

/// Watchers with separate connections.
struct Watchers {
    tasks: JoinSet<Result<(), String>>,
    /// The last index that each watcher has received. A gap before it is an error.
    received: Vec<Arc<AtomicU64>>,
}

impl Watchers {
    fn start(port: u16, count: u16, first: u64) -> Result<Self, Failure> {
        let mut watchers = Self {
            tasks: JoinSet::new(),
            received: Vec::new(),
        };
        for _ in 0..count {
            let endpoint = Endpoint::parse(&format!("127.0.0.1:{port}")).map_err(Failure::new)?;
            let log = OperationLog::new(vec![endpoint], Options::default()).map_err(Failure::new)?;
            let received = Arc::new(AtomicU64::new(first - 1));
            watchers.tasks.spawn(follow(log, first, Arc::clone(&received)));
            watchers.received.push(received);
        }
        Ok(watchers)
    }

    /// The last index that all watchers have received.
    fn received_by_all(&self) -> u64 {
        let received = self.received.iter().map(|last| last.load(Ordering::Relaxed));
        received.min().unwrap_or_default()
    }

    async fn wait_for(&mut self, last: u64) -> Result<(), Failure> {
        let deadline = Instant::now() + wait::TIMEOUT;
        while self.received_by_all() < last {
            if let Some(ended) = self.tasks.try_join_next() {
                return Err(Failure::new(format!("a watcher ended: {ended:?}")));
            }
            if Instant::now() > deadline {
                let received = self.received_by_all();
                return Err(Failure::new(format!(
                    "a watcher received only {received} of {last} operations"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

async fn follow(log: OperationLog, first: u64, received: Arc<AtomicU64>) -> Result<(), String> {
    let mut watch = log.watch(first, false, true);
    let mut next = first;
    while let Some(batch) = watch.next().await.map_err(|error| error.to_string())? {
        for operation in batch.operations {
            if operation.index != next {
                return Err(format!(
                    "received operation {} instead of {next}",
                    operation.index
                ));
            }
            next += 1;
        }
        received.store(next - 1, Ordering::Relaxed);
    }
    Err("the replicator ended the stream".to_owned())
}

fn table(found: &Found) -> String {
    let Found {
        members,
        clients,
        payload,
        watchers,
        without,
        with,
    } = found;
    let mut text = format!(
        "{members} members, {clients} clients, {payload} bytes; {watchers} watchers of a replicator, each of which received every \
         operation\n\n\
         | watchers | operations/s | min..max | slowest watcher/s | behind at the end | caught up after ms | CPU of others |\n\
         | --- | --- | --- | --- | --- | --- | --- |\n"
    );
    let spread = |values: Vec<f64>| Spread::of(values).unwrap_or_default();
    let rate = |samples: &[Sample]| {
        spread(
            samples
                .iter()
                .map(|sample| sample.operations_per_second)
                .collect(),
        )
    };
    let others = |samples: &[Sample]| {
        let max = samples
            .iter()
            .map(|sample| sample.others_share)
            .fold(0.0, f64::max);
        format!("{:.1}%", 100.0 * max)
    };
    let written: Vec<Sample> = with.iter().map(|watching| watching.written.clone()).collect();
    let (alone, watched) = (rate(without), rate(&written));
    // Writing to a String cannot fail.
    let _ = writeln!(
        text,
        "| 0 | {:.0} | {:.0}..{:.0} | - | - | - | {} |",
        alone.median,
        alone.min,
        alone.max,
        others(without)
    );
    let slowest = spread(with.iter().map(|watching| watching.slowest_per_second).collect());
    let caught_up = spread(
        with.iter()
            .map(|watching| watching.caught_up_milliseconds)
            .collect(),
    );
    let behind = with
        .iter()
        .map(|watching| watching.behind)
        .max()
        .unwrap_or_default();
    let _ = writeln!(
        text,
        "| {watchers} | {:.0} | {:.0}..{:.0} | {:.0} | {behind} | {:.0} | {} |",
        watched.median,
        watched.min,
        watched.max,
        slowest.median,
        caught_up.max,
        others(&written)
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::sample;

    #[test]
    fn table_compares_the_rates() {
        let text = table(&Found {
            members: 5,
            clients: 256,
            payload: 256,
            watchers: 10,
            without: vec![sample(9000.0, 1.0), sample(11_000.0, 1.0)],
            with: vec![Watching {
                written: sample(8000.0, 1.0),
                slowest_per_second: 7990.0,
                behind: 12,
                caught_up_milliseconds: 3.4,
                operations: 80_000,
            }],
        });
        assert!(text.contains("| 0 | 10000 | 9000..11000 |"), "{text}");
        assert!(
            text.contains("| 10 | 8000 | 8000..8000 | 7990 | 12 | 3 |"),
            "{text}"
        );
    }
}
