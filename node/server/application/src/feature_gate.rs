//! The part of the replicated state that records whether a feature of level 6 was used. Until then, it has the last call of an archiver
//! without that level. Logs and snapshots of version 0.5.0 have both, and all members have to reach the same state from them. No leader of
//! this version appends such a call.

use raftlog_model::attributes::EncodedSubjectAndHeaders;
use raftlog_model::attributes::SCHEDULE_PREFIX;
use raftlog_model::expiry::EXPIRE_SUBJECT;
use raftlog_model::submission::Submission;
use raftlog_model::table::KvTableGroupChange;
use raftlog_time::UnixMicros;

/// The first bytes of all keys that a consumer can have at feature level 5.
const UNGATED_KEYS: &[u8] = b"spqwluedrh";

/// Whether an archiver supports feature level 6.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiverVersion {
    /// It does not.
    Old,
    /// It does.
    Current,
}

/// The call of an archiver, as the log stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredArchiverCall {
    /// The version of the archiver.
    pub version: ArchiverVersion,
    /// The time by the leader's wall clock.
    pub time: UnixMicros,
}

/// The record in the replicated state.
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

/// Whether a submission has an `$expire` operation, or an operation of a schedule.
pub(crate) fn has_gated_operation(submission: &Submission) -> bool {
    !submission.operations.is_plain()
        && submission.operations.parts().any(|(envelope, _)| {
            let subject = EncodedSubjectAndHeaders::subject_of(envelope);
            subject == EXPIRE_SUBJECT.as_bytes() || subject.starts_with(SCHEDULE_PREFIX)
        })
}

/// Whether a change stores a key of feature level 6. Rows of the pool have such a key too.
pub fn stores_gated_key(change: &KvTableGroupChange) -> bool {
    let stored = change.values.iter().filter(|(_, value)| value.is_some());
    let mut kinds = stored.filter_map(|(key, _)| key.first());
    kinds.any(|kind| !UNGATED_KEYS.contains(kind))
}
