//! `import`: appends the events of an export, in order, and each once however often the command runs.
//!
//! The log is the only record of progress. A run skips the operations whose originals or copies it finds in the log, and appends the
//! others, one submission at a time. The submission of a killed run may still arrive after that search. So a submission is named after the
//! input up to its first operation: the cluster accepts each name once, and a run that comes second searches again.
//!
//! A log cannot be corrected. So a file first gets a pass that appends nothing, and that gives all warnings and rejections.

mod candidates;
mod evidence;
mod fingerprint;
mod formats;
mod input;
mod notices;
mod operation;
mod overlap;
mod pass;
mod progress;
mod reader;
mod retention;
mod search;
mod splitter;
mod submission;

use std::{
    cell::RefCell,
    fs::File,
    io::{self, Seek as _, SeekFrom},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use clap::Args;
use raftlog_client::{Client, Error};
use raftlog_process::signals::ShutdownSignals;

use crate::{
    settings::{common::CommandContext, flags::duration},
    terminal::failure::CliError,
};
use formats::ImportFormat;
use pass::{ImportPass, ImportPassKind};
use progress::ImportProgress;

#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// File with JSON objects or an array of them, which may be compressed with gzip; `-` is standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Format of the input; raftlog is what raftctl and the HTTP API print [default: recognized by the fields]
    #[arg(long, value_enum, value_name = "FORMAT", ignore_case = true)]
    format: Option<ImportFormat>,
    /// Append nothing, and only check and count
    #[arg(long)]
    dry_run: bool,
    /// Append an operation even if the log already has a later one of its subject from the same input
    #[arg(long)]
    allow_reordering: bool,
    /// Neither warn nor fail if the cluster drops the imported operations, as one without --retain-all does
    #[arg(long)]
    allow_dropping: bool,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

pub(crate) async fn run(common: &CommandContext, arguments: &ImportArgs) -> Result<(), CliError> {
    let file = Arc::new(reader::open(&arguments.file)?);
    let client = common.client_with_timeout(arguments.timeout)?;
    let mut signals = ShutdownSignals::listen()
        .map_err(|error| CliError::failed(format!("cannot listen for signals: {error}; see ulimit -n")))?;
    let progress = RefCell::new(ImportProgress::new(&file, arguments));
    let ended = tokio::select! {
        ended = Box::pin(import(&client, &file, arguments, &progress)) => ended.map_err(|error| progress.borrow().failure(error)),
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
    file: &Arc<File>,
    arguments: &ImportArgs,
    progress: &RefCell<ImportProgress>,
) -> Result<Option<u64>, Error> {
    let pass = async |kind: ImportPassKind| {
        let parts = reader::start(Arc::clone(file), arguments.format)?;
        Box::pin(ImportPass::new(kind, client, parts, arguments, progress).run()).await
    };
    if arguments.dry_run {
        return pass(ImportPassKind::Check).await.map(|()| None);
    }
    if file.metadata().is_ok_and(|metadata| metadata.is_file()) {
        let unseekable = |error: io::Error| {
            Error::Failed(format!(
                "cannot read the input twice: {error}; pass it through a pipe"
            ))
        };
        let start = file.as_ref().stream_position().map_err(unseekable)?;
        match pass(ImportPassKind::Check).await {
            // A bad line may show that the data of the others are no base64 either.
            Err(error) if progress.borrow().has_guessed(ImportFormat::Jetstream) => return Err(error),
            // The lines before a bad one are imported.
            Ok(()) | Err(Error::Invalid(_)) if progress.borrow().is_ready_to_append() => {}
            checked => return checked.map(|()| None),
        }
        file.as_ref().seek(SeekFrom::Start(start)).map_err(unseekable)?;
    }
    pass(ImportPassKind::Append).await?;
    let endangered = progress.borrow().first_droppable_index();
    match endangered {
        Some(index) => retention::dropped_through(client, index).await,
        None => Ok(None),
    }
}
