//! Reads the output of commands and processes, within bounds.

use bytes::Bytes;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};

use crate::endpoint::printable_line;

/// Bytes that are kept of a line on stderr.
const LINE_BYTES_MAX: usize = 2 << 10;

/// The first `bytes_max` bytes of the output. The rest is read and dropped, so that the writer is not
/// blocked.
pub(super) async fn read_prefix(mut from: impl AsyncRead + Unpin, bytes_max: usize) -> Bytes {
    let mut kept = Vec::new();
    let mut chunk = vec![0; 8 << 10];
    // An error counts as the end of the output.
    while let Ok(read @ 1..) = from.read(&mut chunk).await {
        let free = bytes_max.saturating_sub(kept.len()).min(read);
        kept.extend_from_slice(chunk.get(..free).unwrap_or_default());
    }
    kept.into()
}

/// Calls `keep` with each line that is not blank.
pub(super) async fn each_line(from: impl AsyncRead + Unpin, mut keep: impl FnMut(String)) {
    let mut from = BufReader::new(from);
    loop {
        let mut line = Vec::new();
        let beginning = |part: &[u8]| {
            let free = LINE_BYTES_MAX.saturating_sub(line.len()).min(part.len());
            line.extend_from_slice(part.get(..free).unwrap_or_default());
        };
        if !next_line(&mut from, beginning).await {
            return;
        }
        let line = printable_line(&line);
        if !line.is_empty() {
            keep(line);
        }
    }
}

/// Calls `take` with each part of the next line, or of the last line without a newline. Returns whether there was
/// a line.
pub(super) async fn next_line(from: &mut (impl AsyncBufRead + Unpin), mut take: impl FnMut(&[u8])) -> bool {
    let mut has_some = false;
    loop {
        let chunk = from.fill_buf().await.unwrap_or_default();
        if chunk.is_empty() {
            return has_some;
        }
        has_some = true;
        let newline = chunk.iter().position(|byte| *byte == b'\n');
        let part = chunk.get(..newline.unwrap_or(chunk.len())).unwrap_or_default();
        take(part);
        let taken = part.len() + usize::from(newline.is_some());
        from.consume(taken);
        if newline.is_some() {
            return true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_beginning_of_long_output_is_kept() {
        for (bytes, kept) in [(0, 0), (9, 9), (10, 10), (11, 10), (100_000, 10)] {
            let all = vec![b'x'; bytes];
            assert_eq!(read_prefix(&all[..], 10).await.len(), kept);
        }
    }

    #[tokio::test]
    async fn blank_lines_and_control_characters_are_skipped() {
        for (text, expected) in [
            ("", ""),
            ("one", "one"),
            ("one\ntwo\n", "two"),
            ("one\n\n  \n", "one"),
            ("\u{1b}[31mred\n", "[31mred"),
            (&"long ".repeat(LINE_BYTES_MAX), &"long ".repeat(100)),
        ] {
            let mut last = String::new();
            each_line(text.as_bytes(), |line| last = line).await;
            assert_eq!(last, expected, "{text:?}");
        }
    }
}
