//! Decides whether the sectors after the last batch were never fsynced, or are corrupt.
//!
//! Each sector of a batch has a stamp with the batch's sequence. A batch is written only after the previous batch has been fsynced.

use std::collections::BTreeMap;
use std::ops::Range;

use raftlog_planted::plant;

use super::segment_files::{BufferedSegmentReader, WalFileListing};
use crate::disk::{DataFileName, SECTOR, SECTOR_BYTES};
use crate::error::StorageOpenError;
use crate::wal::format::{self, DecodedWalBatch, DecodedWalBatchHeader, WalBatchChainId};
use crate::wal::sparse_index::WalBatchPosition;

/// The position where the log ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct WalEndPosition {
    pub(super) link: WalBatchChainId,
    /// The segment of the last batch; 0 if there is none.
    pub(super) current: u64,
    /// The sequence of the first batch in that segment.
    pub(super) first: u64,
    /// Segments were dropped, and their files may have been reused.
    pub(super) reuses_files: bool,
}

/// The content after the end of the log.
#[derive(Debug, Default)]
pub(super) struct WalTrailingData {
    /// A corrupt final batch that may have been fsynced, with its position and the problem. Recovery drops it and opens the log, but
    /// reports a suspect tail until the lost entries are repaired.
    pub(super) suspect: Option<String>,
    /// By segment, the range of sectors that were written but belong to no valid batch.
    /// Recovery clears these ranges in the segments that it keeps.
    pub(super) stale: BTreeMap<u64, (u64, u64)>,
}

impl WalEndPosition {
    /// Checks everything after the end of the log, which is at `offset` in the current segment.
    pub(super) fn check(
        &self,
        files: &mut BufferedSegmentReader<'_>,
        offset: u64,
        found: &WalFileListing,
    ) -> Result<WalTrailingData, StorageOpenError> {
        let mut tail = WalTrailingData::default();
        for (&segment, &(bytes, _)) in found.segments.range(self.current.max(1)..) {
            let mut start = if segment == self.current {
                offset
            } else {
                SECTOR_BYTES
            };
            let stale_in_current = tail.stale.contains_key(&self.current);
            let may_be_next = segment <= self.current + 1 && tail.suspect.is_none();
            if may_be_next && let Some((problem, bytes)) = self.check_next_batch(files, segment, start)? {
                tail.suspect = Some(problem);
                if bytes > 0 {
                    tail.stale.insert(segment, (start, start + bytes));
                    start += bytes;
                }
            }
            if let Some((from, to)) = self.scan(files, segment, start..bytes, offset, stale_in_current)? {
                tail.stale.entry(segment).or_insert((from, to)).1 = to;
            }
        }
        Ok(tail)
    }

    /// The first batch of a segment, which may not be written yet. An older stamp is left over from before the file was
    /// reused.
    fn first_of(&self, segment: u64) -> u64 {
        if !self.reuses_files {
            return 1;
        }
        if segment == self.current {
            self.first
        } else {
            self.link.sequence + 1
        }
    }

    /// Checks whether a corrupt batch that may have been fsynced is at the offset of the next batch. Returns the problem,
    /// and the number of bytes that certainly belong to that batch.
    fn check_next_batch(
        &self,
        files: &mut BufferedSegmentReader<'_>,
        segment: u64,
        offset: u64,
    ) -> Result<Option<(String, u64)>, StorageOpenError> {
        let next = self.link.sequence + 1;
        let first = self.first_of(segment);
        let sector = files.window(segment, offset, SECTOR)?;
        let segment_id = files.segment_id(segment);
        plant!(RecycledPastTrusted, let segment_id = files.segment_id(format::segment_of(&sector).unwrap_or(segment)));
        let (problem, bytes) = match files.batch_header(segment, offset)? {
            DecodedWalBatchHeader::Good(head) if head.link.sequence >= next => {
                let problem = match files.batch(segment, offset, &head)? {
                    DecodedWalBatch::Unstamped => {
                        let encoded = files.window(segment, offset, head.encoded_bytes())?;
                        if !format::has_corrupt_stamp(&head, first, &encoded) {
                            return Ok(None);
                        }
                        "the stamp of a sector is corrupt"
                    }
                    DecodedWalBatch::Bad => "it does not match its CRC",
                    DecodedWalBatch::Good(_) => "it does not follow the batch before",
                };
                let is_next = head.follows(self.link);
                (problem, if is_next { head.encoded_bytes() as u64 } else { 0 })
            }
            _ if format::is_header_of(segment_id, next, &sector) => {
                ("the stamp of its first sector is corrupt", SECTOR_BYTES)
            }
            _ if format::is_unwritten(first, &sector) => return Ok(None),
            DecodedWalBatchHeader::Bad { sequence } if sequence >= next => {
                ("its head does not match its CRC", 0)
            }
            _ => ("its first sector is corrupt", 0),
        };
        let file = DataFileName::segment(segment);
        // The text ends with a newline because it is written to the file that marks the tail as suspect.
        let what = format!("batch {next} at offset {offset} of {file} was written, but {problem}\n");
        Ok(Some((what, bytes)))
    }

    /// Checks every sector in a range of a segment. Returns the range of the sectors that were written since the
    /// segment began. A sector of a batch after the next batch proves that the next batch was fsynced. Only a valid
    /// header, or the stamp of the batch directly after the next batch, counts as such a sector, because other stamps
    /// may be corrupt.
    fn scan(
        &self,
        files: &mut BufferedSegmentReader<'_>,
        segment: u64,
        range: Range<u64>,
        end: u64,
        stale_in_current: bool,
    ) -> Result<Option<(u64, u64)>, StorageOpenError> {
        let mut stale: Option<(u64, u64)> = None;
        let mut at = range.start;
        while at + SECTOR_BYTES <= range.end {
            let sector = files.window(segment, at, SECTOR)?;
            if !format::is_unwritten(self.first_of(segment), &sector) {
                if let Some((_, sequence)) = format::stamp(&sector) {
                    let whole = matches!(files.batch_header(segment, at)?, DecodedWalBatchHeader::Good(_));
                    if sequence == self.link.sequence + 2 || whole {
                        let found = WalBatchPosition {
                            segment,
                            offset: at,
                            sequence,
                        };
                        self.check_later(files, found, end, stale_in_current)?;
                    }
                }
                stale = Some((stale.map_or(at, |(from, _)| from), at + SECTOR_BYTES));
            }
            at += SECTOR_BYTES;
        }
        Ok(stale)
    }

    /// Returns an error if the sector at `at` belongs to a batch after the next batch, because then the next batch
    /// was fsynced.
    fn check_later(
        &self,
        files: &BufferedSegmentReader<'_>,
        at: WalBatchPosition,
        end: u64,
        stale_in_current: bool,
    ) -> Result<(), StorageOpenError> {
        let next = self.link.sequence + 1;
        let sequence = at.sequence;
        if sequence <= next {
            return Ok(());
        }
        // The next batch was in the current segment, or was the first batch of the following segment.
        let after = (self.current + 1, SECTOR_BYTES);
        let in_current = at.segment == self.current || (at.segment, at.offset) == after || stale_in_current;
        let (segment, offset) = if in_current && self.current > 0 {
            (self.current, end)
        } else {
            after
        };
        let problem = format!(
            "batch {next} is corrupt or missing, but batch {sequence} follows at offset {} of {}",
            at.offset,
            DataFileName::segment(at.segment)
        );
        Err(files.corrupt(segment, offset, problem))
    }
}
