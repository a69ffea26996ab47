//! Reads records from disk that are no longer in memory.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::batch_maps::{BatchMaps, Excerpt, MAPPED_BYTES_MIN};
use super::format::{self, BatchHeader, DecodedBatch, DecodedHeader, Item, SegmentId};
use super::queue::{Change, Encoded};
use super::segment_allocator::SegmentAllocator;
use super::sparse_index::{Position, SparseIndex};
use crate::disk::{FileName, Op, SECTOR, SECTOR_BYTES};
use crate::error::Problem;
use crate::record::{Record, decode_stored};

/// The number of bytes to read from a file at a time, unless a batch is longer.
const READ_BYTES: usize = 256 << 10;
/// A read of fewer records than this maps its batch, because others like it may follow. So does a read that is full within a batch.
const FEW_RECORDS: u64 = 256;
/// Maximum number of reads with an operation in flight. Other reads wait.
const READS_IN_FLIGHT_MAX: usize = 4;

/// The state of the log that reads depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogView<'a> {
    pub(crate) sparse_index: &'a SparseIndex,
    pub(crate) allocator: &'a SegmentAllocator,
}

/// The progress of a read.
#[derive(Debug)]
pub(crate) enum Progress<R> {
    /// The read needs another operation.
    More,
    /// The records of the completed read.
    Done(Vec<R>),
}

/// The data on disk differ from the data that were written.
#[derive(Debug)]
pub(crate) struct Corruption {
    pub(crate) file: FileName,
    pub(crate) offset: u64,
    pub(crate) problem: Problem,
}

#[derive(Debug)]
struct Reading<R> {
    /// The index of the next record to find.
    next: u64,
    last: u64,
    max_bytes: usize,
    bytes: usize,
    records: Vec<R>,
    /// The position of the next batch to read.
    at: Option<Position>,
    /// The CRC of the previous batch, if it was read.
    previous_crc: Option<u32>,
    /// The known minimum size of the next batch.
    needed: usize,
    /// The length requested by the operation in flight.
    requested: Option<usize>,
    /// The file of the operation in flight was dropped, so the result must be ignored.
    stale: bool,
    /// It is for few records.
    is_narrow: bool,
    /// All its records were on disk when it started. Otherwise a map may still have the records that they replace.
    may_use_maps: bool,
    /// The operation in flight reads this, instead of whole batches.
    excerpt: Option<Excerpt>,
}

impl<R> Reading<R> {
    fn is_done(&self, first_pending: Option<u64>) -> bool {
        let full = !self.records.is_empty() && self.bytes >= self.max_bytes;
        full || self.next > self.last || first_pending.is_some_and(|pending| pending <= self.next)
    }
}

/// All reads, by the ID of the caller.
#[derive(Debug)]
pub(crate) struct Reads<R> {
    readings: BTreeMap<u64, Reading<R>>,
    maps: BatchMaps,
    /// Batches are mapped when they are written.
    maps_writes: bool,
}

impl<R> Default for Reads<R> {
    fn default() -> Self {
        Self {
            readings: BTreeMap::new(),
            maps: BatchMaps::default(),
            maps_writes: false,
        }
    }
}

impl<R: Record> Reads<R> {
    pub(crate) fn appended(&mut self, records: &[R]) {
        self.maps_writes = self.maps_writes || records.iter().any(R::is_read_alone);
    }

    /// A batch of these items is about to be written.
    pub(crate) fn batch_built(&mut self, at: Position, batch: &[u8], items: &[Encoded]) {
        self.maps.forget_replaced(items);
        if self.maps_writes {
            self.maps.add(at, batch, items);
        }
    }

    /// Starts to read records that exist. The first must be on disk.
    pub(crate) fn start(
        &mut self,
        id: u64,
        first: u64,
        last: u64,
        max_bytes: usize,
        first_pending: Option<u64>,
    ) {
        let reading = Reading {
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
            may_use_maps: first_pending.is_none_or(|pending| last < pending),
            excerpt: None,
        };
        let before = self.readings.insert(id, reading);
        assert!(before.is_none(), "read {id} is already in progress");
    }

    /// Records from `from` on are truncated. The read ends before them, and does not return the records that replace
    /// them.
    pub(crate) fn truncate(&mut self, from: u64) {
        for reading in self.readings.values_mut() {
            if reading.last >= from {
                reading.last = from - 1;
                reading.records.retain(|record| record.index().into() < from);
            }
        }
    }

    /// Records up to `through` are compacted. A read that still needs one of them ends with the records that it has.
    pub(crate) fn compact(&mut self, through: u64) {
        for reading in self
            .readings
            .values_mut()
            .filter(|reading| reading.next <= through)
        {
            reading.last = reading.next - 1;
        }
    }

    /// All segments before this segment are dropped. Affected reads look up their next position again.
    pub(crate) fn drop_before(&mut self, segment: u64) {
        self.maps.drop_before(segment);
        for reading in self.readings.values_mut() {
            let at = reading.excerpt.as_ref().map(|excerpt| excerpt.at).or(reading.at);
            if at.is_some_and(|at| at.segment < segment) {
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
        self.readings.get(&id).is_some_and(|reading| reading.stale)
    }

    pub(crate) fn next_op(&mut self, view: &LogView<'_>) -> Option<(u64, Op)> {
        let in_flight = self
            .readings
            .values()
            .filter(|reading| reading.requested.is_some())
            .count();
        if in_flight >= READS_IN_FLIGHT_MAX {
            return None;
        }
        let (id, reading) = self
            .readings
            .iter_mut()
            .find(|(_, reading)| reading.requested.is_none())?;
        if reading.may_use_maps
            && reading.at.is_none()
            && let Some(excerpt) = self.maps.excerpt(
                reading.next,
                reading.last,
                reading.max_bytes.saturating_sub(reading.bytes),
            )
        {
            let op = Op::Read {
                file: FileName::segment(excerpt.at.segment),
                offset: excerpt.at.offset + excerpt.range.start as u64,
                length: excerpt.range.len(),
            };
            (reading.requested, reading.excerpt) = (Some(excerpt.range.len()), Some(excerpt));
            return Some((*id, op));
        }
        // All records may have been dropped. Then any position will do, because an answer can only be returned with the
        // result of an operation.
        let at = reading.at.or_else(|| view.sparse_index.find(reading.next));
        let at = at.unwrap_or(Position {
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
            Op::Read {
                file: FileName::segment(at.segment),
                offset: at.offset,
                length,
            },
        ))
    }

    /// Takes the data of an operation. The records from `first_pending` on were not on disk when the operation started.
    pub(crate) fn complete(
        &mut self,
        id: u64,
        data: &Bytes,
        owner: u64,
        view: &LogView<'_>,
        first_pending: Option<u64>,
    ) -> Result<Progress<R>, Corruption> {
        let reading = self.readings.get_mut(&id).expect("a read in flight is known");
        let requested = reading.requested.take().expect("an operation was in flight");
        if std::mem::take(&mut reading.stale) && !reading.is_done(first_pending) {
            return Ok(Progress::More);
        }
        if let Some(excerpt) = reading.excerpt.take() {
            let payload = excerpt.payload(data).ok_or(Problem::ExcerptCrc);
            let taken = payload.and_then(|payload| take_records(reading, payload, u64::MAX));
            taken.map_err(|problem| Corruption {
                file: FileName::segment(excerpt.at.segment),
                offset: excerpt.at.offset,
                problem,
            })?;
            if !reading.is_done(first_pending) {
                return Ok(Progress::More);
            }
        }
        let mut data = data.as_ref();
        let mut begins = true;
        while !reading.is_done(first_pending) {
            let at = reading.at.expect("a read in flight has a position");
            let segment_id = SegmentId {
                owner,
                sequence: at.segment,
            };
            let corruption = |problem| Corruption {
                file: FileName::segment(at.segment),
                offset: at.offset,
                problem,
            };
            if data.is_empty() && requested > 0 {
                return Ok(Progress::More);
            }
            let head = decode_header(segment_id, at, reading.previous_crc, data).map_err(corruption)?;
            let bytes = head.encoded_bytes();
            if data.len() < bytes && (requested < bytes || !begins) {
                reading.needed = bytes;
                return Ok(Progress::More);
            }
            let payload = match format::decode_batch(segment_id, &head, data) {
                DecodedBatch::Good(payload) => payload,
                DecodedBatch::Unstamped => return Err(corruption(Problem::SectorMissing)),
                DecodedBatch::Bad => return Err(corruption(Problem::BatchCrc)),
            };
            // The records that replace truncated records may not be in a batch yet, and so not in the index either.
            let bound = view
                .sparse_index
                .bound(reading.next)
                .min(first_pending.unwrap_or(u64::MAX));
            take_records(reading, payload.clone(), bound).map_err(corruption)?;
            if (reading.is_narrow || reading.bytes >= reading.max_bytes)
                && bytes >= MAPPED_BYTES_MIN
                && let Some(items) = items_below(payload, bound)
            {
                self.maps.add(at, &data[..bytes], &items);
            }
            data = data.get(bytes..).unwrap_or_default();
            begins = false;
            reading.needed = SECTOR;
            if reading.advance(at, &head, bound, view) {
                data = &[];
            }
        }
        let reading = self.readings.remove(&id).expect("the read exists");
        Ok(Progress::Done(reading.records))
    }
}

impl<R> Reading<R> {
    /// Continues after the batch at `at`, or at the next index entry. Returns whether that position is not directly
    /// after the batch.
    fn advance(&mut self, at: Position, head: &BatchHeader, bound: u64, view: &LogView<'_>) -> bool {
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
            Position {
                segment: at.segment + 1,
                offset: SECTOR_BYTES,
                sequence,
            }
        } else {
            Position {
                segment: at.segment,
                offset,
                sequence,
            }
        });
        elsewhere
    }
}

fn decode_header(
    segment_id: SegmentId,
    at: Position,
    previous_crc: Option<u32>,
    data: &[u8],
) -> Result<BatchHeader, Problem> {
    match format::decode_header(segment_id, data) {
        DecodedHeader::Good(head)
            if head.link.sequence == at.sequence
                && previous_crc.is_none_or(|crc| crc == head.previous_crc) =>
        {
            Ok(head)
        }
        DecodedHeader::Good(head) => Err(Problem::OtherBatch {
            found: head.link.sequence,
            expected: at.sequence,
        }),
        DecodedHeader::Bad { .. } | DecodedHeader::None => Err(Problem::BatchElsewhere(at.sequence)),
    }
}

/// The items of a batch; `None` unless all its records are below `bound`, and so have not been replaced.
fn items_below(payload: Bytes, bound: u64) -> Option<Vec<Encoded>> {
    let (mut items, mut all) = (format::items(payload), Vec::new());
    while let (before, Some(item)) = (items.bytes(), items.next()) {
        let change = match item.ok()? {
            Item::State(state) => Change::State(state),
            Item::Truncate(from) => Change::Truncate(from),
            Item::Record { index, .. } if index < bound => Change::Record(index),
            Item::Record { .. } => return None,
        };
        let bytes = before - items.bytes();
        all.push(Encoded { change, bytes });
    }
    Some(all)
}

/// Takes the requested records below `bound` from a batch.
fn take_records<R: Record>(reading: &mut Reading<R>, payload: Bytes, bound: u64) -> Result<(), Problem> {
    let mut here: Vec<(u64, Bytes)> = Vec::new();
    for item in format::items(payload) {
        match item? {
            Item::State(_) => {}
            Item::Truncate(from) => while here.pop_if(|(index, _)| *index >= from).is_some() {},
            Item::Record { index, body } => here.push((index, body)),
        }
    }
    for (index, body) in here {
        let wanted = index == reading.next && index <= reading.last && index < bound;
        if !wanted {
            continue;
        }
        if !reading.records.is_empty() && reading.bytes + body.len() > reading.max_bytes {
            reading.bytes = reading.max_bytes;
            break;
        }
        reading.bytes += body.len();
        reading.records.push(decode_stored(index, body)?);
        reading.next += 1;
    }
    Ok(())
}
