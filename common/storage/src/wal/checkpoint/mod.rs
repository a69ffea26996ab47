//! Decides when a checkpoint is written. A checkpoint lets a log that keeps all its records be opened without reading them.
//!
//! At regular distances, a batch becomes a *candidate*: a position at which a start could begin to read. A checkpoint uses the last
//! candidate before which the caller needs no records.

mod file;

use std::collections::VecDeque;

use super::format::WalBatchChainId;
use super::segment_summaries::SegmentStartStates;
use super::sparse_index::WalBatchPosition;
use super::{DiskOpId, DiskSpaceState, Wal, WalDiskOpPurpose};
use crate::disk::DiskIoOp;
use crate::record::WalRecord;
pub(crate) use file::{CheckpointedWalSegment, FILE, WalCheckpoint, WalReplayStartPosition};

/// A segment has this many candidates. So a start reads little more than the caller needs, and few candidates are in memory.
const CANDIDATES_PER_SEGMENT: u64 = 16;
/// Between two checkpoints, the log grows by at least this multiple of their size.
const LOG_BYTES_PER_FILE_BYTE: u64 = 16;

/// The batches at which the next checkpoint may let reading begin.
#[derive(Debug)]
pub(crate) struct WalCheckpointScheduler {
    interval_bytes: u64,
    /// The batches that were read or written since the log was opened.
    log_bytes: u64,
    /// The value of `log_bytes` from which a batch is a candidate.
    next_candidate: u64,
    /// The value of `log_bytes` from which a candidate is worth a checkpoint.
    next_checkpoint: u64,
    candidates: VecDeque<WalCheckpointCandidate>,
    requested: Option<WalCheckpointRequest>,
    is_writing: bool,
}

#[derive(Debug)]
struct WalCheckpointCandidate {
    resume_point: WalReplayStartPosition,
    /// The highest index before it, including truncated records.
    highest: u64,
    log_bytes: u64,
}

#[derive(Debug)]
struct WalCheckpointRequest {
    candidate: WalCheckpointCandidate,
    through: u64,
    fsynced: u64,
}

impl WalCheckpointScheduler {
    pub(crate) fn new(segment_bytes: u64) -> Self {
        let interval_bytes = segment_bytes / CANDIDATES_PER_SEGMENT;
        Self {
            interval_bytes,
            log_bytes: 0,
            next_candidate: interval_bytes,
            next_checkpoint: 0,
            candidates: VecDeque::new(),
            requested: None,
            is_writing: false,
        }
    }

    /// A batch of this size follows `link`. Its items are not in `summaries` yet.
    pub(crate) fn batch(
        &mut self,
        at: WalBatchPosition,
        bytes: usize,
        link: WalBatchChainId,
        summaries: &SegmentStartStates,
    ) {
        if self.log_bytes >= self.next_candidate {
            self.next_candidate = self.log_bytes + self.interval_bytes;
            self.candidates.push_back(WalCheckpointCandidate {
                resume_point: WalReplayStartPosition {
                    segment: at.segment,
                    offset: at.offset,
                    link,
                    state: summaries.state.clone(),
                },
                highest: summaries.highest(),
                log_bytes: self.log_bytes,
            });
        }
        self.log_bytes += bytes as u64;
    }

    /// Chooses the last candidate that follows no record beyond `through`, and is on disk by the batch `fsynced`.
    fn request(&mut self, through: u64, fsynced: u64) {
        if self.requested.is_some() || self.is_writing {
            return;
        }
        let fits = |next: &mut WalCheckpointCandidate| {
            next.highest <= through && next.resume_point.link.sequence < fsynced
        };
        let last = std::iter::from_fn(|| self.candidates.pop_front_if(fits)).last();
        self.requested = last
            .filter(|candidate| candidate.log_bytes >= self.next_checkpoint)
            .map(|candidate| WalCheckpointRequest {
                candidate,
                through,
                fsynced,
            });
    }

    /// The write has succeeded, or has found the disk full: then the previous checkpoint stays until the next is due. Any other failure
    /// is an error of the whole log.
    pub(crate) fn written(&mut self) {
        self.is_writing = false;
    }
}

impl<R: WalRecord> Wal<R> {
    /// The records up to `through` are on disk and will never be truncated, and the caller does not need them when the log is opened.
    /// Call this regularly. It has no effect without [`WalOptions::skip_through`](super::WalOptions::skip_through).
    pub fn checkpoint(&mut self, through: R::Index) {
        let through: u64 = through.into();
        let is_on_disk = self.queue.first_pending().is_none_or(|pending| pending > through);
        if let Some(checkpoints) = &mut self.checkpoints
            && is_on_disk
            && through <= self.last_index
        {
            checkpoints.request(through, self.fsynced.sequence);
        }
    }

    pub(super) fn next_checkpoint(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        let checkpoints = self.checkpoints.as_mut()?;
        let may_write = self.disk_space == DiskSpaceState::Available && !self.compaction.is_waiting();
        // A corrupt final batch is dropped when the log is opened, so a checkpoint must not depend on it.
        let is_due =
            |request: &mut WalCheckpointRequest| may_write && request.fsynced < self.fsynced.sequence;
        let WalCheckpointRequest {
            candidate,
            through,
            fsynced,
        } = checkpoints.requested.take_if(is_due)?;
        let log_start = self.compaction.log_start();
        let resume_point = candidate.resume_point;
        if !(1..=through).contains(&self.first_index) || resume_point.segment < log_start.segment {
            // These records were compacted.
            return None;
        }
        let summaries = self
            .compaction
            .summaries
            .by_segment
            .range(..=resume_point.segment);
        let segments = summaries.map(|(&segment, summary)| CheckpointedWalSegment {
            used: self.allocator.segment(segment).used,
            summary: summary.clone(),
        });
        let (stride_bytes, entries) = self.sparse_index.through(through);
        let checkpoint = WalCheckpoint {
            first_index: self.first_index,
            through,
            fsynced,
            segments: segments.collect(),
            resume_point,
            stride_bytes,
            entries: entries.to_vec(),
        };
        let data = checkpoint.encode(self.owner, log_start);
        checkpoints.next_checkpoint = candidate.log_bytes + LOG_BYTES_PER_FILE_BYTE * data.len() as u64;
        checkpoints.is_writing = true;
        Some(self.start_op(
            WalDiskOpPurpose::StoreCheckpoint,
            DiskIoOp::Replace { file: FILE, data },
        ))
    }
}
