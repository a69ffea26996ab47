//! Measures callers that each wait for their own response, and share one connection to the leader. A failed operation fails the run.
//!
//! Each operation has random bytes of its own, so no system saves disk space by compression. The servers print into files.

use std::{
    ffi::OsString,
    net::Ipv4Addr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Error, Result, ensure};
use bytes::Bytes;
use clap::{Args, ValueEnum, value_parser};
use futures::future::{BoxFuture, FutureExt as _};
use raftlog_client::{Append, Client, NewOperation, WaitFor};
use raftlog_load::{LoadTestConnection, LoadTestUnaryClient, LoadTestWriteError, closed};
use state_machine::Listen;

use crate::{
    cluster::{BenchCluster, ExtraServerFlags, NODE, REPLICATOR},
    files,
    flags::{BenchSizeFlags, CommonBenchFlags, LoadDurationFlags, operation, value_name},
    generator::on_one_thread,
    go::{self, LoadGeneratorThreads},
    peers::{self, JetStreamFsyncPolicy},
    results::{BenchSample, P50, P99, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, flag},
    statistics::to_f64,
    usage::{self, ResourceUsage},
};

/// Number of subjects of the case `subjects`.
const SUBJECTS: u32 = 100_000;

#[derive(Debug, Args)]
#[command(mut_arg("duration", |duration| duration.default_value("20s")))]
pub(crate) struct ThroughputBenchArgs {
    /// What to measure
    #[arg(
        long,
        value_name = "CASE,...",
        value_delimiter = ',',
        value_enum,
        default_value = "sdk,unary"
    )]
    cases: Vec<ThroughputBenchCase>,
    /// Number of callers, each with one operation at a time
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Executor of all cases but executed. Like etcd and JetStream, none prints nothing. The baseline then also gets --retain-all, so that
    /// both builds do the same work [default: no flag for this build, and only --executor none for the baseline]
    #[arg(long, value_name = "EXECUTOR", value_parser = ["log", "none"])]
    executor: Option<String>,
    /// Fail if the rate of a case is below this share of the baseline's, by the median of the rounds
    #[arg(long, value_name = "RATIO", requires = "baseline")]
    min_ratio: Option<f64>,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    times: LoadDurationFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ThroughputBenchCase {
    /// The Rust SDK, which sends concurrent calls in one request
    Sdk,
    /// The same, with one of 100,000 subjects for each operation
    Subjects,
    /// The Rust SDK, waiting until a trivial state machine has executed each operation
    Executed,
    /// A bare gRPC call for each operation, from Rust
    Unary,
    /// The Go SDK, which sends concurrent calls in one request
    GoSdk,
    /// A bare gRPC call for each operation, from Go
    GoUnary,
    /// Put of etcd's Go client; needs etcd on PATH
    Etcd,
    /// Publish of JetStream's Go client, with an fsync before each acknowledgement; needs nats-server 2.12 or newer on PATH
    Nats,
}

pub(crate) async fn run(flags: &ThroughputBenchArgs) -> Result<()> {
    let figures = rounds::run(flags, &flags.cases, &flags.common).await?;
    flags.min_ratio.map_or(Ok(()), |least| figures.check_rates(least))
}

impl Benchmark for ThroughputBenchArgs {
    type Case = ThroughputBenchCase;

    fn name(&self, case: ThroughputBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: ThroughputBenchCase) -> bool {
        matches!(case, ThroughputBenchCase::Etcd | ThroughputBenchCase::Nats)
    }

    fn comparisons(&self) -> Vec<(ThroughputBenchCase, ThroughputBenchCase)> {
        let own = [
            ThroughputBenchCase::Sdk,
            ThroughputBenchCase::Subjects,
            ThroughputBenchCase::Executed,
            ThroughputBenchCase::Unary,
            ThroughputBenchCase::GoSdk,
            ThroughputBenchCase::GoUnary,
        ];
        let with_peers = own.map(|own| [(own, ThroughputBenchCase::Etcd), (own, ThroughputBenchCase::Nats)]);
        let mut pairs = with_peers.concat();
        pairs.push((ThroughputBenchCase::Subjects, ThroughputBenchCase::Sdk));
        pairs
    }

    async fn measure(&self, case: ThroughputBenchCase, programs: &Path) -> Result<BenchSample> {
        let executor = self.executor.as_ref().map(|executor| flag("executor", executor));
        let flags = self.server_flags(None, executor);
        self.with_flags(case, programs, flags).await
    }

    async fn measure_baseline(&self, case: ThroughputBenchCase, programs: &Path) -> Result<BenchSample> {
        let retain_all = self.executor.is_some().then(|| "--retain-all".into());
        let executor = flag("executor", self.executor.as_deref().unwrap_or("none"));
        let flags = self.server_flags(retain_all, Some(executor));
        self.with_flags(case, programs, flags).await
    }
}

impl ThroughputBenchArgs {
    async fn with_flags(
        &self,
        case: ThroughputBenchCase,
        programs: &Path,
        flags: ExtraServerFlags,
    ) -> Result<BenchSample> {
        let one = self
            .on_new_cluster(case, programs, flags.clone(), LoadGeneratorThreads::One)
            .await?;
        if !matches!(
            case,
            ThroughputBenchCase::GoSdk
                | ThroughputBenchCase::GoUnary
                | ThroughputBenchCase::Etcd
                | ThroughputBenchCase::Nats
        ) {
            return Ok(one);
        }
        // A Go client also runs on all threads, and the faster run counts.
        let all = self
            .on_new_cluster(case, programs, flags, LoadGeneratorThreads::All)
            .await?;
        Ok(if rate(&one) > rate(&all) { one } else { all })
    }

    /// `threads` applies only to the Go clients.
    async fn on_new_cluster(
        &self,
        case: ThroughputBenchCase,
        programs: &Path,
        flags: ExtraServerFlags,
        threads: LoadGeneratorThreads,
    ) -> Result<BenchSample> {
        let mut servers = BenchServers::new(&self.common, self.sizes.members).await?;
        servers.keep_output();
        let all = servers.members().collect();
        match case {
            ThroughputBenchCase::Etcd => {
                peers::start_etcd(&mut servers)?;
                self.go("etcd", all, threads, &mut servers).await
            }
            ThroughputBenchCase::Nats => {
                peers::start_nats(&mut servers, JetStreamFsyncPolicy::Always)?;
                self.go("nats", all, threads, &mut servers).await
            }
            ThroughputBenchCase::GoSdk | ThroughputBenchCase::GoUnary => {
                let mut cluster = BenchCluster::start(servers, programs, flags).await?;
                let client = if case == ThroughputBenchCase::GoSdk {
                    "raftlog"
                } else {
                    "raftlog-unary"
                };
                let leader = cluster.leader().await?;
                self.go(client, vec![leader], threads, &mut cluster.servers).await
            }
            ThroughputBenchCase::Executed => {
                // The path of a unix socket has to be short.
                let sockets = tempfile::tempdir()?;
                let flags = start_state_machines(&mut servers, sockets.path(), "serve-state-machine")?;
                self.rust(case, BenchCluster::start(servers, programs, flags).await?)
                    .await
            }
            ThroughputBenchCase::Sdk | ThroughputBenchCase::Subjects | ThroughputBenchCase::Unary => {
                let cluster = BenchCluster::start(servers, programs, flags).await?;
                self.rust(case, cluster).await
            }
        }
    }

    /// `retention` is for all nodes and replicators.
    fn server_flags(&self, retention: Option<OsString>, executor: Option<OsString>) -> ExtraServerFlags {
        let replicator = retention.iter().cloned().chain(executor).collect();
        ExtraServerFlags {
            node: retention.into_iter().collect(),
            replicators: vec![replicator; usize::from(self.sizes.members)],
            ..ExtraServerFlags::default()
        }
    }

    /// Measures a Go client.
    async fn go(
        &self,
        client: &'static str,
        members: Vec<u16>,
        threads: LoadGeneratorThreads,
        servers: &mut BenchServers,
    ) -> Result<BenchSample> {
        let mut flags = vec![flag("callers", self.clients), flag("payload", self.sizes.payload)];
        flags.extend(self.times.for_go());
        let load = go::GoLoadGenerator {
            client,
            members,
            flags,
        };
        let output = load.run(servers, threads).await?;
        let disk = disk_at_rest(servers, output.written).await?;
        Ok([output.sample(), disk].concat())
    }

    /// Measures a Rust client. The work for each operation includes the warm-up.
    async fn rust(&self, case: ThroughputBenchCase, mut cluster: BenchCluster) -> Result<BenchSample> {
        let leader = cluster.leader().await?;
        let before = BenchResourceSample::so_far(&cluster, leader).await?;
        let load = async {
            let connection: Arc<dyn LoadTestConnection> = match case {
                ThroughputBenchCase::Unary => {
                    let port = cluster.servers.port(PortPurpose::Clients, leader);
                    Arc::new(LoadTestUnaryClient::connect((Ipv4Addr::LOCALHOST, port).into()).await?)
                }
                ThroughputBenchCase::Executed => Arc::new(AwaitExecutionLoadConnection(cluster.client()?)),
                ThroughputBenchCase::Subjects => Arc::new(RandomSubjectLoadConnection(cluster.client()?)),
                _ => Arc::new(cluster.client()?),
            };
            let connection: Arc<dyn LoadTestConnection> = Arc::new(RandomPayloadLoadConnection(connection));
            let operation = operation(self.sizes.payload);
            let span = self.times.span();
            let outcome = closed::run(&[connection], self.clients.into(), &operation, span, |_| {}).await;
            Ok((outcome, span))
        };
        let (outcome, span) = on_one_thread(load).await?;
        cluster.servers.check()?;
        if let Some(error) = outcome.first_error {
            return Err(error).context("an operation failed");
        }
        ensure!(
            outcome.acknowledged > 0,
            "no operation was answered: raise --duration"
        );
        let latency = outcome.latencies.summary();
        let mut sample = vec![
            (RATE, outcome.per_second(&span)),
            (P50, latency.p50 / 1e3),
            (P99, latency.p99 / 1e3),
        ];
        let after = BenchResourceSample::so_far(&cluster, leader).await?;
        sample.extend(after.since(&before));
        sample.extend(disk_at_rest(&mut cluster.servers, after.operations).await?);
        Ok(sample)
    }
}

fn rate(sample: &BenchSample) -> Option<f64> {
    sample
        .iter()
        .find_map(|&(figure, value)| (figure == RATE).then_some(value))
}

/// The disk space of a cluster that has received this number of operations. It includes space that is allocated in advance.
async fn disk_at_rest(servers: &mut BenchServers, operations: u64) -> Result<BenchSample> {
    let began = Instant::now();
    files::wait_until_quiet(servers).await?;
    let bytes = files::bytes_per_member(servers)?;
    Ok(vec![
        ("MiB on disk per member", bytes / to_f64(1 << 20)),
        (
            "bytes on disk per member and operation",
            bytes / to_f64(operations.max(1)),
        ),
        // Much more than a second means that the system has put off work, which its rate does not show.
        ("s until the files are at rest", began.elapsed().as_secs_f64()),
    ])
}

/// Replaces each operation with as many random bytes.
struct RandomPayloadLoadConnection(Arc<dyn LoadTestConnection>);

impl LoadTestConnection for RandomPayloadLoadConnection {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        let mut data = vec![0_u8; operation.len()];
        rand::fill(data.as_mut_slice());
        self.0.write(data.into())
    }
}

/// Appends each operation to a random subject.
struct RandomSubjectLoadConnection(Client);

impl LoadTestConnection for RandomSubjectLoadConnection {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        let subject = format!("orders/{}", rand::random_range(0..SUBJECTS));
        let append = Append::new([NewOperation::new(operation).subject(subject)]);
        async move {
            self.0
                .append(append)
                .await
                .map(drop)
                .map_err(LoadTestWriteError::Append)
        }
        .boxed()
    }
}

/// Starts this subcommand as the state machine of each member, and returns the flags of their replicators.
pub(crate) fn start_state_machines(
    servers: &mut BenchServers,
    sockets: &Path,
    subcommand: &str,
) -> Result<ExtraServerFlags> {
    let mut flags = ExtraServerFlags::default();
    for member in servers.members() {
        let listen = Listen::Unix(sockets.join(member.to_string()));
        let words: [OsString; 3] = [
            format!("STATE_MACHINE_LISTEN={listen}").into(),
            std::env::current_exe()?.into(),
            subcommand.into(),
        ];
        servers.start(format!("machine{member}"), Path::new("env"), words)?;
        let executor = vec![flag("executor", "state-machine"), flag("state-machine", listen)];
        flags.replicators.push(executor);
    }
    Ok(flags)
}

/// Calls `append`, because a `submit` that waits for the execution does not share a request.
pub(crate) struct AwaitExecutionLoadConnection(pub(crate) Client);

impl LoadTestConnection for AwaitExecutionLoadConnection {
    fn write(&self, operation: Bytes) -> BoxFuture<'_, Result<(), LoadTestWriteError>> {
        let append = Append::new([NewOperation::new(operation)]).wait_for(WaitFor::Executed);
        async move {
            self.0
                .append(append)
                .await
                .map(drop)
                .map_err(LoadTestWriteError::Append)
        }
        .boxed()
    }
}

/// The counters of a cluster and of its host at a moment.
struct BenchResourceSample {
    at: Instant,
    operations: u64,
    /// The leader's fsyncs.
    fsyncs: u64,
    client: ResourceUsage,
    leader: ResourceUsage,
    nodes: ResourceUsage,
    replicators: ResourceUsage,
    /// The CPU time of processes that are no part of the measurement.
    others: Duration,
}

impl BenchResourceSample {
    async fn so_far(cluster: &BenchCluster, leader: u16) -> Result<Self> {
        let servers = &cluster.servers;
        let metrics = processes::http::get(servers.port(PortPurpose::NodeHttp, leader), "/metrics").await;
        let metrics = metrics.map_err(Error::msg)?.body;
        let fsyncs = metrics
            .lines()
            .find_map(|line| line.strip_prefix(r#"raftlog_node_disk_seconds_count{op="write"} "#));
        let client = ResourceUsage::of_process(std::process::id())?;
        Ok(Self {
            at: Instant::now(),
            operations: cluster.committed().await?,
            fsyncs: fsyncs.context("the leader counts no fsyncs")?.parse()?,
            client,
            leader: servers.usage(&format!("{NODE}{leader}"))?,
            nodes: servers.usage(NODE)?,
            replicators: servers.usage(REPLICATOR)?,
            others: usage::host_cpu_time()?.saturating_sub(client.cpu + servers.usage("")?.cpu),
        })
    }

    fn since(&self, before: &Self) -> BenchSample {
        let operations = to_f64(self.operations.saturating_sub(before.operations).max(1));
        let cpu = |role: fn(&Self) -> ResourceUsage| {
            role(self).cpu.saturating_sub(role(before).cpu).as_secs_f64() * 1e6 / operations
        };
        let leader = cpu(|work| work.leader);
        let fsyncs = to_f64(self.fsyncs.saturating_sub(before.fsyncs).max(1));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let available = (self.at - before.at).as_secs_f64() * to_f64(cores as u64);
        let others = self.others.saturating_sub(before.others).as_secs_f64();
        vec![
            ("µs of the client per operation", cpu(|work| work.client)),
            ("µs of the leader per operation", leader),
            (
                "µs of all followers per operation",
                cpu(|work| work.nodes) - leader,
            ),
            (
                "µs of all replicators per operation",
                cpu(|work| work.replicators),
            ),
            ("operations per fsync of the leader", operations / fsyncs),
            ("peak MiB of the leader", self.leader.peak_mebibytes()),
            ("% of the CPUs for other processes", 100.0 * others / available),
        ]
    }
}
