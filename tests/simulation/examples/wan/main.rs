//! Measures the commit latency of clusters whose members are in different regions of the world. They run under virtual time, with
//! measured round-trip times between the regions, and each region leads in turn. The report compares the latency with the lowest
//! possible latency. The same seed gives the same numbers on any host. Exit codes: 0 success, 1 failed, 2 invalid usage.
//!
//! `cargo run --release -p simulation --example wan`

mod regions;
mod report;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use raftlog_model::ids::NodeNumber;

use report::{CommitLatencyStats, LeaderLatencyRow, WanLatencyReport};
use simulation::{CommitLatencyWorkload, SimCluster, SimOptions};

/// Sizes of the clusters.
const MEMBERS: [NodeNumber; 3] = [3, 5, 7];

/// Measures the commit latency between regions, in virtual time.
#[derive(Debug, Parser)]
#[command(name = "wan")]
struct WanLatencyArgs {
    /// Seed for all random choices, such as the first leader and the times of operations
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Latency of a write with fsync
    #[arg(long, value_name = "DURATION", default_value = "1ms", value_parser = humantime::parse_duration)]
    sync: Duration,
    /// Number of operations per measurement
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    operations: u32,
    /// Size of an operation in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    bytes: u32,
    /// Mean time between concurrent operations
    #[arg(long, value_name = "DURATION", default_value = "10ms", value_parser = humantime::parse_duration)]
    every: Duration,
    /// Directory for the results
    #[arg(long, value_name = "DIRECTORY", default_value = "target/wan")]
    output: PathBuf,
}

fn main() -> ExitCode {
    match run(&WanLatencyArgs::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("wan: {why}");
            ExitCode::FAILURE
        }
    }
}

fn run(flags: &WanLatencyArgs) -> Result<(), String> {
    let mut rows = Vec::new();
    for members in MEMBERS {
        for leader in 1..=members {
            rows.push(measure(flags, members, leader)?);
        }
    }
    let report = WanLatencyReport {
        command: command(flags),
        seed: flags.seed,
        sync_milliseconds: flags.sync.as_secs_f64() * 1e3,
        rows,
    };
    let table = report.table();
    print!("{table}");
    write(&flags.output, "results.md", &table)?;
    write(&flags.output, "results.json", &report.json())
}

fn command(flags: &WanLatencyArgs) -> String {
    let WanLatencyArgs {
        seed,
        sync,
        operations,
        bytes,
        every,
        output: _,
    } = flags;
    let sync = humantime::format_duration(*sync);
    let every = humantime::format_duration(*every);
    format!(
        "cargo run --release -p simulation --example wan -- --seed {seed} --sync {sync} --operations {operations} --bytes {bytes} --every {every}"
    )
}

fn measure(
    flags: &WanLatencyArgs,
    members: NodeNumber,
    leader: NodeNumber,
) -> Result<LeaderLatencyRow, String> {
    let distances = regions::latency_matrix(members, flags.sync);
    let measured = |every| {
        let cluster = SimCluster::new(SimOptions::with_latencies(flags.seed, members, distances.clone()));
        let commits = CommitLatencyWorkload {
            leader,
            operations: usize::try_from(flags.operations).unwrap_or(usize::MAX),
            bytes: usize::try_from(flags.bytes).unwrap_or(usize::MAX),
            every,
        };
        let latencies = cluster.measure(commits);
        let latencies = latencies
            .map_err(|why| format!("{members} members with leader {}: {why}", regions::name(leader)))?;
        Ok::<_, String>(CommitLatencyStats::of(latencies))
    };
    Ok(LeaderLatencyRow {
        members,
        leader: regions::name(leader),
        majority_round_trip: distances.majority(leader),
        best: distances.best(leader),
        alone: measured(None)?,
        many: measured(Some(flags.every))?,
    })
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), String> {
    let path = directory.join(name);
    fs::create_dir_all(directory)
        .and_then(|()| fs::write(&path, text))
        .map_err(|error| {
            format!(
                "cannot write {}: {error}; choose a directory with --output",
                path.display()
            )
        })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn definition_of_the_flags_is_valid() {
        WanLatencyArgs::command().debug_assert();
    }

    fn flags(seed: &str) -> WanLatencyArgs {
        WanLatencyArgs::parse_from(["wan", "--seed", seed, "--operations", "50"])
    }

    /// A commit waits neither for a timer nor for members outside the nearest majority.
    #[test]
    fn commits_have_the_lowest_possible_latency() {
        for (members, leader) in [(3, 1), (5, 3), (7, 7)] {
            let row = measure(&flags("3"), members, leader).unwrap();
            assert!(row.alone.p50 >= row.best, "{row:?}");
            assert!(row.alone.p50 <= row.best + Duration::from_micros(10), "{row:?}");
        }
    }

    #[test]
    fn equal_seeds_give_equal_results() {
        let rows = ["4", "4"].map(|seed| measure(&flags(seed), 3, 2).unwrap());
        assert_eq!(rows[0], rows[1]);
    }
}
