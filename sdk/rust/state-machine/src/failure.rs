//! The errors of a state machine.

use std::error::Error;
use std::fmt;

use raftlog_proto::{error, reason};
use raftlog_text::one_line;
use tonic::{Code, Status};

/// Longer messages are truncated to this many characters.
const MESSAGE_CHARS_MAX: usize = 500;

/// A state machine could not process a request, for example because its disk is full. The replicator
/// shows the message in its status, and tries again later.
///
/// The operator `?` converts any error. To reject an operation, return a result that reports the rejection
/// instead of an error: the result is the same on every replica.
#[derive(Debug)]
pub struct Failed {
    operation: Option<u64>,
    message: String,
}

impl Failed {
    /// An error with a message. Line breaks in the message are replaced.
    pub fn new(message: impl fmt::Display) -> Self {
        Self {
            operation: None,
            message: one_line(&message.to_string(), MESSAGE_CHARS_MAX),
        }
    }

    /// An error at this operation of a batch. The operations before it are applied again as a batch without
    /// it, so that only this operation is delayed.
    pub fn at(index: u64, message: impl fmt::Display) -> Self {
        Self {
            operation: Some(index),
            ..Self::new(message)
        }
    }

    /// The index of the operation that failed, if it is known.
    pub fn operation(&self) -> Option<u64> {
        self.operation
    }

    pub(crate) fn status(&self) -> Status {
        error::status(Code::Internal, reason::NOT_EXECUTED, &self.message)
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

// `Failed` does not implement `Error`, as this would conflict with `From<T> for T`.
impl<E: Error> From<E> for Failed {
    fn from(error: E) -> Self {
        Self::new(error)
    }
}

/// Why a query has no result. The operator `?` converts any error to [`QueryError::Failed`].
#[derive(Debug)]
pub enum QueryError {
    /// The query is not valid.
    Invalid(String),
    /// The requested item does not exist.
    OutOfRange(String),
    /// The state machine is busy: the client may try again later.
    Busy(String),
    /// The state machine failed to respond.
    Failed(Failed),
}

impl QueryError {
    pub(crate) fn status(&self) -> Status {
        let (code, reason, message) = match self {
            Self::Invalid(message) => (Code::InvalidArgument, reason::INVALID_QUERY, message),
            Self::OutOfRange(message) => (Code::OutOfRange, reason::OUT_OF_RANGE, message),
            Self::Busy(message) => (Code::ResourceExhausted, reason::BACKPRESSURE, message),
            Self::Failed(failed) => return failed.status(),
        };
        error::status(code, reason, one_line(message, MESSAGE_CHARS_MAX))
    }
}

impl<E: Error> From<E> for QueryError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// A message violates the protocol, for this reason.
pub(crate) fn invalid(message: impl Into<String>) -> Status {
    error::status(Code::InvalidArgument, reason::INVALID_REQUEST, message)
}

/// The thread of the state machine has ended.
pub(crate) fn stopping() -> Status {
    error::status(
        Code::Unavailable,
        reason::STOPPING,
        "this state machine is stopping: try again later",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_message_has_one_line() {
        let failed: Failed = std::io::Error::other("no\nspace").into();
        assert_eq!(
            (failed.operation(), failed.to_string().as_str()),
            (None, "no space")
        );
        assert_eq!(Failed::at(7, "bad").operation(), Some(7));
        assert_eq!(
            Failed::new("x".repeat(9_999)).to_string().chars().count(),
            MESSAGE_CHARS_MAX
        );
    }

    #[test]
    fn query_errors_have_the_codes_of_the_protocol() {
        for (error, code) in [
            (QueryError::Invalid("?".into()), Code::InvalidArgument),
            (QueryError::OutOfRange("?".into()), Code::OutOfRange),
            (QueryError::Busy("?".into()), Code::ResourceExhausted),
            (std::io::Error::other("?").into(), Code::Internal),
        ] {
            assert_eq!(error.status().code(), code, "{error:?}");
        }
    }
}
