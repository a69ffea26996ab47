//! A chunk that cannot be read. It counts as healthy again once its file is restored.

use raftlog_chunk::{ChunkCorruption, ChunkHeader};
use raftlog_model::ids::MemberId;
use raftlog_replicate_log::ChunkRange;
use raftlog_storage::{DataFileName, DiskError, DiskErrorKind};
use thiserror::Error;

/// The name of the file of a chunk.
pub fn file_of(chunk: ChunkRange) -> DataFileName {
    DataFileName::chunk(chunk.first, chunk.last)
}

/// A chunk that is damaged, missing, foreign or outdated.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the replicator's file {} with the operations {} to {} {}: {problem}; read at another member, and {}",
    file_of(*.chunk), .chunk.first, .chunk.last, .problem.verdict(), .problem.remedy()
)]
pub struct DamagedChunk {
    /// The chunk. Missing chunks that adjoin count as one.
    pub chunk: ChunkRange,
    pub(super) problem: ChunkFileError,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(in crate::log) enum ChunkFileError {
    #[error("it is missing")]
    Missing,
    #[error(transparent)]
    Unreadable(DiskError),
    #[error(transparent)]
    Invalid(#[from] ChunkCorruption),
    #[error("it belongs to another data directory")]
    OwnerMismatch,
    #[error("it holds other operations than its name says")]
    RangeMismatch,
    #[error("it belongs to another history than the operations after it")]
    DivergedHistory,
    #[error("it was damaged before this start, and is not checked again yet")]
    DamagedBeforeStart,
    #[error("it is older than an erasure or an expiry")]
    Outdated,
}

impl ChunkFileError {
    /// The file may be intact if the system fails to read it, as with too many open files.
    fn verdict(&self) -> &'static str {
        match self {
            Self::Unreadable(_) => "is unreadable",
            _ => "is corrupt",
        }
    }

    fn remedy(&self) -> &'static str {
        match self {
            Self::Outdated => {
                "wait until this one has erased the data again, which 'raftctl erase status' shows"
            }
            Self::Unreadable(_) => "remove that cause, or replace this member if its disk is failing",
            _ => {
                "put the file back from a backup of this one, or replace this one with 'raftctl member replace NODE' and an empty \
                 replicator, if 'raftctl status' shows another member with the whole history"
            }
        }
    }
}

impl From<DiskError> for ChunkFileError {
    fn from(error: DiskError) -> Self {
        match error.kind {
            DiskErrorKind::Missing | DiskErrorKind::Lost => Self::Missing,
            DiskErrorKind::Full | DiskErrorKind::Failed => Self::Unreadable(error),
        }
    }
}

/// Checks that an intact head is that of the expected chunk.
pub(in crate::log) fn check_head(
    head: &ChunkHeader,
    owner: MemberId,
    chunk: ChunkRange,
) -> Result<(), ChunkFileError> {
    if head.owner != owner.get() {
        return Err(ChunkFileError::OwnerMismatch);
    }
    if head.before.index != chunk.first - 1 || head.last.index != chunk.last {
        return Err(ChunkFileError::RangeMismatch);
    }
    Ok(())
}

/// Checks every byte of a file, and that it is the expected chunk.
pub(super) fn check_whole(
    bytes: &[u8],
    owner: MemberId,
    chunk: ChunkRange,
) -> Result<ChunkHeader, ChunkFileError> {
    let (head, _) = raftlog_chunk::verify(bytes)?;
    check_head(&head, owner, chunk)?;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::OperationIndex;

    use super::*;

    #[test]
    fn a_file_that_the_system_cannot_open_is_not_called_corrupt() {
        let error = DiskError {
            kind: DiskErrorKind::Failed,
            message: "too many open files".to_owned(),
        };
        let damaged = DamagedChunk {
            chunk: ChunkRange {
                first: OperationIndex(1),
                last: OperationIndex(2),
            },
            problem: error.into(),
        };
        let text = damaged.to_string();
        assert!(
            text.contains("is unreadable: too many open files") && !text.contains("backup"),
            "{text}"
        );
    }
}
