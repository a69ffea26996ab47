//! Counts the instructions of each hot path with valgrind, and fails if a count is too far above that of the last release. The counts do not
//! depend on the load of the host, so an increase is a regression.
//!
//! `cargo bench --profile dist -p raft-node --bench instructions` compares with `instructions.json`. `cargo test` in place of
//! `cargo bench --profile dist` does the same for the debug build, which has a file of its own. `-- --write` writes the file, but only in
//! the checkout of a release: otherwise small regressions would add up, each accepted by a new baseline.

mod paths;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use paths::{ALL, RUNS_MAX};
use serde_json::{Value, json};

/// The counts of the last release, and the start of the command that writes them.
const BASELINE: (&str, &str) = if cfg!(debug_assertions) {
    (
        concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions-debug.json"),
        "cargo test",
    )
} else {
    (
        concat!(env!("CARGO_MANIFEST_DIR"), "/benches/instructions.json"),
        "cargo bench --profile dist",
    )
};
const BASELINE_FILE: &str = BASELINE.0;
/// Tolerated increase. Other versions of the compiler or the allocator cause about as much.
const INCREASE_MAX_PERCENT: f64 = 3.0;
/// Number of counted runs of each path. As many runs warm it up. A debug build has too many instructions for more.
const RUNS: u32 = if cfg!(debug_assertions) { 4 } else { 64 };
/// Valgrind counts within the function with this name.
const COUNTED_FUNCTION: &str = "run_counted";

type InstructionCounts = BTreeMap<String, f64>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench")
        .collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match arguments.as_slice() {
        [] => compare_with_baseline(),
        ["--write"] => write_baseline(),
        // The binary starts itself with this argument under valgrind.
        ["--take", name] => run_path(name),
        _ => Err(anyhow!(
            "usage: cargo bench -p raft-node --bench instructions [-- --write]"
        )),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("instructions: {why:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_path(name: &str) -> Result<()> {
    let found = ALL.iter().find(|(other, _)| *other == name);
    let (_, make) = found.with_context(|| format!("there is no path '{name}'"))?;
    let mut path = make();
    let times = usize::try_from(RUNS).map_or(RUNS_MAX, |times| times.min(RUNS_MAX));
    path.prepare(times);
    // The first run grows buffers and initializes statics.
    path.run();
    path.prepare(times);
    run_counted(path.as_mut());
    Ok(())
}

#[inline(never)]
fn run_counted(path: &mut dyn paths::HotPathBench) {
    path.run();
}

fn count_all() -> Result<InstructionCounts> {
    let counts = ALL.iter().map(|(name, _)| Ok(((*name).to_owned(), count(name)?)));
    counts.collect()
}

/// Instructions of one run.
fn count(name: &str) -> Result<f64> {
    let program = std::env::current_exe().context("cannot find the path of this binary")?;
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(format!("--toggle-collect=*{COUNTED_FUNCTION}*"))
        .arg(program)
        .args(["--take", name])
        .output()
        .map_err(|error| anyhow!("cannot run valgrind: {error}; install it"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let collected = parse_count(&stderr).filter(|_| output.status.success());
    let collected = collected.with_context(|| format!("valgrind reports no count for '{name}': {stderr}"))?;
    Ok(collected / f64::from(RUNS))
}

/// Parses the count from a line like `==123== Collected : 4567`.
fn parse_count(stderr: &str) -> Option<f64> {
    let (_, number) = stderr.lines().find_map(|line| line.split_once("Collected : "))?;
    number.trim().parse().ok().filter(|count| *count > 0.0)
}

/// The first line that a binary prints for `--version`.
fn version(program: &OsString) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    Ok(stdout.lines().next().unwrap_or_default().trim().to_owned())
}

fn compiler() -> Result<String> {
    version(&std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
}

fn write_baseline() -> Result<()> {
    let release = env!("CARGO_PKG_VERSION");
    ensure!(
        env!("CARGO_PKG_VERSION_PRE").is_empty(),
        "{release} is no release, and only a release is a baseline; run this in a checkout of the last release"
    );
    let counts = count_all()?;
    let whole = counts
        .iter()
        .map(|(name, count)| (name.clone(), json!(count.round())));
    let file = json!({
        "release": release,
        "made_by": format!("{} -p raft-node --bench instructions -- --write", BASELINE.1),
        "compiler": compiler()?,
        "valgrind": version(&"valgrind".into())?,
        "architecture": std::env::consts::ARCH,
        "instructions": whole.collect::<serde_json::Map<_, _>>(),
    });
    std::fs::write(BASELINE_FILE, format!("{file:#}\n"))
        .with_context(|| format!("cannot write {BASELINE_FILE}"))?;
    for (name, count) in counts {
        println!("{name:<44} {count:>10.0}");
    }
    Ok(())
}

fn compare_with_baseline() -> Result<()> {
    let text =
        std::fs::read_to_string(BASELINE_FILE).with_context(|| format!("cannot read {BASELINE_FILE}"))?;
    let file: Value = serde_json::from_str(&text).context(BASELINE_FILE)?;
    let field = |name: &str| file.get(name).and_then(Value::as_str).unwrap_or("unknown");
    let release = field("release");
    let mut counts = count_all()?;
    let baseline = file.get("instructions").and_then(Value::as_object);
    println!("{:<44} {release:>10} {:>10}", "instructions", "now");
    let mut regressions = Vec::new();
    for (name, before) in baseline.with_context(|| format!("{BASELINE_FILE} has no instructions"))? {
        let (Some(before), Some(now)) = (before.as_f64(), counts.remove(name)) else {
            bail!("'{name}' of {BASELINE_FILE} cannot be compared; restore that path");
        };
        let percent = (now / before - 1.0) * 100.0;
        println!("{name:<44} {before:>10.0} {now:>10.0} {percent:>+6.1}%");
        if percent > INCREASE_MAX_PERCENT {
            regressions.push(format!("{name} ({percent:+.1}%)"));
        }
    }
    for (name, now) in counts {
        println!("{name:<44} {:>10} {now:>10.0} not compared", "none");
    }
    ensure!(
        regressions.is_empty(),
        "counts are more than {INCREASE_MAX_PERCENT}% above those of {release}: {}; make these paths cheaper, or if the compiler is the \
         cause ({} then, {} now), copy the counts that --write makes with it in a checkout of {release}",
        regressions.join(", "),
        field("compiler"),
        compiler()?
    );
    Ok(())
}
