//! Measures `raftctl deliver` with an endpoint of 10 ms, which holds back its responses until the backlog is complete and all instances
//! work.

use std::{ffi::OsString, path::Path, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};

use super::{
    LATENCY, SUBJECTS,
    endpoint::{CountingHttpEndpoint, MockHttpEndpointBehaviour},
};
use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::{BenchSizeFlags, CommonBenchFlags, duration, value_name},
    results::{BenchSample, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, PortPurpose, flag},
    statistics::to_f64,
};

/// The name of the consumer, and the beginning of the names of its processes.
const DELIVER: &str = "deliver";
/// The executor's default maximum backoff.
const BACKOFF_LONGEST: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct PushDeliveryBenchArgs {
    /// What to measure
    #[arg(long, value_name = "CASE,...", value_delimiter = ',', value_enum)]
    #[arg(default_value = "executor,deliver,one-copy,two-copies,outage,backlog")]
    cases: Vec<PushDeliveryBenchCase>,
    /// Number of operations whose delivery is timed
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = value_parser!(u64).range(SUBJECTS..))]
    operations: u64,
    /// Number of operations in the case backlog
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    backlog: u64,
    /// Number of subjects that wait in the case outage
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(SUBJECTS..))]
    waiting: u64,
    /// Time in which the requests to an endpoint that is down are counted
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    outage: Duration,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum PushDeliveryBenchCase {
    /// The executor http of the leader with --parallel 64 and 1,000 subjects
    Executor,
    /// raftctl deliver with the same flags
    Deliver,
    /// One copy with --parallel 16
    OneCopy,
    /// Two copies with --parallel 16 each
    TwoCopies,
    /// --parallel 64, and an endpoint that answers 503 and then returns at the worst moment
    Outage,
    /// --parallel 64, and a long backlog
    Backlog,
}

pub(crate) async fn run(flags: &PushDeliveryBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for PushDeliveryBenchArgs {
    type Case = PushDeliveryBenchCase;

    const TOOLS: &[&str] = &["raftctl"];

    fn name(&self, case: PushDeliveryBenchCase) -> String {
        value_name(&case)
    }

    fn comparisons(&self) -> Vec<(PushDeliveryBenchCase, PushDeliveryBenchCase)> {
        vec![
            (PushDeliveryBenchCase::Deliver, PushDeliveryBenchCase::Executor),
            (PushDeliveryBenchCase::TwoCopies, PushDeliveryBenchCase::OneCopy),
        ]
    }

    async fn measure(&self, case: PushDeliveryBenchCase, programs: &Path) -> Result<BenchSample> {
        let (copies, parallel) = match case {
            PushDeliveryBenchCase::Executor => (0, 64),
            PushDeliveryBenchCase::Deliver
            | PushDeliveryBenchCase::Outage
            | PushDeliveryBenchCase::Backlog => (1, 64),
            PushDeliveryBenchCase::OneCopy => (1, 16),
            PushDeliveryBenchCase::TwoCopies => (2, 16),
        };
        let (subjects, backlog) = match case {
            PushDeliveryBenchCase::Outage => (self.waiting, self.waiting),
            PushDeliveryBenchCase::Backlog => (SUBJECTS, self.backlog),
            _ => (SUBJECTS, 0),
        };
        let behaviour = MockHttpEndpointBehaviour {
            latency: LATENCY,
            failing: None,
        };
        let endpoint = CountingHttpEndpoint::start(behaviour).await?;
        let delivery = vec![
            flag("http-url", &endpoint.url),
            flag("parallel", parallel),
            // The first requests wait until the backlog is complete.
            flag("attempt-timeout", "1h"),
            flag("retry-backoff", format_args!("100ms..{BACKOFF_LONGEST:?}")),
        ];
        let executor = if case == PushDeliveryBenchCase::Executor {
            [
                vec![flag("executor", "http"), flag("execute-on", "leader")],
                delivery.clone(),
            ]
            .concat()
        } else {
            vec![flag("executor", "none")]
        };
        let flags = ExtraServerFlags {
            replicators: vec![executor; self.sizes.members.into()],
            ..ExtraServerFlags::default()
        };
        let servers = BenchServers::new(&self.common, self.sizes.members).await?;
        let mut cluster = BenchCluster::start(servers, programs, flags).await?;
        let subject = |number| Some(format!("orders.{}", number % subjects));
        cluster
            .fill(backlog.max(self.operations), self.sizes.payload, subject)
            .await?;
        if copies > 0 {
            start_instances(&mut cluster, programs, copies, parallel, &delivery).await?;
        }
        if case == PushDeliveryBenchCase::Outage {
            return self.outage(&endpoint).await;
        }
        let time = endpoint.time_for(self.operations).await?;
        let mut sample = vec![(RATE, to_f64(self.operations) / time.as_secs_f64())];
        if copies > 0 {
            sample.push((
                "peak MiB of deliver",
                cluster.servers.usage(DELIVER)?.peak_mebibytes(),
            ));
        }
        Ok(sample)
    }
}

impl PushDeliveryBenchArgs {
    /// The second half of the operations has the full rate. So the first half takes longer by the time that is lost until then.
    async fn outage(&self, endpoint: &CountingHttpEndpoint) -> Result<BenchSample> {
        let requests = endpoint.be_down_for(self.outage).await?;
        let half = self.operations / 2;
        let first = endpoint.time_for(half).await?;
        let second = endpoint.time_for(2 * half).await?;
        Ok(vec![
            ("requests to the endpoint that is down", to_f64(requests)),
            (
                "s from its return until the full rate",
                first.saturating_sub(second).as_secs_f64(),
            ),
            ("s of the longest backoff", BACKOFF_LONGEST.as_secs_f64()),
            (RATE, to_f64(half) / second.as_secs_f64()),
        ])
    }
}

/// Starts the instances of `raftctl deliver`, and returns once each has all its leases.
async fn start_instances(
    cluster: &mut BenchCluster,
    programs: &Path,
    copies: u32,
    parallel: u32,
    delivery: &[OsString],
) -> Result<()> {
    let client = cluster.client()?;
    let servers = &mut cluster.servers;
    let nodes: Vec<_> = servers
        .members()
        .map(|member| servers.address(PortPurpose::Clients, member))
        .collect();
    for copy in 1..=copies {
        let own = [
            "deliver".into(),
            DELIVER.into(),
            flag("start", "first"),
            flag("endpoints", nodes.join(",")),
        ];
        let arguments = own.into_iter().chain(delivery.iter().cloned());
        servers.start(format!("{DELIVER}{copy}"), &programs.join("raftctl"), arguments)?;
    }
    let all_work = async |_: &BenchServers| {
        let leased = client
            .get_consumer(DELIVER)
            .await?
            .status
            .unwrap_or_default()
            .leased;
        ensure!(leased >= copies * parallel, "{leased} queues are leased");
        Ok(())
    };
    servers.wait_for("all copies of deliver to work", all_work).await
}
