//! Reads records from disk that are no longer in memory.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::format::{
    self, DecodedWalBatch, DecodedWalBatchHeader, WalBatchChainId, WalBatchHeader, WalBatchItem, WalSegmentId,
};
use super::maps::{
    LONG_BATCH_BYTES, SegmentOffsetIndex, SegmentOffsetIndexBlock, SegmentOffsetIndexLookup,
    SegmentOffsetIndexStore, SegmentRecordRange, SegmentRecordRangeKind, WalSegmentReadRange,
};
use super::queue::WalAppendQueue;
use super::segment_allocator::SegmentAllocator;
use super::sparse_index::{SparseIndex, WalBatchPosition};
use crate::disk::{DataFileName, DiskIoOp, SECTOR, SECTOR_BYTES};
use crate::error::WalCorruptionKind;
use crate::record::{WalRecord, decode_stored};

/// The number of bytes to read at a time from a segment without a map, unless a batch is longer.
const READ_BYTES: usize = 256 << 10;
/// A read of fewer records than this is *narrow*. If a narrow read has to read a long batch without a map, it caches the parts of that
/// batch, because similar reads may follow. So does a read that reaches its `max_bytes` within the batch.
const FEW_RECORDS: u64 = 256;
/// Maximum number of reads with an operation in flight. Other reads wait.
const READS_IN_FLIGHT_MAX: usize = 4;

/// The state of the log that reads depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WalReadContext<'a> {
    pub(crate) sparse_index: &'a SparseIndex,
    pub(crate) allocator: &'a SegmentAllocator,
}

/// The next disk operation of a read.
#[derive(Debug)]
pub(crate) enum WalReadNextIo {
    Segment(DiskIoOp),
    /// A block of the map of this segment.
    Map(u64, SegmentOffsetIndexBlock),
}

/// The progress of a read.
#[derive(Debug)]
pub(crate) enum WalReadProgress<R> {
    /// The read needs another operation.
    More,
    /// The records of the completed read.
    Done(Vec<R>),
}

/// The data on disk differ from the data that were written.
#[derive(Debug)]
pub(crate) struct WalCorruption {
    pub(crate) file: DataFileName,
    pub(crate) offset: u64,
    pub(crate) problem: WalCorruptionKind,
}

#[derive(Debug)]
struct PendingWalRead<R> {
    /// The index of the next record to find.
    next: u64,
    last: u64,
    max_bytes: usize,
    bytes: usize,
    records: Vec<R>,
    /// The position of the next batch to read, once the read has found no map.
    at: Option<WalBatchPosition>,
    /// The CRC of the previous batch, if it was read.
    previous_crc: Option<u32>,
    /// The known minimum size of the next batch.
    needed: usize,
    /// The length in bytes that the operation in flight requests from a segment, or 0 if it reads a map. `None` if no operation
    /// is in flight.
    requested: Option<usize>,
    /// The file of the operation in flight was dropped, so the result must be ignored.
    stale: bool,
    /// The read is for fewer than [`FEW_RECORDS`].
    is_narrow: bool,
    /// The operation in flight reads this, instead of whole batches.
    excerpt: Option<WalSegmentReadRange>,
}

impl<R> PendingWalRead<R> {
    fn is_done(&self, first_pending: Option<u64>) -> bool {
        let full = !self.records.is_empty() && self.bytes >= self.max_bytes;
        full || self.next > self.last || first_pending.is_some_and(|pending| pending <= self.next)
    }
}

/// All reads, by the ID of the caller.
#[derive(Debug)]
pub(crate) struct PendingWalReads<R> {
    by_id: BTreeMap<u64, PendingWalRead<R>>,
}

impl<R> Default for PendingWalReads<R> {
    fn default() -> Self {
        Self {
            by_id: BTreeMap::new(),
        }
    }
}

impl<R: WalRecord> PendingWalReads<R> {
    /// Starts to read records that exist. The first must be on disk.
    pub(crate) fn start(&mut self, id: u64, first: u64, last: u64, max_bytes: usize) {
        let reading = PendingWalRead {
            next: first,
            last,
            max_bytes,
            bytes: 0,
            records: Vec::new(),
            at: None,
            previous_crc: None,
            needed: SECTOR,
            requested: None,
            stale: false,
            is_narrow: last - first < FEW_RECORDS,
            excerpt: None,
        };
        let before = self.by_id.insert(id, reading);
        assert!(before.is_none(), "read {id} is already in progress");
    }

    /// Records from `from` on are truncated. The read ends before them, and does not return the records that replace
    /// them.
    pub(crate) fn truncate(&mut self, from: u64) {
        for reading in self.by_id.values_mut() {
            if reading.last >= from {
                reading.last = from - 1;
                reading.records.retain(|record| record.index().into() < from);
            }
        }
    }

    /// Records up to `through` are compacted. A read that still needs one of them ends with the records that it has.
    pub(crate) fn compact(&mut self, through: u64) {
        for reading in self.by_id.values_mut().filter(|reading| reading.next <= through) {
            reading.last = reading.next - 1;
        }
    }

    /// All segments before this segment are dropped. Affected reads look up their next position again.
    pub(crate) fn drop_before(&mut self, segment: u64) {
        for reading in self.by_id.values_mut() {
            let mapped = reading.excerpt.as_ref().map(|excerpt| excerpt.segment);
            if mapped
                .or(reading.at.map(|at| at.segment))
                .is_some_and(|at| at < segment)
            {
                reading.excerpt = None;
                reading.at = None;
                reading.previous_crc = None;
                reading.needed = SECTOR;
                reading.stale = reading.requested.is_some();
            }
        }
    }

    /// Whether the result of the read's operation in flight must be ignored.
    pub(crate) fn is_stale(&self, id: u64) -> bool {
        self.by_id.get(&id).is_some_and(|reading| reading.stale)
    }

    /// The operation for a [`WalReadNextIo::Map`] has ended.
    pub(crate) fn resume(&mut self, id: u64) {
        let reading = self.by_id.get_mut(&id).expect("a read in flight is known");
        reading.requested = None;
    }

    pub(crate) fn next_step(
        &mut self,
        view: &WalReadContext<'_>,
        maps: &SegmentOffsetIndexStore,
        queue: &WalAppendQueue,
    ) -> Option<(u64, WalReadNextIo)> {
        let in_flight = self
            .by_id
            .values()
            .filter(|reading| reading.requested.is_some())
            .count();
        if in_flight >= READS_IN_FLIGHT_MAX {
            return None;
        }
        let (id, reading) = self
            .by_id
            .iter_mut()
            .find(|(_, reading)| reading.requested.is_none())?;
        if let Some(step) = reading.step_by_map(view, maps, queue.first_pending()) {
            return Some((*id, step));
        }
        // All records may have been dropped. Then any position will do, because a response can only be returned with the
        // result of an operation.
        let at = reading.at.or_else(|| view.sparse_index.find(reading.next));
        let at = at.unwrap_or(WalBatchPosition {
            segment: view.allocator.current(),
            offset: 0,
            sequence: 0,
        });
        reading.at = Some(at);
        let used = view.allocator.segment(at.segment).used;
        let left = usize::try_from(used.saturating_sub(at.offset)).unwrap_or(usize::MAX);
        let length = READ_BYTES.max(reading.needed).min(left);
        reading.requested = Some(length);
        Some((
            *id,
            WalReadNextIo::Segment(DiskIoOp::Read {
                file: DataFileName::segment(at.segment),
                offset: at.offset,
                length,
            }),
        ))
    }

    /// Takes the data of an operation. The records from `first_pending` on are not on disk yet, so the read ends before them.
    pub(crate) fn complete(
        &mut self,
        id: u64,
        data: &Bytes,
        owner: u64,
        view: &WalReadContext<'_>,
        maps: &mut SegmentOffsetIndexStore,
        first_pending: Option<u64>,
    ) -> Result<WalReadProgress<R>, WalCorruption> {
        let reading = self.by_id.get_mut(&id).expect("a read in flight is known");
        let requested = reading.requested.take().expect("an operation was in flight");
        if std::mem::take(&mut reading.stale) && !reading.is_done(first_pending) {
            return Ok(WalReadProgress::More);
        }
        if let Some(excerpt) = reading.excerpt.take() {
            take_excerpt(reading, &excerpt, owner, data)?;
            if !reading.is_done(first_pending) {
                return Ok(WalReadProgress::More);
            }
        }
        let mut data = data.as_ref();
        let mut begins = true;
        while !reading.is_done(first_pending) {
            let at = reading.at.expect("a read in flight has a position");
            let segment_id = WalSegmentId {
                owner,
                sequence: at.segment,
            };
            let corruption = |problem| WalCorruption {
                file: DataFileName::segment(at.segment),
                offset: at.offset,
                problem,
            };
            if data.is_empty() && requested > 0 {
                return Ok(WalReadProgress::More);
            }
            let head = decode_header(segment_id, at, reading.previous_crc, data).map_err(corruption)?;
            let bytes = head.encoded_bytes();
            if data.len() < bytes && (requested < bytes || !begins) {
                reading.needed = bytes;
                return Ok(WalReadProgress::More);
            }
            let payload = checked_payload(segment_id, &head, data).map_err(corruption)?;
            // The records that replace truncated records may not be in a batch yet, and so not in the index either.
            let bound = view
                .sparse_index
                .bound(reading.next)
                .min(first_pending.unwrap_or(u64::MAX));
            take_records(reading, payload.clone(), bound).map_err(corruption)?;
            if (reading.is_narrow || reading.bytes >= reading.max_bytes)
                && bytes >= LONG_BATCH_BYTES
                && maps.caches_batches_of(at.segment)
                && let Some(batch) = data.get(..bytes)
            {
                let mut map = SegmentOffsetIndex::default();
                map.add(at.offset, head.link.crc, batch, format::record_spans(payload));
                // Records from the bound on were replaced.
                if map.parts().last().is_some_and(|last| last.next_index() <= bound) {
                    maps.cache(at.segment, map.into_parts());
                }
            }
            data = data.get(bytes..).unwrap_or_default();
            begins = false;
            reading.needed = SECTOR;
            if reading.advance(at, &head, bound, view) {
                data = &[];
            }
        }
        let reading = self.by_id.remove(&id).expect("the read exists");
        Ok(WalReadProgress::Done(reading.records))
    }
}

impl<R> PendingWalRead<R> {
    /// The next step, if a map has the next record.
    fn step_by_map(
        &mut self,
        view: &WalReadContext<'_>,
        maps: &SegmentOffsetIndexStore,
        first_pending: Option<u64>,
    ) -> Option<WalReadNextIo> {
        if self.at.is_some() || self.is_done(first_pending) {
            return None;
        }
        let segment = view.sparse_index.find(self.next)?.segment;
        let parts = match maps.locate(segment, self.next) {
            SegmentOffsetIndexLookup::Among(parts) => parts,
            SegmentOffsetIndexLookup::Needs(block) => {
                self.requested = Some(0);
                return Some(WalReadNextIo::Map(segment, block));
            }
        };
        // A map does not know of the records that replace its own in a later segment, or in the queue.
        let bound = view
            .sparse_index
            .bound_of_segment(segment)
            .min(first_pending.unwrap_or(u64::MAX))
            .min(self.last.saturating_add(1));
        let bytes = self.max_bytes.saturating_sub(self.bytes);
        let excerpt = WalSegmentReadRange::of(segment, parts, self.next..bound, bytes)?;
        let op = DiskIoOp::Read {
            file: DataFileName::segment(segment),
            offset: excerpt.range.start,
            length: excerpt.length(),
        };
        self.requested = Some(excerpt.length());
        self.excerpt = Some(excerpt);
        Some(WalReadNextIo::Segment(op))
    }

    /// Continues after the batch at `at`, or at the next index entry. Returns whether that position is not directly
    /// after the batch.
    fn advance(
        &mut self,
        at: WalBatchPosition,
        head: &WalBatchHeader,
        bound: u64,
        view: &WalReadContext<'_>,
    ) -> bool {
        // The index entry may refer to this same batch, after a truncation, or skip batches that contain only truncated
        // records.
        if let Some(position) = view.sparse_index.find(self.next).filter(|_| self.next == bound) {
            self.at = Some(position);
            self.previous_crc = None;
            return true;
        }
        let offset = at.offset + head.encoded_bytes() as u64;
        let sequence = at.sequence + 1;
        let elsewhere = offset >= view.allocator.segment(at.segment).used;
        self.previous_crc = Some(head.link.crc);
        self.at = Some(if elsewhere {
            WalBatchPosition {
                segment: at.segment + 1,
                offset: SECTOR_BYTES,
                sequence,
            }
        } else {
            WalBatchPosition {
                segment: at.segment,
                offset,
                sequence,
            }
        });
        elsewhere
    }
}

fn decode_header(
    segment_id: WalSegmentId,
    at: WalBatchPosition,
    previous_crc: Option<u32>,
    data: &[u8],
) -> Result<WalBatchHeader, WalCorruptionKind> {
    match format::decode_header(segment_id, data) {
        DecodedWalBatchHeader::Good(head)
            if head.link.sequence == at.sequence
                && previous_crc.is_none_or(|crc| crc == head.previous_crc) =>
        {
            Ok(head)
        }
        DecodedWalBatchHeader::Good(head) => Err(WalCorruptionKind::BatchMismatch {
            found: head.link.sequence,
            expected: at.sequence,
        }),
        DecodedWalBatchHeader::Bad { .. } | DecodedWalBatchHeader::None => {
            Err(WalCorruptionKind::BatchElsewhere(at.sequence))
        }
    }
}

fn checked_payload(
    segment_id: WalSegmentId,
    head: &WalBatchHeader,
    data: &[u8],
) -> Result<Bytes, WalCorruptionKind> {
    match format::decode_batch(segment_id, head, data) {
        DecodedWalBatch::Good(payload) => Ok(payload),
        DecodedWalBatch::Unstamped => Err(WalCorruptionKind::SectorMissing),
        DecodedWalBatch::Bad => Err(WalCorruptionKind::BatchCrc),
    }
}

/// Checks the bytes of an excerpt, and takes the requested records from them.
fn take_excerpt<R: WalRecord>(
    reading: &mut PendingWalRead<R>,
    excerpt: &WalSegmentReadRange,
    owner: u64,
    data: &[u8],
) -> Result<(), WalCorruption> {
    let sequence = excerpt.segment;
    for part in &excerpt.parts {
        let bound = part.next_index().min(excerpt.bound);
        let mut rest = SegmentRecordRangeCursor {
            offset: part.offset,
            data: excerpt.bytes_of(part, data),
            link: None,
        };
        while reading.next < bound && !reading.is_done(None) {
            let offset = rest.offset / SECTOR_BYTES * SECTOR_BYTES;
            let payload = rest.next_payload(WalSegmentId { owner, sequence }, part, reading.next);
            let taken = payload.and_then(|payload| take_records(reading, payload, bound));
            taken.map_err(|problem| WalCorruption {
                file: DataFileName::segment(sequence),
                offset,
                problem,
            })?;
        }
    }
    if excerpt.reaches_byte_limit {
        reading.bytes = reading.bytes.max(reading.max_bytes);
    }
    Ok(())
}

/// The bytes of a part that are not checked yet.
struct SegmentRecordRangeCursor<'a> {
    offset: u64,
    data: &'a [u8],
    /// The batch before them, if it belongs to the part.
    link: Option<WalBatchChainId>,
}

impl SegmentRecordRangeCursor<'_> {
    /// Checks and returns the next items. The record `wanted` is in the rest of the part.
    fn next_payload(
        &mut self,
        segment_id: WalSegmentId,
        part: &SegmentRecordRange,
        wanted: u64,
    ) -> Result<Bytes, WalCorruptionKind> {
        if self.data.is_empty() {
            return Err(WalCorruptionKind::RecordElsewhere(wanted));
        }
        if part.content == SegmentRecordRangeKind::Items {
            let data = std::mem::take(&mut self.data);
            if crc32fast::hash(data) != part.crc {
                return Err(WalCorruptionKind::ExcerptCrc);
            }
            return Ok(format::without_stamps(self.offset, data));
        }
        let head = match format::decode_header(segment_id, self.data) {
            DecodedWalBatchHeader::Good(head)
                if self
                    .link
                    .map_or(head.link.crc == part.crc, |link| head.follows(link)) =>
            {
                head
            }
            _ => return Err(WalCorruptionKind::BatchCrc),
        };
        let payload = checked_payload(segment_id, &head, self.data)?;
        self.data = self.data.get(head.encoded_bytes()..).unwrap_or_default();
        self.offset += head.encoded_bytes() as u64;
        self.link = Some(head.link);
        Ok(payload)
    }
}

/// Takes the requested records below `bound` from a batch.
fn take_records<R: WalRecord>(
    reading: &mut PendingWalRead<R>,
    payload: Bytes,
    bound: u64,
) -> Result<(), WalCorruptionKind> {
    let mut here: Vec<(u64, u64, Bytes)> = Vec::new();
    for item in format::items(payload) {
        match item? {
            WalBatchItem::State(_) => {}
            WalBatchItem::Truncate(from) => while here.pop_if(|(_, index, _)| *index >= from).is_some() {},
            WalBatchItem::Record { first, index, body } => here.push((first, index, body)),
        }
    }
    for (first, index, body) in here {
        let wanted =
            (first..=index).contains(&reading.next) && reading.next <= reading.last && reading.next < bound;
        if !wanted {
            continue;
        }
        if !reading.records.is_empty() && reading.bytes + body.len() > reading.max_bytes {
            reading.bytes = reading.max_bytes;
            break;
        }
        reading.bytes += body.len();
        reading.records.push(decode_stored(index, body)?);
        reading.next = index.saturating_add(1);
    }
    Ok(())
}
