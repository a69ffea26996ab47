//! Why a read fails, and the status that tells a client so.

use raftlog_history::DamagedChunk;
use raftlog_model::ids::{ClusterId, OperationIndex};
use raftlog_proto::{error, reason};
use thiserror::Error;
use tonic::{Code, Status};

/// Why a read cannot begin or go on.
#[derive(Debug, Error)]
pub enum LogReadError {
    /// The log no longer has the operation.
    #[error(
        "index {from} was dropped: this replicator keeps operations from {first} on, so ask another, or start there (--from {first}) \
         if a part of the history is enough; a replicator without a --retain flag keeps all future operations"
    )]
    Dropped {
        /// The operation that was asked for.
        from: OperationIndex,
        /// The first operation that is kept.
        first: OperationIndex,
    },
    /// The read could select an operation that has expired.
    #[error(
        "operations from index {from} through {through} have expired in part or in whole: read those that are kept with skip_expired \
         (--skip-expired), or filter by subjects that do not expire; an archive may have the others"
    )]
    Expired {
        /// The operation with which the read would continue.
        from: OperationIndex,
        /// The highest cutoff that its filter overlaps.
        through: OperationIndex,
    },
    /// The operation is in a damaged chunk.
    #[error(transparent)]
    Damaged(DamagedChunk),
    /// The rest of a message cannot be sent.
    #[error("operations were erased or expired while they were being sent: read again")]
    Erased,
    /// The log has too many readers now.
    #[error(transparent)]
    Busy(Box<dyn std::error::Error + Send + Sync>),
    /// The process is shutting down.
    #[error("this replicator is stopping: call again later, or call another replicator")]
    Stopping,
    /// The text is no resume token.
    #[error(
        "resume_token is invalid or incomplete: pass it exactly as a replicator returned it, or give from_index instead"
    )]
    InvalidToken,
    /// The token is from a watch that may have left out matches of this filter before that operation.
    #[error(
        "resume_token is from a watch with another filter, so the earlier operations of the added subjects or tags would be missing: give the \
         same filter, or start again without the token; if those operations are not needed, start at index {0} (--from {0})"
    )]
    WiderFilter(OperationIndex),
    /// A token of another cluster cannot be validated yet.
    #[error(
        "this replicator does not know yet from which cluster its cluster was recovered: try again, or ask another replicator"
    )]
    UnknownOrigin,
    /// The token belongs to another cluster.
    #[error(
        "resume_token belongs to cluster {theirs}, and this replicator to cluster {ours}: ask a replicator of that cluster, or start \
         here with from_index"
    )]
    WrongCluster {
        /// The cluster of the token.
        theirs: ClusterId,
        /// The cluster of this log.
        ours: ClusterId,
    },
    /// The token refers to a history that has diverged at or before this operation.
    #[error(
        "the log here differs from the log that resume_token refers to, at or before operation {0}: start again with from_index"
    )]
    DivergedHistory(OperationIndex),
}

impl From<LogReadError> for Status {
    fn from(failed: LogReadError) -> Self {
        let (code, reason) = match failed {
            LogReadError::Dropped { first, .. } => return error::no_longer_held(first.0, failed.to_string()),
            LogReadError::Expired { through, .. } => return error::expired(through.0, failed.to_string()),
            // All clients try another member after this reason.
            LogReadError::Damaged(_) | LogReadError::Erased => (Code::Unavailable, reason::NO_REPLICATOR),
            LogReadError::Busy(_) => (Code::ResourceExhausted, reason::BACKPRESSURE),
            LogReadError::Stopping => (Code::Unavailable, reason::STOPPING),
            LogReadError::InvalidToken | LogReadError::WiderFilter(_) => {
                (Code::InvalidArgument, reason::INVALID_REQUEST)
            }
            LogReadError::UnknownOrigin => (Code::Unavailable, reason::NO_LEADER),
            LogReadError::WrongCluster { .. } => (Code::FailedPrecondition, reason::WRONG_CLUSTER),
            LogReadError::DivergedHistory(_) => (Code::FailedPrecondition, reason::OTHER_PAST),
        };
        error::status(code, reason, failed.to_string())
    }
}
