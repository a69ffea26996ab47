//! Follows the frames that a client of HTTP/2 sends (RFC 9113, 4.1), far enough to tell whether it is in the middle of a request's headers.
//! h2 shows nothing of a request until these are complete, so a server cannot limit their time itself.

/// Length of the HTTP/2 preface (RFC 9113, 3.4), before which an HTTP/2 server neither pings nor times out. A shorter HTTP/1 request gets
/// its response long before the timeout.
pub(super) const GREETING: usize = 24;
pub(super) const PREFACE: &[u8; GREETING] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Length of what precedes the payload of a frame: its length in 3 bytes, its type, its flags and its stream.
const HEAD: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;

/// Tracks the position in the HTTP/2 frames of a connection.
#[derive(Debug, Default)]
pub(super) struct Http2FrameTracker {
    /// Bytes of the greeting that have arrived.
    greeted: usize,
    /// The greeting is not that of HTTP/2.
    is_other_protocol: bool,
    /// The head of the current frame, of which `filled` bytes have arrived.
    head: [u8; HEAD],
    filled: usize,
    /// Bytes of its payload that have not arrived yet.
    payload: usize,
    is_in_headers: bool,
}

impl Http2FrameTracker {
    /// Whether no byte has arrived.
    pub(super) fn is_at_start(&self) -> bool {
        self.greeted == 0
    }

    /// Whether the client has yet to send the rest of its greeting, or of headers that it has begun.
    pub(super) fn is_unfinished(&self) -> bool {
        self.greeted < GREETING || self.is_in_headers
    }

    /// Takes the next bytes. Returns whether they complete the greeting or any headers.
    pub(super) fn take(&mut self, mut bytes: &[u8]) -> bool {
        let mut completes = false;
        if self.greeted < GREETING {
            let greeting = split_off(&mut bytes, GREETING - self.greeted);
            self.is_other_protocol |= !PREFACE[self.greeted..].starts_with(greeting);
            self.greeted += greeting.len();
            completes = self.greeted == GREETING;
        }
        while !self.is_other_protocol && !bytes.is_empty() {
            if self.filled < HEAD {
                let part = split_off(&mut bytes, HEAD - self.filled);
                self.head[self.filled..][..part.len()].copy_from_slice(part);
                self.filled += part.len();
                if self.filled < HEAD {
                    break;
                }
                let [high, middle, low, kind, ..] = self.head;
                self.payload = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
                self.is_in_headers |= kind == HEADERS;
            }
            self.payload -= split_off(&mut bytes, self.payload).len();
            if self.payload == 0 {
                self.filled = 0;
                let [_, _, _, kind, flags, ..] = self.head;
                if matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS != 0 {
                    self.is_in_headers = false;
                    completes = true;
                }
            }
        }
        completes
    }
}

/// Removes and returns the first bytes, at most `count`.
fn split_off<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (first, rest) = bytes.split_at(count.min(bytes.len()));
    *bytes = rest;
    first
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::listener) fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn headers_are_found_however_the_bytes_are_split() {
        // Data that look like unfinished headers, and whose length has three bytes.
        let data = frame(0, 0, &frame(HEADERS, 0, b"a").repeat(7_000));
        let before = [&PREFACE[..], &frame(4, 0, b""), &data].concat();
        let headers = [frame(HEADERS, 0, b"ab"), frame(CONTINUATION, END_HEADERS, b"cd")].concat();
        let all = [&before[..], &headers, &frame(0, 1, b"e")].concat();
        let end = before.len() + headers.len();
        for size in [1, 2, 7, 9, 10, 4_096, all.len()] {
            let mut frames = Http2FrameTracker::default();
            let mut taken = 0;
            for part in all.chunks(size) {
                let passed = taken + 1..=taken + part.len();
                taken += part.len();
                let completes = passed.contains(&GREETING) || passed.contains(&end);
                let is_unfinished = taken < GREETING || (before.len() + HEAD..end).contains(&taken);
                assert_eq!(
                    (frames.take(part), frames.is_unfinished()),
                    (completes, is_unfinished),
                    "at {taken} in parts of {size}"
                );
            }
        }
    }

    #[test]
    fn other_protocols_have_no_frames() {
        let mut frames = Http2FrameTracker::default();
        assert!(frames.take(&[&[b'A'; GREETING][..], &frame(HEADERS, 0, b"a")].concat()));
        assert!(!frames.is_unfinished());
    }
}
