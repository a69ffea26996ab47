//! Reads operations from lines.

use std::io::{self, BufRead, Cursor, Read as _};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_proto::OPERATION_BYTES_MAX;

use super::plain_text::{self, REMOVED_BYTES_MAX};

/// Reading of a line stops at this length, which is too long even without the bytes that are removed.
const LINE_BYTES_LIMIT: usize = OPERATION_BYTES_MAX + REMOVED_BYTES_MAX + 1;

const CR_ADVICE: &str =
    r"convert the line ends with `tr '\r' '\n'`, or add --raw if carriage returns belong to the operations";

/// Reads an operation from each line, without the end of the line. Skips and counts empty lines.
pub(crate) struct SubmitLineReader<R> {
    reader: R,
    /// Bytes that were read to find out how lines end, and come before those of `reader`.
    ahead: Cursor<Vec<u8>>,
    /// The byte that ends a line: LF, or CR if the input begins with CR line ends.
    end: u8,
    /// Only LF ends a line, and all other bytes belong to operations.
    is_raw: bool,
    /// Whether lines end with CRLF, which the first line of a file decides.
    has_crlf: Option<bool>,
    /// Whether a line has begun with a byte-order mark. A mark within a line is then the start of another file, and not text.
    has_marks: bool,
    line: u64,
    empty: u64,
}

/// A line that contains an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SubmitInputLine {
    /// Starts at 1 and includes empty lines.
    pub(crate) number: u64,
    pub(crate) operation: Bytes,
}

impl<R: BufRead> SubmitLineReader<R> {
    pub(crate) fn new(reader: R, is_raw: bool) -> Self {
        Self {
            reader,
            ahead: Cursor::default(),
            end: b'\n',
            is_raw,
            has_crlf: None,
            has_marks: false,
            line: 0,
            empty: 0,
        }
    }

    /// Number of empty lines so far.
    pub(crate) fn empty(&self) -> u64 {
        self.empty
    }

    /// Whether CR alone ends the lines, which tools such as `tail` do not know.
    pub(crate) fn has_cr_ends(&self) -> bool {
        self.end == b'\r'
    }

    /// Reads the next operation; `None` at the end.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<SubmitInputLine>> {
        loop {
            let Some(mut operation) = self
                .read_line()
                .map_err(|error| anyhow!("cannot read standard input: {error}"))?
            else {
                return Ok(None);
            };
            self.line += 1;
            let is_terminated = operation.pop_if(|last| *last == self.end).is_some();
            let is_cut_off = operation.len() == LINE_BYTES_LIMIT;
            if !self.is_raw && !is_cut_off {
                self.clean(&mut operation, is_terminated)?;
            }
            match operation.len() {
                0 => self.empty += 1,
                1..=OPERATION_BYTES_MAX => {
                    return Ok(Some(SubmitInputLine {
                        number: self.line,
                        operation: operation.into(),
                    }));
                }
                _ => {
                    bail!(
                        "line {} is longer than {OPERATION_BYTES_MAX} bytes, the maximum for an operation: shorten it",
                        self.line
                    );
                }
            }
        }
    }

    /// Removes the bytes that do not belong to the text of a line.
    fn clean(&mut self, line: &mut Vec<u8>, is_terminated: bool) -> anyhow::Result<()> {
        if plain_text::remove_marks_of_files(line) {
            self.has_marks = true;
            self.has_crlf = None;
        } else if self.line == 1 {
            plain_text::reject_utf_16(line, "standard input")?;
        }
        plain_text::check(line, &format!("line {}", self.line))?;
        if self.has_marks && plain_text::has_mark(line) {
            bail!(
                "line {} has a byte-order mark within it, as if a file without a final newline was joined with the next: join the files \
                 with `awk 1 FILE...`, or add --raw if the mark belongs to the operation",
                self.line
            );
        }
        if !is_terminated && self.has_crlf == Some(true) {
            // A shell removes the last LF of a file.
            line.pop_if(|last| *last == b'\r');
        }
        if self.has_cr_ends() && line.contains(&b'\n') || !is_terminated && line.contains(&b'\r') {
            bail!(
                "line {} ends differently than the lines before it: {CR_ADVICE}",
                self.line
            );
        }
        if !is_terminated {
            return Ok(());
        }
        let ends_with_cr = line.last() == Some(&b'\r');
        if *self.has_crlf.get_or_insert(ends_with_cr) != ends_with_cr {
            let (end, before) = if ends_with_cr {
                ("CRLF", "LF")
            } else {
                ("LF", "CRLF")
            };
            bail!(
                "line {} ends with {end}, and the lines before it with {before}: convert the file with `dos2unix`, or add --raw if \
                 carriage returns belong to the operations",
                self.line
            );
        }
        if ends_with_cr {
            line.pop();
        }
        Ok(())
    }

    /// Reads a line with its end, or the beginning of a line that is too long; `None` at the end.
    fn read_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        let limit = u64::try_from(LINE_BYTES_LIMIT).unwrap_or(u64::MAX);
        let input = (&mut self.ahead).chain(&mut self.reader);
        let read = input.take(limit).read_until(self.end, &mut line)?;
        if self.line == 0 && !self.is_raw && !self.has_cr_ends() && self.is_cr_file(&line)? {
            self.end = b'\r';
            self.ahead = Cursor::new(line);
            return self.read_line();
        }
        Ok((read > 0).then_some(line))
    }

    /// Whether the first line is really several that end with CR. Fails for a single line with CR in it and LF at its end, which may be both.
    fn is_cr_file(&mut self, first: &[u8]) -> io::Result<bool> {
        let Some(text) = first.strip_suffix(b"\n") else {
            return Ok(first.contains(&b'\r'));
        };
        let has_cr = text.strip_suffix(b"\r").unwrap_or(text).contains(&b'\r');
        if has_cr && self.only_line_ends_follow()? {
            return Err(io::Error::other(format!(
                "it has CR line ends and a final LF: {CR_ADVICE}"
            )));
        }
        Ok(false)
    }

    /// Whether the rest of the input has no text. The bytes that this reads are kept for later lines.
    fn only_line_ends_follow(&mut self) -> io::Result<bool> {
        loop {
            match self.reader.fill_buf()?.first() {
                Some(&end @ (b'\r' | b'\n')) if self.ahead.get_ref().len() < LINE_BYTES_LIMIT => {
                    self.ahead.get_mut().push(end);
                    self.reader.consume(1);
                }
                next => return Ok(next.is_none()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type NumberedLines = Vec<(u64, Vec<u8>)>;

    /// Returns the operations with their line numbers, the number of empty lines, and the final error.
    fn operations(text: &[u8], is_raw: bool) -> (NumberedLines, u64, Option<String>) {
        let mut lines = SubmitLineReader::new(text, is_raw);
        let mut operations = Vec::new();
        loop {
            match lines.next() {
                Ok(Some(line)) => operations.push((line.number, line.operation.to_vec())),
                Ok(None) => return (operations, lines.empty(), None),
                Err(error) => return (operations, lines.empty(), Some(error.to_string())),
            }
        }
    }

    #[test]
    fn each_line_is_an_operation() {
        for (text, expected, empty) in [
            (&b""[..], vec![], 0),
            (b"\n\n", vec![], 2),
            (b"a\n\nb\n", vec![(1, &b"a"[..]), (3, b"b")], 1),
            (
                b"no newline at the end",
                vec![(1, &b"no newline at the end"[..])],
                0,
            ),
            (b"a\xef\xbb\xbfb\n", vec![(1, &b"a\xef\xbb\xbfb"[..])], 0),
            (b" \n\r\t\n", vec![(1, &b" "[..]), (2, b"\r\t")], 0),
        ] {
            let expected: NumberedLines = expected
                .into_iter()
                .map(|(line, bytes)| (line, bytes.to_vec()))
                .collect();
            for is_raw in [false, true] {
                assert_eq!(
                    operations(text, is_raw),
                    (expected.clone(), empty, None),
                    "{}",
                    text.escape_ascii()
                );
            }
        }
    }

    #[test]
    fn files_saved_on_other_systems_contain_the_same_operations() {
        let expected: NumberedLines = vec![(1, b"a".to_vec()), (3, "\u{e9}".into())];
        for text in [
            "a\n\n\u{e9}\n",
            "a\r\n\r\n\u{e9}\r\n",
            "a\r\n\r\n\u{e9}",
            "a\r\n\r\n\u{e9}\r",
            "a\r\r\u{e9}\r",
            "a\r\r\u{e9}",
            "\u{feff}a\r\r\u{e9}\r",
            "\u{feff}a\n\n\u{e9}\n",
            "\u{feff}a\r\n\r\n\u{e9}\r\n",
            // Joined files, of which some are empty.
            "\u{feff}a\n\n\u{feff}\u{e9}\n",
            "a\n\u{feff}\r\n\u{e9}\r\n",
            "\u{feff}a\r\n\r\n\u{feff}\u{feff}\u{e9}\n",
        ] {
            assert_eq!(
                operations(text.as_bytes(), false),
                (expected.clone(), 1, None),
                "{text:?}"
            );
            let raw = operations(text.as_bytes(), true).0;
            let raw: Vec<&[u8]> = raw.iter().map(|(_, operation)| &operation[..]).collect();
            let lines: Vec<&[u8]> = text.as_bytes().split(|byte| *byte == b'\n').collect();
            let lines: Vec<&[u8]> = lines.into_iter().filter(|line| !line.is_empty()).collect();
            assert_eq!(raw, lines, "{text:?}");
        }
    }

    #[test]
    fn bytes_that_are_not_text_are_rejected_with_a_hint() {
        for (text, before, part) in [
            (&b"\xff\xfea\0\n\0"[..], 0, "standard input is UTF-16"),
            (b"\xfe\xff\0a\0\n", 0, "standard input is UTF-16"),
            (b"a\0\n\0", 0, "line 1 contains a NUL byte"),
            (b"a\nb\0", 1, "line 2 contains a NUL byte"),
            (
                b"\xef\xbb\xbfa\nb\xef\xbb\xbfc",
                1,
                "line 2 has a byte-order mark",
            ),
            (b"a\rb\n", 0, "cannot read standard input: it has CR line ends"),
            (
                b"a\rb\r\n\r\n\n",
                0,
                "cannot read standard input: it has CR line ends",
            ),
            (b"a\nb\rc\r", 1, "line 2 ends differently"),
            (b"a\r\nb\n", 1, "line 2 ends with LF"),
            (b"a\nb\r\n", 1, "line 2 ends with CRLF"),
        ] {
            let (operations, _, error) = operations(text, false);
            assert_eq!(operations.len(), before, "{}", text.escape_ascii());
            let error = error.unwrap();
            assert!(error.starts_with(part) && error.contains("--raw"), "{error}");
        }
    }

    #[test]
    fn cr_ends_lines_beyond_the_length_of_an_operation_and_stays_within_lines_that_end_with_lf() {
        let line = [&[b'x'; 999][..], b"\r"].concat();
        let (all, _, error) = operations(&line.repeat(3_000), false);
        assert!(all.iter().all(|(_, operation)| operation.len() == 999));
        assert_eq!((all.len(), error), (3_000, None));
        assert_eq!(
            operations(b"a\rb\n\nc\n", false).0,
            [(1, b"a\rb".to_vec()), (3, b"c".to_vec())]
        );
    }

    #[test]
    fn line_longer_than_an_operation_is_rejected() {
        let mut text = vec![b'x'; OPERATION_BYTES_MAX];
        assert_eq!(operations(&text, false).0[0].1.len(), OPERATION_BYTES_MAX);
        text.extend(b"\nnext\n");
        assert_eq!(operations(&text, false).0.len(), 2);

        let marked = ["\u{feff}".repeat(3).as_bytes(), &text].concat();
        assert_eq!(
            operations(&marked, false).0,
            [],
            "no part of a line is an operation"
        );

        let mut text = b"first\n\n".to_vec();
        text.extend(vec![b'x'; 3 * OPERATION_BYTES_MAX]);
        let (before, empty, error) = operations(&text, false);
        assert_eq!((before.len(), empty), (1, 1));
        assert!(error.unwrap().starts_with("line 3 is longer"));
    }
}
