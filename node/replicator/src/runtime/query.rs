//! Queries of a node to the executor.

use bytes::Bytes;
use raftlog_proto::v1::ReplicateLogResponse;
use replicate_log::{FromReplicator, OperationPosition, QueryRefused, WhyRefused};
use tokio::sync::mpsc;

/// A query for the executor.
#[derive(Debug)]
pub(super) struct Query {
    /// The last operation that was executed when the query arrived. The answer must come from this state or a
    /// later state.
    pub(super) executed: OperationPosition,
    /// At most [`raftlog_proto::QUERY_BYTES_MAX`].
    pub(super) text: Bytes,
    pub(super) asker: Asker,
}

/// Sends the answer to the node. Its slot in the queue is reserved.
#[derive(Debug)]
pub(super) struct Asker {
    /// The node's ID for the query.
    pub(super) id: u64,
    pub(super) place: mpsc::OwnedPermit<Result<ReplicateLogResponse, tonic::Status>>,
}

/// The answer of an executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    /// The last operation in the state that the answer comes from.
    pub(super) executed: OperationPosition,
    /// At most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub(super) result: Result<Bytes, Refused>,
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

impl Asker {
    pub(super) fn answer(self, answer: Answer) {
        let Answer { executed, result } = answer;
        let message = FromReplicator::QueryAnswer {
            id: self.id,
            index: executed.index,
            term: executed.term,
            result: result.map_err(QueryRefused::from),
        };
        self.place.send(Ok(message.encode()));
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
