//! `raft-node recover`: reports the contents of a data directory and the possible losses, asks for confirmation, and makes the node the
//! only voter of a new cluster.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;

use raftlog_storage::{FileDisk, OpenError, quarantine};

use crate::confirm::{Confirmation, confirm};
use crate::flags::RecoverFlags;
use raftlog_core::{MemberIdentity, OfflineMember};

/// The node was not recovered.
pub(crate) enum RecoverError {
    /// A flag is missing, or the user did not confirm.
    Usage(String),
    Failed(String),
}

impl From<OpenError> for RecoverError {
    fn from(error: OpenError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<io::Error> for RecoverError {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("cannot read from or write to the terminal: {error}"))
    }
}

pub(crate) fn recover(flags: &RecoverFlags) -> Result<(), RecoverError> {
    if !flags.as_single_voter {
        let why =
            "recover makes this node the only voter of a new cluster: confirm that with --as-single-voter";
        return Err(RecoverError::Usage(why.to_owned()));
    }
    let directory = &flags.data_dir;
    if !directory.is_dir() {
        let why = format!(
            "the data directory {} does not exist: give the --data-dir of the node",
            directory.display()
        );
        return Err(RecoverError::Failed(why));
    }
    let mut disk = FileDisk::open(directory)?;
    let member = OfflineMember::open(&mut disk).map_err(|error| with_hint(directory, &error))?;
    if let Some(file) = &flags.report {
        write_report(file, &member)?;
    }
    let mut stdout = io::stdout();
    if member.is_recovered() {
        if !flags.dry_run {
            member.complete(&mut disk)?;
        }
        writeln!(
            stdout,
            "{} was recovered already.\n{}",
            directory.display(),
            next_steps(&member, member.identity())
        )?;
        return Ok(());
    }
    writeln!(stdout, "{}", report(directory, &member))?;
    if flags.dry_run {
        writeln!(
            stdout,
            "Nothing was changed. Give --yes instead of --dry-run to recover this directory."
        )?;
        return Ok(());
    }
    if !flags.yes {
        ask_for_confirmation(directory)?;
    }
    let alone = member.force_new_cluster(&mut disk, &mut rand::rng())?;
    writeln!(stdout, "Done.\n{}", next_steps(&member, alone))?;
    Ok(())
}

/// Writes the facts by which scripts compare data directories.
fn write_report(file: &Path, member: &OfflineMember) -> Result<(), RecoverError> {
    let report = serde_json::json!({
        "node": member.node(),
        "cluster_id": member.identity().cluster.to_string(),
        "last_term": member.last.term,
        "last_log_index": member.last.index,
        "operations": member.operations,
    });
    std::fs::write(file, format!("{report}\n")).map_err(|error| {
        RecoverError::Failed(format!(
            "cannot write {}: {error}; give another --report",
            file.display()
        ))
    })
}

/// The error, with the directory of a removed member's data if the directory holds such data.
fn with_hint(directory: &Path, error: &OpenError) -> RecoverError {
    let holds_removed = quarantine::holds_removed(directory).unwrap_or_default();
    let hint = if holds_removed {
        "; a directory removed-... within it holds the data of a removed member and can be recovered as a data directory"
    } else {
        ""
    };
    RecoverError::Failed(format!("{error}{hint}"))
}

/// Succeeds only if the user confirms on the terminal.
fn ask_for_confirmation(directory: &Path) -> Result<(), RecoverError> {
    let cancelled =
        |why: &str| RecoverError::Usage(format!("{} was left as it is: {why}", directory.display()));
    match confirm()? {
        Confirmation::Yes => Ok(()),
        Confirmation::No => Err(cancelled("the answer was not 'yes'")),
        Confirmation::NoTerminal => Err(cancelled(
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
