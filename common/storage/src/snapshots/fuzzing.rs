//! Snapshot files with valid CRCs and any content.

use bytes::Bytes;

use super::StoredSnapshotManifest;
use super::chunk::chunk_id;
use super::format::{self, CHUNK_BYTES};

/// The file of a snapshot with this data, which may contradict the manifest. `known`: the file contains length and CRC.
pub fn snapshot_file(manifest: &StoredSnapshotManifest, known: bool, data: &Bytes) -> Vec<u8> {
    let mut file = format::encode_start(manifest, known.then_some(manifest.checksum)).to_vec();
    let mut running = crc32fast::Hasher::new();
    for (number, chunk) in (0..).zip(data.chunks(CHUNK_BYTES)) {
        running.update(chunk);
        let frame = format::encode_frame(chunk_id(manifest, number), running.clone().finalize(), chunk);
        file.extend_from_slice(&frame);
    }
    file
}
