//! Turns errors, and text from other processes, into parts of one-line messages, and splits files into lines.

use std::borrow::Cow;
use std::error::Error;
use std::io;

use encoding_rs::{Encoding, UTF_8};

/// Whether a terminal or a reader of lines would interpret the character instead of showing it: a control character, a line end of Unicode,
/// or a character that changes the direction of the text after it.
pub fn is_display_control(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes the [control characters](is_display_control) outside ASCII as `\uXXXX`. JSON allows them in strings, and keeps its meaning this
/// way.
pub fn escape_unicode_controls(text: &str) -> Cow<'_, str> {
    let needs_escape = |letter: char| !letter.is_ascii() && is_display_control(letter);
    if text.is_ascii() || !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if needs_escape(letter) {
            escaped += &format!("\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    Cow::Owned(escaped)
}

/// `text` without line breaks and other [control characters](is_display_control), which could forge a log line or drive a terminal. Text of
/// more than `chars_max` characters is cut to that length, and ends with `…`.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || is_display_control(letter));
    let words = words.filter(|word| !word.is_empty());
    let mut letters = words.flat_map(|word| " ".chars().chain(word.chars())).skip(1);
    let mut line: String = letters.by_ref().take(chars_max).collect();
    if letters.next().is_some() && line.pop().is_some() {
        line.push('…');
    }
    line
}

/// The lines of a file that a person has saved: they end with LF, CRLF or CR, and may follow a byte-order mark.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text_without_mark(text).lines().flat_map(|line| line.split('\r'))
}

/// The bytes after the byte-order mark of UTF-8 with which they may begin.
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    match Encoding::for_bom(bytes) {
        Some((encoding, length)) if encoding == UTF_8 => &bytes[length..],
        _ => bytes,
    }
}

/// Like [`without_mark`], for text.
pub fn text_without_mark(text: &str) -> &str {
    &text[text.len() - without_mark(text.as_bytes()).len()..]
}

/// Whether the bytes begin with a byte-order mark of UTF-16.
pub fn is_utf_16(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// An error and its causes, from the outermost to the innermost.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        // The `source` of an I/O error skips the error that it wraps.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        }
    })
}

/// The message of the innermost cause. Outer errors often say no more than "transport error".
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_no_control_characters_and_shows_where_it_was_cut() {
        assert_eq!(one_line(" a\r\n\tb\u{1b}[2J\u{2028}c\n", 9), "a b [2J c");
        assert_eq!(one_line("äöüäöü", 4), "äöü…");
        assert_eq!(one_line("a\u{202e}b\u{2067}c", 9), "a b c");
        assert_eq!(one_line("a", 0), "");
    }

    #[test]
    fn lines_are_the_same_on_all_systems() {
        for text in ["a\n\nb\n", "a\r\n\r\nb\r\n", "a\r\rb", "\u{feff}a\r\rb\n"] {
            assert_eq!(lines(text).collect::<Vec<_>>(), ["a", "", "b"], "{text:?}");
        }
    }

    #[test]
    fn causes_include_the_error_inside_an_io_error() {
        let inner = "x".parse::<u8>().unwrap_err();
        let outer = io::Error::other(io::Error::other(inner.clone()));
        assert!(causes(&outer).any(|cause| cause.downcast_ref() == Some(&inner)));
        assert_eq!(root_cause(&outer), inner.to_string());
    }
}
