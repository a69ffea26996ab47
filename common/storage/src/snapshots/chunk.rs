//! Finds and checks the chunks of a snapshot's data.

use bytes::Bytes;

use super::StoredSnapshotManifest;
use super::format::{self, SnapshotChunkId};
use crate::disk::{DataFileName, DiskIoOp};

/// The data from this offset on in a chunk that was read. An error contains the offset in the file and the problem.
pub(super) fn data_of(
    manifest: &StoredSnapshotManifest,
    offset: u64,
    chunk: &Bytes,
) -> Result<Bytes, (u64, String)> {
    let (number, skip) = locate(offset);
    let length = format::chunk_length(manifest.checksum.bytes, number);
    if length == 0 {
        return Ok(Bytes::new());
    }
    match format::decode_frame(chunk_id(manifest, number), length, chunk) {
        Some((data, _)) => Ok(data.slice(skip.min(data.len())..)),
        None => Err((
            format::frame_offset(manifest.metadata.len(), number),
            format!("chunk {number} of the snapshot does not match its CRC"),
        )),
    }
}

/// The number of the chunk that contains an offset, and the offset within the chunk.
pub(super) fn locate(offset: u64) -> (u64, usize) {
    let chunk = format::CHUNK_BYTES as u64;
    let within = usize::try_from(offset % chunk).expect("a chunk fits in memory");
    (offset / chunk, within)
}

pub(super) fn chunk_id(manifest: &StoredSnapshotManifest, number: u64) -> SnapshotChunkId {
    SnapshotChunkId {
        index: manifest.index,
        term: manifest.term,
        number,
    }
}

/// The operation that reads the chunk with this offset.
pub(super) fn read_op(manifest: &StoredSnapshotManifest, offset: u64) -> DiskIoOp {
    let (number, _) = locate(offset);
    DiskIoOp::Read {
        file: DataFileName::snapshot(manifest.index),
        offset: format::frame_offset(manifest.metadata.len(), number),
        length: format::frame_bytes(format::chunk_length(manifest.checksum.bytes, number)),
    }
}
