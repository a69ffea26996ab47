//! Measures how fast the executor `http` of the leader delivers a backlog. The endpoint holds back its responses until the backlog is
//! complete, and counts only operations that arrive in the order of their subject.

mod endpoint;
pub(crate) mod push;

use std::{path::Path, time::Duration};

use anyhow::Result;
use clap::{Args, ValueEnum, value_parser};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags, NODE, REPLICATOR},
    flags::{BenchSizeFlags, CommonBenchFlags, value_name},
    go,
    peers::{self, JetStreamFsyncPolicy},
    results::{BenchSample, RATE},
    rounds::{self, Benchmark},
    server::{BenchServers, flag},
    statistics::to_f64,
};
use endpoint::{CountingHttpEndpoint, MockHttpEndpointBehaviour};

const SUBJECTS: u64 = 1_000;
/// The latency of an endpoint that does real work.
const LATENCY: Duration = Duration::from_millis(10);

#[derive(Debug, Args)]
pub(crate) struct DeliveryBenchArgs {
    /// What to measure
    #[arg(
        long,
        value_name = "CASE,...",
        value_delimiter = ',',
        value_enum,
        default_value = "parallel,failing,batch,trivial"
    )]
    cases: Vec<DeliveryBenchCase>,
    /// Number of operations whose delivery is timed
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = value_parser!(u64).range(SUBJECTS..))]
    operations: u64,
    /// Number of operations in the backlog of a replicator, to see how its memory depends on that [default: --operations]
    #[arg(long, value_name = "N")]
    backlog: Option<u64>,
    #[command(flatten)]
    sizes: BenchSizeFlags,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum DeliveryBenchCase {
    /// An endpoint of 10 ms with --parallel 64 and 1,000 subjects
    Parallel,
    /// The same with a subject that always fails
    Failing,
    /// An endpoint of 10 ms with --batch 100 and one subject
    Batch,
    /// An endpoint that answers at once, with --parallel 64 and 1,000 subjects
    Trivial,
    /// A durable pull consumer of JetStream in Go, which only acknowledges and keeps no order; needs nats-server on PATH
    Nats,
}

pub(crate) async fn run(flags: &DeliveryBenchArgs) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for DeliveryBenchArgs {
    type Case = DeliveryBenchCase;

    fn name(&self, case: DeliveryBenchCase) -> String {
        value_name(&case)
    }

    fn is_peer(&self, case: DeliveryBenchCase) -> bool {
        case == DeliveryBenchCase::Nats
    }

    fn comparisons(&self) -> Vec<(DeliveryBenchCase, DeliveryBenchCase)> {
        vec![(DeliveryBenchCase::Failing, DeliveryBenchCase::Parallel)]
    }

    async fn measure(&self, case: DeliveryBenchCase, programs: &Path) -> Result<BenchSample> {
        let mut servers = BenchServers::new(&self.common, self.sizes.members).await?;
        if case == DeliveryBenchCase::Nats {
            peers::start_nats(&mut servers, JetStreamFsyncPolicy::Default)?;
            let load = go::GoLoadGenerator {
                client: "nats-consumer",
                members: servers.members().collect(),
                flags: vec![
                    flag("operations", self.operations),
                    flag("payload", self.sizes.payload),
                ],
            };
            return load.once(&mut servers).await;
        }
        let behaviour = MockHttpEndpointBehaviour {
            latency: if case == DeliveryBenchCase::Trivial {
                Duration::ZERO
            } else {
                LATENCY
            },
            failing: (case == DeliveryBenchCase::Failing).then_some("orders.0"),
        };
        let (subjects, concurrency) = match case {
            DeliveryBenchCase::Batch => (1, flag("batch", 100)),
            _ => (SUBJECTS, flag("parallel", 64)),
        };
        let endpoint = CountingHttpEndpoint::start(behaviour).await?;
        let executor = vec![
            flag("executor", "http"),
            flag("http-url", &endpoint.url),
            flag("execute-on", "leader"),
            flag("on-failure", "park"),
            // The first requests wait until the backlog is complete.
            flag("attempt-timeout", "1h"),
            concurrency,
        ];
        let flags = ExtraServerFlags {
            replicators: vec![executor; self.sizes.members.into()],
            ..ExtraServerFlags::default()
        };
        let cluster = BenchCluster::start(servers, programs, flags).await?;
        let backlog = self.backlog.unwrap_or_default().max(self.operations);
        let subject = |number| Some(format!("orders.{}", number % subjects));
        cluster.fill(backlog, self.sizes.payload, subject).await?;
        cluster.servers.reset_peaks();
        let failing = behaviour
            .failing
            .map_or(0, |_| self.operations.div_ceil(subjects));
        let delivered = self.operations - failing;
        let time = endpoint.time_for(delivered).await?;
        let leader = cluster.leader().await?;
        let peak = |role| {
            anyhow::Ok(
                cluster
                    .servers
                    .usage(&format!("{role}{leader}"))?
                    .peak_mebibytes(),
            )
        };
        Ok(vec![
            (RATE, to_f64(delivered) / time.as_secs_f64()),
            ("peak MiB of the leader's replicator", peak(REPLICATOR)?),
            ("peak MiB of the leader", peak(NODE)?),
        ])
    }
}
