//! Copies a snapshot from a node to the archive.

use bytes::{Bytes, BytesMut};
use raftlog_application::replicated_state::{ReplicatedState, ReplicatedStateDecoder};
use raftlog_model::ids::LogIndex;
use raftlog_proto::v1::SnapshotManifest;

use super::{
    ArchivedSnapshotManifest, NodeSnapshotMetadata, PART_BYTES, ParentClusterView, REMEDY, read_manifest,
};
use crate::{
    backend::CreateObjectOutcome,
    error::ArchiveError,
    names::{self, SnapshotObjectName},
    object::{
        ArchiveObjectFormat, ArchiveObjectHeader, ArchiveObjectKind, ArchivePosition, ReceivedTimeRange,
    },
    source::{ArchiveSource, ArchiveSourceSnapshotInfo, SnapshotDataStream},
    store::ArchiveStore,
};

/// The place of a new snapshot in relation to the archived log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotPlacementInArchive {
    /// The archived log has reached the last operation of the snapshot.
    InLog,
    /// The snapshot ends after operations that are lost, and their gap is written next.
    AfterGap,
}

/// A snapshot that a node has taken, and that is not in the archive yet.
pub(crate) struct UnarchivedSnapshot<D> {
    taken: ArchiveSourceSnapshotInfo,
    metadata: NodeSnapshotMetadata,
    data: D,
}

impl<D: SnapshotDataStream> UnarchivedSnapshot<D> {
    /// Has a node take a snapshot.
    pub(crate) async fn take(
        source: &impl ArchiveSource<Data = D>,
        cluster: u64,
    ) -> Result<Self, ArchiveError> {
        let (taken, data) = source.snapshot().await?;
        let metadata = NodeSnapshotMetadata::decode(&taken.manifest.metadata).ok_or_else(|| {
            ArchiveError::permanent("the node takes snapshots of another version: use its raftctl")
        })?;
        if metadata.cluster != cluster || metadata.position != taken.position {
            return Err(ArchiveError::temporary(format!(
                "the node took a snapshot of cluster {:016x} instead of {cluster:016x}: check --endpoints",
                metadata.cluster
            )));
        }
        if taken.position.index == 0 {
            return Err(ArchiveError::temporary(
                "the node's replicator has executed no operation yet: see 'raftctl status'",
            ));
        }
        Ok(Self {
            taken,
            metadata,
            data,
        })
    }

    /// Its last operation.
    pub(crate) fn position(&self) -> ArchivePosition {
        self.taken.position
    }

    /// Copies the snapshot to the archive at the time `now`.
    pub(crate) async fn archive(
        self,
        store: &ArchiveStore,
        now: i64,
        place: SnapshotPlacementInArchive,
    ) -> Result<(), ArchiveError> {
        let Self {
            taken,
            metadata,
            mut data,
        } = self;
        let cluster = metadata.cluster;
        let name = SnapshotObjectName {
            index: taken.position.index,
            crc: taken.manifest.crc,
        };
        if store.has(&names::manifest(cluster, name)).await? {
            let read = read_manifest(store, cluster, name).await;
            read.map_err(|error| error.with_advice(REMEDY))?;
            // An idle cluster takes the same snapshot again, which replaces the parts that were lost.
            let mut is_whole = true;
            for offset in (0..taken.manifest.bytes).step_by(PART_BYTES) {
                is_whole &= store.has(&names::data(cluster, name, offset)).await?;
            }
            if is_whole {
                return Ok(());
            }
        }
        let mut upload = SnapshotUpload::new(store, cluster, name, &taken.manifest, metadata.state_bytes);
        while let Some(piece) = data.next().await? {
            upload.push(piece).await?;
        }
        let (parts, state) = upload.finish(taken.manifest.bytes).await?;
        let manifest = manifest(&taken, parts, &state, place);
        let body = serde_json::to_vec(&manifest)
            .map_err(|error| ArchiveError::permanent(format!("cannot write a manifest: {error}")))?;
        let before = ArchivePosition::at(taken.position.index.saturating_sub(1));
        let times = ReceivedTimeRange::at(now);
        let mut head = ArchiveObjectHeader::new(
            ArchiveObjectKind::Snapshot,
            cluster,
            before,
            taken.position,
            times,
            &body,
        );
        // A restore takes a plain manifest as proof that no operation up to it had attributes.
        if state.has_attributes() {
            head.format = ArchiveObjectFormat::Attributes;
            head.log_times = (state.time, state.time);
        }
        let object = head.encode(&body).into();
        store.create(&names::manifest(cluster, name), object).await?;
        Ok(())
    }
}

fn manifest(
    taken: &ArchiveSourceSnapshotInfo,
    parts: Vec<u32>,
    state: &ReplicatedState,
    place: SnapshotPlacementInArchive,
) -> ArchivedSnapshotManifest {
    let SnapshotManifest {
        last_log_index,
        last_log_term,
        ref metadata,
        bytes,
        crc,
    } = taken.manifest;
    ArchivedSnapshotManifest {
        last_log_index,
        last_log_term,
        metadata: hex::encode(metadata),
        bytes,
        crc,
        parts,
        executor: taken.executor.clone(),
        parent: state.parent.map(ParentClusterView::from),
        is_in_log: place == SnapshotPlacementInArchive::InLog,
        attributes_from: state.attributes_from.0,
    }
}

/// Writes the data of a snapshot in parts, and reads its replicated state on the way.
struct SnapshotUpload<'a> {
    store: &'a ArchiveStore,
    cluster: u64,
    name: SnapshotObjectName,
    part: BytesMut,
    parts: Vec<u32>,
    received: u64,
    state_bytes: u64,
    whole: crc32fast::Hasher,
    replicated_state: ReplicatedStateDecoder,
}

impl<'a> SnapshotUpload<'a> {
    fn new(
        store: &'a ArchiveStore,
        cluster: u64,
        name: SnapshotObjectName,
        manifest: &SnapshotManifest,
        state_bytes: u64,
    ) -> Self {
        Self {
            store,
            cluster,
            name,
            part: BytesMut::new(),
            parts: Vec::new(),
            received: 0,
            state_bytes,
            whole: crc32fast::Hasher::new(),
            replicated_state: ReplicatedStateDecoder::new(LogIndex(manifest.last_log_index)),
        }
    }

    async fn push(&mut self, mut piece: Bytes) -> Result<(), ArchiveError> {
        self.whole.update(&piece);
        let state = self.state_bytes.saturating_sub(self.received);
        self.received += piece.len() as u64;
        if let Ok(state) = usize::try_from(state)
            && state < piece.len()
        {
            self.replicated_state.push(piece.slice(state..));
        }
        while !piece.is_empty() {
            let space = PART_BYTES - self.part.len();
            self.part
                .extend_from_slice(&piece.split_to(space.min(piece.len())));
            if self.part.len() == PART_BYTES {
                self.write_part().await?;
            }
        }
        Ok(())
    }

    async fn write_part(&mut self) -> Result<(), ArchiveError> {
        let part = self.part.split().freeze();
        let offset = (self.parts.len() * PART_BYTES) as u64;
        self.parts.push(crc32fast::hash(&part));
        let name = names::data(self.cluster, self.name, offset);
        // A part may exist after an interrupted upload of the same data.
        if self.store.create(&name, part.clone()).await? == CreateObjectOutcome::AlreadyExists
            && self.store.read(&name).await? != Some(part)
        {
            let why = "it differs from the data of a new snapshot of the same operation";
            return Err(self.store.corrupt(&name, why).with_advice(REMEDY));
        }
        Ok(())
    }

    async fn finish(mut self, bytes: u64) -> Result<(Vec<u32>, ReplicatedState), ArchiveError> {
        if !self.part.is_empty() {
            self.write_part().await?;
        }
        if (self.received, self.whole.finalize()) != (bytes, self.name.crc) {
            return Err(ArchiveError::temporary(
                "a downloaded snapshot does not match its checksum: check the network and the node's disk",
            ));
        }
        let replicated_state = self.replicated_state.finish().map_err(|error| {
            ArchiveError::permanent(format!(
                "the replicated state of a snapshot is {error}: use the raftctl of the node's version"
            ))
        })?;
        Ok((self.parts, replicated_state))
    }
}
