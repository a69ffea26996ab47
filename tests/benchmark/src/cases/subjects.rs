//! Measures how a page of the list of subjects depends on the number of subjects, and of their operations. Each log gets a new cluster of
//! one member. The page cache stays warm.

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, builder::RangedU64ValueParser};
use raftlog_client::{OperationLog, SubjectQuery};

use crate::{
    cluster::{BenchCluster, ExtraServerFlags},
    flags::CommonBenchFlags,
    results::BenchSample,
    rounds::{self, Benchmark},
    server::{BenchServers, flush_disks},
    statistics::SampleQuantiles,
};

/// Number of subjects in the log that the others are compared with.
const FEW: u64 = 10_000;
/// Number of pages that are read.
const PAGES: u64 = 200;
const PAGE_SUBJECTS: u32 = 100;
const PAYLOAD_BYTES: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct SubjectListBenchArgs {
    /// Number of subjects in the large log
    #[arg(long, value_name = "N", default_value_t = 10_000_000, value_parser = RangedU64ValueParser::<u64>::new().range(FEW + 1..))]
    subjects: u64,
    /// Number of operations of the busy subject
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    busy: u64,
    #[command(flatten)]
    common: CommonBenchFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubjectListBenchCase {
    /// This many subjects with one operation each. The pages begin anywhere.
    Subjects(u64),
    /// [`FEW`] subjects, of which the first has this many further operations. Every page begins with that subject.
    Busy(u64),
}

pub(crate) async fn run(flags: &SubjectListBenchArgs) -> Result<()> {
    let cases = [
        SubjectListBenchCase::Subjects(FEW),
        SubjectListBenchCase::Subjects(flags.subjects),
        SubjectListBenchCase::Busy(flags.busy),
    ];
    rounds::run(flags, &cases, &flags.common).await.map(drop)
}

impl Benchmark for SubjectListBenchArgs {
    type Case = SubjectListBenchCase;

    fn name(&self, log: SubjectListBenchCase) -> String {
        match log {
            SubjectListBenchCase::Subjects(count) => format!("{count} subjects"),
            SubjectListBenchCase::Busy(count) => format!("a subject with {count} operations"),
        }
    }

    fn comparisons(&self) -> Vec<(SubjectListBenchCase, SubjectListBenchCase)> {
        [
            SubjectListBenchCase::Subjects(self.subjects),
            SubjectListBenchCase::Busy(self.busy),
        ]
        .map(|log| (log, SubjectListBenchCase::Subjects(FEW)))
        .into()
    }

    async fn measure(&self, log: SubjectListBenchCase, programs: &Path) -> Result<BenchSample> {
        let (subjects, length) = match log {
            SubjectListBenchCase::Subjects(count) => (count, count),
            SubjectListBenchCase::Busy(count) => (FEW, FEW + count),
        };
        let flags = ExtraServerFlags::keeping_history(&self.common, programs, 1);
        let mut cluster =
            BenchCluster::start(BenchServers::new(&self.common, 1).await?, programs, flags).await?;
        let subjects = |number| Some(subject(if number < subjects { number } else { 0 }));
        cluster.fill(length, PAYLOAD_BYTES, subjects).await?;
        cluster.wait_until_executed(length).await?;
        flush_disks().await;
        let reader = cluster.client()?.log();
        let mut sample = Vec::new();
        for (name, with_operations) in [("ms for a page", false), ("ms for a page with operations", true)] {
            let query = SubjectQuery::new()
                .limit(PAGE_SUBJECTS)
                .with_operations(with_operations);
            let mut times = Vec::new();
            for number in 0..PAGES {
                let after = match log {
                    // Not so near the end that the page is short.
                    SubjectListBenchCase::Subjects(_) => {
                        format!("orders/{:016x}", u64::MAX / (PAGES + 10) * number)
                    }
                    SubjectListBenchCase::Busy(_) => String::new(),
                };
                times.push(milliseconds(&reader, query.clone().after(after)).await?);
            }
            sample.push((name, SampleQuantiles::of(&times).p50));
        }
        Ok(sample)
    }
}

/// The time for a page through the node's port.
async fn milliseconds(reader: &OperationLog, query: SubjectQuery) -> Result<f64> {
    let began = Instant::now();
    let page = reader.subjects(query).await.context("cannot list the subjects")?;
    let count = page.subjects.len();
    ensure!(
        count == PAGE_SUBJECTS as usize,
        "a page has {count} subjects instead of {PAGE_SUBJECTS}; run with --keep and see the logs"
    );
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

/// Different subjects in no order, except that number 0 is the first.
fn subject(number: u64) -> String {
    format!("orders/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}
