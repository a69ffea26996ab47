//! Checks the batches of one segment, piece by piece.

use crate::disk::{DataFileName, DiskIoOp, SECTOR, SECTOR_BYTES};
use crate::error::WalCorruptionKind;
use crate::wal::format::{
    self, DecodedSegmentHeader, DecodedWalBatch, DecodedWalBatchHeader, SegmentHeader, WalBatchChainId,
    WalSegmentId,
};
use crate::wal::maps::SegmentOffsetIndex;
use crate::wal::reads::WalCorruption;

/// The number of bytes to read at a time, unless the rest of a batch is longer.
const READ_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct SegmentVerificationCursor {
    pub(super) segment_id: WalSegmentId,
    /// The offset of the next bytes to check.
    pub(super) offset: u64,
    /// The last batch that was checked.
    link: WalBatchChainId,
    /// Where the scan ends, and the batch before that.
    pub(super) end: (u64, WalBatchChainId),
    /// The bytes from `offset` on that were read: the beginning of a batch.
    partial_batch: Vec<u8>,
    /// The size of that batch.
    needed: usize,
    /// The map of the batches that were checked, if it is wanted.
    pub(super) map: Option<SegmentOffsetIndex>,
}

impl SegmentVerificationCursor {
    /// For a segment whose first batch follows `link`.
    pub(super) fn new(
        segment_id: WalSegmentId,
        link: WalBatchChainId,
        end: (u64, WalBatchChainId),
        map: Option<SegmentOffsetIndex>,
    ) -> Self {
        Self {
            segment_id,
            offset: 0,
            link,
            end,
            partial_batch: Vec::new(),
            needed: 0,
            map,
        }
    }

    /// The number of bytes that are left to check.
    fn left(&self) -> usize {
        usize::try_from(self.end.0.saturating_sub(self.offset)).unwrap_or(usize::MAX)
    }

    fn next_length(&self) -> usize {
        let begun = self.partial_batch.len();
        (begun + READ_BYTES).max(self.needed).min(self.left()) - begun
    }

    pub(super) fn next_op(&self) -> DiskIoOp {
        DiskIoOp::Scan {
            file: DataFileName::segment(self.segment_id.sequence),
            offset: self.offset + self.partial_batch.len() as u64,
            length: self.next_length(),
        }
    }

    /// Takes the data of [`SegmentVerificationCursor::next_op`]. Returns whether everything is checked.
    pub(super) fn check(&mut self, data: &[u8]) -> Result<bool, WalCorruption> {
        self.check_piece(data).map_err(|problem| WalCorruption {
            file: DataFileName::segment(self.segment_id.sequence),
            offset: self.offset,
            problem,
        })
    }

    /// The error is the problem at the current offset.
    fn check_piece(&mut self, piece: &[u8]) -> Result<bool, WalCorruptionKind> {
        if piece.len() != self.next_length() {
            self.offset += (self.partial_batch.len() + piece.len()) as u64;
            return Err(WalCorruptionKind::FileShortened);
        }
        let mut read = std::mem::take(&mut self.partial_batch);
        read.extend_from_slice(piece);
        self.needed = 0;
        let mut data = read.as_slice();
        while !data.is_empty()
            && let Some(bytes) = self.check_next(data)?
        {
            data = data.get(bytes..).unwrap_or_default();
            self.offset += bytes as u64;
        }
        self.partial_batch = data.to_vec();
        if self.left() > 0 {
            return Ok(false);
        }
        if self.link != self.end.1 {
            return Err(WalCorruptionKind::BatchUnlinked(
                self.end.1.sequence.saturating_add(1),
            ));
        }
        Ok(true)
    }

    /// Checks the header of the segment, or a batch. Returns its size; `None` if it is not complete in `data`.
    fn check_next(&mut self, data: &[u8]) -> Result<Option<usize>, WalCorruptionKind> {
        let segment_id = self.segment_id;
        if self.offset < SECTOR_BYTES {
            return match SegmentHeader::decode(data) {
                DecodedSegmentHeader::Good(head)
                    if (head.owner, head.sequence) == (segment_id.owner, segment_id.sequence) =>
                {
                    Ok(Some(SECTOR))
                }
                _ => Err(WalCorruptionKind::SegmentHeader),
            };
        }
        let corrupt = WalCorruptionKind::BatchLost(self.link.sequence + 1);
        let head = match format::decode_header(segment_id, data) {
            DecodedWalBatchHeader::Good(head)
                if head.follows(self.link) && head.encoded_bytes() <= self.left() =>
            {
                head
            }
            _ => return Err(corrupt),
        };
        let Some(batch) = data.get(..head.encoded_bytes()) else {
            self.needed = head.encoded_bytes();
            return Ok(None);
        };
        let DecodedWalBatch::Good(payload) = format::decode_batch(segment_id, &head, batch) else {
            return Err(corrupt);
        };
        if let Some(map) = &mut self.map {
            map.add(self.offset, head.link.crc, batch, format::record_spans(payload));
        }
        self.link = head.link;
        Ok(Some(batch.len()))
    }
}
