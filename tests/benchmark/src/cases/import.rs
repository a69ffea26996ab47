//! Measures `raftctl import` next to callers of the Rust SDK, and how its memory depends on the length of its input.

use std::{
    fs::File,
    io::{BufWriter, Write as _},
    path::Path,
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use raftlog_load::{LoadTestConnection, closed};
use serde_json::json;
use tokio::{process::Command, time::timeout};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::{BenchSizeFlags, CommonBenchFlags, LoadDurationFlags, operation, value_name},
    generator::on_one_thread,
    results::{BenchSample, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, flag, flush_disks},
    statistics::to_f64,
    usage::ResourceUsage,
};

/// The number of operations is divided by this for the short input.
const SHORT_DIVISOR: u64 = 10;
const SUBJECTS: u64 = 1_000;
/// The peak memory of a process can be read only while it runs.
const MEMORY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Args)]
pub(crate) struct ImportBenchArgs {
    /// Number of operations in the input
    #[arg(long, value_name = "N", default_value_t = 500_000, value_parser = value_parser!(u64).range(SHORT_DIVISOR..))]
    operations: u64,
    /// Number of callers of the SDK, each with one operation at a time
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    clients: u16,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    times: LoadDurationFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ImportBenchCase {
    /// Callers that share a client, as in the subcommand speed
    Sdk,
    /// An import of a file
    Import,
    /// The same with a tenth of the operations
    ShortImport,
}

pub(crate) async fn run(flags: &ImportBenchArgs) -> Result<()> {
    rounds::run(flags, ImportBenchCase::value_variants(), &flags.common)
        .await
        .map(drop)
}

impl Benchmark for ImportBenchArgs {
    type Case = ImportBenchCase;

    const TOOLS: &[&str] = &["raftctl"];

    fn name(&self, case: ImportBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: ImportBenchCase) -> bool {
        case != ImportBenchCase::Sdk
    }

    fn comparisons(&self) -> Vec<(ImportBenchCase, ImportBenchCase)> {
        vec![
            (ImportBenchCase::Import, ImportBenchCase::Sdk),
            (ImportBenchCase::Import, ImportBenchCase::ShortImport),
        ]
    }

    async fn measure(&self, case: ImportBenchCase, programs: &Path) -> Result<BenchSample> {
        let servers = BenchServers::new(&self.common, self.sizes.members).await?;
        let flags = ExtraServerFlags {
            replicators: servers
                .members()
                .map(|_| vec![flag("executor", "none")])
                .collect(),
            ..ExtraServerFlags::default()
        };
        let cluster = BenchCluster::start(servers, programs, flags).await?;
        let operations = match case {
            ImportBenchCase::Sdk => return Box::pin(on_one_thread(self.call(&cluster))).await,
            ImportBenchCase::Import => self.operations,
            ImportBenchCase::ShortImport => self.operations / SHORT_DIVISOR,
        };
        let file = cluster.servers.directory().join("input.jsonl");
        self.write_input(&file, operations)?;
        flush_disks().await;
        let mut sample = Vec::new();
        for (rate, memory) in [
            (RATE, "peak MiB of raftctl"),
            ("operations/s of a second run", "peak MiB of a second run"),
        ] {
            let (time, usage) = import(&cluster, programs, &file).await?;
            let committed = cluster.committed().await?;
            ensure!(
                committed == operations,
                "the log has {committed} operations instead of {operations}"
            );
            sample.push((rate, to_f64(operations) / time.as_secs_f64()));
            sample.push((memory, usage.peak_mebibytes()));
        }
        Ok(sample)
    }
}

impl ImportBenchArgs {
    async fn call(&self, cluster: &BenchCluster) -> Result<BenchSample> {
        let connection: Arc<dyn LoadTestConnection> = Arc::new(cluster.client()?);
        let data = operation(self.sizes.payload);
        let span = self.times.span();
        let outcome = closed::run(&[connection], self.clients.into(), &data, span, |_| {}).await;
        if let Some(error) = outcome.first_error {
            return Err(error).context("an operation failed");
        }
        Ok(vec![(RATE, outcome.per_second(&span))])
    }

    /// Writes lines as raftctl prints them.
    fn write_input(&self, path: &Path, operations: u64) -> Result<()> {
        let mut file = BufWriter::new(File::create(path)?);
        let data = "x".repeat(self.sizes.payload);
        for index in 1..=operations {
            let line = json!({
                "index": index, "term": 1, "operation": data, "data": data, "subject": format!("orders/{}", index % SUBJECTS),
                "headers": {"type": "placed"}, "time": "2026-01-31T12:00:00.000000Z", "submitter": "",
            });
            writeln!(file, "{line}")?;
        }
        Ok(file.flush()?)
    }
}

/// Runs the command, and returns its time and its usage shortly before its end.
async fn import(cluster: &BenchCluster, programs: &Path, file: &Path) -> Result<(Duration, ResourceUsage)> {
    let leader = cluster
        .servers
        .address(PortPurpose::Clients, cluster.leader().await?);
    let began = Instant::now();
    let mut child = Command::new(programs.join("raftctl"))
        .arg(flag("endpoints", leader))
        .arg("import")
        .arg(file)
        .env_clear()
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .context("cannot start raftctl")?;
    let id = child.id().context("raftctl has no process ID")?;
    let mut usage = ResourceUsage::default();
    loop {
        usage = ResourceUsage::of_process(id).unwrap_or(usage);
        if let Ok(status) = timeout(MEMORY_INTERVAL, child.wait()).await {
            ensure!(
                status?.success(),
                "raftctl import has failed: see its error above"
            );
            return Ok((began.elapsed(), usage));
        }
    }
}
