//! The history that a replicator keeps on behalf of its node.

use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1;
use raftlog_time::UnixMicros;

/// The history that a replicator has promised to keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetainedHistory {
    /// The operations up to here are committed and fsynced, so the node may discard them.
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
    /// When the replicator has last finished a scrub.
    pub scrubbed_at: Option<UnixMicros>,
    /// How far the erasures are applied to its files.
    pub erasure: ErasureProgress,
}

/// The erasures of a replicator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ErasureProgress {
    /// The last committed `$erase` operation, or 0.
    pub last: OperationIndex,
    /// No file has data that the erasures up to this index have selected. This survives a crash.
    pub erased_through: OperationIndex,
    /// The number of `$erase` operations that are not sealed.
    pub pending: u64,
    /// The last pass has met a damaged chunk.
    pub is_blocked: bool,
}

/// The operations of a chunk, which also name its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkRange {
    /// At least 1.
    pub first: OperationIndex,
    /// At least `first`.
    pub last: OperationIndex,
}

impl ChunkRange {
    /// Whether it has all operations of the other range.
    pub fn covers(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }
}

impl From<RetainedHistory> for v1::KeptHistory {
    fn from(history: RetainedHistory) -> Self {
        Self {
            kept_through: history.kept_through.0,
            sealed_through: history.sealed_through.0,
            chunk_bytes: history.chunk_bytes,
            log_bytes: history.log_bytes,
            damaged_first: history.damaged.map_or(0, |chunk| chunk.first.0),
            damaged_last: history.damaged.map_or(0, |chunk| chunk.last.0),
            last_erasure: history.erasure.last.0,
            erased_through: history.erasure.erased_through.0,
            pending_erasures: history.erasure.pending,
            scrub_time_micros: history.scrubbed_at.map_or(0, |time| time.0),
            erasure_blocked: history.erasure.is_blocked,
            unverified_bytes: history.unverified_bytes,
        }
    }
}

impl From<v1::KeptHistory> for RetainedHistory {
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
            scrubbed_at: (history.scrub_time_micros > 0).then_some(UnixMicros(history.scrub_time_micros)),
            erasure: ErasureProgress {
                last: OperationIndex(history.last_erasure),
                erased_through: OperationIndex(history.erased_through),
                pending: history.pending_erasures,
                is_blocked: history.erasure_blocked,
            },
            unverified_bytes: history.unverified_bytes,
        }
    }
}
