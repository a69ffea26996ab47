//! Reads the files of operations and queries.

use std::{fs::File, io::Read as _, path::Path};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_proto::{OPERATION_BYTES_MAX, QUERY_BYTES_MAX, v1::AppliedOperation};

use super::{StateMachineTestArgs, outputs::is_output};
use crate::{operation::json_line, terminal::failure::CliError};

const FILE_BYTES_MAX: usize = 64 << 20;
const LINES_MAX: usize = 100_000;

pub(super) struct ConformanceInput {
    /// At least one, without index and time.
    pub(super) operations: Vec<AppliedOperation>,
    pub(super) queries: Vec<Bytes>,
}

pub(super) fn read(arguments: &StateMachineTestArgs) -> Result<ConformanceInput, CliError> {
    let lines = read_lines(&arguments.operations, |line| {
        operations_of(line, arguments.json_lines)
    })?;
    let operations: Vec<_> = lines.into_iter().flatten().collect();
    if operations.is_empty() {
        let file = arguments.operations.display();
        return Err(CliError::usage(format!(
            "{file} has no operations: write one on each line"
        )));
    }
    let query = |line: &[u8]| check_length(line, QUERY_BYTES_MAX).map(|()| Bytes::copy_from_slice(line));
    let queries = arguments.queries.as_deref().map(|file| read_lines(file, query));
    Ok(ConformanceInput {
        operations,
        queries: queries.transpose()?.unwrap_or_default(),
    })
}

/// The operations in a line, without ticks and outputs: the test makes its own.
fn operations_of(line: &[u8], is_json: bool) -> anyhow::Result<Vec<AppliedOperation>> {
    let mut operations = if is_json {
        json_line::operations(line)?
    } else {
        vec![AppliedOperation {
            data: Bytes::copy_from_slice(line),
            ..AppliedOperation::default()
        }]
    };
    operations.retain(|operation| !operation.subject.starts_with('$') && !is_output(operation));
    for operation in &operations {
        check_length(&operation.data, OPERATION_BYTES_MAX)?;
    }
    Ok(operations)
}

fn check_length(data: &[u8], max: usize) -> anyhow::Result<()> {
    match data.len() {
        length if (1..=max).contains(&length) => Ok(()),
        length => bail!("it has {length} bytes, and must have 1 to {max}"),
    }
}

fn read_lines<T>(file: &Path, parse: impl Fn(&[u8]) -> anyhow::Result<T>) -> Result<Vec<T>, CliError> {
    let mut text = Vec::new();
    File::open(file)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut text))
        .map_err(anyhow::Error::from)
        .and_then(|_| parse_lines(&text, parse))
        .map_err(|problem| CliError::usage(format!("cannot read {}: {problem}", file.display())))
}

/// Parses the lines that are not empty, without a byte-order mark and carriage returns at their ends. CR ends the lines of a file that
/// has no LF within its text.
fn parse_lines<T>(text: &[u8], parse: impl Fn(&[u8]) -> anyhow::Result<T>) -> anyhow::Result<Vec<T>> {
    if raftlog_text::is_utf_16(text) {
        bail!("it is UTF-16: save it as UTF-8");
    }
    let has_lf = text.trim_ascii_end().contains(&b'\n');
    let is_end = |byte: &u8| *byte == b'\n' || !has_lf && *byte == b'\r';
    let lines = text
        .split(is_end)
        .map(raftlog_text::without_mark)
        .map(|line| line.strip_suffix(b"\r").unwrap_or(line))
        .zip(1_u64..)
        .filter(|(line, _)| !line.is_empty());
    if text.len() > FILE_BYTES_MAX || lines.clone().nth(LINES_MAX).is_some() {
        bail!(
            "it has more than {LINES_MAX} lines or {} MiB: use a part of it",
            FILE_BYTES_MAX >> 20
        );
    }
    lines
        .map(|(line, number)| parse(line).map_err(|problem| anyhow!("line {number}: {problem:#}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_saved_on_other_systems_have_the_same_lines() {
        let lines = |text: &[u8]| parse_lines(text, |line| Ok(line.to_vec()));
        for text in [
            &b"a b\nc\n"[..],
            b"a b\nc",
            b"a b\rc\r",
            b"a b\r\rc\n\n",
            b"\xef\xbb\xbfa b\r\n\r\nc\r\n",
        ] {
            assert_eq!(lines(text).unwrap(), [&b"a b"[..], b"c"]);
        }
        assert!(lines(b"\xff\xfea\0").unwrap_err().to_string().contains("UTF-16"));
        assert!(
            lines(&b"a\n".repeat(LINES_MAX + 1))
                .unwrap_err()
                .to_string()
                .contains("more than")
        );
    }

    #[test]
    fn a_line_of_spaces_is_an_operation_unless_lines_are_json() {
        assert_eq!(operations_of(b" \t", true).unwrap(), Vec::new());
        assert_eq!(operations_of(b" \t", false).unwrap()[0].data, " \t");
    }

    #[test]
    fn ticks_and_outputs_are_left_out_and_errors_name_their_line() {
        let read = |text: &[u8]| parse_lines(text, |line| operations_of(line, true));
        assert_eq!(
            read(br#"{"subject":"$tick","data":"tick"}"#).unwrap(),
            vec![Vec::new()]
        );
        assert_eq!(
            read(br#"{"submitter":"state-machine","data":"x"}"#).unwrap(),
            vec![Vec::new()]
        );
        assert!(read(b"\n{}").unwrap_err().to_string().starts_with("line 2: "));
    }
}
