//! `snapshot`: saves, inspects and restores snapshots of the cluster.

mod consumers;
mod inspect;
mod lacking_events;
mod restore;
mod save;
mod standard_output;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Subcommand;

use raftlog_core::VerifiedSnapshotBackup;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::{failure::CliError, output::transfer_bar},
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of the cluster to a file
    ///
    /// A node takes a snapshot after all operations that it has executed, which is then downloaded and checked. The file contains
    /// the state of the executor, not the operations. The executors log, none, http and exec have no state: then only the last index,
    /// members, sessions and the parked operations of `--execute-on leader` are saved.
    ///
    /// So the command fails without --state-only if the cluster has events, unless it has a cap and a state machine, http or exec as its
    /// executor. To back up events, use `raftctl archive --to URL`.
    Save {
        /// Target file, replaced only after a complete download; `-` writes to standard output, and is complete if the exit code is 0
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Save the snapshot although it lacks the cluster's events
        #[arg(long)]
        state_only: bool,
        /// Time limit for taking the snapshot, and for each pause of the download
        #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
        timeout: Duration,
    },
    /// Check a snapshot file and describe its content
    Inspect {
        /// Saved snapshot, or a snapshot file in the data directory of a node
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Create the data directory of a new cluster from a snapshot
    ///
    /// The last resort after the loss of all nodes: the directory belongs to the only voter of a new cluster, and all operations
    /// after the snapshot are lost. The command describes the loss and asks for confirmation.
    Restore(restore::SnapshotRestoreArgs),
}

pub(crate) async fn run(common: &CommandContext, command: SnapshotCommand) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save {
            file,
            state_only,
            timeout,
        } => {
            let wanted = if state_only {
                save::WantedBackup::StateOnly
            } else {
                save::WantedBackup::Whole
            };
            save::save(common, &file, wanted, timeout).await?;
            if save::is_standard_output(&file) {
                return Ok(());
            }
            inspect::print(common, &file, &open(&file)?)
        }
        SnapshotCommand::Inspect { file } => inspect::print(common, &file, &open(&file)?),
        SnapshotCommand::Restore(arguments) => restore::restore(common, &arguments),
    }
}

/// Reads and checks a whole snapshot file.
fn open(file: &Path) -> Result<VerifiedSnapshotBackup, CliError> {
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let exclusion = transfer_bar("checking", length);
    let opened = VerifiedSnapshotBackup::open(file, &mut |bytes| exclusion.set_position(bytes));
    exclusion.finish_and_clear();
    opened.map_err(CliError::failed)
}
