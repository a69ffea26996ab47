//! The history that a replicator keeps on behalf of its node.

use raftlog_proto::v1;
use raftlog_raft::ids::OperationIndex;

/// A replicator answers a member that copies history with about this many bytes at most.
pub const COPIED_BYTES_MAX: usize = 1 << 20;

/// The history that a replicator has promised to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeptHistory {
    /// The operations up to here are committed and fsynced, so the node may give them up.
    pub kept_through: OperationIndex,
    /// The operations up to here are in chunks.
    pub sealed_through: OperationIndex,
    /// The size of the chunks.
    pub chunk_bytes: u64,
    /// The size of the log after the chunks, which is not compressed yet.
    pub log_bytes: u64,
    /// The newest chunk that is known to be damaged or missing.
    pub damaged: Option<ChunkRange>,
    /// The size of the chunks and segments that the replicator has yet to check.
    pub unverified_bytes: u64,
}

/// The operations of a chunk, which also name its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkRange {
    /// At least 1.
    pub first: OperationIndex,
    /// At least `first`.
    pub last: OperationIndex,
}

impl From<KeptHistory> for v1::KeptHistory {
    fn from(history: KeptHistory) -> Self {
        Self {
            kept_through: history.kept_through.0,
            sealed_through: history.sealed_through.0,
            chunk_bytes: history.chunk_bytes,
            log_bytes: history.log_bytes,
            damaged_first: history.damaged.map_or(0, |chunk| chunk.first.0),
            damaged_last: history.damaged.map_or(0, |chunk| chunk.last.0),
            unverified_bytes: history.unverified_bytes,
        }
    }
}

impl From<v1::KeptHistory> for KeptHistory {
    fn from(history: v1::KeptHistory) -> Self {
        let damaged = ChunkRange {
            first: OperationIndex(history.damaged_first),
            last: OperationIndex(history.damaged_last),
        };
        Self {
            kept_through: OperationIndex(history.kept_through),
            sealed_through: OperationIndex(history.sealed_through),
            chunk_bytes: history.chunk_bytes,
            log_bytes: history.log_bytes,
            damaged: (history.damaged_first > 0).then_some(damaged),
            unverified_bytes: history.unverified_bytes,
        }
    }
}
