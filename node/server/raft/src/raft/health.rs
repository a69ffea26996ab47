//! The runtime's reports about a member's disk, log and replicator. Followers pass them on to their leader with each response.

use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::LogIndex;
use raftlog_time::MonotonicTime;

use crate::message::{ReportedExecutor, StorageFullStatus};

/// A leader whose replicator has not executed for this long transfers leadership. A restart of the replicator, or a few failed attempts,
/// take less. Meanwhile the other replicators reach the same operation, and the leader learns whether they fail at it, too.
pub(super) const EXECUTION_FAILURE_TIMEOUT: Duration = Duration::from_secs(10);

/// After leadership was transferred, or an attempt at that, it does not move because of execution for this long.
pub(super) const EXECUTION_TRANSFER_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct LocalMemberHealth {
    pub(super) full: StorageFullStatus,
    /// A snapshot that ends after this entry would free space in the log.
    pub(super) wants_snapshot_after: Option<LogIndex>,
    /// Since when the disk has completed no write, once that exceeds the minimum election timeout.
    pub(super) stalled_since: Option<MonotonicTime>,
    /// Since when the replicator cannot execute operations.
    pub(super) execution_fails_since: Option<MonotonicTime>,
    /// Set while this member is unfit to lead. It is the earliest time of its next attempt to transfer leadership.
    pub(super) next_unfit_transfer: Option<MonotonicTime>,
    /// The highest feature level that the replicator supports, while it is connected.
    pub(super) replicator_level: Option<FeatureLevel>,
    pub(super) executor: ReportedExecutor,
    /// Clients watch the replicator.
    pub(super) is_watched: bool,
    /// The runtime has entries to append before leadership moves.
    pub(super) prepares_transfers: bool,
}

/// The resource that has no space for further entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExhaustedStorageKind {
    /// A disk is full.
    Disk,
    /// A log has reached its limit and cannot be compacted yet.
    Log,
}

impl StorageFullStatus {
    pub(super) fn shortage(self) -> Option<ExhaustedStorageKind> {
        match self {
            Self { disk: true, .. } => Some(ExhaustedStorageKind::Disk),
            Self { log: true, .. } => Some(ExhaustedStorageKind::Log),
            _ => None,
        }
    }
}
