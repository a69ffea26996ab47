//! Measures one member that takes jobs for ten times the age of their rule, beside a few orders that are kept. The same load without a
//! rule is the comparison.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use futures::future::try_join_all;
use processes::orders::SampleOrderEvent;
use raftlog_client::{Append, Client, NewOperation, Selection};

use super::history::restart_milliseconds;
use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    files::{self, ChunkFileListing, wait_until_quiet},
    flags::{CommonBenchFlags, duration, value_name},
    generator::on_one_thread,
    results::{BenchSample, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, flag},
    statistics::{SampleQuantiles, to_f64},
};

const CALLERS: usize = 256;
const OPERATIONS_PER_ORDER: u64 = 1_000;
/// The steady state begins after this many ages, and lasts for this many more.
const EARLY_AGES: u32 = 3;
const STEADY_AGES: u32 = 7;
const READS: usize = 11;
const READ_OPERATIONS: u64 = 1_000;
/// The size of the pieces that are compressed for the comparison, as in a chunk.
const BLOCK_BYTES: usize = 32 << 10;
const AT_AGE_3: [&str; 5] = [
    "orders at age 3",
    "MiB on disk at age 3",
    "files at age 3",
    "peak MiB until age 3",
    "ms to restart at age 3",
];
const AT_AGE_10: [&str; 5] = [
    "orders at age 10",
    "MiB on disk at age 10",
    "files at age 10",
    "peak MiB until age 10",
    "ms to restart at age 10",
];

#[derive(Debug, Args)]
pub(crate) struct ExpiryBenchArgs {
    /// What to measure
    #[arg(
        long,
        value_name = "CASE,...",
        value_delimiter = ',',
        default_value = "expiring,keeping"
    )]
    cases: Vec<ExpiryBenchCase>,
    /// Age of the rule, at least 1s. Each case takes ten times as long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    age: Duration,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExpiryBenchCase {
    /// Jobs expire
    Expiring,
    /// No rule
    Keeping,
}

pub(crate) async fn run(flags: &ExpiryBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for ExpiryBenchArgs {
    type Case = ExpiryBenchCase;

    fn name(&self, case: ExpiryBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: ExpiryBenchCase) -> bool {
        case == ExpiryBenchCase::Expiring
    }

    fn comparisons(&self) -> Vec<(ExpiryBenchCase, ExpiryBenchCase)> {
        vec![(ExpiryBenchCase::Expiring, ExpiryBenchCase::Keeping)]
    }

    async fn measure(&self, case: ExpiryBenchCase, programs: &Path) -> Result<BenchSample> {
        let mut flags = ExtraServerFlags::keeping_history(&self.common, programs, 1);
        if case == ExpiryBenchCase::Expiring {
            flags
                .node
                .push(flag("expire", format_args!("jobs/={}ms", self.age.as_millis())));
            flags.node.push(flag("expire-grace", "0s"));
        }
        let mut member = ExpiryBenchMember {
            cluster: BenchCluster::start(BenchServers::new(&self.common, 1).await?, programs, flags).await?,
            appended: Arc::default(),
        };
        member.load(self.age * EARLY_AGES).await?;
        let mut sample: BenchSample = AT_AGE_3.into_iter().zip(member.footprint().await?).collect();
        sample.extend(member.load(self.age * STEADY_AGES).await?);
        sample.push((
            "µs for each of the first jobs",
            member.read_micros("jobs/").await?,
        ));
        sample.extend(AT_AGE_10.into_iter().zip(member.footprint().await?));
        if case == ExpiryBenchCase::Expiring {
            tokio::time::sleep(self.age).await;
            sample.extend(member.remains().await?);
        } else {
            wait_until_quiet(&mut member.cluster.servers).await?;
        }
        sample.push((
            "µs for each of the first orders",
            member.read_micros("orders/").await?,
        ));
        let orders = member
            .cluster
            .client()?
            .log()
            .read_selected(Selection::new().prefix("orders/"));
        let kept = orders.collect().await?.operations.len() as u64;
        ensure!(
            kept == member.orders(),
            "{kept} of {} orders are kept",
            member.orders()
        );
        Ok(sample)
    }
}

struct ExpiryBenchMember {
    cluster: BenchCluster,
    appended: Arc<AtomicU64>,
}

impl ExpiryBenchMember {
    fn orders(&self) -> u64 {
        self.appended
            .load(Ordering::Relaxed)
            .div_ceil(OPERATIONS_PER_ORDER)
    }

    async fn load(&self, duration: Duration) -> Result<BenchSample> {
        let appended_before = self.appended.load(Ordering::Relaxed);
        let written_before = self.cluster.servers.written_bytes()?;
        let cpu_before = self.cluster.servers.usage("")?.cpu;
        self.cluster.servers.reset_peaks();
        let mut halfway_peak = 0.0;
        let payload_bytes = on_one_thread(async {
            let client = self.cluster.client()?;
            let end = Instant::now() + duration;
            let callers: Vec<_> = (0..CALLERS)
                .map(|_| tokio::spawn(append_until(end, client.clone(), Arc::clone(&self.appended))))
                .collect();
            // Two peaks of the same processes tell a leak from buffers that fill once.
            tokio::time::sleep(duration / 2).await;
            halfway_peak = self.cluster.servers.usage("")?.peak_mebibytes();
            self.cluster.servers.reset_peaks();
            try_join_all(callers).await?.into_iter().sum::<Result<u64>>()
        })
        .await?;
        let appended = self.appended.load(Ordering::Relaxed) - appended_before;
        let written = self.cluster.servers.written_bytes()? - written_before;
        let cpu = self.cluster.servers.usage("")?.cpu.saturating_sub(cpu_before);
        Ok(vec![
            (RATE, to_f64(appended) / duration.as_secs_f64()),
            ("peak MiB until age 6.5", halfway_peak),
            // The rate hides the cost of expiry if the load generator is the bottleneck.
            (
                "µs of the servers per operation",
                cpu.as_secs_f64() * 1e6 / to_f64(appended),
            ),
            (
                "bytes written per byte appended",
                to_f64(written) / to_f64(payload_bytes),
            ),
        ])
    }

    /// The figures of [`AT_AGE_3`]. The peak of memory is that since the middle of the last load.
    async fn footprint(&mut self) -> Result<[f64; 5]> {
        let directory = self.cluster.servers.directory();
        let mebibytes = to_f64(files::bytes(directory, "") >> 20);
        let files = to_f64(files::files_below(directory).count() as u64);
        let memory = self.cluster.servers.usage("")?.peak_mebibytes();
        // The restart adds flags, which must not be given twice.
        let flags = self.cluster.flags.node.clone();
        let restart = restart_milliseconds(&mut self.cluster, "orders/0", 1).await?;
        self.cluster.flags.node = flags;
        Ok([to_f64(self.orders()), mebibytes, files, memory, restart])
    }

    async fn read_micros(&self, prefix: &str) -> Result<f64> {
        let log = self.cluster.client()?.log();
        let selection = Selection::new()
            .prefix(prefix)
            .limit(READ_OPERATIONS)
            .skip_expired(true);
        let mut times = Vec::new();
        for _ in 0..READS {
            let began = Instant::now();
            let count = log
                .read_selected(selection.clone())
                .collect()
                .await?
                .operations
                .len();
            times.extend((count > 0).then(|| began.elapsed().as_secs_f64() * 1e6 / to_f64(count as u64)));
        }
        ensure!(
            !times.is_empty(),
            "all of {prefix} has expired before it was read: give a longer --age"
        );
        Ok(SampleQuantiles::of(&times).p50)
    }

    /// The disk space that stays after all jobs have expired, beyond the compressed subjects and data of the operations in chunks.
    async fn remains(&mut self) -> Result<BenchSample> {
        let log = self.cluster.client()?.log();
        let are_gone = async |_: &BenchServers| {
            let jobs = log.read_selected(Selection::new().prefix("jobs/").limit(1));
            ensure!(jobs.collect().await?.operations.is_empty(), "some are kept");
            Ok(())
        };
        self.cluster
            .servers
            .wait_for("all jobs to expire", are_gone)
            .await?;
        wait_until_quiet(&mut self.cluster.servers).await?;
        let directory = self.cluster.servers.directory();
        let Some(last) = ChunkFileListing::below(directory).last_index() else {
            return Ok(Vec::new());
        };
        let sealed = log.read_selected(Selection::new().to_index(last).skip_expired(true));
        let kept = sealed.collect().await?.operations;
        let parts: Vec<_> = kept
            .iter()
            .flat_map(|it| [it.subject.as_bytes(), &it.data[..]])
            .collect();
        let mut compressed = 0;
        for block in parts.concat().chunks(BLOCK_BYTES) {
            compressed += zstd::bulk::compress(block, zstd::DEFAULT_COMPRESSION_LEVEL)?.len() as u64;
        }
        let index = files::bytes(directory, "subjects-");
        let beyond = (files::bytes(directory, "chunk-") + index).saturating_sub(compressed);
        let count = to_f64(kept.len() as u64);
        Ok(vec![
            (
                "bytes per kept operation beyond its compressed size",
                to_f64(beyond) / count,
            ),
            ("of these, bytes of the index", to_f64(index) / count),
        ])
    }
}

/// Appends one operation after the other, each with a subject of its own, and returns the size of their data.
async fn append_until(end: Instant, client: Client, appended: Arc<AtomicU64>) -> Result<u64> {
    let mut bytes = 0;
    while Instant::now() < end {
        let number = appended.fetch_add(1, Ordering::Relaxed);
        let prefix = if number.is_multiple_of(OPERATIONS_PER_ORDER) {
            "orders"
        } else {
            "jobs"
        };
        let data = SampleOrderEvent::new(number).data;
        bytes += data.len() as u64;
        client
            .append(Append::new([
                NewOperation::new(data).subject(format!("{prefix}/{number}"))
            ]))
            .await?;
    }
    Ok(bytes)
}
