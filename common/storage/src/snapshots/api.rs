//! The types that the callers of [`SnapshotStore`](super::SnapshotStore) use.

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, Term};

/// The length and CRC-32 of a snapshot's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotChecksum {
    /// The length in bytes.
    pub bytes: u64,
    /// The CRC-32 of all data.
    pub crc: u32,
}

/// Whether the length of a snapshot's data is known when the snapshot begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotLengthMode {
    /// [`StoredSnapshotManifest::checksum`] has the length and the CRC, as for a snapshot that is received. The data are checked against them, and an
    /// incomplete snapshot survives a restart.
    Announced,
    /// Length and CRC follow from the data, as for a snapshot that is being taken.
    Unknown,
}

/// The description of a snapshot, without its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSnapshotManifest {
    /// The index of the last entry in the snapshot.
    pub index: LogIndex,
    /// The term of that entry.
    pub term: Term,
    /// Metadata of the caller, at most [`METADATA_BYTES_MAX`](super::METADATA_BYTES_MAX).
    pub metadata: Bytes,
    /// The length and CRC of its data.
    pub checksum: SnapshotChecksum,
}

/// The reason why a request was rejected. Unless stated otherwise, nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotStoreRejection {
    /// A snapshot at this index or later already exists.
    #[error("a snapshot at index {newest} is here already")]
    Outdated {
        /// The index of the newest snapshot.
        newest: LogIndex,
    },
    /// The metadata or data exceed their maximum length.
    #[error("the snapshot exceeds the maximum size")]
    TooLong,
    /// No snapshot was begun.
    #[error("no snapshot was begun")]
    NotBegun,
    /// Data must arrive in order and without gaps, up to the announced length.
    #[error("data at offset {expected} come next")]
    OutOfOrder {
        /// The offset of the next data.
        expected: u64,
    },
    /// The data do not match the announced length and CRC. The received data are removed.
    #[error("the data do not match the length and CRC that were announced")]
    Mismatch,
    /// Too much data is waiting for the disk.
    #[error("too much data is waiting to be written to disk")]
    Busy,
    /// The snapshot does not exist, or is shorter than the offset.
    #[error("there is no such snapshot, or it is shorter")]
    Missing,
}

/// A corrupt snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotCorruption {
    /// The index of the snapshot.
    pub index: LogIndex,
    /// The file, including its directory.
    pub file: String,
    /// The offset in bytes.
    pub offset: u64,
    /// The problem at that offset.
    pub problem: String,
}

impl std::fmt::Display for SnapshotCorruption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            file,
            offset,
            problem,
            ..
        } = self;
        write!(
            f,
            "{file} is corrupt at offset {offset}: {problem}: check the disk"
        )
    }
}

/// An event that the caller must handle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotStoreEvent {
    /// This many bytes of the incoming snapshot survive a power failure.
    Fsynced(u64),
    /// The snapshot at this index is complete and survives a power failure.
    Saved(LogIndex),
    /// The response to [`SnapshotStore::read`](super::SnapshotStore::read): data from the requested offset to the end of its
    /// chunk.
    Read {
        /// The ID from the request.
        id: u64,
        /// Empty only at the end of the data.
        data: Bytes,
    },
    /// The snapshot was removed before the read, because newer snapshots exist.
    Gone {
        /// The ID from the request.
        id: u64,
    },
    /// The snapshot is corrupt, and no longer used.
    Corrupt {
        /// The ID from the request.
        id: u64,
        /// The corruption.
        corruption: SnapshotCorruption,
    },
    /// The disk is full: the incoming snapshot waits until [`SnapshotStore::retry`](super::SnapshotStore::retry) leads to
    /// `Full(false)`.
    Full(bool),
}
