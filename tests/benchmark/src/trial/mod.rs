//! Measurements of this system alone, each with a separate subcommand. The results have the same formats as the comparison.

pub(crate) mod budget;
pub(crate) mod cores;
pub(crate) mod failover;
pub(crate) mod idle;
pub(crate) mod memory;
mod sinks;
pub(crate) mod variants;
pub(crate) mod watch;

use std::{io::Write as _, path::Path};

use processes::ports::Ports;
use serde::Serialize;
use tempfile::TempDir;

use crate::{
    arguments::{Folders, Target},
    failure::Failure,
    machine::Machine,
    report, run,
    system::Place,
};

/// The resources of a cluster.
struct Resources {
    folder: TempDir,
    ports: Ports,
    members: u16,
}

impl Resources {
    fn new(folders: &Folders, members: u16) -> Result<Self, Failure> {
        Ok(Self {
            folder: run::data_folder(folders)?,
            ports: Ports::claim(),
            members,
        })
    }

    fn place(&self) -> Place<'_> {
        Place {
            folder: self.folder.path(),
            ports: &self.ports,
            members: self.members,
            target: Target::Leader,
            snapshot_every: None,
        }
    }

    /// Deletes the data unless `--keep` is set.
    fn release(self, folders: &Folders) {
        if folders.keep {
            eprintln!("data and logs are in {}", self.folder.keep().display());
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
    folders: &Folders,
    table: &str,
    found: &T,
    further: &[(String, String)],
) -> Result<(), Failure> {
    let Folders { folder, output, .. } = folders;
    let findings = Findings {
        command: run::command(),
        machine: Machine::describe(folder),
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

/// Finds raftctl in a folder, or builds it with cargo. It contains the other programs of the demo.
fn demo_program(programs: Option<&Path>) -> Result<std::path::PathBuf, String> {
    let folder = match programs {
        Some(folder) => folder.to_owned(),
        None => crate::system::raftlog::build(&["raft-node", "raft-replicator", "raftctl"])?,
    };
    crate::system::program(&folder.join("raftctl"), "--programs")
}
