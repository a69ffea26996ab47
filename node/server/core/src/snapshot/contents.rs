//! The metadata of a node's snapshot. Its data are the state of the replicator, followed by the replicated state of the log at the same
//! operation. The metadata name that operation and the length of the first part, so that either part can be read alone.
//!
//! The metadata, little-endian: `version u8, operation index u64, term u64 and running hash u64 of the last operation in the snapshot,
//! length of the replicator's state u64, cluster u64 and member u64 that took the snapshot`. Version 2, for a snapshot with operations
//! of feature level 3, adds `attributes hash u64`.

use anyhow::bail;
use bytes::{Buf, BufMut, Bytes};
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_model::submission::OPERATIONS_MAX;
use raftlog_raft::log::LastCompactedEntryInfo;
use raftlog_raft::message::LogPosition;
use raftlog_storage::snapshots::StoredSnapshotManifest;

use crate::api::OperationPosition;

/// Version of the metadata and of the data that they describe.
const METADATA_VERSION: u8 = 1;
const METADATA_VERSION_WITH_ATTRIBUTES: u8 = 2;
/// Length of the metadata of version 1.
const METADATA_BYTES: usize = 1 + 6 * 8;
/// Larger indexes are rejected, so that the entries that follow a snapshot always have an index.
const INDEX_MAX: LogIndex = LogIndex(u64::MAX / 2);

/// The member that took a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotOrigin {
    pub(crate) cluster: ClusterId,
    pub(crate) member: MemberId,
}

/// The decoded metadata of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotContentsInfo {
    /// The last operation in the snapshot.
    pub(crate) position: OperationPosition,
    /// Length of the replicator's state. The rest of the data is the replicated state.
    pub(crate) state_bytes: u64,
    pub(crate) origin: SnapshotOrigin,
}

impl SnapshotContentsInfo {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(METADATA_BYTES);
        let has_attributes = self.position.attributes_hash != 0;
        out.put_u8(if has_attributes {
            METADATA_VERSION_WITH_ATTRIBUTES
        } else {
            METADATA_VERSION
        });
        out.put_u64_le(self.position.index.0);
        out.put_u64_le(self.position.term.0);
        out.put_u64_le(self.position.running_hash);
        out.put_u64_le(self.state_bytes);
        out.put_u64_le(self.origin.cluster.get());
        out.put_u64_le(self.origin.member.get());
        if has_attributes {
            out.put_u64_le(self.position.attributes_hash);
        }
        out.into()
    }

    /// Decodes and checks the metadata of a snapshot, which may come from another member. That member prints the error in its log.
    pub(crate) fn of(manifest: &StoredSnapshotManifest) -> anyhow::Result<Self> {
        let mut from = manifest.metadata.clone();
        let length = from.len();
        let version = from.try_get_u8().ok();
        let has_attributes =
            (length, version) == (METADATA_BYTES + 8, Some(METADATA_VERSION_WITH_ATTRIBUTES));
        if !has_attributes && (length, version) != (METADATA_BYTES, Some(METADATA_VERSION)) {
            bail!("its metadata are of another version");
        }
        let mut position = OperationPosition {
            index: OperationIndex(from.get_u64_le()),
            term: Term(from.get_u64_le()),
            running_hash: from.get_u64_le(),
            attributes_hash: 0,
        };
        let state_bytes = from.get_u64_le();
        let cluster = ClusterId::new(from.get_u64_le());
        let member = MemberId::new(from.get_u64_le());
        let (Some(cluster), Some(member)) = (cluster, member) else {
            bail!("its metadata do not say where it was taken");
        };
        let origin = SnapshotOrigin { cluster, member };
        if has_attributes {
            position.attributes_hash = from.get_u64_le();
        }
        if manifest.index > INDEX_MAX {
            bail!(
                "it ends with entry {}, which is above the maximum log index",
                manifest.index
            );
        }
        let per_entry = if has_attributes { OPERATIONS_MAX as u64 } else { 1 };
        let operations_max = manifest.index.0.saturating_mul(per_entry).min(INDEX_MAX.0);
        if position.index == OperationIndex(0)
            || position.index.0 > operations_max
            || position.term > manifest.term
        {
            bail!(
                "its metadata name operation {} of term {}, which a log up to entry {} of term {} does not hold",
                position.index,
                position.term,
                manifest.index,
                manifest.term
            );
        }
        if state_bytes > manifest.checksum.bytes {
            bail!(
                "its metadata name a state of {state_bytes} bytes, but the whole snapshot has only {}",
                manifest.checksum.bytes
            );
        }
        Ok(Self {
            position,
            state_bytes,
            origin,
        })
    }
}

/// The last entry that a snapshot covers.
pub(crate) fn position(manifest: &StoredSnapshotManifest) -> LogPosition {
    LogPosition {
        index: manifest.index,
        term: manifest.term,
    }
}

/// The base of a log that is compacted up to a snapshot.
pub(crate) fn base(manifest: &StoredSnapshotManifest) -> anyhow::Result<LastCompactedEntryInfo> {
    let OperationPosition {
        index, running_hash, ..
    } = SnapshotContentsInfo::of(manifest)?.position;
    Ok(LastCompactedEntryInfo {
        position: position(manifest),
        operation_index: index,
        running_hash,
    })
}

#[cfg(test)]
pub(super) mod tests {
    use raftlog_storage::snapshots::SnapshotChecksum;

    use super::*;

    pub(in crate::snapshot) fn manifest(
        contents: SnapshotContentsInfo,
        bytes: u64,
    ) -> StoredSnapshotManifest {
        StoredSnapshotManifest {
            index: LogIndex(9),
            term: Term(3),
            metadata: contents.encode(),
            checksum: SnapshotChecksum { bytes, crc: 0 },
        }
    }

    pub(in crate::snapshot) fn origin() -> SnapshotOrigin {
        SnapshotOrigin {
            cluster: ClusterId::new(21).unwrap(),
            member: MemberId::new(22).unwrap(),
        }
    }

    fn contents() -> SnapshotContentsInfo {
        SnapshotContentsInfo {
            position: OperationPosition {
                index: OperationIndex(7),
                term: Term(2),
                running_hash: 11,
                attributes_hash: 0,
            },
            state_bytes: 4,
            origin: origin(),
        }
    }

    #[test]
    fn metadata_that_contradict_the_manifest_are_refused() {
        let valid = contents();
        let with = |position| SnapshotContentsInfo { position, ..valid };
        let cases = [
            ("valid", valid, 4, true),
            ("state longer than the snapshot", valid, 3, false),
            (
                "no operation",
                with(OperationPosition {
                    index: OperationIndex(0),
                    ..valid.position
                }),
                4,
                false,
            ),
            (
                "more operations than entries",
                with(OperationPosition {
                    index: OperationIndex(10),
                    ..valid.position
                }),
                4,
                false,
            ),
            (
                "later term than the last entry",
                with(OperationPosition {
                    term: Term(4),
                    ..valid.position
                }),
                4,
                false,
            ),
        ];
        for (name, contents, bytes, accepted) in cases {
            let decoded = SnapshotContentsInfo::of(&manifest(contents, bytes));
            assert_eq!(decoded.is_ok(), accepted, "{name}: {decoded:?}");
            assert!(decoded.ok().is_none_or(|decoded| decoded == contents), "{name}");
        }
    }

    #[test]
    fn metadata_without_a_member_or_too_short_are_refused() {
        let mut without_member = contents().encode().to_vec();
        without_member[METADATA_BYTES - 8..].fill(0);
        for metadata in [without_member.into(), Bytes::from_static(b"\x01")] {
            let manifest = StoredSnapshotManifest {
                metadata,
                ..manifest(contents(), 4)
            };
            assert!(SnapshotContentsInfo::of(&manifest).is_err(), "{manifest:?}");
        }
    }
}
