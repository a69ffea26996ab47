//! Compares the Go SDK with the Go clients of etcd and JetStream. The load generator is the Go module `tests/benchmark/go`.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::Args;
use serde::Deserialize;

use super::{
    Resources,
    figures::{Figures, Limit, P99, RATE},
    results,
};
use crate::{
    arguments::{FullLoad, ResultsArgs},
    failure::Failure,
    generator::Threads,
    run::sync_disks,
    system::{self, Cluster, Kind, System, flag, raftlog::Raftlog},
};

pub(super) const MODULE: &str = "tests/benchmark/go";
const COMMITS: &str = "waiting for the commit, with a Go state machine";
const RESULTS: &str = "waiting for its result";

/// Flags of `go`.
#[derive(Clone, Debug, Args)]
pub(crate) struct GoArgs {
    /// Number of measurements of each system
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// The etcd binary
    #[arg(long, value_name = "BINARY", default_value = "etcd")]
    etcd: PathBuf,
    /// The NATS binary, 2.12 or newer
    #[arg(long, value_name = "BINARY", default_value = "nats-server")]
    nats_server: PathBuf,
    #[command(flatten)]
    load: FullLoad,
}

/// The output of the load generator.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub(super) struct Sample {
    operations_per_second: f64,
    p50_milliseconds: f64,
    p99_milliseconds: f64,
}

impl Sample {
    pub(super) fn add_to(self, figures: &mut Figures, what: &str) {
        figures.add(what, RATE, self.operations_per_second);
        figures.add(what, "p50 in ms", self.p50_milliseconds);
        figures.add(what, P99, self.p99_milliseconds);
    }
}

pub(crate) async fn run(arguments: &GoArgs) -> Result<(), Failure> {
    let load = &arguments.load;
    let directories = &load.settings.directories;
    let own = Raftlog::find(
        Kind::Raftlog,
        load.own.programs.as_deref(),
        load.settings.executor_output,
    );
    let [etcd, nats] = system::peers(&arguments.etcd, &arguments.nats_server).map_err(Failure::new)?;
    let own = own.map_err(Failure::new)?;
    let systems: [&dyn System; 3] = [&own, &*etcd, &*nats];
    let binaries = build(MODULE)?;
    let (generator, machine) = (binaries.path().join("load"), binaries.path().join("machine"));
    let with_machine = ResultsArgs {
        rounds: arguments.rounds,
        load: load.clone(),
        command: vec![machine.into()],
    };
    let mut figures = Figures::default();
    for round in 1..=arguments.rounds {
        eprintln!("round {round} of {}", arguments.rounds);
        for system in systems {
            let resources = Resources::new(directories, load.members)?;
            let mut cluster = system.start(resources.place()).await?;
            let sample = measure(&generator, system.describe().system.name(), &mut *cluster, load).await?;
            sample.add_to(&mut figures, &name(system));
            drop(cluster);
            resources.release(directories);
        }
        let resources = Resources::new(directories, load.members)?;
        let mut running = results::start(&with_machine, &resources).await?;
        for (client, what) in [("raftlog", COMMITS), ("raftlog-results", RESULTS)] {
            running.wait_until_executed(running.committed().await?).await?;
            let sample = measure(&generator, client, &mut running, load).await?;
            sample.add_to(&mut figures, what);
        }
        drop(running);
        resources.release(directories);
    }
    let [own, etcd, nats] = systems.map(name);
    figures.compare((&own, &etcd), RATE, Limit::AtLeast(10.0));
    figures.compare((&own, &nats), RATE, Limit::AtLeast(3.0));
    figures.compare((RESULTS, COMMITS), RATE, Limit::AtLeast(0.5));
    figures.publish("go", load)
}

fn name(system: &dyn System) -> String {
    let described = system.describe();
    format!("{} {}", described.system.name(), described.version)
}

/// Returns a directory with the binaries of a Go module.
pub(super) fn build(module: &str) -> Result<tempfile::TempDir, Failure> {
    if test_support::requirements::find_on_path("go").is_none() {
        return Err(Failure::new("go is not on PATH: install Go"));
    }
    eprintln!("building {module}");
    let directory = tempfile::tempdir().map_err(Failure::new)?;
    processes::go::build(module, "./...", directory.path()).map_err(Failure::new)?;
    Ok(directory)
}

/// The faster of one thread and all threads, unless `--threads` is given.
pub(super) async fn measure(
    generator: &Path,
    client: &str,
    cluster: &mut dyn Cluster,
    load: &FullLoad,
) -> Result<Sample, Failure> {
    let settings = &load.settings;
    let address = cluster.address().expect("the compared systems have an address");
    let mut best = Sample::default();
    for threads in [Threads::One, Threads::All] {
        if settings.threads.is_some_and(|only| only != threads) {
            continue;
        }
        sync_disks().await;
        let mut command = tokio::process::Command::new(generator);
        command.kill_on_drop(true).args(flags(client, &address, load));
        if threads == Threads::One {
            command.env("GOMAXPROCS", "1");
        }
        let output = command.output().await.map_err(Failure::new)?;
        cluster.servers().check()?;
        let sample: Sample = serde_json::from_slice(&output.stdout).map_err(|_| {
            Failure::new(format!(
                "the load on {client} failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            ))
        })?;
        eprintln!(
            "{client}, {}: {:.0}/s",
            threads.name(),
            sample.operations_per_second
        );
        if sample.operations_per_second > best.operations_per_second {
            best = sample;
        }
    }
    Ok(best)
}

/// The flags of the load generator.
pub(super) fn flags(client: &str, address: &str, load: &FullLoad) -> [OsString; 6] {
    let settings = &load.settings;
    [
        flag("system", client),
        flag("address", address),
        flag("callers", load.clients),
        flag("payload", load.payload),
        flag("warm-up", format_args!("{}us", settings.warm_up.as_micros())),
        flag("duration", format_args!("{}us", settings.duration.as_micros())),
    ]
}
