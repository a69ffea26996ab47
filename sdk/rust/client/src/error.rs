//! Errors, and the classification of gRPC failures by their effect on the log. Pure.

use std::error::Error as _;

use raftlog_proto::reason;
use raftlog_text::{one_line, root_cause};
use thiserror::Error;
use tonic::{Code, Status};

/// Maximum number of characters of a server's message that an error contains.
pub(crate) const MESSAGE_CHARS_MAX: usize = 400;

/// The transport's error if a server does not speak HTTP/2, but for example HTTP/1 or TLS: it reads the first three bytes as the
/// length of a frame, which exceeds the limit.
const NOT_HTTP2: &str = "frame with invalid size";

/// The error of a failed call. The message is one line: what failed, where, and what to do next.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Error {
    /// The request is invalid and cannot succeed. Nothing was appended.
    #[error("{0}")]
    Invalid(String),
    /// The cluster rejected the request. Nothing was appended.
    #[error("{message}")]
    Refused {
        /// The reason in `google.rpc.ErrorInfo`: one of [`raftlog_proto::reason::NOTHING_APPENDED`], or a reason of membership
        /// changes or consumers. From a read or a watch, `OUT_OF_RANGE` means that operations have [expired](crate::Watch::expired).
        reason: String,
        /// The error message.
        message: String,
    },
    /// No leader was reachable within the timeout. Nothing was appended.
    #[error("{0}")]
    NoLeader(String),
    /// The outcome is unknown: the operation may have been appended, or may still be. It is safe to submit it again with the same
    /// `client_id` and sequence. With the reason [`raftlog_proto::reason::NOT_EXECUTED`], the operation is committed at the index that the
    /// message contains, and only its execution is unknown.
    #[error("{message}")]
    Unknown {
        /// The reason in `google.rpc.ErrorInfo` of the last attempt; empty if it had none.
        reason: String,
        /// The error message.
        message: String,
    },
    /// No replicator that responds still holds the requested operations.
    #[error("{message}")]
    NoLongerHeld {
        /// The lowest operation index that any of them holds.
        first_index: u64,
        /// The error message.
        message: String,
    },
    /// The replicator holds a different history than the operations that were read before. It belongs to another cluster, or to a
    /// cluster that was recovered without some of these operations. State derived from them does not match this cluster.
    #[error("{0}")]
    OtherPast(String),
    /// A call that appends nothing failed, such as a read, a status request or a transfer of leadership.
    #[error("{0}")]
    Failed(String),
}

/// The effect of a failed submission, and whether a retry can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Nothing was appended. A retry may succeed, at this or another endpoint.
    Retry,
    /// Nothing was appended. A retry does not help until the cause is removed.
    Refused,
    /// Nothing was appended. The request is invalid.
    Invalid,
    /// Nothing was appended. The endpoint is not a node; another endpoint may be.
    NotANode,
    /// The operation may have been appended.
    Unknown {
        /// Whether a retry with the same session and sequence can resolve the outcome.
        repeat: bool,
    },
}

/// Classifies a failed submission by its gRPC code and its reason in `google.rpc.ErrorInfo` (empty if there is none).
///
/// Only the reasons in [`raftlog_proto::reason::NOTHING_APPENDED`], those of membership changes and consumers, and the codes `UNAUTHENTICATED` and
/// `PERMISSION_DENIED` guarantee that nothing was appended. Other codes alone never do.
pub fn classify(code: Code, reason: &str) -> Class {
    match reason {
        reason::NO_LEADER | reason::NOT_APPENDED | reason::BACKPRESSURE => Class::Retry,
        reason::DISK_FULL
        | reason::SESSION_EXPIRED
        | reason::SEQUENCE_REUSED
        | reason::FEATURE_UNAVAILABLE
        | reason::CONDITION_FAILED
        | reason::CONDITION_TOO_OLD
        | reason::IDEMPOTENCY_KEY_REUSED
        | reason::UNAUTHENTICATED
        | reason::FORBIDDEN
        | reason::CONFIGURATION_CHANGED
        | reason::NOT_CAUGHT_UP
        | reason::NOT_APPLICABLE
        | reason::NO_SUCH_CONSUMER
        | reason::CONSUMER_DIFFERS
        | reason::TOO_MANY_CONSUMERS
        | reason::WOULD_LOSE_QUORUM => Class::Refused,
        reason::INVALID_OPERATION | reason::INVALID_CHANGE | reason::INVALID_QUERY => Class::Invalid,
        reason::SEQUENCE_FORGOTTEN => Class::Unknown { repeat: false },
        reason::LEADERSHIP_LOST | reason::FORWARD_BROKEN | reason::NOT_EXECUTED => {
            Class::Unknown { repeat: true }
        }
        _ if is_denied(code) => Class::Refused,
        _ => Class::Unknown {
            repeat: is_transient(code),
        },
    }
}

/// Whether the server does not serve this client. It decides before it does anything else.
pub(crate) fn is_denied(code: Code) -> bool {
    matches!(code, Code::Unauthenticated | Code::PermissionDenied)
}

/// The reason why a call was denied; that of the code if the server gives none, as a proxy.
pub(crate) fn reason_of_denial(status: &Status) -> String {
    match (reason_of(status), status.code()) {
        (reason, _) if !reason.is_empty() => reason,
        (_, Code::Unauthenticated) => reason::UNAUTHENTICATED.to_owned(),
        _ => reason::FORBIDDEN.to_owned(),
    }
}

/// Whether a failure proves that the server is not a node, so that it cannot have appended the operation: it does not implement the
/// method, or does not speak HTTP/2. `cause` is the innermost cause of the failure.
///
/// An error of a proxy (502, 503, 504) or a closed connection proves nothing, as a node may have received the request.
fn is_no_node(code: Code, reason: &str, cause: &str) -> bool {
    reason.is_empty() && (code == Code::Unimplemented || cause.contains(NOT_HTTP2))
}

/// Classifies a failed submission.
pub(crate) fn classify_status(status: &Status) -> Class {
    let reason = reason_of(status);
    let cause = status.source().map_or_default(root_cause);
    if is_no_node(status.code(), &reason, &cause) {
        Class::NotANode
    } else if raftlog_proto::error::cause_of(status).is_some() {
        Class::Unknown { repeat: false }
    } else {
        classify(status.code(), &reason)
    }
}

/// Whether a failure with this code, and without a reason, is usually transient.
pub(crate) fn is_transient(code: Code) -> bool {
    match code {
        Code::Unavailable
        | Code::Aborted
        | Code::Cancelled
        | Code::DeadlineExceeded
        | Code::ResourceExhausted
        | Code::Internal
        | Code::Unknown => true,
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::DataLoss
        | Code::Unauthenticated => false,
    }
}

/// The reason in the `google.rpc.ErrorInfo` of a status; empty if there is none from this system.
pub(crate) fn reason_of(status: &Status) -> String {
    raftlog_proto::error::reason_of(status).unwrap_or_default()
}

/// Describes a status in one line, with its innermost cause, which is the most specific.
pub(crate) fn describe(status: &Status) -> String {
    let mut text = status.message().to_owned();
    if let Some(cause) = status.source().map(root_cause)
        && !text.contains(&cause)
    {
        text = if text.is_empty() {
            cause
        } else {
            format!("{text}: {cause}")
        };
    }
    if text.is_empty() {
        status.code().description().clone_into(&mut text);
    }
    let reason = reason_of(status);
    let line = one_line(&text, MESSAGE_CHARS_MAX);
    if reason.is_empty() || line.contains(&reason) {
        line
    } else {
        format!("{line} [{}]", one_line(&reason, MESSAGE_CHARS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_determines_the_class() {
        let codes = [Code::Unavailable, Code::FailedPrecondition, Code::Internal];
        for (reason, expected) in [
            (reason::NO_LEADER, Class::Retry),
            (reason::NOT_APPENDED, Class::Retry),
            (reason::BACKPRESSURE, Class::Retry),
            (reason::DISK_FULL, Class::Refused),
            (reason::SESSION_EXPIRED, Class::Refused),
            (reason::SEQUENCE_REUSED, Class::Refused),
            (reason::INVALID_OPERATION, Class::Invalid),
            (reason::CONFIGURATION_CHANGED, Class::Refused),
            (reason::NOT_CAUGHT_UP, Class::Refused),
            (reason::WOULD_LOSE_QUORUM, Class::Refused),
            (reason::INVALID_CHANGE, Class::Invalid),
            (reason::INVALID_QUERY, Class::Invalid),
            (reason::SEQUENCE_FORGOTTEN, Class::Unknown { repeat: false }),
            (reason::LEADERSHIP_LOST, Class::Unknown { repeat: true }),
            (reason::FORWARD_BROKEN, Class::Unknown { repeat: true }),
            (reason::NOT_EXECUTED, Class::Unknown { repeat: true }),
        ] {
            for code in codes {
                assert_eq!(classify(code, reason), expected, "{code:?} {reason}");
            }
        }
    }

    #[test]
    fn only_known_reasons_guarantee_that_nothing_was_appended() {
        for reason in reason::NOTHING_APPENDED {
            assert!(
                !matches!(classify(Code::Unavailable, reason), Class::Unknown { .. }),
                "{reason}"
            );
        }
        for reason in [
            "",
            "no_leader",
            "UNFORMED",
            "WRONG_CLUSTER",
            "TRANSFER_FAILED",
            "A_LATER_ONE",
        ] {
            for code in (0..=16).map(Code::from_i32).filter(|&code| !is_denied(code)) {
                assert!(
                    matches!(classify(code, reason), Class::Unknown { .. }),
                    "{code:?} {reason}"
                );
            }
        }
    }

    #[test]
    fn code_without_a_reason_determines_only_whether_to_retry() {
        for (code, repeat) in [
            (Code::Unavailable, true),
            (Code::Aborted, true),
            (Code::DeadlineExceeded, true),
            (Code::Cancelled, true),
            (Code::Internal, true),
            (Code::Unknown, true),
            (Code::ResourceExhausted, true),
            (Code::InvalidArgument, false),
            (Code::OutOfRange, false),
            (Code::Unimplemented, false),
        ] {
            assert_eq!(classify(code, ""), Class::Unknown { repeat }, "{code:?}");
        }
    }

    #[test]
    fn denied_submission_was_not_appended() {
        for (code, named) in [
            (Code::Unauthenticated, "UNAUTHENTICATED"),
            (Code::PermissionDenied, "FORBIDDEN"),
        ] {
            for reason in ["", "FORBIDDEN", "A_LATER_ONE"] {
                assert_eq!(classify(code, reason), Class::Refused, "{code:?} {reason}");
            }
            assert_eq!(reason_of_denial(&Status::new(code, "")), named);
        }
    }

    #[test]
    fn only_a_server_without_the_service_is_not_a_node() {
        let http1 = "connection error detected: frame with invalid size";
        for (code, reason, cause, expected) in [
            (Code::Unimplemented, "", "", true),
            (Code::Internal, "", http1, true),
            (Code::Unknown, "", http1, true),
            // A reason proves that the response is from a node.
            (Code::Unimplemented, reason::FORWARD_BROKEN, "", false),
            (Code::Internal, reason::LEADERSHIP_LOST, http1, false),
            // These may occur after a node has received the request.
            (Code::Unavailable, "", "", false),
            (Code::Unavailable, "", "connection reset by peer", false),
            (Code::Unknown, "", "broken pipe", false),
            (Code::Internal, "", "stream no longer needed", false),
            (Code::Cancelled, "", "", false),
        ] {
            assert_eq!(
                is_no_node(code, reason, cause),
                expected,
                "{code:?} '{reason}' '{cause}'"
            );
        }
        assert_eq!(classify_status(&Status::unimplemented("")), Class::NotANode);
    }

    #[test]
    fn descriptions_are_single_lines_of_limited_length() {
        for (status, expected) in [
            (Status::unavailable("a\nb\u{1b}[2J"), "a b [2J"),
            (Status::unavailable(""), "The service is currently unavailable"),
        ] {
            assert_eq!(describe(&status), expected);
        }
        let long = describe(&Status::unavailable("x".repeat(10_000)));
        assert_eq!(long.chars().count(), MESSAGE_CHARS_MAX);
    }
}
