//! Measurements of this system alone, each with a separate subcommand. The results have the same formats as the comparison.

pub(crate) mod budget;
pub(crate) mod cores;
pub(crate) mod delivery;
pub(crate) mod events;
pub(crate) mod failover;
mod figures;
pub(crate) mod go;
pub(crate) mod history;
pub(crate) mod http;
pub(crate) mod idle;
pub(crate) mod instructions;
pub(crate) mod memory;
pub(crate) mod results;
mod sinks;
pub(crate) mod speed;
pub(crate) mod timers;
pub(crate) mod variants;
pub(crate) mod watch;

use std::{io::Write as _, path::Path};

use processes::ports::Ports;
use serde::Serialize;
use tempfile::TempDir;

use crate::{
    arguments::{Directories, Target},
    failure::Failure,
    machine::Machine,
    report, run,
    system::ClusterSetup,
};

struct Resources {
    directory: TempDir,
    /// For unix sockets, whose paths have to be short.
    sockets: TempDir,
    ports: Ports,
    members: u16,
}

impl Resources {
    fn new(directories: &Directories, members: u16) -> Result<Self, Failure> {
        Ok(Self {
            directory: run::data_directory(directories)?,
            sockets: tempfile::tempdir().map_err(Failure::new)?,
            ports: Ports::claim(),
            members,
        })
    }

    fn place(&self) -> ClusterSetup<'_> {
        ClusterSetup {
            directory: self.directory.path(),
            ports: &self.ports,
            members: self.members,
            target: Target::Leader,
            snapshot_every: None,
        }
    }

    /// Deletes the data unless `--keep` is set.
    fn release(self, directories: &Directories) {
        if directories.keep {
            eprintln!("data and logs are in {}", self.directory.keep().display());
        }
    }
}

/// The content of the JSON file.
#[derive(Serialize)]
struct Findings<'a, T> {
    /// The command that reproduces the results.
    command: String,
    machine: Machine,
    /// Whether the load generator is an optimized build.
    optimized: bool,
    found: &'a T,
}

/// Prints the table, and writes it together with the JSON file and further files.
fn publish<T: Serialize>(
    name: &str,
    directories: &Directories,
    table: &str,
    found: &T,
    further: &[(String, String)],
) -> Result<(), Failure> {
    let Directories {
        directory, output, ..
    } = directories;
    let findings = Findings {
        command: run::command(),
        machine: Machine::describe(directory),
        optimized: run::is_optimized(),
        found,
    };
    let mut text = format!("{table}\n{}\n{}\n", findings.machine.summary(), findings.command);
    if !findings.optimized {
        text.push_str("The load generator is a debug build: run with --release or --profile dist.\n");
    }
    let json = serde_json::to_string_pretty(&findings)
        .map_err(|error| Failure::new(format!("cannot write results as JSON: {error}")))?;
    let mut files = vec![
        (format!("{name}.md"), text.clone()),
        (format!("{name}.json"), json + "\n"),
    ];
    files.extend_from_slice(further);
    for (file, content) in &files {
        report::write(&output.join(file), content)?;
    }
    // A closed stdout is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    let names: Vec<&str> = files.iter().map(|(file, _)| file.as_str()).collect();
    eprintln!("results written to {}: {}", output.display(), names.join(", "));
    Ok(())
}

/// Fails if targets were missed.
fn verdict<'a>(missed: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    let missed: Vec<&str> = missed.collect();
    if missed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("beyond the limit: {}", missed.join("; "))))
}

/// Finds raftctl in a directory, or builds it with cargo. It contains the other binaries of the demo.
fn demo_program(programs: Option<&Path>) -> Result<std::path::PathBuf, String> {
    let directory = match programs {
        Some(directory) => directory.to_owned(),
        None => crate::system::raftlog::build(&["raft-node", "raft-replicator", "raftctl"])?,
    };
    crate::system::program(&directory.join("raftctl"), "--programs")
}
