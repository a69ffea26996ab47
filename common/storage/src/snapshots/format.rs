//! The bytes of a snapshot's file; the tables are in the documentation of the parent module.

use bytes::{Buf, BufMut, Bytes};
use raftlog_model::ids::{LogIndex, Term};

use super::{DATA_BYTES_MAX, METADATA_BYTES_MAX, SnapshotChecksum, StoredSnapshotManifest};
use crate::disk::SECTOR;

/// The version of everything in this file.
pub(super) const SNAPSHOT_VERSION: u32 = 1;
/// The length of a chunk with its header, in bytes.
pub(super) const FRAME_BYTES: usize = 256 << 10;
/// Number, length, running CRC, CRC, and zero.
const FRAME_HEADER_BYTES: usize = 24;
/// The number of data bytes in a chunk. The last chunk may have fewer. A read returns at most this many bytes.
pub const CHUNK_BYTES: usize = FRAME_BYTES - FRAME_HEADER_BYTES;

const MAGIC: [u8; 8] = *b"raftsnap";
/// The length of the header before its CRC.
const CRC_COVERED_BYTES: usize = 49;

/// The result of decoding the start of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DecodedSnapshotHeader {
    /// A snapshot, with its length and CRC if they are known.
    Good(StoredSnapshotManifest, Option<SnapshotChecksum>),
    /// A snapshot file in another version of the format.
    Version(u32),
    /// Corrupt at this offset.
    Bad(u64, &'static str),
}

/// The length of header and metadata in whole sectors, and so the offset of the first chunk.
pub(super) fn data_start(metadata: usize) -> u64 {
    (SECTOR + metadata.next_multiple_of(SECTOR)) as u64
}

/// The offset of a chunk.
pub(super) fn frame_offset(metadata: usize, number: u64) -> u64 {
    data_start(metadata) + number * FRAME_BYTES as u64
}

/// The number of data bytes in a chunk of a snapshot with `bytes` bytes of data.
pub(super) fn chunk_length(bytes: u64, number: u64) -> usize {
    let left = bytes.saturating_sub(number * CHUNK_BYTES as u64);
    usize::try_from(left).unwrap_or(usize::MAX).min(CHUNK_BYTES)
}

/// The length of the file of a snapshot with `bytes` bytes of data.
pub(super) fn file_bytes(metadata: usize, bytes: u64) -> u64 {
    let chunks = bytes.div_ceil(CHUNK_BYTES as u64);
    data_start(metadata) + bytes + chunks * FRAME_HEADER_BYTES as u64
}

/// The first sector. Until the snapshot is complete, it contains the announced length and CRC, if any.
pub(super) fn encode_header(manifest: &StoredSnapshotManifest, whole: Option<SnapshotChecksum>) -> Bytes {
    let mut out = Vec::with_capacity(SECTOR);
    out.put_slice(&MAGIC);
    out.put_u32_le(SNAPSHOT_VERSION);
    out.put_u64_le(manifest.index.0);
    out.put_u64_le(manifest.term.0);
    out.put_u32_le(u32::try_from(manifest.metadata.len()).expect("metadata are bounded"));
    out.put_u32_le(crc32fast::hash(&manifest.metadata));
    out.put_u8(u8::from(whole.is_some()));
    out.put_u64_le(whole.map_or(0, |whole| whole.bytes));
    out.put_u32_le(whole.map_or(0, |whole| whole.crc));
    assert_eq!(
        out.len(),
        CRC_COVERED_BYTES,
        "the header has the length in its table"
    );
    let crc = crc32fast::hash(&out);
    out.put_u32_le(crc);
    out.resize(SECTOR, 0);
    out.into()
}

/// The first sector and the metadata.
pub(super) fn encode_start(manifest: &StoredSnapshotManifest, whole: Option<SnapshotChecksum>) -> Bytes {
    let mut out = encode_header(manifest, whole).to_vec();
    out.put_slice(&manifest.metadata);
    out.resize(out.len().next_multiple_of(SECTOR), 0);
    out.into()
}

/// Maximum length of a header with its metadata.
pub(super) const START_BYTES_MAX: usize = SECTOR + METADATA_BYTES_MAX;

/// Whether a file starts with the magic bytes of a snapshot.
pub(super) fn is_snapshot(start: &[u8]) -> bool {
    start.starts_with(&MAGIC)
}

/// Magic bytes and version are checked before the CRC, because another version may store its CRC elsewhere.
pub(super) fn decode_start(from: &Bytes) -> DecodedSnapshotHeader {
    const BAD: DecodedSnapshotHeader =
        DecodedSnapshotHeader::Bad(0, "it does not begin with a snapshot header");
    let Some(mut fields) = from.get(..CRC_COVERED_BYTES) else {
        return BAD;
    };
    let crc = crc32fast::hash(fields);
    if !fields.starts_with(&MAGIC) {
        return BAD;
    }
    fields.advance(MAGIC.len());
    let version = fields.get_u32_le();
    if version != SNAPSHOT_VERSION {
        return DecodedSnapshotHeader::Version(version);
    }
    let found = from.get(CRC_COVERED_BYTES..).unwrap_or_default().try_get_u32_le();
    if found != Ok(crc) {
        return DecodedSnapshotHeader::Bad(0, "its head does not match its CRC");
    }
    let index = fields.get_u64_le();
    let term = fields.get_u64_le();
    let length = usize::try_from(fields.get_u32_le()).unwrap_or(usize::MAX);
    let metadata_crc = fields.get_u32_le();
    let known = fields.get_u8() != 0;
    let whole = SnapshotChecksum {
        bytes: fields.get_u64_le(),
        crc: fields.get_u32_le(),
    };
    if whole.bytes > DATA_BYTES_MAX {
        return DecodedSnapshotHeader::Bad(0, "it has more data than a snapshot may have");
    }
    let metadata = match SECTOR.checked_add(length) {
        Some(end) if length <= METADATA_BYTES_MAX && end <= from.len() => from.slice(SECTOR..end),
        _ => return DecodedSnapshotHeader::Bad(SECTOR as u64, "its metadata are cut short"),
    };
    if crc32fast::hash(&metadata) != metadata_crc {
        return DecodedSnapshotHeader::Bad(SECTOR as u64, "its metadata do not match their CRC");
    }
    let manifest = StoredSnapshotManifest {
        index: LogIndex(index),
        term: Term(term),
        metadata,
        checksum: whole,
    };
    DecodedSnapshotHeader::Good(manifest, known.then_some(whole))
}

/// The identity of a chunk, which its CRC covers in addition to its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SnapshotChunkId {
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) number: u64,
}

/// A chunk with its header. `running` is the CRC of all data up to the end of the chunk.
pub(super) fn encode_frame(chunk_id: SnapshotChunkId, running: u32, data: &[u8]) -> Bytes {
    let length = u32::try_from(data.len()).expect("a chunk is bounded");
    let mut out = Vec::with_capacity(FRAME_HEADER_BYTES + data.len());
    out.put_u64_le(chunk_id.number);
    out.put_u32_le(length);
    out.put_u32_le(running);
    out.put_u32_le(frame_crc(chunk_id, length, running, data));
    out.put_u32_le(0);
    out.put_slice(data);
    out.into()
}

/// The data of a chunk with `length` bytes, and the CRC of all data up to its end; `None` if the chunk is corrupt.
pub(super) fn decode_frame(chunk_id: SnapshotChunkId, length: usize, from: &Bytes) -> Option<(Bytes, u32)> {
    let mut head = from.get(..FRAME_HEADER_BYTES)?;
    let number = head.get_u64_le();
    let found = head.get_u32_le();
    let running = head.get_u32_le();
    let crc = head.get_u32_le();
    let data = from.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length)?;
    let good = number == chunk_id.number
        && usize::try_from(found) == Ok(length)
        && crc == frame_crc(chunk_id, found, running, data);
    good.then(|| {
        (
            from.slice(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length),
            running,
        )
    })
}

/// The length of a chunk with its header.
pub(super) fn frame_bytes(length: usize) -> usize {
    FRAME_HEADER_BYTES + length
}

fn frame_crc(chunk_id: SnapshotChunkId, length: u32, running: u32, data: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    for field in [chunk_id.index.0, chunk_id.term.0, chunk_id.number] {
        crc.update(&field.to_le_bytes());
    }
    crc.update(&length.to_le_bytes());
    crc.update(&running.to_le_bytes());
    crc.update(data);
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest() -> StoredSnapshotManifest {
        StoredSnapshotManifest {
            index: LogIndex(9),
            term: Term(2),
            metadata: Bytes::from(vec![7; 600]),
            checksum: SnapshotChecksum { bytes: 5, crc: 1 },
        }
    }

    #[test]
    fn encoded_header_is_decoded_and_corruption_is_detected() {
        let manifest = manifest();
        for whole in [None, Some(manifest.checksum)] {
            let bytes = encode_start(&manifest, whole);
            assert_eq!(bytes.len() as u64, data_start(600));
            let found = StoredSnapshotManifest {
                checksum: whole.unwrap_or_default(),
                ..manifest.clone()
            };
            assert_eq!(decode_start(&bytes), DecodedSnapshotHeader::Good(found, whole));
            for at in (0..CRC_COVERED_BYTES + 4).chain(SECTOR..SECTOR + 600) {
                let mut corrupt = bytes.to_vec();
                corrupt[at] ^= 4;
                assert!(
                    !matches!(decode_start(&corrupt.into()), DecodedSnapshotHeader::Good(..)),
                    "byte {at}"
                );
                let cut = bytes.slice(..at);
                assert!(
                    !matches!(decode_start(&cut), DecodedSnapshotHeader::Good(..)),
                    "cut at {at}"
                );
            }
        }
    }

    #[test]
    fn excessive_lengths_are_refused() {
        for bytes in [DATA_BYTES_MAX + 1, u64::MAX] {
            let whole = SnapshotChecksum { bytes, crc: 1 };
            let read = decode_start(&encode_start(&manifest(), Some(whole)));
            assert_eq!(
                read,
                DecodedSnapshotHeader::Bad(0, "it has more data than a snapshot may have")
            );
        }
        let mut long = encode_header(&manifest(), None).to_vec();
        long[28..32].copy_from_slice(&u32::MAX.to_le_bytes());
        let crc = crc32fast::hash(&long[..CRC_COVERED_BYTES]);
        long[CRC_COVERED_BYTES..CRC_COVERED_BYTES + 4].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(
            decode_start(&long.into()),
            DecodedSnapshotHeader::Bad(512, "its metadata are cut short")
        );
    }

    #[test]
    fn chunk_is_valid_only_at_its_offset_in_its_snapshot() {
        let chunk_id = SnapshotChunkId {
            index: LogIndex(9),
            term: Term(2),
            number: 3,
        };
        let data = vec![5; 1000];
        let bytes = encode_frame(chunk_id, 77, &data);
        assert_eq!(decode_frame(chunk_id, 1000, &bytes), Some((data.into(), 77)));
        assert_eq!(decode_frame(chunk_id, 999, &bytes), None);
        for other in [
            SnapshotChunkId {
                index: LogIndex(8),
                ..chunk_id
            },
            SnapshotChunkId {
                term: Term(1),
                ..chunk_id
            },
            SnapshotChunkId {
                number: 2,
                ..chunk_id
            },
        ] {
            assert_eq!(decode_frame(other, 1000, &bytes), None);
        }
        for at in (0..20).chain(FRAME_HEADER_BYTES..bytes.len()) {
            let mut corrupt = bytes.to_vec();
            corrupt[at] ^= 1;
            assert_eq!(decode_frame(chunk_id, 1000, &corrupt.into()), None, "byte {at}");
        }
    }
}
