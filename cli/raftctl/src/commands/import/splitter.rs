//! Splits an input into records as its bytes arrive: JSON objects, which may span lines or be in an array, and other lines. Pure.

use anyhow::{Result, bail, ensure};

use crate::operation::json_fields::JsonStringState;

/// JSON takes up to six bytes for a byte of data, and raftctl prints the 1 MiB of an operation under two names.
const RECORD_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum JsonRecordSplitterState {
    #[default]
    Between,
    Object,
    OtherLine,
}

#[derive(Default)]
pub(super) struct JsonRecordSplitter {
    state: JsonRecordSplitterState,
    record: Vec<u8>,
    /// The number of open braces in the record.
    depth: usize,
    quoting: JsonStringState,
    is_in_array: bool,
    /// The number of the record in its array, from 1.
    element: u64,
    /// The number of bytes since the last record or empty line.
    bytes: usize,
    line_ends: u64,
    line_ends_before_record: u64,
}

impl JsonRecordSplitter {
    /// The line in which the latest record begins.
    pub(super) fn line(&self) -> u64 {
        self.line_ends_before_record + 1
    }

    /// The place of the latest record, for an error.
    pub(super) fn place(&self) -> String {
        if self.is_in_array {
            format!("line {}, element {}", self.line(), self.element)
        } else {
            format!("line {}", self.line())
        }
    }

    /// Takes bytes until a record is complete.
    pub(super) fn next_record(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>> {
        while let [byte, rest @ ..] = *input {
            *input = rest;
            self.bytes += 1;
            ensure!(
                self.bytes <= RECORD_BYTES_MAX,
                "it lacks its closing brace, or is longer than {RECORD_BYTES_MAX} bytes, which no operation needs"
            );
            let is_complete = match self.state {
                JsonRecordSplitterState::Between => self.begin(*byte).map(|()| false)?,
                JsonRecordSplitterState::Object => self.continue_object(*byte),
                JsonRecordSplitterState::OtherLine => self.continue_line(*byte),
            };
            if *byte == b'\n' {
                self.line_ends += 1;
            }
            if is_complete {
                self.state = JsonRecordSplitterState::Between;
                self.bytes = 0;
                return Ok(Some(std::mem::take(&mut self.record)));
            }
        }
        Ok(None)
    }

    /// The last record, which may be empty or cut off.
    pub(super) fn finish(&mut self) -> Result<Vec<u8>> {
        ensure!(
            !self.is_in_array,
            "the array lacks its closing `]`, so the export is incomplete"
        );
        Ok(std::mem::take(&mut self.record))
    }

    fn begin(&mut self, byte: u8) -> Result<()> {
        self.line_ends_before_record = self.line_ends;
        match (byte, self.is_in_array) {
            (b'\n', _) => self.bytes = 0,
            (b',', true) => {}
            // `nats sub --dump=-` ends each message with a zero.
            _ if byte.is_ascii_whitespace() || byte == 0 => {}
            (b'[', false) => {
                self.is_in_array = true;
                self.element = 0;
            }
            (b']', true) => self.is_in_array = false,
            (b'{', _) => {
                self.state = JsonRecordSplitterState::Object;
                self.element += 1;
                self.continue_object(byte);
            }
            (_, true) => {
                self.element += 1;
                bail!("it is not a JSON object");
            }
            (_, false) => {
                self.state = JsonRecordSplitterState::OtherLine;
                self.record.push(byte);
            }
        }
        Ok(())
    }

    /// Returns whether the record ends. No string has a line end, so the parser will reject a record that ends there.
    fn continue_object(&mut self, byte: u8) -> bool {
        self.record.push(byte);
        self.quoting = self.quoting.after(byte as char);
        match (self.quoting, byte) {
            (JsonStringState::Outside, b'{') => self.depth += 1,
            (JsonStringState::Outside, b'}') => self.depth -= 1,
            (JsonStringState::Inside, b'\n') => return true,
            _ => {}
        }
        self.depth == 0
    }

    fn continue_line(&mut self, byte: u8) -> bool {
        self.record.push(byte);
        // Concatenated files have a byte-order mark at the beginning of each.
        if raftlog_text::without_mark(&self.record).is_empty() {
            self.record.clear();
            self.state = JsonRecordSplitterState::Between;
        }
        byte == b'\n'
    }
}
