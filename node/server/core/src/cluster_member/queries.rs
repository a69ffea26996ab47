//! Queries to the executor of this node's replicator. A query that must not be stale first gets its read index from the leader, and then
//! waits until the replicator has executed the operations up to that index. Only then is it sent. So queries are linearizable through any
//! node.
//!
//! When the replicator disconnects, all queries that wait for it are rejected, because another node can serve them sooner.

use std::collections::BTreeMap;

use anyhow::bail;
use bytes::Bytes;
use raftlog_model::ids::{OperationIndex, RequestId, Term};
use raftlog_proto::QUERIES_MAX;
use raftlog_time::MonotonicTime;

use crate::api::{
    ExecutorQueryRejection, LeaderInfo, NodeOutput, QueryRejectionKind, StateMachineQuery,
    StateMachineQueryError, StateMachineQueryResult, ToReplicator,
};

/// Queries without a response, [`QUERIES_MAX`] at most. A query that was sent to the replicator counts until the replicator responds, even
/// after its client has timed out.
#[derive(Debug, Default)]
pub(super) struct StateMachineQueryTracker {
    pending: BTreeMap<RequestId, PendingStateMachineQuery>,
}

#[derive(Debug)]
struct PendingStateMachineQuery {
    query: Bytes,
    deadline: MonotonicTime,
    stage: StateMachineQueryPhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateMachineQueryPhase {
    /// Waits for the read index.
    ReadIndex,
    /// Waits until the replicator has executed this operation.
    Executing(OperationIndex),
    /// Was sent to the replicator, which had executed this operation.
    Sent(OperationIndex),
    /// Was sent to the replicator, and timed out since.
    TimedOut,
}

impl StateMachineQueryTracker {
    /// Accepts a query, unless too many are pending.
    pub(super) fn begin(&mut self, query: StateMachineQuery) -> Result<(), StateMachineQueryError> {
        let StateMachineQuery {
            id,
            query,
            allow_stale,
            until,
        } = query;
        if self.pending.len() >= QUERIES_MAX {
            return Err(StateMachineQueryError::Backpressure);
        }
        let stage = if allow_stale {
            StateMachineQueryPhase::Executing(OperationIndex(0))
        } else {
            StateMachineQueryPhase::ReadIndex
        };
        let pending = PendingStateMachineQuery {
            query,
            deadline: until,
            stage,
        };
        self.pending.insert(id, pending);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// When the next query times out.
    pub(super) fn deadline(&self) -> MonotonicTime {
        let deadlines = self.pending.values().map(|query| query.deadline);
        deadlines.min().unwrap_or(MonotonicTime::NEVER)
    }

    /// Takes the read index of a query. If the leader did not return one, takes the leader instead, if it is known.
    pub(super) fn read_ready(
        &mut self,
        id: RequestId,
        index: Result<OperationIndex, Option<LeaderInfo>>,
    ) -> Option<NodeOutput> {
        let query = self.pending.get_mut(&id)?;
        if query.stage != StateMachineQueryPhase::ReadIndex {
            return None;
        }
        match index {
            Ok(index) => {
                query.stage = StateMachineQueryPhase::Executing(index);
                None
            }
            Err(leader) => {
                self.pending.remove(&id);
                Some(rejected(id, StateMachineQueryError::NoLeader { leader }))
            }
        }
    }

    /// Sends the queries that the replicator can serve now. `executed` is `None` while it is not fed.
    pub(super) fn poll(&mut self, executed: Option<OperationIndex>, outputs: &mut Vec<NodeOutput>) {
        let Some(executed) = executed else {
            return self.replicator_lost(outputs);
        };
        for (&id, pending) in &mut self.pending {
            if matches!(pending.stage, StateMachineQueryPhase::Executing(index) if index <= executed) {
                pending.stage = StateMachineQueryPhase::Sent(executed);
                let query = std::mem::take(&mut pending.query);
                outputs.push(NodeOutput::Replicator(ToReplicator::Query { id, query }));
            }
        }
    }

    /// The replicator disconnected, or is not fed.
    pub(super) fn replicator_lost(&mut self, outputs: &mut Vec<NodeOutput>) {
        self.pending.retain(|&id, query| match query.stage {
            StateMachineQueryPhase::ReadIndex => true,
            StateMachineQueryPhase::Executing(_) | StateMachineQueryPhase::Sent(_) => {
                outputs.push(rejected(id, StateMachineQueryError::NoReplicator));
                false
            }
            StateMachineQueryPhase::TimedOut => false,
        });
    }

    /// Takes the replicator's response. An error ends the stream.
    pub(super) fn response(
        &mut self,
        id: RequestId,
        index: OperationIndex,
        term: Term,
        result: Result<Bytes, ExecutorQueryRejection>,
    ) -> anyhow::Result<Option<NodeOutput>> {
        let stage = self.pending.get(&id).map(|query| query.stage);
        let response = match stage {
            // The state machine restarted after the query was sent, and executes operations again.
            Some(StateMachineQueryPhase::Sent(executed)) if index < executed => {
                let message = format!(
                    "the executor restarted and has executed operations up to index {index} so far, but {executed} before: try again later"
                );
                let why = QueryRejectionKind::Busy;
                Some(rejected(
                    id,
                    StateMachineQueryError::Executor(ExecutorQueryRejection { why, message }),
                ))
            }
            Some(StateMachineQueryPhase::Sent(_)) => Some(NodeOutput::QueryResponse {
                id,
                result: result
                    .map(|result| StateMachineQueryResult { result, index, term })
                    .map_err(StateMachineQueryError::Executor),
            }),
            Some(StateMachineQueryPhase::TimedOut) => None,
            Some(StateMachineQueryPhase::ReadIndex | StateMachineQueryPhase::Executing(_)) | None => {
                bail!("the replicator answered a query that it was not asked");
            }
        };
        self.pending.remove(&id);
        Ok(response)
    }

    /// Rejects the queries whose deadline has passed.
    pub(super) fn expire(
        &mut self,
        now: MonotonicTime,
        executed: Option<OperationIndex>,
        outputs: &mut Vec<NodeOutput>,
    ) {
        self.pending.retain(|&id, query| {
            if now < query.deadline {
                return true;
            }
            let why = match query.stage {
                StateMachineQueryPhase::ReadIndex => StateMachineQueryError::NotReadInTime,
                StateMachineQueryPhase::Executing(index) => {
                    StateMachineQueryError::NotExecutedInTime { index, executed }
                }
                StateMachineQueryPhase::Sent(_) => StateMachineQueryError::NotAnsweredInTime,
                StateMachineQueryPhase::TimedOut => return true,
            };
            let was_sent = why == StateMachineQueryError::NotAnsweredInTime;
            outputs.push(rejected(id, why));
            query.stage = StateMachineQueryPhase::TimedOut;
            query.deadline = MonotonicTime::NEVER;
            was_sent
        });
    }
}

fn rejected(id: RequestId, why: StateMachineQueryError) -> NodeOutput {
    NodeOutput::QueryResponse { id, result: Err(why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(id: RequestId, allow_stale: bool) -> StateMachineQuery {
        StateMachineQuery {
            id,
            query: "last".into(),
            allow_stale,
            until: MonotonicTime(1_000 + id),
        }
    }

    /// The outputs as short texts.
    fn summary(outputs: impl IntoIterator<Item = NodeOutput>) -> Vec<String> {
        let summary = |output| match output {
            NodeOutput::Replicator(ToReplicator::Query { id, query }) => {
                format!("send {id} {}", String::from_utf8_lossy(&query))
            }
            NodeOutput::QueryResponse {
                id,
                result: Ok(answer),
            } => {
                format!("{id} at {} of {}", answer.index, answer.term)
            }
            NodeOutput::QueryResponse { id, result: Err(why) } => format!("{id} {why:?}"),
            other => panic!("{other:?}"),
        };
        outputs.into_iter().map(summary).collect()
    }

    fn poll(queries: &mut StateMachineQueryTracker, executed: Option<OperationIndex>) -> Vec<String> {
        let mut outputs = Vec::new();
        queries.poll(executed, &mut outputs);
        summary(outputs)
    }

    /// Pending queries, each with whether it may be stale.
    fn pending(ids: &[(RequestId, bool)]) -> StateMachineQueryTracker {
        let mut queries = StateMachineQueryTracker::default();
        for (id, allow_stale) in ids {
            queries.begin(query(*id, *allow_stale)).unwrap();
        }
        queries
    }

    #[test]
    fn query_is_sent_once_the_replicator_has_executed_its_read_index() {
        let mut queries = pending(&[(1, false), (2, true)]);
        assert_eq!(poll(&mut queries, Some(OperationIndex(0))), ["send 2 last"]);
        assert_eq!(queries.read_ready(1, Ok(OperationIndex(7))).map(|_| ()), None);
        assert!(poll(&mut queries, Some(OperationIndex(6))).is_empty());
        assert_eq!(poll(&mut queries, Some(OperationIndex(8))), ["send 1 last"]);
        assert!(
            poll(&mut queries, Some(OperationIndex(9))).is_empty(),
            "it is sent once"
        );
        let respond = |queries: &mut StateMachineQueryTracker, id, index| {
            let response = queries.response(id, index, Term(3), Ok("x".into()));
            response.map(summary)
        };
        assert_eq!(
            respond(&mut queries, 2, OperationIndex(0)).unwrap(),
            ["2 at 0 of 3"]
        );
        // The state machine restarted: it had executed operation 8 when the query was sent.
        let restarted = respond(&mut queries, 1, OperationIndex(7)).unwrap();
        assert!(
            restarted[0].contains("up to index 7 so far, but 8 before"),
            "{restarted:?}"
        );
        assert!(
            respond(&mut queries, 1, OperationIndex(8))
                .unwrap_err()
                .to_string()
                .contains("not asked")
        );
    }

    #[test]
    fn query_is_refused_without_a_leader_or_a_replicator() {
        let mut queries = pending(&[(1, false), (2, false), (3, true), (4, false)]);
        let no_leader = queries.read_ready(1, Err(None));
        assert_eq!(summary(no_leader), ["1 NoLeader { leader: None }"]);
        assert!(queries.read_ready(2, Ok(OperationIndex(5))).is_none());
        assert_eq!(poll(&mut queries, Some(OperationIndex(4))), ["send 3 last"]);
        assert_eq!(poll(&mut queries, None), ["2 NoReplicator", "3 NoReplicator"]);
        // Query 4 still waited for the leader when the replicator disconnected.
        assert!(queries.read_ready(4, Ok(OperationIndex(5))).is_none());
        assert_eq!(poll(&mut queries, Some(OperationIndex(5))), ["send 4 last"]);
        assert!(
            queries
                .response(3, OperationIndex(5), Term(1), Ok("x".into()))
                .is_err()
        );
    }

    #[test]
    fn queries_time_out_and_count_until_the_replicator_answers() {
        let mut queries = pending(&[(1, false), (2, false), (3, true)]);
        assert!(queries.read_ready(2, Ok(OperationIndex(9))).is_none());
        poll(&mut queries, Some(OperationIndex(4)));
        assert_eq!(queries.deadline(), MonotonicTime(1_001));
        let expire = |queries: &mut StateMachineQueryTracker, at| {
            let mut outputs = Vec::new();
            queries.expire(MonotonicTime(at), Some(OperationIndex(4)), &mut outputs);
            summary(outputs)
        };
        assert!(expire(&mut queries, 1_000).is_empty());
        assert_eq!(
            expire(&mut queries, 1_003),
            [
                "1 NotReadInTime",
                "2 NotExecutedInTime { index: 9, executed: Some(4) }",
                "3 NotAnsweredInTime"
            ]
        );
        assert_eq!(
            (queries.pending.len(), queries.deadline()),
            (1, MonotonicTime::NEVER)
        );
        assert!(
            queries.read_ready(1, Ok(OperationIndex(9))).is_none(),
            "it has timed out"
        );
        assert!(matches!(
            queries.response(3, OperationIndex(4), Term(1), Ok("x".into())),
            Ok(None)
        ));
        assert!(queries.pending.is_empty());
    }

    #[test]
    fn number_of_pending_queries_is_limited() {
        let mut queries = StateMachineQueryTracker::default();
        for id in 1..=QUERIES_MAX as u64 {
            queries.begin(query(id, true)).unwrap();
        }
        poll(&mut queries, Some(OperationIndex(1)));
        queries.expire(MonotonicTime(1 << 40), Some(OperationIndex(1)), &mut Vec::new());
        assert_eq!(
            queries.begin(query(1_000, true)),
            Err(StateMachineQueryError::Backpressure),
            "unanswered queries count after they have timed out"
        );
        queries
            .response(1, OperationIndex(1), Term(1), Ok("x".into()))
            .unwrap();
        assert_eq!(queries.begin(query(1_000, true)), Ok(()));
    }
}
