//! Reads the response of a process, whatever its length, in bounded memory. The operation is executed by then, so a response that is too
//! long must not lead to another attempt.
//!
//! A long response is abridged while it is read: a string keeps as much as a result can use, and a nested array or object, which no field
//! of a response has, becomes empty.

use raftlog_proto::RESULT_BYTES_MAX;
use tokio::io::AsyncBufRead;

use super::output;

/// Maximum size of a response that is kept unchanged, and of the abridged form of a longer one.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Characters of the longest result in base64.
const STRING_CHARS_MAX: usize = crate::operation::base64_chars(RESULT_BYTES_MAX);

/// An unparsed response line of a process.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RawSubprocessResponseLine {
    /// The line, or an abridged form of it.
    Readable(Vec<u8>),
    /// An object with so many fields that even its abridged form is too long.
    TooLong,
}

/// The next line, or the last line without a newline; `None` at the end.
pub(super) async fn next_response(
    from: &mut (impl AsyncBufRead + Unpin),
) -> Option<RawSubprocessResponseLine> {
    let mut line = Vec::new();
    let mut abridged = None;
    let has_line = output::next_line(from, |part| {
        let abridged = match &mut abridged {
            Some(abridged) => abridged,
            None if line.len() + part.len() <= RESPONSE_BYTES_MAX => return line.extend_from_slice(part),
            none => none.insert(AbridgedJson::of(&std::mem::take(&mut line))),
        };
        abridged.extend(part);
    });
    if !has_line.await {
        return None;
    }
    let Some(AbridgedJson { kept, .. }) = abridged else {
        return Some(RawSubprocessResponseLine::Readable(line));
    };
    let is_too_long = kept.len() == RESPONSE_BYTES_MAX && kept.starts_with(b"{");
    Some(if is_too_long {
        RawSubprocessResponseLine::TooLong
    } else {
        RawSubprocessResponseLine::Readable(kept)
    })
}

/// The abridged form of a JSON object, made from its beginning up to here.
#[derive(Debug, Default)]
struct AbridgedJson {
    kept: Vec<u8>,
    /// Objects and arrays that are open.
    depth: usize,
    is_in_string: bool,
    /// Characters of the current string.
    chars: usize,
    /// Bytes that belong to the current escape sequence.
    escaped: u8,
}

impl AbridgedJson {
    fn of(beginning: &[u8]) -> Self {
        let mut abridged = Self::default();
        abridged.extend(beginning);
        abridged
    }

    fn extend(&mut self, part: &[u8]) {
        for byte in part {
            if self.keeps(*byte) && self.kept.len() < RESPONSE_BYTES_MAX {
                self.kept.push(*byte);
            }
        }
    }

    /// Takes the next byte, and returns whether it belongs to the abridged form.
    fn keeps(&mut self, byte: u8) -> bool {
        let is_nested = self.depth > 1;
        match byte {
            _ if self.escaped > 0 => {
                // Four digits follow a `u`.
                self.escaped = if byte == b'u' { 4 } else { self.escaped - 1 };
            }
            b'"' => {
                self.is_in_string = !self.is_in_string;
                self.chars = 0;
            }
            _ if self.is_in_string => {
                self.chars = self.chars.saturating_add(1);
                self.escaped = u8::from(byte == b'\\');
            }
            b'{' | b'[' => {
                self.depth = self.depth.saturating_add(1);
                return self.depth <= 2;
            }
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                return self.depth < 2;
            }
            _ => {}
        }
        !is_nested && self.chars <= STRING_CHARS_MAX
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    async fn read(text: &str) -> Vec<RawSubprocessResponseLine> {
        let mut from = text.as_bytes();
        let mut lines = Vec::new();
        while let Some(line) = next_response(&mut from).await {
            lines.push(line);
        }
        lines
    }

    #[tokio::test]
    async fn an_answer_up_to_the_limit_is_kept_as_it_is() {
        let longest = "[".repeat(RESPONSE_BYTES_MAX);
        let lines = read(&format!("\n{longest}\nlast")).await;
        let expected = ["", &longest, "last"].map(|line| RawSubprocessResponseLine::Readable(line.into()));
        assert!(lines == expected);
    }

    #[tokio::test]
    async fn a_longer_answer_keeps_its_fields_in_any_order() {
        let long = "A".repeat(2 * RESPONSE_BYTES_MAX);
        let kept = &long[..STRING_CHARS_MAX];
        let nested: Vec<Value> = (0..RESPONSE_BYTES_MAX / 8)
            .map(|_| json!([{"]": "}\"["}]))
            .collect();
        let nested = Value::from(nested);
        for (line, expected) in [
            (
                format!(r#"{{"result":"{long}","ok":true,"index":7}}"#),
                json!({"result": kept, "ok": true, "index": 7}),
            ),
            (
                format!(r#"{{"index":7,"trace":{nested},"more":{{"a":{nested}}},"ok":true}}"#),
                json!({"index": 7, "trace": [], "more": {}, "ok": true}),
            ),
            // An escape sequence is one character, and is not cut.
            (
                format!(r#"{{"a":"{}","b":"\\"}}"#, r"\/".repeat(RESPONSE_BYTES_MAX / 2)),
                json!({"a": "/".repeat(STRING_CHARS_MAX), "b": "\\"}),
            ),
            (
                format!(
                    r#"{{"a":"{}","b":"\""}}"#,
                    r"\u00e9".repeat(RESPONSE_BYTES_MAX / 4)
                ),
                json!({"a": "é".repeat(STRING_CHARS_MAX), "b": "\""}),
            ),
        ] {
            let lines = read(&format!("{line}\nnext")).await;
            let [
                RawSubprocessResponseLine::Readable(found),
                RawSubprocessResponseLine::Readable(next),
            ] = &lines[..]
            else {
                panic!("{} lines", lines.len())
            };
            let found: Value = serde_json::from_slice(found).unwrap();
            assert!(found == expected && next == b"next");
        }
    }

    #[tokio::test]
    async fn an_answer_with_too_many_fields_is_too_long() {
        let lines = read(&format!(
            "{{{}}}\nnext",
            r#""a":1,"#.repeat(RESPONSE_BYTES_MAX / 4)
        ))
        .await;
        assert_eq!(
            lines,
            [
                RawSubprocessResponseLine::TooLong,
                RawSubprocessResponseLine::Readable(b"next".to_vec())
            ]
        );
        // This is no response at all.
        let lines = read(&"x".repeat(2 * RESPONSE_BYTES_MAX)).await;
        assert!(matches!(&lines[..], [RawSubprocessResponseLine::Readable(_)]));
    }
}
