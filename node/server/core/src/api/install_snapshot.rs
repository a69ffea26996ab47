//! The messages of an InstallSnapshot transfer between a leader and a follower. The runtime adds and checks the cluster ID.

use bytes::Bytes;
use raftlog_model::ids::{LogIndex, MemberId, Term};
use raftlog_storage::snapshots::StoredSnapshotManifest;

use super::history::HistoryOffer;

/// Identifies a snapshot across members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotId {
    /// Index of the last entry that it covers.
    pub index: LogIndex,
    /// CRC-32 of its data: two members may each have taken a snapshot at the same index.
    pub crc: u32,
}

impl SnapshotId {
    /// The ID of the snapshot with this manifest.
    pub fn of(manifest: &StoredSnapshotManifest) -> Self {
        Self {
            index: manifest.index,
            crc: manifest.checksum.crc,
        }
    }
}

/// A message from the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstallSnapshot {
    /// The leader.
    pub from: MemberId,
    /// The follower.
    pub to: MemberId,
    /// The leader's term.
    pub term: Term,
    /// The part of the transfer that this message carries.
    pub part: SnapshotPart,
    /// Only with an offer.
    pub history: Option<Box<HistoryOffer>>,
}

/// The parts of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotPart {
    /// Begins or resumes a transfer. The response gives the offset at which data start.
    Offer(StoredSnapshotManifest),
    /// A chunk of the data.
    Data {
        /// The snapshot that it belongs to.
        id: SnapshotId,
        /// Offset of the first byte.
        offset: u64,
        /// At most 1 MiB.
        data: Bytes,
    },
}

/// A response from the follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstallSnapshotResponse {
    /// The follower.
    pub from: MemberId,
    /// The leader.
    pub to: MemberId,
    /// The follower's term.
    pub term: Term,
    /// The snapshot that the response is about.
    pub id: SnapshotId,
    /// The state of the transfer at the follower.
    pub status: InstallSnapshotStatus,
}

/// A follower's response to a part of a transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstallSnapshotStatus {
    /// The follower accepts an offer: the leader sends data from this offset on.
    ResumeAt(u64),
    /// This many bytes are on the follower's disk.
    Received(u64),
    /// The follower's log contains everything that the snapshot covers, or starts after it.
    Installed,
    /// The follower rejects the snapshot. The leader prints the reason in its log.
    Rejected(String),
}
