//! Copies a snapshot from a node to the archive.

use bytes::{Bytes, BytesMut};
use raftlog_application::replicated_state::{Decoder, ReplicatedState};
use raftlog_proto::v1::SnapshotManifest;
use raftlog_raft::ids::LogIndex;

use super::{Manifest, Metadata, PART_BYTES, ParentView, REMEDY, read_manifest};
use crate::{
    error::Error,
    names::{self, SnapshotName},
    object::{ArchivePosition, Format, Head, Kind, Times},
    objects::Created,
    source::{Data, Source, Taken},
    store::Store,
};

/// The place of a new snapshot in relation to the archived log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The archived log has reached the last operation of the snapshot.
    InLog,
    /// The snapshot ends after operations that are lost, and their gap is written next.
    AfterGap,
}

/// A snapshot that a node has taken, and that is not in the archive yet.
pub(crate) struct Pending<D> {
    taken: Taken,
    metadata: Metadata,
    data: D,
}

impl<D: Data> Pending<D> {
    /// Has a node take a snapshot.
    pub(crate) async fn take(source: &impl Source<Data = D>, cluster: u64) -> Result<Self, Error> {
        let (taken, data) = source.snapshot().await?;
        let metadata = Metadata::decode(&taken.manifest.metadata)
            .ok_or_else(|| Error::lasting("the node takes snapshots of another version: use its raftctl"))?;
        if metadata.cluster != cluster || metadata.position != taken.position {
            return Err(Error::temporary(format!(
                "the node took a snapshot of cluster {:016x} instead of {cluster:016x}: check --endpoints",
                metadata.cluster
            )));
        }
        if taken.position.index == 0 {
            return Err(Error::temporary(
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
    pub(crate) async fn archive(self, store: &Store, now: i64, place: Place) -> Result<(), Error> {
        let Self {
            taken,
            metadata,
            mut data,
        } = self;
        let cluster = metadata.cluster;
        let name = SnapshotName {
            index: taken.position.index,
            crc: taken.manifest.crc,
        };
        if store.has(&names::manifest(cluster, name)).await? {
            let read = read_manifest(store, cluster, name).await;
            read.map_err(|error| error.advising(REMEDY))?;
            // An idle cluster takes the same snapshot again, which replaces the parts that were lost.
            let mut is_whole = true;
            for offset in (0..taken.manifest.bytes).step_by(PART_BYTES) {
                is_whole &= store.has(&names::data(cluster, name, offset)).await?;
            }
            if is_whole {
                return Ok(());
            }
        }
        let mut upload = Upload::new(store, cluster, name, &taken.manifest, metadata.state_bytes);
        while let Some(piece) = data.next().await? {
            upload.push(piece).await?;
        }
        let (parts, state) = upload.finish(taken.manifest.bytes).await?;
        let manifest = manifest(&taken, parts, &state, place);
        let body = serde_json::to_vec(&manifest)
            .map_err(|error| Error::lasting(format!("cannot write a manifest: {error}")))?;
        let before = ArchivePosition::at(taken.position.index.saturating_sub(1));
        let times = Times::at(now);
        let mut head = Head::new(Kind::Snapshot, cluster, before, taken.position, times, &body);
        // Also before the first operation with attributes, earlier binaries cannot read the replicated state.
        if state.has_attributes() {
            head.format = Format::Attributes;
            head.own_times = (state.time, state.time);
        }
        let object = head.encode(&body).into();
        store.create(&names::manifest(cluster, name), object).await?;
        Ok(())
    }
}

fn manifest(taken: &Taken, parts: Vec<u32>, state: &ReplicatedState, place: Place) -> Manifest {
    let SnapshotManifest {
        last_log_index,
        last_log_term,
        ref metadata,
        bytes,
        crc,
    } = taken.manifest;
    Manifest {
        last_log_index,
        last_log_term,
        metadata: hex::encode(metadata),
        bytes,
        crc,
        parts,
        executor: taken.executor.clone(),
        parent: state.parent.map(ParentView::from),
        is_in_log: place == Place::InLog,
        attributes_from: state.attributes_from.0,
    }
}

/// Writes the data of a snapshot in parts, and reads its replicated state on the way.
struct Upload<'a> {
    store: &'a Store,
    cluster: u64,
    name: SnapshotName,
    part: BytesMut,
    parts: Vec<u32>,
    received: u64,
    state_bytes: u64,
    whole: crc32fast::Hasher,
    replicated_state: Decoder,
}

impl<'a> Upload<'a> {
    fn new(
        store: &'a Store,
        cluster: u64,
        name: SnapshotName,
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
            replicated_state: Decoder::new(LogIndex(manifest.last_log_index)),
        }
    }

    async fn push(&mut self, mut piece: Bytes) -> Result<(), Error> {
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

    async fn write_part(&mut self) -> Result<(), Error> {
        let part = self.part.split().freeze();
        let offset = (self.parts.len() * PART_BYTES) as u64;
        self.parts.push(crc32fast::hash(&part));
        let name = names::data(self.cluster, self.name, offset);
        // A part may exist after an interrupted upload of the same data.
        if self.store.create(&name, part.clone()).await? == Created::Before
            && self.store.read(&name).await? != Some(part)
        {
            let why = "it differs from the data of a new snapshot of the same operation";
            return Err(self.store.corrupt(&name, why).advising(REMEDY));
        }
        Ok(())
    }

    async fn finish(mut self, bytes: u64) -> Result<(Vec<u32>, ReplicatedState), Error> {
        if !self.part.is_empty() {
            self.write_part().await?;
        }
        if (self.received, self.whole.finalize()) != (bytes, self.name.crc) {
            return Err(Error::temporary(
                "a downloaded snapshot does not match its checksum: check the network and the node's disk",
            ));
        }
        let replicated_state = self.replicated_state.finish().map_err(|error| {
            Error::lasting(format!(
                "the replicated state of a snapshot is {error}: use the raftctl of the node's version"
            ))
        })?;
        Ok((self.parts, replicated_state))
    }
}
