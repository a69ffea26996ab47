//! Prints committed operations, in the same way for `watch`, `get` and `archive read`.

use std::{io::IsTerminal as _, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use raftlog_proto::v1::LoggedOperation;
use serde::Serialize;

use crate::{
    operation::attributes::OperationMetadataJson,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, RecordPrinter},
        text,
    },
};

static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());

/// A committed operation. Data that is not UTF-8 is encoded, so that no byte is lost. The data appears under raftctl's own name, and under
/// that of the HTTP API.
#[derive(Serialize)]
pub(crate) struct LoggedOperationView {
    index: u64,
    term: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation_hex: Option<String>,
    #[serde(flatten)]
    attributes: OperationMetadataJson,
    /// The next operation of the log belongs to the same submission.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    submission_continues: bool,
    /// The argument for `--resume`; only in a watch.
    #[serde(skip_serializing_if = "Option::is_none")]
    resume_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omits_schedules: Vec<String>,
}

/// The columns of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperationColumns {
    /// With time, subject and tags only in a terminal, as the columns that scripts read never change.
    Usual,
    WithSubjects,
    WithSubjectsAndTags,
}

pub(crate) fn print(
    operation: &LoggedOperation,
    resume_token: Option<String>,
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
) -> Result<(), CliError> {
    print_with(OperationColumns::Usual, operation, resume_token, output, records)
}

pub(crate) fn print_with(
    columns: OperationColumns,
    operation: &LoggedOperation,
    resume_token: Option<String>,
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
) -> Result<(), CliError> {
    let LoggedOperation {
        index,
        term,
        data,
        subject,
        ..
    } = operation;
    if records.is_raw() {
        return output.bytes(data);
    }
    let view = view(operation, resume_token);
    let mut cells = vec![("INDEX", 8, index.to_string()), ("TERM", 6, term.to_string())];
    if columns != OperationColumns::Usual || *IS_TERMINAL {
        let subject = Some(text::printable(subject.as_bytes())).filter(|subject| !subject.is_empty());
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        cells.push(("TIME", 27, or_dash(view.attributes.time.clone())));
        cells.push(("SUBJECT", 16, or_dash(subject)));
    }
    cells.extend(type_cell(operation));
    if columns == OperationColumns::WithSubjectsAndTags || *IS_TERMINAL {
        cells.push(("TAGS", 20, tags_of(operation)));
    }
    cells.push(("OPERATION", 0, content(operation)));
    records.record(output, &view, &cells, data)
}

/// Prints the line of JSON by which an export says that it lacks the pending schedules of these prefixes.
pub(crate) fn print_omitting_schedules(
    prefixes: &[String],
    operation: &LoggedOperation,
    resume_token: Option<String>,
    output: &mut BufferedStdout,
    records: &mut RecordPrinter,
) -> Result<(), CliError> {
    let view = LoggedOperationView {
        omits_schedules: prefixes.to_vec(),
        ..view(operation, resume_token)
    };
    records.record(output, &view, &[], &operation.data)
}

/// The cell with the header `type`. Only a terminal gets it, as the columns that scripts read never change.
pub(crate) fn type_cell(operation: &LoggedOperation) -> Option<(&'static str, usize, String)> {
    IS_TERMINAL.then(|| ("TYPE", 16, type_of(operation)))
}

fn type_of(operation: &LoggedOperation) -> String {
    let value = operation.headers.get("type").filter(|value| !value.is_empty());
    value.map_or_else(|| "-".to_owned(), |value| text::printable(value.as_bytes()))
}

fn tags_of(operation: &LoggedOperation) -> String {
    if operation.tags.is_empty() {
        return "-".to_owned();
    }
    text::printable(operation.tags.join(",").as_bytes())
}

/// The data in one line for people.
pub(crate) fn content(operation: &LoggedOperation) -> String {
    if operation.erased {
        "(erased)".to_owned()
    } else {
        text::printable(&operation.data)
    }
}

pub(crate) fn view(operation: &LoggedOperation, resume_token: Option<String>) -> LoggedOperationView {
    let utf8 = std::str::from_utf8(&operation.data).ok();
    let hex = || hex::encode(&operation.data);
    LoggedOperationView {
        index: operation.index,
        term: operation.term,
        operation: utf8.map(str::to_owned),
        operation_hex: utf8.is_none().then(hex),
        attributes: OperationMetadataJson::of(operation),
        submission_continues: operation.submission_continues,
        resume_token,
        data: utf8.map(str::to_owned),
        data_base64: utf8.is_none().then(|| STANDARD.encode(&operation.data)),
        omits_schedules: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_and_tags_cannot_drive_a_terminal() {
        let mut operation = LoggedOperation::default();
        assert_eq!(type_of(&operation), "-");
        operation
            .headers
            .insert("type".to_owned(), "paid\u{202e}".to_owned());
        assert_eq!(type_of(&operation), r"paid\xE2\x80\xAE");
        operation.tags = vec!["a".to_owned(), "b\u{202e}".to_owned()];
        assert_eq!(tags_of(&operation), r"a,b\xE2\x80\xAE");
    }

    #[test]
    fn a_stub_is_shown_as_erased() {
        let tombstone = LoggedOperation {
            erased: true,
            ..Default::default()
        };
        assert_eq!(content(&tombstone), "(erased)");
        assert_eq!(
            serde_json::to_value(view(&tombstone, None)).unwrap()["erased"],
            true
        );
    }

    #[test]
    fn json_contains_every_byte_of_the_operation() {
        for (data, token, expected) in [
            (
                &b"a\nb"[..],
                None,
                r#"{"index":7,"term":2,"operation":"a\nb","subject":"","headers":{},"time":null,"submitter":"","data":"a\nb"}"#,
            ),
            (
                b"\xff\x00",
                None,
                r#"{"index":7,"term":2,"operation_hex":"ff00","subject":"","headers":{},"time":null,"submitter":"","data_base64":"/wA="}"#,
            ),
            (
                b"c",
                Some("1.f"),
                r#"{"index":7,"term":2,"operation":"c","subject":"","headers":{},"time":null,"submitter":"","resume_token":"1.f","data":"c"}"#,
            ),
        ] {
            let operation = LoggedOperation {
                index: 7,
                term: 2,
                data: data.to_vec().into(),
                running_hash: 5,
                ..Default::default()
            };
            assert_eq!(
                serde_json::to_string(&view(&operation, token.map(str::to_owned))).unwrap(),
                expected
            );
        }
    }
}
