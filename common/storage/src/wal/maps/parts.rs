//! The parts of a segment: short ranges of it, each of which can be read and checked alone.

use std::ops::Range;

use crate::wal::format::{WalRecordByteRange, offset_in_batch};

/// From this size on, a batch is divided into parts. A shorter batch is always read as a whole.
pub(crate) const LONG_BATCH_BYTES: usize = 32 << 10;
/// Maximum length of a part, unless it consists of a single record or a single short batch.
const PART_BYTES: u64 = 8 << 10;
/// An excerpt ends with the part that reaches this size. It is limited because a write may have to wait until it is read.
const EXCERPT_BYTES: u64 = 1 << 20;

/// How the bytes of a part are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentRecordRangeKind {
    /// Whole batches, which have their own CRCs. The CRC of the part is that of the first batch.
    Batches,
    /// Whole items of one batch. The CRC of the part covers their bytes on disk.
    Items,
}

/// A range of a segment with consecutive records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentRecordRange {
    pub(crate) first: u64,
    /// The number of their indexes, at least 1. The range may contain further records, which were replaced.
    pub(crate) records: u32,
    /// The length of their bodies.
    pub(crate) body_bytes: u32,
    pub(crate) offset: u64,
    pub(crate) length: u32,
    pub(crate) crc: u32,
    pub(crate) content: SegmentRecordRangeKind,
}

impl SegmentRecordRange {
    /// The index after its last record.
    pub(crate) fn next_index(&self) -> u64 {
        self.first.saturating_add(self.records.into())
    }

    /// The offset after its last byte.
    pub(crate) fn end(&self) -> u64 {
        self.offset.saturating_add(self.length.into())
    }

    /// Extends this part by a later one, if that continues its records and both together are short. Returns whether it has.
    fn join(&mut self, later: &Self) -> bool {
        let length = later.end() - self.offset;
        let fits = self.content == later.content && self.next_index() == later.first && length <= PART_BYTES;
        if fits {
            self.records += later.records;
            self.body_bytes += later.body_bytes;
            self.length = within_batch(length);
        }
        fits
    }
}

fn within_batch(bytes: impl TryInto<u32>) -> u32 {
    bytes.try_into().ok().expect("a batch is bounded")
}

/// The parts of consecutive batches in a segment. They ascend both by index and by offset, and have the last version of each record.
#[derive(Debug, Default)]
pub(crate) struct SegmentOffsetIndex {
    parts: Vec<SegmentRecordRange>,
}

impl SegmentOffsetIndex {
    pub(crate) fn parts(&self) -> &[SegmentRecordRange] {
        &self.parts
    }

    pub(crate) fn into_parts(self) -> Vec<SegmentRecordRange> {
        self.parts
    }

    /// Adds the next batch, which is being written or has passed its own `crc`.
    pub(crate) fn add(
        &mut self,
        offset: u64,
        crc: u32,
        batch: &[u8],
        records: impl Iterator<Item = WalRecordByteRange> + Clone,
    ) {
        let mut whole = SegmentRecordRange {
            first: 0,
            records: 0,
            body_bytes: 0,
            offset,
            length: within_batch(batch.len()),
            crc,
            content: SegmentRecordRangeKind::Batches,
        };
        if batch.len() >= LONG_BATCH_BYTES {
            return self.add_items(offset, batch, records);
        }
        for record in records.clone() {
            if whole.records == 0 {
                whole.first = record.index;
            }
            if record.first != whole.next_index() || record.first < record.index {
                return self.add_items(offset, batch, records);
            }
            whole.records += 1;
            whole.body_bytes += within_batch(record.body_bytes());
        }
        if whole.records > 0 && !self.parts.last_mut().is_some_and(|last| last.join(&whole)) {
            self.push(whole);
        }
    }

    fn add_items(&mut self, offset: u64, batch: &[u8], records: impl Iterator<Item = WalRecordByteRange>) {
        // The stamp after a payload that fills its last sector does not exist.
        let range_of = |start, end| offset_in_batch(start)..offset_in_batch(end).min(batch.len());
        let mut records = records.peekable();
        while let Some(first) = records.next() {
            let mut last = first;
            let mut body_bytes = first.body_bytes();
            while let Some(next) = records.next_if(|next| {
                last.index.checked_add(1) == Some(next.first)
                    && next.index - first.first < u64::from(u32::MAX)
                    && (next.end - first.start) as u64 <= PART_BYTES
            }) {
                last = next;
                body_bytes += next.body_bytes();
            }
            let range = range_of(first.start, last.end);
            self.push(SegmentRecordRange {
                first: first.first,
                // The rest of a longer span is not mapped.
                records: u32::try_from(last.index - first.first)
                    .map_or(u32::MAX, |later| later.saturating_add(1)),
                body_bytes: within_batch(body_bytes),
                offset: offset + range.start as u64,
                length: within_batch(range.len()),
                crc: crc32fast::hash(batch.get(range).expect("a record is in its batch")),
                content: SegmentRecordRangeKind::Items,
            });
        }
    }

    /// Adds the map of the batches that follow.
    pub(crate) fn append(&mut self, later: Self) {
        for part in later.parts {
            self.push(part);
        }
    }

    /// Adds a part. Its first record replaces all earlier records from that index on.
    fn push(&mut self, part: SegmentRecordRange) {
        while self.parts.pop_if(|last| last.first >= part.first).is_some() {}
        if let Some(last) = self.parts.last_mut()
            && last.next_index() > part.first
        {
            last.records = within_batch(part.first - last.first);
            // The length of the remaining bodies is unknown. Too low a value only makes an excerpt longer.
            last.body_bytes = 0;
        }
        self.parts.push(part);
    }
}

/// The part with this record, and all later parts.
pub(crate) fn parts_from(parts: &[SegmentRecordRange], index: u64) -> Option<&[SegmentRecordRange]> {
    let from = parts.get(parts.partition_point(|part| part.next_index() <= index)..)?;
    (from.first()?.first <= index).then_some(from)
}

/// Consecutive parts that are read by a single disk operation.
#[derive(Debug)]
pub(crate) struct WalSegmentReadRange {
    pub(crate) segment: u64,
    /// The offsets in the segment.
    pub(crate) range: Range<u64>,
    pub(crate) parts: Vec<SegmentRecordRange>,
    /// Records from this index on must not be taken from it.
    pub(crate) bound: u64,
    /// The record after it does not fit into the read.
    pub(crate) reaches_byte_limit: bool,
}

impl WalSegmentReadRange {
    /// The parts with the first of these records, and with the others as far as they may fit into `max_bytes`.
    pub(crate) fn of(
        segment: u64,
        parts: &[SegmentRecordRange],
        records: Range<u64>,
        max_bytes: usize,
    ) -> Option<Self> {
        let (first, later) = parts_from(parts, records.start)?.split_first()?;
        let mut excerpt = Self {
            segment,
            range: first.offset..first.end(),
            parts: vec![*first],
            bound: records.end,
            reaches_byte_limit: false,
        };
        // A lower bound of the bytes that the read will take. The first part only counts if all its records are wanted.
        let mut bytes = if first.first == records.start {
            u64::from(first.body_bytes)
        } else {
            0
        };
        let mut next_index = first.next_index();
        for part in later {
            let is_near = part.offset.saturating_sub(excerpt.range.end) <= PART_BYTES
                && excerpt.range.end - excerpt.range.start < EXCERPT_BYTES;
            if part.first != next_index || part.first >= records.end || !is_near || bytes >= max_bytes as u64
            {
                break;
            }
            bytes += u64::from(part.body_bytes);
            if bytes > max_bytes as u64 && part.records == 1 {
                excerpt.reaches_byte_limit = true;
                break;
            }
            next_index = part.next_index();
            excerpt.range.end = part.end();
            excerpt.parts.push(*part);
        }
        Some(excerpt)
    }

    /// The number of bytes to read.
    pub(crate) fn length(&self) -> usize {
        usize::try_from(self.range.end - self.range.start).expect("an excerpt has a few MiB")
    }

    /// The bytes of a part among those that were read; fewer if the file is too short.
    pub(crate) fn bytes_of<'a>(&self, part: &SegmentRecordRange, data: &'a [u8]) -> &'a [u8] {
        let within = |offset: u64| {
            usize::try_from(offset - self.range.start).map_or(data.len(), |at| at.min(data.len()))
        };
        data.get(within(part.offset)..within(part.end()))
            .unwrap_or_default()
    }
}
