//! The first sector of a segment.

use bytes::{Buf, BufMut, Bytes};

use super::FORMAT_VERSION;
use crate::disk::SECTOR;

/// The first bytes of every segment.
const MAGIC: [u8; 8] = *b"raftlog\n";

/// The first sector of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) owner: u64,
    pub(crate) sequence: u64,
    /// The maximum size of the segment.
    pub(crate) capacity: u64,
}

/// The result of decoding the first sector of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecodedSegmentHeader {
    Good(SegmentHeader),
    /// A segment in another version of the format.
    Version(u32),
    /// Not completely written, or corrupt.
    Bad,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(SECTOR);
        out.put_slice(&MAGIC);
        out.put_u32_le(FORMAT_VERSION);
        out.put_u32_le(0);
        out.put_u64_le(self.owner);
        out.put_u64_le(self.sequence);
        out.put_u64_le(self.capacity);
        let crc = crc32fast::hash(&out);
        out.put_u32_le(crc);
        out.resize(SECTOR, 0);
        out.into()
    }

    /// Magic bytes and version are checked before the CRC, because another version may store its CRC elsewhere.
    pub(crate) fn decode(mut from: &[u8]) -> DecodedSegmentHeader {
        const CRC_COVERED_BYTES: usize = 40;
        let covered = from.get(..CRC_COVERED_BYTES).unwrap_or_default();
        let Some(mut fields) = covered.strip_prefix(&MAGIC) else {
            return DecodedSegmentHeader::Bad;
        };
        let version = fields.get_u32_le();
        if version != FORMAT_VERSION {
            return DecodedSegmentHeader::Version(version);
        }
        fields.advance(4);
        let head = Self {
            owner: fields.get_u64_le(),
            sequence: fields.get_u64_le(),
            capacity: fields.get_u64_le(),
        };
        from.advance(CRC_COVERED_BYTES);
        if from.try_get_u32_le() != Ok(crc32fast::hash(covered)) {
            return DecodedSegmentHeader::Bad;
        }
        DecodedSegmentHeader::Good(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_header_is_decoded_and_corruption_is_detected() {
        let head = SegmentHeader {
            owner: 7,
            sequence: 3,
            capacity: 64 << 20,
        };
        let bytes = head.encode();
        assert_eq!(bytes.len(), SECTOR);
        assert_eq!(SegmentHeader::decode(&bytes), DecodedSegmentHeader::Good(head));
        for at in 0..44 {
            let mut bad = bytes.to_vec();
            bad[at] ^= 1;
            let version = (8..12).contains(&at);
            let read = SegmentHeader::decode(&bad);
            assert_eq!(
                matches!(read, DecodedSegmentHeader::Version(_)),
                version,
                "byte {at}"
            );
            assert_eq!(read == DecodedSegmentHeader::Bad, !version, "byte {at}");
        }
        assert_eq!(SegmentHeader::decode(&[]), DecodedSegmentHeader::Bad);
    }
}
