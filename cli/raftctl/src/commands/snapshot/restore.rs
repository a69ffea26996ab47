//! `snapshot restore`: creates a data directory from a snapshot file, after it has described the loss and asked for confirmation.

use std::path::PathBuf;

use clap::Args;
use raftlog_client::Endpoint;
use raftlog_core::VerifiedSnapshotBackup;
use raftlog_model::member::RaftMember;
use raftlog_storage::FileSystemDiskBackend;

use super::{consumers, open};
use crate::{
    commands::new_directory::{RestoreDestination, RestoredDirectoryView},
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat},
    },
};

#[derive(Clone, Debug, Args)]
pub(crate) struct SnapshotRestoreArgs {
    /// Saved snapshot
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Data directory to create; an existing directory must be empty
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: PathBuf,
    /// Number of the node that will start with this directory
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    id: u32,
    /// Address of the node for its peers [default: as in the snapshot]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    peer_address: Option<Endpoint>,
    /// Address of the node for clients [default: as in the snapshot]
    #[arg(long, value_name = "HOST:PORT", value_parser = Endpoint::parse)]
    client_address: Option<Endpoint>,
    /// Change nothing, and only describe the snapshot and the loss
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Creates the data directory.
pub(super) fn restore(common: &CommandContext, arguments: &SnapshotRestoreArgs) -> Result<(), CliError> {
    let directory = RestoreDestination {
        path: &arguments.data_dir,
        node: arguments.id,
        peer_address: arguments.peer_address.as_ref(),
        client_address: arguments.client_address.as_ref(),
    };
    let saved = open(&arguments.file)?;
    let members = &saved.configuration;
    let id = members.node(arguments.id).map_or(saved.member, |node| node.id);
    let node = directory.member(id, members, arguments.file.display())?;
    directory.check_empty()?;
    consumers::warn_of_stalls(&saved);
    if common.output == OutputFormat::Table || arguments.dry_run {
        let mut output = BufferedStdout::stdout();
        output.line(&plan(arguments, &saved, &node))?;
        if arguments.dry_run {
            output.line("Nothing was changed. Give --yes instead of --dry-run to create the directory.")?;
            return output.flush();
        }
        output.flush()?;
    }
    if !arguments.yes {
        directory.prompt(common.output, "what will be lost", CliError::failed)?;
    }
    let address = node.client_address.clone();
    let written = FileSystemDiskBackend::open(directory.path)
        .map_err(CliError::failed)
        .and_then(|mut disk| {
            saved
                .restore(&mut disk, node, &mut rand::rng())
                .map_err(CliError::failed)
        });
    let alone = written.map_err(|failure| directory.incomplete(failure))?;
    let view = RestoredDirectoryView {
        data_dir: arguments.data_dir.display().to_string(),
        node: arguments.id,
        member_id: alone.member.to_string(),
        cluster_id: alone.cluster.to_string(),
        index: saved.position.index.0,
        running_hash: format!("{:016x}", saved.position.running_hash),
        more: (),
    };
    view.print(
        common.output,
        &address,
        " Replicators may keep their data directories; they discard operations after the snapshot.",
    )
}

/// Describes the content of the snapshot, the loss, and the steps to confirm.
fn plan(arguments: &SnapshotRestoreArgs, saved: &VerifiedSnapshotBackup, node: &RaftMember) -> String {
    let SnapshotRestoreArgs { file, data_dir, .. } = arguments;
    let VerifiedSnapshotBackup {
        cluster,
        position,
        last,
        sessions,
        ..
    } = saved;
    let members = saved.configuration.members().iter();
    let left_behind: Vec<String> = members
        .map(|member| format!("node {} ({})", member.node, member.peer_address))
        .collect();
    let RaftMember {
        node: number,
        peer_address,
        client_address,
        ..
    } = node;
    format!(
        "{}: operations 1 to {} of cluster {cluster}; the last entry is {} of term {}.\n\
         Lost: every operation after index {}, acknowledged or not. Their number is unknown.\n\
         Forgotten: {sessions} sessions; an operation that a client submits again may be appended twice.\n\
         Left behind: {}. Never start any of them with its old data again: a majority of them would continue as the old \
         cluster, next to the new cluster. If the data of any node is left, \
         'raft-node recover --data-dir DIRECTORY --as-single-voter' preserves more than this command.\n\
         To be done: {} becomes the data directory of node {number}, at {peer_address} and for clients at {client_address}, the \
         only voter of a new cluster, which continues with operation {}.",
        file.display(),
        position.index,
        last.index,
        last.term,
        position.index,
        left_behind.join(", "),
        data_dir.display(),
        position.index + 1,
    )
}
