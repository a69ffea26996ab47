//! Logs and snapshots for fuzz targets outside of this crate. All their CRCs are valid, which random input would never
//! achieve.

use bytes::Bytes;
use raftlog_model::ids::LogIndex;

use crate::disk::{DataFileName, SECTOR_BYTES};
use crate::snapshots;
use crate::wal::format::{FsyncedSegmentLengths, SegmentHeader, WalBatchChainId, WalSegmentId, encode_batch};

pub use snapshots::fuzzing::snapshot_file;

/// The name of the segment with this sequence.
pub fn segment_name(sequence: u64) -> DataFileName {
    DataFileName::segment(sequence)
}

/// The name of the snapshot at this index.
pub fn snapshot_name(index: u64) -> DataFileName {
    DataFileName::snapshot(LogIndex(index))
}

/// The name of an incomplete snapshot.
pub fn incoming_name() -> DataFileName {
    snapshots::INCOMING
}

/// The bytes of the first segment: a batch for each payload, which may be invalid, and zeros after them.
pub fn segment(owner: u64, payloads: &[Bytes]) -> Vec<u8> {
    const SEQUENCE: u64 = 1;
    const ZEROS: usize = 4 * 512;
    let head = SegmentHeader {
        owner,
        sequence: SEQUENCE,
        capacity: 64 << 20,
    };
    let segment_id = WalSegmentId {
        owner,
        sequence: SEQUENCE,
    };
    let fsynced = FsyncedSegmentLengths {
        segment_bytes: SECTOR_BYTES,
        last_segment: SEQUENCE,
        last_segment_bytes: SECTOR_BYTES,
    };
    let mut bytes = head.encode().to_vec();
    let mut link = WalBatchChainId::default();
    for payload in payloads {
        let framed = encode_batch(segment_id, link, fsynced, std::slice::from_ref(payload));
        bytes.extend_from_slice(&framed.bytes);
        link = framed.link;
    }
    bytes.resize(bytes.len() + ZEROS, 0);
    bytes
}
