//! Prints results to stdout in the selected format.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::fd::AsFd as _;

use clap::ValueEnum;
use comfy_table::Table;
use indicatif::{ProgressBar, ProgressStyle};
use raftlog_text::{escape_unicode_controls, is_display_control};
use serde::Serialize;

use crate::terminal::failure::CliError;

/// The value of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Readable text or table
    Table,
    /// JSON object, or one per line for a list
    Json,
    /// YAML document
    Yaml,
    /// Bare result: the bytes of an operation and a newline, or an index
    Raw,
}

/// Buffered stdout. If the reader closes it, the command ends silently.
pub(crate) struct BufferedStdout {
    writer: BufWriter<io::Stdout>,
}

impl BufferedStdout {
    pub(crate) fn stdout() -> Self {
        Self {
            writer: BufWriter::with_capacity(64 << 10, io::stdout()),
        }
    }

    pub(crate) fn line(&mut self, line: &str) -> Result<(), CliError> {
        self.bytes(escape_unicode_controls(line).as_bytes())
    }

    /// Writes the bytes and a newline.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), CliError> {
        let written = self
            .writer
            .write_all(bytes)
            .and_then(|()| self.writer.write_all(b"\n"));
        written.map_err(|error| CliError::output(&error))
    }

    pub(crate) fn flush(&mut self) -> Result<(), CliError> {
        self.writer.flush().map_err(|error| CliError::output(&error))
    }

    /// Flushes the output, and fsyncs it if it is a file.
    pub(crate) fn fsync(&mut self) -> Result<(), CliError> {
        self.flush()?;
        let synced = Self::file()?.map_or(Ok(()), |file| file.sync_data());
        synced.map_err(|error| CliError::output(&error))
    }

    /// The regular file that stdout is, if any.
    pub(crate) fn file() -> Result<Option<File>, CliError> {
        let file = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        let file = file.and_then(|file| Ok(file.metadata()?.is_file().then_some(file)));
        file.map_err(|error| CliError::output(&error))
    }

    /// Prints a single result; `table` and `raw` render it for those formats.
    pub(crate) fn result(
        &mut self,
        format: OutputFormat,
        value: &impl Serialize,
        table: impl FnOnce() -> String,
        raw: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        let text = match format {
            OutputFormat::Table => escape_unicode_controls(&table()).into_owned(),
            OutputFormat::Json => json(value)?,
            OutputFormat::Yaml => yaml(value)?,
            OutputFormat::Raw => raw(),
        };
        self.bytes(text.trim_end_matches('\n').as_bytes())?;
        self.flush()
    }
}

/// Prints results as they arrive, one line each under a common heading.
pub(crate) struct RecordPrinter {
    format: OutputFormat,
    has_heading: bool,
}

impl RecordPrinter {
    pub(crate) fn new(format: OutputFormat) -> Self {
        Self {
            format,
            has_heading: false,
        }
    }

    pub(crate) fn is_raw(&self) -> bool {
        self.format == OutputFormat::Raw
    }

    /// Prints a result. Each cell has a title, a width (0 for the last) and a text.
    pub(crate) fn record(
        &mut self,
        output: &mut BufferedStdout,
        value: &impl Serialize,
        cells: &[(&str, usize, String)],
        raw: &[u8],
    ) -> Result<(), CliError> {
        match self.format {
            OutputFormat::Table => {
                if !self.has_heading {
                    output.line(&row(cells.iter().map(|(title, width, _)| (*width, *title))))?;
                    self.has_heading = true;
                }
                output.line(&row(cells.iter().map(|(_, width, text)| (*width, text.as_str()))))
            }
            OutputFormat::Json => output.line(&json(value)?),
            OutputFormat::Yaml => output.line(yaml(&[value])?.trim_end_matches('\n')),
            OutputFormat::Raw => output.bytes(raw),
        }
    }
}

fn row<'a>(cells: impl Iterator<Item = (usize, &'a str)>) -> String {
    let cells: Vec<String> = cells.map(|(width, text)| format!("{text:<width$}")).collect();
    cells.join("  ").trim_end().to_owned()
}

/// Renders a table with a heading, without borders, and two spaces between columns.
pub(crate) fn table(titles: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(titles.iter().copied());
    table.add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let lines: Vec<String> = table
        .to_string()
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect();
    lines.join("\n")
}

/// The width of the terminal that stdout is, if any. Scripts that read a table get all columns, whatever their width.
pub(crate) fn terminal_width() -> Option<usize> {
    known_width(Table::new().width())
}

/// Pseudo-terminals report a width of 0 until a process sets it.
fn known_width(reported: Option<u16>) -> Option<usize> {
    reported.filter(|width| *width > 0).map(usize::from)
}

/// Renders a table that fits `width`. Leaves out as many of the `expendable` columns as necessary, the first of them first.
pub(crate) fn fitting_table(
    width: usize,
    titles: &[&str],
    rows: &[Vec<String>],
    expendable: &[&str],
) -> String {
    let mut omitted = 0;
    loop {
        let (left_out, _) = expendable.split_at(omitted);
        let is_shown = |column: usize| titles.get(column).is_some_and(|title| !left_out.contains(title));
        let shown_titles: Vec<&str> = titles
            .iter()
            .copied()
            .filter(|title| !left_out.contains(title))
            .collect();
        let shown_rows = rows.iter().map(|row| {
            let cells = row.iter().enumerate().filter(|(column, _)| is_shown(*column));
            cells.map(|(_, cell)| cell.clone()).collect()
        });
        let text = table(&shown_titles, shown_rows.collect());
        let fits = text.lines().all(|line| line.chars().count() <= width);
        if !fits && omitted < expendable.len() {
            omitted += 1;
        } else if left_out.is_empty() {
            return text;
        } else {
            return format!("{text}\n(a wider terminal shows more, and -o yaml shows everything)");
        }
    }
}

/// The value as JSON in one line. Characters that Python's `splitlines` or a terminal would act on are escaped, which is valid because they
/// can only be within strings.
fn json(value: &impl Serialize) -> Result<String, CliError> {
    let line = serde_json::to_string(value).map_err(|error| {
        CliError::failed(format!("cannot write the result as JSON: {error}; use -o table"))
    })?;
    Ok(escape_unicode_controls(&line).into_owned())
}

/// The library does not escape every character that a terminal interprets. A result with one is written as JSON, which is YAML too.
fn yaml(value: &impl Serialize) -> Result<String, CliError> {
    let text = serde_saphyr::to_string(value).map_err(|error| {
        CliError::failed(format!("cannot write the result as YAML: {error}; use -o json"))
    })?;
    if text.contains(|letter: char| is_display_control(letter) && !letter.is_ascii_whitespace()) {
        return Ok(json(value)? + "\n");
    }
    Ok(text)
}

/// A progress bar for a transfer of bytes.
pub(crate) fn transfer_bar(doing: &str, bytes: u64) -> ProgressBar {
    const DETAILS: &str = "{exclusion:40} {bytes} of {total_bytes}, {bytes_per_sec}, {eta}";
    progress_bar(&format!("{doing} {DETAILS}"), bytes)
}

/// Shown on stderr if that is a terminal.
pub(crate) fn progress_bar(template: &str, length: u64) -> ProgressBar {
    let exclusion = ProgressBar::new(length);
    match ProgressStyle::with_template(template) {
        Ok(style) => exclusion.with_style(style),
        Err(_) => exclusion,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_no_line_ends_and_nothing_that_drives_a_terminal() {
        let text = "\u{e9}\u{85}\u{2028}\\\u{2029}\n\u{9b}\u{202e}";
        let line = json(&text).unwrap();
        assert_eq!(line.chars().filter(|it| !it.is_ascii()).count(), 1, "{line}");
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), text);
    }

    #[test]
    fn columns_of_tables_are_aligned() {
        let text = table(
            &["NODE", "ROLE"],
            vec![
                vec!["1".to_owned(), "leader".to_owned()],
                vec!["12".to_owned(), String::new()],
            ],
        );
        assert_eq!(text, "NODE  ROLE\n1     leader\n12");
    }

    #[test]
    fn columns_that_do_not_fit_are_left_out() {
        let row = ["1", "127.0.0.1:5001", "leader"].map(str::to_owned).to_vec();
        let fitted = |width| {
            fitting_table(
                width,
                &["NODE", "ENDPOINT", "ROLE"],
                std::slice::from_ref(&row),
                &["ENDPOINT"],
            )
        };
        assert_eq!(
            fitted(28),
            "NODE  ENDPOINT        ROLE\n1     127.0.0.1:5001  leader"
        );
        for width in [27, 1] {
            assert_eq!(
                fitted(width),
                "NODE  ROLE\n1     leader\n(a wider terminal shows more, and -o yaml shows everything)"
            );
        }
    }

    #[test]
    fn width_of_0_is_unknown() {
        for (reported, expected) in [(None, None), (Some(0), None), (Some(80), Some(80))] {
            assert_eq!(known_width(reported), expected);
        }
    }

    #[test]
    fn columns_of_records_are_aligned() {
        assert_eq!(
            row([(6, "INDEX"), (0, "OPERATION")].into_iter()),
            "INDEX   OPERATION"
        );
        assert_eq!(row([(6, "1"), (0, "x")].into_iter()), "1       x");
    }

    #[test]
    fn yaml_records_form_a_list() {
        #[derive(Serialize)]
        struct TestOutputRecord {
            index: u64,
        }
        assert_eq!(yaml(&[&TestOutputRecord { index: 1 }]).unwrap(), "- index: 1\n");
    }
}
