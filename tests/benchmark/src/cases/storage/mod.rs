//! Measures an event store with JSON orders: its disk space, and the cost of writing, reading, copying, restoring and erasing its history.

mod erasure;

use std::{
    cell::Cell,
    ffi::OsString,
    fs::{self, File},
    io::{BufWriter, Write as _},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use futures::future::try_join_all;
use processes::{
    api,
    orders::{EVENT_TYPES, ROUND_EVENTS, SampleOrderEvent},
};
use raftlog_client::{Append, Client};
use tokio::process::Command;

use super::history::{read_milliseconds, restart_milliseconds};
use crate::{
    cluster::{BenchCluster, ExtraServerFlags, NODE, REPLICATOR},
    files::{self, wait_until_quiet},
    flags::{CommonBenchFlags, duration, value_name},
    generator::on_one_thread,
    go,
    peers::{self, JetStreamFsyncPolicy},
    results::{BenchSample, P99, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, flag, flush_disks},
    statistics::{SampleQuantiles, to_f64},
    usage,
};

/// The usual size of an event. It only decides their number: figures refer to the exact bytes.
const EVENT_BYTES: usize = 348;
const SUBJECT_EVENTS: u64 = EVENT_TYPES.len() as u64;
/// Number of subjects that are read, once each.
const PROBES: u64 = 100;
const CALLERS: u64 = 256;
/// The case `long` has this many times the history.
const LONG_FACTOR: u64 = 10;
const DISK: &str = "bytes of all files per byte";

#[derive(Debug, Args)]
pub(crate) struct StorageBenchArgs {
    /// What to measure
    #[arg(
        long,
        value_name = "CASE,...",
        value_delimiter = ',',
        default_value = "store,commits,nats"
    )]
    cases: Vec<StorageBenchCase>,
    /// Payload of the history in MiB
    #[arg(long, value_name = "MIB", default_value_t = 2_048, value_parser = value_parser!(u64).range(1..=1 << 20))]
    mebibytes: u64,
    /// Duration of the load in the case commits, and of the load without a pass in the case erasure
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = duration)]
    duration: Duration,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StorageBenchCase {
    /// One member: disk space, cold reads, memory, start, archive and restore
    Store,
    /// Ten times the history, without replay, archive and baseline
    Long,
    /// Three members: single appends, and then the replacement of a member
    Commits,
    /// The disk space of one JetStream server with s2
    Nats,
    /// One member: the cost of erasures. It repeats each measurement three times, so one round is enough
    Erasure,
}

pub(crate) async fn run(flags: &StorageBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await?;
    if flags.cases.contains(&StorageBenchCase::Erasure) {
        // A closed stdout is not an error.
        let _ = std::io::stdout().write_all(erasure::note().as_bytes());
    }
    Ok(())
}

impl Benchmark for StorageBenchArgs {
    type Case = StorageBenchCase;
    const TOOLS: &[&str] = &["raftctl"];

    fn name(&self, case: StorageBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: StorageBenchCase) -> bool {
        matches!(
            case,
            StorageBenchCase::Long | StorageBenchCase::Nats | StorageBenchCase::Erasure
        )
    }

    fn comparisons(&self) -> Vec<(StorageBenchCase, StorageBenchCase)> {
        vec![
            (StorageBenchCase::Store, StorageBenchCase::Nats),
            (StorageBenchCase::Long, StorageBenchCase::Store),
        ]
    }

    async fn measure(&self, case: StorageBenchCase, programs: &Path) -> Result<BenchSample> {
        let events = ((self.mebibytes << 20) / EVENT_BYTES as u64).next_multiple_of(ROUND_EVENTS);
        match case {
            StorageBenchCase::Store => {
                let mut store = StorageBenchFixture::fill(self.start(1, programs).await?, events).await?;
                let mut sample = store.measure().await?;
                sample.push(("s to replay everything, cold", store.replay_seconds().await?));
                sample.extend(store.archive_and_restore(programs).await?);
                Ok(sample)
            }
            StorageBenchCase::Long => {
                StorageBenchFixture::fill(self.start(1, programs).await?, events * LONG_FACTOR)
                    .await?
                    .measure()
                    .await
            }
            StorageBenchCase::Commits => {
                commits(self.start(3, programs).await?, self.duration, programs).await
            }
            StorageBenchCase::Nats => jetstream(BenchServers::new(&self.common, 1).await?, events).await,
            StorageBenchCase::Erasure => {
                let cluster = self
                    .start_with(1, programs, vec!["--allow-erasure".into()])
                    .await?;
                erasure::measure(cluster, events, self.duration).await
            }
        }
    }
}

impl StorageBenchArgs {
    async fn start(&self, members: u16, programs: &Path) -> Result<BenchCluster> {
        self.start_with(members, programs, Vec::new()).await
    }

    /// `node` has further flags for the nodes.
    async fn start_with(&self, members: u16, programs: &Path, node: Vec<OsString>) -> Result<BenchCluster> {
        let mut flags = ExtraServerFlags::keeping_history(&self.common, programs, members);
        flags.node.extend(node);
        BenchCluster::start(BenchServers::new(&self.common, members).await?, programs, flags).await
    }
}

/// One member with a history.
struct StorageBenchFixture {
    cluster: BenchCluster,
    events: u64,
    payload_bytes: u64,
}

impl StorageBenchFixture {
    async fn fill(mut cluster: BenchCluster, events: u64) -> Result<Self> {
        let payload_bytes = Cell::new(0);
        let new = |number| {
            let event = SampleOrderEvent::new(number);
            payload_bytes.update(|bytes| bytes + event.data.len() as u64);
            event.into_operation()
        };
        cluster.fill_with(events, EVENT_BYTES, new).await?;
        cluster.wait_until_executed(events).await?;
        wait_until_quiet(&mut cluster.servers).await?;
        Ok(Self {
            cluster,
            events,
            payload_bytes: payload_bytes.get(),
        })
    }

    async fn measure(&mut self) -> Result<BenchSample> {
        let directory = self.cluster.servers.directory();
        let all = files::bytes(directory, "");
        let history = files::bytes(directory, "chunk-") + files::bytes(directory, "subjects-");
        files::evict(directory)?;
        let subjects = (0..PROBES).map(|probe| SampleOrderEvent::new(self.events / PROBES * probe).subject());
        let read = read_milliseconds(&self.cluster, subjects, SUBJECT_EVENTS).await?;
        let usage = self.cluster.servers.usage("")?;
        let restart = restart_milliseconds(
            &mut self.cluster,
            &SampleOrderEvent::new(0).subject(),
            SUBJECT_EVENTS,
        )
        .await?;
        Ok(vec![
            (DISK, to_f64(all) / to_f64(self.payload_bytes)),
            (
                "bytes of chunks and index per byte",
                to_f64(history) / to_f64(self.payload_bytes),
            ),
            ("MiB of other files", to_f64(all.saturating_sub(history) >> 20)),
            ("ms to read a subject, cold", read),
            ("peak MiB of node and replicator", usage.peak_mebibytes()),
            ("open files", to_f64(usage.open_files)),
            ("ms to restart", restart),
        ])
    }

    async fn replay_seconds(&self) -> Result<f64> {
        files::evict(self.cluster.servers.directory())?;
        let began = Instant::now();
        let allow_stale = false;
        let mut reading = self.cluster.client()?.log().read(1, self.events, allow_stale);
        let mut bytes = 0;
        while let Some(batch) = reading.next().await? {
            bytes += batch
                .operations
                .iter()
                .map(|operation| operation.data.len() as u64)
                .sum::<u64>();
        }
        ensure!(
            bytes == self.payload_bytes,
            "the replay has {bytes} of {} bytes",
            self.payload_bytes
        );
        Ok(began.elapsed().as_secs_f64())
    }

    async fn archive_and_restore(mut self, programs: &Path) -> Result<BenchSample> {
        let directory = self.cluster.servers.directory().to_owned();
        let archive = directory.join("archive");
        fs::create_dir(&archive)?;
        let url = flag("to", format_args!("file://{}", archive.display()));
        cpu_time(
            raftctl(programs, &self.cluster)
                .args(["archive", "--once"])
                .arg(&url),
        )
        .await?;
        self.cluster.kill_member(1);
        flush_disks().await;
        let mut restore = raftctl(programs, &self.cluster);
        restore.args(["archive", "restore", "--id=1", "--yes"]).arg(&url);
        restore.arg(flag("data-dir", directory.join("restored-node").display()));
        restore.arg(flag(
            "replicator-data-dir",
            directory.join("restored-replicator").display(),
        ));
        Ok(vec![
            (
                "bytes of archive per byte",
                to_f64(files::bytes(&archive, "")) / to_f64(self.payload_bytes),
            ),
            (
                "CPU s per GiB to restore",
                per_gibibyte(cpu_time(&mut restore).await?, self.payload_bytes),
            ),
        ])
    }
}

async fn commits(mut cluster: BenchCluster, duration: Duration, programs: &Path) -> Result<BenchSample> {
    let callers = on_one_thread(async {
        let client = cluster.client()?;
        let end = Instant::now() + duration;
        let callers = (0..CALLERS).map(|caller| tokio::spawn(append_until(end, client.clone(), caller)));
        try_join_all(callers)
            .await?
            .into_iter()
            .collect::<Result<Vec<_>>>()
    });
    let milliseconds = callers.await?.concat();
    let events = milliseconds.len() as u64;
    cluster.wait_until_executed(events).await?;
    wait_until_quiet(&mut cluster.servers).await?;
    let replacing = replace_follower(&mut cluster, events, programs).await?;
    Ok(vec![
        (RATE, to_f64(events) / duration.as_secs_f64()),
        (P99, SampleQuantiles::of(&milliseconds).p99),
        (
            "CPU s per GiB to add a member",
            per_gibibyte(replacing, events * EVENT_BYTES as u64),
        ),
    ])
}

/// Appends one event after the other, and returns the milliseconds of each.
async fn append_until(end: Instant, client: Client, mut number: u64) -> Result<Vec<f64>> {
    let mut milliseconds = Vec::new();
    while Instant::now() < end {
        let append = Append::new([SampleOrderEvent::new(number).into_operation()]);
        let began = Instant::now();
        client.append(append).await?;
        milliseconds.push(began.elapsed().as_secs_f64() * 1e3);
        number += CALLERS;
    }
    Ok(milliseconds)
}

/// The CPU time of all members until an emptied one has the whole history again.
async fn replace_follower(cluster: &mut BenchCluster, events: u64, programs: &Path) -> Result<Duration> {
    let member = if cluster.leader().await? == 3 { 2 } else { 3 };
    cluster.kill_member(member);
    for role in [NODE, REPLICATOR] {
        fs::remove_dir_all(cluster.servers.directory().join(format!("{role}{member}")))?;
    }
    cluster.start_member(member)?;
    let responses =
        async |servers: &BenchServers| Ok(api::status(servers.port(PortPurpose::Clients, member)).await?);
    cluster
        .servers
        .wait_for("the new node to answer", responses)
        .await?;
    let before = cluster.servers.usage("")?.cpu;
    cpu_time(raftctl(programs, cluster).args(["member", "replace", &member.to_string(), "--timeout=1h"]))
        .await?;
    cluster.wait_until_executed(events).await?;
    wait_until_quiet(&mut cluster.servers).await?;
    Ok(cluster.servers.usage("")?.cpu.saturating_sub(before))
}

async fn jetstream(mut servers: BenchServers, events: u64) -> Result<BenchSample> {
    let path = servers.directory().join("orders");
    let mut file = BufWriter::new(File::create(&path)?);
    let mut payload_bytes = 0;
    for event in (0..events).map(SampleOrderEvent::new) {
        payload_bytes += event.data.len() as u64;
        writeln!(file, "orders.{} {}", event.order, event.data)?;
    }
    file.flush()?;
    peers::start_nats(&mut servers, JetStreamFsyncPolicy::Default)?;
    let load = go::GoLoadGenerator {
        client: "nats-store",
        members: vec![1],
        flags: vec![flag("file", path.display())],
    };
    load.once(&mut servers).await?;
    wait_until_quiet(&mut servers).await?;
    let bytes = files::bytes(&servers.directory().join("nats1"), "");
    Ok(vec![(DISK, to_f64(bytes) / to_f64(payload_bytes))])
}

fn raftctl(programs: &Path, cluster: &BenchCluster) -> Command {
    let mut command = Command::new(programs.join("raftctl"));
    command.env_clear().kill_on_drop(true);
    command.env(
        "RAFTCTL_ENDPOINTS",
        cluster.servers.address(PortPurpose::Clients, 1),
    );
    command
}

/// Runs a command, and returns the CPU time of the host meanwhile.
async fn cpu_time(command: &mut Command) -> Result<Duration> {
    let before = usage::host_cpu_time()?;
    let output = command.output().await.context("cannot run raftctl")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "raftctl failed: {}",
        stderr.lines().last().unwrap_or_default()
    );
    Ok(usage::host_cpu_time()?.saturating_sub(before))
}

fn per_gibibyte(time: Duration, bytes: u64) -> f64 {
    time.as_secs_f64() * to_f64(1 << 30) / to_f64(bytes)
}
