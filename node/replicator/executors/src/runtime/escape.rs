//! Formats the bytes of an operation for a log line.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::LazyLock;

/// Maximum number of an operation's bytes in a line.
const SHOWN_BYTES_MAX: usize = 256;
/// The length of `\xNN`. No character is longer.
const ESCAPE_BYTES: usize = 4;

/// How each byte is printed unless it is part of a longer character: padded, and with its length.
static FORMS: LazyLock<[([u8; ESCAPE_BYTES], u8); 256]> = LazyLock::new(|| {
    let digit = |value: u8| {
        if value < 10 {
            b'0' + value
        } else {
            b'a' + value - 10
        }
    };
    let mut forms = [([0; ESCAPE_BYTES], 0); 256];
    for (form, byte) in forms.iter_mut().zip(0..=u8::MAX) {
        *form = if is_special(byte) {
            ([b'\\', b'x', digit(byte >> 4), digit(byte & 0xf)], 4)
        } else {
            ([byte, 0, 0, 0], 1)
        };
    }
    forms
});

/// Whether the byte is anything but an ASCII character that is printed as it is.
fn is_special(byte: u8) -> bool {
    !(b' '..=b'~').contains(&byte) || byte == b'\\'
}

/// Valid UTF-8 is printed as it is; [control characters](raftlog_text::is_display_control), backslashes and invalid bytes as `\xNN`. After
/// 256 bytes of the operation, the number of remaining bytes follows: `…(+N bytes)`. A character that does not fit into the 256 bytes
/// counts as remaining.
pub(crate) fn shown(data: &[u8]) -> Cow<'_, str> {
    let cut = cut(data);
    let (kept, rest) = data.split_at_checked(cut).unwrap_or((data, &[]));
    // Without an early exit, the compiler checks many bytes at a time.
    let is_plain = kept.iter().fold(0, |any, &byte| any | u8::from(is_special(byte))) == 0;
    let mut text = match is_plain.then(|| str::from_utf8(kept)) {
        Some(Ok(plain)) => Cow::Borrowed(plain),
        _ => Cow::Owned(with_escapes(kept)),
    };
    if !rest.is_empty() {
        // Writing to a string does not fail.
        let _ = write!(text.to_mut(), "…(+{} bytes)", rest.len());
    }
    text
}

/// Binary data has escapes at random places, and a wrongly predicted branch costs more than all other work on a byte. So each byte is
/// looked up and written in the same way. Only what may begin a longer character takes a branch.
fn with_escapes(kept: &[u8]) -> String {
    let forms = &*FORMS;
    let mut text = vec![0; kept.len() * ESCAPE_BYTES];
    let mut rest = kept;
    let mut end = 0;
    while let Some((&byte, after)) = rest.split_first() {
        let room = text.get_mut(end..).and_then(<[u8]>::first_chunk_mut);
        let room: &mut [u8; ESCAPE_BYTES] = room.expect("there is room to escape every byte");
        let pair = rest.first_chunk().map_or(0, |pair| u16::from_be_bytes(*pair));
        if pair & 0xc0c0 == 0xc080
            && let Some((character, length)) = printable_character(rest)
        {
            *room = character;
            rest = rest.get(length..).unwrap_or_default();
            end += length;
        } else {
            let (form, length) = forms.get(usize::from(byte)).expect("every byte has a form");
            *room = *form;
            rest = after;
            end += usize::from(*length);
        }
    }
    text.truncate(end);
    String::from_utf8(text).expect("only whole characters are kept")
}

/// The character of several bytes that `data` begins with, padded, and its length. `None` for a control character and for invalid UTF-8:
/// see table 3-7 of the Unicode standard.
fn printable_character(data: &[u8]) -> Option<([u8; ESCAPE_BYTES], usize)> {
    match *data {
        [0xc2 | 0xe0, 0x80..=0x9f, ..]
        | [0xe2, 0x80, 0xa8..=0xae, ..]
        | [0xe2, 0x81, 0xa6..=0xa9, ..]
        | [0xed, 0xa0..=0xbf, ..]
        | [0xf0, 0x80..=0x8f, ..]
        | [0xf4, 0x90..=0xbf, ..] => None,
        [a @ 0xc2..=0xdf, b @ 0x80..=0xbf, ..] => Some(([a, b, 0, 0], 2)),
        [a @ 0xe0..=0xef, b @ 0x80..=0xbf, c @ 0x80..=0xbf, ..] => Some(([a, b, c, 0], 3)),
        [
            a @ 0xf0..=0xf4,
            b @ 0x80..=0xbf,
            c @ 0x80..=0xbf,
            d @ 0x80..=0xbf,
            ..,
        ] => Some(([a, b, c, d], 4)),
        _ => None,
    }
}

/// The length to print: 256 bytes, or up to three less so that no character is split.
fn cut(data: &[u8]) -> usize {
    if data.len() <= SHOWN_BYTES_MAX {
        return data.len();
    }
    let continues = |at: usize| data.get(at).is_some_and(|byte| byte & 0b1100_0000 == 0b1000_0000);
    let start = (SHOWN_BYTES_MAX - 3..=SHOWN_BYTES_MAX)
        .rev()
        .find(|&at| !continues(at));
    let Some(start) = start else {
        return SHOWN_BYTES_MAX;
    };
    let around = data.get(start..data.len().min(start + 4)).unwrap_or_default();
    let character = around
        .utf8_chunks()
        .next()
        .and_then(|chunk| chunk.valid().chars().next());
    match character {
        Some(character) if start + character.len_utf8() > SHOWN_BYTES_MAX => start,
        // Invalid bytes can be split anywhere.
        _ => SHOWN_BYTES_MAX,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The text that [`with_escapes`] has to return, by the standard library's rules for characters.
    fn with_simple_escapes(data: &[u8]) -> String {
        let mut text = String::new();
        let escape = |bytes: &[u8], text: &mut String| {
            for byte in bytes {
                write!(text, "\\x{byte:02x}").unwrap();
            }
        };
        for chunk in data.utf8_chunks() {
            for character in chunk.valid().chars() {
                if raftlog_text::is_display_control(character) || character == '\\' {
                    escape(character.to_string().as_bytes(), &mut text);
                } else {
                    text.push(character);
                }
            }
            escape(chunk.invalid(), &mut text);
        }
        text
    }

    /// A byte, a character, or the beginning of a character.
    fn piece() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            any::<u8>().prop_map(|byte| vec![byte]),
            (any::<char>(), 1..=6_usize).prop_map(|(character, length)| character
                .to_string()
                .bytes()
                .take(length)
                .collect()),
        ]
    }

    proptest! {
        #[test]
        fn any_data_is_shown_as_by_the_simple_rules(pieces in prop::collection::vec(piece(), 0..300)) {
            let data = pieces.concat();
            let (kept, rest) = data.split_at(cut(&data));
            let mut expected = with_simple_escapes(kept);
            if !rest.is_empty() {
                write!(expected, "…(+{} bytes)", rest.len()).unwrap();
            }
            prop_assert_eq!(shown(&data), expected);
        }
    }

    /// Only the first two bytes of a character have more rules than that they continue it.
    #[test]
    fn every_beginning_of_a_character_follows_the_simple_rules() {
        for pair in (0..=u16::MAX).map(u16::to_be_bytes) {
            let ends: &[&[u8]] = match pair {
                [0xe0..=0xff, _] => &[
                    b"",
                    b"\x7f\x80",
                    b"\xc0\x80",
                    b"\x80",
                    b"\x80\x7f",
                    b"\x80\xc0",
                    b"\x80\x80",
                    b"\xbf\xbf",
                ],
                _ => &[b""],
            };
            for data in ends.iter().map(|end| [&pair, *end].concat()) {
                assert_eq!(with_escapes(&data), with_simple_escapes(&data), "{data:x?}");
            }
        }
    }

    #[test]
    fn characters_that_reverse_a_line_are_escaped() {
        assert_eq!(shown("a\u{202e}b".as_bytes()), "a\\xe2\\x80\\xaeb");
        let punctuation: String = ('\u{2000}'..='\u{20ff}').collect();
        assert_eq!(
            with_escapes(punctuation.as_bytes()),
            with_simple_escapes(punctuation.as_bytes())
        );
    }

    #[test]
    fn bytes_are_shown_on_one_line() {
        for (data, expected) in [
            (&b"operation-1"[..], "operation-1"),
            ("grün → ✓".as_bytes(), "grün → ✓"),
            (b"a\nb\r\tc\0", "a\\x0ab\\x0d\\x09c\\x00"),
            (b"back\\slash", "back\\x5cslash"),
            (b"\x1b[31mred\x7f", "\\x1b[31mred\\x7f"),
            // C1 control characters have two bytes each.
            ("\u{85}\u{9b}".as_bytes(), "\\xc2\\x85\\xc2\\x9b"),
            (b"\xff\xfeok\xc3", "\\xff\\xfeok\\xc3"),
            (b"\xed\xa0\x80", "\\xed\\xa0\\x80"),
            (b" 'quoted' \"too\" ", " 'quoted' \"too\" "),
        ] {
            assert_eq!(shown(data), expected);
        }
    }

    #[test]
    fn after_256_bytes_the_rest_is_counted() {
        let a = |count: usize| "a".repeat(count);
        for (data, expected) in [
            (a(256), a(256)),
            (a(257), format!("{}…(+1 bytes)", a(256))),
            (a(1 << 20), format!("{}…(+{} bytes)", a(256), (1 << 20) - 256)),
            // A character is never split.
            (format!("{}é", a(254)), format!("{}é", a(254))),
            (format!("{}é", a(255)), format!("{}…(+2 bytes)", a(255))),
            (format!("{}😀z", a(253)), format!("{}…(+5 bytes)", a(253))),
            (format!("{}😀z", a(252)), format!("{}😀…(+1 bytes)", a(252))),
        ] {
            assert_eq!(shown(data.as_bytes()), expected);
        }
    }

    #[test]
    fn invalid_bytes_are_split_anywhere() {
        for byte in [0x80, 0xff, 0xf0] {
            let text = shown(&[byte; 300]).into_owned();
            assert_eq!(
                text,
                format!("{}…(+44 bytes)", format!("\\x{byte:02x}").repeat(256))
            );
        }
    }
}
