//! `import`: appends the events of an export, in order, and each once however often the command runs.
//!
//! The log is the only record of progress. A run skips the operations whose originals or copies it finds in the log, and appends the
//! others, one submission at a time. The submission of a killed run may still arrive after that search. So a submission is named after the
//! input up to its first operation: the cluster accepts each name once, and a run that comes second searches again.
//!
//! A log cannot be corrected. So the whole input is read first, and a pipe is kept for that. Then comes a pass that appends nothing, and that
//! gives all warnings and rejections. Schedules are set last.

mod candidates;
mod duplicates;
mod events;
mod evidence;
mod fingerprint;
mod formats;
mod horizon;
mod input;
mod notices;
mod operation;
mod overlap;
mod pass;
mod pass_kind;
mod permission;
mod progress;
mod reader;
mod retention;
mod schedules;
mod search;
mod source;
mod splitter;
mod submission;
mod summary;
mod survey;
mod tags;

use std::{cell::RefCell, fs::File, path::PathBuf, sync::Arc, time::Duration};

use clap::Args;
use raftlog_client::{Client, Error};
use raftlog_process::signals::ShutdownSignals;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::failure::CliError,
};
use formats::{DeletedEvents, ImportFormat};
use pass::ImportPass;
use pass_kind::ImportPassKind;
use progress::ImportProgress;
use schedules::ImportScheduleCopier;
use source::ImportSource;

/// After this time, the user learns that the import waits for the end of a pipe.
const PIPE_NOTICE_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct ImportArgs {
    /// File with JSON objects or an array of them, which may be compressed with gzip; `-` is standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Format of the input; raftlog is what raftctl and the HTTP API print [default: recognized by the fields]
    #[arg(long, value_enum, value_name = "FORMAT", ignore_case = true)]
    format: Option<ImportFormat>,
    /// Give each event that has this header the tag HEADER:VALUE; can be repeated
    #[arg(long, value_name = "HEADER", value_parser = tags::header_name)]
    tag_from: Vec<String>,
    /// Append nothing, and only check and count
    #[arg(long)]
    dry_run: bool,
    /// Append each line as soon as it arrives, for an input that does not end. An error then leaves the lines before it in the log
    #[arg(long)]
    follow: bool,
    /// Import only the events, and leave pending schedules behind
    #[arg(long)]
    skip_schedules: bool,
    /// Append an operation even if the log or the input has a later one of its subject before it
    #[arg(long)]
    allow_reordering: bool,
    /// Append a line that may have been imported before: it equals one without a time, or its copy may have expired or been erased
    #[arg(long)]
    allow_repeats: bool,
    /// Import even if events are missing, such as a page of a feed
    #[arg(long)]
    allow_gaps: bool,
    /// Neither warn nor fail if the cluster drops the imported operations, as one with a cap does
    #[arg(long)]
    allow_dropping: bool,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

pub(crate) async fn run(common: &CommandContext, arguments: &ImportArgs) -> Result<(), CliError> {
    let file = source::open(&arguments.file)?;
    let client = common.client_with_timeout(arguments.timeout)?;
    let mut signals = ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}; see ulimit -n")))?;
    let progress = RefCell::new(ImportProgress::new(&file, arguments));
    let ended = tokio::select! {
        ended = Box::pin(import(&client, file, arguments, &progress)) => ended.map_err(|error| progress.borrow().failure(error)),
        signal = signals.next() => Err(progress.borrow().interruption(signal)),
        never = progress::show(&progress) => match never {},
    };
    let mut progress = progress.into_inner();
    progress.finish();
    let dropped_through = ended?;
    progress.print_summary(common.output)?;
    match dropped_through {
        None => Ok(()),
        Some(index) => Err(CliError::failed(format!(
            "the cluster has already dropped the imported operations up to index {index}: {}",
            retention::ADVICE
        ))),
    }
}

/// Returns the last dropped index if imported operations are gone already.
async fn import(
    client: &Client,
    file: File,
    arguments: &ImportArgs,
    progress: &RefCell<ImportProgress>,
) -> Result<Option<u64>, Error> {
    let pass = async |kind: ImportPassKind, source: &ImportSource, deleted: &Arc<DeletedEvents>| {
        let parts = reader::start(source.rewound()?, arguments, Arc::clone(deleted))?;
        Box::pin(ImportPass::new(kind, client, parts, arguments, progress).run()).await
    };
    if arguments.follow {
        let kind = if arguments.dry_run {
            ImportPassKind::Check
        } else {
            ImportPassKind::Append
        };
        pass(kind, &ImportSource::live(file), &Arc::default()).await?;
    } else {
        let is_pipe = !source::is_regular(&file);
        let notice = async {
            tokio::time::sleep(PIPE_NOTICE_DELAY).await;
            progress.borrow().print(
                "waiting for the end of the input, to check it as a whole; --follow appends each line as it arrives",
            );
            std::future::pending::<std::convert::Infallible>().await
        };
        let (source, survey) = tokio::select! {
            surveyed = survey::run(file, arguments) => surveyed?,
            never = notice, if is_pipe => match never {},
        };
        for warning in survey.tags.warnings() {
            progress.borrow().print(&warning);
        }
        let mut schedules = ImportScheduleCopier::new(client, arguments, survey.schedules);
        for kind in [ImportPassKind::Check, ImportPassKind::Append] {
            pass(kind, &source, &survey.deleted).await?;
            let latest_micros = progress.borrow().latest_micros();
            let counts = Box::pin(schedules.run(kind, latest_micros)).await?;
            progress.borrow_mut().record_schedules(counts);
            let has_work = progress.borrow().has_work();
            if kind == ImportPassKind::Check && has_work && survey.tags.has_tags {
                tags::check_support(client).await?;
            }
            if arguments.dry_run || !has_work {
                break;
            }
        }
    }
    let endangered = progress.borrow().first_droppable_index();
    match endangered {
        Some(index) => retention::dropped_through(client, index).await,
        None => Ok(None),
    }
}
