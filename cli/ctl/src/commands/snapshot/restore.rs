//! `snapshot restore`: creates a data directory from a snapshot file, after it has described the loss and asked for confirmation.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use clap::Args;
use raftlog_client::Endpoint;
use raftlog_core::{MemberIdentity, SavedSnapshot};
use raftlog_raft::membership::Member;
use raftlog_server::confirm::{Answer, confirm};
use raftlog_storage::{FileDisk, LOCK_FILE};

use super::open;
use crate::{
    commands::restored::RestoredView,
    common::Common,
    failure::Failure,
    output::{Format, Output},
};

/// The directory that a file system creates on a new volume.
const LOST_AND_FOUND: &str = "lost+found";

#[derive(Clone, Debug, Args)]
pub(crate) struct RestoreArgs {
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
pub(super) fn restore(common: &Common, arguments: &RestoreArgs) -> Result<(), Failure> {
    let directory = &arguments.data_dir;
    let saved = open(&arguments.file)?;
    let node = node_of(arguments, &saved)?;
    check_empty(directory)?;
    if common.output == Format::Table || arguments.dry_run {
        let mut output = Output::stdout();
        output.line(&plan(arguments, &saved, &node))?;
        if arguments.dry_run {
            output.line("Nothing was changed. Give --yes instead of --dry-run to create the directory.")?;
            return output.flush();
        }
        output.flush()?;
    }
    if !arguments.yes {
        ask(common, directory)?;
    }
    let address = node.client_address.clone();
    let alone = write(directory, &saved, node).map_err(|why| {
        Failure::failed(format!(
            "{why}; {} is incomplete: empty it before the next attempt",
            directory.display()
        ))
    })?;
    print(common, arguments, &saved, alone, &address)
}

fn write(directory: &Path, saved: &SavedSnapshot, node: Member) -> Result<MemberIdentity, String> {
    let mut disk = FileDisk::open(directory).map_err(|error| error.to_string())?;
    let restored = saved.restore(&mut disk, node, &mut rand::rng());
    restored.map_err(|error| error.to_string())
}

/// The node that will start with the directory, with the addresses from the flags or else from the snapshot.
fn node_of(arguments: &RestoreArgs, saved: &SavedSnapshot) -> Result<Member, Failure> {
    let known = saved.configuration.node(arguments.id);
    let address = |given: &Option<Endpoint>, known: Option<&String>, flag: &str| {
        let given = given.as_ref().map(ToString::to_string);
        given.or_else(|| known.cloned()).ok_or_else(|| {
            Failure::usage(format!(
                "{} has no address of node {}: give {flag} HOST:PORT",
                arguments.file.display(),
                arguments.id
            ))
        })
    };
    let (peer, client) = (
        known.map(|node| &node.peer_address),
        known.map(|node| &node.client_address),
    );
    Ok(Member {
        id: known.map_or(saved.member, |node| node.id),
        node: arguments.id,
        peer_address: address(&arguments.peer_address, peer, "--peer-address")?,
        client_address: address(&arguments.client_address, client, "--client-address")?,
        voter: true,
    })
}

/// Rejects a directory with content, so that no data is ever overwritten.
fn check_empty(directory: &Path) -> Result<(), Failure> {
    let cannot = |error: io::Error| Failure::failed(format!("cannot read {}: {error}", directory.display()));
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(cannot)?,
    };
    for entry in entries {
        let name = entry.map_err(cannot)?.file_name();
        if name != LOCK_FILE && name != LOST_AND_FOUND {
            return Err(Failure::failed(format!(
                "{} is not empty (it contains {}): give an empty directory, or a path that does not exist",
                directory.display(),
                name.display()
            )));
        }
    }
    Ok(())
}

fn ask(common: &Common, directory: &Path) -> Result<(), Failure> {
    let not_created = |why: &str| Failure::usage(format!("{} was not created: {why}", directory.display()));
    if common.output != Format::Table {
        return Err(not_created(
            "give --yes to confirm, or -o table to see what will be lost",
        ));
    }
    match confirm() {
        Ok(Answer::Yes) => Ok(()),
        Ok(Answer::No) => Err(not_created("the answer was not 'yes'")),
        Ok(Answer::NoTerminal) => Err(not_created("give --yes to confirm the steps above")),
        Err(error) => Err(Failure::failed(format!(
            "cannot ask on the terminal: {error}; give --yes to confirm"
        ))),
    }
}

/// Describes the content of the snapshot, the loss, and the steps to confirm.
fn plan(arguments: &RestoreArgs, saved: &SavedSnapshot, node: &Member) -> String {
    let RestoreArgs { file, data_dir, .. } = arguments;
    let SavedSnapshot {
        cluster,
        place,
        last,
        sessions,
        ..
    } = saved;
    let members = saved.configuration.members().iter();
    let left_behind: Vec<String> = members
        .map(|member| format!("node {} ({})", member.node, member.peer_address))
        .collect();
    let Member {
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
        place.index,
        last.index,
        last.term,
        place.index,
        left_behind.join(", "),
        data_dir.display(),
        place.index + 1,
    )
}

fn print(
    common: &Common,
    arguments: &RestoreArgs,
    saved: &SavedSnapshot,
    alone: MemberIdentity,
    address: &str,
) -> Result<(), Failure> {
    let view = RestoredView {
        data_dir: arguments.data_dir.display().to_string(),
        node: arguments.id,
        member_id: alone.member.to_string(),
        cluster_id: alone.cluster.to_string(),
        index: saved.place.index.0,
        running_hash: format!("{:016x}", saved.place.running_hash),
    };
    view.print(
        common.output,
        address,
        " Replicators may keep their data directories; they discard operations after the snapshot.",
    )
}
