//! Removes the bytes that editors and other systems add to text files, and recognizes data that are not UTF-8 text.

use anyhow::bail;

/// Starts files that were saved as "UTF-8 with BOM".
const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";

/// The most bytes that can be removed from a line with its end: a mark, and a carriage return.
pub(super) const REMOVED_BYTES_MAX: usize = UTF_8_MARK.len() + 1;

/// Removes the byte-order mark at the start of a text. `source` begins the error message.
pub(super) fn remove_mark(text: &mut Vec<u8>, source: &str) -> anyhow::Result<()> {
    reject_utf_16(text, source)?;
    text.drain(..text.len() - raftlog_text::without_mark(text).len());
    Ok(())
}

/// Rejects a text that starts with a byte-order mark of UTF-16.
pub(super) fn reject_utf_16(text: &[u8], source: &str) -> anyhow::Result<()> {
    if raftlog_text::is_utf_16(text) {
        bail!("{source} is UTF-16: {ADVICE}");
    }
    Ok(())
}

/// Removes the byte-order marks at the start of a line, where joined files begin. Returns whether there was one.
pub(super) fn remove_marks_of_files(line: &mut Vec<u8>) -> bool {
    let marks = line
        .chunks(UTF_8_MARK.len())
        .take_while(|bytes| *bytes == UTF_8_MARK)
        .count();
    line.drain(..marks * UTF_8_MARK.len());
    marks > 0
}

/// Whether a byte-order mark is anywhere in the text.
pub(super) fn has_mark(text: &[u8]) -> bool {
    !text.is_ascii() && text.windows(UTF_8_MARK.len()).any(|bytes| bytes == UTF_8_MARK)
}

/// Rejects NUL bytes, which also UTF-16 without a mark contains.
pub(super) fn check(text: &[u8], source: &str) -> anyhow::Result<()> {
    if text.contains(&0) {
        bail!("{source} contains a NUL byte, as UTF-16 and binary data do: {ADVICE}");
    }
    Ok(())
}

const ADVICE: &str = "convert it with `iconv -f UTF-16 -t UTF-8`, or submit its bytes unchanged with --raw";
