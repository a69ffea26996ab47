//! Chooses the snapshot that the log begins after.
//!
//! The base is the oldest intact snapshot that covers all compacted entries. The log then still reaches back far enough if the newer
//! snapshot turns out to be corrupt.

use raftlog_application::consensus::ReplicaLog;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::feature::FeatureLevelRange;
use raftlog_model::ids::LogIndex;
use raftlog_raft::message::LogPosition;
use raftlog_storage::snapshots::{SnapshotCorruption, SnapshotStore};
use raftlog_storage::{DiskBackend, StorageOpenError, WalAppend};

use super::REPLACE_MEMBER_ADVICE;
use crate::snapshot::{contents, replicated_state};
use crate::store::NodeStorage;

/// Finds the oldest intact snapshot that covers the entries up to `compacted`, which are no longer in the log. `None` if nothing was
/// compacted.
pub(super) fn find(
    disk: &mut dyn DiskBackend,
    snapshots: &SnapshotStore,
    compacted: LogIndex,
    corruptions: &[SnapshotCorruption],
    supports: FeatureLevelRange,
) -> Result<Option<(LogPosition, ReplicatedState)>, StorageOpenError> {
    let mut why = corruptions
        .iter()
        .find(|corruption| corruption.index >= compacted)
        .map(|corruption| {
            format!(
                "{} is corrupt at offset {}: {}",
                corruption.file, corruption.offset, corruption.problem
            )
        });
    for manifest in snapshots
        .manifests()
        .filter(|manifest| manifest.index >= compacted)
    {
        match replicated_state::read(snapshots, disk, manifest, supports) {
            Ok(replicated_state) => return Ok(Some((contents::position(manifest), replicated_state))),
            Err(StorageOpenError::Corrupt {
                file,
                offset,
                problem,
            }) => {
                why.get_or_insert_with(|| format!("{file} is corrupt at offset {offset}: {problem}"));
            }
            Err(error) => return Err(error),
        }
    }
    if compacted == LogIndex(0) {
        return Ok(None);
    }
    let why = why.unwrap_or_else(|| format!("{} is missing, or a later snapshot", snapshots.file(compacted)));
    Err(StorageOpenError::Identity(format!(
        "{why}; the first {compacted} entries of the log were compacted, and no other snapshot covers them: {REPLACE_MEMBER_ADVICE}"
    )))
}

/// A snapshot from the leader is valid as soon as it is saved, which is before the log begins after it. If the log does not hold the last
/// entry that the newest snapshot covers, the log now begins after that snapshot. If it does, the entry is committed, like everything in
/// a snapshot.
pub(super) fn find_later(
    disk: &mut dyn DiskBackend,
    snapshots: &SnapshotStore,
    log: &mut ReplicaLog,
    supports: FeatureLevelRange,
) -> Result<Option<(LogPosition, ReplicatedState)>, StorageOpenError> {
    let Some(newest) = snapshots.newest() else {
        return Ok(None);
    };
    if log.term_at(newest.index) == Some(newest.term) {
        log.commit_to(newest.index.max(log.committed()));
        return Ok(None);
    }
    let replicated_state = replicated_state::read(snapshots, disk, newest, supports)?;
    Ok(Some((contents::position(newest), replicated_state)))
}

/// Discards a log that does not hold the base's entry: it is shorter, or diverged before it. The process ended after it had saved a
/// snapshot from the leader and before it truncated the log. Each step is on disk before the next. Returns the number of appends.
pub(super) fn discard_log(
    disk: &mut dyn DiskBackend,
    store: &mut NodeStorage,
    base: LogPosition,
) -> Result<u64, StorageOpenError> {
    let mut appends = 0;
    if store.wal.last_index() >= base.index {
        appends = store.wal.append(WalAppend {
            truncate_from: Some(base.index),
            ..WalAppend::default()
        });
        store.write_now(disk)?;
    }
    store.wal.compact(base.index);
    store.write_now(disk)?;
    Ok(appends)
}
