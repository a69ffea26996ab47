//! Writes the data directory of a node.

use bytes::Bytes;
use raftlog_application::entry::LogEntry;
use raftlog_core::RetainedHistoryStart;
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_model::member::RaftMember;
use raftlog_raft::durability::HardState;
use raftlog_raft::message::LogPosition;
use raftlog_storage::{
    DiskBackend, DiskIoOp, DiskOpOutcome, StorageOpenError, Wal, WalAppend, WalOptions, archived,
    identity::{DataDirectoryIdentity, IdentityBeforeForcedRecovery, ServerBinaryKind},
    retain_all,
    snapshots::{
        CHUNK_BYTES, SnapshotChecksum, SnapshotLengthMode, SnapshotStore, SnapshotStoreRejection,
        StoredSnapshotManifest,
    },
};

use super::{RestoredNodeIdentity, buffered::BUFFER_BYTES};
use crate::error::ArchiveError;

pub(super) fn manifest(last: LogPosition, metadata: Bytes, bytes: u64, crc: u32) -> StoredSnapshotManifest {
    StoredSnapshotManifest {
        index: last.index,
        term: last.term,
        metadata,
        checksum: SnapshotChecksum { bytes, crc },
    }
}

/// A data directory without an identity, which no node accepts.
pub(super) struct NodeDirectoryWriter<'a> {
    disk: &'a mut dyn DiskBackend,
    wal: Wal<LogEntry>,
    member: MemberId,
    last: LogPosition,
}

impl<'a> NodeDirectoryWriter<'a> {
    /// Writes the first batch of the log, which every member of a cluster has.
    pub(super) fn create(disk: &'a mut dyn DiskBackend, member: MemberId) -> Result<Self, ArchiveError> {
        let options = WalOptions {
            fill_ahead_bytes: BUFFER_BYTES,
            ..WalOptions::new(member.get())
        };
        let opened = Wal::open(disk, options, &mut |_| Ok(()));
        let (wal, _) = opened.map_err(|error| failed(&error))?;
        let last = LogPosition::default();
        let mut directory = Self {
            disk,
            wal,
            member,
            last,
        };
        directory.write(Vec::new())?;
        Ok(directory)
    }

    pub(super) fn member(&self) -> MemberId {
        self.member
    }

    /// Records that the member keeps all operations after `start`, and that its replicator has them.
    pub(super) fn record_moved_history(&mut self, start: RetainedHistoryStart) -> Result<(), ArchiveError> {
        let stored = retain_all::remember(self.disk).and_then(|()| self.disk.execute(&start.store()));
        stored
            .map(drop)
            .map_err(|error| ArchiveError::permanent(error.to_string()))
    }

    /// Begins a snapshot, after which the log continues.
    pub(super) fn receive(
        &mut self,
        manifest: StoredSnapshotManifest,
    ) -> Result<RestoredSnapshotWriter<'_, 'a>, ArchiveError> {
        self.begin(manifest, SnapshotLengthMode::Announced)
    }

    /// Begins a snapshot whose length is not known yet.
    pub(super) fn receive_unmeasured(
        &mut self,
        last: LogPosition,
        metadata: Bytes,
    ) -> Result<RestoredSnapshotWriter<'_, 'a>, ArchiveError> {
        self.begin(manifest(last, metadata, 0, 0), SnapshotLengthMode::Unknown)
    }

    fn begin(
        &mut self,
        manifest: StoredSnapshotManifest,
        length: SnapshotLengthMode,
    ) -> Result<RestoredSnapshotWriter<'_, 'a>, ArchiveError> {
        let (mut snapshots, _) = SnapshotStore::open(self.disk).map_err(|error| failed(&error))?;
        let last = LogPosition {
            index: manifest.index,
            term: manifest.term,
        };
        snapshots.begin(manifest, length).map_err(rejected)?;
        Ok(RestoredSnapshotWriter {
            directory: self,
            snapshots,
            last,
            offset: 0,
        })
    }

    /// The size of the directory's volume.
    pub(super) fn volume_bytes(&mut self) -> Result<u64, ArchiveError> {
        match self.disk.execute(&DiskIoOp::Volume) {
            Ok(DiskOpOutcome::Volume(bytes)) => Ok(bytes),
            Ok(other) => unreachable!("a disk answers with the size of its volume, not with {other:?}"),
            Err(error) => Err(ArchiveError::permanent(error.to_string())),
        }
    }

    /// Appends entries, which follow all that was written before.
    pub(super) fn append(&mut self, entries: Vec<LogEntry>) -> Result<(), ArchiveError> {
        let Some(last) = entries.last() else {
            return Ok(());
        };
        self.last = LogPosition {
            index: last.log_index,
            term: last.term,
        };
        self.write(entries)
    }

    /// Writes entries, which are all committed, so that the node need not hold them in memory when it starts.
    fn write(&mut self, records: Vec<LogEntry>) -> Result<(), ArchiveError> {
        let mut state = Vec::new();
        let hard_state = HardState {
            term: self.last.term,
            commit: self.last.index,
            ..HardState::default()
        };
        hard_state.encode(&mut state);
        self.wal.append(WalAppend {
            records,
            state: Some(state.into()),
            ..WalAppend::default()
        });
        self.write_log()
    }

    fn write_log(&mut self) -> Result<(), ArchiveError> {
        while let Some((id, op)) = self.wal.next_op() {
            let result = self.disk.execute(&op);
            self.wal
                .complete(id, result)
                .map_err(|fatal| ArchiveError::permanent(fatal.to_string()))?;
        }
        if self.wal.is_pending() {
            return Err(ArchiveError::permanent(format!(
                "the disk of {} is full: make room",
                self.disk.directory()
            )));
        }
        Ok(())
    }

    /// Makes the directory that of a node, which is the only voter of a new cluster, and knows the name of the `archive`.
    pub(super) fn finish(
        self,
        restored: RestoredNodeIdentity,
        parent: ClusterId,
        node: RaftMember,
        archive: &str,
    ) -> Result<(), ArchiveError> {
        let member = RaftMember {
            id: restored.member,
            voter: true,
            ..node
        };
        let identity = DataDirectoryIdentity {
            cluster: Some(restored.cluster),
            formed: true,
            recovered: Some(IdentityBeforeForcedRecovery {
                cluster: parent,
                log_owner: restored.member,
                after: self.last.index,
            }),
            bootstrap: vec![member.clone()],
            ..DataDirectoryIdentity::new(ServerBinaryKind::Node, member.node, member.id)
        };
        let stored = self
            .disk
            .execute(&archived::store_origin(archive))
            .and_then(|_| self.disk.execute(&identity.store()));
        stored
            .map(drop)
            .map_err(|error| ArchiveError::permanent(error.to_string()))
    }
}

/// A snapshot that is being written.
pub(super) struct RestoredSnapshotWriter<'f, 'a> {
    directory: &'f mut NodeDirectoryWriter<'a>,
    snapshots: SnapshotStore,
    last: LogPosition,
    offset: u64,
}

impl RestoredSnapshotWriter<'_, '_> {
    pub(super) fn push(&mut self, data: &[u8]) -> Result<(), ArchiveError> {
        for chunk in data.chunks(CHUNK_BYTES) {
            self.snapshots.receive(self.offset, chunk).map_err(rejected)?;
            self.offset += chunk.len() as u64;
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), ArchiveError> {
        let written = self.snapshots.write_now(self.directory.disk);
        written.map_err(|error| failed(&error))
    }

    /// Completes the snapshot, and leaves the log as it is.
    pub(super) fn save(&mut self) -> Result<(), ArchiveError> {
        self.snapshots.finish().map_err(rejected)?;
        self.write()
    }

    /// Completes the snapshot, and lets the log begin after it.
    pub(super) fn finish(mut self) -> Result<(), ArchiveError> {
        self.save()?;
        self.directory.last = self.last;
        self.directory.wal.compact(self.last.index);
        self.directory.write_log()
    }
}

fn failed(error: &StorageOpenError) -> ArchiveError {
    ArchiveError::permanent(error.to_string())
}

fn rejected(rejected: SnapshotStoreRejection) -> ArchiveError {
    ArchiveError::permanent(format!("the snapshot in the archive cannot be used: {rejected}"))
}
