//! The files of a log that is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use raftlog_planted::plant;

use super::SUSPECT_TAIL_FILE;
use crate::disk::{
    DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome, SECTOR, SECTOR_BYTES,
};
use crate::error::StorageOpenError;
use crate::wal::format::{
    self, DecodedSegmentHeader, DecodedWalBatch, DecodedWalBatchHeader, FORMAT_VERSION,
    FsyncedSegmentLengths, SegmentHeader, WalBatchHeader, WalSegmentId,
};
use crate::wal::segment_allocator::{SPARES_MAX, WalSegment};
use crate::wal::sparse_index::WalBatchPosition;
use crate::wal::verification::bookmark;

/// The number of bytes to read from a file at a time, unless a batch is longer.
const READ_BYTES: usize = 1 << 20;

/// The existing segments with their lengths and headers, and whether the directory contains the marker of a suspect tail.
#[derive(Debug)]
pub(super) struct WalFileListing {
    pub(super) segments: BTreeMap<u64, (u64, Option<SegmentHeader>)>,
    /// Dropped segments that still exist, with their lengths.
    pub(super) dropped: BTreeMap<u64, u64>,
    pub(super) suspect: bool,
    /// The segments for which the file of a map exists.
    pub(super) maps: BTreeSet<u64>,
    /// Whether the bookmark of a verification exists.
    pub(super) has_bookmark: bool,
    /// The length of the reserve segment, if it exists.
    pub(super) reserve_bytes: Option<u64>,
}

/// Reads the files of the log through a buffer.
pub(super) struct BufferedSegmentReader<'a> {
    pub(super) disk: &'a mut dyn DiskBackend,
    pub(super) directory: String,
    pub(super) owner: u64,
    pub(super) buffer: Bytes,
    /// The segment and offset of the buffer.
    pub(super) at: Option<(u64, u64)>,
}

impl BufferedSegmentReader<'_> {
    pub(super) fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError> {
        self.disk.execute(op)
    }

    pub(super) fn corrupt(&self, segment: u64, offset: u64, problem: impl Into<String>) -> StorageOpenError {
        let file = format!("{}/{}", self.directory, DataFileName::segment(segment));
        StorageOpenError::Corrupt {
            file,
            offset,
            problem: problem.into(),
        }
    }

    /// Lists the files of a log whose first segment is `first`. Headers are read from the segment `first_read` on.
    pub(super) fn list(&mut self, first: u64, first_read: u64) -> Result<WalFileListing, StorageOpenError> {
        let files = match self.execute(&DiskIoOp::List)? {
            DiskOpOutcome::Files(files) => files,
            other => unreachable!("expected files, not {other:?}"),
        };
        let length_of = |wanted: DataFileName| {
            let name = wanted.to_string();
            files.iter().find(|file| file.name == name).map(|file| file.bytes)
        };
        let mut dropped: BTreeMap<u64, u64> = files
            .iter()
            .filter_map(|file| Some((DataFileName::parse_segment(&file.name)?, file.bytes)))
            .collect();
        let lengths = dropped.split_off(&first);
        let mut segments = BTreeMap::new();
        for (expected, (sequence, bytes)) in (first..).zip(lengths) {
            if sequence != expected {
                let problem = format!("it is missing, but {} is there", DataFileName::segment(sequence));
                return Err(self.corrupt(expected, 0, problem));
            }
            let head = if sequence < first_read {
                None
            } else {
                self.segment_header(sequence)?
            };
            segments.insert(sequence, (bytes, head));
        }
        Ok(WalFileListing {
            segments,
            dropped,
            suspect: length_of(SUSPECT_TAIL_FILE).is_some(),
            // An empty file is no map: a write that has found no space leaves it. It still has to be removed if its segment is dropped.
            maps: files
                .iter()
                .filter_map(|file| {
                    DataFileName::parse_map(&file.name).filter(|&map| file.bytes > 0 || map < first)
                })
                .collect(),
            has_bookmark: length_of(bookmark::FILE).is_some(),
            reserve_bytes: length_of(DataFileName::RESERVE_SEGMENT),
        })
    }

    /// Keeps a few of the dropped segments for reuse, and removes the others.
    pub(super) fn spares(&mut self, found: &WalFileListing) -> Result<BTreeMap<u64, u64>, StorageOpenError> {
        let mut spares = BTreeMap::new();
        for (&sequence, &bytes) in found.dropped.iter().rev() {
            let bytes = bytes / SECTOR_BYTES * SECTOR_BYTES;
            let file = DataFileName::segment(sequence);
            if spares.len() < SPARES_MAX && bytes > 0 && self.disk.is_overwritten_in_place(file) {
                spares.insert(sequence, bytes);
            } else {
                self.execute(&DiskIoOp::Remove { file })?;
            }
        }
        Ok(spares)
    }

    /// Ensures that the preallocated space of these segments can be used on a full disk. Earlier versions created files
    /// without that.
    pub(super) fn overwrite_in_place(
        &mut self,
        segments: RangeInclusive<u64>,
    ) -> Result<(), StorageOpenError> {
        for segment in segments.filter(|&segment| segment > 0) {
            match self.disk.overwrite_in_place(DataFileName::segment(segment)) {
                // The log can be used until the disk is full.
                Err(error) if error.kind == DiskErrorKind::Full => {}
                done => done?,
            }
        }
        Ok(())
    }

    /// Selects the segments that need space when they are overwritten.
    pub(super) fn not_overwritten_in_place(&mut self, segments: impl Iterator<Item = u64>) -> BTreeSet<u64> {
        segments
            .filter(|&segment| !self.disk.is_overwritten_in_place(DataFileName::segment(segment)))
            .collect()
    }

    /// Creates the marker of a suspect tail.
    pub(super) fn mark_suspect(&mut self, problem: &str) -> Result<(), StorageOpenError> {
        let marker = |text: &str| DiskIoOp::Replace {
            file: SUSPECT_TAIL_FILE,
            data: Bytes::copy_from_slice(text.as_bytes()),
        };
        match self.execute(&marker(problem)) {
            // The text only helps people.
            Err(error) if error.kind == DiskErrorKind::Full => self.execute(&marker(""))?,
            marked => marked?,
        };
        Ok(())
    }

    /// The header of a segment; `None` if it was not completely written, or is corrupt.
    fn segment_header(&mut self, sequence: u64) -> Result<Option<SegmentHeader>, StorageOpenError> {
        let sector = self.read(sequence, 0, SECTOR)?;
        let file = || format!("{}/{}", self.directory, DataFileName::segment(sequence));
        match SegmentHeader::decode(&sector) {
            DecodedSegmentHeader::Good(head) if head.owner != self.owner => Err(StorageOpenError::Foreign {
                file: file(),
                found: head.owner,
                expected: self.owner,
            }),
            DecodedSegmentHeader::Good(head) => Ok(Some(head).filter(|head| head.sequence == sequence)),
            DecodedSegmentHeader::Version(found) => Err(StorageOpenError::Version {
                file: file(),
                found,
                expected: FORMAT_VERSION,
            }),
            DecodedSegmentHeader::Bad => Ok(None),
        }
    }

    fn read(&mut self, segment: u64, offset: u64, length: usize) -> Result<Bytes, StorageOpenError> {
        match self.execute(&DiskIoOp::Read {
            file: DataFileName::segment(segment),
            offset,
            length,
        }) {
            Ok(DiskOpOutcome::Data(data)) => Ok(data),
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => Ok(Bytes::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads a part of a segment; less at the end of the file.
    pub(super) fn window(
        &mut self,
        segment: u64,
        offset: u64,
        length: usize,
    ) -> Result<Bytes, StorageOpenError> {
        if let Some((_, start)) = self.at.filter(|&(at, start)| at == segment && start <= offset) {
            let skip = usize::try_from(offset - start).unwrap_or(usize::MAX);
            if let Some(end) = skip.checked_add(length).filter(|&end| end <= self.buffer.len()) {
                return Ok(self.buffer.slice(skip..end));
            }
        }
        self.buffer = self.read(segment, offset, length.max(READ_BYTES))?;
        self.at = Some((segment, offset));
        Ok(self.buffer.slice(..length.min(self.buffer.len())))
    }

    pub(super) fn batch_header(
        &mut self,
        segment: u64,
        offset: u64,
    ) -> Result<DecodedWalBatchHeader, StorageOpenError> {
        let sector = self.window(segment, offset, SECTOR)?;
        plant!(RecycledPastTrusted, let segment = format::segment_of(&sector).unwrap_or(segment));
        Ok(format::decode_header(self.segment_id(segment), &sector))
    }

    pub(super) fn batch(
        &mut self,
        segment: u64,
        offset: u64,
        head: &WalBatchHeader,
    ) -> Result<DecodedWalBatch, StorageOpenError> {
        let encoded = self.window(segment, offset, head.encoded_bytes())?;
        plant!(RecycledPastTrusted, let segment = format::segment_of(&encoded).unwrap_or(segment));
        let read = format::decode_batch(self.segment_id(segment), head, &encoded);
        plant!(BadFinalBatchTrusted if read == DecodedWalBatch::Bad, return Ok(format::payload(head, &encoded).map_or(read, DecodedWalBatch::Good)));
        Ok(read)
    }

    /// The segment to which a valid batch in this file belongs. A batch of another segment is left over from before the
    /// file was reused.
    pub(super) fn segment_id(&self, segment: u64) -> WalSegmentId {
        WalSegmentId {
            owner: self.owner,
            sequence: segment,
        }
    }

    /// Makes an empty segment durable, which may have been preallocated without an fsync. Its size grows to the current
    /// size of segments, and never shrinks.
    pub(super) fn make_durable(
        &mut self,
        sequence: u64,
        bytes: u64,
        segment_bytes: u64,
    ) -> Result<WalSegment, StorageOpenError> {
        let filled = bytes / SECTOR_BYTES * SECTOR_BYTES;
        let capacity = segment_bytes.max(filled);
        let head = SegmentHeader {
            owner: self.owner,
            sequence,
            capacity,
        };
        self.execute(&DiskIoOp::Write {
            file: DataFileName::segment(sequence),
            offset: 0,
            data: vec![head.encode()],
        })?;
        Ok(WalSegment {
            used: SECTOR_BYTES,
            filled,
            capacity,
        })
    }

    /// Returns an error if the files are shorter than they were when this batch was written.
    pub(super) fn check_fsynced_lengths(
        &self,
        found: &WalFileListing,
        segment: u64,
        head: &WalBatchHeader,
    ) -> Result<(), StorageOpenError> {
        let FsyncedSegmentLengths {
            segment_bytes,
            last_segment,
            last_segment_bytes,
        } = head.fsynced;
        for (sequence, expected) in [(segment, segment_bytes), (last_segment, last_segment_bytes)] {
            let there = found.segments.get(&sequence).map(|&(bytes, _)| bytes);
            if there.is_some_and(|there| there >= expected) {
                continue;
            }
            let what = if there.is_some() {
                "ends here"
            } else {
                "is missing"
            };
            let problem = format!(
                "it {what}, but had {expected} bytes on disk before batch {} was written",
                head.link.sequence
            );
            return Err(self.corrupt(sequence, there.unwrap_or(0), problem));
        }
        Ok(())
    }

    /// Overwrites the last batch with its own content and fsyncs it, because it may never have been fsynced.
    pub(super) fn rewrite(&mut self, at: WalBatchPosition, bytes: usize) -> Result<(), StorageOpenError> {
        let data = self.read(at.segment, at.offset, bytes)?;
        let file = DataFileName::segment(at.segment);
        self.execute(&DiskIoOp::Write {
            file,
            offset: at.offset,
            data: vec![data],
        })?;
        Ok(())
    }
}
