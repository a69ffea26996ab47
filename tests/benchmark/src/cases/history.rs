//! Measures how reads by subject, memory and restarts depend on the length of a log that is kept whole. Each length gets a new cluster
//! of one member. The page cache stays warm.

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, builder::RangedU64ValueParser};
use raftlog_client::{Client, Selection};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::{CommonBenchFlags, payload},
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, flush_disks},
    statistics::{SampleQuantiles, to_f64},
};

/// Number of subjects that are read, once each.
const PROBES: u64 = 100;
/// Number of operations of each of them. Every other operation has a subject of its own.
const PROBE_OPERATIONS: u64 = 10;
const LENGTH_MIN: u64 = PROBES * PROBE_OPERATIONS;
/// Number of restarts of a cluster, whose median counts.
const RESTARTS: u64 = 3;
/// A restarted node waits for an election timeout. The default, a random time of up to 3 s, would hide the time of its recovery.
const RESTART_FLAGS: [&str; 2] = ["--election-timeout=50ms..51ms", "--heartbeat-interval=10ms"];

#[derive(Debug, Args)]
pub(crate) struct HistoryBenchArgs {
    /// Number of operations in the long log
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = length())]
    operations: u64,
    /// Numbers of operations in the logs that it is compared with
    #[arg(long, value_name = "N,...", value_delimiter = ',', default_value = "100000,1000000", value_parser = length())]
    shorter: Vec<u64>,
    /// Size of an operation in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 16, value_parser = payload)]
    payload: usize,
    #[command(flatten)]
    common: CommonBenchFlags,
}

fn length() -> RangedU64ValueParser<u64> {
    RangedU64ValueParser::new().range(LENGTH_MIN..)
}

/// A log with this number of operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryBenchCase {
    WithSubjects(u64),
    WithoutSubjects(u64),
}

pub(crate) async fn run(flags: &HistoryBenchArgs) -> Result<()> {
    let mut cases: Vec<HistoryBenchCase> = flags.bases().collect();
    cases.push(HistoryBenchCase::WithSubjects(flags.operations));
    rounds::run(flags, &cases, &flags.common).await.map(drop)
}

impl HistoryBenchArgs {
    /// The logs that the long log is compared with.
    fn bases(&self) -> impl Iterator<Item = HistoryBenchCase> {
        let shorter = self.shorter.iter().filter(|&&length| length != self.operations);
        let shorter = shorter.copied().map(HistoryBenchCase::WithSubjects);
        shorter.chain([HistoryBenchCase::WithoutSubjects(self.operations)])
    }
}

impl Benchmark for HistoryBenchArgs {
    type Case = HistoryBenchCase;

    fn name(&self, log: HistoryBenchCase) -> String {
        match log {
            HistoryBenchCase::WithSubjects(length) => format!("{length} operations"),
            HistoryBenchCase::WithoutSubjects(length) => format!("{length} without subjects"),
        }
    }

    fn comparisons(&self) -> Vec<(HistoryBenchCase, HistoryBenchCase)> {
        let long = HistoryBenchCase::WithSubjects(self.operations);
        self.bases().map(|base| (long, base)).collect()
    }

    async fn measure(&self, log: HistoryBenchCase, programs: &Path) -> Result<BenchSample> {
        let (length, has_subjects) = match log {
            HistoryBenchCase::WithSubjects(length) => (length, true),
            HistoryBenchCase::WithoutSubjects(length) => (length, false),
        };
        let flags = ExtraServerFlags::keeping_history(&self.common, programs, 1);
        let mut cluster =
            BenchCluster::start(BenchServers::new(&self.common, 1).await?, programs, flags).await?;
        let began = Instant::now();
        let subjects = |number| has_subjects.then(|| subject(number, length));
        cluster.fill(length, self.payload, subjects).await?;
        cluster.wait_until_executed(length).await?;
        let mut sample = vec![(
            "operations/s while filling",
            to_f64(length) / began.elapsed().as_secs_f64(),
        )];
        flush_disks().await;
        if has_subjects {
            sample.push((
                "ms to read a subject",
                read_milliseconds(&cluster, (0..PROBES).map(probe), PROBE_OPERATIONS).await?,
            ));
        }
        sample.push((
            "peak MiB of node and replicator",
            cluster.servers.usage("")?.peak_mebibytes(),
        ));
        if has_subjects {
            sample.push((
                "ms to restart",
                restart_milliseconds(&mut cluster, &probe(0), PROBE_OPERATIONS).await?,
            ));
        }
        Ok(sample)
    }
}

/// The median time to read a subject through the node's port.
pub(super) async fn read_milliseconds(
    cluster: &BenchCluster,
    subjects: impl Iterator<Item = String>,
    operations: u64,
) -> Result<f64> {
    let client = cluster.client()?;
    // Opens the connections.
    read(&client, "unused", 0).await?;
    let mut times = Vec::new();
    for subject in subjects {
        let began = Instant::now();
        read(&client, &subject, operations).await?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(SampleQuantiles::of(&times).p50)
}

/// The median time from the start of node and replicator after SIGKILL until both are ready and a subject was read.
pub(super) async fn restart_milliseconds(
    cluster: &mut BenchCluster,
    subject: &str,
    operations: u64,
) -> Result<f64> {
    cluster.flags.node.extend(RESTART_FLAGS.map(Into::into));
    let mut times = Vec::new();
    for _ in 0..RESTARTS {
        cluster.kill_member(1);
        let began = Instant::now();
        cluster.start_member(1)?;
        cluster.wait_until_ready().await?;
        read(&cluster.client()?, subject, operations).await?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    Ok(SampleQuantiles::of(&times).p50)
}

async fn read(client: &Client, subject: &str, expected: u64) -> Result<()> {
    let reading = client.log().read_selected(Selection::new().subject(subject));
    let history = reading.collect().await;
    let operations = history
        .with_context(|| format!("cannot read {subject}"))?
        .operations;
    let count = operations.len();
    ensure!(
        count as u64 == expected && operations.iter().all(|it| it.subject == subject),
        "reading {subject} returned {count} operations instead of its {expected}; run with --keep and see the logs"
    );
    Ok(())
}

fn probe(number: u64) -> String {
    format!("probes/{number}")
}

/// The subject of an operation. The probes are spread evenly over the log, and the others are in no order.
fn subject(number: u64, length: u64) -> String {
    let distance = length / LENGTH_MIN;
    if number.is_multiple_of(distance) && number / distance < LENGTH_MIN {
        return probe(number / distance % PROBES);
    }
    // An odd factor maps different numbers to different numbers.
    format!("orders/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn probes_are_spread_over_the_log_and_other_subjects_are_distinct() {
        let mut positions: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for number in 0..3_500 {
            positions.entry(subject(number, 3_500)).or_default().push(number);
        }
        assert_eq!(positions.len(), 2_500 + 100);
        assert_eq!(positions[&probe(1)], (3..3_000).step_by(300).collect::<Vec<_>>());
    }
}
