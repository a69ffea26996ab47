//! Counts the operations of an import, and reports them while it runs and at its end.

use std::{
    cell::RefCell,
    convert::Infallible,
    fs::{File, Metadata},
    io::{Write as _, stderr},
    time::Duration,
};

use indicatif::ProgressBar;
use raftlog_client::{Error, LoggedOperation};
use serde::Serialize;

use super::{
    evidence::Unproven,
    operation::{Mark, ORIGINAL_TIME, Operation},
    reader::Part,
};
use crate::{
    failure::Failure,
    output::{self, Format, Output},
    text,
};

const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// Without a terminal, each report is a line of its own.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Serialize)]
struct Summary {
    /// The number of operations that this run has appended.
    imported: u64,
    /// Of those, the operations that had no room for another header.
    without_original_time: u64,
    already_imported: u64,
    /// Of those, the operations of which the log has only a stub.
    erased_since: u64,
    unproven: Unproven,
    /// The sum of the next two.
    skipped: u64,
    skipped_reserved: u64,
    skipped_stubs: u64,
    first_index: Option<u64>,
    last_index: Option<u64>,
    seconds: f64,
}

pub(super) struct Progress {
    summary: Summary,
    /// The line of the last operation that is known to be in the log; 0 if there is none.
    line: u64,
    bar: ProgressBar,
}

impl Progress {
    pub(super) fn new(file: &File) -> Self {
        let bar = match file.metadata().ok().filter(Metadata::is_file) {
            Some(metadata) => output::progress_bar("{bar:20} {percent}%  {msg}, {elapsed}", metadata.len()),
            None => output::progress_bar("{spinner} {msg}, {elapsed}", u64::MAX),
        };
        Self {
            summary: Summary::default(),
            line: 0,
            bar,
        }
    }

    pub(super) fn read(&mut self, part: &Part) {
        self.summary.skipped += part.reserved + part.stubs;
        self.summary.skipped_reserved += part.reserved;
        self.summary.skipped_stubs += part.stubs;
        self.bar.inc(part.bytes);
    }

    pub(super) fn found(&mut self, operation: &Operation, copy: &LoggedOperation) {
        self.summary.already_imported += 1;
        self.summary.erased_since += u64::from(copy.erased);
        self.line = operation.line;
    }

    pub(super) fn appended(&mut self, operations: &[Operation], first_index: u64) {
        self.summary.first_index.get_or_insert(first_index);
        for (operation, index) in operations.iter().zip(first_index..=u64::MAX) {
            self.summary.imported += 1;
            self.summary.without_original_time += u64::from(operation.mark == Mark::NoRoom);
            self.summary.last_index = Some(index);
            self.line = operation.line;
        }
    }

    /// After some operations were appended, the exit code must not mean that none was.
    pub(super) fn failure(&self, error: Error) -> Failure {
        let failure = if self.summary.imported == 0 || matches!(error, Error::Unknown { .. }) {
            Failure::from(error)
        } else {
            Failure::failed(error)
        };
        failure.with_note(&self.how_to_continue())
    }

    pub(super) fn interruption(&self, signal: &str) -> Failure {
        Failure::stopped(signal).with_note(&self.how_to_continue())
    }

    fn how_to_continue(&self) -> String {
        match self.line {
            0 => "it is safe to run the same command again".to_owned(),
            line => format!(
                "the import has reached line {line}, and the same command continues it without duplicates"
            ),
        }
    }

    fn counts(&self) -> String {
        let Summary {
            imported,
            already_imported,
            skipped,
            ..
        } = &self.summary;
        format!("{imported} imported, {already_imported} already imported, {skipped} skipped")
    }

    pub(super) fn clear(&self) {
        self.bar.finish_and_clear();
    }

    pub(super) fn report_unproven(&mut self, unproven: &Unproven) {
        self.summary.unproven.clone_from(unproven);
        if let Some(warning) = unproven.warning() {
            // A closed stderr does not matter.
            let _ = writeln!(stderr(), "raftctl: {warning}");
        }
    }

    pub(super) fn print_summary(&mut self, format: Format) -> Result<(), Failure> {
        self.summary.seconds = self.bar.elapsed().as_secs_f64();
        let summary = &self.summary;
        Output::stdout().result(
            format,
            summary,
            || summary.text(),
            || summary.imported.to_string(),
        )
    }
}

impl Summary {
    fn text(&self) -> String {
        let mut line = format!("{} imported", text::count(self.imported, "operation"));
        if let (Some(first), Some(last)) = (self.first_index, self.last_index) {
            line += &format!(" at index {first}..{last}");
        }
        if self.without_original_time > 0 {
            line += &format!(
                " ({} without room for the header {ORIGINAL_TIME})",
                self.without_original_time
            );
        }
        line += &format!(", {} already imported", self.already_imported);
        if self.erased_since > 0 {
            line += &format!(" ({} erased since)", self.erased_since);
        }
        format!(
            "{line}, {} skipped ({} with a $ subject, {}), {:.3} s",
            self.skipped,
            self.skipped_reserved,
            text::count(self.skipped_stubs, "stub"),
            self.seconds
        )
    }
}

/// Keeps the bar up to date. Without a terminal, it prints the counts whenever they have changed.
pub(super) async fn show(progress: &RefCell<Progress>) -> Infallible {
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
