//! Snapshots in an archive: their data in parts, and a manifest, which is written last. A snapshot without a manifest does not exist.

mod upload;

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{Stream, TryStreamExt as _};
use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateDecoder};
use raftlog_model::ids::LogIndex;
use raftlog_model::lineage::RecoverySourceCluster;
use raftlog_model::submission::OPERATIONS_MAX;
use serde::{Deserialize, Serialize};

use crate::{
    contents::ArchiveContents,
    error::{ArchiveError, unless_temporary},
    names::{self, SnapshotObjectName},
    object::{ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition},
    read_ahead,
    segment::position_at,
    store::ArchiveStore,
};
pub(crate) use upload::{SnapshotPlacementInArchive, UnarchivedSnapshot};

/// Length of all parts but the last.
pub const PART_BYTES: usize = 8 << 20;

/// The remedy for a corrupt snapshot. Parts that stay would be used by the next snapshot of the same operation.
pub(crate) const REMEDY: &str = "put back a copy of it, or, if you can lose the restores that begin with it, move the whole directory of this snapshot out of the \
     archive";

/// The body of a manifest, in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(expecting = "struct Manifest")]
pub struct ArchivedSnapshotManifest {
    /// The last entry of the node's log that the snapshot covers.
    pub last_log_index: u64,
    /// The term of that entry.
    pub last_log_term: u64,
    /// Metadata of the node's storage, in hexadecimal digits.
    pub metadata: String,
    /// Length of all data.
    pub bytes: u64,
    /// CRC-32 of all data.
    pub crc: u32,
    /// CRC-32 of each part.
    pub parts: Vec<u32>,
    /// The kind of the executor: `log`, `none`, `http`, `exec` or `state-machine`.
    pub executor: String,
    /// The cluster that this cluster was recovered from.
    pub parent: Option<ParentClusterView>,
    /// The log of the archive had reached the snapshot when the manifest was written. Not so for the snapshot of a gap, and for those of
    /// earlier archivers.
    #[serde(default)]
    pub is_in_log: bool,
    /// The first operation with attributes, which may follow the snapshot; 0 below feature level 3.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub attributes_from: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A cluster that another was recovered from, and their last common operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(expecting = "struct ParentView")]
pub struct ParentClusterView {
    /// Its ID, in 16 hexadecimal digits.
    pub cluster: String,
    /// The last common operation.
    pub index: u64,
}

impl From<RecoverySourceCluster> for ParentClusterView {
    fn from(parent: RecoverySourceCluster) -> Self {
        Self {
            cluster: format!("{:016x}", parent.cluster.get()),
            index: parent.operation_index.0,
        }
    }
}

/// The metadata of a node's snapshot. Its data are the state of the executor, followed by the replicated state. Version 2 adds the
/// attributes hash, unless that is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeSnapshotMetadata {
    /// The last operation.
    pub position: ArchivePosition,
    /// The term of that operation.
    pub term: u64,
    /// Length of the executor's state.
    pub state_bytes: u64,
    /// The cluster in which it was taken.
    pub cluster: u64,
    /// The member that took it.
    pub member: u64,
}

impl NodeSnapshotMetadata {
    /// Length of version 1.
    const BYTES: usize = 1 + 6 * 8;

    /// Decodes the metadata. `None` if they have another version.
    pub fn decode(mut from: &[u8]) -> Option<Self> {
        let has_attributes = match (from.len().checked_sub(Self::BYTES)?, from.get_u8()) {
            (0, 1) => false,
            (8, 2) => true,
            _ => return None,
        };
        let index = from.get_u64_le();
        let term = from.get_u64_le();
        let running_hash = from.get_u64_le();
        let state_bytes = from.get_u64_le();
        let cluster = from.get_u64_le();
        let member = from.get_u64_le();
        let attributes_hash = if has_attributes { from.get_u64_le() } else { 0 };
        Some(Self {
            position: ArchivePosition {
                index,
                running_hash,
                attributes_hash,
            },
            term,
            state_bytes,
            cluster,
            member,
        })
    }

    /// Encodes the metadata.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(Self::BYTES);
        let has_attributes = self.position.attributes_hash != 0;
        out.put_u8(if has_attributes { 2 } else { 1 });
        for field in [
            self.position.index,
            self.term,
            self.position.running_hash,
            self.state_bytes,
            self.cluster,
            self.member,
        ] {
            out.put_u64_le(field);
        }
        if has_attributes {
            out.put_u64_le(self.position.attributes_hash);
        }
        out.freeze()
    }
}

/// Whether a snapshot up to `position` belongs to the archived operations: they have the same hashes there. A node whose volume was rolled
/// back may have sent another. Corrupt objects decide nothing.
pub async fn matches_log(
    store: &ArchiveStore,
    contents: &ArchiveContents,
    position: ArchivePosition,
) -> Result<bool, ArchiveError> {
    let next = || contents.containing(position.index + 1);
    let Some(listed) = contents.containing(position.index).or_else(next) else {
        return Ok(true);
    };
    let Ok((head, operations)) = unless_temporary(store.read_segment(contents.cluster, listed).await)? else {
        return Ok(true);
    };
    Ok(position_at(&head, &operations, position.index).is_none_or(|known| known.agrees_with(position)))
}

/// Reads the manifest of a snapshot.
pub async fn read_manifest(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
) -> Result<(ArchiveObjectHeader, ArchivedSnapshotManifest), ArchiveError> {
    let path = names::manifest(cluster, name);
    let object = store.read_existing(&path).await?;
    let (head, body) =
        ArchiveObjectHeader::split(&object).map_err(|error| store.undecodable(&path, &error))?;
    let manifest: ArchivedSnapshotManifest = serde_json::from_slice(&body)
        .map_err(|error| store.corrupt(&path, &format!("it is not a manifest: {error}")))?;
    let named = (ArchiveObjectKind::Snapshot, cluster, name.index, name.crc);
    if (head.kind, head.cluster, head.after.index, manifest.crc) != named {
        return Err(store.corrupt(&path, "it describes another snapshot: it was exchanged"));
    }
    Ok((head, manifest))
}

/// Reads all parts of a snapshot's data in order, and checks them.
pub(crate) fn parts(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    manifest: &ArchivedSnapshotManifest,
) -> impl Stream<Item = Result<Bytes, ArchiveError>> + Unpin {
    let manifest = Arc::new(manifest.clone());
    let reads = (0..manifest.parts.len()).map(move |number| {
        let store = store.clone();
        let manifest = Arc::clone(&manifest);
        async move { read_part(&store, cluster, name, &manifest, number).await }
    });
    read_ahead::read(read_ahead::CONCURRENT_OBJECTS, reads)
}

/// Checks all data of a snapshot. `seen` is called with the length of each part.
pub(crate) async fn check(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    manifest: &ArchivedSnapshotManifest,
    seen: &mut dyn FnMut(u64),
) -> Result<(), ArchiveError> {
    let mut parts = parts(store, cluster, name, manifest);
    while let Some(part) = parts.try_next().await? {
        seen(part.len() as u64);
    }
    Ok(())
}

/// Reads a part of a snapshot's data, and checks it.
pub async fn read_part(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    manifest: &ArchivedSnapshotManifest,
    number: usize,
) -> Result<Bytes, ArchiveError> {
    let offset = (number * PART_BYTES) as u64;
    let path = names::data(cluster, name, offset);
    let part = store.read_existing(&path).await?;
    let expected = manifest.bytes.saturating_sub(offset).min(PART_BYTES as u64);
    if part.len() as u64 != expected {
        let why = format!("it has {} bytes instead of {expected}", part.len());
        return Err(store.corrupt(&path, &why));
    }
    if manifest.parts.get(number) != Some(&crc32fast::hash(&part)) {
        return Err(store.corrupt(&path, "its checksum does not match"));
    }
    Ok(part)
}

/// Decodes the metadata in a manifest. `None` if they are corrupt or of another version.
pub fn metadata(manifest: &ArchivedSnapshotManifest) -> Option<NodeSnapshotMetadata> {
    let digits = manifest.metadata.as_bytes().chunks(2);
    let bytes = digits.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
    NodeSnapshotMetadata::decode(&bytes.collect::<Option<Vec<u8>>>()?)
}

/// Reads the manifest of a snapshot with its metadata.
pub(crate) async fn read_metadata(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
) -> Result<(ArchivedSnapshotManifest, NodeSnapshotMetadata), ArchiveError> {
    let (head, manifest) = read_manifest(store, cluster, name).await?;
    let corrupt = |why| store.corrupt(&names::manifest(cluster, name), why);
    let metadata = metadata(&manifest).ok_or_else(|| corrupt("its metadata are of another version"))?;
    let per_entry = match head.format {
        ArchiveObjectFormat::Plain => 1,
        ArchiveObjectFormat::Attributes => OPERATIONS_MAX as u64,
    };
    if metadata.position != head.after
        || metadata.position.index > manifest.last_log_index.saturating_mul(per_entry)
    {
        return Err(corrupt("its metadata are those of another snapshot"));
    }
    Ok((manifest, metadata))
}

/// Reads the end of a snapshot, which is its replicated state.
pub(crate) async fn read_replicated_state(
    store: &ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    manifest: &ArchivedSnapshotManifest,
    metadata: NodeSnapshotMetadata,
) -> Result<ReplicatedState, ArchiveError> {
    let mut decoder = ReplicatedStateDecoder::new(LogIndex(manifest.last_log_index));
    let begins = usize::try_from(metadata.state_bytes).unwrap_or(usize::MAX);
    for number in begins / PART_BYTES..manifest.parts.len() {
        let mut part = read_part(store, cluster, name, manifest, number).await?;
        let before = begins.saturating_sub(number * PART_BYTES).min(part.len());
        decoder.push(part.split_off(before));
    }
    decoder.finish().map_err(|error| {
        let name = names::manifest(cluster, name);
        store.corrupt(&name, &format!("its replicated state is {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_are_read_as_they_were_written() {
        for attributes_hash in [0, 12] {
            let metadata_of = NodeSnapshotMetadata {
                position: ArchivePosition {
                    index: 7,
                    running_hash: 11,
                    attributes_hash,
                },
                term: 2,
                state_bytes: 4,
                cluster: 21,
                member: 22,
            };
            let encoded = metadata_of.encode();
            assert_eq!(NodeSnapshotMetadata::decode(&encoded), Some(metadata_of));
            assert_eq!(NodeSnapshotMetadata::decode(&encoded[1..]), None);
        }
    }
}
