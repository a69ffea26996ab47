//! The snapshots of a member: a pure core like [`crate::Wal`], which uses the same [`crate::DiskBackend`].
//!
//! One snapshot at a time can be written, whether it was taken here or is received from another member:
//! [`SnapshotStore::begin`], then [`SnapshotStore::receive`] in order, then [`SnapshotStore::finish`]. Its chunks are written to a
//! temporary file, and each is fsynced. When the snapshot is complete, its header is written and fsynced, the file is
//! renamed, and the directory is fsynced. Only then is the snapshot valid ([`SnapshotStoreEvent::Saved`]). At most
//! [`SNAPSHOTS_MAX`] snapshots are kept, so the oldest may be removed then. [`SnapshotStore::keep_first`] keeps one more.
//!
//! If the length and CRC of a snapshot are announced at its beginning, as for a received snapshot, an incomplete
//! snapshot survives a restart. Only its last visible chunk is written again, because it may not have been fsynced.
//! Other incomplete snapshots are removed by the next start.
//!
//! A copy outside of a data directory is a file of the same format: [`SnapshotFileWriter`] writes such a copy, and [`SnapshotFile`]
//! reads it.
//!
//! # Format
//!
//! The file is named `snapshot-` and its index in 16 hex digits, or `snapshot-incoming` while it is incomplete. All
//! numbers are little-endian.
//!
//! | part | bytes | |
//! | --- | --- | --- |
//! | header | 8 | `raftsnap` |
//! | | 4 | format version |
//! | | 8 + 8 | index and term of the last entry in the snapshot |
//! | | 4 + 4 | length and CRC-32 of the metadata |
//! | | 1 | 1 if the length and CRC of the data are known |
//! | | 8 + 4 | length and CRC-32 of the data |
//! | | 4 | CRC-32 of all fields above; then zeros up to the end of the sector of 512 bytes |
//! | metadata | whole sectors | of the caller; then zeros |
//! | each chunk | 8 | number: 0, 1, 2, ... |
//! | | 4 | length of its data: 262,120 except in the last chunk |
//! | | 4 | CRC-32 of all data up to the end of this chunk |
//! | | 4 | CRC-32 of index and term, and of this chunk's number, length, CRC and data |
//! | | 4 | zero |
//! | | up to 262,120 | data |

mod api;
mod chunk;
mod file;
mod format;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod incoming;
mod opening;
mod saving;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use raftlog_model::ids::LogIndex;

use crate::disk::{DataFileName, DiskBackend, DiskError, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::{FatalStorageError, StorageOpenError};
use crate::wal::DiskOpId;
pub use api::{
    SnapshotChecksum, SnapshotCorruption, SnapshotLengthMode, SnapshotStoreEvent, SnapshotStoreRejection,
    StoredSnapshotManifest,
};
use chunk::{data_of, read_op};
pub use file::{SnapshotFile, SnapshotFileError};
pub use format::CHUNK_BYTES;
use incoming::{IncomingSnapshotWriter, SnapshotWriteStep};
pub use saving::{SnapshotFileWriter, SnapshotSaveError, SnapshotSaveErrorKind};

/// Maximum number of snapshots: the newest, and the previous snapshot in case the newest turns out to be
/// corrupt.
pub const SNAPSHOTS_MAX: usize = 2;
/// Maximum length of the metadata in bytes.
pub const METADATA_BYTES_MAX: usize = 64 << 10;
/// Maximum length of the data in bytes.
pub const DATA_BYTES_MAX: u64 = 1 << 50;
/// Maximum number of received bytes that are not on disk yet; beyond it, [`SnapshotStoreRejection::Busy`] is returned. A longer piece
/// is accepted if nothing else is waiting.
pub const PENDING_BYTES_MAX: usize = 4 << 20;
/// Maximum number of pending reads; beyond it, [`SnapshotStoreRejection::Busy`] is returned.
pub const READS_MAX: usize = 64;

/// The file of an incomplete snapshot.
pub(crate) const INCOMING: DataFileName = DataFileName::named("snapshot-incoming");
/// Set in the IDs of all operations on snapshots, to distinguish them from the operations of a log on the same disk.
const OP_BIT: u64 = 1 << 63;

/// A pending read.
#[derive(Debug)]
struct PendingSnapshotRead {
    id: u64,
    index: LogIndex,
    offset: u64,
}

/// The purpose of an operation in flight.
#[derive(Debug)]
enum SnapshotDiskOpPurpose {
    /// A step of the incoming snapshot with this number.
    Incoming(u64, SnapshotWriteStep),
    Remove,
    Read(PendingSnapshotRead),
}

/// The snapshots of a member. See the documentation of the module.
#[derive(Debug)]
pub struct SnapshotStore {
    directory: String,
    kept: BTreeMap<LogIndex, StoredSnapshotManifest>,
    /// See [`SnapshotStore::keep_first`].
    first_from: Option<LogIndex>,
    corrupt: BTreeSet<LogIndex>,
    incoming: Option<IncomingSnapshotWriter>,
    /// Number of snapshots begun since the start. It identifies operations that belong to an earlier snapshot.
    begun: u64,
    removals: VecDeque<DataFileName>,
    reads: VecDeque<PendingSnapshotRead>,
    in_flight: BTreeMap<DiskOpId, SnapshotDiskOpPurpose>,
    /// An operation that changes files is in flight. There is at most one.
    changing: bool,
    /// The disk had no space for the last step of the incoming snapshot.
    full: bool,
    /// [`SnapshotStore::retry`] has allowed another attempt although the disk was full.
    trying: bool,
    last_op: u64,
}

impl SnapshotStore {
    /// Finds the existing snapshots, removes files that are no longer needed, and makes the newest snapshot durable
    /// again. Returns the snapshots whose header, metadata or last chunk are corrupt. Their files remain unless a newer
    /// snapshot is valid, because only the caller knows whether it needs them. Other corruption is found when the data are
    /// read.
    pub fn open(disk: &mut dyn DiskBackend) -> Result<(Self, Vec<SnapshotCorruption>), StorageOpenError> {
        Self::open_keeping_first(disk, None)
    }

    /// Like [`SnapshotStore::open`], with [`SnapshotStore::keep_first`] in effect.
    pub fn open_keeping_first(
        disk: &mut dyn DiskBackend,
        first_from: Option<LogIndex>,
    ) -> Result<(Self, Vec<SnapshotCorruption>), StorageOpenError> {
        let opened = opening::open(disk, first_from)?;
        let snapshots = Self {
            directory: disk.directory(),
            kept: opened.kept,
            first_from,
            corrupt: opened
                .corruptions
                .iter()
                .map(|corruption| corruption.index)
                .collect(),
            incoming: opened.incoming,
            begun: 0,
            removals: VecDeque::new(),
            reads: VecDeque::new(),
            in_flight: BTreeMap::new(),
            changing: false,
            full: false,
            trying: false,
            last_op: 0,
        };
        Ok((snapshots, opened.corruptions))
    }

    /// Whether an operation belongs to the snapshots, and not to a log on the same disk.
    pub fn is_own(id: DiskOpId) -> bool {
        id.0 & OP_BIT != 0
    }

    /// The path of the snapshot at this index.
    pub fn file(&self, index: LogIndex) -> String {
        format!("{}/{}", self.directory, DataFileName::snapshot(index))
    }

    /// The newest complete snapshot.
    pub fn newest(&self) -> Option<&StoredSnapshotManifest> {
        self.kept.values().next_back()
    }

    /// The latest complete snapshots, at most [`SNAPSHOTS_MAX`], the oldest first.
    pub fn manifests(&self) -> impl DoubleEndedIterator<Item = &StoredSnapshotManifest> {
        let earlier = self.kept.len().saturating_sub(SNAPSHOTS_MAX);
        self.kept.values().skip(earlier)
    }

    /// Keeps the oldest snapshot at or after this index, however many later snapshots there are. A log that keeps all its entries begins at
    /// that snapshot.
    pub fn keep_first(&mut self, from: LogIndex) {
        self.first_from = Some(from);
        self.remove_displaced();
    }

    /// The snapshot that [`SnapshotStore::keep_first`] keeps.
    pub fn first(&self) -> Option<&StoredSnapshotManifest> {
        let (_, manifest) = self.kept.range(self.first_from?..).next()?;
        Some(manifest)
    }

    /// Whether the snapshot at this index would be [`SnapshotStore::first`], if it were not corrupt.
    pub fn would_be_first(&self, index: LogIndex) -> bool {
        self.first_from.is_some_and(|from| from <= index)
            && self.first().is_none_or(|first| index < first.index)
    }

    /// Removes the newest snapshot.
    pub fn discard_newest(&mut self) {
        let newest = self.kept.pop_last();
        self.removals
            .extend(newest.map(|(index, _)| DataFileName::snapshot(index)));
    }

    /// Removes all snapshots before this index, also corrupt and incomplete ones. Returns whether their files are durably gone.
    pub fn remove_before(&mut self, index: LogIndex) -> bool {
        let intact = self.kept.extract_if(..index, |_, _| true).map(|(index, _)| index);
        let corrupt = self.corrupt.extract_if(..index, |_| true);
        self.removals
            .extend(intact.chain(corrupt).map(DataFileName::snapshot));
        if self.incoming().is_some_and(|(incoming, _)| incoming < index) {
            self.abandon();
        }
        self.removals.is_empty() && !self.changing
    }

    /// The index of the incoming snapshot, and the number of bytes received.
    pub fn incoming(&self) -> Option<(LogIndex, u64)> {
        let incoming = self.incoming.as_ref()?;
        Some((incoming.manifest().index, incoming.received()))
    }

    /// Begins to receive a snapshot, which replaces any incomplete snapshot. Returns the offset from which data are needed: above 0 only if
    /// the same snapshot was already begun.
    pub fn begin(
        &mut self,
        manifest: StoredSnapshotManifest,
        length: SnapshotLengthMode,
    ) -> Result<u64, SnapshotStoreRejection> {
        if let Some(newest) = self.newest().filter(|newest| newest.index >= manifest.index) {
            return Err(SnapshotStoreRejection::Outdated { newest: newest.index });
        }
        if manifest.metadata.len() > METADATA_BYTES_MAX || manifest.checksum.bytes > DATA_BYTES_MAX {
            return Err(SnapshotStoreRejection::TooLong);
        }
        let same = self.incoming.as_ref();
        if let Some(same) = same.filter(|incoming| incoming.can_resume_as(&manifest, length)) {
            return Ok(same.received());
        }
        self.begun += 1;
        self.incoming = Some(IncomingSnapshotWriter::new(manifest, length));
        Ok(0)
    }

    /// Receives the next data of the incoming snapshot.
    pub fn receive(&mut self, offset: u64, data: &[u8]) -> Result<(), SnapshotStoreRejection> {
        self.incoming
            .as_mut()
            .ok_or(SnapshotStoreRejection::NotBegun)?
            .receive(offset, data)
    }

    /// Completes the incoming snapshot, after all data are received. [`SnapshotStoreEvent::Saved`] follows.
    pub fn finish(&mut self) -> Result<(), SnapshotStoreRejection> {
        let finished = self
            .incoming
            .as_mut()
            .ok_or(SnapshotStoreRejection::NotBegun)?
            .finish();
        if finished == Err(SnapshotStoreRejection::Mismatch) {
            self.abandon();
        }
        finished
    }

    /// Discards the incoming snapshot, unless it is already saved.
    pub fn abandon(&mut self) {
        if self.incoming.take().is_some() {
            self.begun += 1;
            self.removals.push_back(INCOMING);
        }
    }

    /// Reads data from this offset to the end of its chunk. An event with this `id` follows.
    pub fn read(&mut self, id: u64, index: LogIndex, offset: u64) -> Result<(), SnapshotStoreRejection> {
        let manifest = self.kept.get(&index).ok_or(SnapshotStoreRejection::Missing)?;
        if offset > manifest.checksum.bytes {
            return Err(SnapshotStoreRejection::Missing);
        }
        let in_flight = self
            .in_flight
            .values()
            .filter(|purpose| matches!(purpose, SnapshotDiskOpPurpose::Read(_)));
        if self.reads.len() + in_flight.count() >= READS_MAX {
            return Err(SnapshotStoreRejection::Busy);
        }
        self.reads.push_back(PendingSnapshotRead { id, index, offset });
        Ok(())
    }

    /// Like [`SnapshotStore::read`], but reads at once, for use during a start. No operation may be in flight.
    pub fn read_now(
        &self,
        disk: &mut dyn DiskBackend,
        index: LogIndex,
        offset: u64,
    ) -> Result<Bytes, StorageOpenError> {
        let Some(manifest) = self
            .kept
            .get(&index)
            .filter(|manifest| offset <= manifest.checksum.bytes)
        else {
            return Ok(Bytes::new());
        };
        let data = match disk.execute(&read_op(manifest, offset))? {
            DiskOpOutcome::Data(data) => data,
            other => unreachable!("expected data, not {other:?}"),
        };
        self.data_of(manifest, offset, &data)
            .map_err(|corruption| StorageOpenError::Corrupt {
                file: corruption.file,
                offset: corruption.offset,
                problem: corruption.problem,
            })
    }

    /// Executes all pending operations at once, for callers that may block. No operation may be in flight. A full disk
    /// is an error.
    pub fn write_now(&mut self, disk: &mut dyn DiskBackend) -> Result<(), StorageOpenError> {
        while let Some((id, op)) = self.next_op() {
            let outcome = disk.execute(&op)?;
            self.complete(id, Ok(outcome))?;
        }
        Ok(())
    }

    /// The next operation for the disk, as for [`crate::Wal::next_op`]. Its ID differs from those of any log.
    pub fn next_op(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        self.next_change().or_else(|| self.next_read())
    }

    fn start_op(&mut self, purpose: SnapshotDiskOpPurpose, op: DiskIoOp) -> (DiskOpId, DiskIoOp) {
        self.last_op += 1;
        let id = DiskOpId(self.last_op | OP_BIT);
        self.in_flight.insert(id, purpose);
        (id, op)
    }

    fn next_change(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        if self.changing {
            return None;
        }
        if let Some(file) = self.removals.pop_front() {
            self.changing = true;
            return Some(self.start_op(SnapshotDiskOpPurpose::Remove, DiskIoOp::Remove { file }));
        }
        if self.full && !self.trying {
            return None;
        }
        let (step, op) = self.incoming.as_mut()?.next_step()?;
        self.changing = true;
        Some(self.start_op(SnapshotDiskOpPurpose::Incoming(self.begun, step), op))
    }

    fn next_read(&mut self) -> Option<(DiskOpId, DiskIoOp)> {
        let reading = self.reads.pop_front()?;
        let op = match self.kept.get(&reading.index) {
            Some(manifest) => read_op(manifest, reading.offset),
            // The snapshot is gone. An event can only be returned with the result of an operation, so any harmless one will do.
            None => DiskIoOp::List,
        };
        Some(self.start_op(SnapshotDiskOpPurpose::Read(reading), op))
    }

    /// Takes the result of an operation. An error is final, as for a log.
    pub fn complete(
        &mut self,
        id: DiskOpId,
        result: Result<DiskOpOutcome, DiskError>,
    ) -> Result<Vec<SnapshotStoreEvent>, FatalStorageError> {
        let purpose = self
            .in_flight
            .remove(&id)
            .unwrap_or_else(|| panic!("{id:?} is not in flight"));
        if !matches!(purpose, SnapshotDiskOpPurpose::Read(_)) {
            self.changing = false;
        }
        match (purpose, result) {
            (SnapshotDiskOpPurpose::Remove, Ok(_)) if self.full => Ok(self.disk_has_space()),
            (SnapshotDiskOpPurpose::Remove, Ok(_)) => Ok(Vec::new()),
            (SnapshotDiskOpPurpose::Incoming(begun, step), Ok(_)) => Ok(self.step_done(begun, step)),
            (SnapshotDiskOpPurpose::Incoming(..), Err(error)) if error.kind == DiskErrorKind::Full => {
                // The same step is executed again.
                Ok(self.disk_is_full())
            }
            (SnapshotDiskOpPurpose::Read(reading), Ok(outcome)) => {
                Ok(vec![self.data_read(&reading, outcome)])
            }
            (SnapshotDiskOpPurpose::Read(reading), Err(_)) if !self.kept.contains_key(&reading.index) => {
                Ok(vec![SnapshotStoreEvent::Gone { id: reading.id }])
            }
            (_, Err(error)) => Err(error.into()),
        }
    }

    fn step_done(&mut self, begun: u64, step: SnapshotWriteStep) -> Vec<SnapshotStoreEvent> {
        let mut events = if self.trying {
            self.disk_has_space()
        } else {
            Vec::new()
        };
        if let SnapshotWriteStep::Rename(manifest) = step {
            // It exists, even if it was abandoned in the meantime.
            events.push(SnapshotStoreEvent::Saved(manifest.index));
            self.save(*manifest);
            if begun == self.begun {
                self.incoming = None;
            }
        } else if let Some(incoming) = self.incoming.as_mut().filter(|_| begun == self.begun) {
            events.extend(incoming.step_done(step).map(SnapshotStoreEvent::Fsynced));
        }
        events
    }

    fn save(&mut self, manifest: StoredSnapshotManifest) {
        let index = manifest.index;
        self.corrupt.remove(&index);
        self.kept.insert(index, manifest);
        let corrupt = self.corrupt.split_off(&index);
        let old = std::mem::replace(&mut self.corrupt, corrupt);
        self.removals.extend(old.into_iter().map(DataFileName::snapshot));
        self.remove_displaced();
    }

    fn remove_displaced(&mut self) {
        let first = self.first().map(|first| first.index);
        let earlier = self
            .kept
            .keys()
            .take(self.kept.len().saturating_sub(SNAPSHOTS_MAX));
        let displaced: Vec<LogIndex> = earlier.copied().filter(|&index| Some(index) != first).collect();
        for index in displaced {
            self.kept.remove(&index);
            self.removals.push_back(DataFileName::snapshot(index));
        }
    }

    fn disk_has_space(&mut self) -> Vec<SnapshotStoreEvent> {
        self.trying = false;
        self.full = false;
        vec![SnapshotStoreEvent::Full(false)]
    }

    fn disk_is_full(&mut self) -> Vec<SnapshotStoreEvent> {
        self.trying = false;
        if self.full {
            return Vec::new();
        }
        self.full = true;
        vec![SnapshotStoreEvent::Full(true)]
    }

    /// Whether the incoming snapshot waits for disk space.
    pub fn is_full_disk(&self) -> bool {
        self.full
    }

    /// After [`SnapshotStoreEvent::Full`]: tries again to write to the disk.
    pub fn retry(&mut self) {
        self.trying = self.full;
    }

    fn data_read(&mut self, reading: &PendingSnapshotRead, outcome: DiskOpOutcome) -> SnapshotStoreEvent {
        let id = reading.id;
        let (Some(manifest), DiskOpOutcome::Data(data)) = (self.kept.get(&reading.index), outcome) else {
            return SnapshotStoreEvent::Gone { id };
        };
        match self.data_of(manifest, reading.offset, &data) {
            Ok(data) => SnapshotStoreEvent::Read { id, data },
            Err(corruption) => {
                self.kept.remove(&corruption.index);
                self.corrupt.insert(corruption.index);
                SnapshotStoreEvent::Corrupt { id, corruption }
            }
        }
    }

    /// The data from this offset on in a chunk that was read.
    fn data_of(
        &self,
        manifest: &StoredSnapshotManifest,
        offset: u64,
        chunk: &Bytes,
    ) -> Result<Bytes, SnapshotCorruption> {
        data_of(manifest, offset, chunk).map_err(|(at, problem)| SnapshotCorruption {
            index: manifest.index,
            file: self.file(manifest.index),
            offset: at,
            problem,
        })
    }
}
