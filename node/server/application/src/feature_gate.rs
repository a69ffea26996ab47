//! The gate for the features of level 6. An *old archiver* does not support that level, and would damage its archive if it met one of them.
//! So the two exclude each other, and the first to come wins:
//!
//! - Once an entry has used such a feature, members reject old archivers for ever.
//! - Until then, the call of an old archiver closes the gate for [`OLD_ARCHIVER_HOLD`], or until a newer archiver calls.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raftlog_raft::feature::FeatureLevel;
use raftlog_time::{MonotonicTime, UnixMicros};

use crate::attributes::EncodedSubjectAndHeaders;
use crate::entry::Submission;
use crate::expiry::EXPIRE_SUBJECT;
use crate::schedule::SCHEDULE_PREFIX;
use crate::table::KvTableGroupChange;

/// A daily archiver keeps the gate closed, even if it misses a run.
pub const OLD_ARCHIVER_HOLD: Duration = Duration::from_hours(48);
/// The first bytes of all keys that a consumer can have at feature level 5.
const UNGATED_KEYS: &[u8] = b"spqwluedrh";

/// Whether the features of level 6 may be used now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FeatureGate {
    /// There is a [`FeatureGateBlocker`].
    #[default]
    Closed,
    /// They may. The gate stays open once one of them is in the log.
    Open,
}

impl FeatureGate {
    /// Whether it is [`Self::Open`].
    pub fn is_open(self) -> bool {
        self == Self::Open
    }
}

/// Why the gate is closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeatureGateBlocker {
    /// Feature level 6 is not committed.
    Level,
    /// An old archiver has called recently.
    OldArchiver {
        /// As in [`ArchiverCall`]. The log does not store it, so it is unknown after a restart of all members.
        name: Option<Arc<str>>,
    },
}

impl fmt::Display for FeatureGateBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::OldArchiver { name } = self else {
            return f.write_str("the cluster does not have feature level 6 yet: see 'raftctl feature-level'");
        };
        f.write_str("an archiver of version 0.4.0 or earlier")?;
        if let Some(name) = name {
            write!(f, " ({name})")?;
        }
        f.write_str(
            " has called within the last 48 hours, and would stop at the first use of feature level 6: upgrade that archiver and run \
             it, or stop it and wait 48 hours",
        )
    }
}

/// Whether an archiver supports feature level 6.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiverVersion {
    /// It does not.
    Old,
    /// It does.
    Current,
}

impl ArchiverVersion {
    /// The version of an archiver whose request has this `feature_level_max`.
    pub fn supporting(level: u32) -> Self {
        if level >= u32::from(FeatureLevel::EXPIRY.get()) {
            Self::Current
        } else {
            Self::Old
        }
    }
}

/// The call of an archiver, as a process remembers it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiverCall {
    /// The version of the archiver.
    pub version: ArchiverVersion,
    /// Tells people which archiver it is.
    pub name: Arc<str>,
    /// When this process learned of the call.
    pub noted_at: MonotonicTime,
    /// The age of the call at that time. The call may be older than this process.
    pub age_when_noted: Duration,
}

impl ArchiverCall {
    /// The time since the call.
    pub fn age(&self, now: MonotonicTime) -> Duration {
        self.age_when_noted.saturating_add(now - self.noted_at)
    }

    /// Whether the call shows that an old archiver is still in use.
    pub fn shows_old_archiver(&self, now: MonotonicTime) -> bool {
        self.version == ArchiverVersion::Old && self.age(now) < OLD_ARCHIVER_HOLD
    }
}

/// The call of an archiver, as the log stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredArchiverCall {
    /// The version of the archiver.
    pub version: ArchiverVersion,
    /// The time by the leader's wall clock.
    pub time: UnixMicros,
}

/// The part of the replicated state from which the gate follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FeatureGateState {
    /// No feature was used, and no old archiver has called.
    #[default]
    Unused,
    /// No feature was used. This is the last call of an old archiver, or the first call of a newer one after it.
    Called(StoredArchiverCall),
    /// An entry has used a feature.
    Used,
}

impl FeatureGateState {
    /// The two lowest bits are the kind, and the others are the time of a call.
    pub(crate) fn encode(self) -> u64 {
        match self {
            Self::Unused => 0,
            Self::Used => 1,
            Self::Called(call) if call.version == ArchiverVersion::Old => (call.time.0 << 2) | 2,
            Self::Called(call) => (call.time.0 << 2) | 3,
        }
    }

    pub(crate) fn decode(number: u64) -> Option<Self> {
        let time = UnixMicros(number >> 2);
        let version = match (number & 3, time.0) {
            (0, 0) => return Some(Self::Unused),
            (1, 0) => return Some(Self::Used),
            (2, _) => ArchiverVersion::Old,
            (3, _) => ArchiverVersion::Current,
            _ => return None,
        };
        Some(Self::Called(StoredArchiverCall { version, time }))
    }
}

impl Submission {
    /// Whether it has an `$expire` operation, or an operation of a schedule.
    pub(crate) fn uses_gated_feature(&self) -> bool {
        !self.operations.is_plain()
            && self.operations.parts().any(|(envelope, _)| {
                let subject = EncodedSubjectAndHeaders::subject_of(envelope);
                subject == EXPIRE_SUBJECT.as_bytes() || subject.starts_with(SCHEDULE_PREFIX)
            })
    }
}

impl KvTableGroupChange {
    /// Whether it stores a key that an old archiver does not know. Rows of the pool have such a key too.
    pub fn uses_gated_feature(&self) -> bool {
        let stored = self.values.iter().filter(|(_, value)| value.is_some());
        let mut kinds = stored.filter_map(|(key, _)| key.first());
        kinds.any(|kind| !UNGATED_KEYS.contains(kind))
    }
}
