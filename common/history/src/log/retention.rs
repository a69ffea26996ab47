//! Decides how much of the log a cap keeps, beyond the operations that the node and this process need.
//!
//! Operations are dropped as soon as they exceed any of the limits. Only whole chunks are dropped, so up to a chunk and a segment more are
//! kept. Operations that are still needed are never dropped, and operations that exceed the share of the volume are never kept. Nor are
//! operations whose space others need: the node on the same volume, and several replicators on one host.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::RetentionCap;

/// The log takes at most about one of this many parts of the volume, even if the limits allow more.
const VOLUME_PARTS: u64 = 4;
/// How much is kept at most by a cap that names no limit.
const DEFAULT_BYTES_MAX: u64 = 4 << 30;
/// One of this many parts of the volume stays free, even if the limits allow more.
const FREE_PARTS: u64 = 8;
/// More than this need not stay free.
const FREE_BYTES_MAX: u64 = 1 << 30;
/// Number of ticks within the maximum age of operations.
const TICKS_PER_AGE: u32 = 64;
/// Shortest and longest interval between ticks.
const TICK_MIN: Duration = Duration::from_millis(100);
const TICK_MAX: Duration = Duration::from_secs(10);

/// The interval for [`ReplicatorLog::tick`](crate::ReplicatorLog::tick); `None` if the cap needs no ticks.
pub fn age_tick_interval(cap: RetentionCap) -> Option<Duration> {
    let age = cap.age?;
    Some((age / TICKS_PER_AGE).clamp(TICK_MIN, TICK_MAX))
}

/// The part of a log that a cap may drop.
pub(crate) fn allowance(cap: RetentionCap, log: &LogRetentionInputs) -> LogCompactionBounds {
    let beyond = |operations| log.commit.saturating_sub(operations);
    let through = cap
        .operations
        .map_or(OperationIndex(0), beyond)
        .max(log.expired_through);
    let names_limit = cap.operations.is_some() || cap.age.is_some() || cap.bytes.is_some();
    let limit = if names_limit {
        cap.bytes
    } else {
        Some(log.trailing_bytes)
    };
    LogCompactionBounds {
        through,
        keep_bytes: limit.unwrap_or(u64::MAX),
        room_bytes: if log.disk_full { 0 } else { log.room_bytes },
    }
}

/// How near an operation is to the first limit that it will reach, from 0 to 1. The volume is always such a limit.
#[expect(clippy::cast_precision_loss, reason = "a ratio needs few digits")]
pub(crate) fn used(cap: RetentionCap, log: &LogRetentionInputs, distance: DistanceFromTail) -> f64 {
    let ratio = |used: f64, limit: f64| if used < limit { used / limit } else { 1.0 };
    let allowance = allowance(cap, log);
    let bytes_max = allowance.keep_bytes.min(allowance.room_bytes);
    let by_operations = cap
        .operations
        .map(|max| ratio(distance.operations as f64, max as f64));
    let by_age = cap
        .age
        .map(|max| ratio(distance.age.as_secs_f64(), max.as_secs_f64()));
    let by_bytes = ratio(distance.bytes as f64, bytes_max as f64);
    by_operations.into_iter().chain(by_age).fold(by_bytes, f64::max)
}

/// How far an operation is from the end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DistanceFromTail {
    pub(crate) operations: u64,
    /// The size on disk of the operations after it.
    pub(crate) bytes: u64,
    pub(crate) age: Duration,
}

/// The share of a volume that the log may take for the sake of clients, in bytes.
pub(crate) fn share_of(volume_bytes: u64) -> u64 {
    volume_bytes / VOLUME_PARTS
}

/// The size of a cap that names no limit, in bytes.
pub(crate) fn default_bytes(volume_bytes: u64) -> u64 {
    share_of(volume_bytes).min(DEFAULT_BYTES_MAX)
}

/// Maximum size of a log that is kept for clients, in bytes: its share, or less if the volume lacks free space.
pub(crate) fn room_bytes(volume_bytes: u64, log_bytes: u64, free_bytes: u64) -> u64 {
    let share = share_of(volume_bytes);
    let must_stay_free = (volume_bytes / FREE_PARTS).min(FREE_BYTES_MAX);
    match must_stay_free.checked_sub(free_bytes) {
        None | Some(0) => share,
        Some(lacking) => share.min(log_bytes.saturating_sub(lacking)),
    }
}

/// The size of a log, and the limits that do not depend on flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LogRetentionInputs {
    pub(crate) commit: OperationIndex,
    /// Operations up to here are older than the limit.
    pub(crate) expired_through: OperationIndex,
    /// The size of a cap that names no limit.
    pub(crate) trailing_bytes: u64,
    /// How much the volume has room for.
    pub(crate) room_bytes: u64,
    pub(crate) disk_full: bool,
}

/// Operations that may be dropped, unless they are needed. It is enough that one of the fields covers an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogCompactionBounds {
    /// Operations up to this index.
    pub(crate) through: OperationIndex,
    /// Operations followed by at least this many bytes of the log.
    pub(crate) keep_bytes: u64,
    /// Operations followed by at least this many bytes, because the volume has no room for them.
    pub(crate) room_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogRetentionInputs = LogRetentionInputs {
        commit: OperationIndex(1000),
        expired_through: OperationIndex(0),
        trailing_bytes: 64,
        room_bytes: 1000,
        disk_full: false,
    };

    fn limits(operations: Option<u64>, bytes: Option<u64>) -> RetentionCap {
        RetentionCap {
            operations,
            bytes,
            age: None,
        }
    }

    #[test]
    fn retention_limits_decide_the_allowance() {
        let aged = RetentionCap {
            age: Some(Duration::from_secs(9)),
            ..RetentionCap::default()
        };
        let none = RetentionCap::default();
        let all = u64::MAX;
        for (name, retention, log, (through, keep_bytes, room_bytes)) in [
            ("no limit", none, LOG, (0, 64, 1000)),
            ("operations", limits(Some(10), None), LOG, (990, all, 1000)),
            ("no operation", limits(Some(0), None), LOG, (1000, all, 1000)),
            (
                "more operations than there are",
                limits(Some(1001), None),
                LOG,
                (0, all, 1000),
            ),
            ("bytes", limits(None, Some(500)), LOG, (0, 500, 1000)),
            (
                "more bytes than there is room for",
                limits(None, Some(5000)),
                LOG,
                (0, 5000, 1000),
            ),
            ("either", limits(Some(10), Some(500)), LOG, (990, 500, 1000)),
            (
                "age",
                aged,
                LogRetentionInputs {
                    expired_through: OperationIndex(70),
                    ..LOG
                },
                (70, all, 1000),
            ),
            (
                "age and operations",
                RetentionCap {
                    operations: Some(10),
                    ..aged
                },
                LogRetentionInputs {
                    expired_through: OperationIndex(70),
                    ..LOG
                },
                (990, all, 1000),
            ),
            (
                "age and operations, of which age counts",
                RetentionCap {
                    operations: Some(950),
                    ..aged
                },
                LogRetentionInputs {
                    expired_through: OperationIndex(70),
                    ..LOG
                },
                (70, all, 1000),
            ),
            (
                "a full disk",
                limits(Some(10), None),
                LogRetentionInputs {
                    disk_full: true,
                    ..LOG
                },
                (990, all, 0),
            ),
        ] {
            let expected = LogCompactionBounds {
                through: OperationIndex(through),
                keep_bytes,
                room_bytes,
            };
            assert_eq!(allowance(retention, &log), expected, "{name}");
        }
    }

    #[test]
    fn the_nearest_limit_decides_how_much_retention_is_used() {
        let distance = DistanceFromTail {
            operations: 10,
            bytes: 16,
            age: Duration::from_secs(9),
        };
        let aged = RetentionCap {
            age: Some(Duration::from_secs(12)),
            ..limits(Some(100), None)
        };
        let full = LogRetentionInputs {
            disk_full: true,
            ..LOG
        };
        for (name, retention, log, expected) in [
            ("the default", RetentionCap::default(), LOG, 0.25),
            ("operations", limits(Some(20), Some(160)), LOG, 0.5),
            ("bytes", limits(Some(100), Some(20)), LOG, 0.8),
            ("the volume", limits(Some(10_000), None), LOG, 0.016),
            ("age", aged, LOG, 0.75),
            ("beyond a limit", limits(Some(0), None), LOG, 1.0),
            ("a full disk", aged, full, 1.0),
        ] {
            let used = used(retention, &log, distance);
            assert!((used - expected).abs() < 1e-9, "{name}: {used}");
        }
    }

    #[test]
    fn volume_limits_the_log_that_is_kept_for_clients() {
        const GIB: u64 = 1 << 30;
        for (volume, log, free, room) in [
            (800, 0, 800, 200),
            (800, 200, 100, 200),
            (800, 200, 99, 199),
            (800, 200, 0, 100),
            (800, 50, 0, 0),
            // A large volume need not have an eighth free.
            (80 * GIB, 10 * GIB, GIB, 20 * GIB),
            (80 * GIB, 10 * GIB, 0, 9 * GIB),
        ] {
            assert_eq!(
                room_bytes(volume, log, free),
                room,
                "log of {log} on a volume of {volume} with {free} free"
            );
        }
        assert_eq!(
            [16 * GIB, 8 * GIB, 99 * GIB].map(default_bytes),
            [4 * GIB, 2 * GIB, 4 * GIB]
        );
    }

    #[test]
    fn tick_interval_depends_on_the_age_limit() {
        for (age, interval) in [
            (None, None),
            (Some(0), Some(TICK_MIN)),
            (Some(64), Some(Duration::from_secs(1))),
            (Some(u64::MAX), Some(TICK_MAX)),
        ] {
            let age = age.map(Duration::from_secs);
            let retention = RetentionCap {
                age,
                ..RetentionCap::default()
            };
            assert_eq!(age_tick_interval(retention), interval, "{age:?}");
        }
    }
}
