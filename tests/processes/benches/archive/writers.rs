//! Clients write to five members without a pause, while an archiver runs and does not run in turn. Each period with the
//! archiver begins once it has caught up, includes its last write, and is compared with the periods before and after it.

use std::time::{Duration, Instant};

use clap::Parser;
use processes::cluster::{Cluster, Options};
use processes::process::Process;
use rustix::process::Signal;
use tokio::time::sleep;

use crate::{URL, directory_url, start_s3};

const PERIOD: Duration = Duration::from_millis(1500);
/// Limit of the cost, in percent of the throughput.
const COST_MAX: f64 = 3.0;

#[derive(Debug, Parser)]
pub(crate) struct Arguments {
    /// Periods with the archiver
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(2..=500))]
    rounds: u32,
    /// Clients, each with an operation of 256 bytes at a time
    #[arg(long, default_value_t = 64)]
    clients: u16,
    /// Clients send streams of operations instead
    #[arg(long)]
    stream: bool,
    /// Archive to a directory, so that the S3 server takes no CPU time from the cluster
    #[arg(long)]
    directory: bool,
}

pub(crate) async fn measure(arguments: &Arguments) -> Result<(), String> {
    let mut cluster = Cluster::prepare(Options::with_default_timings()).await;
    cluster.start_all_without_stdout();
    cluster.wait_until_ready().await;
    let s3 = start_s3(&cluster).await?;
    let url = if arguments.directory {
        directory_url(&s3)
    } else {
        URL.to_owned()
    };
    let clients = arguments.clients.to_string();
    let mut flags = vec!["bench", "--clients", &clients, "--duration", "1h"];
    flags.extend(arguments.stream.then_some("--stream"));
    let _load = cluster.start_raftctl("load", &flags);
    cluster.wait_until_executed(20_000).await;
    let mut before = rate(&cluster, None).await;
    let mut costs = Vec::new();
    println!("commits/s without      with   cost");
    for _ in 0..arguments.rounds {
        let mut archiver = s3.start_archive(
            "archiver",
            &cluster,
            &["--to", &url, "--flush-interval=1s", "-o", "raw"],
        );
        let backlog = committed(&cluster).await;
        let is_current = |line: &str| line.parse().is_ok_and(|index: u64| index >= backlog);
        archiver
            .wait_for_line_after(0, "the archiver to catch up", is_current)
            .await;
        let with = rate(&cluster, Some(archiver)).await;
        let after = rate(&cluster, None).await;
        let without = before.midpoint(after);
        let cost = 100.0 * (1.0 - with / without);
        println!("{without:17.0} {with:9.0} {cost:5.1}%");
        costs.push(cost);
        before = after;
    }
    let rounds = f64::from(arguments.rounds);
    let mean = costs.iter().sum::<f64>() / rounds;
    let variance = costs.iter().map(|cost| (cost - mean).powi(2)).sum::<f64>() / (rounds - 1.0);
    let error = (variance / rounds).sqrt();
    println!("The archiver costs {mean:.1}% of the throughput, with a standard error of {error:.1}.");
    if mean > COST_MAX {
        return Err(format!("That is more than {COST_MAX}%."));
    }
    Ok(())
}

async fn committed(cluster: &Cluster) -> u64 {
    cluster.status(1).await.expect("the node runs").commit_index
}

/// Commits per second during a period, which ends with the archiver.
async fn rate(cluster: &Cluster, archiver: Option<Process>) -> f64 {
    let (first, began) = (committed(cluster).await, Instant::now());
    sleep(PERIOD).await;
    if let Some(mut archiver) = archiver {
        archiver.signal(Signal::TERM);
        assert!(archiver.wait().await.success(), "{:?}", archiver.stderr());
    }
    let commits = u32::try_from(committed(cluster).await - first).expect("a period is short");
    f64::from(commits) / began.elapsed().as_secs_f64()
}
