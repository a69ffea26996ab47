//! Saves a snapshot to a separate file. The data are written to a temporary directory like an incoming snapshot, and
//! checked. When the snapshot is complete and on disk, it gets its final name. Until then, an existing file of that
//! name remains. Only its owner can read the file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use raftlog_model::ids::LogIndex;

use super::{INCOMING, SnapshotStore, SnapshotStoreRejection, StoredSnapshotManifest};
use crate::disk::{
    DataFileName, DiskBackend as _, DiskIoOp, DiskOpOutcome, FileSystemDiskBackend, LOCK_FILE,
};
use crate::error::StorageOpenError;

/// The suffix of the temporary directory next to the file.
const TEMPORARY_SUFFIX: &str = "part";

/// A snapshot cannot be saved.
#[derive(Debug, thiserror::Error)]
#[error("cannot save {}: {source}", path.display())]
pub struct SnapshotSaveError {
    /// The file.
    pub path: PathBuf,
    /// The reason.
    pub source: SnapshotSaveErrorKind,
}

/// Why a snapshot cannot be saved.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotSaveErrorKind {
    /// The path has no file name.
    #[error("it is a directory: give a file in it")]
    IsDirectory,
    /// The directory of the file is missing.
    #[error("there is no directory {}; make it first", .0.display())]
    NoDirectory(PathBuf),
    /// Another process, which is named, is saving to the same file.
    #[error("it is being saved by {0}: wait for it, or choose another name")]
    InUse(String),
    /// The temporary directory cannot be created.
    #[error("{directory}: {problem}; choose a directory that this user can write")]
    Unwritable {
        /// The temporary directory.
        directory: String,
        /// The error of the system.
        problem: String,
    },
    /// The data do not fit their manifest. The disk is fine, so another download may succeed.
    #[error("{0}; nothing was saved")]
    Rejected(#[from] SnapshotStoreRejection),
    /// The temporary file cannot be written or read back.
    #[error("{0}; nothing was saved")]
    Disk(#[source] StorageOpenError),
    /// The file cannot get its name.
    #[error("{0}; nothing was saved")]
    Rename(#[from] io::Error),
}

impl From<StorageOpenError> for SnapshotSaveErrorKind {
    fn from(error: StorageOpenError) -> Self {
        match error {
            StorageOpenError::InUse { holder, .. } => Self::InUse(holder),
            StorageOpenError::Directory { directory, problem } => Self::Unwritable { directory, problem },
            other => Self::Disk(other),
        }
    }
}

/// A snapshot that is being saved. If it is dropped before the end, it leaves no files.
#[derive(Debug)]
pub struct SnapshotFileWriter {
    path: PathBuf,
    temporary: PathBuf,
    disk: FileSystemDiskBackend,
    snapshots: SnapshotStore,
    index: LogIndex,
}

impl SnapshotFileWriter {
    /// Begins to save a snapshot, or continues after a process that was killed. Returns the offset from which data are
    /// needed.
    pub fn begin(path: &Path, manifest: &StoredSnapshotManifest) -> Result<(Self, u64), SnapshotSaveError> {
        let temporary = temporary_directory(path).map_err(|error| cannot_save(path, error))?;
        let disk = FileSystemDiskBackend::open(&temporary).map_err(|error| cannot_save(path, error))?;
        let mut disk = disk.with_private_files();
        let opened = begin(&mut disk, manifest).map_err(|error| cannot_save(path, error));
        let path = path.to_owned();
        let index = manifest.index;
        match opened {
            Ok((snapshots, offset)) => {
                let saving = Self {
                    path,
                    temporary,
                    disk,
                    snapshots,
                    index,
                };
                Ok((saving, offset))
            }
            Err(why) => {
                remove(&mut disk, &temporary);
                Err(why)
            }
        }
    }

    /// Takes the next data, in order and without gaps.
    pub fn receive(&mut self, offset: u64, data: &[u8]) -> Result<(), SnapshotSaveError> {
        let taken = self.snapshots.receive(offset, data);
        taken.map_err(|rejected| cannot_save(&self.path, rejected))?;
        self.write()
    }

    /// Completes the file after all data were received. On success, the file is on disk under its final name.
    pub fn finish(mut self) -> Result<(), SnapshotSaveError> {
        let whole = self.snapshots.finish();
        whole.map_err(|rejected| cannot_save(&self.path, rejected))?;
        self.write()?;
        let named = fs::rename(self.snapshots.file(self.index), &self.path).and_then(|()| {
            let directory = self
                .path
                .parent()
                .filter(|directory| !directory.as_os_str().is_empty());
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
        });
        named.map_err(|error| cannot_save(&self.path, error))
    }

    fn write(&mut self) -> Result<(), SnapshotSaveError> {
        let written = self.snapshots.write_now(&mut self.disk);
        written.map_err(|error| cannot_save(&self.path, error))
    }
}

impl Drop for SnapshotFileWriter {
    fn drop(&mut self) {
        remove(&mut self.disk, &self.temporary);
    }
}

fn cannot_save(path: &Path, failure: impl Into<SnapshotSaveErrorKind>) -> SnapshotSaveError {
    SnapshotSaveError {
        path: path.to_owned(),
        source: failure.into(),
    }
}

fn temporary_directory(path: &Path) -> Result<PathBuf, SnapshotSaveErrorKind> {
    let name = path.file_name().filter(|_| !path.is_dir());
    let name = name.ok_or(SnapshotSaveErrorKind::IsDirectory)?;
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    if let Some(directory) = directory.filter(|directory| !directory.is_dir()) {
        return Err(SnapshotSaveErrorKind::NoDirectory(directory.to_owned()));
    }
    let mut temporary = name.to_owned();
    temporary.push(".");
    temporary.push(TEMPORARY_SUFFIX);
    Ok(path.with_file_name(temporary))
}

/// Of the files that another process left, only an incomplete snapshot can continue. Complete snapshots belong to an
/// earlier call.
fn begin(
    disk: &mut FileSystemDiskBackend,
    manifest: &StoredSnapshotManifest,
) -> Result<(SnapshotStore, u64), StorageOpenError> {
    for index in finished(disk) {
        let file = DataFileName::snapshot(index);
        disk.execute(&DiskIoOp::Remove { file })?;
    }
    let (mut snapshots, _) = SnapshotStore::open(disk)?;
    let offset = snapshots
        .begin(manifest.clone(), super::SnapshotLengthMode::Announced)
        .map_err(|rejected| StorageOpenError::Identity(rejected.to_string()))?;
    Ok((snapshots, offset))
}

fn finished(disk: &mut FileSystemDiskBackend) -> Vec<LogIndex> {
    let Ok(DiskOpOutcome::Files(files)) = disk.execute(&DiskIoOp::List) else {
        return Vec::new();
    };
    let names = files.iter().map(|file| file.name.as_str());
    names.filter_map(DataFileName::parse_snapshot).collect()
}

/// Removes the temporary files, and no other files in the directory. A file that cannot be removed only takes disk space.
fn remove(disk: &mut FileSystemDiskBackend, temporary: &Path) {
    let left = finished(disk)
        .into_iter()
        .map(DataFileName::snapshot)
        .chain([INCOMING]);
    for file in left {
        let _ = disk.execute(&DiskIoOp::Remove { file });
    }
    let _ = fs::remove_file(temporary.join(LOCK_FILE));
    let _ = fs::remove_dir(temporary);
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_model::ids::Term;

    use super::*;
    use crate::snapshots::SnapshotFileError;
    use crate::snapshots::{SnapshotChecksum, SnapshotFile};

    fn data() -> Vec<u8> {
        (0..=250).cycle().take(700_000).collect()
    }

    fn manifest() -> StoredSnapshotManifest {
        let data = data();
        StoredSnapshotManifest {
            index: LogIndex(9),
            term: Term(2),
            metadata: Bytes::from_static(b"whose"),
            checksum: SnapshotChecksum {
                bytes: data.len() as u64,
                crc: crc32fast::hash(&data),
            },
        }
    }

    fn receive(saving: &mut SnapshotFileWriter, from: u64, to: u64) {
        let first = usize::try_from(from).unwrap();
        let last = usize::try_from(to).unwrap();
        let mut offset = from;
        for piece in data()[first..last].chunks(100_000) {
            saving.receive(offset, piece).unwrap();
            offset += piece.len() as u64;
        }
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn complete_file_replaces_the_previous_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        fs::write(&path, "the previous file").unwrap();
        let (mut saving, offset) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        assert_eq!(offset, 0);
        let busy = SnapshotFileWriter::begin(&path, &manifest()).unwrap_err();
        assert!(busy.to_string().contains("is being saved by process"), "{busy}");
        receive(&mut saving, 0, 700_000);
        assert_eq!(fs::read(&path).unwrap(), b"the previous file");
        saving.finish().unwrap();
        assert_eq!(names(directory.path()), ["backup"]);
        let file = SnapshotFile::open(&path).unwrap();
        assert_eq!(file.manifest(), &manifest());
        let mut seen = 0;
        file.check(&mut |bytes| seen = bytes).unwrap();
        assert_eq!(seen, 700_000);
        assert_eq!(file.read(5).unwrap()[..3], data()[5..8]);
    }

    #[test]
    fn incomplete_snapshot_leaves_no_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let (mut saving, _) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        receive(&mut saving, 0, 600_000);
        let why = saving.finish().unwrap_err();
        assert!(
            matches!(
                why.source,
                SnapshotSaveErrorKind::Rejected(SnapshotStoreRejection::OutOfOrder { expected: 600_000 })
            ),
            "{why}"
        );
        let (mut saving, _) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        receive(&mut saving, 0, 600_000);
        saving.receive(600_000, &vec![0; 100_000]).unwrap();
        let why = saving.finish().unwrap_err();
        assert!(
            matches!(
                why.source,
                SnapshotSaveErrorKind::Rejected(SnapshotStoreRejection::Mismatch)
            ),
            "{why}"
        );
        assert_eq!(names(directory.path()), [""; 0]);
        for (path, part) in [
            (directory.path().to_owned(), "is a directory"),
            (
                directory.path().join("none").join("backup"),
                "there is no directory",
            ),
        ] {
            let why = SnapshotFileWriter::begin(&path, &manifest()).unwrap_err();
            assert!(why.to_string().contains(part), "{why}");
        }
    }

    #[test]
    fn saving_continues_after_a_killed_process() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let (mut saving, _) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        receive(&mut saving, 0, 600_000);
        let left = directory.path().join("left");
        fs::rename(&saving.temporary, &left).unwrap();
        drop(saving);
        fs::rename(left, temporary_directory(&path).unwrap()).unwrap();
        let (mut saving, offset) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        assert_eq!(offset, crate::snapshots::CHUNK_BYTES as u64);
        receive(&mut saving, offset, 700_000);
        saving.finish().unwrap();
        SnapshotFile::open(&path).unwrap().check(&mut |_| {}).unwrap();
        assert_eq!(names(directory.path()), ["backup"]);
    }

    #[test]
    fn corruption_anywhere_is_reported_in_one_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let (mut saving, _) = SnapshotFileWriter::begin(&path, &manifest()).unwrap();
        receive(&mut saving, 0, 700_000);
        saving.finish().unwrap();
        let whole = fs::read(&path).unwrap();
        let problem = |content: &[u8]| {
            fs::write(&path, content).unwrap();
            let opened = SnapshotFile::open(&path);
            let why = opened.and_then(|file| file.check(&mut |_| {})).unwrap_err();
            let line = why.to_string();
            assert!(!line.contains('\n') && line.contains("backup"), "{why}");
            assert!(!matches!(why, SnapshotFileError::Io { .. }), "{why}");
            why
        };
        for at in [0, 9, 20, 30, 45, 514, 1_100, 300_000, whole.len() - 1] {
            let mut corrupt = whole.clone();
            corrupt[at] ^= 1;
            problem(&corrupt);
        }
        for length in [0, 8, 100, 512, 1_024, 1_100, 500_000, whole.len() - 1] {
            problem(&whole[..length]);
        }
        assert!(matches!(
            problem(b"#!/bin/sh"),
            SnapshotFileError::NotASnapshot(_)
        ));
        assert!(matches!(
            problem(&whole[..500_000]),
            SnapshotFileError::Corrupt { offset: 500_000, .. }
        ));
        let none = SnapshotFile::open(&directory.path().join("none")).unwrap_err();
        assert!(
            matches!(&none, SnapshotFileError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound),
            "{none}"
        );
        let directory = SnapshotFile::open(directory.path()).unwrap_err();
        assert!(matches!(directory, SnapshotFileError::NotAFile(_)), "{directory}");
    }
}
