//! Looks for leaks. Three members serve commands, jobs, schedules and watches at a fixed rate. All events expire, so the store has a steady
//! size, and memory that still grows is lost.

use std::{
    convert::Infallible,
    future::{pending, ready},
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, value_parser};
use futures::future::try_join_all;
use processes::orders::SampleOrderEvent;
use raftlog_client::{
    Append, Client, Cron, Filter, NewOperation, Selection,
    consumer::{Lease, Outcome, Start, Worker},
};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags, NODE, REPLICATOR},
    files,
    flags::{CommonBenchFlags, duration},
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, flag},
    statistics::to_f64,
};

const MEMBERS: u16 = 3;
const CALLERS: u32 = 64;
const EXPIRING: &str = "shop/";
const JOBS: &str = "shop/jobs/";
const CONSUMER: &str = "benchmark";
const SERIES: u64 = 50;
/// A caller makes this many commands on one order.
const COMMANDS_PER_ORDER: u64 = 4;
/// A tenant has this many jobs, so that groups come and go.
const JOBS_PER_TENANT: u64 = 200;
/// One job in this many fails once, and one order in this many has a client of its own.
const RARELY: u64 = 100;
const REMINDER_DELAY: Duration = Duration::from_secs(5);

/// The figures of each quarter of the run. Memory is the sum of the peaks of all members.
const FIGURES: [[&str; 4]; 4] = [
    [
        "MiB of nodes, 1st quarter",
        "MiB of replicators, 1st",
        "MiB on disk, 1st",
        "open files, 1st",
    ],
    [
        "MiB of nodes, 2nd quarter",
        "MiB of replicators, 2nd",
        "MiB on disk, 2nd",
        "open files, 2nd",
    ],
    [
        "MiB of nodes, 3rd quarter",
        "MiB of replicators, 3rd",
        "MiB on disk, 3rd",
        "open files, 3rd",
    ],
    [
        "MiB of nodes, 4th quarter",
        "MiB of replicators, 4th",
        "MiB on disk, 4th",
        "open files, 4th",
    ],
];

#[derive(Debug, Args)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("1")))]
pub(crate) struct MixedLoadBenchArgs {
    /// Duration of the load
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    duration: Duration,
    /// Age at which events expire, at least 1s
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = duration)]
    age: Duration,
    /// Orders per second. Each has four commands, a job and a schedule
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    #[command(flatten)]
    common: CommonBenchFlags,
}

pub(crate) async fn run(flags: &MixedLoadBenchArgs) -> Result<()> {
    rounds::run(flags, &[()], &flags.common).await.map(drop)
}

impl Benchmark for MixedLoadBenchArgs {
    type Case = ();

    fn name(&self, (): ()) -> String {
        "mixed".to_owned()
    }

    fn is_peer(&self, (): ()) -> bool {
        true
    }

    async fn measure(&self, (): (), programs: &Path) -> Result<BenchSample> {
        let rule = format!("{EXPIRING}={}ms", self.age.as_millis());
        let flags = ExtraServerFlags {
            node: vec![flag("expire", rule), flag("expire-grace", "0s")],
            ..ExtraServerFlags::default()
        };
        let servers = BenchServers::new(&self.common, MEMBERS).await?;
        let cluster = BenchCluster::start(servers, programs, flags).await?;
        let load = MixedLoad {
            client: cluster.client()?,
            cluster: &cluster,
            orders: AtomicU64::default(),
        };
        load.set_series().await?;
        let pause = Duration::from_secs(CALLERS.into()) / self.rate;
        let callers = try_join_all((0..CALLERS).map(|_| load.place_orders(pause)));
        let mut sample = tokio::select! {
            sample = self.sample_quarters(&cluster.servers) => sample?,
            ended = async { tokio::try_join!(callers, load.work(), load.watch()) } => {
                ended?;
                bail!("the load has ended early")
            }
        };
        let rate = to_f64(load.orders.load(Relaxed)) / self.duration.as_secs_f64();
        sample.push(("orders/s", rate));
        Ok(sample)
    }
}

impl MixedLoadBenchArgs {
    async fn sample_quarters(&self, servers: &BenchServers) -> Result<BenchSample> {
        let began = Instant::now();
        let mut sample = Vec::new();
        for (quarter, names) in (1..).zip(FIGURES) {
            servers.reset_peaks();
            sleep_until(began + self.duration / 4 * quarter).await;
            let figures = [
                servers.usage(NODE)?.peak_mebibytes(),
                servers.usage(REPLICATOR)?.peak_mebibytes(),
                to_f64(files::bytes(servers.directory(), "") >> 20),
                to_f64(servers.usage("")?.open_files),
            ];
            let figures: BenchSample = names.into_iter().zip(figures).collect();
            eprintln!("{figures:.1?}");
            sample.extend(figures);
        }
        Ok(sample)
    }
}

/// The clients of one cluster. Those that return [`Infallible`] run until they fail or are dropped.
struct MixedLoad<'a> {
    cluster: &'a BenchCluster,
    client: Client,
    orders: AtomicU64,
}

impl MixedLoad<'_> {
    async fn set_series(&self) -> Result<()> {
        for number in 0..SERIES {
            let report = NewOperation::new("report").subject(format!("{JOBS}reports/{number}"));
            let every_second = Cron::new("* * * * * *");
            self.client.set_series("report", every_second, report).await?;
        }
        Ok(())
    }

    async fn place_orders(&self, pause: Duration) -> Result<Infallible> {
        let mut turns = interval(pause);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            turns.tick().await;
            let number = self.orders.fetch_add(1, Relaxed);
            let client = if number.is_multiple_of(RARELY) {
                self.cluster.client()?
            } else {
                self.client.clone()
            };
            let placed = place_order(&client, number).await;
            placed.with_context(|| format!("cannot place order {number}"))?;
        }
    }

    async fn work(&self) -> Result<Infallible> {
        let worker = Worker::new(CONSUMER, Start::First).prefix(JOBS).group_depth(3);
        let handle = |lease: Lease| {
            let is_rare = lease.operations.iter().any(|it| it.index.is_multiple_of(RARELY));
            ready(if is_rare && lease.attempt == 1 {
                Outcome::nack(format!("cannot ship {}", lease.subject))
            } else {
                Outcome::ack()
            })
        };
        self.client
            .consume_leases(worker, pending::<()>(), handle)
            .await?;
        bail!("the worker has ended")
    }

    async fn watch(&self) -> Result<Infallible> {
        let orders = Selection::new().tags(["type:Changed"]).skip_expired(true);
        let mut watch = self.client.log().watch_selected(orders, false);
        while watch.next().await?.is_some() {}
        bail!("the watch has ended")
    }
}

/// Commands on the order's subject and on its tag take turns. Every second reminder is cancelled, and the others become jobs. At the default
/// rate, the idempotency keys fill their table within the first quarter.
async fn place_order(client: &Client, number: u64) -> Result<()> {
    let subject = format!("{EXPIRING}orders/{number}");
    let tag = format!("order:{number}");
    for version in 0..COMMANDS_PER_ORDER {
        let filter = if version.is_multiple_of(2) {
            Filter::new().subject(&subject)
        } else {
            Filter::new().tags([&tag])
        };
        let event = NewOperation::new(SampleOrderEvent::new(number).data).subject(&subject);
        let event = event.tags([&tag, "type:Changed"]);
        let decide = |events: &[_]| {
            ensure!(
                events.len() as u64 == version,
                "it has {} events, not {version}",
                events.len()
            );
            Ok(Append::new([event.clone()]).idempotency_key(format!("{tag}/{version}")))
        };
        client.command(filter, decide).await.map_err(anyhow::Error::msg)?;
    }
    let job_subject = format!("{JOBS}{}/{number}", number / JOBS_PER_TENANT);
    let job = NewOperation::new("ship").subject(&job_subject);
    client
        .append(Append::new([job.clone()]).idempotency_key(tag))
        .await?;
    client.set_schedule("reminder", REMINDER_DELAY, job).await?;
    if number.is_multiple_of(2) {
        client.cancel_schedule(&job_subject, "reminder").await?;
    }
    Ok(())
}
