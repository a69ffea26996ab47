//! A snapshot in a separate file, and how a data directory is restored from it. The restored node is the only voter of a new cluster that
//! keeps the operations up to the snapshot.
//!
//! The directory is in the same state as after [`super::OfflineMember::force_new_cluster`]: its identity file records the old cluster and
//! its last entry, and the next start appends the first entry of the new cluster. The log is empty and begins after the snapshot. The
//! identity file is written last: until then the directory belongs to no node, and a node that finds a log in it rejects it.

use std::path::Path;

use raftlog_application::entry::LogEntry;
use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateDecoder};
use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::member::RaftMember;
use raftlog_model::table::ReplicatedKvTable;
use raftlog_raft::durability::HardState;
use raftlog_raft::membership::MembershipConfig;
use raftlog_raft::message::LogPosition;
use raftlog_storage::identity::{DataDirectoryIdentity, IdentityBeforeForcedRecovery, ServerBinaryKind};
use raftlog_storage::snapshots::{
    SnapshotFile, SnapshotFileError, SnapshotLengthMode, SnapshotStore, SnapshotStoreRejection,
};
use raftlog_storage::{DiskBackend, StorageOpenError, Wal, WalAppend, WalOptions};
use raftlog_time::UnixMicros;

use super::api::OperationPosition;
use super::force_new_cluster::{self, MemberIdentity};
use super::snapshot::contents::{self, SnapshotContentsInfo};
use super::snapshot::replicated_state::{self, ReplicatedStateError};
use super::store::NodeStorage;

/// A saved snapshot cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotBackupError {
    /// The file cannot be read, or fails its checksums.
    #[error(transparent)]
    File(#[from] SnapshotFileError),
    /// The file is whole, and has content that this version cannot use.
    #[error("cannot use {file}: {why}")]
    Content {
        /// The file.
        file: String,
        /// The problem with its content.
        why: String,
    },
    /// The data directory cannot be written. The file may be fine.
    #[error(transparent)]
    Directory(#[from] StorageOpenError),
}

/// A snapshot file that was read and checked.
#[derive(Debug)]
pub struct VerifiedSnapshotBackup {
    file: SnapshotFile,
    /// The cluster that it was taken in.
    pub cluster: ClusterId,
    /// The member that took it.
    pub member: MemberId,
    /// The last operation in it.
    pub position: OperationPosition,
    /// The last entry that it covers.
    pub last: LogPosition,
    /// The members of the cluster at that entry.
    pub configuration: MembershipConfig,
    /// Number of client sessions.
    pub sessions: usize,
    /// Number of idempotency keys.
    pub keys: usize,
    /// The consumers.
    pub table: ReplicatedKvTable,
    /// The time of the last operation; 0 if it has none.
    pub time: UnixMicros,
    /// The feature level at the last entry.
    pub feature_level: FeatureLevel,
    /// The cluster that its cluster was recovered from, if any.
    pub parent: Option<RecoverySourceCluster>,
    /// Length of the replicator's state.
    pub state_bytes: u64,
    /// Length of all data.
    pub bytes: u64,
    /// CRC-32 of all data.
    pub crc: u32,
}

impl VerifiedSnapshotBackup {
    /// Reads the whole file. `seen` is called with the number of bytes read so far.
    pub fn open(path: &Path, seen: &mut dyn FnMut(u64)) -> Result<Self, SnapshotBackupError> {
        let file = SnapshotFile::open(path)?;
        file.check(seen)?;
        let manifest = file.manifest().clone();
        let unusable = |why| unusable(&file, why);
        let contents = SnapshotContentsInfo::of(&manifest).map_err(|why| unusable(why.to_string()))?;
        let decoder = read_replicated_state(&file, contents)?;
        let replicated_state = replicated_state::decoded(&manifest, decoder, FeatureLevelRange::default())
            .map_err(|error| match error {
                ReplicatedStateError::Corrupt(why) => unusable(why),
                ReplicatedStateError::Unsupported(why) => unusable(why.to_string()),
            })?;
        let SnapshotContentsInfo {
            position,
            state_bytes,
            origin,
        } = contents;
        let ReplicatedState {
            configuration,
            sessions,
            keys,
            table,
            time,
            feature_level,
            parent,
            ..
        } = replicated_state;
        Ok(Self {
            file,
            cluster: origin.cluster,
            member: origin.member,
            position,
            last: contents::position(&manifest),
            configuration,
            sessions: sessions.len(),
            keys: keys.len(),
            table,
            time,
            feature_level,
            parent,
            state_bytes,
            bytes: manifest.checksum.bytes,
            crc: manifest.checksum.crc,
        })
    }

    /// Restores the data directory of `node`, which must be empty. The node becomes the only voter of a new cluster.
    pub fn restore(
        &self,
        disk: &mut dyn DiskBackend,
        node: RaftMember,
        random: &mut dyn rand::Rng,
    ) -> Result<MemberIdentity, SnapshotBackupError> {
        let voter = MemberIdentity {
            cluster: ClusterId::random(random),
            member: MemberId::random(random),
        };
        begin_log(disk, voter.member)?;
        self.copy_to(disk)?;
        let recovered = IdentityBeforeForcedRecovery {
            cluster: self.cluster,
            log_owner: voter.member,
            after: self.last.index,
        };
        let member = RaftMember {
            id: voter.member,
            voter: true,
            ..node
        };
        let identity = DataDirectoryIdentity {
            cluster: Some(voter.cluster),
            formed: true,
            recovered: Some(recovered),
            bootstrap: vec![member.clone()],
            ..DataDirectoryIdentity::new(ServerBinaryKind::Node, member.node, member.id)
        };
        disk.execute(&identity.store()).map_err(StorageOpenError::Disk)?;
        force_new_cluster::complete(disk, &identity)?;
        Ok(voter)
    }

    fn copy_to(&self, disk: &mut dyn DiskBackend) -> Result<(), SnapshotBackupError> {
        let failed = |rejected: SnapshotStoreRejection| unusable(&self.file, rejected.to_string());
        let manifest = self.file.manifest();
        let (mut snapshots, _) = SnapshotStore::open(disk)?;
        let begun = snapshots.begin(manifest.clone(), SnapshotLengthMode::Announced);
        let mut offset = begun.map_err(failed)?;
        while offset < manifest.checksum.bytes {
            let data = self.file.read(offset)?;
            let received = snapshots.receive(offset, &data);
            received.map_err(failed)?;
            offset += data.len() as u64;
            snapshots.write_now(disk)?;
        }
        let finished = snapshots.finish();
        finished.map_err(failed)?;
        Ok(snapshots.write_now(disk)?)
    }
}

fn unusable(file: &SnapshotFile, why: String) -> SnapshotBackupError {
    SnapshotBackupError::Content {
        file: file.name().to_owned(),
        why,
    }
}

fn read_replicated_state(
    file: &SnapshotFile,
    contents: SnapshotContentsInfo,
) -> Result<ReplicatedStateDecoder, SnapshotFileError> {
    let mut decoder = ReplicatedStateDecoder::new(file.manifest().index);
    let mut offset = contents.state_bytes;
    let end = file.manifest().checksum.bytes;
    while offset < end {
        let data = file.read(offset)?;
        offset += data.len() as u64;
        decoder.push(data);
    }
    Ok(decoder)
}

/// Writes the first batch of the log, which every member of a cluster has.
fn begin_log(disk: &mut dyn DiskBackend, owner: MemberId) -> Result<(), StorageOpenError> {
    let (wal, _) = Wal::<LogEntry>::open(disk, WalOptions::new(owner.get()), &mut |_| Ok(()))?;
    let (snapshots, _) = SnapshotStore::open(disk)?;
    let mut store = NodeStorage::open(disk, wal, snapshots)?;
    let mut state = Vec::new();
    HardState::default().encode(&mut state);
    store.wal.append(WalAppend {
        state: Some(state.into()),
        ..WalAppend::default()
    });
    store.write_now(disk)
}
