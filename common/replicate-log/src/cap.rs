//! The cap on a replicator's history.

use std::time::Duration;

use raftlog_proto::v1;

/// The limits beyond which a replicator drops its oldest operations. The first that is reached applies. Without any, the size of its
/// volume decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RetentionCap {
    /// Maximum number of committed operations.
    pub operations: Option<u64>,
    /// Maximum time since the commit.
    pub age: Option<Duration>,
    /// Maximum size on disk, in bytes.
    pub bytes: Option<u64>,
}

impl From<RetentionCap> for v1::RetentionCap {
    fn from(cap: RetentionCap) -> Self {
        Self {
            operations: cap.operations,
            age_milliseconds: cap
                .age
                .map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            bytes: cap.bytes,
        }
    }
}

impl From<v1::RetentionCap> for RetentionCap {
    fn from(cap: v1::RetentionCap) -> Self {
        Self {
            operations: cap.operations,
            age: cap.age_milliseconds.map(Duration::from_millis),
            bytes: cap.bytes,
        }
    }
}
