//! Measures the longest time without a commit that a client sees when the leader is killed.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use clap::{Args, value_parser};
use raftlog_client::Submission;

use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::{CommonBenchFlags, operation},
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, flag},
};

const PAYLOAD: usize = 256;
/// Number of operations before the leader is killed, and after it.
const OPERATIONS: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct FailoverBenchArgs {
    /// Number of members of the cluster
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u16).range(3..=9))]
    members: u16,
    /// Election timeout of the nodes
    #[arg(long, value_name = "MIN..MAX", default_value = "150ms..300ms")]
    election_timeout: String,
    /// Heartbeat interval of the nodes
    #[arg(long, value_name = "DURATION", default_value = "50ms")]
    heartbeat_interval: String,
    #[command(flatten)]
    common: CommonBenchFlags,
}

pub(crate) async fn run(flags: &FailoverBenchArgs) -> Result<()> {
    rounds::run(flags, &[()], &flags.common).await.map(drop)
}

impl Benchmark for FailoverBenchArgs {
    type Case = ();

    fn name(&self, (): ()) -> String {
        "kill -9 of the leader".to_owned()
    }

    async fn measure(&self, (): (), programs: &Path) -> Result<BenchSample> {
        let flags = ExtraServerFlags {
            node: vec![
                flag("election-timeout", &self.election_timeout),
                flag("heartbeat-interval", &self.heartbeat_interval),
            ],
            ..ExtraServerFlags::default()
        };
        let servers = BenchServers::new(&self.common, self.members).await?;
        let mut cluster = BenchCluster::start(servers, programs, flags).await?;
        let client = cluster.client()?;
        let slowest_commit = async || {
            let mut slowest = Duration::ZERO;
            for _ in 0..OPERATIONS {
                let began = Instant::now();
                let committed = client.submit(Submission::new(operation(PAYLOAD))).await;
                committed.context("an operation failed")?;
                slowest = slowest.max(began.elapsed());
            }
            anyhow::Ok(slowest)
        };
        slowest_commit().await?;
        cluster.kill_member(cluster.leader().await?);
        let gap = slowest_commit().await?;
        Ok(vec![("ms without commits", gap.as_secs_f64() * 1e3)])
    }
}
