//! Batches: payload in stamped sectors, with a link to the previous batch.

use bytes::{Buf, BufMut, Bytes};

use crate::disk::{SECTOR, SECTOR_BYTES};
use crate::wal::options::BATCH_BYTES_MAX;

/// Set in the stamp of a batch's first sector.
const FIRST_SECTOR_FLAG: u64 = 1 << 63;
/// The length of the stamp: the batch sequence, with which every sector of a batch begins.
const STAMP_BYTES: usize = 8;
/// The length of the fields segment sequence, fsynced lengths, previous CRC, payload length, CRC, and CRC of the header.
const HEADER_BYTES: usize = 48;
/// The number of payload bytes in the first sector of a batch.
const FIRST_SECTOR_PAYLOAD: usize = SECTOR - STAMP_BYTES - HEADER_BYTES;
/// The number of payload bytes in each further sector.
const SECTOR_PAYLOAD: usize = SECTOR - STAMP_BYTES;

/// Identifies a batch in the chain, so that the next batch can refer to it. `WalBatchChainId::default()` precedes the first batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct WalBatchChainId {
    pub(crate) sequence: u64,
    pub(crate) crc: u32,
}

/// The size on disk of a batch with this many payload bytes.
pub(crate) fn encoded_bytes(payload: usize) -> usize {
    SECTOR
        + payload
            .saturating_sub(FIRST_SECTOR_PAYLOAD)
            .div_ceil(SECTOR_PAYLOAD)
            * SECTOR
}

/// The maximum payload of a batch with this size on disk; `None` if not even an empty batch fits.
pub(crate) fn payload_capacity(bytes: u64) -> Option<usize> {
    let sectors = usize::try_from(bytes / SECTOR_BYTES).unwrap_or(usize::MAX / SECTOR);
    Some(FIRST_SECTOR_PAYLOAD + sectors.checked_sub(1)? * SECTOR_PAYLOAD)
}

/// Identifies a segment. The CRCs of all its batches cover these fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalSegmentId {
    pub(crate) owner: u64,
    pub(crate) sequence: u64,
}

/// The lengths of segments that were durable when a batch was written. If the files are shorter, the log was truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct FsyncedSegmentLengths {
    /// The length of the batch's segment.
    pub(crate) segment_bytes: u64,
    /// The sequence of the last segment: that of the batch, or the next.
    pub(crate) last_segment: u64,
    /// The length of the last segment.
    pub(crate) last_segment_bytes: u64,
}

/// The fields of a batch before its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WalBatchHeader {
    pub(crate) link: WalBatchChainId,
    pub(crate) fsynced: FsyncedSegmentLengths,
    pub(crate) previous_crc: u32,
    pub(crate) payload_bytes: u32,
}

impl WalBatchHeader {
    /// The size of the whole batch on disk.
    pub(crate) fn encoded_bytes(&self) -> usize {
        encoded_bytes(usize::try_from(self.payload_bytes).expect("32 bits fit a usize"))
    }

    /// Whether the batch directly follows `link`.
    pub(crate) fn follows(&self, link: WalBatchChainId) -> bool {
        self.link.sequence == link.sequence + 1 && self.previous_crc == link.crc
    }
}

/// The result of looking for a batch in a sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecodedWalBatchHeader {
    /// The first sector of a batch of this segment.
    Good(WalBatchHeader),
    /// The stamp is that of a first sector, but the fields do not match their CRC.
    Bad {
        /// The sequence in the stamp.
        sequence: u64,
    },
    /// Not the first sector of a batch.
    None,
}

/// The stamp of a sector: whether it is the first sector of a batch, and the sequence of the batch. `None` for less
/// than a sector.
pub(crate) fn stamp(sector: &[u8]) -> Option<(bool, u64)> {
    let mut whole = sector.get(..SECTOR)?;
    let stamp = whole.get_u64_le();
    Some((stamp & FIRST_SECTOR_FLAG != 0, stamp & !FIRST_SECTOR_FLAG))
}

/// Whether a sector was not written since its segment began with the batch `first`: it contains zeros, or a sector of
/// an older batch from before the file was reused. A sector after the end of a file counts as not written.
pub(crate) fn is_unwritten(first: u64, sector: &[u8]) -> bool {
    let is_older = |(_, sequence): (bool, u64)| (1..first).contains(&sequence);
    stamp(sector).is_none_or(is_older) || sector.iter().all(|byte| *byte == 0)
}

/// Whether the sector contains the header of this batch, regardless of its stamp.
pub(crate) fn is_header_of(segment_id: WalSegmentId, sequence: u64, sector: &[u8]) -> bool {
    let fields = sector.get(STAMP_BYTES..).unwrap_or_default();
    let stamped = [&(sequence | FIRST_SECTOR_FLAG).to_le_bytes(), fields].concat();
    matches!(
        decode_header(segment_id, &stamped),
        DecodedWalBatchHeader::Good(_)
    )
}

/// Whether a sector of the batch contains neither its own stamp nor [unwritten](is_unwritten) content. Only corruption
/// causes this.
pub(crate) fn has_corrupt_stamp(head: &WalBatchHeader, first: u64, encoded: &[u8]) -> bool {
    let mut sectors = encoded.chunks(SECTOR).enumerate();
    sectors.any(|(number, sector)| {
        stamp(sector) != Some((number == 0, head.link.sequence)) && !is_unwritten(first, sector)
    })
}

/// The segment sequence in the header of a batch.
pub(crate) fn segment_of(batch: &[u8]) -> Option<u64> {
    let mut field = batch.get(STAMP_BYTES..STAMP_BYTES + 8)?;
    Some(field.get_u64_le())
}

/// Decodes the first sector of a batch.
pub(crate) fn decode_header(segment_id: WalSegmentId, sector: &[u8]) -> DecodedWalBatchHeader {
    let Some((true, sequence)) = stamp(sector) else {
        return DecodedWalBatchHeader::None;
    };
    let Some(mut fields) = sector.get(STAMP_BYTES..STAMP_BYTES + HEADER_BYTES) else {
        return DecodedWalBatchHeader::None;
    };
    let segment = fields.get_u64_le();
    let head = WalBatchHeader {
        fsynced: FsyncedSegmentLengths {
            segment_bytes: fields.get_u64_le(),
            last_segment: fields.get_u64_le(),
            last_segment_bytes: fields.get_u64_le(),
        },
        previous_crc: fields.get_u32_le(),
        payload_bytes: fields.get_u32_le(),
        link: WalBatchChainId {
            sequence,
            crc: fields.get_u32_le(),
        },
    };
    // No batch is this long. Without this check, a corrupt length would determine how much memory is allocated.
    let too_long = usize::try_from(head.payload_bytes).is_ok_and(|bytes| bytes > BATCH_BYTES_MAX);
    if segment != segment_id.sequence || fields.get_u32_le() != header_crc(segment_id, &head) || too_long {
        return DecodedWalBatchHeader::Bad { sequence };
    }
    DecodedWalBatchHeader::Good(head)
}

/// A batch that can be written.
#[derive(Debug)]
pub(crate) struct EncodedWalBatch {
    pub(crate) link: WalBatchChainId,
    pub(crate) bytes: Bytes,
}

/// Builds the batch that follows `previous`. The payload consists of the given pieces.
pub(crate) fn encode_batch(
    segment_id: WalSegmentId,
    previous: WalBatchChainId,
    fsynced: FsyncedSegmentLengths,
    payload: &[Bytes],
) -> EncodedWalBatch {
    let length: usize = payload.iter().map(Bytes::len).sum();
    let payload_bytes = u32::try_from(length).expect("a batch is bounded far below 4 GiB");
    let sequence = previous.sequence + 1;
    let mut head = WalBatchHeader {
        link: WalBatchChainId { sequence, crc: 0 },
        fsynced,
        previous_crc: previous.crc,
        payload_bytes,
    };
    let mut crc = batch_crc(segment_id, &head);
    for piece in payload {
        crc.update(piece);
    }
    head.link.crc = crc.finalize();
    let mut out = Vec::with_capacity(head.encoded_bytes());
    out.put_u64_le(sequence | FIRST_SECTOR_FLAG);
    out.put_u64_le(segment_id.sequence);
    out.put_u64_le(fsynced.segment_bytes);
    out.put_u64_le(fsynced.last_segment);
    out.put_u64_le(fsynced.last_segment_bytes);
    out.put_u32_le(head.previous_crc);
    out.put_u32_le(head.payload_bytes);
    out.put_u32_le(head.link.crc);
    out.put_u32_le(header_crc(segment_id, &head));
    for piece in payload {
        put_payload(sequence, piece, &mut out);
    }
    out.resize(head.encoded_bytes(), 0);
    EncodedWalBatch {
        link: head.link,
        bytes: out.into(),
    }
}

/// Appends payload, and a stamp at the beginning of each sector.
fn put_payload(sequence: u64, mut piece: &[u8], out: &mut Vec<u8>) {
    while !piece.is_empty() {
        let used = out.len() % SECTOR;
        if used == 0 {
            out.put_u64_le(sequence);
            continue;
        }
        let (now, later) = piece.split_at(piece.len().min(SECTOR - used));
        out.put_slice(now);
        piece = later;
    }
}

/// The result of decoding a batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DecodedWalBatch {
    /// The payload.
    Good(Bytes),
    /// A sector has a different stamp: it was never written, is after the end of the file, or its stamp is corrupt.
    Unstamped,
    /// Every sector has the correct stamp, but the CRC does not match.
    Bad,
}

/// Decodes a batch with a known header. `encoded` begins with the batch.
pub(crate) fn decode_batch(
    segment_id: WalSegmentId,
    head: &WalBatchHeader,
    encoded: &[u8],
) -> DecodedWalBatch {
    let Some(payload) = payload(head, encoded) else {
        return DecodedWalBatch::Unstamped;
    };
    let mut crc = batch_crc(segment_id, head);
    crc.update(&payload);
    if crc.finalize() != head.link.crc {
        return DecodedWalBatch::Bad;
    }
    DecodedWalBatch::Good(payload)
}

/// The payload of a batch without a check of the CRC; `None` if a sector has a different stamp.
pub(crate) fn payload(head: &WalBatchHeader, encoded: &[u8]) -> Option<Bytes> {
    let encoded = encoded.get(..head.encoded_bytes())?;
    let length = usize::try_from(head.payload_bytes).expect("32 bits fit a usize");
    let mut payload = Vec::with_capacity(encoded.len());
    for (number, sector) in encoded.as_chunks::<SECTOR>().0.iter().enumerate() {
        if stamp(sector) != Some((number == 0, head.link.sequence)) {
            return None;
        }
        let skip = if number == 0 {
            STAMP_BYTES + HEADER_BYTES
        } else {
            STAMP_BYTES
        };
        payload.extend_from_slice(sector.get(skip..).unwrap_or_default());
    }
    payload.truncate(length);
    Some(payload.into())
}

/// The offset in its batch of the byte at this offset of the payload.
pub(crate) fn offset_in_batch(payload: usize) -> usize {
    let unstamped = HEADER_BYTES + payload;
    unstamped / SECTOR_PAYLOAD * SECTOR + STAMP_BYTES + unstamped % SECTOR_PAYLOAD
}

/// The payload in a part of a batch. It begins at this offset of the segment, which is in the payload.
pub(crate) fn without_stamps(offset: u64, part: &[u8]) -> Bytes {
    let in_sector = usize::try_from(offset % SECTOR_BYTES).expect("a sector is short");
    let (first, sectors) = part.split_at(part.len().min(SECTOR - in_sector));
    let mut payload = Vec::with_capacity(part.len());
    payload.extend_from_slice(first);
    for sector in sectors.chunks(SECTOR) {
        payload.extend_from_slice(sector.get(STAMP_BYTES..).unwrap_or_default());
    }
    payload.into()
}

/// Covers all fields except the CRC itself.
fn batch_crc(segment_id: WalSegmentId, head: &WalBatchHeader) -> crc32fast::Hasher {
    let fsynced = head.fsynced;
    let fields = [
        segment_id.owner.to_le_bytes(),
        segment_id.sequence.to_le_bytes(),
        head.link.sequence.to_le_bytes(),
        fsynced.segment_bytes.to_le_bytes(),
        fsynced.last_segment.to_le_bytes(),
        fsynced.last_segment_bytes.to_le_bytes(),
        (u64::from(head.previous_crc) | (u64::from(head.payload_bytes) << 32)).to_le_bytes(),
    ];
    let mut crc = crc32fast::Hasher::new();
    crc.update(fields.as_flattened());
    crc
}

fn header_crc(segment_id: WalSegmentId, head: &WalBatchHeader) -> u32 {
    let mut crc = batch_crc(segment_id, head);
    crc.update(&head.link.crc.to_le_bytes());
    crc.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: WalSegmentId = WalSegmentId {
        owner: 7,
        sequence: 3,
    };
    const PREVIOUS: WalBatchChainId = WalBatchChainId {
        sequence: 41,
        crc: 0xfeed,
    };
    const FSYNCED_LENGTHS: FsyncedSegmentLengths = FsyncedSegmentLengths {
        segment_bytes: 1 << 20,
        last_segment: 4,
        last_segment_bytes: 512,
    };

    fn payload(length: usize) -> Bytes {
        (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect()
    }

    fn good(segment_id: WalSegmentId, encoded: &[u8]) -> Option<Bytes> {
        match decode_header(segment_id, encoded) {
            DecodedWalBatchHeader::Good(head) => match decode_batch(segment_id, &head, encoded) {
                DecodedWalBatch::Good(payload) => Some(payload),
                _ => None,
            },
            _ => None,
        }
    }

    #[test]
    fn batches_of_any_length_consist_of_stamped_sectors() {
        for length in [
            0,
            1,
            FIRST_SECTOR_PAYLOAD - 1,
            FIRST_SECTOR_PAYLOAD,
            FIRST_SECTOR_PAYLOAD + 1,
            FIRST_SECTOR_PAYLOAD + SECTOR_PAYLOAD,
            FIRST_SECTOR_PAYLOAD + SECTOR_PAYLOAD + 1,
            99_999,
        ] {
            let payload = payload(length);
            let a = payload.slice(..length / 3);
            let b = payload.slice(length / 3..);
            let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[a, b]);
            assert_eq!(encoded.bytes.len(), encoded_bytes(length));
            assert!(payload_capacity(encoded.bytes.len() as u64).unwrap() >= length);
            for (number, sector) in encoded.bytes.chunks(SECTOR).enumerate() {
                assert_eq!(stamp(sector), Some((number == 0, 42)), "length {length}");
            }
            assert_eq!(good(SEGMENT, &encoded.bytes), Some(payload));
        }
    }

    /// Regression: a header of 44 bytes made the reader request 4 GiB.
    #[test]
    fn batch_beyond_the_maximum_length_is_refused_despite_a_valid_crc() {
        for (length, good) in [(BATCH_BYTES_MAX, true), (BATCH_BYTES_MAX + 1, false)] {
            let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[payload(length)]);
            let head = decode_header(SEGMENT, &encoded.bytes[..SECTOR]);
            assert_eq!(
                matches!(head, DecodedWalBatchHeader::Good(_)),
                good,
                "{length}: {head:?}"
            );
            assert_eq!(head == DecodedWalBatchHeader::Bad { sequence: 42 }, !good);
        }
    }

    #[test]
    fn batch_is_valid_only_in_its_segment_and_chain() {
        let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[payload(1000)]);
        for segment_id in [
            WalSegmentId { owner: 8, ..SEGMENT },
            WalSegmentId {
                sequence: 4,
                ..SEGMENT
            },
        ] {
            assert_eq!(good(segment_id, &encoded.bytes), None, "{segment_id:?}");
        }
        let DecodedWalBatchHeader::Good(head) = decode_header(SEGMENT, &encoded.bytes) else {
            panic!("it is good")
        };
        assert!(head.follows(PREVIOUS));
        assert_eq!(head.fsynced, FSYNCED_LENGTHS);
        for link in [
            WalBatchChainId { crc: 1, ..PREVIOUS },
            WalBatchChainId {
                sequence: 42,
                ..PREVIOUS
            },
            WalBatchChainId::default(),
        ] {
            assert!(!head.follows(link), "{link:?}");
        }
        let other = encode_batch(
            SEGMENT,
            WalBatchChainId { crc: 1, ..PREVIOUS },
            FSYNCED_LENGTHS,
            &[payload(1000)],
        );
        assert_ne!(other.link.crc, encoded.link.crc, "the chain goes into the CRC");
    }

    #[test]
    fn corruption_is_detected_everywhere_except_in_the_padding() {
        let length = FIRST_SECTOR_PAYLOAD + SECTOR_PAYLOAD + 100;
        let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[payload(length)]).bytes;
        let padding = 2 * SECTOR + STAMP_BYTES + 100;
        for at in 0..encoded.len() {
            let mut bytes = encoded.to_vec();
            bytes[at] ^= 0x10;
            assert_eq!(good(SEGMENT, &bytes).is_none(), at < padding, "byte {at}");
        }
    }

    #[test]
    fn unwritten_sectors_are_distinguished_from_corrupt_sectors() {
        let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[payload(2000)]).bytes;
        let DecodedWalBatchHeader::Good(head) = decode_header(SEGMENT, &encoded) else {
            panic!("it is good")
        };
        for sector in 1..encoded.len() / SECTOR {
            let mut torn = encoded.to_vec();
            torn[sector * SECTOR..][..SECTOR].fill(0);
            assert_eq!(
                decode_batch(SEGMENT, &head, &torn),
                DecodedWalBatch::Unstamped,
                "sector {sector}"
            );
            let mut bad = encoded.to_vec();
            bad[sector * SECTOR + 9] ^= 1;
            assert_eq!(
                decode_batch(SEGMENT, &head, &bad),
                DecodedWalBatch::Bad,
                "sector {sector}"
            );
        }
        assert_eq!(
            decode_batch(SEGMENT, &head, &encoded[..SECTOR]),
            DecodedWalBatch::Unstamped
        );
    }

    #[test]
    fn payload_cannot_imitate_a_batch() {
        let inner = encode_batch(
            SEGMENT,
            WalBatchChainId { sequence: 42, crc: 5 },
            FSYNCED_LENGTHS,
            &[payload(400)],
        )
        .bytes;
        // Wherever the copies are, only the first sector of the outer batch has a valid header.
        for shift in 0..SECTOR {
            let payload = [vec![0; shift], inner.to_vec(), inner.to_vec()].concat();
            let encoded = encode_batch(SEGMENT, PREVIOUS, FSYNCED_LENGTHS, &[payload.into()]).bytes;
            let heads = encoded
                .chunks(SECTOR)
                .filter(|sector| decode_header(SEGMENT, sector) != DecodedWalBatchHeader::None);
            assert_eq!(heads.count(), 1, "shift {shift}");
        }
    }
}
