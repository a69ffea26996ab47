//! The interface between the log and a disk: operations as plain data, and the trait that executes them.

mod directory_lock;
mod disk_thread;
mod file_disk;
mod file_name;
mod in_place;
mod page_cache;
mod presence;
mod private_directory;
mod reserve_file;
mod scanner;
#[cfg(any(test, feature = "simulation"))]
pub mod simulated;
mod small_file_reserve;
mod zeros;

use bytes::Bytes;
use thiserror::Error;

pub use directory_lock::{DirectoryLock, LOCK_FILE, LOCK_WAIT_MAX};
pub use disk_thread::{DiskCallbacks, DiskCompletion, DiskThread};
pub use file_disk::FileSystemDiskBackend;
pub use file_name::DataFileName;
pub use private_directory::{PRIVATE_DIRECTORY_MODE, create_private_directory};
pub use scanner::BackgroundDiskReader;

/// The size of a sector in bytes. A disk writes a sector completely or not at all.
pub(crate) const SECTOR: usize = 512;
/// The size of a sector, for offsets in files.
pub(crate) const SECTOR_BYTES: u64 = 512;

/// An operation on the disk. It is complete only when its changes survive a power failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskIoOp {
    /// Writes `data` at `offset` of an existing file with a single write, then calls `fdatasync`.
    Write {
        /// The file.
        file: DataFileName,
        /// The offset in bytes.
        offset: u64,
        /// The pieces to write, one after the other.
        data: Vec<Bytes>,
    },
    /// Creates a file, or truncates an existing file. Writes `head`, then zeros up to `length`, and fsyncs the file
    /// and the directory.
    Create {
        /// The file.
        file: DataFileName,
        /// Its first bytes.
        head: Bytes,
        /// Its length, including `head`.
        length: u64,
    },
    /// Writes zeros from `from` to `to` of an existing file, and fsyncs it with its length.
    Fill {
        /// The file.
        file: DataFileName,
        /// The first byte.
        from: u64,
        /// The end, exclusive.
        to: u64,
    },
    /// Reads up to `length` bytes at `offset`; fewer at the end of the file.
    Read {
        /// The file.
        file: DataFileName,
        /// The offset in bytes.
        offset: u64,
        /// The number of bytes.
        length: usize,
    },
    /// Like [`DiskIoOp::Read`], but nothing waits for it. The [`DiskThread`] passes it to a [`BackgroundDiskReader`].
    Scan {
        /// The file.
        file: DataFileName,
        /// The offset in bytes.
        offset: u64,
        /// The number of bytes.
        length: usize,
    },
    /// Creates a file or replaces it as a whole: writes and fsyncs a temporary file, renames it, and fsyncs the
    /// directory.
    Replace {
        /// The file.
        file: DataFileName,
        /// Its complete new content.
        data: Bytes,
    },
    /// Overwrites the first bytes of an existing file with `head` and fsyncs it with its length. Then renames it to
    /// `to`, which replaces an existing file of that name, and fsyncs the directory.
    Rename {
        /// The file.
        file: DataFileName,
        /// Its new first bytes.
        head: Bytes,
        /// Its new name.
        to: DataFileName,
    },
    /// Removes a file if it exists, and fsyncs the directory.
    Remove {
        /// The file.
        file: DataFileName,
    },
    /// Lists the regular files of the directory.
    List,
    /// Returns the size of the volume.
    Volume,
}

/// The result of an [`DiskIoOp`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskOpOutcome {
    /// The changes are made and fsynced.
    Done,
    /// Like [`DiskOpOutcome::Done`], for a write to a segment. The disk has used space of the reserve segment, which has to be created again.
    DoneInReserve,
    /// The result of [`DiskIoOp::Read`] and [`DiskIoOp::Scan`].
    Data(Bytes),
    /// The result of [`DiskIoOp::List`], in any order. It may include files of other applications.
    Files(Vec<FileInfo>),
    /// The result of [`DiskIoOp::Volume`]: the size in bytes.
    Volume(u64),
}

/// A listed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// Its name in the directory.
    pub name: String,
    /// Its length in bytes. For the reserve segment, only space that is really held counts.
    pub bytes: u64,
}

/// The kind of a failure, as far as the log handles it differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// There was no space (`ENOSPC`, `EDQUOT`) before anything counted as written. The operation can be retried later.
    Full,
    /// The file does not exist.
    Missing,
    /// Files in use have vanished from the directory, so what is written does not survive a restart.
    Lost,
    /// Any other failure. After a failed fsync the content of the disk is unknown, so the operation must not be retried.
    Failed,
}

/// A failed [`DiskIoOp`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct DiskError {
    /// Its kind.
    pub kind: DiskErrorKind,
    /// One line: the attempted operation, the file, and the error of the system.
    pub message: String,
}

/// Executes [`DiskIoOp`]s, one after the other.
pub trait DiskBackend {
    /// Executes the operation, and returns when its changes are durable.
    fn execute(&mut self, op: &DiskIoOp) -> Result<DiskOpOutcome, DiskError>;

    /// The name of the directory in messages.
    fn directory(&self) -> String {
        "data directory".to_owned()
    }

    /// Whether a file keeps its blocks when it is overwritten, so that this needs no space. It does on most file
    /// systems.
    fn is_overwritten_in_place(&mut self, _file: DataFileName) -> bool {
        true
    }

    /// Copies a file that is not overwritten in place to a file that is, if there is space for it. Only for use while
    /// the log is opened.
    fn overwrite_in_place(&mut self, _file: DataFileName) -> Result<(), DiskError> {
        Ok(())
    }
}
