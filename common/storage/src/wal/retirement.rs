//! Removes compacted records from the files of a log, for an erasure. A compaction alone leaves them in the open segment, and in the files
//! that are reused as new segments.
//!
//! So the log *retires* all its segments: it continues in a new file, and removes the old files once their records are compacted. A
//! retirement does not survive a restart; the caller requests it again.

use super::Wal;
use crate::disk::{DataFileName, FileInfo};
use crate::record::WalRecord;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SegmentRetirementState {
    /// The records up to this index have to reach the old segments first.
    Requested(u64),
    /// The log is about to continue in this segment.
    Leaving(u64),
    Left(FirstUnretiredSegment),
}

/// The first segment after the retired ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstUnretiredSegment {
    pub(super) sequence: u64,
    /// The last record before it.
    pub(super) after: u64,
}

impl<R: WalRecord> Wal<R> {
    /// Retires all files that have the records so far. The caller then compacts the log up to [`Wal::retired_through`].
    pub fn retire_segments(&mut self) {
        self.retirement = Some(SegmentRetirementState::Requested(self.last_index));
    }

    /// Removes the files that are kept for reuse. A start treats any dropped segment as such a spare, even a retired segment from a backup.
    pub fn remove_spares(&mut self) {
        self.compaction.remove(self.allocator.take_spares());
    }

    /// Removes the dropped segments among these files that somebody has put back while the log was open.
    pub fn remove_restored(&mut self, files: &[FileInfo]) {
        if self.compaction.is_removing() {
            return;
        }
        let first = self.compaction.log_start().segment;
        let segments = files
            .iter()
            .filter_map(|file| DataFileName::parse_segment(&file.name));
        let restored: Vec<_> = segments
            .filter(|&sequence| sequence < first && !self.allocator.may_reuse(sequence))
            .collect();
        self.compaction.remove(restored);
    }

    /// Whether the log needs a new file for a retirement.
    pub fn is_leaving_segments(&self) -> bool {
        matches!(self.retirement, Some(SegmentRetirementState::Leaving(_)))
    }

    /// The last record of the retired segments, once the log has left them. It can change until that record is final.
    pub fn retired_through(&self) -> Option<R::Index> {
        self.fresh_segment().map(|fresh| fresh.after.into())
    }

    /// Whether the files of the retired segments are durably removed.
    pub fn has_removed_retired(&self) -> bool {
        let first = self.compaction.log_start().segment;
        self.fresh_segment().is_some_and(|fresh| fresh.sequence <= first) && !self.compaction.is_removing()
    }

    pub(super) fn fresh_segment(&self) -> Option<FirstUnretiredSegment> {
        match self.retirement? {
            SegmentRetirementState::Left(fresh) => Some(fresh),
            SegmentRetirementState::Requested(_) | SegmentRetirementState::Leaving(_) => None,
        }
    }

    pub(super) fn continue_retirement(&mut self) {
        if let Some(SegmentRetirementState::Requested(last)) = self.retirement
            && (self.queue.is_empty() || self.last_batched >= last && !self.queue.has_truncation())
            && let Some(fresh) = self.allocator.retire()
        {
            self.remove_spares();
            self.retirement = Some(SegmentRetirementState::Leaving(fresh));
        }
        // A segment belongs to the log only from its first batch on.
        if self.is_leaving_segments() && !self.is_pending() && self.allocator.has_next() {
            self.queue.push_empty();
        }
        if let Some(fresh) = self.fresh_segment()
            && self.compaction.log_start().segment < fresh.sequence
            && fresh.sequence <= self.fsynced.segment.min(self.allocator.first_in_use())
            && fresh.after <= self.compaction.through()
            && !self.compaction.is_waiting()
        {
            self.compaction.request(fresh.after, self.last_index);
        }
    }

    /// Notes that the next batch is written to this segment.
    pub(super) fn note_segment(&mut self, sequence: u64) {
        if self.retirement == Some(SegmentRetirementState::Leaving(sequence)) {
            let after = self.last_batched.max(self.compaction.through());
            self.retirement = Some(SegmentRetirementState::Left(FirstUnretiredSegment {
                sequence,
                after,
            }));
        }
    }

    /// Begins the retirement again if a truncation reaches into it, because an idle log would never again be as long as it was.
    pub(super) fn note_truncation(&mut self, from: u64) {
        if self.is_leaving_segments() || self.fresh_segment().is_some_and(|fresh| from <= fresh.after) {
            self.retire_segments();
        }
    }
}
