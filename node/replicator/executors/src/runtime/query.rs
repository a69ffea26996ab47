//! Queries of a node to the executor.

use bytes::Bytes;
use raftlog_proto::v1::ReplicateLogResponse;
use raftlog_replicate_log::{ExecutorQueryRejection, FromReplicator, OperationPosition, QueryRejectionKind};
use tokio::sync::mpsc;

/// A query for the executor.
#[derive(Debug)]
pub struct PendingExecutorQuery {
    /// The node's ID for the query.
    pub id: u64,
    /// The last operation that was executed when the query arrived. The response must come from this state or a
    /// later state.
    pub executed: OperationPosition,
    /// At most [`raftlog_proto::QUERY_BYTES_MAX`].
    pub text: Bytes,
    /// Reserved for the response, in the queue to the node.
    pub slot: mpsc::OwnedPermit<Result<ReplicateLogResponse, tonic::Status>>,
}

impl PendingExecutorQuery {
    /// Sends the node a result of at most [`raftlog_proto::RESULT_BYTES_MAX`].
    pub(super) fn respond(self, result: Result<Bytes, ExecutorQueryRejection>) {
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
pub(super) fn rejection(why: QueryRejectionKind, message: impl Into<String>) -> ExecutorQueryRejection {
    let message = message.into();
    ExecutorQueryRejection { why, message }
}
