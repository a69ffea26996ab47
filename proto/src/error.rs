//! The errors of all services in this package: a gRPC code, one line for people, and a reason for applications in `google.rpc.ErrorInfo`.

use std::collections::HashMap;
use std::error::Error;

use tonic::{Code, ConnectError, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::ERROR_DOMAIN;
use crate::reason::{self, Retry};

/// Key in the metadata of `google.rpc.ErrorInfo`: the first index that the log still has.
const FIRST_INDEX: &str = "first_index";
/// Key in the metadata of `google.rpc.ErrorInfo`: the index of the committed operation.
const INDEX: &str = "index";
/// Key in the metadata of `google.rpc.ErrorInfo`: the last expired operation that a call could select.
const EXPIRED_THROUGH: &str = "expired_through";

/// A status with `ErrorInfo {domain: "raftlog.io", reason}`. `reason` is one of [`crate::reason`].
pub fn status(code: Code, reason: &str, message: impl Into<String>) -> Status {
    Status::with_error_details(
        code,
        message,
        ErrorDetails::with_error_info(reason, ERROR_DOMAIN, HashMap::new()),
    )
}

/// The status with this reason, unless it has a reason already. The gRPC library gives none, for example for a message that it cannot
/// decode.
pub fn with_reason(given: Status, reason: &str) -> Status {
    if reason_of(&given).is_some() {
        given
    } else {
        status(given.code(), reason, given.message())
    }
}

/// `OUT_OF_RANGE` for operations that the log no longer has; `first` is the first index that it still has.
pub fn no_longer_held(first: u64, message: impl Into<String>) -> Status {
    with_index(
        Code::OutOfRange,
        reason::OUT_OF_RANGE,
        FIRST_INDEX,
        first,
        message,
    )
}

/// `OUT_OF_RANGE` for operations that have expired. It has no first index, because a client that went on there would miss kept operations.
pub fn expired(through: u64, message: impl Into<String>) -> Status {
    with_index(
        Code::OutOfRange,
        reason::OUT_OF_RANGE,
        EXPIRED_THROUGH,
        through,
        message,
    )
}

/// The last expired operation, from a status of [`expired`].
pub fn expired_through_of(status: &Status) -> Option<u64> {
    index_of(status, reason::OUT_OF_RANGE, EXPIRED_THROUGH)
}

/// `NOT_EXECUTED` for a submitted operation that is committed at `index`.
pub fn committed_not_executed(code: Code, index: u64, message: impl Into<String>) -> Status {
    with_index(code, reason::NOT_EXECUTED, INDEX, index, message)
}

/// `SEQUENCE_REUSED`: the session has appended another operation under the sequence, at `index`.
pub fn sequence_reused(index: u64, message: impl Into<String>) -> Status {
    with_index(
        Code::FailedPrecondition,
        reason::SEQUENCE_REUSED,
        INDEX,
        index,
        message,
    )
}

fn with_index(code: Code, reason: &str, key: &str, index: u64, message: impl Into<String>) -> Status {
    let metadata = HashMap::from([(key.to_owned(), index.to_string())]);
    Status::with_error_details(
        code,
        message,
        ErrorDetails::with_error_info(reason, ERROR_DOMAIN, metadata),
    )
}

/// The first index that the log still has, from a status of [`no_longer_held`].
pub fn first_index_of(status: &Status) -> Option<u64> {
    index_of(status, reason::OUT_OF_RANGE, FIRST_INDEX)
}

/// The index of the committed operation, from a status of [`committed_not_executed`].
pub fn committed_index_of(status: &Status) -> Option<u64> {
    index_of(status, reason::NOT_EXECUTED, INDEX)
}

/// Why waiting longer does not help, from a status with `NOT_EXECUTED`: such as `parked` or `dropped`.
pub fn cause_of(status: &Status) -> Option<String> {
    let mut info = status.get_details_error_info()?;
    let ours = info.domain == ERROR_DOMAIN && info.reason == reason::NOT_EXECUTED;
    info.metadata.remove("cause").filter(|_| ours)
}

/// The index of the operation that has used the sequence, from a status of [`sequence_reused`].
pub fn reused_index_of(status: &Status) -> Option<u64> {
    index_of(status, reason::SEQUENCE_REUSED, INDEX)
}

fn index_of(status: &Status, reason: &str, key: &str) -> Option<u64> {
    let info = status.get_details_error_info()?;
    let ours = info.domain == ERROR_DOMAIN && info.reason == reason;
    info.metadata.get(key).filter(|_| ours)?.parse().ok()
}

/// The reason that a status carries, if [`status`] or [`no_longer_held`] made it.
pub fn reason_of(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    (info.domain == ERROR_DOMAIN).then_some(info.reason)
}

/// Whether a failed request is certain not to have been appended.
pub fn nothing_appended(status: &Status) -> bool {
    reason_of(status).is_some_and(|given| reason::NOTHING_APPENDED.contains(&given.as_str()))
}

/// Whether to repeat a request that has failed.
pub fn retry(status: &Status) -> Retry {
    if never_sent(status) {
        Retry::Later
    } else {
        reason::retry(&reason_of(status).unwrap_or_default())
    }
}

/// Whether a request was not sent because no connection could be made.
pub fn never_sent(status: &Status) -> bool {
    raftlog_text::causes(status).any(<dyn Error>::is::<ConnectError>)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_without_a_connection_was_never_sent() {
        let rejected = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let never = Status::from_error(Box::new(ConnectError(Box::new(rejected))));
        assert!(never_sent(&never));
        assert_eq!(retry(&never), Retry::Later);
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(!never_sent(&Status::from_error(Box::new(reset))));
        assert!(!never_sent(&Status::unavailable("connection refused")));
    }

    #[test]
    fn reason_can_be_read_from_a_status() {
        let rejected = status(Code::Unavailable, reason::NO_LEADER, "no leader is known");
        assert_eq!(reason_of(&rejected).as_deref(), Some(reason::NO_LEADER));
        assert!(nothing_appended(&rejected));
        let lost = status(Code::Aborted, reason::LEADERSHIP_LOST, "leadership was lost");
        assert!(!nothing_appended(&lost));
        assert_eq!(
            (retry(&rejected), retry(&lost)),
            (Retry::Later, Retry::SameSession)
        );
        let kept = with_reason(rejected, reason::INVALID_REQUEST);
        assert_eq!(reason_of(&kept).as_deref(), Some(reason::NO_LEADER));
        let given = with_reason(Status::out_of_range("too long"), reason::INVALID_REQUEST);
        assert_eq!(
            (given.code(), given.message(), reason_of(&given).as_deref()),
            (Code::OutOfRange, "too long", Some(reason::INVALID_REQUEST))
        );
    }

    #[test]
    fn indexes_can_be_read_from_a_status() {
        let gone = no_longer_held(7, "the log no longer has index 3");
        assert_eq!(reason_of(&gone).as_deref(), Some(reason::OUT_OF_RANGE));
        assert_eq!(
            (first_index_of(&gone), committed_index_of(&gone)),
            (Some(7), None)
        );
        let late = committed_not_executed(Code::DeadlineExceeded, 9, "not executed in time");
        assert_eq!(reason_of(&late).as_deref(), Some(reason::NOT_EXECUTED));
        assert_eq!(
            (first_index_of(&late), committed_index_of(&late)),
            (None, Some(9))
        );
        let reused = sequence_reused(4, "the sequence has been used");
        assert_eq!(
            (reused_index_of(&reused), committed_index_of(&reused)),
            (Some(4), None)
        );
        let beyond = status(Code::OutOfRange, reason::OUT_OF_RANGE, "not committed yet");
        assert_eq!(first_index_of(&beyond), None);
        let other = HashMap::from([(FIRST_INDEX.to_owned(), "x".to_owned())]);
        let other = ErrorDetails::with_error_info(reason::OUT_OF_RANGE, ERROR_DOMAIN, other);
        assert_eq!(
            first_index_of(&Status::with_error_details(Code::OutOfRange, "no", other)),
            None
        );
    }

    #[test]
    fn foreign_statuses_have_no_reason() {
        assert_eq!(reason_of(&Status::unavailable("connection refused")), None);
        let other = ErrorDetails::with_error_info(reason::NO_LEADER, "example.com", HashMap::new());
        assert!(!nothing_appended(&Status::with_error_details(
            Code::Unavailable,
            "no",
            other
        )));
        let garbage = Status::with_details(Code::Internal, "no", bytes::Bytes::from_static(b"\xff\xff"));
        assert_eq!(reason_of(&garbage), None);
    }
}
