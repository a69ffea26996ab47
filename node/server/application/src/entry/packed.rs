//! Entries in a message to a follower. Each is a frame with its encoding on disk.

use bytes::Bytes;
use raftlog_model::codec::{LogDecodeError, count_frames, get_frame, put_frame};

use super::LogEntry;

/// Minimum size of an encoded entry.
const ENTRY_BYTES_MIN: usize = 33;

/// Appends an entry.
pub fn put(entry: &LogEntry, out: &mut Vec<u8>) {
    put_frame(out, |out| entry.encode(out));
}

/// Takes the first entry, which shares the buffer. See [`LogEntry::decode_after`] for `previous`.
pub fn take(from: &mut Bytes, previous: Option<&LogEntry>) -> Result<LogEntry, LogDecodeError> {
    LogEntry::decode_after(get_frame(from)?, previous)
}

/// The number of entries to reserve memory for.
pub fn count(from: &[u8]) -> usize {
    count_frames(from, ENTRY_BYTES_MIN)
}
