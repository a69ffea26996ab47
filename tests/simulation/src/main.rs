//! Runs the simulation for a range of seeds. Exit codes: 0 no violation, 1 violation, 2 invalid usage.

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use raftlog_planted::Bug;
use simulation::coverage::CoveragePoint;
use simulation::{
    InvariantViolation, SimFurtherCluster, SimOptions, SimOverrides, SimRunsSummary, run_seed, run_seeds,
};

/// Simulates clusters with injected faults, and checks their invariants.
#[derive(Debug, Parser)]
#[command(name = "simulation")]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct SimulatorArgs {
    /// Range of seeds to run, without END.
    #[arg(long, value_name = "FIRST..END", value_parser = range, default_value = "0..100")]
    seeds: Range<u64>,
    /// Start no more runs after this many seconds.
    #[arg(long = "for", value_name = "SECONDS")]
    seconds: Option<u64>,
    /// Run a single seed and print its events.
    #[arg(long, conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Also print the messages between nodes.
    #[arg(long, requires = "seed")]
    messages: bool,
    /// Run only a cluster in which an administrator follows a scenario, and for every seed.
    #[arg(long, group = "only")]
    scenarios: bool,
    /// Run only a cluster with erasures, and for every seed.
    #[arg(long, group = "only")]
    erasures: bool,
    /// Run only a cluster with expiry, and for every seed.
    #[arg(long, group = "only")]
    expiry: bool,
    /// Run only a cluster with schedules, and for every seed.
    #[arg(long, group = "only")]
    schedules: bool,
    /// Run only a cluster with tags, and for every seed.
    #[arg(long, group = "only")]
    tags: bool,
    /// Disable these faults.
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',')]
    without: Vec<String>,
    /// Find the smallest set of faults with which the seed still fails.
    #[arg(long, requires = "seed")]
    minimize: bool,
    /// Run with a planted bug that the simulation has to find; `list` prints all bugs. Needs the feature `planted-bugs`.
    #[arg(long, value_name = "BUG")]
    plant: Option<String>,
    /// Number of concurrent runs.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = SimReportFormat::Table)]
    output: SimReportFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SimReportFormat {
    Table,
    Json,
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text
        .split_once("..")
        .ok_or("must be FIRST..END, such as 0..1000")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("'{text}': {error}"));
    let first = number(first)?;
    let end = number(end)?;
    if first < end {
        Ok(first..end)
    } else {
        Err(format!("the range {first}..{end} is empty"))
    }
}

fn main() -> ExitCode {
    let flags = SimulatorArgs::parse();
    if flags.plant.as_deref() == Some("list") {
        for bug in Bug::ALL {
            println!("{:<32} {}", bug.name(), bug.description());
        }
        return ExitCode::SUCCESS;
    }
    if !cfg!(debug_assertions) {
        eprintln!(
            "This build has no overflow checks and debug assertions, and finds fewer bugs: use --profile simulation."
        );
    }
    match (overrides(&flags), flags.seed) {
        (Ok(variation), Some(seed)) if flags.minimize => minimize(&variation, seed),
        (Ok(variation), Some(seed)) => run_single(&variation, seed, flags.messages),
        (Ok(variation), None) => run_range(&flags, &variation),
        (Err(why), _) => {
            eprintln!("{why}");
            ExitCode::from(2)
        }
    }
}

fn overrides(flags: &SimulatorArgs) -> Result<SimOverrides, String> {
    let mut variation = SimOverrides::default();
    for (is_chosen, cluster) in [
        (flags.scenarios, SimFurtherCluster::Scenarios),
        (flags.erasures, SimFurtherCluster::Erasures),
        (flags.expiry, SimFurtherCluster::Expiry),
        (flags.schedules, SimFurtherCluster::Schedules),
        (flags.tags, SimFurtherCluster::Tags),
    ] {
        if is_chosen {
            variation.run_only(cluster);
        }
    }
    for part in &flags.without {
        variation.disable_fault(part)?;
    }
    if let Some(name) = &flags.plant {
        let bug = Bug::ALL.iter().find(|bug| bug.name() == name);
        variation.plant(*bug.ok_or_else(|| format!("unknown bug '{name}'; see --plant list"))?)?;
    }
    Ok(variation)
}

fn minimize(variation: &SimOverrides, seed: u64) -> ExitCode {
    let minimal = variation.minimized(seed);
    println!("{}", minimal.options(seed));
    println!("{}", minimal.replay_command(seed));
    report_result(
        seed,
        run_seed(&minimal.options(seed), false).map(|outcome| outcome.violation),
    )
}

fn run_single(variation: &SimOverrides, seed: u64, prints_messages: bool) -> ExitCode {
    let options = SimOptions {
        prints_messages,
        ..variation.options(seed)
    };
    println!("{options}");
    let result = run_seed(&options, true).map(|outcome| {
        print!("{}", outcome.coverage.table());
        println!(
            "seed {seed}: {} events and {} operations in {:.0?}, trace {:016x}",
            outcome.events, outcome.operations, outcome.simulated, outcome.trace
        );
        outcome.violation
    });
    report_result(seed, result)
}

fn report_result(seed: u64, result: Result<Option<InvariantViolation>, InvariantViolation>) -> ExitCode {
    match result.unwrap_or_else(Some) {
        Some(violation) => {
            eprintln!("seed {seed} violates {violation}");
            ExitCode::FAILURE
        }
        None => ExitCode::SUCCESS,
    }
}

fn run_range(flags: &SimulatorArgs, variation: &SimOverrides) -> ExitCode {
    const REPORT_INTERVAL: Duration = Duration::from_secs(10);
    let started = Instant::now();
    let last_report = Mutex::new(Instant::now());
    let total = flags.seeds.end - flags.seeds.start;
    let summary = run_seeds(flags.seeds.clone(), variation, flags.threads, |summary| {
        let mut last_report = last_report
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if last_report.elapsed() >= REPORT_INTERVAL {
            *last_report = Instant::now();
            eprintln!(
                "{} of {total} seeds, {}",
                summary.runs,
                describe_speed(summary, started.elapsed())
            );
        }
        flags
            .seconds
            .is_none_or(|seconds| started.elapsed().as_secs() < seconds)
    });
    match flags.output {
        SimReportFormat::Table => {
            print!("{}", summary.coverage.table());
            println!(
                "{} seeds, {}; {} events, {} operations",
                summary.runs,
                describe_speed(&summary, started.elapsed()),
                summary.events,
                summary.operations
            );
        }
        SimReportFormat::Json => println!("{}", json(&summary, variation, started.elapsed())),
    }
    for failure in &summary.failures {
        for line in &failure.trace_lines {
            eprintln!("{line}");
        }
        eprintln!("{}", variation.options(failure.seed));
        eprintln!("seed {} violates {}", failure.seed, failure.violation);
        eprintln!("reproduce it with: {}", variation.replay_command(failure.seed));
        eprintln!("add --minimize to find the faults that it needs");
    }
    if summary.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn hours(span: Duration) -> f64 {
    span.as_secs_f64() / 3_600.0
}

fn hours_per_minute(summary: &SimRunsSummary, elapsed: Duration) -> f64 {
    hours(summary.simulated) / (elapsed.as_secs_f64() / 60.0)
}

fn describe_speed(summary: &SimRunsSummary, elapsed: Duration) -> String {
    format!(
        "{:.1} simulated hours in {elapsed:.0?}: {:.1} hours per minute",
        hours(summary.simulated),
        hours_per_minute(summary, elapsed)
    )
}

fn json(summary: &SimRunsSummary, variation: &SimOverrides, elapsed: Duration) -> serde_json::Value {
    let coverage = |&seen: &CoveragePoint| (seen.name().to_owned(), summary.coverage.of(seen).into());
    let failures = summary.failures.iter().map(|failure| {
        serde_json::json!({
            "seed": failure.seed,
            "invariant": failure.violation.invariant,
            "what": failure.violation.what,
            "replay": variation.replay_command(failure.seed),
        })
    });
    serde_json::json!({
        "seeds": summary.runs,
        "simulated_hours": hours(summary.simulated),
        "simulated_hours_per_minute": hours_per_minute(summary, elapsed),
        "happenings": summary.events,
        "operations": summary.operations,
        "coverage": CoveragePoint::ALL.iter().map(coverage).collect::<serde_json::Map<_, _>>(),
        "failures": failures.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_ranges_are_parsed() {
        assert_eq!(range("3..1000"), Ok(3..1000));
        for bad in ["7", "5..5", "9..1", "a..b", "..", "1..-1"] {
            assert!(range(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn definition_of_the_flags_is_valid() {
        use clap::CommandFactory as _;
        SimulatorArgs::command().debug_assert();
    }
}
