//! Writes one snapshot to disk: the replicator's state as its chunks arrive, then the replicated state of the log.

use std::time::Duration;

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateEncodeProgress};
use raftlog_model::ids::{LogIndex, OperationIndex};
use raftlog_raft::message::LogPosition;
use raftlog_storage::snapshots::{SnapshotStore, SnapshotStoreRejection};
use raftlog_time::MonotonicTime;

use crate::snapshot::contents::SnapshotContentsInfo;

/// The replicated state is encoded in pieces of this size, which one session may exceed.
const PIECE_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct SnapshotWriter {
    /// The ID of the request that the replicator's chunks belong to.
    request_id: u64,
    /// The last entry that the snapshot covers.
    last: LogPosition,
    contents: SnapshotContentsInfo,
    /// Bytes of the replicator's state received so far.
    state_received: u64,
    /// The last chunk and its offset, while the disk's queue has no space for it. The replicator waits meanwhile.
    held: Option<(u64, Bytes)>,
    encoded: ReplicatedStateEncodeProgress,
    /// An encoded piece of the replicated state that is not in the disk's queue yet.
    piece: Vec<u8>,
    /// Offset of that piece in the snapshot.
    offset: u64,
    is_finished: bool,
    started: MonotonicTime,
}

impl SnapshotWriter {
    pub(super) fn new(
        request_id: u64,
        last: LogPosition,
        contents: SnapshotContentsInfo,
        now: MonotonicTime,
    ) -> Self {
        Self {
            request_id,
            last,
            contents,
            state_received: 0,
            held: None,
            encoded: ReplicatedStateEncodeProgress::default(),
            piece: Vec::new(),
            offset: contents.state_bytes,
            is_finished: false,
            started: now,
        }
    }

    pub(super) fn request_id(&self) -> u64 {
        self.request_id
    }

    pub(super) fn last_index(&self) -> LogIndex {
        self.last.index
    }

    /// Whether a chunk waits for the disk.
    pub(super) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    pub(super) fn has_whole_state(&self) -> bool {
        self.state_received >= self.contents.state_bytes
    }

    /// Takes a chunk of the replicator's state. Returns whether the replicator had waited for the previous chunk. An error ends the
    /// stream.
    pub(super) fn receive(&mut self, offset: u64, data: Bytes) -> anyhow::Result<bool> {
        let whole = self.contents.state_bytes;
        let end = offset.saturating_add(data.len() as u64);
        if offset != self.state_received || end > whole || data.is_empty() && whole > 0 {
            bail!(
                "a chunk of its snapshot has {} bytes at offset {offset}, after {} of {whole} bytes were received",
                data.len(),
                self.state_received
            );
        }
        self.state_received = end;
        let has_waited = self.held.is_none();
        self.held = Some((offset, data));
        Ok(has_waited)
    }

    /// Hands the held chunk to the disk, if its queue has space.
    pub(super) fn write_held(&mut self, snapshots: &mut SnapshotStore) -> Result<(), SnapshotStoreRejection> {
        let Some((offset, data)) = &self.held else {
            return Ok(());
        };
        match snapshots.receive(*offset, data) {
            Ok(()) => self.held = None,
            Err(SnapshotStoreRejection::Busy) => {}
            Err(rejected) => return Err(rejected),
        }
        Ok(())
    }

    /// Whether the replicated state is to be written next.
    pub(super) fn wants_replicated_state(&self) -> bool {
        !self.is_finished && !self.is_holding() && self.has_whole_state()
    }

    /// Checks that the replicator has executed the operations that the log holds. An error ends the stream.
    pub(super) fn check(
        &self,
        replicated_state: &ReplicatedState,
        applied_through: LogIndex,
    ) -> anyhow::Result<()> {
        let position = self.contents.position;
        assert_eq!(
            (applied_through, replicated_state.operation_index),
            (self.last.index, position.index),
            "the replicated state is at the operation of the replicator's state"
        );
        let hashes = [
            ("running", position.running_hash, replicated_state.running_hash),
            (
                "attributes",
                position.attributes_hash,
                replicated_state.attributes_hash,
            ),
        ];
        match hashes.into_iter().find(|(_, theirs, own)| theirs != own) {
            None => Ok(()),
            Some((name, theirs, own)) => Err(anyhow!(
                "it has executed other operations up to index {} than are committed here ({name} hash {theirs:016x}, here {own:016x})",
                position.index
            )),
        }
    }

    /// Writes as much of the replicated state as the disk's queue has space for, and finishes the snapshot after the last piece.
    pub(super) fn write_replicated_state(
        &mut self,
        replicated_state: &ReplicatedState,
        snapshots: &mut SnapshotStore,
    ) -> Result<(), SnapshotStoreRejection> {
        while !self.encoded.is_complete() || !self.piece.is_empty() {
            if self.piece.is_empty() {
                replicated_state.encode_piece(&mut self.encoded, PIECE_BYTES, &mut self.piece);
            }
            match snapshots.receive(self.offset, &self.piece) {
                Ok(()) => {
                    self.offset += self.piece.len() as u64;
                    self.piece.clear();
                }
                Err(SnapshotStoreRejection::Busy) => return Ok(()),
                Err(rejected) => return Err(rejected),
            }
        }
        self.is_finished = true;
        snapshots.finish()
    }

    /// If this is the snapshot that was saved, returns its last operation and how long it took.
    pub(super) fn saved(&self, index: LogIndex, now: MonotonicTime) -> Option<(OperationIndex, Duration)> {
        let is_own = self.is_finished && self.last.index == index;
        is_own.then(|| (self.contents.position.index, now - self.started))
    }
}
