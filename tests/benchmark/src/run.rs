//! Runs all rounds. Each round measures every system, so that noise on the host affects all of them.

use std::path::{Path, PathBuf};

use processes::ports::Ports;
use raftlog_load::floor;
use tempfile::TempDir;

use crate::{
    arguments::{Arguments, Directories},
    failure::Failure,
    machine::Machine,
    measure::{Sample, measure_best},
    plan::{Follower, Plan, Setup, counted},
    report::{Key, Report, Samples},
    system::{ClusterSetup, Kind, System},
};

/// The plan, and the results so far.
pub(crate) struct Run<'a> {
    arguments: &'a Arguments,
    plan: Plan,
    systems: Vec<Box<dyn System>>,
    skipped: Vec<String>,
    samples: Samples,
    failures: Vec<String>,
}

impl<'a> Run<'a> {
    /// Finds all binaries. Other systems are skipped if their binaries are missing.
    pub(crate) fn new(arguments: &'a Arguments, mut plan: Plan) -> Result<Self, Failure> {
        let mut kinds: Vec<Kind> = Vec::new();
        for setup in &plan.setups {
            if !kinds.contains(&setup.system) {
                kinds.push(setup.system);
            }
        }
        let (mut systems, mut skipped) = (Vec::new(), Vec::new());
        for kind in kinds {
            match crate::system::find(kind, arguments) {
                Ok(system) => systems.push(system),
                Err(why) if kind.is_own() => {
                    return Err(Failure::new(why));
                }
                Err(why) => {
                    eprintln!("SKIPPED {}: {why}", kind.name());
                    skipped.push(format!("{}: {why}", kind.name()));
                    plan.setups.retain(|setup| setup.system != kind);
                }
            }
        }
        Ok(Self {
            arguments,
            plan,
            systems,
            skipped,
            samples: Samples::default(),
            failures: Vec::new(),
        })
    }

    /// Runs all rounds, and writes the results after each of them. Continues with the other systems if one fails.
    pub(crate) async fn run(mut self) -> Result<Report, Failure> {
        let settings = &self.arguments.settings;
        let directory = data_directory(&settings.directories)?;
        let rounds = self.arguments.selection.rounds;
        for round in 1..=rounds {
            self.measure_floors(directory.path()).await?;
            for setup in self.plan.setups.clone() {
                let snapshots = setup
                    .snapshot_every
                    .map_or_else(String::new, |every| format!("-{every}"));
                let name = format!(
                    "round-{round}-{}-{}{snapshots}",
                    setup.system.name(),
                    setup.members
                );
                let progress = format!("round {round} of {rounds}");
                if let Err(failure) = self
                    .measure_setup(&setup, &directory.path().join(name), &progress)
                    .await
                {
                    let failure = format!("{} in {progress}: {failure}", setup.system.name());
                    eprintln!("FAILED {failure}");
                    self.failures.push(failure);
                }
            }
            self.report(directory.path())
                .write(&settings.directories.output)?;
        }
        let report = self.report(directory.path());
        if settings.directories.keep {
            eprintln!("data and logs are in {}", directory.keep().display());
        }
        Ok(report)
    }

    async fn measure_floors(&mut self, directory: &Path) -> Result<(), Failure> {
        for (members, payload) in self.plan.floors() {
            let measured = floor::measure(payload, members.into(), directory).await;
            let measured = measured.map_err(|error| Failure::new(format!("{error}; see --directory")))?;
            self.samples.floors.push((members, payload, measured));
        }
        Ok(())
    }

    /// Starts a cluster, runs its measurements, and stops it.
    async fn measure_setup(
        &mut self,
        setup: &Setup,
        directory: &Path,
        progress: &str,
    ) -> Result<(), Failure> {
        let settings = &self.arguments.settings;
        let kind = setup.system;
        let system = self
            .systems
            .iter()
            .find(|system| system.describe().system == kind);
        let system = system.expect("the plan contains only available systems");
        let in_directory = |error| {
            Failure::new(format!(
                "cannot use {}: {error}; see --directory",
                directory.display()
            ))
        };
        std::fs::create_dir(directory).map_err(in_directory)?;
        sync_disks().await;
        let ports = Ports::claim();
        let place = ClusterSetup {
            directory,
            ports: &ports,
            members: setup.members,
            target: settings.connect,
            snapshot_every: setup.snapshot_every,
        };
        let mut cluster = system.start(place).await?;
        for &point in &setup.points {
            let key = Key {
                system: kind,
                members: setup.members,
                snapshot_every: setup.snapshot_every,
                point,
            };
            let attempts = self.arguments.selection.attempts;
            let progress = |sample: &Sample| eprintln!("{progress}: {}", summary(&key, sample));
            let sample = measure_best(cluster.as_mut(), point, settings, attempts, progress).await?;
            self.samples.taken.push((key, sample));
        }
        drop(cluster);
        if settings.directories.keep {
            return Ok(());
        }
        std::fs::remove_dir_all(directory).map_err(in_directory)
    }

    fn report(&self, directory: &Path) -> Report {
        Report {
            name: self.plan.name,
            command: command(),
            machine: Machine::describe(directory),
            optimized: is_optimized(),
            axis: self.plan.axis,
            systems: self
                .systems
                .iter()
                .map(|system| system.describe().clone())
                .collect(),
            skipped: self.skipped.clone(),
            floors: self.samples.floor_rows(),
            rows: self.samples.rows(),
            failures: self.failures.clone(),
        }
    }
}

/// Whether this is an optimized build.
pub(crate) fn is_optimized() -> bool {
    raftlog_version::DEBUG_NOTICE.is_none()
}

/// The command that reproduces this run.
pub(crate) fn command() -> String {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let command = format!(
        "cargo run --profile dist --bin benchmark -- {}",
        arguments.join(" ")
    );
    command.trim_end().to_owned()
}

/// Writes cached data to disk, so that it does not affect the next measurement.
pub(crate) async fn sync_disks() {
    // A failure does not affect the results.
    let _ = tokio::task::spawn_blocking(rustix::fs::sync).await;
}

/// Creates a data directory. Its path is absolute, as servers may have another working directory.
pub(crate) fn data_directory(directories: &Directories) -> Result<TempDir, Failure> {
    let create = || {
        std::fs::create_dir_all(&directories.directory)?;
        let parent: PathBuf = std::fs::canonicalize(&directories.directory)?;
        tempfile::Builder::new().prefix("run-").tempdir_in(parent)
    };
    create().map_err(|error| {
        let directory = directories.directory.display();
        Failure::new(format!(
            "cannot use {directory}: {error}; choose another --directory"
        ))
    })
}

fn summary(key: &Key, sample: &Sample) -> String {
    let log = key.point.log_length;
    let log = log.map_or_else(String::new, |length| format!(", log of {length}"));
    let snapshots = key.snapshot_every;
    let snapshots = snapshots.map_or_else(String::new, |every| format!(", snapshot every {every}"));
    let follower = match key.point.follower {
        Follower::Well => String::new(),
        other => format!(", a follower {other}"),
    };
    let parameters = format!(
        "{}, {}, {}, {} bytes{log}{snapshots}{follower}",
        key.system.name(),
        counted(key.members),
        key.point.load,
        key.point.payload
    );
    let latency = sample.latency_microseconds;
    format!(
        "{parameters}, {}, connections: {}: {:.0}/s, p50 {:.2} ms, p99 {:.2} ms",
        sample.threads.name(),
        sample.connections,
        sample.operations_per_second,
        latency.p50 / 1e3,
        latency.p99 / 1e3
    )
}
