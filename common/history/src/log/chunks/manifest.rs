//! The erasure manifest says which file is current for each chunk that an erasure or expiry may have replaced.
//!
//! An older file of such a chunk, as from a backup, is intact and has the same hashes. Only the manifest tells it from the current file.
//! A chunk that is not listed has had one file, so any intact copy of it will do.
//!
//! The manifest is derived data, which an [audit](crate::log::erasure::audit) can build again. So it needs no feature level: a version
//! that does not know it leaves it alone, and each erasure by that version makes it too old to be loaded.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use raftlog_chunk::ChunkHeader;
use raftlog_model::ids::{ClusterId, MemberId, OperationIndex};
use raftlog_replicate_log::ChunkRange;
use raftlog_replicate_log::expiry::ExpiryCutoffs;
use raftlog_storage::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog::{head_of, list_files};
use super::damaged::ChunkFileError;

/// A [`ErasureManifestRecord`], and its XXH3 as a little-endian u64. The seed is the ID of the directory.
const FILE: DataFileName = DataFileName::named("erasure-manifest");
/// A longer file is not loaded. This is enough for millions of chunks.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Identifies one of the files that a chunk has had.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(in crate::log) struct ChunkFingerprint {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    last: u64,
    #[prost(uint64, tag = "3")]
    pub(in crate::log) bytes: u64,
    #[prost(fixed32, tag = "4")]
    crc: u32,
}

impl ChunkFingerprint {
    pub(in crate::log) fn of(head: &ChunkHeader) -> Self {
        Self {
            first: head.before.index.0.saturating_add(1),
            last: head.last.index.0,
            bytes: head.bytes as u64,
            crc: head.crc,
        }
    }

    /// For a chunk that this process has built or checked.
    pub(in crate::log) fn of_intact(chunk: &[u8]) -> Self {
        Self::of(&ChunkHeader::decode(chunk).expect("the chunk is intact"))
    }

    pub(in crate::log) fn chunk(self) -> ChunkRange {
        ChunkRange {
            first: OperationIndex(self.first),
            last: OperationIndex(self.last),
        }
    }
}

/// The files that the manifest lists. A clone is cheap, and does not see later changes.
#[derive(Debug, Clone, Default)]
pub(in crate::log) struct CurrentChunkFiles(Arc<BTreeMap<ChunkRange, ChunkFingerprint>>);

impl CurrentChunkFiles {
    /// The last listed file with an operation of this chunk. It has another range if only one of them was merged.
    fn get(&self, chunk: ChunkRange) -> Option<ChunkFingerprint> {
        let latest = ChunkRange {
            first: chunk.last,
            last: OperationIndex::MAX,
        };
        let (listed, file) = self.0.range(..=latest).next_back()?;
        (listed.last >= chunk.first).then_some(*file)
    }

    /// Checks that this is the head of its chunk's current file.
    pub(in crate::log) fn check(&self, head: &ChunkHeader) -> Result<(), ChunkFileError> {
        let found = ChunkFingerprint::of(head);
        match self.get(found.chunk()) {
            Some(current) if current != found => Err(ChunkFileError::Outdated),
            _ => Ok(()),
        }
    }

    /// Whether this is a clone of the other, and neither has changed since.
    pub(in crate::log) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn listed_mut(&mut self) -> &mut BTreeMap<ChunkRange, ChunkFingerprint> {
        Arc::make_mut(&mut self.0)
    }
}

#[derive(Message)]
struct ErasureManifestRecord {
    #[prost(uint64, tag = "1")]
    complete_through: u64,
    #[prost(message, repeated, tag = "2")]
    files: Vec<ChunkFingerprint>,
    #[prost(message, optional, tag = "3")]
    announced: Option<ChunkFingerprint>,
    #[prost(bytes = "vec", tag = "4")]
    cutoffs: Vec<u8>,
    #[prost(fixed64, tag = "5")]
    cluster: u64,
}

impl ErasureManifestRecord {
    /// `None` if the file is missing, damaged, or of another directory.
    fn load(disk: &mut dyn DiskBackend, owner: MemberId) -> Option<Self> {
        let name = FILE.to_string();
        let listed = list_files(disk)
            .ok()?
            .into_iter()
            .find(|file| file.name == name)?;
        let read = DiskIoOp::Read {
            file: FILE,
            offset: 0,
            length: usize::try_from(listed.bytes.min(FILE_BYTES_MAX)).ok()?,
        };
        let Ok(DiskOpOutcome::Data(bytes)) = disk.execute(&read) else {
            return None;
        };
        let (record, hash) = bytes.split_last_chunk()?;
        if xxh3_64_with_seed(record, owner.get()) != u64::from_le_bytes(*hash) {
            return None;
        }
        Self::decode(record).ok()
    }

    fn store(&self, owner: MemberId) -> DiskIoOp {
        let mut data = self.encode_to_vec();
        let hash = xxh3_64_with_seed(&data, owner.get());
        data.extend(hash.to_le_bytes());
        DiskIoOp::Replace {
            file: FILE,
            data: Bytes::from(data),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
enum ErasureManifestWriteState {
    #[default]
    Idle,
    InFlight,
    LacksSpace,
}

#[derive(Debug, Default)]
pub(in crate::log) struct ErasureManifest {
    /// The manifest lists every chunk that the erasures up to this index have replaced. With `None`, it is not stored, and needs an audit.
    complete_through: Option<OperationIndex>,
    pub(in crate::log) files: CurrentChunkFiles,
    /// The file that is about to replace a listed one. After a crash, the chunk may have either.
    announced: Option<ChunkFingerprint>,
    /// The cutoffs of the announced holes. On a full disk, the state may lack them.
    cutoffs: ExpiryCutoffs,
    /// The cluster of `cutoffs`. After a recovery, their indexes may be those of other operations.
    cluster: Option<ClusterId>,
    needs_write: bool,
    write: ErasureManifestWriteState,
}

impl ErasureManifest {
    /// The manifest of a directory in whose chunks the erasures up to `erased_through` are applied.
    pub(super) fn load(disk: &mut dyn DiskBackend, owner: MemberId, erased_through: OperationIndex) -> Self {
        let record = ErasureManifestRecord::load(disk, owner).unwrap_or_default();
        let mut manifest = Self {
            cutoffs: ExpiryCutoffs::decode(&record.cutoffs).unwrap_or_default(),
            cluster: ClusterId::new(record.cluster),
            ..Self::default()
        };
        if record.complete_through < erased_through.0 {
            return manifest;
        }
        manifest.complete_through = Some(OperationIndex(record.complete_through));
        let is_in_place = |file: &ChunkFingerprint| {
            head_of(disk, file.chunk()).is_some_and(|head| ChunkFingerprint::of(&head) == *file)
        };
        for file in record
            .files
            .into_iter()
            .chain(record.announced.filter(is_in_place))
        {
            manifest.insert(file);
        }
        manifest
    }

    /// Stores the manifest of a new directory, in which no chunk has had an earlier file.
    pub(in crate::log) fn store_empty(owner: MemberId, erased_through: OperationIndex) -> DiskIoOp {
        let record = ErasureManifestRecord {
            complete_through: erased_through.0,
            ..ErasureManifestRecord::default()
        };
        record.store(owner)
    }

    pub(in crate::log) fn is_complete(&self) -> bool {
        self.complete_through.is_some()
    }

    /// See [`CurrentChunkFiles::get`].
    pub(super) fn get(&self, chunk: ChunkRange) -> Option<ChunkFingerprint> {
        self.files.get(chunk)
    }

    /// The cutoffs of the holes that were announced in this cluster.
    pub(super) fn cutoffs_in(&self, cluster: Option<ClusterId>) -> ExpiryCutoffs {
        if self.cluster == cluster {
            self.cutoffs.clone()
        } else {
            ExpiryCutoffs::new()
        }
    }

    /// See [`CurrentChunkFiles::check`].
    pub(super) fn check(&self, head: &ChunkHeader) -> Result<(), ChunkFileError> {
        self.files.check(head)
    }

    /// Makes this file the current one. The next write includes it.
    pub(in crate::log) fn insert(&mut self, file: ChunkFingerprint) {
        while let Some(replaced) = self.get(file.chunk()) {
            self.files.listed_mut().remove(&replaced.chunk());
            // If a part of a merged chunk was put back, the files of its other parts stay outdated.
            let before = (replaced.first < file.first).then(|| (replaced.first, file.first - 1));
            let after = (file.last < replaced.last).then(|| (file.last + 1, replaced.last));
            for (first, last) in before.into_iter().chain(after) {
                let rest = ChunkFingerprint {
                    first,
                    last,
                    bytes: 0,
                    crc: 0,
                };
                self.files.listed_mut().insert(rest.chunk(), rest);
            }
        }
        self.files.listed_mut().insert(file.chunk(), file);
        self.announced = None;
    }

    pub(super) fn remove(&mut self, chunk: ChunkRange) {
        self.files.listed_mut().remove(&chunk);
    }

    /// Prepares the replacement of a file, which may begin once the manifest [is stored](Self::is_stored).
    pub(in crate::log) fn announce(&mut self, file: ChunkFingerprint) {
        if self.is_complete() && self.files.0.contains_key(&file.chunk()) {
            self.announced = Some(file);
            self.needs_write = true;
        }
    }

    /// Like [`ErasureManifest::announce`], for a file with new holes and a complete manifest. Later erasures do not look for expired
    /// operations, so the manifest has to keep the older files out.
    pub(in crate::log) fn announce_holes(
        &mut self,
        file: ChunkFingerprint,
        cutoffs: &ExpiryCutoffs,
        cluster: Option<ClusterId>,
    ) {
        self.cutoffs = self.cutoffs_in(cluster);
        self.cutoffs.merge(&cutoffs.limited_to(file.chunk().last));
        self.cluster = cluster;
        self.announced = Some(file);
        self.needs_write = true;
    }

    /// The erasures up to this index replace no further chunk.
    pub(in crate::log) fn advance(&mut self, through: OperationIndex) {
        if self.is_complete() {
            self.complete(through);
        }
    }

    /// Every chunk that the erasures up to this index have replaced is listed.
    pub(in crate::log) fn complete(&mut self, through: OperationIndex) {
        self.complete_through = self.complete_through.max(Some(through));
        self.needs_write = true;
    }

    /// Has a complete manifest written again.
    pub(in crate::log) fn request_write(&mut self) {
        self.needs_write = true;
    }

    pub(in crate::log) fn is_stored(&self) -> bool {
        !self.needs_write && self.write == ErasureManifestWriteState::Idle
    }

    pub(in crate::log) fn lacks_space(&self) -> bool {
        self.write == ErasureManifestWriteState::LacksSpace
    }

    /// The disk may have space again.
    pub(in crate::log) fn retry(&mut self) {
        if self.lacks_space() {
            self.write = ErasureManifestWriteState::Idle;
        }
    }

    /// The write that is due, whose result belongs to [`ErasureManifest::written`].
    pub(super) fn next_write(&mut self, owner: MemberId) -> Option<DiskIoOp> {
        if !self.needs_write || self.write != ErasureManifestWriteState::Idle {
            return None;
        }
        let record = ErasureManifestRecord {
            complete_through: self
                .complete_through
                .expect("only a complete manifest is written")
                .0,
            files: self.files.0.values().copied().collect(),
            announced: self.announced,
            cutoffs: self.cutoffs.encode(),
            cluster: self.cluster.map_or(0, ClusterId::get),
        };
        self.needs_write = false;
        self.write = ErasureManifestWriteState::InFlight;
        Some(record.store(owner))
    }

    /// An error is fatal.
    pub(super) fn written(&mut self, result: Result<DiskOpOutcome, DiskError>) -> Result<(), DiskError> {
        match result {
            Ok(_) => self.write = ErasureManifestWriteState::Idle,
            Err(error) if error.kind == DiskErrorKind::Full => {
                self.needs_write = true;
                self.write = ErasureManifestWriteState::LacksSpace;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
