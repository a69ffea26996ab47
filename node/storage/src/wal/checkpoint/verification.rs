//! Checks the batches that were skipped when the log was opened, with one read at a time.

use super::Resumption;
use crate::disk::{FileName, Op, SECTOR, SECTOR_BYTES};
use crate::error::{Fatal, Problem};
use crate::record::Record;
use crate::wal::format::{
    self, DecodedBatch, DecodedHeader, DecodedSegmentHeader, Link, SegmentHeader, SegmentId,
};
use crate::wal::log_start::LogStart;
use crate::wal::reads::Corruption;
use crate::wal::{OpId, Purpose, Wal};

/// The number of bytes to read at a time, unless a batch is longer. A write may have to wait for them.
const READ_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(crate) struct Verification {
    /// The segment and offset of the next bytes to check.
    segment: u64,
    offset: u64,
    /// The last batch that was checked.
    link: Link,
    /// The known minimum size of the next batch.
    needed: usize,
    /// Where reading began when the log was opened.
    end: Resumption,
    unverified_bytes: u64,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    NotBegun,
    Ready,
    /// This many bytes are being read.
    Reading(usize),
}

impl Verification {
    /// For the `bytes` from the start of the log up to `end`.
    pub(crate) fn new(log_start: &LogStart, end: Resumption, bytes: u64) -> Self {
        Self {
            segment: log_start.segment,
            offset: 0,
            link: log_start.link,
            needed: SECTOR,
            end,
            unverified_bytes: bytes,
            progress: Progress::NotBegun,
        }
    }

    /// The segment that is being checked.
    pub(crate) fn segment(&self) -> u64 {
        self.segment
    }

    /// The number of bytes that are left to check in this segment, of which `used` are used.
    fn left(&self, used: u64) -> usize {
        let end = if self.segment == self.end.segment {
            self.end.offset
        } else {
            used
        };
        usize::try_from(end.saturating_sub(self.offset)).unwrap_or(usize::MAX)
    }

    /// Checks the data of a read. Returns whether everything is checked. The error is the problem at the current offset.
    fn check(&mut self, mut data: &[u8], owner: u64, used: u64) -> Result<bool, Problem> {
        if self.progress != Progress::Reading(data.len()) {
            self.offset += data.len() as u64;
            return Err(Problem::FileShortened);
        }
        self.progress = Progress::Ready;
        self.needed = SECTOR;
        let segment_id = SegmentId {
            owner,
            sequence: self.segment,
        };
        while !data.is_empty() {
            let Some(bytes) = self.check_next(segment_id, data, used)? else {
                break;
            };
            data = data.get(bytes..).unwrap_or_default();
            self.offset += bytes as u64;
            self.unverified_bytes = self.unverified_bytes.saturating_sub(bytes as u64);
        }
        if self.left(used) > 0 {
            return Ok(false);
        }
        if self.segment < self.end.segment {
            (self.segment, self.offset) = (self.segment + 1, 0);
            return Ok(false);
        }
        if self.link != self.end.link {
            return Err(Problem::BatchUnlinked(self.end.link.sequence + 1));
        }
        Ok(true)
    }

    /// Checks the header of the segment, or a batch. Returns its size; `None` if it is not complete in `data`.
    fn check_next(
        &mut self,
        segment_id: SegmentId,
        data: &[u8],
        used: u64,
    ) -> Result<Option<usize>, Problem> {
        if self.offset < SECTOR_BYTES {
            return match SegmentHeader::decode(data) {
                DecodedSegmentHeader::Good(head)
                    if (head.owner, head.sequence) == (segment_id.owner, segment_id.sequence) =>
                {
                    Ok(Some(SECTOR))
                }
                _ => Err(Problem::SegmentHeader),
            };
        }
        let corrupt = || Problem::BatchLost(self.link.sequence + 1);
        let head = match format::decode_header(segment_id, data) {
            DecodedHeader::Good(head)
                if head.follows(self.link) && head.encoded_bytes() <= self.left(used) =>
            {
                head
            }
            _ => return Err(corrupt()),
        };
        if data.len() < head.encoded_bytes() {
            self.needed = head.encoded_bytes();
            return Ok(None);
        }
        if !matches!(
            format::decode_batch(segment_id, &head, data),
            DecodedBatch::Good(_)
        ) {
            return Err(corrupt());
        }
        self.link = head.link;
        Ok(Some(head.encoded_bytes()))
    }
}

impl<R: Record> Wal<R> {
    /// Lets [`Wal::next_op`] read and check what was skipped when the log was opened. Corruption is [`Fatal`].
    pub fn verify_skipped(&mut self) {
        if let Some(verification) = &mut self.verification
            && verification.progress == Progress::NotBegun
        {
            verification.progress = Progress::Ready;
        }
    }

    /// The part of the log that was skipped when it was opened, and is not checked yet.
    pub fn unverified_bytes(&self) -> u64 {
        let verification = self.verification.as_ref();
        verification.map_or(0, |verification| verification.unverified_bytes)
    }

    pub(in crate::wal) fn next_verification(&mut self) -> Option<(OpId, Op)> {
        let verification = self.verification.as_mut();
        let verification = verification.filter(|verification| verification.progress == Progress::Ready)?;
        let used = self.allocator.segment(verification.segment).used;
        let length = READ_BYTES.max(verification.needed).min(verification.left(used));
        verification.progress = Progress::Reading(length);
        let op = Op::Read {
            file: FileName::segment(verification.segment),
            offset: verification.offset,
            length,
        };
        Some(self.start_op(Purpose::Verify, op))
    }

    pub(in crate::wal) fn verify(&mut self, data: &[u8]) -> Result<(), Fatal> {
        let Some(mut verification) = self.verification.take() else {
            return Ok(());
        };
        let used = self.allocator.segment(verification.segment).used;
        let is_done = verification.check(data, self.owner, used).map_err(|problem| {
            self.corrupt(Corruption {
                file: FileName::segment(verification.segment),
                offset: verification.offset,
                problem,
            })
        })?;
        self.verification = (!is_done).then_some(verification);
        Ok(())
    }
}
