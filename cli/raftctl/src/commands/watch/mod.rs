//! `watch`: prints committed operations.

mod last;
mod resume_file;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use raftlog_client::{Batch, Error, OperationLog, Options, Watch};

use crate::{
    common::Common,
    failure::Failure,
    flags::duration,
    logged_operation,
    output::{Output, Records},
    replicators,
};
use resume_file::ResumeFile;

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchArgs {
    /// Index of the first operation to print [default: the first operation that the cluster still holds]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Continue after the operation with this `resume_token` in the output of -o json
    #[arg(long, value_name = "TOKEN", conflicts_with = "from", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    resume: Option<String>,
    /// Store the position of the output in FILE, and continue from the position that it already holds; --from applies only
    /// if it holds none
    #[arg(long, value_name = "FILE", conflicts_with = "resume")]
    resume_file: Option<PathBuf>,
    /// Start with the last N committed operations, like `tail`. N is a count, as in `archive read --tail`; `archive read --last` takes
    /// an index, like --to
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "resume", "resume_file"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    last: Option<u64>,
    /// Stop after the operation with this index
    #[arg(long, value_name = "INDEX", conflicts_with = "resume_file", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
    /// Stop after N operations
    #[arg(long, value_name = "N", conflicts_with = "resume_file", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Keep printing operations as they are committed
    #[arg(short, long)]
    follow: bool,
    /// Stop at the last operation that the replicator holds, which may lag behind the leader
    #[arg(long, conflicts_with = "follow")]
    stale: bool,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

/// Prints committed operations, up to the present or continuously.
pub(crate) async fn run(common: &Common, arguments: &WatchArgs) -> Result<(), Failure> {
    if let (Some(from), Some(to)) = (arguments.from, arguments.to)
        && from > to
    {
        return Err(Failure::usage(format!(
            "--from {from} is after --to {to}, so the range is empty: give the lower index to --from"
        )));
    }
    let options = Options {
        timeout: arguments.timeout,
        ..Options::default()
    };
    let replicators = replicators::find(common, arguments.timeout).await?.endpoints;
    let log = common.log_of(replicators.clone(), options)?;
    let file = arguments.resume_file.as_deref().map(ResumeFile::new);
    let stored = file.as_ref().map_or(Ok(None), ResumeFile::token)?;
    let is_stored = stored.is_some();
    let token = arguments.resume.clone().or(stored);
    let (from, mut to) = (arguments.from, arguments.to.unwrap_or(u64::MAX));
    let start = match arguments.last {
        Some(count) => {
            let last = last::committed_index(&log, &replicators, arguments).await?;
            let first = last.saturating_sub(count) + 1;
            if first > to {
                return Err(Failure::failed(format!(
                    "--last {count} starts at index {first}, after --to {to}: give --from instead of --last, or a higher --to"
                )));
            }
            if !arguments.follow {
                to = to.min(last);
            }
            Start::Held(first)
        }
        None => from.map_or(Start::Held(1), Start::Exactly),
    };
    let start = token.map_or(start, Start::After);
    let mut remaining = arguments.limit.unwrap_or(u64::MAX);
    if to == 0 {
        // The log is empty.
        return Ok(());
    }
    let begun = begin(&log, arguments, start).await;
    let (mut watch, mut next) = begun.map_err(|failure| match &file {
        Some(file) if is_stored => failure.with_note(&file.origin()),
        _ => failure,
    })?;
    let (mut output, mut records) = (Output::stdout(), Records::new(common.output));
    while let Some(batch) = next {
        let last = batch.operations.last().map(|last| last.index);
        for operation in &batch.operations {
            if operation.index > to || remaining == 0 {
                return output.flush();
            }
            remaining -= 1;
            let token = batch
                .resume_token
                .clone()
                .filter(|_| Some(operation.index) == last);
            logged_operation::print(operation, token, &mut output, &mut records)?;
        }
        if last >= Some(to) || remaining == 0 {
            break;
        }
        if arguments.follow {
            output.flush()?;
        }
        // The position is stored after the output, so that a crash in between repeats operations instead of losing them.
        if let Some(file) = &file {
            output.sync()?;
            file.store(batch.resume_token.as_deref())?;
        }
        next = watch.next().await?;
    }
    output.flush()
}

/// The place in the log where a watch starts.
enum Start {
    /// After the operations that were read with this token.
    After(String),
    /// At this index. It is an error if the operation is no longer held.
    Exactly(u64),
    /// At this index, or at the first later operation that is still held.
    Held(u64),
}

/// Starts a watch and waits for its first batch.
async fn begin(
    log: &OperationLog,
    arguments: &WatchArgs,
    start: Start,
) -> Result<(Watch, Option<Batch>), Failure> {
    let (mut from, is_exact) = match start {
        Start::After(token) => {
            let mut watch = log.resume(token, !arguments.follow, arguments.stale);
            let first = watch.next().await?;
            return Ok((watch, first));
        }
        Start::Exactly(from) => (from, true),
        Start::Held(from) => (from, false),
    };
    let to = arguments.to.unwrap_or(u64::MAX);
    loop {
        let mut watch = log.watch(from, !arguments.follow, arguments.stale);
        match watch.next().await {
            Err(Error::NoLongerHeld { first_index, .. })
                if !is_exact && first_index > from && first_index <= to =>
            {
                eprintln!(
                    "raftctl: starting at index {first_index}, as the replicators have dropped earlier operations; their --retain flags \
                     say how many they keep"
                );
                from = first_index;
            }
            first => return Ok((watch, first?)),
        }
    }
}
