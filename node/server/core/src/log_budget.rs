//! Limits on the size of a node's log, derived from the snapshot policy and the size of the volume.

use raftlog_model::ids::LogIndex;
use raftlog_storage::{DiskBackend, DiskIoOp, DiskOpOutcome, StorageOpenError};

use super::api::SnapshotPolicy;
use super::log_size::LogSizeEstimator;

/// By default, the log between two snapshots is at least this multiple of the size of the earlier snapshot. So writing the same state again
/// costs a fixed part of writing the log, however large the state is.
const LOG_PER_SNAPSHOT_SIZE: u64 = 4;
/// About the size of the default number of entries, with events of a few hundred bytes. Larger events then take no more space.
const SECOND_COPY_BYTES: u64 = 48 << 20;
/// Upper bound of the default for bytes between two snapshots.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
/// By default, this fraction of the volume lies between two snapshots. The log reaches back to the older of two snapshots, and the
/// replicator on the same volume keeps as much. Both allocate segments of a sixteenth of the volume; together they leave space.
const SNAPSHOTS_PER_VOLUME: u64 = 16;
/// The log may grow to this multiple of the bytes between two snapshots. In normal operation it reaches twice that size.
const LOG_BYTES_PER_SNAPSHOT: u64 = 3;
/// Entries in flight to one follower, and uncommitted entries, take at most this fraction of the bytes between two snapshots. The log
/// can exceed its limit by that much before all members know that it is full.
const IN_FLIGHT_PER_SNAPSHOT: u64 = 2;
/// [`LogSizeEstimator`] notes its running total this many times between two snapshots. Each note is called a mark, and has nothing to do with the
/// execution mark.
const MARKS_PER_SNAPSHOT: u64 = 16;
/// Maximum bytes between two marks if the log is compared with the size of a snapshot, which may be far below the limit in bytes.
const FINE_STRIDE: u64 = 256 << 10;

/// How much is appended between two snapshots. A snapshot is due when either limit is reached.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotInterval {
    /// The limit applies to the number of entries or to the number of operations, whichever is higher.
    pub(super) entries: u64,
    pub(super) bytes: u64,
    /// The limit on entries counts only once they take this multiple of the newest snapshot's size. 0 if the user has chosen another limit.
    pub(super) size_multiple: u64,
}

impl SnapshotInterval {
    /// Whether this many bytes count like the default limit on entries, in a log whose operations the replicator keeps too.
    pub(super) fn is_long_second_copy(self, bytes: u64) -> bool {
        self.size_multiple > 0 && bytes >= SECOND_COPY_BYTES
    }

    /// The bytes of log from which the limit on entries counts, after a snapshot of that size.
    pub(super) fn bytes_min(self, snapshot_bytes: u64) -> u64 {
        snapshot_bytes.saturating_mul(self.size_multiple)
    }
}

/// Limits on the size of the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogSizeBudget {
    snapshot_interval: SnapshotInterval,
}

impl LogSizeBudget {
    pub(super) fn new(policy: SnapshotPolicy, volume_bytes: u64) -> Self {
        let by_volume = SNAPSHOT_BYTES_MAX.min(volume_bytes / SNAPSHOTS_PER_VOLUME);
        let bytes = policy.every_bytes.unwrap_or(by_volume).max(1);
        let (entries, bytes, size_multiple) = match policy.every_operations {
            0 => (u64::MAX, u64::MAX, 0),
            SnapshotPolicy::DEFAULT_OPERATIONS => {
                (SnapshotPolicy::DEFAULT_OPERATIONS, bytes, LOG_PER_SNAPSHOT_SIZE)
            }
            operations => (operations, bytes, 0),
        };
        Self {
            snapshot_interval: SnapshotInterval {
                entries,
                bytes,
                size_multiple,
            },
        }
    }

    /// The budget for the volume that this disk is on.
    pub(super) fn of_disk(
        policy: SnapshotPolicy,
        disk: &mut dyn DiskBackend,
    ) -> Result<Self, StorageOpenError> {
        match disk.execute(&DiskIoOp::Volume)? {
            DiskOpOutcome::Volume(bytes) => Ok(Self::new(policy, bytes)),
            other => unreachable!("the result of Op::Volume is the volume's size, not {other:?}"),
        }
    }

    pub(super) fn snapshot_interval(&self) -> SnapshotInterval {
        self.snapshot_interval
    }

    /// Whether the log has no limit, because snapshots are off.
    pub(super) fn is_unlimited(&self) -> bool {
        self.log_bytes_max() == u64::MAX
    }

    /// Maximum size of the log on disk; `u64::MAX` if it is [unlimited](Self::is_unlimited).
    pub(super) fn log_bytes_max(&self) -> u64 {
        self.snapshot_interval
            .bytes
            .saturating_mul(LOG_BYTES_PER_SNAPSHOT)
    }

    /// Lowers a limit on entries in flight, or on uncommitted entries, to the value that the budget allows.
    pub(super) fn in_flight_bytes_max(&self, bytes_max: usize) -> usize {
        let part = usize::try_from(self.snapshot_interval.bytes / IN_FLIGHT_PER_SNAPSHOT);
        bytes_max.min(part.unwrap_or(usize::MAX)).max(1)
    }

    /// The size of an empty log whose first entry follows `base`.
    pub(super) fn log_size(&self, base: LogIndex) -> LogSizeEstimator {
        let stride = self.snapshot_interval.bytes / MARKS_PER_SNAPSHOT;
        match self.snapshot_interval.size_multiple {
            0 => LogSizeEstimator::new(base, stride),
            _ => LogSizeEstimator::new(base, stride.min(FINE_STRIDE)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_the_volume_unless_the_policy_sets_bytes() {
        let policy = |every_bytes| SnapshotPolicy {
            every_operations: 100,
            every_bytes,
        };
        for (every_bytes, volume, log) in [
            (None, 1 << 30, 3 * (64 << 20)),
            (None, 1 << 40, 3 << 30),
            (Some(1000), 1 << 40, 3000),
            (Some(0), 0, 3),
        ] {
            let log_budget = LogSizeBudget::new(policy(every_bytes), volume);
            assert_eq!(log_budget.log_bytes_max(), log);
            let in_flight = usize::try_from(log / 6).unwrap().clamp(1, 16 << 20);
            assert_eq!(log_budget.in_flight_bytes_max(16 << 20), in_flight);
        }
    }

    #[test]
    fn without_snapshots_the_log_is_unlimited() {
        let never = SnapshotPolicy {
            every_operations: 0,
            every_bytes: Some(1000),
        };
        let unlimited = LogSizeBudget::new(never, 1 << 30);
        assert_eq!(unlimited.log_bytes_max(), u64::MAX);
        assert_eq!(unlimited.in_flight_bytes_max(16 << 20), 16 << 20);
    }
}
