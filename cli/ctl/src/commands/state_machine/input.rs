//! Reads the files of operations and queries.

use std::{collections::BTreeMap, fs::File, io::Read as _, path::Path};

use bytes::Bytes;
use raftlog_proto::{OPERATION_BYTES_MAX, QUERY_BYTES_MAX, v1::AppliedOperation};
use serde::Deserialize;

use super::TestArgs;
use crate::failure::Failure;

const FILE_BYTES_MAX: usize = 64 << 20;
const LINES_MAX: usize = 100_000;

pub(super) struct Input {
    /// At least one, without index and time.
    pub(super) operations: Vec<AppliedOperation>,
    pub(super) queries: Vec<Bytes>,
}

/// A line of `raftctl watch -o json`.
#[derive(Deserialize)]
struct JsonLine {
    #[serde(alias = "data")]
    operation: Option<String>,
    operation_hex: Option<String>,
    #[serde(default)]
    subject: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    submitter: String,
}

pub(super) fn read(arguments: &TestArgs) -> Result<Input, Failure> {
    let lines = read_lines(&arguments.operations, |line| {
        operation_of(line, arguments.json_lines)
    })?;
    let operations: Vec<_> = lines.into_iter().flatten().collect();
    if operations.is_empty() {
        let file = arguments.operations.display();
        return Err(Failure::usage(format!(
            "{file} has no operations: write one on each line"
        )));
    }
    let query = |line: &[u8]| check_length(line, QUERY_BYTES_MAX).map(|()| Bytes::copy_from_slice(line));
    let queries = arguments.queries.as_deref().map(|file| read_lines(file, query));
    Ok(Input {
        operations,
        queries: queries.transpose()?.unwrap_or_default(),
    })
}

/// `None` for a blank line between lines of JSON, and for a tick: the test makes its own.
fn operation_of(line: &[u8], is_json: bool) -> Result<Option<AppliedOperation>, String> {
    let operation = match (is_json, line.trim_ascii()) {
        (true, []) => return Ok(None),
        (true, _) => from_json(line)?,
        (false, _) => AppliedOperation {
            data: Bytes::copy_from_slice(line),
            ..AppliedOperation::default()
        },
    };
    check_length(&operation.data, OPERATION_BYTES_MAX)?;
    Ok((!operation.subject.starts_with('$')).then_some(operation))
}

fn check_length(data: &[u8], max: usize) -> Result<(), String> {
    match data.len() {
        length if (1..=max).contains(&length) => Ok(()),
        length => Err(format!("it has {length} bytes, and must have 1 to {max}")),
    }
}

fn from_json(line: &[u8]) -> Result<AppliedOperation, String> {
    let line: JsonLine = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let data = match (line.operation, line.operation_hex) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(digits)) => hex::decode(digits).map_err(|error| error.to_string())?,
        _ => return Err("it needs either `operation` or `operation_hex`".to_owned()),
    };
    Ok(AppliedOperation {
        data: data.into(),
        subject: line.subject,
        headers: line.headers,
        submitter: line.submitter,
        ..AppliedOperation::default()
    })
}

fn read_lines<T>(file: &Path, parse: impl Fn(&[u8]) -> Result<T, String>) -> Result<Vec<T>, Failure> {
    let mut text = Vec::new();
    File::open(file)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text))
        .map_err(|error| error.to_string())
        .and_then(|_| parse_lines(&text, parse))
        .map_err(|problem| Failure::usage(format!("cannot read {}: {problem}", file.display())))
}

/// Parses the lines that are not empty, without a byte-order mark and carriage returns at their ends.
fn parse_lines<T>(text: &[u8], parse: impl Fn(&[u8]) -> Result<T, String>) -> Result<Vec<T>, String> {
    if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
        return Err("it is UTF-16: save it as UTF-8".to_owned());
    }
    let lines = text
        .split(|byte| *byte == b'\n')
        .map(|line| line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line))
        .map(|line| line.strip_suffix(b"\r").unwrap_or(line))
        .zip(1_u64..)
        .filter(|(line, _)| !line.is_empty());
    if text.len() > FILE_BYTES_MAX || lines.clone().nth(LINES_MAX).is_some() {
        return Err(format!(
            "it has more than {LINES_MAX} lines or {} MiB: use a part of it",
            FILE_BYTES_MAX >> 20
        ));
    }
    lines
        .map(|(line, number)| parse(line).map_err(|problem| format!("line {number}: {problem}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_saved_on_other_systems_have_the_same_lines() {
        let lines = |text: &[u8]| parse_lines(text, |line| Ok(line.to_vec()));
        for text in [&b"a b\nc\n"[..], b"a b\nc", b"\xef\xbb\xbfa b\r\n\r\nc\r\n"] {
            assert_eq!(lines(text).unwrap(), [&b"a b"[..], b"c"]);
        }
        assert!(lines(b"\xff\xfea\0").unwrap_err().contains("UTF-16"));
        assert!(
            lines(&b"a\n".repeat(LINES_MAX + 1))
                .unwrap_err()
                .contains("more than")
        );
    }

    #[test]
    fn a_line_of_spaces_is_an_operation_unless_lines_are_json() {
        assert_eq!(operation_of(b" \t", true), Ok(None));
        assert_eq!(operation_of(b" \t", false).unwrap().unwrap().data, " \t");
    }

    #[test]
    fn json_lines_have_subjects_and_headers() {
        let text = br#"{"index":7,"operation":"a","subject":"s","headers":{"h":"v"},"time":null}
            {"operation_hex":"ff"}"#;
        let operations = parse_lines(text, from_json).unwrap();
        assert_eq!(
            (&*operations[0].subject, &*operations[0].headers["h"]),
            ("s", "v")
        );
        assert_eq!(operations[1].data, &b"\xff"[..]);
        assert!(
            parse_lines(b"\n{}", from_json)
                .unwrap_err()
                .starts_with("line 2: ")
        );
    }
}
