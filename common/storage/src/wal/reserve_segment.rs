//! The reserve segment: an empty file that becomes the next segment when the disk is full and the preallocated space is used up.
//!
//! Invariant: the log reports that the disk has space only while this file exists, or before the first attempt to create it has ended. So
//! after [`WalEvent::Full`], the log can still store [`Wal::reserved_bytes`] of records, and the writes of many elections.

use bytes::Bytes;

use super::api::{DiskOpId, WalEvent};
use super::options::RECORD_BYTES_MAX;
use super::segment_allocator::SegmentPreallocation;
use super::{DiskSpaceState, Wal, WalDiskOpPurpose};
use crate::disk::{DataFileName, DiskIoOp, SECTOR_BYTES};
use crate::record::WalRecord;

/// Space for votes and for the first entries of terms. An election writes about 2 KiB.
const ELECTIONS_BYTES: u64 = 444 << 10;
/// Stamps, headers and padding add at most about one byte for this many bytes of records.
const RECORD_BYTES_PER_OVERHEAD: u64 = 16;

/// The state of the file. Lengths are in bytes, and multiples of the sector size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReserveSegmentFileState {
    /// The log keeps no reserve.
    Disabled,
    Missing,
    /// It is being created or renamed to a segment, or is lent to the caller.
    Changing,
    Ready(u64),
    /// The disk had no space even to rename it. The file still exists, and [`Wal::retry`] makes it ready again.
    WaitingForSpace(u64),
}

impl ReserveSegmentFileState {
    /// The state for a reserve of `reserved_bytes`, if the file has the length `found`.
    pub(super) fn new(reserved_bytes: u64, found: Option<u64>) -> Self {
        match found.map(|bytes| bytes / SECTOR_BYTES * SECTOR_BYTES) {
            _ if reserved_bytes == 0 => Self::Disabled,
            Some(bytes) if bytes >= file_bytes(reserved_bytes) => Self::Ready(bytes),
            _ => Self::Missing,
        }
    }

    /// Whether the log lacks the reserve that it should have.
    pub(super) fn is_lacking(self) -> bool {
        matches!(self, Self::Missing | Self::Changing)
    }

    pub(super) fn retry(&mut self) {
        if let Self::WaitingForSpace(bytes) = *self {
            *self = Self::Ready(bytes);
        }
    }
}

/// The length of the file. The last record that a caller accepts may exceed its limit.
///
/// The length must not grow between versions, or a node that is upgraded on a full disk would lose its reserve.
fn file_bytes(reserved_bytes: u64) -> u64 {
    let records = reserved_bytes + RECORD_BYTES_MAX as u64;
    (records + records / RECORD_BYTES_PER_OVERHEAD + ELECTIONS_BYTES).next_multiple_of(SECTOR_BYTES)
}

impl<R: WalRecord> Wal<R> {
    /// The bytes of records that the log can still store after [`WalEvent::Full`]; see [`super::WalOptions::reserved_bytes_max`].
    pub fn reserved_bytes(&self) -> u64 {
        self.sizes.reserved
    }

    /// Lends the space of the reserve segment to a caller that frees more with it. Returns the operation that removes the file, after which
    /// the caller has to [end the loan](Wal::end_reserve_loan).
    pub fn lend_reserve(&mut self) -> Option<DiskIoOp> {
        let ReserveSegmentFileState::Ready(_) = self.reserve else {
            return None;
        };
        self.reserve = ReserveSegmentFileState::Changing;
        Some(DiskIoOp::Remove {
            file: DataFileName::RESERVE_SEGMENT,
        })
    }

    /// Lets the log create the reserve segment that it has lent.
    pub fn end_reserve_loan(&mut self) {
        self.reserve = ReserveSegmentFileState::Missing;
    }

    /// Creates the reserve segment, unless the disk is known to be full.
    pub(super) fn next_reserve_creation(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.reserve != ReserveSegmentFileState::Missing || self.disk_space == DiskSpaceState::Full {
            return None;
        }
        self.reserve = ReserveSegmentFileState::Changing;
        let op = DiskIoOp::Create {
            file: DataFileName::RESERVE_SEGMENT,
            head: Bytes::new(),
            length: file_bytes(self.sizes.reserved),
        };
        Some(self.start_op(WalDiskOpPurpose::CreateReserve, op))
    }

    pub(super) fn reserve_created(&mut self) -> Vec<WalEvent<R>> {
        self.reserve = ReserveSegmentFileState::Ready(file_bytes(self.sizes.reserved));
        self.disk_has_space().into_iter().collect()
    }

    /// Handles a full disk at the creation of the reserve segment. The dropped segments that were kept for reuse are removed to free space.
    /// Otherwise a log that only reuses them would never get its reserve back.
    pub(super) fn reserve_creation_failed(&mut self) -> Vec<WalEvent<R>> {
        self.reserve = ReserveSegmentFileState::Missing;
        self.compaction.remove(self.allocator.take_spares());
        self.disk_is_full()
    }

    /// The disk has used the space of the reserve segment by itself, as it does where preallocation cannot notice a full disk.
    pub(super) fn reserve_used(&mut self) -> Vec<WalEvent<R>> {
        match self.reserve {
            ReserveSegmentFileState::Ready(_) | ReserveSegmentFileState::WaitingForSpace(_) => {
                self.reserve_creation_failed()
            }
            ReserveSegmentFileState::Disabled
            | ReserveSegmentFileState::Missing
            | ReserveSegmentFileState::Changing => Vec::new(),
        }
    }

    /// Makes the reserve segment the next segment, if the next batch fits only there.
    pub(super) fn use_reserve(&mut self) -> Option<SegmentPreallocation> {
        let ReserveSegmentFileState::Ready(length) = self.reserve else {
            return None;
        };
        let preallocation = self.allocator.use_reserve(self.next_batch_bytes()?, length)?;
        self.reserve = ReserveSegmentFileState::Changing;
        Some(preallocation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_of_a_released_version_is_long_enough() {
        let released = 3_912 << 10;
        assert_eq!(
            ReserveSegmentFileState::new(2 << 20, Some(released)),
            ReserveSegmentFileState::Ready(released)
        );
    }
}
