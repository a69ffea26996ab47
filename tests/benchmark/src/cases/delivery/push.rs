//! Measures `raftctl deliver` with an endpoint of 10 ms, which holds back its answers until the backlog is complete and all copies work.

use std::{ffi::OsString, path::Path, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, value_parser};

use super::{
    LATENCY, SUBJECTS,
    endpoint::{Behaviour, Endpoint},
};
use crate::{
    cluster::{Cluster, ServerFlags},
    figures::{RATE, Sample},
    flags::{Common, Sizes, duration, word},
    rounds::{self, Benchmark},
    server::{Port, Servers, flag},
    statistics::real,
};

/// The name of the consumer, and the beginning of the names of its processes.
const DELIVER: &str = "deliver";
/// That of the executor, by default.
const BACKOFF_LONGEST: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// What to measure
    #[arg(long, value_name = "CASE,...", value_delimiter = ',', value_enum)]
    #[arg(default_value = "executor,deliver,one-copy,two-copies,outage,backlog")]
    cases: Vec<Case>,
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
    sizes: Sizes,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Case {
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

pub(crate) async fn run(flags: &Flags) -> Result<()> {
    rounds::run(flags, &flags.cases, &flags.common).await.map(drop)
}

impl Benchmark for Flags {
    type Case = Case;

    const TOOLS: &[&str] = &["raftctl"];

    fn name(&self, case: Case) -> String {
        word(&case)
    }

    fn comparisons(&self) -> Vec<(Case, Case)> {
        vec![(Case::Deliver, Case::Executor), (Case::TwoCopies, Case::OneCopy)]
    }

    async fn measure(&self, case: Case, programs: &Path) -> Result<Sample> {
        let (copies, parallel) = match case {
            Case::Executor => (0, 64),
            Case::Deliver | Case::Outage | Case::Backlog => (1, 64),
            Case::OneCopy => (1, 16),
            Case::TwoCopies => (2, 16),
        };
        let (subjects, backlog) = match case {
            Case::Outage => (self.waiting, self.waiting),
            Case::Backlog => (SUBJECTS, self.backlog),
            _ => (SUBJECTS, 0),
        };
        let behaviour = Behaviour {
            latency: LATENCY,
            failing: None,
        };
        let endpoint = Endpoint::start(behaviour).await?;
        let delivery = vec![
            flag("http-url", &endpoint.url),
            flag("parallel", parallel),
            // The first requests wait until the backlog is complete.
            flag("attempt-timeout", "1h"),
            flag("retry-backoff", format_args!("100ms..{BACKOFF_LONGEST:?}")),
        ];
        let executor = if case == Case::Executor {
            [
                vec![flag("executor", "http"), flag("execute-on", "leader")],
                delivery.clone(),
            ]
            .concat()
        } else {
            vec![flag("executor", "none")]
        };
        let flags = ServerFlags {
            replicators: vec![executor; self.sizes.members.into()],
            ..ServerFlags::default()
        };
        let servers = Servers::new(&self.common, self.sizes.members).await?;
        let mut cluster = Cluster::start(servers, programs, flags).await?;
        let subject = |number| Some(format!("orders.{}", number % subjects));
        cluster
            .fill(backlog.max(self.operations), self.sizes.payload, subject)
            .await?;
        if copies > 0 {
            start_copies(&mut cluster, programs, copies, parallel, &delivery).await?;
        }
        if case == Case::Outage {
            return self.outage(&endpoint).await;
        }
        let time = endpoint.time_for(self.operations).await?;
        let mut sample = vec![(RATE, real(self.operations) / time.as_secs_f64())];
        if copies > 0 {
            sample.push((
                "peak MiB of deliver",
                cluster.servers.usage(DELIVER)?.peak_mebibytes(),
            ));
        }
        Ok(sample)
    }
}

impl Flags {
    /// The second half of the operations has the full rate. So the first half takes longer by the time that is lost until then.
    async fn outage(&self, endpoint: &Endpoint) -> Result<Sample> {
        let requests = endpoint.be_down_for(self.outage).await?;
        let half = self.operations / 2;
        let first = endpoint.time_for(half).await?;
        let second = endpoint.time_for(2 * half).await?;
        Ok(vec![
            ("requests to the endpoint that is down", real(requests)),
            (
                "s from its return until the full rate",
                first.saturating_sub(second).as_secs_f64(),
            ),
            ("s of the longest backoff", BACKOFF_LONGEST.as_secs_f64()),
            (RATE, real(half) / second.as_secs_f64()),
        ])
    }
}

/// Returns once all copies have all their leases.
async fn start_copies(
    cluster: &mut Cluster,
    programs: &Path,
    copies: u32,
    parallel: u32,
    delivery: &[OsString],
) -> Result<()> {
    let client = cluster.client()?;
    let servers = &mut cluster.servers;
    let nodes: Vec<_> = servers
        .members()
        .map(|member| servers.address(Port::Clients, member))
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
    let all_work = async |_: &Servers| {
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
