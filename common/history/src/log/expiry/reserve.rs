//! Space for one chunk. The pass frees a file only after it has written another, so it could not begin on a full disk.

use bytes::Bytes;
use raftlog_chunk::CHUNK_BYTES_MAX;
use raftlog_storage::{DataFileName, DiskError, DiskErrorKind, DiskIoOp, DiskOpId, DiskOpOutcome};

/// ID of the operations on the file outside a rewrite. It is next to [`AUDIT_CHUNK`](crate::log::erasure::AUDIT_CHUNK).
pub(in crate::log) const CHANGE_CHUNK_RESERVE: DiskOpId = DiskOpId(u64::MAX - 5);
const FILE: DataFileName = DataFileName::named("reserve-chunk");

/// The state of the file, which exists from the first `$expire` on.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::log) enum ChunkSpaceReserve {
    /// It is missing, or an earlier process has created it.
    #[default]
    Unknown,
    Requested,
    Creating,
    Ready,
    Released,
}

impl ChunkSpaceReserve {
    pub(in crate::log) fn request(&mut self) {
        if matches!(self, Self::Unknown | Self::Released) {
            *self = Self::Requested;
        }
    }

    /// The operation for a request. A chunk is no longer than a segment.
    pub(super) fn next_op(&mut self, segment_bytes: u64) -> Option<DiskIoOp> {
        if *self != Self::Requested {
            return None;
        }
        *self = Self::Creating;
        Some(DiskIoOp::Create {
            file: FILE,
            head: Bytes::new(),
            length: segment_bytes.min(CHUNK_BYTES_MAX as u64),
        })
    }

    /// Takes the result of [`CHANGE_CHUNK_RESERVE`]. An error is fatal.
    pub(in crate::log) fn disk_done(
        &mut self,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<(), DiskError> {
        match result {
            Ok(_) if *self == Self::Creating => *self = Self::Ready,
            Ok(_) => {}
            Err(error) if error.kind == DiskErrorKind::Full => *self = Self::Unknown,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The operation that frees the space.
    pub(in crate::log) fn release(&mut self) -> DiskIoOp {
        *self = Self::Released;
        DiskIoOp::Remove { file: FILE }
    }
}
