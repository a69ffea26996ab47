//! Reads the log from its first batch to its last.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_planted::plant;

use super::segment_files::{BufferedSegmentReader, WalFileListing};
use crate::disk::SECTOR_BYTES;
use crate::error::{StorageOpenError, WalContentRejection, WalCorruptionKind};
use crate::record::{WalRecord, decode_stored};
use crate::wal::api::{WalRecoveryReport, WalReplayItem};
use crate::wal::checkpoint::{CheckpointedWalSegment, WalCheckpoint, WalCheckpointScheduler};
use crate::wal::format::{
    self, DecodedWalBatch, DecodedWalBatchHeader, FsyncedSegmentLengths, SegmentHeader, WalBatchChainId,
    WalBatchHeader, WalBatchItem,
};
use crate::wal::log_start::WalCompactionPoint;
use crate::wal::maps::ActiveSegmentOffsetIndex;
use crate::wal::segment_allocator::WalSegment;
use crate::wal::segment_summaries::SegmentStartStates;
use crate::wal::sparse_index::{SparseIndex, WalBatchPosition};

/// The state after the batches that were read so far.
pub(super) struct WalRecoveryReader<'a, R: WalRecord> {
    pub(super) link: WalBatchChainId,
    pub(super) segments: BTreeMap<u64, WalSegment>,
    pub(super) sparse_index: SparseIndex,
    pub(super) summaries: SegmentStartStates,
    pub(super) checkpoints: Option<WalCheckpointScheduler>,
    /// The map of the last segment that was mapped. Only the last two files are mapped, because the current segment is almost always one of
    /// them.
    pub(super) current_map: ActiveSegmentOffsetIndex,
    pub(super) recovery: WalRecoveryReport,
    /// The position and size of the last batch.
    pub(super) last: Option<(WalBatchPosition, usize)>,
    /// The sequence of the first batch in the last segment.
    pub(super) first: u64,
    /// The lengths that were durable when the last batch was written.
    pub(super) fsynced: FsyncedSegmentLengths,
    visit: &'a mut dyn FnMut(WalReplayItem<R>) -> Result<(), WalContentRejection>,
}

impl<'a, R: WalRecord> WalRecoveryReader<'a, R> {
    pub(super) fn new(
        index_stride_bytes: u64,
        log_start: &WalCompactionPoint,
        checkpoints: Option<WalCheckpointScheduler>,
        visit: &'a mut dyn FnMut(WalReplayItem<R>) -> Result<(), WalContentRejection>,
    ) -> Self {
        let recovery = WalRecoveryReport {
            compacted_through: log_start.through,
            skipped_through: log_start.through,
            last_index: log_start.through,
            state: log_start.state.clone(),
            ..WalRecoveryReport::default()
        };
        Self {
            link: log_start.link,
            segments: BTreeMap::new(),
            sparse_index: SparseIndex::new(index_stride_bytes),
            summaries: SegmentStartStates::new(log_start),
            checkpoints,
            current_map: ActiveSegmentOffsetIndex::default(),
            recovery,
            last: None,
            first: 0,
            fsynced: FsyncedSegmentLengths::default(),
            visit,
        }
    }

    /// Takes the state from a checkpoint, instead of reading the batches before it. Returns the skipped bytes of each segment.
    pub(super) fn skip(
        &mut self,
        files: &BufferedSegmentReader<'_>,
        found: &WalFileListing,
        log_start: &WalCompactionPoint,
        checkpoint: WalCheckpoint,
    ) -> Result<BTreeMap<u64, u64>, StorageOpenError> {
        let resumption = checkpoint.resume_point;
        let mut skipped = BTreeMap::from([(resumption.segment, resumption.offset)]);
        for (sequence, CheckpointedWalSegment { used, summary }) in
            (log_start.segment..).zip(checkpoint.segments)
        {
            self.first = summary.link.sequence + 1;
            self.summaries.push(sequence, summary);
            if sequence == resumption.segment {
                break;
            }
            let bytes = found.segments.get(&sequence).map(|&(bytes, _)| bytes);
            let Some(bytes) = bytes.filter(|&bytes| bytes >= used) else {
                let what = if bytes.is_some() {
                    "ends here"
                } else {
                    "is missing"
                };
                let problem =
                    format!("it {what}, but had {used} bytes on disk when the checkpoint was written");
                return Err(files.corrupt(sequence, bytes.unwrap_or(0), problem));
            };
            let filled = bytes / SECTOR_BYTES * SECTOR_BYTES;
            self.segments.insert(
                sequence,
                WalSegment {
                    used,
                    filled,
                    capacity: filled,
                },
            );
            skipped.insert(sequence, used);
        }
        self.link = resumption.link;
        self.sparse_index = SparseIndex::resumed(checkpoint.stride_bytes, checkpoint.entries);
        self.summaries.state.clone_from(&resumption.state);
        self.recovery.state.clone_from(&resumption.state);
        self.recovery.first_index = checkpoint.first_index;
        self.recovery.last_index = checkpoint.through;
        self.recovery.skipped_through = checkpoint.through;
        Ok(skipped)
    }

    /// Passes on the last state from before the first batch that is read.
    pub(super) fn visit_first_state(&mut self) -> Result<(), WalContentRejection> {
        let state = self.recovery.state.clone();
        state.map_or(Ok(()), |state| (self.visit)(WalReplayItem::State(state)))
    }

    /// Returns an error if the log ends before the batch `fsynced`, which was durable `when` something happened. Reading has begun at
    /// `offset` of `segment`.
    pub(super) fn check_end(
        &self,
        files: &BufferedSegmentReader<'_>,
        segment: u64,
        offset: u64,
        fsynced: u64,
        when: impl FnOnce() -> String,
    ) -> Result<(), StorageOpenError> {
        if self.link.sequence >= fsynced {
            return Ok(());
        }
        let end = |(at, bytes): (WalBatchPosition, usize)| (at.segment, at.offset + bytes as u64);
        let (segment, offset) = self.last.map_or((segment, offset), end);
        let problem = format!(
            "batch {} is corrupt or missing, but batch {fsynced} was on disk when {}",
            self.link.sequence + 1,
            when()
        );
        Err(files.corrupt(segment, offset, problem))
    }

    /// Whether this batch continues the chain.
    fn is_next_batch(&self, head: &WalBatchHeader) -> bool {
        plant!(RecycledPastTrusted, return true);
        head.follows(self.link)
    }

    /// Whether the log continues at this offset of the segment.
    pub(super) fn continues_in(
        &self,
        files: &mut BufferedSegmentReader<'_>,
        found: &WalFileListing,
        segment: u64,
        offset: u64,
    ) -> Result<bool, StorageOpenError> {
        match files.batch_header(segment, offset)? {
            DecodedWalBatchHeader::Good(head) if self.is_next_batch(&head) => {
                files.check_fsynced_lengths(found, segment, &head)?;
                // An incomplete batch is the end of the log. It belongs to the tail after the previous segment.
                Ok(matches!(
                    files.batch(segment, offset, &head)?,
                    DecodedWalBatch::Good(_)
                ))
            }
            _ => Ok(false),
        }
    }

    /// Reads a segment from the batch at this offset to its last batch.
    pub(super) fn read_segment(
        &mut self,
        files: &mut BufferedSegmentReader<'_>,
        found: &WalFileListing,
        sequence: u64,
        offset: u64,
        head: SegmentHeader,
    ) -> Result<(), StorageOpenError> {
        let mut at = WalBatchPosition {
            segment: sequence,
            offset,
            sequence: 0,
        };
        let is_mapped = !found.segments.contains_key(&(sequence + 2));
        if is_mapped {
            self.current_map = ActiveSegmentOffsetIndex::at(sequence, offset, self.link);
        }
        while let DecodedWalBatchHeader::Good(head) = files.batch_header(sequence, at.offset)? {
            if !self.is_next_batch(&head) {
                break;
            }
            files.check_fsynced_lengths(found, sequence, &head)?;
            let DecodedWalBatch::Good(payload) = files.batch(sequence, at.offset, &head)? else {
                break;
            };
            at.sequence = head.link.sequence;
            if at.offset == SECTOR_BYTES {
                self.first = at.sequence;
            }
            if is_mapped {
                let batch = files.window(sequence, at.offset, head.encoded_bytes())?;
                let map = &mut self.current_map.map;
                let records = format::record_spans(payload.clone());
                map.add(at.offset, head.link.crc, &batch, records);
            }
            self.read_batch(at, &head, payload)
                .map_err(|problem| files.corrupt(sequence, at.offset, problem.to_string()))?;
            at.offset += head.encoded_bytes() as u64;
        }
        let bytes = found.segments.get(&sequence).map_or(0, |&(bytes, _)| bytes);
        let filled = bytes / SECTOR_BYTES * SECTOR_BYTES;
        let capacity = head.capacity.max(at.offset);
        let filled = filled.max(at.offset).min(capacity);
        self.segments.insert(
            sequence,
            WalSegment {
                used: at.offset,
                filled,
                capacity,
            },
        );
        Ok(())
    }

    fn read_batch(
        &mut self,
        at: WalBatchPosition,
        head: &WalBatchHeader,
        payload: Bytes,
    ) -> Result<(), WalCorruptionKind> {
        self.summaries.batch(at.segment, self.link);
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.batch(at, head.encoded_bytes(), self.link, &self.summaries);
        }
        self.sparse_index.batch(head.encoded_bytes());
        for item in format::items(payload) {
            self.read_item(at, item?)?;
        }
        self.link = head.link;
        self.last = Some((at, head.encoded_bytes()));
        self.fsynced = head.fsynced;
        Ok(())
    }

    fn read_item(&mut self, at: WalBatchPosition, item: WalBatchItem) -> Result<(), WalCorruptionKind> {
        let recovery = &mut self.recovery;
        let visit = match item {
            WalBatchItem::State(state) => {
                recovery.state = Some(state.clone());
                self.summaries.state(&state);
                WalReplayItem::State(state)
            }
            WalBatchItem::Truncate(from) => {
                if from > recovery.last_index {
                    let last = recovery.last_index;
                    return Err(WalCorruptionKind::TruncatedAfterEnd { last, from });
                }
                // Records that were skipped are compacted, or known in their final form.
                let from = from.max(recovery.skipped_through + 1);
                if from > recovery.last_index {
                    return Ok(());
                }
                recovery.last_index = from - 1;
                if from <= recovery.first_index {
                    recovery.first_index = 0;
                }
                self.sparse_index.truncate(from);
                WalReplayItem::Truncate(from.into())
            }
            WalBatchItem::Record { first, index, body } => {
                self.summaries.record(index);
                if index <= recovery.skipped_through && index > 0 {
                    return Ok(());
                }
                let is_first = recovery.first_index == 0;
                let begins = is_first && recovery.compacted_through == 0;
                if !begins && Some(first) != recovery.last_index.checked_add(1) || first == 0 {
                    let last = recovery.last_index;
                    return Err(WalCorruptionKind::RecordOutOfOrder { index, last });
                }
                if is_first {
                    recovery.first_index = first;
                }
                recovery.last_index = index;
                self.sparse_index.record(first, at);
                WalReplayItem::Record(decode_stored(index, body)?)
            }
        };
        (self.visit)(visit).map_err(WalCorruptionKind::Rejected)
    }
}
