//! Finds the snapshots in a directory at a start: complete and corrupt snapshots, an incomplete snapshot to continue, and
//! files to remove.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftlog_model::ids::LogIndex;

use super::chunk::chunk_id;
use super::format::{
    self, CHUNK_BYTES, DecodedSnapshotHeader, FRAME_BYTES, SNAPSHOT_VERSION, START_BYTES_MAX,
};
use super::incoming::IncomingSnapshotWriter;
use super::{INCOMING, SNAPSHOTS_MAX, SnapshotChecksum, SnapshotCorruption, StoredSnapshotManifest};
use crate::disk::{DataFileName, DiskBackend, DiskErrorKind, DiskIoOp, DiskOpOutcome};
use crate::error::StorageOpenError;

/// The snapshots that a start finds.
pub(super) struct RecoveredSnapshots {
    pub(super) kept: BTreeMap<LogIndex, StoredSnapshotManifest>,
    pub(super) corruptions: Vec<SnapshotCorruption>,
    pub(super) incoming: Option<IncomingSnapshotWriter>,
}

/// Keeps the newest snapshots, and the oldest at or after `first_from`.
pub(super) fn open(
    disk: &mut dyn DiskBackend,
    first_from: Option<LogIndex>,
) -> Result<RecoveredSnapshots, StorageOpenError> {
    let mut files = SnapshotDirectory {
        directory: disk.directory(),
        disk,
    };
    let (found, incoming) = files.list()?;
    let mut kept = BTreeMap::new();
    let mut corruptions = Vec::new();
    let first = first_from.and_then(|from| found.keys().find(|&&index| index >= from));
    for (&index, &bytes) in found.iter().rev() {
        // Snapshots older than those to keep are removed, corrupt or not.
        if kept.len() >= SNAPSHOTS_MAX && Some(&index) != first {
            files.remove(DataFileName::snapshot(index))?;
            continue;
        }
        match files.check_snapshot(index, bytes)? {
            Ok(manifest) => {
                files.make_durable(&manifest)?;
                kept.insert(index, manifest);
            }
            Err(_) if !kept.is_empty() && Some(&index) != first => {
                files.remove(DataFileName::snapshot(index))?;
            }
            Err(corruption) => corruptions.push(corruption),
        }
    }
    let newest = kept.keys().next_back().copied().unwrap_or(LogIndex(0));
    let incoming = match incoming {
        Some(bytes) => files.resume(bytes, newest)?,
        None => None,
    };
    Ok(RecoveredSnapshots {
        kept,
        corruptions,
        incoming,
    })
}

struct SnapshotDirectory<'a> {
    disk: &'a mut dyn DiskBackend,
    directory: String,
}

impl SnapshotDirectory<'_> {
    /// The snapshots by index and the incomplete snapshot, with the lengths of their files.
    fn list(&mut self) -> Result<(BTreeMap<LogIndex, u64>, Option<u64>), StorageOpenError> {
        let files = match self.disk.execute(&DiskIoOp::List)? {
            DiskOpOutcome::Files(files) => files,
            other => unreachable!("expected files, not {other:?}"),
        };
        let incoming = INCOMING.to_string();
        Ok((
            files
                .iter()
                .filter_map(|file| Some((DataFileName::parse_snapshot(&file.name)?, file.bytes)))
                .collect(),
            files
                .iter()
                .find(|file| file.name == incoming)
                .map(|file| file.bytes),
        ))
    }

    fn remove(&mut self, file: DataFileName) -> Result<(), StorageOpenError> {
        self.disk.execute(&DiskIoOp::Remove { file })?;
        Ok(())
    }

    fn read(&mut self, file: DataFileName, offset: u64, length: usize) -> Result<Bytes, StorageOpenError> {
        match self.disk.execute(&DiskIoOp::Read { file, offset, length }) {
            Ok(DiskOpOutcome::Data(data)) => Ok(data),
            Ok(other) => unreachable!("expected data, not {other:?}"),
            Err(error) if error.kind == DiskErrorKind::Missing => Ok(Bytes::new()),
            Err(error) => Err(error.into()),
        }
    }

    fn read_start(&mut self, file: DataFileName) -> Result<DecodedSnapshotHeader, StorageOpenError> {
        match format::decode_start(&self.read(file, 0, START_BYTES_MAX)?) {
            DecodedSnapshotHeader::Version(found) => Err(StorageOpenError::Version {
                file: format!("{}/{file}", self.directory),
                found,
                expected: SNAPSHOT_VERSION,
            }),
            head => Ok(head),
        }
    }

    /// Checks header, metadata, length and last chunk.
    fn check_snapshot(
        &mut self,
        index: LogIndex,
        bytes: u64,
    ) -> Result<Result<StoredSnapshotManifest, SnapshotCorruption>, StorageOpenError> {
        let file = DataFileName::snapshot(index);
        let name = format!("{}/{file}", self.directory);
        let corruption = |offset, problem: &str| {
            Ok(Err(SnapshotCorruption {
                index,
                file: name.clone(),
                offset,
                problem: problem.to_owned(),
            }))
        };
        let manifest = match self.read_start(file)? {
            DecodedSnapshotHeader::Good(manifest, Some(_)) if manifest.index == index => manifest,
            DecodedSnapshotHeader::Bad(offset, problem) => return corruption(offset, problem),
            _ => return corruption(0, "its head is that of another file"),
        };
        let metadata = manifest.metadata.len();
        let whole = manifest.checksum;
        if bytes < format::file_bytes(metadata, whole.bytes) {
            return corruption(bytes, "the file is cut short");
        }
        if whole.bytes > 0 {
            let last = (whole.bytes - 1) / CHUNK_BYTES as u64;
            let offset = format::frame_offset(metadata, last);
            if self.chunk(file, &manifest, last, whole.bytes)? != Some(whole.crc) {
                return corruption(offset, "the last chunk does not match its CRC");
            }
        }
        Ok(Ok(manifest))
    }

    /// The CRC of all data up to the end of a chunk, in a snapshot with `bytes` bytes of data; `None` if the chunk is
    /// corrupt.
    fn chunk(
        &mut self,
        file: DataFileName,
        manifest: &StoredSnapshotManifest,
        number: u64,
        bytes: u64,
    ) -> Result<Option<u32>, StorageOpenError> {
        let offset = format::frame_offset(manifest.metadata.len(), number);
        let data = self.read(file, offset, FRAME_BYTES)?;
        let length = format::chunk_length(bytes, number);
        Ok(format::decode_frame(chunk_id(manifest, number), length, &data).map(|(_, running)| running))
    }

    /// Makes the name of the file durable: it may have been renamed without an fsync of the directory. The content was fsynced
    /// before, and is not written again, because that may need space.
    fn make_durable(&mut self, manifest: &StoredSnapshotManifest) -> Result<(), StorageOpenError> {
        let file = DataFileName::snapshot(manifest.index);
        self.disk.execute(&DiskIoOp::Rename {
            file,
            head: Bytes::new(),
            to: file,
        })?;
        Ok(())
    }

    /// Continues an announced snapshot after the last chunk that is known to be on disk, or removes the file.
    fn resume(
        &mut self,
        bytes: u64,
        newest: LogIndex,
    ) -> Result<Option<IncomingSnapshotWriter>, StorageOpenError> {
        let incoming = match self.read_start(INCOMING) {
            Ok(DecodedSnapshotHeader::Good(manifest, Some(whole))) if manifest.index > newest => {
                self.resume_at(manifest, whole, bytes)?
            }
            // A file of another version is useless to this binary.
            Ok(_) | Err(StorageOpenError::Version { .. }) => None,
            Err(error) => return Err(error),
        };
        if incoming.is_none() {
            self.remove(INCOMING)?;
        }
        Ok(incoming)
    }

    /// Finds the offset at which an incomplete snapshot continues. Returns `None` if no data are known to be on disk.
    ///
    /// The last valid chunk does not count: if its write has failed, it is visible, but no later fsync writes it. The chunks before it are
    /// on disk, because a chunk is only written after the previous chunk was fsynced. They are checked when they are read.
    fn resume_at(
        &mut self,
        manifest: StoredSnapshotManifest,
        whole: SnapshotChecksum,
        bytes: u64,
    ) -> Result<Option<IncomingSnapshotWriter>, StorageOpenError> {
        let space = bytes.saturating_sub(format::data_start(manifest.metadata.len()));
        let most = whole.bytes.div_ceil(CHUNK_BYTES as u64);
        let mut last = space.div_ceil(FRAME_BYTES as u64).min(most);
        while let Some(number) = last.checked_sub(1) {
            last = number;
            if self.chunk(INCOMING, &manifest, number, whole.bytes)?.is_some() {
                break;
            }
        }
        let Some(fsynced) = last.checked_sub(1) else {
            return Ok(None);
        };
        let crc = self.chunk(INCOMING, &manifest, fsynced, whole.bytes)?;
        Ok(crc.map(|crc| IncomingSnapshotWriter::resumed(manifest, last * CHUNK_BYTES as u64, crc)))
    }
}
