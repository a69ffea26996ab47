//! Reads the log from its first batch to its last.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::segment_files::{FoundFiles, SegmentFiles};
use crate::disk::{FileName, SECTOR_BYTES};
use crate::error::OpenError;
use crate::record::Record;
use crate::wal::api::{Recovery, Visit};
use crate::wal::format::{
    self, BatchHeader, DecodedBatch, DecodedHeader, Item, Link, SegmentHeader, SyncedLengths,
};
use crate::wal::log_start::LogStart;
use crate::wal::segment_allocator::Segment;
use crate::wal::segment_summaries::SegmentSummaries;
use crate::wal::sparse_index::{Position, SparseIndex};

/// The state after the batches that were read so far.
pub(super) struct LogReader<'a, R: Record> {
    pub(super) link: Link,
    pub(super) segments: BTreeMap<u64, Segment>,
    pub(super) sparse_index: SparseIndex,
    pub(super) summaries: SegmentSummaries,
    pub(super) recovery: Recovery,
    /// The position and size of the last batch.
    pub(super) last: Option<(Position, usize)>,
    /// The sequence of the first batch in the last segment.
    pub(super) first: u64,
    /// The lengths that were durable when the last batch was written.
    pub(super) synced: SyncedLengths,
    visit: &'a mut dyn FnMut(Visit<R>) -> Result<(), String>,
}

impl<'a, R: Record> LogReader<'a, R> {
    pub(super) fn new(
        index_stride_bytes: u64,
        log_start: &LogStart,
        visit: &'a mut dyn FnMut(Visit<R>) -> Result<(), String>,
    ) -> Self {
        let recovery = Recovery {
            compacted_through: log_start.through,
            last_index: log_start.through,
            state: log_start.state.clone(),
            ..Recovery::default()
        };
        Self {
            link: log_start.link,
            segments: BTreeMap::new(),
            sparse_index: SparseIndex::new(index_stride_bytes),
            summaries: SegmentSummaries::new(log_start),
            recovery,
            last: None,
            first: 0,
            synced: SyncedLengths::default(),
            visit,
        }
    }

    /// Passes on the last state from before the first segment.
    pub(super) fn visit_first_state(&mut self) -> Result<(), String> {
        let state = self.recovery.state.clone();
        state.map_or(Ok(()), |state| (self.visit)(Visit::State(state)))
    }

    /// Returns an error if the log ends before the batch that was durable according to `log-start`.
    pub(super) fn check_end(&self, files: &SegmentFiles<'_>, log_start: &LogStart) -> Result<(), OpenError> {
        if self.link.sequence >= log_start.synced {
            return Ok(());
        }
        let last = self.segments.last_key_value();
        let (segment, offset) = last.map_or((log_start.segment, SECTOR_BYTES), |(&last, segment)| {
            (last, segment.used)
        });
        let problem = format!(
            "batch {} is corrupt or missing, but batch {} was on disk when the segments before {} were dropped",
            self.link.sequence + 1,
            log_start.synced,
            FileName::segment(log_start.segment)
        );
        Err(files.corrupt(segment, offset, problem))
    }

    /// Whether the log continues in this segment.
    pub(super) fn continues_in(
        &self,
        files: &mut SegmentFiles<'_>,
        found: &FoundFiles,
        segment: u64,
    ) -> Result<bool, OpenError> {
        match files.batch_header(segment, SECTOR_BYTES)? {
            DecodedHeader::Good(head) if files.follows(&head, self.link) => {
                files.check_synced_lengths(found, segment, &head)?;
                // An incomplete batch is the end of the log. It belongs to the tail after the previous segment.
                Ok(matches!(
                    files.batch(segment, SECTOR_BYTES, &head)?,
                    DecodedBatch::Good(_)
                ))
            }
            _ => Ok(false),
        }
    }

    /// Reads a segment from its first to its last batch.
    pub(super) fn read_segment(
        &mut self,
        files: &mut SegmentFiles<'_>,
        found: &FoundFiles,
        sequence: u64,
        head: SegmentHeader,
    ) -> Result<(), OpenError> {
        let mut at = Position {
            segment: sequence,
            offset: SECTOR_BYTES,
            sequence: 0,
        };
        while let DecodedHeader::Good(head) = files.batch_header(sequence, at.offset)? {
            if !files.follows(&head, self.link) {
                break;
            }
            files.check_synced_lengths(found, sequence, &head)?;
            let DecodedBatch::Good(payload) = files.batch(sequence, at.offset, &head)? else {
                break;
            };
            at.sequence = head.link.sequence;
            if at.offset == SECTOR_BYTES {
                self.first = at.sequence;
            }
            self.read_batch(at, &head, payload)
                .map_err(|problem| files.corrupt(sequence, at.offset, problem))?;
            at.offset += head.encoded_bytes() as u64;
        }
        let bytes = found.segments.get(&sequence).map_or(0, |&(bytes, _)| bytes);
        let filled = bytes / SECTOR_BYTES * SECTOR_BYTES;
        let capacity = head.capacity.max(at.offset);
        let filled = filled.max(at.offset).min(capacity);
        self.segments.insert(
            sequence,
            Segment {
                used: at.offset,
                filled,
                capacity,
            },
        );
        Ok(())
    }

    fn read_batch(&mut self, at: Position, head: &BatchHeader, payload: Bytes) -> Result<(), String> {
        self.summaries.batch(at.segment, self.link);
        self.sparse_index.batch(head.encoded_bytes());
        for item in format::items(payload) {
            self.read_item(at, item?)?;
        }
        self.link = head.link;
        self.last = Some((at, head.encoded_bytes()));
        self.synced = head.synced;
        Ok(())
    }

    fn read_item(&mut self, at: Position, item: Item) -> Result<(), String> {
        let recovery = &mut self.recovery;
        match item {
            Item::State(state) => {
                recovery.state = Some(state.clone());
                self.summaries.state(&state);
                (self.visit)(Visit::State(state))
            }
            Item::Truncate(from) => {
                if from > recovery.last_index {
                    return Err(format!(
                        "it ends at record {}, but is truncated at {from}",
                        recovery.last_index
                    ));
                }
                // Records that were compacted are already dropped.
                let from = from.max(recovery.compacted_through + 1);
                if from > recovery.last_index {
                    return Ok(());
                }
                recovery.last_index = from - 1;
                if from <= recovery.first_index {
                    recovery.first_index = 0;
                }
                self.sparse_index.truncate(from);
                (self.visit)(Visit::Truncate(from.into()))
            }
            Item::Record { index, body } => {
                self.summaries.record(index);
                if index <= recovery.compacted_through && index > 0 {
                    return Ok(());
                }
                let first = recovery.first_index == 0;
                let begins = first && recovery.compacted_through == 0;
                if !begins && Some(index) != recovery.last_index.checked_add(1) || index == 0 {
                    return Err(format!("record {index} does not follow {}", recovery.last_index));
                }
                if first {
                    recovery.first_index = index;
                }
                recovery.last_index = index;
                self.sparse_index.record(index, at);
                let record = R::decode(body).map_err(|problem| format!("record {index}: {problem}"))?;
                (self.visit)(Visit::Record(record))
            }
        }
    }
}
