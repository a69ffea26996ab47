//! `archive --to`: copies operations until it is stopped.

use std::time::SystemTime;

use indicatif::ProgressBar;
use raftlog_archive::{ArchiveStore, ArchiverConfig, ArchiverEvent, ClusterArchiver};
use raftlog_process::signals::ShutdownSignals;
use raftlog_process::systemd::{JournalPriority, LogDestination};
use serde::Serialize;

use super::{ArchiveArgs, milliseconds, source};
use crate::{
    settings::common::CommandContext,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter, progress_bar},
        text::{self, count},
    },
};

/// The allocator reuses freed blocks up to this size. A segment is written only after it has reached its nominal size, so its buffer is
/// larger than that.
const REUSED_BLOCK_BYTES: usize = 2 * raftlog_archive::object::SEGMENT_BYTES;

/// An event for scripts.
#[derive(Serialize)]
struct ArchiverEventView {
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    message: String,
    #[serde(skip)]
    priority: JournalPriority,
    /// The period that `--keep` was read as; only in the event `begun`.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_seconds: Option<f64>,
}

pub(super) async fn run(
    common: &CommandContext,
    store: &ArchiveStore,
    arguments: &ArchiveArgs,
) -> Result<(), CliError> {
    announce(common, arguments)?;
    archive(common, store, arguments, &mut signals()?, &mut |_| {}).await
}

/// Says how `--keep` was read, before anything is deleted. The formats for scripts have it in the event `begun`.
pub(super) fn announce(common: &CommandContext, arguments: &ArchiveArgs) -> Result<(), CliError> {
    let Some(keep) = &arguments.keep else {
        return Ok(());
    };
    if let Some(warning) = keep.warning(arguments.snapshot_every) {
        eprintln!("raftctl: {warning}");
    }
    let mut output = BufferedStdout::stdout();
    if common.output == OutputFormat::Table {
        output.line(&keep.notice())?;
    }
    output.flush()
}

pub(super) fn signals() -> Result<ShutdownSignals, CliError> {
    ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}; see ulimit -n")))
}

/// Archives until a signal arrives or a permanent error occurs. `note` gets every event.
pub(super) async fn archive(
    common: &CommandContext,
    store: &ArchiveStore,
    arguments: &ArchiveArgs,
    signals: &mut ShutdownSignals,
    note: &mut dyn FnMut(&ArchiverEvent),
) -> Result<(), CliError> {
    raftlog_process::heap::reuse_blocks(REUSED_BLOCK_BYTES);
    let source = source::open(common, store, arguments.snapshot_timeout).await?;
    let exclusion = if arguments.once
        && let Ok(committed) = source.committed().await
    {
        progress_bar("archiving {exclusion:40} {pos} of {len} operations", committed)
    } else {
        ProgressBar::hidden()
    };
    let archiver = ClusterArchiver {
        source: &source,
        store,
        settings: ArchiverConfig {
            flush_interval: arguments.flush_interval,
            snapshot_every: arguments.snapshot_every,
            keep: arguments.keep.as_ref().map(|keep| keep.period),
            erase_after: arguments.erase_after,
            once: arguments.once,
        },
        wall: || milliseconds(SystemTime::now()),
    };
    let stop = async {
        signals.next().await;
    };
    let mut output = BufferedStdout::stdout();
    let mut records = RecordPrinter::new(common.output);
    let mut printed = Ok(());
    let mut report = |event| {
        note(&event);
        if printed.is_ok()
            && let Some(view) = describe(store, archiver.settings, event)
        {
            exclusion.set_position(view.index.unwrap_or(0).max(exclusion.position()));
            printed = exclusion.suspend(|| print(common.output, &mut output, &mut records, &view));
        }
    };
    let ended = Box::pin(archiver.run(stop, &mut report)).await;
    exclusion.finish_and_clear();
    ended?;
    printed
}

fn print(
    format: OutputFormat,
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
    view: &ArchiverEventView,
) -> Result<(), CliError> {
    match format {
        OutputFormat::Table => {
            let prefix = LogDestination::of(std::io::stdout()).prefix(view.priority);
            output.line(&format!("{prefix}{}", view.message))?;
        }
        OutputFormat::Raw => output.line(&view.index.unwrap_or(0).to_string())?,
        OutputFormat::Json | OutputFormat::Yaml => records.record(output, view, &[], b"")?,
    }
    output.flush()
}

fn priority(event: &ArchiverEvent) -> JournalPriority {
    match event {
        ArchiverEvent::Missed(2.., _) | ArchiverEvent::Unrestorable(_) | ArchiverEvent::ErasureProblem(_) => {
            JournalPriority::Error
        }
        ArchiverEvent::Missed(..)
        | ArchiverEvent::WithoutAttributes(..)
        | ArchiverEvent::Expired { .. }
        | ArchiverEvent::NoSnapshot(_)
        | ArchiverEvent::ConsumersProblem(_)
        | ArchiverEvent::NotDeleted(_)
        | ArchiverEvent::CannotErase(_)
        | ArchiverEvent::Failing(_) => JournalPriority::Warning,
        _ => JournalPriority::Info,
    }
}

/// `None` for events that only the status shows.
fn describe(
    store: &ArchiveStore,
    settings: ArchiverConfig,
    event: ArchiverEvent,
) -> Option<ArchiverEventView> {
    let keep = settings
        .keep
        .filter(|_| matches!(event, ArchiverEvent::Begun(..)));
    let url = store.url();
    let priority = priority(&event);
    let (event, index, message) = match event {
        ArchiverEvent::Size(_)
        | ArchiverEvent::Deleted(0)
        | ArchiverEvent::Restorable
        | ArchiverEvent::ConsumersProblem(None)
        | ArchiverEvent::ErasureProblem(None) => {
            return None;
        }
        ArchiverEvent::Begun(cluster, end) => {
            let from = end.index + 1;
            let message = format!(
                "archiving cluster {} to {url}, from operation {from} on",
                text::id(cluster)
            );
            ("begun", Some(end.index), message)
        }
        ArchiverEvent::Archived(end) => (
            "archived",
            Some(end.index),
            format!("archived the operations up to {}", end.index),
        ),
        ArchiverEvent::Missed(1, last) => (
            "missed",
            Some(last),
            format!(
                "the archive begins after operation {last}: the replicators do not have all earlier operations"
            ),
        ),
        ArchiverEvent::Missed(first, last) => {
            let message = format!(
                "operations {first} to {last} are missing: the replicators dropped them before they were archived; raise their --retain flags"
            );
            ("missed", Some(last), message)
        }
        ArchiverEvent::WithoutAttributes(first, last) => (
            "without-attributes",
            Some(last),
            format!(
                "operations {first} to {last} stay without subject, headers, time and submitter: an archiver of an earlier version wrote \
                 them, and the replicators have dropped them"
            ),
        ),
        ArchiverEvent::Expired {
            operations,
            first,
            last,
        } => (
            "expired",
            Some(last),
            format!(
                "{} between {first} and {last} had expired before they were archived, and are stored as holes: keep the archiver \
                 running, or raise the age in --expire; if these objects were lost and you have copies, replace the new objects by them",
                count(operations, "operation")
            ),
        ),
        ArchiverEvent::Snapshot(position) => (
            "snapshot",
            Some(position.index),
            format!("archived a snapshot after operation {}", position.index),
        ),
        ArchiverEvent::NoSnapshot(error) => (
            "no-snapshot",
            None,
            format!("there is no new snapshot, and operations are archived nevertheless: {error}"),
        ),
        ArchiverEvent::ConsumersProblem(Some(error)) => (
            "no-consumers",
            None,
            format!(
                "the positions of consumers or of the executor are not archived, and operations are archived nevertheless: {error}"
            ),
        ),
        ArchiverEvent::Deleted(objects) => {
            let message = format!(
                "deleted {}, which are older than --keep",
                count(objects, "object")
            );
            ("deleted", None, message)
        }
        ArchiverEvent::NotDeleted(error) => ("not-deleted", None, format!("old objects remain: {error}")),
        ArchiverEvent::Unrestorable(error) => {
            ("unrestorable", None, format!("repairing the archive: {error}"))
        }
        ArchiverEvent::Repaired(first, last) => (
            "repaired",
            None,
            format!("operations {first} to {last} had disappeared from {url}, and are archived again"),
        ),
        ArchiverEvent::ErasureStored(index) => (
            "erasure-stored",
            Some(index),
            format!(
                "stored erasure {index}: its data stay in the objects for {}",
                humantime::format_duration(settings.erase_after)
            ),
        ),
        ArchiverEvent::ErasureApplied(index) => (
            "erasure-applied",
            Some(index),
            format!("removed the data of erasure {index}"),
        ),
        ArchiverEvent::ErasureProblem(Some(error)) => {
            ("not-erased", None, format!("erased data remain: {error}"))
        }
        ArchiverEvent::CannotErase(error) => (
            "cannot-erase",
            None,
            format!("a trial has failed, so an erasure may not finish in this bucket: {error}"),
        ),
        ArchiverEvent::Failing(error) => ("failing", None, format!("trying again: {error}")),
    };
    Some(ArchiverEventView {
        event,
        index,
        message,
        priority,
        keep_seconds: keep.map(|keep| keep.as_secs_f64()),
    })
}
