//! The conditions of a RaftCluster: their types, and when each changed last.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use crate::controller::observe::watches::CANNOT_WATCH;
pub use crate::crd::status::STATE_DIVERGED;

/// Type of the condition that an executor fails. Such a failure makes neither its pod unready nor the cluster unavailable.
pub const EXECUTOR_FAILING: &str = "ExecutorFailing";

/// Type of the condition that operations are parked. Other subjects are still delivered.
pub const OPERATIONS_PARKED: &str = "OperationsParked";

/// Type of the condition that a certificate expires soon.
pub const CERTIFICATE_EXPIRING: &str = "CertificateExpiring";

/// Type of the condition that every client may do everything. It is no problem by itself: a NetworkPolicy may protect the cluster.
pub const ACCESS_UNRESTRICTED: &str = "AccessUnrestricted";

/// Type of the condition that committed operations are not in the archive after a while.
pub const ARCHIVE_BEHIND: &str = "ArchiveBehind";

/// Type of the condition that all running pods apply the access rules of the spec.
pub const ACCESS_APPLIED: &str = "AccessApplied";

/// Type of the condition that the cluster began with the archive of `spec.bootstrap`.
pub const RESTORED: &str = "Restored";

/// Type of the condition that the feature level is below the highest that a member supports.
pub const FEATURE_LEVEL_PENDING: &str = "FeatureLevelPending";

/// Type of the condition that the cluster is meant to keep every operation, and a member does not.
pub const HISTORY_INCOMPLETE: &str = "HistoryIncomplete";

/// Type of the condition that a volume is nearly full, or full.
pub const VOLUME_NEARLY_FULL: &str = "VolumeNearlyFull";

/// Type of the condition that expiry does not follow the spec yet.
pub const EXPIRY_PENDING: &str = "ExpiryPending";

/// Type of the condition that a consumer has kept operations from expiring for longer than the age of their rule.
pub const EXPIRY_HELD_BACK: &str = "ExpiryHeldBack";

/// Type of the condition that all pods have stopped for `spec.hibernate`, and the reason of the conditions that this affects.
pub const HIBERNATED: &str = "Hibernated";

/// Type of the condition that the operator is on its way to the spec. The name is that of kstatus.
pub const RECONCILING: &str = "Reconciling";

/// Type of the condition that the spec does not take effect without help. The name is that of kstatus.
pub const STALLED: &str = "Stalled";

/// All types, in the order of the status.
const TYPES: [&str; 24] = [
    "Ready",
    "Available",
    "Progressing",
    "Degraded",
    "QuorumAtRisk",
    "ExecutionLagging",
    EXECUTOR_FAILING,
    OPERATIONS_PARKED,
    STATE_DIVERGED,
    "StorageResizeUnsupported",
    CERTIFICATE_EXPIRING,
    ACCESS_UNRESTRICTED,
    ACCESS_APPLIED,
    ARCHIVE_BEHIND,
    RESTORED,
    FEATURE_LEVEL_PENDING,
    HISTORY_INCOMPLETE,
    VOLUME_NEARLY_FULL,
    EXPIRY_PENDING,
    EXPIRY_HELD_BACK,
    HIBERNATED,
    "ReconciliationPaused",
    RECONCILING,
    STALLED,
];

/// A condition without the time of its last transition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusConditionValue {
    /// Its type.
    pub kind: &'static str,
    /// Whether it is true; none if that is unknown.
    pub is_true: Option<bool>,
    /// The machine-readable reason, one word.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
}

impl StatusConditionValue {
    /// A condition of the type `kind`, whose status in Kubernetes is `True` or `False` according to `is`.
    pub fn new(kind: &'static str, is: bool, reason: &str, message: impl Into<String>) -> Self {
        Self {
            kind,
            is_true: Some(is),
            reason: reason.to_owned(),
            message: message.into(),
        }
    }

    /// A condition of which the operator cannot tell whether it is true.
    pub fn unknown(kind: &'static str, reason: &str, message: impl Into<String>) -> Self {
        Self {
            is_true: None,
            ..Self::new(kind, false, reason, message)
        }
    }

    fn status(&self) -> &'static str {
        match self.is_true {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        }
    }
}

/// The conditions of a RaftCluster that the operator cannot serve: most of them are unknown.
pub fn rejected(reason: &str, message: &str) -> Vec<StatusConditionValue> {
    let all = TYPES.map(|kind| match kind {
        // A cluster that cannot be watched may still be ready.
        "Ready" if reason != CANNOT_WATCH => StatusConditionValue::new(kind, false, reason, message),
        STALLED if reason != CANNOT_WATCH => StatusConditionValue::new(kind, true, reason, message),
        "Degraded" => StatusConditionValue::new(kind, true, reason, message),
        _ => StatusConditionValue::unknown(kind, reason, message),
    });
    all.to_vec()
}

/// The conditions of a deleted RaftCluster that a finalizer keeps: Kubernetes deletes its objects.
pub fn deleted(message: &str) -> Vec<StatusConditionValue> {
    let all = TYPES.map(|kind| match kind {
        "Available" | "Ready" => StatusConditionValue::new(kind, false, "Deleted", message),
        "Progressing" => StatusConditionValue::new(kind, true, "Deleted", message),
        _ => StatusConditionValue::unknown(kind, "Deleted", message),
    });
    all.to_vec()
}

/// Adds the time of each condition's last transition.
pub fn with_transition_times(
    states: Vec<StatusConditionValue>,
    previous: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    states
        .into_iter()
        .map(|state| {
            let status = state.status();
            let unchanged = previous
                .iter()
                .find(|previous| previous.type_ == state.kind && previous.status == status);
            Condition {
                type_: state.kind.to_owned(),
                status: status.to_owned(),
                reason: state.reason,
                message: state.message,
                observed_generation: generation,
                last_transition_time: unchanged.map_or(Time(whole_seconds(now)), |previous| {
                    previous.last_transition_time.clone()
                }),
            }
        })
        .collect()
}

/// The API server stores no fractions of a second.
pub fn whole_seconds(now: Timestamp) -> Timestamp {
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients wait for a condition by its type: it must never be missing.
    #[test]
    fn a_refused_cluster_has_all_conditions() {
        for (reason, ready) in [
            ("InvalidSpec", Some(false)),
            ("RecordDamaged", Some(false)),
            (CANNOT_WATCH, None),
        ] {
            let rejected = rejected(reason, "message");
            let kinds: Vec<&str> = rejected.iter().map(|state| state.kind).collect();
            assert_eq!(kinds, TYPES);
            for state in &rejected {
                let expected = match state.kind {
                    "Ready" => ready,
                    STALLED => ready.map(|_| true),
                    "Degraded" => Some(true),
                    _ => None,
                };
                assert_eq!(
                    (state.is_true, state.reason.as_str()),
                    (expected, reason),
                    "{}",
                    state.kind
                );
            }
        }
        let dated = with_transition_times(
            rejected("InvalidSpec", "message"),
            &[],
            Some(1),
            Timestamp::UNIX_EPOCH,
        );
        assert!(dated.iter().any(|condition| condition.status == "Unknown"));
    }

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let ready = |is, reason| vec![StatusConditionValue::new("Ready", is, reason, "")];
        let then = Timestamp::from_second(100).unwrap();
        let now = Timestamp::from_second(200).unwrap();
        let previous = with_transition_times(ready(true, "A"), &[], Some(1), then);
        let same = with_transition_times(ready(true, "B"), &previous, Some(2), now);
        assert_eq!(
            (same[0].last_transition_time.0, same[0].reason.as_str()),
            (then, "B")
        );
        let other = with_transition_times(ready(false, "B"), &previous, Some(2), now);
        assert_eq!(other[0].last_transition_time.0, now);
    }
}
