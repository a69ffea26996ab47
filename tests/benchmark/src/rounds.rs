//! Repeats the cases of a subcommand, and prints their figures.
//!
//! A round measures each case once, on a new cluster. With a baseline, both builds follow each other directly. Every second round runs
//! in reverse order, so that a host that gets slower or faster favours no case and no build.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use processes::binaries::workspace;
use test_support::cargo;

use crate::{
    flags::CommonBenchFlags,
    host::HostInfo,
    results::{BenchResults, BenchSample, BuildUnderTest},
};

/// The measurements of a subcommand.
pub(crate) trait Benchmark {
    type Case: Copy;

    /// The binaries that it needs besides the servers.
    const TOOLS: &[&str] = &[];

    /// The name of a case in the tables.
    fn name(&self, case: Self::Case) -> String;

    /// Whether a case has no baseline, as one that measures another system.
    fn is_peer(&self, _: Self::Case) -> bool {
        false
    }

    /// Pairs of cases whose ratios are reported if both were measured.
    fn comparisons(&self) -> Vec<(Self::Case, Self::Case)> {
        Vec::new()
    }

    /// Measures a case once, with the binaries in the directory `programs`.
    async fn measure(&self, case: Self::Case, programs: &Path) -> Result<BenchSample>;

    /// Like [`Benchmark::measure`], with the binaries of the baseline.
    async fn measure_baseline(&self, case: Self::Case, programs: &Path) -> Result<BenchSample> {
        self.measure(case, programs).await
    }
}

/// Runs all rounds, prints the tables, and returns their figures.
pub(crate) async fn run<B: Benchmark>(
    benchmark: &B,
    cases: &[B::Case],
    flags: &CommonBenchFlags,
) -> Result<BenchResults> {
    let programs = flags
        .programs
        .clone()
        .map_or_else(|| build_servers(B::TOOLS), Ok)?;
    let mut builds = vec![(BuildUnderTest::This, programs.as_path())];
    builds.extend(
        flags
            .baseline
            .as_deref()
            .map(|path| (BuildUnderTest::Baseline, path)),
    );
    let mut cases = cases.to_vec();
    let mut figures = BenchResults::default();
    for round in 1..=flags.rounds {
        for &case in &cases {
            let name = benchmark.name(case);
            for &(build, programs) in &builds {
                if build == BuildUnderTest::Baseline && benchmark.is_peer(case) {
                    continue;
                }
                let what = format!("round {round} of {}, {name}{}", flags.rounds, build.suffix());
                let sample = match build {
                    BuildUnderTest::This => Box::pin(benchmark.measure(case, programs)).await,
                    BuildUnderTest::Baseline => Box::pin(benchmark.measure_baseline(case, programs)).await,
                };
                let sample = sample.with_context(|| what.clone())?;
                eprintln!("{what}: {sample:.2?}");
                figures.add(&name, build, sample);
            }
        }
        cases.reverse();
        builds.reverse();
    }
    let comparisons = benchmark.comparisons().into_iter();
    let comparisons: Vec<_> = comparisons
        .map(|(case, base)| (benchmark.name(case), benchmark.name(base)))
        .collect();
    let command: Vec<String> = std::env::args().skip(1).collect();
    let mut text = format!(
        "{}\nMedian (min..max) of {} rounds. Ratios are taken within each round.\n{}\nbenchmark {}\n",
        figures.tables(&comparisons),
        flags.rounds,
        HostInfo::describe(&flags.directory).summary(),
        command.join(" ")
    );
    if cfg!(debug_assertions) {
        text.push_str("Load generators in Rust are a debug build: run with --release or --profile dist.\n");
    }
    // A closed stdout is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(figures)
}

/// Builds raft-node, raft-replicator and the tools with the profile `dist`, and returns their directory.
fn build_servers(tools: &[&str]) -> Result<PathBuf> {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    let target = workspace().join(target);
    let status = cargo::command()
        // Without packages, which would have different features, and be compiled again.
        .args([
            "build",
            "--profile=dist",
            "--bin=raft-node",
            "--bin=raft-replicator",
        ])
        .args(tools.iter().map(|tool| format!("--bin={tool}")))
        .arg("--target-dir")
        .arg(&target)
        .current_dir(workspace())
        .status()
        .context("cannot run cargo; give a directory with raft-node with --programs")?;
    ensure!(status.success(), "cargo cannot build raft-node ({status})");
    Ok(target.join("dist"))
}
