//! Queries to the executor of the node's replicator.

use std::time::Duration;

use raftlog_model::ids::{OperationIndex, Term};

use super::node::{TestExecutionMode, TestNode, empty_disk, executed_through};
use crate::{
    FromReplicator, NodeInput, ReplicatorProgress, ReplicatorStreamCloseReason, ReplicatorStreamEvent,
    RequestId, StateMachineQuery, StateMachineQueryError, ToReplicator,
};

/// The only voter of its cluster, with five operations. Its replicator has received all and executed none.
fn node_with_replicator() -> TestNode {
    let mut node = TestNode::single_voter(empty_disk());
    node.run(Duration::from_secs(10));
    node.submit(1..=5);
    node.connect_replicator(TestExecutionMode::EveryNode);
    node
}

fn execute(node: &mut TestNode, index: u64) {
    let progress = ReplicatorProgress {
        durable_executed_index: OperationIndex(0),
        ..executed_through(index, None)
    };
    node.replicator_message(FromReplicator::Progress(progress));
}

fn query(node: &mut TestNode, id: RequestId) {
    send_query(node, linearizable(node, id));
}

fn stale_query(node: &mut TestNode, id: RequestId) {
    send_query(
        node,
        StateMachineQuery {
            allow_stale: true,
            ..linearizable(node, id)
        },
    );
}

fn linearizable(node: &TestNode, id: RequestId) -> StateMachineQuery {
    StateMachineQuery {
        id,
        query: "last".into(),
        allow_stale: false,
        until: node.now + Duration::from_secs(1),
    }
}

fn send_query(node: &mut TestNode, query: StateMachineQuery) {
    node.handle(NodeInput::Query(query));
    node.run(Duration::from_millis(10));
}

/// The queries that were sent to the replicator.
fn sent(node: &TestNode) -> Vec<u64> {
    let id = |message: &ToReplicator| match message {
        ToReplicator::Query { id, .. } => Some(*id),
        _ => None,
    };
    node.to_replicator.iter().filter_map(id).collect()
}

fn respond(node: &mut TestNode, id: u64, index: u64) {
    node.replicator_message(FromReplicator::QueryResponse {
        id,
        index: OperationIndex(index),
        term: Term(1),
        result: Ok("op".into()),
    });
}

#[test]
fn query_waits_for_operations_committed_before_it_unless_it_may_be_stale() {
    let mut node = node_with_replicator();
    execute(&mut node, 3);
    query(&mut node, 11);
    stale_query(&mut node, 12);
    assert_eq!(sent(&node), [12], "3 of 5 operations are executed");
    respond(&mut node, 12, 3);
    execute(&mut node, 5);
    assert_eq!(sent(&node), [12, 11]);
    respond(&mut node, 11, 5);
    let index = |id| node.query_results[&id].as_ref().map(|result| result.index);
    assert_eq!(
        (index(11), index(12)),
        (Ok(OperationIndex(5)), Ok(OperationIndex(3)))
    );
}

#[test]
fn queries_time_out_while_the_replicator_is_stuck() {
    let mut node = node_with_replicator();
    execute(&mut node, 3);
    query(&mut node, 11);
    stale_query(&mut node, 12);
    node.run(Duration::from_secs(2));
    assert_eq!(
        node.query_results[&11],
        Err(StateMachineQueryError::NotExecutedInTime {
            index: OperationIndex(5),
            executed: Some(OperationIndex(3))
        })
    );
    assert_eq!(
        node.query_results[&12],
        Err(StateMachineQueryError::NotAnsweredInTime)
    );
    respond(&mut node, 12, 3);
    execute(&mut node, 5);
    query(&mut node, 13);
    respond(&mut node, 13, 5);
    assert!(node.query_results[&13].is_ok(), "the replicator has recovered");
}

#[test]
fn queries_are_refused_without_a_replicator() {
    let mut node = TestNode::single_voter(empty_disk());
    stale_query(&mut node, 10);
    node.run(Duration::from_secs(10));
    stale_query(&mut node, 11);
    query(&mut node, 12);
    assert_eq!(
        node.query_results[&10],
        Err(StateMachineQueryError::NoLeader { leader: None })
    );
    for id in [11, 12] {
        assert_eq!(node.query_results[&id], Err(StateMachineQueryError::NoReplicator));
    }

    let mut node = node_with_replicator();
    execute(&mut node, 5);
    query(&mut node, 11);
    node.replicator_event(ReplicatorStreamEvent::Closed);
    assert_eq!(node.query_results[&11], Err(StateMachineQueryError::NoReplicator));
}

#[test]
fn response_of_a_restarted_executor_is_refused_and_an_unknown_response_closes_the_stream() {
    let mut node = node_with_replicator();
    execute(&mut node, 5);
    query(&mut node, 11);
    respond(&mut node, 11, 4);
    let Err(StateMachineQueryError::Executor(rejected)) = &node.query_results[&11] else {
        panic!("{:?}", node.query_results)
    };
    assert!(rejected.message.contains("but 5 before"), "{}", rejected.message);
    query(&mut node, 12);
    respond(&mut node, 99, 5);
    assert_eq!(node.query_results[&12], Err(StateMachineQueryError::NoReplicator));
    let last = node.stream_ends.last();
    assert!(matches!(last, Some(ReplicatorStreamCloseReason::Close { why }) if why.contains("not asked")));
}
