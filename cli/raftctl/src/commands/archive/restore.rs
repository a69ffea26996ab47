//! `archive restore`: creates a data directory from an archive, after it has described the result and asked for confirmation.

use std::path::{self, Path};

use raftlog_archive::{
    ArchiveStore,
    restore::{
        ArchiveRestore, ErasedSchedules, RestoreErasureSelection, RestoreTarget, RestoredExpiry,
        RestoredNodeIdentity, RestoredRangeWithoutMetadata, UndoneErasureCounts,
    },
    schedule_count::PendingScheduleCount,
};
use raftlog_model::attributes::{TagFilter, TagSet};
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_storage::FileSystemDiskBackend;
use serde::Serialize;

use super::{
    args::ArchiveRestoreArgs,
    cluster,
    delivery::{self, UndeliveredOperations},
    erasures, expiry, first_start, print_warning, rewind, schedules, utc, warn,
};
use crate::{
    commands::new_directory::{RestoreDestination, RestoredDirectoryView},
    operation::attributes,
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, transfer_bar},
        text,
    },
};

/// The result of `--dry-run`.
#[derive(Serialize)]
struct RestorePlanView {
    archived_cluster_id: String,
    /// The last operation that would be restored.
    index: u64,
    /// `None` for an erasure, which computes it again.
    running_hash: Option<String>,
    received: Option<String>,
    /// Its log time.
    time: Option<String>,
    /// The operation in `--at`, if that is inside a submission.
    rounded_from: Option<u64>,
    /// The time in `--at` is after that of the last operation in the archive.
    after_end: bool,
    /// Length of the objects that would be read.
    bytes: u64,
    consumers: Vec<RestoredConsumerView>,
    undelivered: Option<UndeliveredOperations>,
    /// The number of operations that would be erased.
    erased: Option<u64>,
    /// The operations of the erasures in `--ignore-erasure`.
    undone: Option<UndoneErasureCounts>,
    expiry: Option<RestoredExpiry>,
    overdue_schedules: Option<PendingScheduleCount>,
    erased_schedules: Option<ErasedSchedules>,
    /// The directory that would get the history; `None` if the node's would.
    replicator_data_dir: Option<String>,
    warnings: Vec<String>,
}

/// The fields that the result of a restore has besides those of a backup.
#[derive(Serialize)]
struct ArchiveRestoreView {
    undelivered: Option<UndeliveredOperations>,
    erased: Option<u64>,
    /// The operations of the erasures in `--ignore-erasure`.
    undone: Option<UndoneErasureCounts>,
    expiry: Option<RestoredExpiry>,
    overdue_schedules: Option<PendingScheduleCount>,
    erased_schedules: Option<ErasedSchedules>,
    /// The directory that has the history; `None` if the node's has.
    replicator_data_dir: Option<String>,
}

/// A consumer of the new cluster.
#[derive(Serialize)]
struct RestoredConsumerView {
    name: String,
    position: u64,
    /// It gets no earlier operation.
    first_needed: u64,
}

fn consumers(restore: &ArchiveRestore<'_>) -> Vec<RestoredConsumerView> {
    let views = restore
        .consumers
        .iter()
        .flatten()
        .map(|(name, consumer)| RestoredConsumerView {
            name: name.to_string(),
            position: consumer.position.0,
            first_needed: consumer.first_needed().0,
        });
    views.collect()
}

pub(super) async fn run(
    common: &CommandContext,
    store: &ArchiveStore,
    arguments: &ArchiveRestoreArgs,
) -> Result<(), CliError> {
    let directory = RestoreDestination {
        path: &arguments.data_dir,
        node: arguments.id,
        peer_address: arguments.peer_address.as_ref(),
        client_address: arguments.client_address.as_ref(),
    };
    let cluster = cluster(store, arguments.cluster).await?;
    let target = arguments.at.unwrap_or(RestoreTarget::Last);
    let mut restore = ArchiveRestore::prepare(store, cluster, target).await?;
    rewind::check(store, &restore, target).await?;
    apply_flags(arguments, &mut restore).await?;
    let erased = restore.erased.as_ref().map(|erased| erased.operations);
    let id = MemberId::random(&mut rand::rng());
    let node = directory.member(id, restore.members(), "the archive")?;
    directory.check_empty()?;
    let replicator = replicator_directory(arguments, &restore);
    if let Some(path) = replicator {
        check_replicator_directory(path, &directory)?;
    }
    let replicator_data_dir = replicator.map(|path| path.display().to_string());
    warn(&restore.problems);
    let mut warnings = warnings(&restore);
    warnings.extend(rewind::warning(store, &restore).await);
    for warning in &warnings {
        print_warning(warning);
    }
    let plan = plan(arguments, store, &restore, &node);
    let mut output = BufferedStdout::stdout();
    if arguments.dry_run {
        let view = RestorePlanView {
            archived_cluster_id: text::id(cluster),
            index: restore.target.index,
            running_hash: (erased.is_none() && !erasures::changes_hashes(&restore, replicator.is_some()))
                .then(|| format!("{:016x}", restore.target.running_hash)),
            received: restore.received.map(utc),
            time: log_time(&restore),
            rounded_from: restore.rounded_from,
            after_end: restore.is_after_end,
            bytes: restore.bytes(),
            consumers: consumers(&restore),
            undelivered: delivery::undelivered(&restore),
            erased,
            undone: restore.undone,
            expiry: restore.expiry.clone(),
            overdue_schedules: restore.overdue_schedules,
            erased_schedules: restore.erased_schedules.clone(),
            replicator_data_dir,
            warnings,
        };
        let table = || {
            format!("{plan}\nNothing was changed. Give --yes instead of --dry-run to create the directory.")
        };
        return output.result(common.output, &view, table, || view.index.to_string());
    }
    if common.output == OutputFormat::Table {
        output.line(&plan)?;
        output.flush()?;
    }
    if !arguments.yes {
        directory.prompt(common.output, "what will be done", |why| {
            directory.not_created(&why)
        })?;
    }
    let address = node.client_address.clone();
    let written = write(directory.path, replicator, &restore, node).await;
    let restored = written.map_err(|failure| incomplete(failure, &directory, replicator))?;
    if arguments.first_start {
        let report = first_start::PodRestoreReport {
            index: restore.target.index,
            delivery: delivery::summary(&restore),
            erased,
        };
        first_start::report_restored(&arguments.data_dir, &report);
    }
    rewind::note_target(restored.cluster, target).await;
    let view = RestoredDirectoryView {
        data_dir: arguments.data_dir.display().to_string(),
        node: arguments.id,
        member_id: restored.member.to_string(),
        cluster_id: restored.cluster.to_string(),
        index: restore.target.index,
        running_hash: format!("{:016x}", restored.running_hash),
        more: ArchiveRestoreView {
            undelivered: delivery::undelivered(&restore),
            erased,
            undone: restore.undone,
            expiry: restore.expiry.clone(),
            overdue_schedules: restore.overdue_schedules,
            erased_schedules: restore.erased_schedules.clone(),
            replicator_data_dir,
        },
    };
    let more = replicator.map(|path| {
        format!(
            " Start the replicator of node {} with --data-dir {}, which has the history.",
            arguments.id,
            path.display()
        )
    });
    view.print(common.output, &address, &more.unwrap_or_default())
}

/// Applies the flags that decide which data the new cluster gets.
async fn apply_flags(
    arguments: &ArchiveRestoreArgs,
    restore: &mut ArchiveRestore<'_>,
) -> Result<(), CliError> {
    if arguments.without_history {
        restore.omit_history();
    }
    restore.plan_expiry(expiry::policy(arguments)).await?;
    if replicator_directory(arguments, restore).is_some() {
        restore.check_holes_after_move()?;
        restore.keep_schedules_expired();
    } else {
        restore.check_holes_in_log()?;
    }
    if !arguments.ignore_erasure.is_empty() {
        restore
            .ignore_erasures(arguments.ignore_erasure.iter().copied().collect())
            .await?;
    }
    restore.check_erasures()?;
    let tags: Vec<_> = arguments.erase_tags.iter().map(TagSet::as_str).collect();
    let erasure = RestoreErasureSelection {
        subjects: arguments.erase_subject.iter().cloned().collect(),
        indexes: arguments.erase_index.iter().copied().collect(),
        tags: TagFilter::parse(&tags)
            .map_err(|invalid| CliError::usage(format!("--erase-tags: {invalid}")))?,
    };
    if erasure != RestoreErasureSelection::default() {
        restore.erase(erasure).await?;
    }
    schedules::count_overdue(restore).await?;
    Ok(())
}

/// The directory of the replicator, if that gets the history.
fn replicator_directory<'a>(
    arguments: &'a ArchiveRestoreArgs,
    restore: &ArchiveRestore<'_>,
) -> Option<&'a Path> {
    let given = arguments.replicator_data_dir.as_deref();
    given.filter(|_| restore.can_move_history())
}

fn check_replicator_directory(path: &Path, of_node: &RestoreDestination<'_>) -> Result<(), CliError> {
    if path::absolute(path).ok() == path::absolute(of_node.path).ok() {
        return Err(CliError::usage(format!(
            "--data-dir and --replicator-data-dir are both {}: give two directories",
            path.display()
        )));
    }
    RestoreDestination { path, ..*of_node }.check_empty()
}

/// A failure after the first write.
fn incomplete(failure: CliError, of_node: &RestoreDestination<'_>, replicator: Option<&Path>) -> CliError {
    let Some(replicator) = replicator else {
        return of_node.incomplete(failure);
    };
    failure.with_note(&format!(
        "{} and {} are incomplete: empty both before the next attempt",
        of_node.path.display(),
        replicator.display()
    ))
}

async fn write(
    directory: &Path,
    replicator: Option<&Path>,
    restore: &ArchiveRestore<'_>,
    node: RaftMember,
) -> Result<RestoredNodeIdentity, CliError> {
    let open = |path| {
        FileSystemDiskBackend::open(path)
            .map(FileSystemDiskBackend::allocating)
            .map_err(CliError::failed)
    };
    let mut disk = open(directory)?;
    let mut replicator = replicator.map(open).transpose()?;
    let exclusion = transfer_bar("restoring", restore.bytes());
    let mut seen = |bytes| exclusion.inc(bytes);
    let random = &mut rand::rng();
    let restored = match &mut replicator {
        Some(replicator) => {
            restore
                .write_moved(&mut disk, replicator, node, random, &mut seen)
                .await
        }
        None => restore.write(&mut disk, node, random, &mut seen).await,
    };
    exclusion.finish_and_clear();
    Ok(restored?)
}

fn log_time(restore: &ArchiveRestore<'_>) -> Option<String> {
    attributes::time(restore.time?.0)
}

/// A line for each way in which the result differs from what was asked for, or from the archived cluster.
fn warnings(restore: &ArchiveRestore<'_>) -> Vec<String> {
    let rounded = restore.rounded_from.map(|asked| {
        let or_hole = if restore.has_source_used_expiry() { " or a hole" } else { "" };
        format!(
            "operation {asked} is inside a submission{or_hole}, which is restored as a whole or not at all: the target is rounded down to operation {}",
            restore.target.index
        )
    });
    let plain = restore.without_attributes().map(|RestoredRangeWithoutMetadata { first, last, is_certain }| {
        let (verb, why) = if is_certain {
            ("lack", "an archiver of an earlier version wrote them at feature level 3")
        } else {
            ("may lack", "they do if an archiver of an earlier version wrote them at feature level 3")
        };
        format!(
            "operations from {first} to {last} {verb} their subject, headers, time and submitter: {why}. Conditions and reads by \
             subject then miss them, and a restore may end inside one of their submissions; to leave them out, give an earlier --at"
        )
    });
    let history = restore.whole_history_after().filter(|after| *after > 0).map(|after| {
        format!(
            "the cluster retains all operations, but its history can be restored only after operation {after}: see 'raftctl archive list --from URL'"
        )
    });
    let after = restore.history_after();
    let behind = consumers(restore)
        .into_iter()
        .filter(|consumer| consumer.first_needed <= after);
    let behind = behind.map(|RestoredConsumerView { name, first_needed, .. }| {
        format!(
            "consumer {name} needs the operations from {first_needed} on, and only those after {after} can be restored: it will wait with \
             OUT_OF_RANGE until you drop operations or reset it: see 'raftctl consumer show {name}'"
        )
    });
    let rewound = consumers(restore).into_iter().filter(|consumer| {
        restore
            .consumer_caveats
            .rewound
            .iter()
            .any(|name| **name == consumer.name)
    });
    let rewound = rewound.map(|RestoredConsumerView { name, first_needed, .. }| {
        format!(
            "the archive does not show how far consumer {name} had got at the target, so it gets all operations from {first_needed} on: \
             if you know a later start, run 'raftctl consumer reset {name} --start INDEX' before its workers start"
        )
    });
    let filters = restore.consumer_caveats.other_filters.iter().map(|name| {
        format!(
            "the filter of consumer {name} has changed around the target, and it gets the earlier one: check 'raftctl consumer show {name}', \
             and reset it after you widen its filter, or it skips the restored operations of the added subjects"
        )
    });
    let tables = restore.consumer_caveats.lacks_tables.then(|| {
        "tables of consumers from around the target were deleted or are corrupt, so a consumer or a reset from that time may be missing: \
         check 'raftctl consumer list' before workers start"
            .to_owned()
    });
    let undelivered = delivery::undelivered(restore).map(|undelivered| undelivered.message);
    let unmatched = restore.erased.iter().flat_map(|erased| &erased.unmatched).map(|subject| {
        format!("no operation that can be restored has the subject {subject:?}, though earlier ones may have had it: check its spelling")
    });
    let unmatched_tags = restore.erased.iter().flat_map(|erased| &erased.unmatched_tags).map(|tags| {
        format!("no operation that can be restored has the tags {tags:?}, though earlier ones may have had them: check their spelling")
    });
    [
        rounded,
        plain,
        history,
        undelivered,
        tables,
        expiry::warning(restore),
        schedules::warning(restore),
        schedules::erased_warning(restore),
    ]
    .into_iter()
    .flatten()
    .chain(behind)
    .chain(rewound)
    .chain(filters)
    .chain(unmatched)
    .chain(unmatched_tags)
    .collect()
}

/// A line about the directory that gets the history, if there is a choice or the user has made one.
fn history_plan(arguments: &ArchiveRestoreArgs, restore: &ArchiveRestore<'_>) -> String {
    match &arguments.replicator_data_dir {
        Some(path) if restore.can_move_history() => format!(
            "{} becomes the data directory of the node's replicator, and gets the history, compressed.\n",
            path.display()
        ),
        Some(path) => format!(
            "{} is not used: a replicator gets only the whole history of a cluster that has compressed it and has no cap, and that of a \
             state machine only with a snapshot in it.\n",
            path.display()
        ),
        None if restore.can_move_history() => {
            "The node gets the history uncompressed: give --replicator-data-dir to save space and time.\n"
                .to_owned()
        }
        None => String::new(),
    }
}

/// Describes the target, the loss, and the steps to confirm.
fn plan(
    arguments: &ArchiveRestoreArgs,
    store: &ArchiveStore,
    restore: &ArchiveRestore<'_>,
    node: &RaftMember,
) -> String {
    let index = restore.target.index;
    let cluster = text::id(restore.cluster);
    let received = match (log_time(restore), restore.received) {
        (Some(time), _) => format!(", the last with the time {time}"),
        (None, Some(time)) => format!(", received at {}", utc(time)),
        (None, None) => String::new(),
    };
    let left = if restore.last > index {
        format!(
            "operations {} to {} of the archive, and all later operations",
            index + 1,
            restore.last
        )
    } else if restore.is_after_end {
        "all operations that were not archived. The archive ends before the time in --at, and the cluster may have committed more by then"
            .to_owned()
    } else {
        "all operations that were not archived".to_owned()
    };
    let consumers = consumers(restore);
    let is_behind = consumers.iter().any(|consumer| consumer.first_needed <= index);
    let consumers = consumers.iter().map(|RestoredConsumerView { name, first_needed, .. }| {
        format!("Consumer {name} continues from operation {first_needed} on, and may get operations again that it has done.\n")
    });
    let consumers: String = consumers.collect();
    let has_all = restore.whole_history_after() == Some(0);
    let replicator = replicator_directory(arguments, restore);
    let execution = if has_all && restore.has_snapshot_within_log() {
        "The cluster retains all operations: they are all restored. The state machine gets the newest \
         snapshot and applies the operations after it, or all operations if its replicator has --replay."
    } else if restore.has_snapshot_within_log() && replicator.is_some() {
        "The state machine gets the newest snapshot and applies the operations after it."
    } else if restore.has_snapshot_within_log() {
        "The state machine gets the newest snapshot, or the oldest if its replicator has --replay, and applies the operations after it."
    } else if has_all && restore.is_replayed() {
        "The cluster retains all operations: they are all restored, and the state machine applies them again."
    } else if has_all {
        "The cluster retains all operations: they are all restored, and count as executed."
    } else if restore.is_replayed() && restore.whole_history_after().is_some() {
        "The state machine gets the oldest snapshot and applies the operations after it."
    } else if restore.is_replayed() && is_behind {
        "The state machine gets a snapshot before the operations that consumers need, and applies the operations after it."
    } else if restore.is_replayed() {
        "The state machine gets the newest snapshot and applies the operations after it."
    } else if arguments.without_history && !is_behind {
        "All restored operations count as executed, and the new cluster's log begins after them."
    } else {
        "All restored operations count as executed, and clients can read the latest of them (see --without-history)."
    };
    let parked = if restore.is_replayed() {
        ""
    } else {
        " The new cluster starts without parked operations: any that were parked count as executed too, and are not delivered. \
         Only a replicator with --execute-on every-node that continues with its data directory keeps its own."
    };
    let level = restore
        .level
        .map(|level| format!("The new cluster has feature level {level}.\n"));
    let level = level.unwrap_or_default();
    let delivery = delivery::summary(restore).map(|summary| format!("Delivery: {summary}.\n"));
    let delivery = delivery.unwrap_or_default();
    let other = if replicator.is_some() { " other" } else { "" };
    let erasure = restore.erased.as_ref().map(|erased| {
        format!(
            "Erased: the data and headers of {}. Later resume tokens are refused. This archive and the old data directories still have the \
             data, and the only copy of all that is left out. Start every{other} replicator with an empty directory; once the new cluster and its \
             archive work, delete the old ones and this archive yourself.\n",
            text::count(erased.operations, "operation")
        )
    });
    let erasure = erasure.unwrap_or_default()
        + &expiry::plan(arguments, restore)
        + &schedules::plan(restore)
        + &erasures::plan(restore, replicator.is_some());
    let history = history_plan(arguments, restore);
    format!(
        "{}: operations 1 to {index} of cluster {cluster}{received}.\n\
         Left out: {left}.\n\
         Forgotten: all sessions, and all idempotency keys unless a state machine starts from a snapshot that has them; an operation that a client submits again may be appended twice.\n\
         {execution}{parked}\n\
         {erasure}\
         {delivery}{level}{history}\
         {consumers}\
         Never start nodes of the old cluster with their old data again: they would continue as the old cluster, next to the new cluster.\n\
         To be done: {} becomes the data directory of node {}, at {} and for clients at {}, the only voter of a new cluster, which \
         continues with operation {}.",
        store.url(),
        arguments.data_dir.display(),
        node.node,
        node.peer_address,
        node.client_address,
        index + 1,
    )
}
