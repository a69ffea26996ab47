//! Formats bytes and numbers for readers.

use std::fmt::Write as _;

pub(crate) use raftlog_health::words::id;
use raftlog_text::is_display_control;

/// The maximum number of bytes of an operation that are printed.
const PRINTED_BYTES_MAX: usize = 256;

/// Formats an operation as text without line breaks: UTF-8, with control characters, backslashes and invalid bytes as `\xNN`,
/// truncated after 256 bytes with `…(+N bytes)`.
pub(crate) fn printable(operation: &[u8]) -> String {
    printable_up_to(operation, PRINTED_BYTES_MAX)
}

/// Formats bytes as [`printable`] does, between single quotes.
pub(crate) fn quote(data: &[u8]) -> String {
    format!("'{}'", printable(data))
}

/// Formats an operation with its line breaks and tabs if it is text, and otherwise as [`printable`] does. Truncates it after `max` bytes.
pub(crate) fn with_lines(operation: &[u8], max: usize) -> String {
    let (shown, rest) = operation.split_at(printed_length(operation, max));
    let is_text = |text: &&str| {
        text.chars()
            .all(|letter| !letter.is_control() || ['\n', '\r', '\t'].contains(&letter))
    };
    match std::str::from_utf8(shown).ok().filter(is_text) {
        Some(text) if rest.is_empty() => text.to_owned(),
        Some(text) => format!("{text}…(+{} bytes)", rest.len()),
        None => printable_up_to(operation, max),
    }
}

fn printable_up_to(operation: &[u8], max: usize) -> String {
    let (shown, rest) = operation.split_at(printed_length(operation, max));
    let mut text = String::with_capacity(shown.len());
    for chunk in shown.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_display_control(letter) || letter == '\\' {
                escape(&mut text, letter.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                text.push(letter);
            }
        }
        escape(&mut text, chunk.invalid());
    }
    if !rest.is_empty() {
        // Writing to a String cannot fail.
        let _ = write!(text, "…(+{} bytes)", rest.len());
    }
    text
}

fn escape(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        let _ = write!(text, "\\x{byte:02X}");
    }
}

/// The limit, or the start of a character that crosses it.
fn printed_length(operation: &[u8], max: usize) -> usize {
    if operation.len() <= max {
        return operation.len();
    }
    let start = (max.saturating_sub(3)..max)
        .rev()
        .find(|&at| is_character_across(max, operation, at));
    start.unwrap_or(max)
}

/// Whether a valid character starts at `at` and ends after the limit.
fn is_character_across(max: usize, operation: &[u8], at: usize) -> bool {
    let length = match operation.get(at) {
        Some(0xc0..=0xdf) => 2,
        Some(0xe0..=0xef) => 3,
        Some(0xf0..=0xf7) => 4,
        _ => return false,
    };
    let character = operation.get(at..at + length);
    at + length > max && character.is_some_and(|bytes| std::str::from_utf8(bytes).is_ok())
}

/// Formats the feature levels that a node supports as `1` or `1-2`, and as `-` if they are unknown.
pub(crate) fn levels(min: u32, max: u32) -> String {
    match (min, max) {
        (0, _) | (_, 0) => "-".to_owned(),
        (min, max) if min == max => min.to_string(),
        (min, max) => format!("{min}-{max}"),
    }
}

/// Formats a number with its noun, such as `1 operation` or `2 operations`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    if number == 1 {
        format!("1 {noun}")
    } else {
        format!("{number} {noun}s")
    }
}

/// A version with its commit, as `--version` prints it.
pub(crate) fn version(version: &str, commit: &str) -> String {
    format!("{version}+{commit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_printed_on_one_line() {
        for (operation, expected) in [
            (&b"operation-1"[..], "operation-1"),
            ("naïve 漢字 🦀".as_bytes(), "naïve 漢字 🦀"),
            (b"a\nb\tc", "a\\x0Ab\\x09c"),
            ("a\u{202e}b".as_bytes(), "a\\xE2\\x80\\xAEb"),
            ("a\u{2028}b".as_bytes(), "a\\xE2\\x80\\xA8b"),
            (b"back\\slash", "back\\x5Cslash"),
            (b"\x1b[2J", "\\x1B[2J"),
            (b"bad \xff\xfe end", "bad \\xFF\\xFE end"),
            ("\u{85}".as_bytes(), "\\xC2\\x85"),
            (b"cut \xe6\xbc", "cut \\xE6\\xBC"),
        ] {
            assert_eq!(printable(operation), expected);
        }
    }

    #[test]
    fn long_operations_are_truncated_between_characters() {
        let ascii = vec![b'a'; 300];
        assert_eq!(printable(&ascii), format!("{}…(+44 bytes)", "a".repeat(256)));
        assert_eq!(printable(&ascii[..256]), "a".repeat(256));
        let mut across = vec![b'a'; 255];
        across.extend("漢字".bytes());
        assert_eq!(printable(&across), format!("{}…(+6 bytes)", "a".repeat(255)));
    }

    #[test]
    fn text_keeps_its_lines() {
        for (operation, expected) in [
            (&b"[\n\t\"\\\"\"]"[..], "[\n\t\"\\\"\"]"),
            (b"a\n\x1b[2J", "a\\x0A\\x1B[2J"),
            (b"a\n\xff", "a\\x0A\\xFF"),
            ("a\n34567\u{6f22}".as_bytes(), "a\n34567…(+3 bytes)"),
        ] {
            assert_eq!(with_lines(operation, 9), expected);
        }
    }

    #[test]
    fn ids_and_counts_are_formatted() {
        assert_eq!(
            [id(0), id(1), id(u64::MAX)],
            ["", "0000000000000001", "ffffffffffffffff"]
        );
        assert_eq!(
            [count(0, "line"), count(1, "line"), count(2, "line")],
            ["0 lines", "1 line", "2 lines"]
        );
    }
}
