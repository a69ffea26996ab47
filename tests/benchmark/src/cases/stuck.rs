//! Measures what parked or failing subjects cost a consumer's healthy subjects, the writers, a failover and the memory. Every case has the
//! same log, in a cluster of three members. In the case `fresh`, the worker completes the subjects that get stuck in the others.

use std::{
    future::{pending, ready},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use futures::future::try_join_all;
use raftlog_client::{
    Append, Client, Error, NewOperation, Submission,
    consumer::{Lease, Outcome, Start, Worker},
};
use raftlog_proto::v1::RetryQueuesRequest;
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags, NODE, REPLICATOR},
    flags::{CommonBenchFlags, duration, operation, value_name},
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, TIMEOUT, flag},
    statistics::{SampleQuantiles, to_f64},
};

const NAME: &str = "benchmark";
const MEMBERS: u16 = 3;
const PAYLOAD: usize = 256;
const WRITERS: usize = 256;
const HEALTHY: &str = "orders/healthy/";
const HEALTHY_SUBJECTS: u64 = 1_000;
/// The worker has to handle this many operations within each time limit.
const PROGRESS_STEP: usize = 10_000;
/// The growth of resident memory while the subjects get stuck. The case `fresh` shows how much of it is caches and buffers.
const MEMORY_FIGURES: [&str; 4] = [
    "bytes per subject, leader's node",
    "bytes per subject, leader's replicator",
    "bytes per subject, follower's node",
    "bytes per subject, follower's replicator",
];

#[derive(Debug, Args)]
#[command(mut_arg("rounds", |rounds| rounds.default_value("2")))]
pub(crate) struct StuckSubjectsBenchArgs {
    /// What to measure
    #[arg(long, value_name = "CASE,...", value_delimiter = ',', value_enum)]
    #[arg(default_value = "fresh,parked,failing,failing-failover,many-parked")]
    cases: Vec<StuckSubjectsCase>,
    /// Number of stuck subjects, of 43 bytes each
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = value_parser!(u32).range(1..))]
    stuck: u32,
    /// Their number in the case many-parked
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1..))]
    many: u32,
    /// Number of operations in the backlog of 1,000 healthy subjects
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    operations: u64,
    /// Number of queues that the worker handles at a time
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Longest backoff of the consumer. The last failing subject may wait this long after the failures have ended
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    backoff_max: Duration,
    /// Duration of the measurements of latency and of the commit rate
    #[arg(long, value_name = "DURATION", default_value = "4s", value_parser = duration)]
    duration: Duration,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StuckSubjectsCase {
    /// No subject gets stuck; it has the figures of all other cases
    Fresh,
    /// Healthy subjects beside parked ones, a failover, and then a retry of all
    Parked,
    /// Healthy subjects and writers beside subjects that keep failing, and then the end of the failures
    Failing,
    /// A failover while they keep failing
    FailingFailover,
    /// Healthy subjects beside more parked ones, with a larger pool
    ManyParked,
}

pub(crate) async fn run(flags: &StuckSubjectsBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for StuckSubjectsBenchArgs {
    type Case = StuckSubjectsCase;

    fn name(&self, case: StuckSubjectsCase) -> String {
        value_name(&case)
    }

    fn comparisons(&self) -> Vec<(StuckSubjectsCase, StuckSubjectsCase)> {
        let others = self
            .cases
            .iter()
            .filter(|case| **case != StuckSubjectsCase::Fresh);
        others.map(|case| (*case, StuckSubjectsCase::Fresh)).collect()
    }

    async fn measure(&self, case: StuckSubjectsCase, programs: &Path) -> Result<BenchSample> {
        use StuckSubjectsCase::{Failing, FailingFailover, Fresh, ManyParked, Parked};
        let stuck = if case == ManyParked { self.many } else { self.stuck };
        let mut run = StuckSubjectsRun::prepare(self, stuck.into(), programs).await?;
        let before = run.resident_bytes().await?;
        let _worker = run.start_worker(case)?;
        if case == Fresh {
            run.complete_all().await?;
        } else {
            run.wait_for_count(|handler| &handler.first_failures, run.stuck)
                .await?;
        }
        let after = run.resident_bytes().await?;
        let growth = after
            .iter()
            .zip(before)
            .map(|(after, before)| (after - before) / f64::from(stuck));
        run.sample.extend(MEMORY_FIGURES.into_iter().zip(growth));
        if case != FailingFailover {
            run.deliver_healthy().await?;
        }
        if matches!(case, Fresh | Failing) {
            run.commit().await?;
        }
        if matches!(case, Fresh | Parked | FailingFailover) {
            run.fail_over().await?;
        }
        run.wait_for_pending(if case == Fresh { 0 } else { run.stuck })
            .await?;
        if matches!(case, Parked | Failing) {
            run.complete_all().await?;
        }
        Ok(run.sample)
    }
}

/// The state of the worker's handler.
#[derive(Debug, Default)]
struct StuckSubjectsHandler {
    has_recovered: AtomicBool,
    first_failures: AtomicU64,
    /// The number of completed operations of the subjects that may get stuck.
    completed: AtomicU64,
    healthy: AtomicU64,
    /// The highest index of the healthy operations.
    last_healthy: watch::Sender<u64>,
}

impl StuckSubjectsHandler {
    fn handle(&self, case: StuckSubjectsCase, lease: &Lease) -> Outcome {
        if lease.subject.starts_with(HEALTHY) {
            let index = lease.operations.last().map_or(0, |last| last.index);
            self.healthy.fetch_add(lease.operations.len() as u64, Relaxed);
            self.last_healthy.send_modify(|last| *last = index.max(*last));
            return Outcome::ack();
        }
        if case == StuckSubjectsCase::Fresh || self.has_recovered.load(Relaxed) {
            self.completed.fetch_add(1, Relaxed);
            return Outcome::ack();
        }
        self.first_failures
            .fetch_add((lease.attempt == 1).into(), Relaxed);
        // Errors that differ cannot be shared, so they take the most memory.
        let error = format!("503 Service Unavailable: cannot ship {}", lease.subject);
        match case {
            StuckSubjectsCase::Parked | StuckSubjectsCase::ManyParked => Outcome::park(error),
            _ => Outcome::nack(error),
        }
    }
}

/// The cluster of one case, and its figures so far.
struct StuckSubjectsRun<'a> {
    flags: &'a StuckSubjectsBenchArgs,
    stuck: u64,
    cluster: BenchCluster,
    client: Client,
    handler: Arc<StuckSubjectsHandler>,
    sample: BenchSample,
}

impl<'a> StuckSubjectsRun<'a> {
    async fn prepare(flags: &'a StuckSubjectsBenchArgs, stuck: u64, programs: &Path) -> Result<Self> {
        // One consumer may take four fifths of the pool.
        let pool = flag("open-queues-max", stuck.div_ceil(4) * 5);
        let mut server_flags = ExtraServerFlags::keeping_history(&flags.common, programs, MEMBERS);
        for replicator in &mut server_flags.replicators {
            replicator.push(pool.clone());
        }
        // With a narrow range, chance adds little to the pause of a failover.
        server_flags.node.push(flag("election-timeout", "1s..1300ms"));
        server_flags.node.push(flag("heartbeat-interval", "100ms"));
        let servers = BenchServers::new(&flags.common, MEMBERS).await?;
        let mut cluster = BenchCluster::start(servers, programs, server_flags).await?;
        cluster
            .fill(stuck, PAYLOAD, |_| {
                Some(format!("orders/{:032x}0000", rand::random::<u128>()))
            })
            .await?;
        cluster.wait_until_executed(stuck).await?;
        Ok(Self {
            flags,
            stuck,
            client: cluster.client()?,
            cluster,
            handler: Arc::default(),
            sample: Vec::new(),
        })
    }

    /// The worker runs until the result is dropped.
    fn start_worker(&self, case: StuckSubjectsCase) -> Result<JoinSet<Result<(), Error>>> {
        let backoff_max = self.flags.backoff_max;
        let worker = Worker::new(NAME, Start::First)
            .prefix("orders/")
            .backoff(backoff_max.min(Duration::from_secs(1)), backoff_max)
            .concurrency(usize::from(self.flags.concurrency));
        let client = self.cluster.client()?;
        let handler = Arc::clone(&self.handler);
        let handle = move |lease: Lease| ready(handler.handle(case, &lease));
        let mut task = JoinSet::new();
        task.spawn(async move {
            let ended = client.consume_leases(worker, pending::<()>(), handle).await;
            ended.inspect_err(|error| eprintln!("benchmark: the worker has ended: {error}"))
        });
        Ok(task)
    }

    /// The values for [`MEMORY_FIGURES`].
    async fn resident_bytes(&self) -> Result<Vec<f64>> {
        let leader = self.cluster.leader().await?;
        let members = [leader, leader % MEMBERS + 1].into_iter();
        let names = members.flat_map(|member| [NODE, REPLICATOR].map(|role| format!("{role}{member}")));
        self.cluster.servers.reset_peaks();
        names
            .map(|name| Ok(self.cluster.servers.usage(&name)?.peak_mebibytes() * to_f64(1 << 20)))
            .collect()
    }

    async fn wait_for_count(
        &mut self,
        counter: fn(&StuckSubjectsHandler) -> &AtomicU64,
        wanted: u64,
    ) -> Result<()> {
        for next in (0..wanted).step_by(PROGRESS_STEP).chain([wanted]) {
            let is_reached = async |_: &BenchServers| {
                let count = counter(&self.handler).load(Relaxed);
                ensure!(count >= next, "it has had {count} of {wanted} operations");
                Ok(())
            };
            self.cluster.servers.wait_for("the worker", is_reached).await?;
        }
        Ok(())
    }

    async fn wait_for_pending(&mut self, wanted: u64) -> Result<()> {
        let is_reached = async |_: &BenchServers| {
            let status = self.client.get_consumer(NAME).await?.status.unwrap_or_default();
            ensure!(status.pending == Some(wanted), "{status:?}");
            Ok(())
        };
        self.cluster
            .servers
            .wait_for(&format!("{wanted} pending operations"), is_reached)
            .await
    }

    /// Ends the failures, and times the work that is left. Only parked queues get a `retry`.
    async fn complete_all(&mut self) -> Result<()> {
        let began = Instant::now();
        self.handler.has_recovered.store(true, Relaxed);
        let has_failed = self.handler.first_failures.load(Relaxed) > 0;
        if has_failed
            && self
                .client
                .get_consumer(NAME)
                .await?
                .status
                .unwrap_or_default()
                .parked
                > 0
        {
            let all = RetryQueuesRequest {
                name: NAME.to_owned(),
                all: true,
                ..Default::default()
            };
            self.client.retry_queues(all).await?;
        }
        self.wait_for_count(|handler| &handler.completed, self.stuck * 9 / 10)
            .await?;
        self.sample
            .push(("s until 90% are done", began.elapsed().as_secs_f64()));
        self.wait_for_count(|handler| &handler.completed, self.stuck)
            .await?;
        self.wait_for_pending(0).await?;
        self.sample
            .push(("s until all are done", began.elapsed().as_secs_f64()));
        Ok(())
    }

    /// Appends a healthy operation, and returns the milliseconds until the handler has it.
    async fn round_trip(&self) -> Result<f64> {
        let began = Instant::now();
        let mut handled = self.handler.last_healthy.subscribe();
        let before = *handled.borrow();
        let new = NewOperation::new(operation(PAYLOAD)).subject(HEALTHY);
        self.client.append(Append::new([new])).await?;
        timeout(TIMEOUT, handled.wait_for(|last| *last > before))
            .await
            .context("a healthy subject is not delivered")??;
        Ok(began.elapsed().as_secs_f64() * 1e3)
    }

    /// Times single operations of a healthy subject, and then a backlog.
    async fn deliver_healthy(&mut self) -> Result<()> {
        let began = Instant::now();
        let mut times = Vec::new();
        while began.elapsed() < self.flags.duration {
            times.push(self.round_trip().await?);
        }
        let quantiles = SampleQuantiles::of(&times);
        let operations = self.flags.operations;
        self.client.pause_consumer(NAME).await?;
        self.cluster
            .fill(operations, PAYLOAD, |number| {
                Some(format!("{HEALTHY}{}", number % HEALTHY_SUBJECTS))
            })
            .await?;
        self.cluster
            .wait_until_executed(self.cluster.committed().await?)
            .await?;
        self.handler.healthy.store(0, Relaxed);
        let began = Instant::now();
        self.client.resume_consumer(NAME).await?;
        self.wait_for_count(|handler| &handler.healthy, operations)
            .await?;
        self.sample.extend([
            ("ms from append to handler, p50", quantiles.p50),
            ("ms from append to handler, p99", quantiles.p99),
            (
                "healthy operations/s",
                to_f64(operations) / began.elapsed().as_secs_f64(),
            ),
        ]);
        Ok(())
    }

    /// Times writers whose operations are outside the consumer's filter.
    async fn commit(&mut self) -> Result<()> {
        let before = self.cluster.committed().await?;
        let began = Instant::now();
        let write = async || {
            while began.elapsed() < self.flags.duration {
                self.client.submit(Submission::new(operation(PAYLOAD))).await?;
            }
            anyhow::Ok(())
        };
        try_join_all((0..WRITERS).map(|_| write())).await?;
        let seconds = began.elapsed().as_secs_f64();
        let after = self.cluster.committed().await?;
        self.sample.push(("commits/s", to_f64(after - before) / seconds));
        self.cluster.wait_until_executed(after).await?;
        // Otherwise the next leader would have to search these operations.
        self.round_trip().await?;
        self.client.pause_consumer(NAME).await?;
        self.client.resume_consumer(NAME).await?;
        Ok(())
    }

    async fn fail_over(&mut self) -> Result<()> {
        let leader = self.cluster.leader().await?;
        self.cluster.kill_member(leader);
        let pause = self.round_trip().await?;
        self.sample
            .push(("ms from a kill of the leader to a healthy delivery", pause));
        self.cluster.start_member(leader)?;
        self.cluster.wait_until_ready().await
    }
}
