//! A snapshot in a separate file with any name: a copy that was saved, or a file from a data directory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::Bytes;
use crc32fast::Hasher;

use super::chunk::{data_of, locate};
use super::format::{self, DecodedSnapshotHeader, SNAPSHOT_VERSION, START_BYTES_MAX};
use super::{SnapshotChecksum, StoredSnapshotManifest};

/// A snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFileError {
    /// The system cannot read it. Its content may be fine.
    #[error("cannot read {file}: {source}")]
    Io {
        /// The file.
        file: String,
        /// The error of the system.
        source: io::Error,
    },
    /// The snapshot has changed or missing bytes.
    #[error("{file} is corrupt at offset {offset}: {problem}: use another copy")]
    Corrupt {
        /// The file.
        file: String,
        /// The offset in bytes.
        offset: u64,
        /// The problem at that offset.
        problem: String,
    },
    /// Another version wrote it.
    #[error(
        "{file} has format version {found}, this binary reads version {SNAPSHOT_VERSION}: use the binary that wrote it"
    )]
    Version {
        /// The file.
        file: String,
        /// The version in the file.
        found: u32,
    },
    /// It is a directory, a pipe or a device.
    #[error("{0} is not a regular file: give the file of a snapshot")]
    NotAFile(String),
    /// The file is not a snapshot.
    #[error("{0} is not a snapshot of this system: check the name")]
    NotASnapshot(String),
    /// Its writer stopped before the end.
    #[error("{0} is a snapshot that was never finished: use another")]
    Unfinished(String),
}

/// The file, open for reading.
#[derive(Debug)]
pub struct SnapshotFile {
    file: File,
    name: String,
    manifest: StoredSnapshotManifest,
}

impl SnapshotFile {
    /// Opens the file and checks its header, metadata and length.
    pub fn open(path: &Path) -> Result<Self, SnapshotFileError> {
        let name = path.display().to_string();
        let cannot = |source| SnapshotFileError::Io {
            file: name.clone(),
            source,
        };
        let file = File::open(path).map_err(cannot)?;
        let metadata = file.metadata().map_err(cannot)?;
        if !metadata.is_file() {
            return Err(SnapshotFileError::NotAFile(name));
        }
        let bytes = metadata.len();
        let start = read(&file, 0, START_BYTES_MAX).map_err(cannot)?;
        let manifest = match format::decode_start(&start) {
            DecodedSnapshotHeader::Good(manifest, Some(_)) => manifest,
            DecodedSnapshotHeader::Good(_, None) => return Err(SnapshotFileError::Unfinished(name)),
            DecodedSnapshotHeader::Version(found) => {
                return Err(SnapshotFileError::Version { file: name, found });
            }
            DecodedSnapshotHeader::Bad(..) if !format::is_snapshot(&start) => {
                return Err(SnapshotFileError::NotASnapshot(name));
            }
            DecodedSnapshotHeader::Bad(offset, problem) => return Err(corrupt(&name, offset, problem)),
        };
        let length = format::file_bytes(manifest.metadata.len(), manifest.checksum.bytes);
        if bytes < length {
            let problem = format!("the file is cut short: it had {length} bytes");
            return Err(corrupt(&name, bytes, &problem));
        }
        Ok(Self { file, name, manifest })
    }

    /// The path that was passed to [`SnapshotFile::open`].
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The description of the snapshot.
    pub fn manifest(&self) -> &StoredSnapshotManifest {
        &self.manifest
    }

    /// Reads and checks the data from this offset to the end of its chunk. Empty only at the end of the data.
    pub fn read(&self, offset: u64) -> Result<Bytes, SnapshotFileError> {
        let (number, _) = locate(offset);
        let length = format::chunk_length(self.manifest.checksum.bytes, number);
        let at = format::frame_offset(self.manifest.metadata.len(), number);
        let chunk =
            read(&self.file, at, format::frame_bytes(length)).map_err(|source| SnapshotFileError::Io {
                file: format!("{} at offset {at}", self.name),
                source,
            })?;
        data_of(&self.manifest, offset, &chunk).map_err(|(at, problem)| corrupt(&self.name, at, &problem))
    }

    /// Reads and checks all data. Calls `seen` with the number of bytes that are checked so far.
    pub fn check(&self, seen: &mut dyn FnMut(u64)) -> Result<(), SnapshotFileError> {
        let whole = self.manifest.checksum;
        let mut crc = Hasher::new();
        let mut offset = 0;
        while offset < whole.bytes {
            let data = self.read(offset)?;
            crc.update(&data);
            offset += data.len() as u64;
            seen(offset);
        }
        let found = SnapshotChecksum {
            bytes: offset,
            crc: crc.finalize(),
        };
        if found != whole {
            let problem = "its data as a whole do not match their CRC";
            return Err(corrupt(&self.name, 0, problem));
        }
        Ok(())
    }
}

/// Reads up to `length` bytes; fewer at the end of the file.
fn read(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let mut buffer = vec![0; length];
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.into())
}

fn corrupt(name: &str, offset: u64, problem: &str) -> SnapshotFileError {
    SnapshotFileError::Corrupt {
        file: name.to_owned(),
        offset,
        problem: problem.to_owned(),
    }
}
