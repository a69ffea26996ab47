//! The file with the map of a sealed segment. Its table is in the documentation of the crate.
//!
//! The file consists of *blocks*, which are read and checked one at a time: a *root*, which lists the first record of each page, and
//! *pages*, which list the parts of the segment.

use bytes::{Buf, BufMut, Bytes};

use super::parts::{SegmentRecordRange, SegmentRecordRangeKind};
use crate::disk::{DataFileName, DiskIoOp};
use crate::wal::format::{WalBatchChainId, WalSegmentId};
use crate::wal::options::BATCH_BYTES_MAX;

/// The first bytes of the file.
const MAGIC: [u8; 8] = *b"raftlogm";
/// A map has at most this many pages.
const PAGES: usize = 64;
/// Each page except the last has at least this many parts.
const PAGE_PARTS_MIN: usize = 32;
/// A root with more parts is ignored. This is enough for a segment of 4 GiB.
const PARTS_MAX: usize = 1 << 20;
const CRC_BYTES: usize = 4;
const PART_BYTES: usize = 33;
const ROOT_BYTES: usize = MAGIC.len() + 8 + 8 * PAGES + CRC_BYTES;

/// Identifies the content of a sealed segment. Every CRC of its map covers this, so no other map passes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SealedSegmentId {
    pub(crate) segment_id: WalSegmentId,
    /// The last batch of the segment.
    pub(crate) link: WalBatchChainId,
}

/// A block of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentOffsetIndexBlock {
    Root,
    Page {
        /// Its first record.
        first: u64,
        offset: usize,
        parts: usize,
    },
}

/// The first block, which leads to the pages.
#[derive(Debug)]
pub(super) struct SegmentOffsetIndexRoot {
    parts: usize,
    /// The first record of each page.
    firsts: Vec<u64>,
}

fn parts_per_page(parts: usize) -> usize {
    parts.div_ceil(PAGES).max(PAGE_PARTS_MIN)
}

impl SealedSegmentId {
    /// The operation that writes the file. After a crash it may be incomplete, which its CRCs show.
    pub(super) fn store(self, parts: &[SegmentRecordRange]) -> DiskIoOp {
        let pages = parts.chunks(parts_per_page(parts.len()));
        let mut out = Vec::with_capacity(ROOT_BYTES + parts.len() * PART_BYTES + PAGES * CRC_BYTES);
        out.put_slice(&MAGIC);
        out.put_u64_le(parts.len() as u64);
        for part in pages.clone().filter_map(<[SegmentRecordRange]>::first) {
            out.put_u64_le(part.first);
        }
        out.resize(ROOT_BYTES - CRC_BYTES, 0);
        self.end_block(0, &mut out);
        for page in pages {
            let offset = out.len();
            for part in page {
                out.put_u64_le(part.first);
                out.put_u64_le(part.offset);
                for field in [part.records, part.body_bytes, part.length, part.crc] {
                    out.put_u32_le(field);
                }
                out.put_u8(u8::from(part.content == SegmentRecordRangeKind::Items));
            }
            self.end_block(offset, &mut out);
        }
        DiskIoOp::Create {
            file: DataFileName::map(self.segment_id.sequence),
            length: out.len() as u64,
            head: Bytes::from(out),
        }
    }

    fn end_block(self, offset: usize, out: &mut Vec<u8>) {
        let crc = self.crc(offset, out.split_at(offset).1);
        out.put_u32_le(crc);
    }

    fn crc(self, offset: usize, content: &[u8]) -> u32 {
        let WalSegmentId { owner, sequence } = self.segment_id;
        let link = self.link;
        let mut crc = crc32fast::Hasher::new();
        for field in [owner, sequence, link.sequence, link.crc.into(), offset as u64] {
            crc.update(&field.to_le_bytes());
        }
        crc.update(content);
        crc.finalize()
    }

    /// The content of a block; `None` if it does not match its CRC.
    fn checked(self, block: SegmentOffsetIndexBlock, data: &[u8]) -> Option<&[u8]> {
        let (offset, length) = block.extent();
        let (content, crc) = data.split_last_chunk()?;
        (data.len() == length && self.crc(offset, content) == u32::from_le_bytes(*crc)).then_some(content)
    }

    pub(super) fn root(self, data: &[u8]) -> Option<SegmentOffsetIndexRoot> {
        let mut from = self
            .checked(SegmentOffsetIndexBlock::Root, data)?
            .strip_prefix(&MAGIC)?;
        let parts = usize::try_from(from.try_get_u64_le().ok()?).ok();
        let parts = parts.filter(|&parts| parts <= PARTS_MAX)?;
        let firsts = (0..parts.div_ceil(parts_per_page(parts))).map(|_| from.try_get_u64_le().ok());
        let firsts = firsts.collect::<Option<_>>()?;
        Some(SegmentOffsetIndexRoot { parts, firsts })
    }

    pub(super) fn page(self, block: SegmentOffsetIndexBlock, data: &[u8]) -> Option<Vec<SegmentRecordRange>> {
        let encoded = self.checked(block, data)?.chunks(PART_BYTES);
        let parts: Vec<SegmentRecordRange> = encoded.map(decode_part).collect::<Option<_>>()?;
        let is_first = |part: &SegmentRecordRange| matches!(block, SegmentOffsetIndexBlock::Page { first, .. } if first == part.first);
        let ascends = |one: &SegmentRecordRange, other: &SegmentRecordRange| {
            one.next_index() <= other.first && one.end() <= other.offset
        };
        (parts.first().is_some_and(is_first) && parts.is_sorted_by(ascends)).then_some(parts)
    }
}

fn decode_part(mut from: &[u8]) -> Option<SegmentRecordRange> {
    let part = SegmentRecordRange {
        first: from.try_get_u64_le().ok()?,
        offset: from.try_get_u64_le().ok()?,
        records: from.try_get_u32_le().ok()?,
        body_bytes: from.try_get_u32_le().ok()?,
        length: from.try_get_u32_le().ok()?,
        crc: from.try_get_u32_le().ok()?,
        content: match from.try_get_u8().ok()? {
            0 => SegmentRecordRangeKind::Batches,
            _ => SegmentRecordRangeKind::Items,
        },
    };
    (part.records > 0 && u64::from(part.length) <= BATCH_BYTES_MAX as u64).then_some(part)
}

impl SegmentOffsetIndexBlock {
    /// Its offset and length.
    fn extent(self) -> (usize, usize) {
        match self {
            Self::Root => (0, ROOT_BYTES),
            Self::Page { offset, parts, .. } => (offset, parts * PART_BYTES + CRC_BYTES),
        }
    }

    /// The operation that reads it from the map of this segment.
    pub(crate) fn read(self, segment: u64) -> DiskIoOp {
        let (offset, length) = self.extent();
        DiskIoOp::Read {
            file: DataFileName::map(segment),
            offset: offset as u64,
            length,
        }
    }
}

impl SegmentOffsetIndexRoot {
    /// The page that may have this record, and its first record.
    pub(super) fn page_of(&self, index: u64) -> Option<(u64, SegmentOffsetIndexBlock)> {
        let number = self
            .firsts
            .partition_point(|&first| first <= index)
            .checked_sub(1)?;
        let first = *self.firsts.get(number)?;
        let per_page = parts_per_page(self.parts);
        let block = SegmentOffsetIndexBlock::Page {
            first,
            offset: ROOT_BYTES + number * (per_page * PART_BYTES + CRC_BYTES),
            parts: per_page.min(self.parts - number * per_page),
        };
        Some((first, block))
    }
}
