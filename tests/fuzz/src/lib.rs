//! The fuzz targets. Each is a function of bytes, which must neither panic nor hang nor allocate memory
//! without bound. `tests/fuzz/run` builds and runs them; the documentation of each module describes its input.
//!
//! Most inputs are a list of [`chunks`], so that a fuzzer can repeat, drop and reorder events.

pub mod archive;
pub mod checkpoint;
pub mod consumers;
pub mod entry;
pub mod history;
pub mod http;
pub mod identity;
pub mod node;
pub mod parked;
pub mod replicator;
pub mod schedule;
pub mod seeds;
pub mod snapshots;
pub mod stream;
pub mod subjects;
pub mod wal;

use bytes::Bytes;

/// An event of an input: its kind, and its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FuzzInputChunk {
    /// The kind of event, which each target defines.
    pub kind: u8,
    /// The data of the event.
    pub bytes: Bytes,
}

impl FuzzInputChunk {
    /// Makes a chunk.
    pub fn new(kind: u8, bytes: impl Into<Bytes>) -> Self {
        let bytes = bytes.into();
        Self { kind, bytes }
    }
}

/// Splits an input into chunks: a byte for the kind, two bytes for the length (little-endian), and the data.
/// The last chunk may be incomplete.
pub fn chunks(data: &[u8]) -> Vec<FuzzInputChunk> {
    let mut chunks = Vec::new();
    let mut rest = data;
    while let [kind, low, high, after @ ..] = rest {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(after.len());
        let (bytes, behind) = after.split_at(length);
        chunks.push(FuzzInputChunk::new(*kind, Bytes::copy_from_slice(bytes)));
        rest = behind;
    }
    chunks
}

/// Joins chunks to an input. Data that is too long for its length field is truncated.
pub fn input(chunks: &[FuzzInputChunk]) -> Vec<u8> {
    let mut data = Vec::new();
    for chunk in chunks {
        let length = u16::try_from(chunk.bytes.len()).unwrap_or(u16::MAX);
        data.push(chunk.kind);
        data.extend_from_slice(&length.to_le_bytes());
        data.extend(chunk.bytes.iter().take(usize::from(length)));
    }
    data
}

/// Changes valid bytes by an exclusive or, so that zeros are a valid input. A longer change makes them longer.
fn changed(valid: &[u8], change: &[u8]) -> Vec<u8> {
    let mut bytes = valid.to_vec();
    bytes.resize(valid.len().max(change.len()), 0);
    bytes
        .iter_mut()
        .zip(change)
        .for_each(|(byte, change)| *byte ^= change);
    bytes
}

#[cfg(test)]
mod tests {
    // It has the functions that the coverage counters of `tests/fuzz/run` call.
    use libfuzzer_sys as _;

    use super::*;

    #[test]
    fn chunks_survive_encoding_and_decoding() {
        let list = [(7, "one"), (0, ""), (255, "three")].map(|(kind, text)| FuzzInputChunk::new(kind, text));
        let data = input(&list);
        assert_eq!(chunks(&data), list);
        for length in 0..data.len() {
            assert!(chunks(&data[..length]).len() <= list.len());
        }
    }
}
