//! Measures erasures on one member whose history grows. Filling takes long, so each measurement is repeated on the same cluster.

use std::{
    cell::Cell,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use processes::orders::SampleOrderEvent;
use raftlog_client::{Append, Client, NewOperation};
use raftlog_proto::v1::{EraseRequest, GetErasureRequest};
use tokio::time::sleep;

use super::{CALLERS, EVENT_BYTES};
use crate::{
    cluster::BenchCluster,
    files::{ChunkFileListing, wait_until_quiet},
    generator::on_one_thread,
    results::BenchSample,
    statistics::to_f64,
};

const REPETITIONS: u64 = 3;
/// The history is filled in this many equal parts.
const DAYS: u64 = 30;
const CUSTOMER_EVENTS: u64 = 10;
/// Each repetition has a tenant with one of this many events. So its prefix is in every chunk, but not in every block.
const TENANT_STEP: u64 = 1_000;
/// In each group of this many events, only the first half has events of tenants or customers.
const GROUP_EVENTS: u64 = 100;
const MANY_ERASURES: u64 = 1_000;
const CONCURRENT_ERASURES: usize = 32;
const PASS_TIMEOUT: Duration = Duration::from_mins(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The notes for a reader of the figures.
pub(super) fn note() -> String {
    format!(
        "The case erasure has {REPETITIONS} values in each round, from the same member. Written bytes are those of node and replicator, \
         by the kernel's counters. A warm-up erasure finishes first, so that sealing of the backlog is not counted.\n"
    )
}

/// `duration` is that of the load without a pass.
pub(super) async fn measure(cluster: BenchCluster, events: u64, duration: Duration) -> Result<BenchSample> {
    let mut history = ErasureBenchFixture {
        client: cluster.client()?,
        cluster,
        day_events: events.div_ceil(DAYS).next_multiple_of(TENANT_STEP),
        days: Vec::new(),
    };
    let mut sample = Box::pin(history.one_subject_while_growing()).await?;
    let chunks = history.chunks();
    for repetition in 0..REPETITIONS {
        sample.extend(Box::pin(history.many_at_once(repetition)).await?);
    }
    for tenant in 0..REPETITIONS {
        sample.extend(Box::pin(history.commits_during_pass(tenant, &chunks, duration)).await?);
    }
    sample.extend(Box::pin(history.daily()).await?);
    Ok(sample)
}

struct ErasureBenchFixture {
    cluster: BenchCluster,
    client: Client,
    day_events: u64,
    days: Vec<ErasureBenchDayRange>,
}

#[derive(Clone)]
struct ErasureBenchDayRange {
    indexes: RangeInclusive<u64>,
    end_micros: u64,
    /// The payload of its orders.
    order_bytes: u64,
}

/// The cost of carrying out erasures.
struct ErasureCost {
    mebibytes: f64,
    replaced: ChunkFileListing,
    passes: f64,
    seconds: f64,
}

impl ErasureBenchFixture {
    /// All customers are in the same chunks, so only the length of the history differs.
    async fn one_subject_while_growing(&mut self) -> Result<BenchSample> {
        let customer = |number: u64| vec![of_subject(format!("customers/{number}"))];
        self.grow_to(DAYS / 10).await?;
        let mut at_tenth = Vec::new();
        for number in 0..REPETITIONS {
            at_tenth.push(self.cost_of(customer(number)).await?);
        }
        self.grow_to(DAYS).await?;
        let mut sample = BenchSample::new();
        for (number, tenth) in (REPETITIONS..).zip(at_tenth) {
            let whole = self.cost_of(customer(number)).await?;
            sample.extend([
                ("subject, tenth: MiB written", tenth.mebibytes),
                ("subject, whole: MiB written", whole.mebibytes),
                (
                    "subject: written, whole / tenth",
                    whole.mebibytes / tenth.mebibytes,
                ),
                ("subject, tenth: chunks replaced", tenth.replaced.count()),
                ("subject, whole: chunks replaced", whole.replaced.count()),
                (
                    "subject, tenth: MiB of these chunks",
                    mebibytes(tenth.replaced.bytes()),
                ),
                (
                    "subject, whole: MiB of these chunks",
                    mebibytes(whole.replaced.bytes()),
                ),
            ]);
        }
        Ok(sample)
    }

    /// Erases orders from all over the history, each with a request of its own.
    async fn many_at_once(&mut self, repetition: u64) -> Result<BenchSample> {
        let groups = self.day_events * DAYS / GROUP_EVENTS;
        let requests = (0..MANY_ERASURES).map(|number| of_order(groups * number / MANY_ERASURES, repetition));
        let cost = self.cost_of(requests.collect()).await?;
        Ok(vec![
            ("1,000 erasures: passes", cost.passes),
            ("1,000 erasures: s until done", cost.seconds),
            ("1,000 erasures: MiB written", cost.mebibytes),
            ("1,000 erasures: chunks replaced", cost.replaced.count()),
            (
                "1,000 erasures: MiB of these chunks",
                mebibytes(cost.replaced.bytes()),
            ),
        ])
    }

    /// The load has no tenants, so every repetition passes over the same chunks, those of `filled`.
    async fn commits_during_pass(
        &mut self,
        tenant: u64,
        filled: &ChunkFileListing,
        duration: Duration,
    ) -> Result<BenchSample> {
        self.warm_up().await?;
        let waiting = async {
            sleep(duration).await;
            Ok(())
        };
        let without = load_during(&self.cluster, waiting).await?;
        let before = self.chunks();
        let erasing = Box::pin(self.erase(vec![of_prefix(format!("tenants/{tenant}/"), None)]));
        let during = load_during(&self.cluster, erasing).await?;
        Ok(vec![
            ("commits/s without a pass", without.rate),
            ("commits/s during a pass", during.rate),
            ("commits/s, during / without", during.rate / without.rate),
            ("failed appends without a pass", to_f64(without.failed)),
            ("failed appends during a pass", to_f64(during.failed)),
            ("pass: s until done", during.seconds),
            (
                "pass: chunks replaced",
                before.replaced_in(&self.chunks()).count(),
            ),
            ("pass: chunks before any load", filled.count()),
        ])
    }

    /// Erases the orders of one more day each time. The first day is the warm-up.
    async fn daily(&mut self) -> Result<BenchSample> {
        let mut sample = BenchSample::new();
        for (number, day) in (0..=REPETITIONS).zip(self.days.clone()) {
            let due = self.chunks().overlapping(&day.indexes);
            let cost = self
                .cost_of(vec![of_prefix("orders/".to_owned(), Some(day.end_micros))])
                .await?;
            if number > 0 {
                sample.extend([
                    ("daily: MiB written", cost.mebibytes),
                    ("daily: MiB of chunks newly due", mebibytes(due.bytes())),
                    (
                        "daily: written / chunks newly due",
                        cost.mebibytes / mebibytes(due.bytes()),
                    ),
                    ("daily: MiB of payload newly due", mebibytes(day.order_bytes)),
                    ("daily: chunks replaced", cost.replaced.count()),
                    ("daily: chunks newly due", due.count()),
                ]);
            }
        }
        Ok(sample)
    }

    async fn grow_to(&mut self, days: u64) -> Result<()> {
        let filled = self.days.len() as u64;
        for day in filled..days {
            let first = self.cluster.committed().await? + 1;
            let order_bytes = Cell::new(0);
            let new = |offset: u64| {
                let number = day * self.day_events + offset;
                let event = SampleOrderEvent::new(number);
                if let Some(subject) = self.other_subject(number) {
                    return NewOperation::new(event.data).subject(subject);
                }
                order_bytes.update(|bytes| bytes + event.data.len() as u64);
                event.into_operation()
            };
            self.cluster.fill_with(self.day_events, EVENT_BYTES, new).await?;
            let last = first + self.day_events - 1;
            self.cluster.wait_until_executed(last).await?;
            self.days.push(ErasureBenchDayRange {
                indexes: first..=last,
                end_micros: u64::try_from(UNIX_EPOCH.elapsed()?.as_micros())?,
                order_bytes: order_bytes.get(),
            });
        }
        self.warm_up().await
    }

    /// The subject of an event that belongs to a tenant or a customer. Those of a customer are spread over the first tenth of the history.
    fn other_subject(&self, number: u64) -> Option<String> {
        let tenant = number % TENANT_STEP;
        if tenant < REPETITIONS {
            return Some(format!("tenants/{tenant}/{number}"));
        }
        let step = self.day_events * DAYS / 10 / CUSTOMER_EVENTS;
        let customer = (number % step).checked_sub(REPETITIONS)?;
        (customer < 2 * REPETITIONS && number / step < CUSTOMER_EVENTS)
            .then(|| format!("customers/{customer}"))
    }

    /// A pass seals all segments, so the next one finds no backlog.
    async fn warm_up(&mut self) -> Result<()> {
        self.cost_of(vec![of_order(0, REPETITIONS)]).await.map(drop)
    }

    async fn cost_of(&mut self, requests: Vec<EraseRequest>) -> Result<ErasureCost> {
        let chunks = self.chunks();
        let written = self.cluster.servers.written_bytes()?;
        let began = Instant::now();
        Box::pin(self.erase(requests)).await?;
        let seconds = began.elapsed().as_secs_f64();
        wait_until_quiet(&mut self.cluster.servers).await?;
        // Each pass seals its `$erase` operations into a new chunk, and nothing else is appended meanwhile.
        let passes = self.chunks().count() - chunks.count();
        Ok(ErasureCost {
            mebibytes: mebibytes(self.cluster.servers.written_bytes()? - written),
            replaced: chunks.replaced_in(&self.chunks()),
            passes,
            seconds,
        })
    }

    /// Sends all requests, and then makes the member skip its delay until it is done, like `raftctl erase status --wait`.
    async fn erase(&self, requests: Vec<EraseRequest>) -> Result<()> {
        let through = self.cluster.committed().await?;
        stream::iter(requests)
            .map(|request| self.client.erase(EraseRequest { through, ..request }))
            .buffer_unordered(CONCURRENT_ERASURES)
            .try_for_each(async |_| Ok(()))
            .await
            .context("cannot erase")?;
        let deadline = Instant::now() + PASS_TIMEOUT;
        let latest = GetErasureRequest {
            index: 0,
            hurry: true,
        };
        loop {
            let erasure = self.client.get_erasure(latest).await?;
            if erasure.done {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "waited {PASS_TIMEOUT:?} for {erasure:?}; run with --keep and see the logs"
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    fn chunks(&self) -> ChunkFileListing {
        ChunkFileListing::below(self.cluster.servers.directory())
    }
}

fn of_subject(subject: String) -> EraseRequest {
    EraseRequest {
        subjects: vec![subject],
        ..EraseRequest::default()
    }
}

/// Selects the order of an event in the second half of a group.
fn of_order(group: u64, offset: u64) -> EraseRequest {
    of_subject(SampleOrderEvent::new(group * GROUP_EVENTS + GROUP_EVENTS / 2 + offset).subject())
}

fn of_prefix(prefix: String, before_micros: Option<u64>) -> EraseRequest {
    EraseRequest {
        prefixes: vec![prefix],
        before_micros,
        // Only the members' work on their files is measured.
        ignore_original_time: true,
        ..EraseRequest::default()
    }
}

struct AppendLoadStats {
    rate: f64,
    failed: u64,
    seconds: f64,
}

/// Appends single events for as long as `work` takes.
async fn load_during(
    cluster: &BenchCluster,
    work: impl Future<Output = Result<()>>,
) -> Result<AppendLoadStats> {
    let first = cluster.committed().await?;
    on_one_thread(async {
        let client = cluster.client()?;
        let stop = Arc::new(AtomicBool::new(false));
        let began = Instant::now();
        let callers: Vec<_> = (first..first + CALLERS)
            .map(|number| tokio::spawn(append_until(Arc::clone(&stop), client.clone(), number)))
            .collect();
        let result = work.await;
        stop.store(true, Ordering::Relaxed);
        result?;
        let (committed, failed): (Vec<u64>, Vec<u64>) = try_join_all(callers).await?.into_iter().unzip();
        let seconds = began.elapsed().as_secs_f64();
        Ok(AppendLoadStats {
            rate: to_f64(committed.iter().sum()) / seconds,
            failed: failed.iter().sum(),
            seconds,
        })
    })
    .await
}

/// Returns the numbers of committed and of failed appends.
async fn append_until(stop: Arc<AtomicBool>, client: Client, mut number: u64) -> (u64, u64) {
    let mut committed = 0;
    let mut failed = 0;
    while !stop.load(Ordering::Relaxed) {
        let append = Append::new([SampleOrderEvent::new(number).into_operation()]);
        match client.append(append).await {
            Ok(_) => committed += 1,
            Err(_) => failed += 1,
        }
        number += CALLERS;
    }
    (committed, failed)
}

fn mebibytes(bytes: u64) -> f64 {
    to_f64(bytes) / to_f64(1 << 20)
}
