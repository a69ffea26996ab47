//! Reads the replicated state out of a snapshot.

use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateDecoder};
use raftlog_model::codec::LogDecodeError;
use raftlog_model::feature::{FeatureLevelRange, UnsupportedFeatureLevel};
use raftlog_storage::snapshots::{SnapshotStore, StoredSnapshotManifest};
use raftlog_storage::{DiskBackend, StorageOpenError};

use super::contents::SnapshotContentsInfo;

/// Why the replicated state of a snapshot cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplicatedStateError {
    /// It is corrupt, or belongs to another snapshot.
    Corrupt(String),
    /// This version does not support its feature level.
    Unsupported(UnsupportedFeatureLevel),
}

impl From<anyhow::Error> for ReplicatedStateError {
    fn from(problem: anyhow::Error) -> Self {
        Self::Corrupt(problem.to_string())
    }
}

/// The error of a directory whose feature level is not supported.
pub(crate) fn unsupported(directory: &str, why: UnsupportedFeatureLevel) -> StorageOpenError {
    StorageOpenError::Identity(format!("cannot use data directory {directory}: {why}"))
}

/// The replicated state of a snapshot. `decoder` has received all its data after the replicator's state.
pub(crate) fn decoded(
    manifest: &StoredSnapshotManifest,
    decoder: ReplicatedStateDecoder,
    supports: FeatureLevelRange,
) -> Result<ReplicatedState, ReplicatedStateError> {
    let position = SnapshotContentsInfo::of(manifest)?.position;
    let check_level = |level| supports.check(level).map_err(ReplicatedStateError::Unsupported);
    let replicated_state = match decoder.finish() {
        Ok(replicated_state) => replicated_state,
        Err(error) => {
            if let LogDecodeError::FeatureLevel(level) = error {
                check_level(level)?;
            }
            return Err(ReplicatedStateError::Corrupt(format!(
                "its replicated state is {error}"
            )));
        }
    };
    check_level(replicated_state.feature_level)?;
    if (replicated_state.operation_index, replicated_state.running_hash)
        != (position.index, position.running_hash)
    {
        return Err(ReplicatedStateError::Corrupt(format!(
            "its replicated state ends with operation {} and running hash {:016x}, its metadata name operation {} and {:016x}",
            replicated_state.operation_index,
            replicated_state.running_hash,
            position.index,
            position.running_hash
        )));
    }
    if replicated_state.attributes_hash != position.attributes_hash {
        return Err(ReplicatedStateError::Corrupt(format!(
            "its replicated state has attributes hash {:016x}, and its metadata have {:016x}",
            replicated_state.attributes_hash, position.attributes_hash
        )));
    }
    Ok(replicated_state)
}

/// Reads the replicated state of a snapshot from disk while the node opens.
pub(crate) fn read(
    snapshots: &SnapshotStore,
    disk: &mut dyn DiskBackend,
    manifest: &StoredSnapshotManifest,
    supports: FeatureLevelRange,
) -> Result<ReplicatedState, StorageOpenError> {
    let corrupt = |problem| StorageOpenError::Corrupt {
        file: snapshots.file(manifest.index),
        offset: 0,
        problem,
    };
    let mut offset = SnapshotContentsInfo::of(manifest)
        .map_err(|why| corrupt(why.to_string()))?
        .state_bytes;
    let mut decoder = ReplicatedStateDecoder::new(manifest.index);
    while offset < manifest.checksum.bytes {
        let data = snapshots.read_now(disk, manifest.index, offset)?;
        assert!(
            !data.is_empty(),
            "a read before the end of a snapshot returns data"
        );
        offset += data.len() as u64;
        decoder.push(data);
    }
    decoded(manifest, decoder, supports).map_err(|error| match error {
        ReplicatedStateError::Corrupt(problem) => corrupt(problem),
        ReplicatedStateError::Unsupported(why) => unsupported(&disk.directory(), why),
    })
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::{OperationIndex, Term};
    use raftlog_raft::membership::MembershipConfig;

    use super::*;
    use crate::api::OperationPosition;
    use crate::snapshot::contents::tests::{manifest, origin};

    #[test]
    fn replicated_state_at_another_operation_than_the_metadata_is_refused() {
        let replicated_state = ReplicatedState {
            operation_index: OperationIndex(7),
            running_hash: 11,
            ..ReplicatedState::new(MembershipConfig::default())
        };
        let mut bytes = Vec::new();
        replicated_state.encode(&mut bytes);
        for (index, accepted) in [(7, true), (6, false)] {
            let position = OperationPosition {
                index: OperationIndex(index),
                term: Term(2),
                running_hash: 11,
                attributes_hash: 0,
            };
            let contents = SnapshotContentsInfo {
                position,
                state_bytes: 0,
                origin: origin(),
            };
            let manifest = manifest(contents, bytes.len() as u64);
            let mut decoder = ReplicatedStateDecoder::new(manifest.index);
            decoder.push(bytes.clone().into());
            let decoded = decoded(&manifest, decoder, FeatureLevelRange::default());
            assert_eq!(decoded.is_ok(), accepted, "{index}");
        }
    }
}
