//! The reasons in `google.rpc.ErrorInfo`, and whether to retry. They are the names of the enum
//! [`ErrorReason`](crate::v1::ErrorReason), which lists them for other languages.

use crate::v1::ErrorReason as Reason;

/// No leader is known. Nothing was appended.
pub const NO_LEADER: &str = "NO_LEADER";
/// Refused before the append. Nothing was appended.
pub const NOT_APPENDED: &str = "NOT_APPENDED";
/// Too many requests are in progress, too many connections are open, or logs are full because executors or snapshots fail or lag. The
/// message says which. Nothing was appended.
pub const BACKPRESSURE: &str = "BACKPRESSURE";
/// The leader's disk is full. Nothing was appended.
pub const DISK_FULL: &str = "DISK_FULL";
/// The operation is empty or too long, or its `client_id`, subject, tags, headers or conditions are invalid. Nothing was appended.
pub const INVALID_OPERATION: &str = "INVALID_OPERATION";
/// The session was evicted, or was never opened. This attempt was not appended; an earlier attempt with an unknown outcome may have been.
pub const SESSION_EXPIRED: &str = "SESSION_EXPIRED";
/// The cluster no longer has the answer to this sequence, or to a repeated change of a schedule: it may have been appended long ago.
pub const SEQUENCE_FORGOTTEN: &str = "SEQUENCE_FORGOTTEN";
/// The session has appended another operation under this sequence, and `index` in the metadata is its index. Nothing was appended.
pub const SEQUENCE_REUSED: &str = "SEQUENCE_REUSED";
/// The leader appended the operation and then lost its leadership: the outcome is unknown.
pub const LEADERSHIP_LOST: &str = "LEADERSHIP_LOST";
/// The connection to the leader broke during a forwarded request: the outcome is unknown.
pub const FORWARD_BROKEN: &str = "FORWARD_BROKEN";
/// The operation is committed, but it was not executed in time, or it is unknown whether it was executed. For a submission, `index` in
/// the metadata is its index. If waiting longer does not help, `cause` in the metadata is parked, dropped, skipped or unknown.
pub const NOT_EXECUTED: &str = "NOT_EXECUTED";
/// The message is for another cluster.
pub const WRONG_CLUSTER: &str = "WRONG_CLUSTER";
/// The message is for another member.
pub const WRONG_MEMBER: &str = "WRONG_MEMBER";
/// The node does not belong to a cluster yet.
pub const UNFORMED: &str = "UNFORMED";
/// Bootstrap of a node that already belongs to a cluster.
pub const ALREADY_FORMED: &str = "ALREADY_FORMED";
/// The leadership transfer did not happen in time.
pub const TRANSFER_FAILED: &str = "TRANSFER_FAILED";
/// The configuration in force differs from the version that the call expects. Nothing was changed.
pub const CONFIGURATION_CHANGED: &str = "CONFIGURATION_CHANGED";
/// The membership change is invalid, or may remove the last copy of the history. Nothing was changed.
pub const INVALID_CHANGE: &str = "INVALID_CHANGE";
/// The member to promote has not caught up with the log, or is not ready. Nothing was changed.
pub const NOT_CAUGHT_UP: &str = "NOT_CAUGHT_UP";
/// No majority of the new voters responds to the leader. Nothing was changed.
pub const WOULD_LOSE_QUORUM: &str = "WOULD_LOSE_QUORUM";
/// The requested operations are no longer in the log, and `first_index` in the metadata is the first index that still is. Or they are
/// not committed or not executed yet. Or they have expired, up to `expired_through` in the metadata.
pub const OUT_OF_RANGE: &str = "OUT_OF_RANGE";
/// The operations of this cluster differ from those that were read with a resume token.
pub const OTHER_PAST: &str = "OTHER_PAST";
/// No snapshot was taken: the replicator is not connected or has executed nothing, or the snapshot failed or took too long.
pub const NO_SNAPSHOT: &str = "NO_SNAPSHOT";
/// The snapshot was removed during the download, because newer snapshots were taken. A new snapshot can be taken.
pub const SNAPSHOT_GONE: &str = "SNAPSHOT_GONE";
/// The executor does not support the query, or the query is too long.
pub const INVALID_QUERY: &str = "INVALID_QUERY";
/// The result of a query exceeds the maximum length.
pub const RESULT_TOO_LONG: &str = "RESULT_TOO_LONG";
/// The node's replicator is not connected, or a read needs a chunk of its history that is damaged: ask another member.
pub const NO_REPLICATOR: &str = "NO_REPLICATOR";
/// The message contradicts itself or the protocol. Nothing was changed.
pub const INVALID_REQUEST: &str = "INVALID_REQUEST";
/// A newer stream or request of the same caller took its place.
pub const REPLACED: &str = "REPLACED";
/// The process is stopping: try again later, or call another process.
pub const STOPPING: &str = "STOPPING";
/// No answer was ready before the deadline of the call: the outcome is unknown.
pub const TIMED_OUT: &str = "TIMED_OUT";
/// The client has to show its identity, by a certificate or a token, or the identity that it has shown is not accepted. Nothing was
/// appended.
pub const UNAUTHENTICATED: &str = "UNAUTHENTICATED";
/// The client does not have the necessary permission. Nothing was appended.
pub const FORBIDDEN: &str = "FORBIDDEN";
/// The cluster's feature level is too low for the call. The message names the member that holds the level back, if there is one.
/// Nothing was appended.
pub const FEATURE_UNAVAILABLE: &str = "FEATURE_UNAVAILABLE";
/// An operation that a condition selects has an index above `unchanged_since`. The metadata have its `subject` and its `index`. For a
/// condition on one subject, it is the last such operation. Nothing was appended.
pub const CONDITION_FAILED: &str = "CONDITION_FAILED";
/// The history does not reach back to `unchanged_since`, and `first_index` in the metadata is where it begins. Nothing was appended.
pub const CONDITION_TOO_OLD: &str = "CONDITION_TOO_OLD";
/// The idempotency key was used for other operations, and `index` in the metadata is that of the first. Nothing was appended.
pub const IDEMPOTENCY_KEY_REUSED: &str = "IDEMPOTENCY_KEY_REUSED";
/// The command does not apply: the operation is not parked or does not fail, execution has not stopped, history is not known to be lost,
/// the cluster is not set up for erasure or schedules, or a consumer has no room for another queue. Nothing was changed.
pub const NOT_APPLICABLE: &str = "NOT_APPLICABLE";
/// No consumer has this name. Nothing was changed.
pub const NO_SUCH_CONSUMER: &str = "NO_SUCH_CONSUMER";
/// The consumer exists with another order, filter or tags, or with a longer delay. Nothing was changed.
pub const CONSUMER_DIFFERS: &str = "CONSUMER_DIFFERS";
/// The cluster or the owner has the maximum number of consumers. Nothing was changed.
pub const TOO_MANY_CONSUMERS: &str = "TOO_MANY_CONSUMERS";

/// The reasons that guarantee that nothing was appended.
pub const NOTHING_APPENDED: [&str; 13] = [
    NO_LEADER,
    NOT_APPENDED,
    BACKPRESSURE,
    DISK_FULL,
    INVALID_OPERATION,
    SESSION_EXPIRED,
    SEQUENCE_REUSED,
    UNAUTHENTICATED,
    FORBIDDEN,
    FEATURE_UNAVAILABLE,
    CONDITION_FAILED,
    CONDITION_TOO_OLD,
    IDEMPOTENCY_KEY_REUSED,
];

/// Whether a client should repeat a request that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The request has changed nothing. Repeat it later, or at another node or replicator.
    Later,
    /// The request would fail again.
    Never,
    /// The outcome is unknown. Repeat a submission in the same session, so that its operation is appended once.
    SameSession,
}

/// Whether to repeat a request that has failed for this reason. The outcome is unknown if the reason is.
pub fn retry(reason: &str) -> Retry {
    match Reason::from_str_name(reason).unwrap_or(Reason::Unspecified) {
        Reason::NoLeader
        | Reason::NotAppended
        | Reason::Backpressure
        | Reason::DiskFull
        | Reason::Unformed
        | Reason::TransferFailed
        | Reason::NotCaughtUp
        | Reason::WouldLoseQuorum
        | Reason::OutOfRange
        | Reason::NoSnapshot
        | Reason::NoReplicator => Retry::Later,
        Reason::InvalidOperation
        | Reason::SessionExpired
        | Reason::SequenceForgotten
        | Reason::SequenceReused
        | Reason::WrongCluster
        | Reason::WrongMember
        | Reason::AlreadyFormed
        | Reason::ConfigurationChanged
        | Reason::InvalidChange
        | Reason::OtherPast
        | Reason::SnapshotGone
        | Reason::InvalidQuery
        | Reason::ResultTooLong
        | Reason::InvalidRequest
        | Reason::Replaced
        | Reason::Unauthenticated
        | Reason::FeatureUnavailable
        | Reason::ConditionFailed
        | Reason::ConditionTooOld
        | Reason::IdempotencyKeyReused
        | Reason::NotApplicable
        | Reason::NoSuchConsumer
        | Reason::ConsumerDiffers
        | Reason::TooManyConsumers
        | Reason::Forbidden => Retry::Never,
        Reason::Unspecified
        | Reason::LeadershipLost
        | Reason::ForwardBroken
        | Reason::NotExecuted
        | Reason::Stopping
        | Reason::TimedOut => Retry::SameSession,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names that follow comments, with these comments, in lines such as `NAME = 1;`.
    fn documented(source: &str, comment: &str, declaration: &str) -> Vec<(String, String)> {
        let mut all = Vec::new();
        let mut text = String::new();
        for line in source.lines().map(str::trim) {
            if let Some(more) = line.strip_prefix(comment) {
                text += &more.replace('`', "");
            } else if let Some(rest) = line.strip_prefix(declaration) {
                let name: String = rest
                    .chars()
                    .take_while(|letter| letter.is_ascii_uppercase() || *letter == '_')
                    .collect();
                if name.len() > 1 {
                    all.push((name, std::mem::take(&mut text)));
                }
            } else {
                text.clear();
            }
        }
        all
    }

    #[test]
    fn constants_are_the_documented_values_of_the_enum() {
        let constants = documented(include_str!("reason.rs"), "///", "pub const ");
        let constants: Vec<_> = constants
            .into_iter()
            .filter(|(name, _)| name != "NOTHING_APPENDED")
            .collect();
        let proto = include_str!("../raftlog/v1/error.proto");
        let (_, values) = proto.split_once("ERROR_REASON_UNSPECIFIED = 0;").unwrap();
        assert_eq!(constants, documented(values, "//", ""));
        for (name, _) in &constants {
            assert!(Reason::from_str_name(name).is_some(), "{name}");
            assert!(
                include_str!("reason.rs").contains(&format!("{name}: &str = \"{name}\";")),
                "{name}"
            );
        }
    }

    #[test]
    fn outcome_is_known_for_reasons_that_guarantee_that_nothing_was_appended() {
        for reason in NOTHING_APPENDED {
            assert_ne!(retry(reason), Retry::SameSession, "{reason}");
        }
        for (reason, expected) in [
            (NO_LEADER, Retry::Later),
            (SEQUENCE_REUSED, Retry::Never),
            (TIMED_OUT, Retry::SameSession),
            ("A_LATER_REASON", Retry::SameSession),
            ("", Retry::SameSession),
        ] {
            assert_eq!(retry(reason), expected, "{reason}");
        }
    }
}
