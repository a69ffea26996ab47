//! Why an append has failed, and whether anything was appended.

use raftlog_proto::reason;
use thiserror::Error;

use super::Appended;
use crate::error::Error;

/// The error of [`Client::append`](crate::Client::append). The message is one line: what failed, and what to do next.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum AppendError {
    /// An operation that a condition selects has come meanwhile. Nothing was appended: read it again, and decide again.
    #[error("{message}")]
    #[non_exhaustive]
    ConditionFailed {
        /// The subject of that operation; empty if it has none.
        subject: String,
        /// Its index. For a condition on one subject, it is the last such operation.
        index: u64,
        /// The error message.
        message: String,
    },
    /// The cluster has dropped operations that a condition depends on. Nothing was appended.
    #[error("{message}")]
    #[non_exhaustive]
    ConditionTooOld {
        /// The index at which its history begins.
        first_index: u64,
        /// The error message.
        message: String,
    },
    /// The idempotency key was used for other operations. Nothing was appended.
    #[error("{message}")]
    #[non_exhaustive]
    IdempotencyKeyReused {
        /// Index of the first of those operations.
        index: u64,
        /// The error message.
        message: String,
    },
    /// The cluster is below the feature level that the append needs. Nothing was appended.
    #[error("{0}")]
    FeatureUnavailable(String),
    /// The submission is invalid or was rejected, or no leader was reachable. Nothing was appended.
    #[error(transparent)]
    NotAppended(Error),
    /// The operations are committed, but were not executed in time. Do not append them again.
    #[error("{message}")]
    #[non_exhaustive]
    NotExecuted {
        /// Index of the first operation.
        first_index: u64,
        /// The error message.
        message: String,
    },
    /// The operations are committed, but the executor has skipped, parked or dropped at least one of them. Do not append them again.
    #[error("{message}")]
    #[non_exhaustive]
    GivenUp {
        /// Their position, and the results that are known.
        appended: Box<Appended>,
        /// The outcome of the first such operation: `skipped`, `parked` or `dropped`. Later versions may add causes.
        cause: String,
        /// The error message.
        message: String,
    },
    /// The operations may have been appended, or may still be. It is safe to repeat the call if it has an idempotency key, or a
    /// condition that selects one of its own operations.
    #[error(transparent)]
    Unknown(Error),
}

impl AppendError {
    /// Whether the operations were appended; `None` if that is unknown.
    pub fn was_appended(&self) -> Option<bool> {
        match self {
            Self::ConditionFailed { .. }
            | Self::ConditionTooOld { .. }
            | Self::IdempotencyKeyReused { .. }
            | Self::FeatureUnavailable(_)
            | Self::NotAppended(_) => Some(false),
            Self::NotExecuted { .. } | Self::GivenUp { .. } => Some(true),
            Self::Unknown(_) => None,
        }
    }
}

impl From<Error> for AppendError {
    fn from(error: Error) -> Self {
        match error {
            Error::Unknown { .. } => Self::Unknown(error),
            Error::Refused { reason, message } if reason == reason::FEATURE_UNAVAILABLE => {
                Self::FeatureUnavailable(message)
            }
            _ => Self::NotAppended(error),
        }
    }
}

impl From<AppendError> for Error {
    fn from(error: AppendError) -> Self {
        let refused = |reason: &str, message| Self::Refused {
            reason: reason.to_owned(),
            message,
        };
        match error {
            AppendError::ConditionFailed { message, .. } => refused(reason::CONDITION_FAILED, message),
            AppendError::ConditionTooOld { message, .. } => refused(reason::CONDITION_TOO_OLD, message),
            AppendError::IdempotencyKeyReused { message, .. } => {
                refused(reason::IDEMPOTENCY_KEY_REUSED, message)
            }
            AppendError::FeatureUnavailable(message) => refused(reason::FEATURE_UNAVAILABLE, message),
            AppendError::NotExecuted { message, .. } | AppendError::GivenUp { message, .. } => {
                Self::Unknown {
                    reason: reason::NOT_EXECUTED.to_owned(),
                    message,
                }
            }
            AppendError::NotAppended(error) | AppendError::Unknown(error) => error,
        }
    }
}
