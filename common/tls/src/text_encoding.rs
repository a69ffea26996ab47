//! Normalizes text files that editors and shells have saved in various encodings, or that users have concatenated.

use std::borrow::Cow;

use encoding_rs::UTF_8;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The contents of a text file as UTF-8 without byte-order marks, of which joined files have several. Windows PowerShell saves UTF-16.
/// Contents in any other encoding stay as they are.
pub fn decode(contents: &[u8]) -> Cow<'_, [u8]> {
    match UTF_8.decode(contents) {
        (text, _, false) => text.replace(BYTE_ORDER_MARK, "").into_bytes().into(),
        (_, _, true) => contents.into(),
    }
}

/// The contents of a PEM file with each marker at the start of a line, where parsers look for it. They skip a section whose marker is
/// elsewhere.
pub(crate) fn pem(contents: &[u8]) -> String {
    // PEM is ASCII. This removes byte-order marks and the padding of UTF-16, also where files with different encodings were joined.
    let letters = contents.iter().filter(|byte| matches!(byte, 1..0x80));
    let text: String = letters.copied().map(char::from).collect();
    // The first of two joined files had no final line break.
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let lines = text.split(['\n', '\r']).map(str::trim);
    let lines = lines.filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_without_marks() {
        for (contents, expected) in [
            (&b"token\n"[..], &b"token\n"[..]),
            (b"\xef\xbb\xbfa\n\xef\xbb\xbfb", b"a\nb"),
            (b"\xff\xfea\0\xe9\0", "aé".as_bytes()),
            (b"\xfe\xff\0a\0\xe9", "aé".as_bytes()),
            (b"\xff\xfea\0b", b"\xff\xfea\0b"),
            (b"caf\xe9", b"caf\xe9"),
        ] {
            assert_eq!(decode(contents), expected);
        }
    }
}
