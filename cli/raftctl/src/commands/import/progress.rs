//! Counts the operations of an import, and reports them while it runs and at its end.

use std::{
    cell::RefCell,
    convert::Infallible,
    fs::{File, Metadata},
    io::{Write as _, stderr},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use indicatif::ProgressBar;
use raftlog_client::Error;

use super::{
    ImportArgs,
    candidates::ImportDedupCandidatePool,
    evidence::UnverifiedImportDuplicates,
    notices::{IGNORED_FIELDS_MAX, ImportNotices},
    operation::{ImportDedupCandidateKind, ImportDedupHeaderState, ImportOperation},
    pass_kind::ImportPassKind,
    reader::ImportInputBatch,
    schedules::ImportScheduleCounts,
    summary::ImportSummary,
};
use crate::terminal::{
    failure::CliError,
    output::{self, BufferedStdout, OutputFormat},
    text,
};

const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// Without a terminal, each report is a line of its own.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
const DAY: Duration = Duration::from_hours(24);

pub(super) struct ImportProgress {
    arguments: ImportArgs,
    pass: ImportPassKind,
    /// The latest time of the operations so far.
    latest_micros: u64,
    notices: ImportNotices,
    summary: ImportSummary,
    /// The line of the last operation that is known to be in the log; 0 if there is none.
    line: u64,
    bar: ProgressBar,
}

impl ImportProgress {
    pub(super) fn new(file: &File, arguments: &ImportArgs) -> Self {
        let bar = match file.metadata().ok().filter(Metadata::is_file) {
            Some(metadata) => output::progress_bar("{bar:20} {percent}%  {msg}, {elapsed}", metadata.len()),
            None => output::progress_bar("{spinner} {msg}, {elapsed}", u64::MAX),
        };
        Self {
            arguments: arguments.clone(),
            pass: ImportPassKind::Check,
            latest_micros: 0,
            notices: ImportNotices::default(),
            summary: ImportSummary::default(),
            line: 0,
            bar,
        }
    }

    pub(super) fn begin(&mut self, pass: ImportPassKind) {
        self.print_notices();
        self.pass = pass;
        self.summary = ImportSummary::default();
    }

    pub(super) fn record_read(&mut self, part: &ImportInputBatch) {
        self.summary.skipped += part.reserved + part.tombstones + part.deleted + part.repeats;
        self.summary.skipped_deleted += part.deleted;
        self.summary.skipped_repeats += part.repeats;
        self.summary.skipped_reserved += part.reserved;
        self.summary.skipped_stubs += part.tombstones;
        self.summary.pending_schedules = part.pending_schedules;
        let notes = &mut self.summary.notes;
        notes.formats.extend(&part.notes.formats);
        notes.without_subject += part.notes.without_subject;
        notes.without_data += part.notes.without_data;
        notes.has_link_times |= part.notes.has_link_times;
        for name in &part.notes.ignored_fields {
            if notes.ignored_fields.len() < IGNORED_FIELDS_MAX {
                notes.ignored_fields.insert(text::printable(name.as_bytes()));
            }
        }
        self.bar.set_position(part.offset);
    }

    pub(super) fn set_retention(&mut self, keeps_history: Option<bool>) {
        self.summary.keeps_history = keeps_history;
    }

    pub(super) fn record_processed(
        &mut self,
        operations: &[ImportOperation],
        pool: &ImportDedupCandidatePool,
        unproven: &UnverifiedImportDuplicates,
    ) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let yesterday = now.saturating_sub(DAY).as_micros();
        let summary = &mut self.summary;
        summary.unproven.clone_from(unproven);
        for operation in operations {
            self.latest_micros = self.latest_micros.max(operation.time_micros.unwrap_or(0));
            if let Some(found) = operation.found {
                summary.already_imported += 1;
                summary.originals += u64::from(Some(found.time_micros) == operation.time_micros);
                summary.erased_since += u64::from(found.kind == ImportDedupCandidateKind::Tombstone);
            } else {
                summary.imported += 1;
                summary.without_original_time += u64::from(operation.mark == ImportDedupHeaderState::NoRoom);
                summary.maybe_repeated += u64::from(pool.lookalike(operation).is_some());
                summary.in_erased_subjects += u64::from(pool.first_tombstone(operation).is_some());
                summary.older_than_a_day += u64::from(u128::from(operation.fingerprint.origin) < yesterday);
            }
            if self.pass == ImportPassKind::Append {
                self.line = operation.line;
            }
        }
    }

    pub(super) fn record_appended(&mut self, first_index: u64, last_index: u64) {
        self.summary.first_index.get_or_insert(first_index);
        self.summary.last_index = Some(last_index);
    }

    /// The settings of pending schedules were counted as skipped, for their subjects.
    pub(super) fn record_schedules(&mut self, counts: ImportScheduleCounts) {
        let summary = &mut self.summary;
        let pending = summary.skipped_reserved.min(counts.set + counts.already_set);
        summary.skipped -= pending;
        summary.skipped_reserved -= pending;
        summary.schedules = counts;
    }

    pub(super) fn imported(&self) -> u64 {
        self.summary.imported
    }

    pub(super) fn latest_micros(&self) -> u64 {
        self.latest_micros
    }

    /// Whether the check has found something that the log lacks.
    pub(super) fn has_work(&self) -> bool {
        self.summary.imported > 0 || self.summary.schedules.has_changes()
    }

    /// The first appended operation, if the cluster may drop it against the user's will.
    pub(super) fn first_droppable_index(&self) -> Option<u64> {
        let is_safe = self.summary.keeps_history == Some(true) || self.arguments.allow_dropping;
        self.summary.first_index.filter(|_| !is_safe)
    }

    pub(super) fn print_notices(&mut self) {
        for notice in self.notices.take_new(&self.summary, &self.arguments) {
            self.print(&notice);
        }
    }

    pub(super) fn print(&self, notice: &str) {
        // A closed stderr does not matter.
        let _ = self.bar.suspend(|| writeln!(stderr(), "raftctl: {notice}"));
    }

    /// After some operations were appended, the exit code must not mean that none was.
    pub(super) fn failure(&self, error: Error) -> CliError {
        let failure = if self.summary.first_index.is_none() || matches!(error, Error::Unknown { .. }) {
            CliError::from(error)
        } else {
            CliError::failed(error)
        };
        failure.with_note(&self.how_to_continue())
    }

    pub(super) fn interruption(&self, signal: &str) -> CliError {
        CliError::stopped(signal).with_note(&self.how_to_continue())
    }

    fn how_to_continue(&self) -> String {
        match self.line {
            0 if self.pass == ImportPassKind::Check => {
                "nothing was appended, and it is safe to run the same command again".to_owned()
            }
            0 => "it is safe to run the same command again".to_owned(),
            line => format!(
                "the import has reached line {line}, and the same command continues it without duplicates"
            ),
        }
    }

    fn counts(&self) -> String {
        let ImportSummary {
            imported,
            already_imported,
            skipped,
            ..
        } = &self.summary;
        match self.pass {
            ImportPassKind::Check => format!("{} checked", imported + already_imported + skipped),
            ImportPassKind::Append => {
                format!("{imported} imported, {already_imported} already imported, {skipped} skipped")
            }
        }
    }

    pub(super) fn finish(&mut self) {
        self.bar.finish_and_clear();
        self.print_notices();
        let warnings = [self.summary.unproven.warning(), self.summary.schedules_warning()];
        for warning in warnings.into_iter().flatten() {
            self.print(&warning);
        }
    }

    pub(super) fn print_summary(&mut self, format: OutputFormat) -> Result<(), CliError> {
        self.summary.seconds = self.bar.elapsed().as_secs_f64();
        self.summary.dry_run = self.arguments.dry_run;
        let summary = &self.summary;
        BufferedStdout::stdout().result(
            format,
            summary,
            || summary.text(),
            || summary.imported.to_string(),
        )
    }
}

/// Keeps the progress bar up to date. Without a terminal, it prints the counts whenever they have changed.
pub(super) async fn show(progress: &RefCell<ImportProgress>) -> Infallible {
    let bar = progress.borrow().bar.clone();
    let interval = if bar.is_hidden() {
        LINE_INTERVAL
    } else {
        BAR_INTERVAL
    };
    let mut printed = progress.borrow().counts();
    loop {
        tokio::time::sleep(interval).await;
        let counts = progress.borrow().counts();
        if !bar.is_hidden() {
            bar.set_message(counts);
        } else if counts != printed {
            // A closed stderr does not matter.
            let _ = writeln!(stderr(), "raftctl: {counts}");
            printed = counts;
        }
    }
}
