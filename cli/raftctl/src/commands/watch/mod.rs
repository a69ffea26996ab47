//! `watch`: prints committed operations.

mod last;
mod resume_file;

use std::{
    ops::RangeInclusive,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use clap::{Args, builder::NonEmptyStringValueParser};
use raftlog_client::{Batch, Error, OperationLog, Options, Selection, Watch};
use raftlog_proto::FILTERS_MAX;
use serde::Serialize;

use crate::{
    cluster::{replicators, retained::is_expired},
    operation::{
        logged_operation::{self, OperationColumns},
        omitted_schedules::{self, ExportEnd, OmittedSchedules},
    },
    settings::{
        common::CommandContext,
        flags::{self, duration, subject},
        tags::TagFilterFlags,
    },
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, RecordPrinter},
        wildcards,
    },
};
use resume_file::WatchResumeFile;

#[derive(Clone, Debug, Args)]
pub(crate) struct WatchArgs {
    /// Print only operations with this subject; can be repeated, and combined with --prefix
    #[arg(long = "subject", value_name = "SUBJECT", value_parser = subject)]
    subjects: Vec<String>,
    /// Print only operations whose subject begins with PREFIX; can be repeated
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = subject)]
    prefixes: Vec<String>,
    #[command(flatten)]
    tags: TagFilterFlags,
    /// Index of the first operation to print [default: the first operation that the cluster still holds; with a filter 1, so
    /// that the command fails instead of printing a part of the history]
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    from: Option<u64>,
    /// Start with the first operation at or after a time (RFC 3339; UTC without an offset), or since a duration such as 15m or 2d ago
    #[arg(long, value_name = "TIME|DURATION", conflicts_with_all = ["resume", "last"], value_parser = flags::past_time)]
    since: Option<SystemTime>,
    /// Continue after the operation with this `resume_token` in the output of -o json
    #[arg(long, value_name = "TOKEN", conflicts_with = "from", value_parser = NonEmptyStringValueParser::new())]
    resume: Option<String>,
    /// Store the position of the output in FILE, and continue from the position that it already holds; --from and --since
    /// apply only if it holds none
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
    /// Stop before the first operation at or after a time, given as for --since
    #[arg(long, value_name = "TIME|DURATION", conflicts_with = "follow", value_parser = flags::past_time)]
    until: Option<SystemTime>,
    /// Stop after N operations
    #[arg(long, value_name = "N", conflicts_with = "resume_file", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Keep printing operations as they are committed
    #[arg(short, long)]
    follow: bool,
    /// End with a line that has the index through which the log was read, for `submit --unchanged-since`
    #[arg(long, conflicts_with_all = ["follow", "limit", "to"])]
    searched_through: bool,
    /// Do not ask the leader, so the replicator may lack the latest operations and erasures
    #[arg(long)]
    stale: bool,
    /// Pass over expired operations instead of failing [default: true, but false with --resume or a position in --resume-file]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          hide_possible_values = true)]
    skip_expired: Option<bool>,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

impl WatchArgs {
    fn has_filter(&self) -> bool {
        !self.subjects.is_empty() || !self.prefixes.is_empty() || !self.tags.is_empty()
    }

    /// `None` if the output has no end.
    fn export_end(&self) -> Option<ExportEnd> {
        (!self.follow).then_some(ExportEnd {
            to: self.to,
            is_limited: self.limit.is_some() || self.until.is_some(),
            is_stale: self.stale,
        })
    }

    fn selection(&self) -> Selection {
        let selection = Selection::new()
            .allow_stale(self.stale)
            .skip_expired(self.skip_expired != Some(false));
        let selection = self.since.into_iter().fold(selection, Selection::since);
        let selection = self.until.into_iter().fold(selection, Selection::until);
        let alternatives = self.tags.alternatives().iter().map(|set| set.tags().iter());
        let selection = alternatives.fold(selection, Selection::tags);
        let selection = self.subjects.iter().fold(selection, Selection::subject);
        self.prefixes.iter().fold(selection, Selection::prefix)
    }

    /// The indexes that the command prints if it leaves none out. A start that only the replicator knows counts as index 1.
    fn range_without_gaps(&self) -> RangeInclusive<u64> {
        let first = self.from.filter(|_| self.resume_file.is_none()).unwrap_or(1);
        let last = (first - 1).saturating_add(self.limit.unwrap_or(u64::MAX));
        first..=last.min(self.to.unwrap_or(u64::MAX))
    }

    fn check(&self) -> Result<(), CliError> {
        if let (Some(from), Some(to)) = (self.from, self.to)
            && from > to
        {
            return Err(CliError::usage(format!(
                "--from {from} is after --to {to}, so the range is empty: give the lower index to --from"
            )));
        }
        if let (Some(since), Some(until)) = (self.since, self.until)
            && since > until
        {
            return Err(CliError::usage(
                "--since is after --until, so the range is empty: give the earlier time, or the longer duration, to --since",
            ));
        }
        if self.subjects.len() + self.prefixes.len() > FILTERS_MAX {
            return Err(CliError::usage(format!(
                "at most {FILTERS_MAX} of --subject and --prefix are allowed together: give a shorter --prefix that covers several"
            )));
        }
        Ok(())
    }
}

/// Prints committed operations, up to the present or continuously.
pub(crate) async fn run(common: &CommandContext, arguments: &WatchArgs) -> Result<(), CliError> {
    arguments.check()?;
    let tags = arguments.tags.filter()?;
    let options = Options {
        timeout: arguments.timeout,
        ..Options::default()
    };
    let replicators = replicators::find_any(common, arguments.timeout).await?;
    let log = common.log_of(replicators.clone(), options)?;
    let mut printer = WatchPrinter::new(common.output, arguments);
    let stored = printer.file.as_ref().map_or(Ok(None), WatchResumeFile::token)?;
    let origin = printer
        .file
        .as_ref()
        .filter(|_| stored.is_some())
        .map(WatchResumeFile::origin);
    let start = match (arguments.resume.clone().or(stored), arguments.last) {
        (Some(token), _) => WatchStartPosition::After(token),
        (None, Some(count)) if arguments.has_filter() || arguments.until.is_some() => {
            let selection = arguments.selection().to_index(arguments.to.unwrap_or(0));
            let mut read = log.read_selected(selection.last(count));
            let (first, searched) = last::first_match(&mut read).await?;
            printer.note_expired(&read);
            if !arguments.follow {
                printer.to = printer.to.min(searched);
            }
            if first.is_none() && printer.is_done(searched) {
                return printer.finish(searched.min(arguments.to.unwrap_or(u64::MAX)));
            }
            WatchStartPosition::Exactly(first.unwrap_or(searched.saturating_add(1)))
        }
        (None, Some(count)) => {
            let last = last::committed_index(&log, &replicators, arguments).await?;
            let first = Box::pin(last::first_of_last_kept(&log, arguments, last, count)).await?;
            let to = printer.to;
            if first > to {
                return Err(CliError::failed(format!(
                    "--last {count} starts at index {first}, after --to {to}: give --from instead of --last, or a higher --to"
                )));
            }
            if !arguments.follow {
                printer.to = to.min(last);
            }
            if printer.to == 0 {
                // The log is empty.
                return printer.finish(0);
            }
            WatchStartPosition::AtOrAfter(first)
        }
        (None, None) if arguments.has_filter() => WatchStartPosition::Exactly(arguments.from.unwrap_or(1)),
        (None, None) => arguments
            .from
            .map_or(WatchStartPosition::AtOrAfter(1), WatchStartPosition::Exactly),
    };
    let (watch, first) = begin(&log, arguments, start)
        .await
        .map_err(|failure| match &origin {
            Some(origin) => failure.with_note(origin),
            None => failure,
        })?;
    let omitted = OmittedSchedules::of_tagged_filter(&arguments.subjects, &arguments.prefixes, tags);
    if common.output == OutputFormat::Json
        && let Some(end) = arguments.export_end()
        && Box::pin(omitted.may_be_pending(&log, end)).await
    {
        printer.omitted_schedules = omitted.prefixes;
    }
    let searched = printer.print(watch, first).await?;
    printer.finish(searched)
}

/// Prints operations within the limits of the command.
struct WatchPrinter<'a> {
    arguments: &'a WatchArgs,
    format: OutputFormat,
    output: BufferedStdout,
    records: RecordPrinter,
    file: Option<WatchResumeFile>,
    /// The highest index to print.
    to: u64,
    /// The number of operations that may still be printed.
    remaining: u64,
    /// Nothing has matched so far, and the user has not been told about wildcards.
    may_hint: bool,
    /// The user has been told of the expired operations up to this index.
    expired_through: u64,
    /// The requested indexes, without those at their beginning that have arrived with no gap.
    possibly_skipped: RangeInclusive<u64>,
    /// The prefixes of pending schedules that the filter lacks, until a line has named them.
    omitted_schedules: Vec<String>,
}

#[derive(Serialize)]
struct WatchProgressJson {
    searched_through: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_through: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omits_schedules: Vec<String>,
}

impl<'a> WatchPrinter<'a> {
    fn new(format: OutputFormat, arguments: &'a WatchArgs) -> Self {
        Self {
            arguments,
            format,
            output: BufferedStdout::stdout(),
            records: RecordPrinter::new(format),
            file: arguments.resume_file.as_deref().map(WatchResumeFile::new),
            to: arguments.to.unwrap_or(u64::MAX),
            remaining: arguments.limit.unwrap_or(u64::MAX),
            may_hint: true,
            expired_through: 0,
            possibly_skipped: arguments.range_without_gaps(),
            omitted_schedules: Vec::new(),
        }
    }

    fn is_done(&self, searched: u64) -> bool {
        searched >= self.to || self.remaining == 0
    }

    fn hint(&mut self) {
        if std::mem::take(&mut self.may_hint) {
            wildcards::warn(self.arguments.subjects.iter().chain(&self.arguments.prefixes));
        }
    }

    fn note_arrived(&mut self, batch: &Batch) {
        for operation in &batch.operations {
            if operation.index == *self.possibly_skipped.start() {
                self.possibly_skipped.next();
            }
        }
    }

    /// A watch has no last index, so it also reports expired operations after those that the command prints.
    fn note_expired(&mut self, watch: &Watch) {
        let passed = watch.searched_through().unwrap_or(u64::MAX);
        let has_gap = !self.possibly_skipped.is_empty() && *self.possibly_skipped.start() <= passed;
        if has_gap && watch.expired_through() > self.expired_through {
            self.expired_through = watch.expired_through();
            eprintln!(
                "raftctl: skipping expired operations through index {}; `raftctl expiry status` shows the rules",
                self.expired_through
            );
        }
    }

    /// Prints a first batch and the rest of its watch. Returns the index through which the log was read.
    async fn print(&mut self, mut watch: Watch, mut next: Option<Batch>) -> Result<u64, CliError> {
        let searched = |watch: &Watch| watch.searched_through().unwrap_or(0);
        while let Some(batch) = next {
            self.note_arrived(&batch);
            self.note_expired(&watch);
            self.deliver(&batch)?;
            self.may_hint &= batch.operations.is_empty();
            if searched(&watch) >= batch.commit_index {
                self.hint();
            }
            if self.is_done(watch.next_index().map_or(0, |next| next.saturating_sub(1))) {
                break;
            }
            if self.arguments.follow {
                self.output.flush()?;
            }
            // The position is stored after the output, so that a crash in between repeats operations instead of losing them.
            if let Some(file) = &mut self.file {
                self.output.fsync()?;
                file.store(batch.resume_token.as_deref())?;
            }
            next = watch.next_or_progress().await.map_err(read_failure)?;
        }
        self.note_expired(&watch);
        Ok(searched(&watch).min(self.to))
    }

    /// A pipe or a terminal may take long for a batch, and this process may be killed meanwhile. So there the position moves with each
    /// operation. It moves back if the reader goes away, because the pipe loses what it holds.
    fn deliver(&mut self, batch: &Batch) -> Result<(), CliError> {
        let before = match &self.file {
            Some(file) if batch.operations.len() > 1 && BufferedStdout::file()?.is_none() => file.token()?,
            _ => return self.print_batch(batch, WatchResumeSavePolicy::AfterBatch),
        };
        let printed = self.print_batch(batch, WatchResumeSavePolicy::AfterEachOperation);
        if let (Err(_), Some(file)) = (&printed, &mut self.file) {
            file.advance(&before.unwrap_or_default())?;
        }
        printed
    }

    fn print_batch(&mut self, batch: &Batch, advance: WatchResumeSavePolicy) -> Result<(), CliError> {
        let columns = if !self.arguments.tags.is_empty() {
            OperationColumns::WithSubjectsAndTags
        } else if self.arguments.has_filter() {
            OperationColumns::WithSubjects
        } else {
            OperationColumns::Usual
        };
        let last = batch.operations.last().map(|last| last.index);
        for operation in &batch.operations {
            if operation.index > self.to || self.remaining == 0 {
                break;
            }
            self.remaining -= 1;
            // The token of the batch also passes the operations that a filter has left out, which may be dropped soon.
            let of_batch = batch
                .resume_token
                .as_ref()
                .filter(|_| Some(operation.index) == last);
            let token = of_batch
                .or(Some(&operation.resume_token))
                .filter(|token| !token.is_empty());
            let omitted = std::mem::take(&mut self.omitted_schedules);
            let output = &mut self.output;
            let records = &mut self.records;
            if omitted.is_empty() {
                logged_operation::print_with(columns, operation, token.cloned(), output, records)?;
            } else {
                logged_operation::print_omitting_schedules(
                    &omitted,
                    operation,
                    token.cloned(),
                    output,
                    records,
                )?;
            }
            if advance == WatchResumeSavePolicy::AfterEachOperation
                && let Some(file) = &mut self.file
                && let Some(token) = token
            {
                self.output.flush()?;
                file.advance(token)?;
            }
        }
        Ok(())
    }

    fn finish(mut self, searched_through: u64) -> Result<(), CliError> {
        self.hint();
        if !self.arguments.searched_through {
            if !self.omitted_schedules.is_empty() {
                omitted_schedules::warn(&self.omitted_schedules);
            }
            return self.output.flush();
        }
        if self.format == OutputFormat::Table {
            self.output
                .line(&format!("searched through index {searched_through}"))?;
        } else {
            let raw = searched_through.to_string();
            self.records.record(
                &mut self.output,
                &WatchProgressJson {
                    searched_through,
                    expired_through: Some(self.expired_through).filter(|through| *through > 0),
                    omits_schedules: self.omitted_schedules,
                },
                &[],
                raw.as_bytes(),
            )?;
        }
        self.output.flush()
    }
}

/// The moments at which the position in the resume file moves on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchResumeSavePolicy {
    AfterBatch,
    AfterEachOperation,
}

/// The position in the log where a watch starts.
enum WatchStartPosition {
    /// After the operations that were read with this token.
    After(String),
    /// At this index. It is an error if the operation is no longer held.
    Exactly(u64),
    /// At this index, or at the first later operation that is still held.
    AtOrAfter(u64),
}

/// A watch that starts at the first retained operation waits for unresponsive replicators only for this part of its timeout, so that it
/// stays usable during an outage.
const HOLDER_WAIT_DIVISOR: u32 = 3;

/// Expired operations have the exit code of dropped ones, because scripts repeat a command that was only rejected.
fn read_failure(error: Error) -> CliError {
    if is_expired(&error) {
        CliError::failed(error)
    } else {
        error.into()
    }
}

/// Starts a watch and waits for its first batch.
async fn begin(
    log: &OperationLog,
    arguments: &WatchArgs,
    start: WatchStartPosition,
) -> Result<(Watch, Option<Batch>), CliError> {
    let is_exact = matches!(start, WatchStartPosition::Exactly(_));
    let mut from = match start {
        WatchStartPosition::After(token) => {
            let selection = arguments
                .selection()
                .skip_expired(arguments.skip_expired == Some(true));
            let mut watch = log.watch_selected(selection.resume(token), !arguments.follow);
            let first = watch.next_or_progress().await.map_err(read_failure)?;
            return Ok((watch, first));
        }
        WatchStartPosition::Exactly(from) | WatchStartPosition::AtOrAfter(from) => from,
    };
    let to = arguments.to.unwrap_or(u64::MAX);
    let holder_wait = if is_exact {
        arguments.timeout
    } else {
        arguments.timeout / HOLDER_WAIT_DIVISOR
    };
    let log = log.clone().waiting_for_holders(holder_wait);
    loop {
        let mut watch = log.watch_selected(arguments.selection().from_index(from), !arguments.follow);
        match watch.next_or_progress().await {
            Err(Error::NoLongerHeld { first_index, .. })
                if !is_exact && first_index > from && first_index <= to =>
            {
                eprintln!(
                    "raftctl: starting at index {first_index}, as the replicators have dropped earlier operations; their --retain flags \
                     say how many they keep, and one that does not answer may keep more"
                );
                from = first_index;
            }
            // A watch has no last index, so the expired operations may be after --to. A read fails only at those in its range.
            Err(error) if is_expired(&error) && arguments.to.is_some() => {
                let mut read = log.read_selected(arguments.selection().from_index(from).to_index(to));
                let first = Box::pin(read.next_or_progress()).await.map_err(read_failure)?;
                return Ok((read, first));
            }
            first => return Ok((watch, first.map_err(read_failure)?)),
        }
    }
}
