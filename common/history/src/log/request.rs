//! A request to read operations from disk.

use raftlog_chunk::ChunkSelection;
use raftlog_model::ids::OperationIndex;

/// The purpose of a read from disk, which tells where its result goes. Each purpose has at most one read pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskReadPurpose {
    /// The next run for the executor.
    Execution,
    /// A client's request. These count from 1.
    Fetch(u64),
    /// The position of an execution mark.
    ExecutionMark,
    /// The position that the executor continues after.
    Adoption,
    /// The position that the log will begin after.
    Compaction,
    /// The end of a submission, for a snapshot.
    SubmissionEnd,
    /// Parked operations, which are copied out of the log.
    ParkedCopy,
}

/// The operations from `first` on, up to `last` and within `bytes_max`. The response may end earlier, but has at least one.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskReadRequest {
    /// `None` if the log itself reads the operations, to seal them.
    pub(super) purpose: Option<DiskReadPurpose>,
    pub(super) first: OperationIndex,
    pub(super) last: OperationIndex,
    pub(super) bytes_max: usize,
}

impl From<DiskReadRequest> for ChunkSelection {
    fn from(
        DiskReadRequest {
            first,
            last,
            bytes_max,
            ..
        }: DiskReadRequest,
    ) -> Self {
        Self {
            first,
            last,
            bytes_max,
        }
    }
}
