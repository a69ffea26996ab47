//! Formats the bytes of an operation for a log line.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Maximum number of an operation's bytes in a line.
const SHOWN_BYTES_MAX: usize = 256;

/// Valid UTF-8 is printed as it is; control characters, backslashes and invalid bytes as `\xNN`. After 256
/// bytes of the operation, the number of remaining bytes follows: `…(+N bytes)`. A character that does not
/// fit into the 256 bytes counts as remaining.
pub(crate) fn shown(data: &[u8]) -> Cow<'_, str> {
    let cut = cut(data);
    let (kept, rest) = data.split_at_checked(cut).unwrap_or((data, &[]));
    // Without an early exit, the compiler checks many bytes at a time.
    let is_special = |&byte: &u8| u8::from(!(b' '..=b'~').contains(&byte) || byte == b'\\');
    let is_plain = kept.iter().map(is_special).fold(0, |any, special| any | special) == 0;
    let mut text = match str::from_utf8(kept) {
        Ok(plain) if is_plain => Cow::Borrowed(plain),
        _ => Cow::Owned(with_escapes(kept)),
    };
    if !rest.is_empty() {
        // Writing to a string does not fail.
        let _ = write!(text.to_mut(), "…(+{} bytes)", rest.len());
    }
    text
}

fn with_escapes(kept: &[u8]) -> String {
    let mut text = String::with_capacity(kept.len() + 16);
    for chunk in kept.utf8_chunks() {
        let mut plain = chunk.valid();
        while let Some((at, character)) = plain.char_indices().find(|(_, c)| c.is_control() || *c == '\\') {
            let (before, from) = plain.split_at(at);
            let (escaped, after) = from.split_at(character.len_utf8());
            text.push_str(before);
            escape(escaped.as_bytes(), &mut text);
            plain = after;
        }
        text.push_str(plain);
        escape(chunk.invalid(), &mut text);
    }
    text
}

fn escape(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        text.push_str("\\x");
        text.extend(
            [byte >> 4, byte & 0xf]
                .into_iter()
                .filter_map(|digit| char::from_digit(digit.into(), 16)),
        );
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
    use super::*;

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
