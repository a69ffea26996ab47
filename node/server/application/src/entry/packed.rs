//! Entries in a message, to a follower or to a replicator. For each entry: its length (u32, little-endian), and its encoding on disk.

use bytes::{Buf as _, BufMut as _, Bytes};

use super::LogEntry;
use crate::codec::LogDecodeError;

const LENGTH_BYTES: usize = size_of::<u32>();
/// Minimum size of an encoded entry.
const ENTRY_BYTES_MIN: usize = 33;

/// Appends an entry.
pub fn put(entry: &LogEntry, out: &mut Vec<u8>) {
    out.put_u32_le(0);
    let start = out.len();
    entry.encode(out);
    let length = u32::try_from(out.len() - start).expect("an entry is bounded");
    out[start - LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
}

/// Takes the first entry, which shares the buffer. See [`LogEntry::decode_after`] for `previous`.
pub fn take(from: &mut Bytes, previous: Option<&LogEntry>) -> Result<LogEntry, LogDecodeError> {
    let (length, _) = split(from).ok_or(LogDecodeError::Truncated)?;
    from.advance(LENGTH_BYTES);
    LogEntry::decode_after(from.split_to(length), previous)
}

/// The number of entries to reserve memory for. It ends before an entry that is too short, so a message cannot reserve much more than
/// its own size.
pub fn count(mut from: &[u8]) -> usize {
    let skip = || {
        let (length, rest) = split(from)?;
        from = rest;
        (length >= ENTRY_BYTES_MIN).then_some(())
    };
    std::iter::from_fn(skip).count()
}

/// The length of the first entry and the bytes after it, if it is whole.
fn split(from: &[u8]) -> Option<(usize, &[u8])> {
    let (length, rest) = from.split_first_chunk()?;
    let length = u32::from_le_bytes(*length).try_into().ok()?;
    Some((length, rest.get(length..)?))
}
