//! Sends the state of a snapshot to the replicator, one chunk at a time.

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, OperationIndex};

use super::FeedStep;
use crate::api::ToReplicator;
use crate::snapshot::SnapshotContentsInfo;

#[derive(Debug)]
pub(super) struct SnapshotRestore {
    /// The last entry that the snapshot covers.
    last: LogIndex,
    contents: SnapshotContentsInfo,
    /// Bytes of the state that were sent.
    offset: u64,
    chunk: SnapshotRestoreChunkState,
}

/// The state of the current chunk.
#[derive(Debug)]
enum SnapshotRestoreChunkState {
    /// Has to be read.
    Unread,
    Reading,
    Read(Bytes),
    /// Was sent, and the stream has not taken it.
    Sent,
    /// Cannot be read, because the snapshot was removed.
    Removed,
    /// The last chunk was taken. The replicator has to report that it has restored the state.
    Complete,
}

impl SnapshotRestore {
    pub(super) fn new(last: LogIndex, contents: SnapshotContentsInfo) -> Self {
        Self {
            last,
            contents,
            offset: 0,
            chunk: SnapshotRestoreChunkState::Unread,
        }
    }

    pub(super) fn last(&self) -> LogIndex {
        self.last
    }

    pub(super) fn is_snapshot_removed(&self) -> bool {
        matches!(self.chunk, SnapshotRestoreChunkState::Removed)
    }

    pub(super) fn next_step(&mut self) -> Option<FeedStep> {
        let data = match std::mem::replace(&mut self.chunk, SnapshotRestoreChunkState::Sent) {
            SnapshotRestoreChunkState::Unread if self.contents.state_bytes > 0 => {
                self.chunk = SnapshotRestoreChunkState::Reading;
                return Some(FeedStep::ReadState {
                    last: self.last,
                    offset: self.offset,
                });
            }
            // An empty state is sent as one empty chunk.
            SnapshotRestoreChunkState::Unread => Bytes::new(),
            SnapshotRestoreChunkState::Read(data) => data,
            unchanged => {
                self.chunk = unchanged;
                return None;
            }
        };
        let offset = self.offset;
        self.offset += data.len() as u64;
        Some(FeedStep::Send(ToReplicator::Restore { offset, data }))
    }

    /// Takes the data of a read; `None` if the snapshot was removed.
    pub(super) fn chunk_read(&mut self, data: Option<Bytes>) {
        if !matches!(self.chunk, SnapshotRestoreChunkState::Reading) {
            return;
        }
        let Some(data) = data else {
            self.chunk = SnapshotRestoreChunkState::Removed;
            return;
        };
        // The replicated state follows the replicator's state in the same data.
        let left = self.contents.state_bytes - self.offset;
        let length = data.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        self.chunk = SnapshotRestoreChunkState::Read(data.slice(..length));
    }

    /// The stream has taken the chunk that was sent.
    pub(super) fn chunk_taken(&mut self) {
        if matches!(self.chunk, SnapshotRestoreChunkState::Sent) {
            self.chunk = if self.offset < self.contents.state_bytes {
                SnapshotRestoreChunkState::Unread
            } else {
                SnapshotRestoreChunkState::Complete
            };
        }
    }

    /// The last operation in the snapshot, once all chunks were taken and the replicator has executed that far.
    pub(super) fn restored_through(&self, executed: OperationIndex) -> Option<OperationIndex> {
        let last = self.contents.position.index;
        let is_restored = matches!(self.chunk, SnapshotRestoreChunkState::Complete) && executed >= last;
        is_restored.then_some(last)
    }
}
