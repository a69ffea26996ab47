//! Queries of a node to the executor.

use bytes::Bytes;
use raftlog_proto::v1::ReplicateLogResponse;
use raftlog_replicate_log::{ExecutorQueryRejection, FromReplicator, OperationPosition, QueryRejectionKind};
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

impl Query {
    /// Sends the node a result of at most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub(super) fn answer(self, result: Result<Bytes, ExecutorQueryRejection>) {
        let message = FromReplicator::QueryResponse {
            id: self.id,
            index: self.executed.index,
            term: self.executed.term,
            result,
        };
        self.slot.send(Ok(message.encode()));
    }
}

/// Why there is no result, with a message of one line.
pub(super) fn refusal(why: QueryRejectionKind, message: impl Into<String>) -> ExecutorQueryRejection {
    let message = message.into();
    ExecutorQueryRejection { why, message }
}
