//! `raft-node recover`: reports the contents of a data directory and the possible losses, asks for confirmation, and makes the node the
//! only voter of a new cluster.

mod history;
mod replicator;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;

use raftlog_storage::{FileSystemDiskBackend, StorageOpenError, quarantine};

use crate::confirm::{UserConfirmation, confirm};
use crate::flags::NodeRecoverArgs;
use history::{HistoryCompleteness, OffloadedHistoryReport};
use raftlog_core::{MemberIdentity, OfflineMember};
use replicator::{ReplicatorDataDirectory, ReplicatorDirectoryContents};

/// The node was not recovered.
pub(crate) enum NodeRecoverCommandError {
    /// A flag is missing, or the user did not confirm.
    Usage(String),
    Failed(String),
}

impl From<StorageOpenError> for NodeRecoverCommandError {
    fn from(error: StorageOpenError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<io::Error> for NodeRecoverCommandError {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("cannot read from or write to the terminal: {error}"))
    }
}

pub(crate) fn recover(flags: &NodeRecoverArgs) -> Result<(), NodeRecoverCommandError> {
    if !flags.as_single_voter {
        let why =
            "recover makes this node the only voter of a new cluster: confirm that with --as-single-voter";
        return Err(NodeRecoverCommandError::Usage(why.to_owned()));
    }
    let directory = &flags.data_dir;
    if !directory.is_dir() {
        let why = format!(
            "the data directory {} does not exist: give the --data-dir of the node",
            directory.display()
        );
        return Err(NodeRecoverCommandError::Failed(why));
    }
    let mut disk = FileSystemDiskBackend::open(directory)?;
    let member = OfflineMember::open(&mut disk);
    // The replicator's history may complete another node's log, so it is reported even if this node's data are lost.
    let inspect = |path| ReplicatorDataDirectory::inspect(path, member.as_ref().ok());
    let replicator = flags.replicator_data_dir.as_deref().map(inspect).transpose()?;
    let contents = replicator.as_ref().map(|replicator| &replicator.contents);
    let moved = member
        .as_ref()
        .ok()
        .and_then(|member| OffloadedHistoryReport::of(member, contents));
    if let Some(file) = &flags.report
        && (member.is_ok() || replicator.is_some())
    {
        write_report(file, member.as_ref().ok(), replicator.as_ref(), moved)?;
    }
    if let Some(replicator) = &replicator {
        writeln!(io::stdout(), "{replicator}")?;
    }
    let mut member = member.map_err(|error| with_hint(directory, &error))?;
    if let Some(node) = flags.id {
        member.take_place_of(node)?;
    }
    if let Some(ReplicatorDirectoryContents::Log(held)) = contents
        && held.node != member.node()
    {
        return Err(NodeRecoverCommandError::Failed(format!(
            "the replicator's directory belongs to node {theirs}, not to node {}: give the right directory, or --id {theirs} to \
             continue this log as node {theirs}",
            member.node(),
            theirs = held.node
        )));
    }
    report_and_recover(flags, &mut disk, &member, replicator.as_ref(), moved)
}

/// Each step can be repeated after an interruption.
fn report_and_recover(
    flags: &NodeRecoverArgs,
    disk: &mut FileSystemDiskBackend,
    member: &OfflineMember,
    replicator: Option<&ReplicatorDataDirectory>,
    moved: Option<OffloadedHistoryReport>,
) -> Result<(), NodeRecoverCommandError> {
    let directory = &flags.data_dir;
    let mut stdout = io::stdout();
    if member.is_recovered() {
        let steps = next_steps(member, member.identity());
        writeln!(stdout, "{} was recovered already.\n{steps}", directory.display())?;
    } else {
        writeln!(stdout, "{}", report(directory, member))?;
    }
    if let Some(moved) = moved {
        writeln!(stdout, "{moved}")?;
    }
    if flags.dry_run {
        if !member.is_recovered() {
            writeln!(
                stdout,
                "Nothing was changed. Give --yes instead of --dry-run to recover this directory."
            )?;
        }
        return Ok(());
    }
    let has_gap = moved.is_some_and(|moved| matches!(moved.check, HistoryCompleteness::Gap(_)));
    if has_gap && !flags.accept_gap {
        return Err(NodeRecoverCommandError::Failed(format!(
            "{} was left as it is, because the history has a gap: give the directory and the --id of another member's replicator, \
             restore the archive, or, if you can lose the operations before this node's log, add --accept-gap",
            directory.display()
        )));
    }
    if !flags.yes && (has_gap || !member.is_recovered()) {
        ask_for_confirmation(directory)?;
    }
    let alone = if member.is_recovered() {
        member.complete(disk)?;
        member.identity()
    } else {
        member.force_new_cluster(disk, &mut rand::rng())?
    };
    if let Some(replicator) = replicator.filter(|_| moved.is_some()) {
        replicator.prepare(alone)?;
    }
    if has_gap {
        OfflineMember::accept_history_loss(disk)?;
    }
    if !member.is_recovered() {
        writeln!(stdout, "Done.\n{}", next_steps(member, alone))?;
    }
    Ok(())
}

/// Writes the facts by which scripts compare data directories. The names are unique, so that a script needs no parser for JSON.
fn write_report(
    file: &Path,
    member: Option<&OfflineMember>,
    replicator: Option<&ReplicatorDataDirectory>,
    moved: Option<OffloadedHistoryReport>,
) -> Result<(), NodeRecoverCommandError> {
    let mut report = match member {
        Some(member) => serde_json::json!({
            "node": member.node(),
            "cluster_id": member.identity().cluster.to_string(),
            "last_term": member.last.term,
            "last_log_index": member.last.index,
            "operations": member.operations,
            "history": "not_moved",
        }),
        None => serde_json::json!({}),
    };
    if let Some(replicator) = replicator {
        replicator.add_to(&mut report);
    }
    if let Some(moved) = moved {
        moved.add_to(&mut report);
    }
    std::fs::write(file, format!("{report}\n")).map_err(|error| {
        NodeRecoverCommandError::Failed(format!(
            "cannot write {}: {error}; give another --report",
            file.display()
        ))
    })
}

/// The error, with the directory of a removed member's data if the directory holds such data.
fn with_hint(directory: &Path, error: &StorageOpenError) -> NodeRecoverCommandError {
    let holds_removed = quarantine::holds_removed(directory).unwrap_or_default();
    let hint = if holds_removed {
        "; a directory removed-... within it holds the data of a removed member and can be recovered as a data directory"
    } else {
        ""
    };
    NodeRecoverCommandError::Failed(format!("{error}{hint}"))
}

/// Succeeds only if the user confirms on the terminal.
fn ask_for_confirmation(directory: &Path) -> Result<(), NodeRecoverCommandError> {
    let cancelled = |why: &str| {
        NodeRecoverCommandError::Usage(format!("{} was left as it is: {why}", directory.display()))
    };
    match confirm()? {
        UserConfirmation::Yes => Ok(()),
        UserConfirmation::No => Err(cancelled("the answer was not 'yes'")),
        UserConfirmation::NoTerminal => Err(cancelled(
            "there is no terminal to ask on; give --yes to do what is described above",
        )),
    }
}

/// Describes the contents of the directory, the possible losses, and the effects of the recovery.
fn report(directory: &Path, member: &OfflineMember) -> String {
    let OfflineMember {
        members,
        last,
        operations,
        committed,
        sessions,
        suspect,
        ..
    } = member;
    let node = member.node();
    let MemberIdentity { cluster, member: id } = member.identity();
    let others: Vec<String> = members
        .members()
        .iter()
        .filter(|other| other.node != node)
        .map(|other| format!("node {} ({})", other.node, other.peer_address))
        .collect();
    let mut text = format!(
        "{}: node {node}, member {id} of cluster {cluster}.\n\
         Held: operations 1 to {operations}; the last entry is {} of term {}. Known to be committed: operations 1 to \
         {committed}.\n\
         May be lost: every operation that was acknowledged without having reached this disk. This directory does not show how \
         many there are. Of all remaining directories, recover the directory whose last entry has the highest term and, if terms are \
         equal, the highest index.\n",
        directory.display(),
        last.index,
        last.term,
    );
    if let Some(version) = member.removed_by() {
        let _ = writeln!(
            text,
            "May be lost, too: all operations after configuration {version}, which removed this member. The members that \
             stayed have them: recover such a member instead, if any is left."
        );
    }
    if *suspect {
        text += "May be lost, too: the last operations that this node acknowledged, as the end of its log was corrupt.\n";
    }
    text += "Erasures: the new cluster finishes any among the held operations. Later ones are lost, and their data come back: repeat \
             them with 'raftctl erase'.\n";
    if operations > committed {
        let first = *committed + 1;
        let _ = writeln!(
            text,
            "Kept: operations {first} to {operations}, which may or may not have been acknowledged; they become committed."
        );
    }
    let _ = write!(
        text,
        "Forgotten: {sessions} sessions; an operation that a client submits again may be appended twice.\n\
         Left behind: {}. Never start any of them with its old data again: a majority of them would continue as the old \
         cluster, next to the new cluster.\n\
         To be done: node {node} becomes the only voter of a new cluster, under new identities, and continues with operation \
         {}.",
        if others.is_empty() {
            "nobody".to_owned()
        } else {
            others.join(", ")
        },
        *operations + 1,
    );
    text
}

/// Tells the user how to rebuild the cluster after the recovery.
fn next_steps(member: &OfflineMember, alone: MemberIdentity) -> String {
    let own = member.members.node(member.node());
    let steps = if own.is_some_and(|own| raftlog_net::address::raft_cluster(&own.client_address).is_some()) {
        "Once it runs, the operator adds the other members."
    } else {
        "Start it as before; start the other nodes with empty data directories, and add them by 'raftctl member add HOST:PORT' and \
         'raftctl member promote NODE'. Keep their old directories, which may have the only copy of later operations."
    };
    format!(
        "Node {} is the only voter of cluster {}, as member {}. {steps}",
        member.node(),
        alone.cluster,
        alone.member
    )
}
