//! Errors. Each is one line: the failure, where it is, and what to do.

use thiserror::Error;

use crate::disk::{DiskError, DiskErrorKind};

/// The reason why a data directory cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StorageOpenError {
    /// Another process uses it.
    #[error("data directory {directory} is in use by {holder}: stop it, or choose another --data-dir")]
    InUse {
        /// The directory.
        directory: String,
        /// `process 123`, or `another process`.
        holder: String,
    },
    /// It cannot be created, read or written.
    #[error(
        "cannot use data directory {directory}: {problem}: make it a directory that this user can write, or choose another --data-dir"
    )]
    Directory {
        /// The directory.
        directory: String,
        /// The error of the system.
        problem: String,
    },
    /// It belongs to another member.
    #[error(
        "{file} belongs to member {found:016x}, not to {expected:016x}: put the right data directory in place"
    )]
    Foreign {
        /// The file, including its directory.
        file: String,
        /// The owner in the file.
        found: u64,
        /// The expected owner.
        expected: u64,
    },
    /// Another version wrote it.
    #[error(
        "{file} has format version {found}, this binary reads version {expected}: run the binary that wrote it"
    )]
    Version {
        /// The file, including its directory.
        file: String,
        /// The version in the file.
        found: u32,
        /// The version that this binary supports.
        expected: u32,
    },
    /// Data that were fsynced are corrupt. They are never repaired automatically, because the lost records may have been
    /// acknowledged.
    #[error(
        "{file} is corrupt at offset {offset}: {problem}: check the disk; to replace this member, which loses the operations that no other \
         member has, move its data directory away and start it empty"
    )]
    Corrupt {
        /// The file, including its directory.
        file: String,
        /// The offset in bytes.
        offset: u64,
        /// The problem at that offset.
        problem: String,
    },
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory belongs to another node, binary or cluster.
    #[error("{0}")]
    Identity(String),
}

impl StorageOpenError {
    /// The error as part of a log line. Released log lines keep their words, because people alert on them.
    pub fn log_text(&self) -> String {
        match self {
            Self::InUse { directory, holder } => {
                format!(
                    "data folder {directory} is in use by {holder}: stop it, or choose another --data-dir"
                )
            }
            other => other.to_string(),
        }
    }
}

/// Why the caller of [`crate::Wal::open`] rejects what the log contains. Its text is a phrase.
pub type WalContentRejection = Box<dyn std::error::Error + Send + Sync>;

/// A problem at an offset of the log. It becomes a phrase of [`StorageOpenError::Corrupt`] or [`FatalStorageError::Corrupt`].
#[derive(Debug, Error)]
pub(crate) enum WalCorruptionKind {
    #[error("the file ends here, but was longer")]
    FileShortened,
    #[error("the segment's header is corrupt")]
    SegmentHeader,
    #[error("batch {0} is corrupt or missing")]
    BatchLost(u64),
    #[error("batch {0} does not follow the batch before")]
    BatchUnlinked(u64),
    #[error("batch {0} does not begin here")]
    BatchElsewhere(u64),
    #[error("found batch {found} instead of batch {expected}")]
    BatchMismatch { found: u64, expected: u64 },
    #[error("a sector of a batch is missing")]
    SectorMissing,
    #[error("a batch does not match its CRC")]
    BatchCrc,
    #[error("a part of a batch does not match its CRC")]
    ExcerptCrc,
    #[error("record {0} is not where the map of its segment says")]
    RecordElsewhere(u64),
    #[error("an item is cut short")]
    ItemTruncated,
    #[error("unknown item kind {0}")]
    ItemKind(u8),
    #[error("it ends at record {last}, but is truncated at {from}")]
    TruncatedAfterEnd { last: u64, from: u64 },
    #[error("record {index} does not follow {last}")]
    RecordOutOfOrder { index: u64, last: u64 },
    #[error("record {index} contains index {own}")]
    IndexMismatch { index: u64, own: u64 },
    #[error("record {0}: {1:#}")]
    Undecodable(u64, WalContentRejection),
    #[error("{0:#}")]
    Rejected(WalContentRejection),
}

/// A file was deleted, moved or replaced while the process used it. Report the error and exit.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "data directory {directory} has lost {file}, which was deleted, moved or replaced while in use, so nothing more is stored: put the \
     data back, or, if you can lose the operations that no other member has, move the rest away and start with an empty directory"
)]
pub struct FilesLostError {
    /// The directory.
    pub directory: String,
    /// The first file that was missed.
    pub file: String,
}

/// The log can no longer be used: report the error and exit. After a failed write or fsync, the content of the disk is
/// unknown until the next start has checked it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FatalStorageError {
    /// A read, a write or an fsync failed.
    #[error("{0}: the content of the disk is unknown until the next start; check the disk and start again")]
    Disk(#[source] DiskError),
    /// Files have vanished from the data directory.
    #[error(transparent)]
    Lost(DiskError),
    /// A read returned other data than were written.
    #[error("{file} is corrupt at offset {offset}: {problem}: check the disk and start again")]
    Corrupt {
        /// The file, including its directory.
        file: String,
        /// The offset in bytes.
        offset: u64,
        /// The problem at that offset.
        problem: String,
    },
    /// Like [`FatalStorageError::Corrupt`], for a log with checkpoints. Its next start may skip the corrupt offset, so this error already gives the
    /// advice that a start would give.
    #[error(transparent)]
    CorruptHistory(StorageOpenError),
}

impl From<DiskError> for FatalStorageError {
    fn from(error: DiskError) -> Self {
        match error.kind {
            DiskErrorKind::Lost => Self::Lost(error),
            _ => Self::Disk(error),
        }
    }
}

impl From<FatalStorageError> for StorageOpenError {
    fn from(fatal: FatalStorageError) -> Self {
        match fatal {
            FatalStorageError::Disk(error) | FatalStorageError::Lost(error) => Self::Disk(error),
            FatalStorageError::Corrupt {
                file,
                offset,
                problem,
            } => Self::Corrupt {
                file,
                offset,
                problem,
            },
            FatalStorageError::CorruptHistory(error) => error,
        }
    }
}
