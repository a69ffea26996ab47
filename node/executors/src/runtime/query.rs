//! Queries of a node to the executor.

use bytes::Bytes;
use raftlog_proto::v1::ReplicateLogResponse;
use replicate_log::{FromReplicator, OperationPosition, QueryRefused, WhyRefused};
use tokio::sync::mpsc;

/// A query for the executor.
#[derive(Debug)]
pub struct Query {
    /// The node's ID for the query.
    pub id: u64,
    /// The last operation that was executed when the query arrived. The answer must come from this state or a
    /// later state.
    pub executed: OperationPosition,
    /// At most [`raftlog_proto::QUERY_BYTES_MAX`].
    pub text: Bytes,
    /// Reserved for the answer, in the queue to the node.
    pub slot: mpsc::OwnedPermit<Result<ReplicateLogResponse, tonic::Status>>,
}

/// Why there is no result, in one line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Refused {
    /// The executor is busy or disconnected.
    Busy(String),
    /// The executor does not support the query.
    Invalid(String),
    /// The query asks for data that is not available yet, or no longer.
    OutOfRange(String),
    /// The result would be too long.
    TooLong(String),
}

impl Query {
    /// Sends the node a result of at most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub(super) fn answer(self, result: Result<Bytes, Refused>) {
        let message = FromReplicator::QueryAnswer {
            id: self.id,
            index: self.executed.index,
            term: self.executed.term,
            result: result.map_err(QueryRefused::from),
        };
        self.slot.send(Ok(message.encode()));
    }
}

impl From<Refused> for QueryRefused {
    fn from(refused: Refused) -> Self {
        let (why, message) = match refused {
            Refused::Busy(message) => (WhyRefused::Busy, message),
            Refused::Invalid(message) => (WhyRefused::Invalid, message),
            Refused::OutOfRange(message) => (WhyRefused::OutOfRange, message),
            Refused::TooLong(message) => (WhyRefused::TooLong, message),
        };
        Self { why, message }
    }
}
