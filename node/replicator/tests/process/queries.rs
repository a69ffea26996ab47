//! Queries of clients, which the node sends to the executor.

use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{Query, QueryAnswer, QueryRefusal};
use raftlog_proto::{QUERY_BYTES_MAX, RESULT_BYTES_MAX};
use tempfile::TempDir;
use tonic::Code;

use crate::mock_node::{MockNode, MockNodeLog};
use crate::program::TestReplicatorProcess;

fn rejection(response: &QueryAnswer) -> Option<(QueryRefusal, &str)> {
    let rejected = response.refused.as_ref()?;
    Some((rejected.why(), &rejected.message))
}

#[test_support::test]
async fn the_log_executor_answers_queries_for_executed_operations() {
    let directory = TempDir::new().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let nothing = node.query(1, "last").await;
    assert_eq!(
        (nothing.id, nothing.index, nothing.result.len(), nothing.refused),
        (1, 0, 0, None)
    );
    let mut log = MockNodeLog::numbered(4);
    log.push(vec![b'x'; RESULT_BYTES_MAX + 1]);
    node.feed(&log.0[..4]).await;
    node.progress(|progress| progress.executed_index == 4).await;
    for (query, expected) in [
        ("last", "operation-4"),
        ("1", "operation-1"),
        ("4", "operation-4"),
    ] {
        let response = node.query(2, query).await;
        assert_eq!((response.id, response.index, response.term), (2, 4, 1), "{query}");
        assert_eq!(response.result, expected, "{query}");
    }
    // The fifth operation is in the log, and not committed.
    for (query, why, part) in [
        ("5", QueryRefusal::OutOfRange, "index 4"),
        ("first", QueryRefusal::Invalid, "'last'"),
        ("", QueryRefusal::Invalid, "'last'"),
    ] {
        let response = node.query(3, query).await;
        let (given, message) = rejection(&response).unwrap();
        assert!(given == why && message.contains(part), "{query}: {response:?}");
        assert!(response.result.is_empty() && response.index == 4);
    }
    node.feed(&log.0[4..]).await;
    node.progress(|progress| progress.executed_index == 5).await;
    let response = node.query(4, "5").await;
    assert_eq!(
        rejection(&response).unwrap().0,
        QueryRefusal::TooLong,
        "{response:?}"
    );
    let metrics = program.get("/metrics").1;
    assert!(
        metrics.contains("\nraft_replicator_queries_total 8\n"),
        "{metrics}"
    );
}

#[test_support::test]
async fn a_query_that_is_too_long_ends_the_stream() {
    let directory = TempDir::new().unwrap();
    let program = TestReplicatorProcess::start(directory.path());
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let query = vec![b'1'; QUERY_BYTES_MAX + 1].into();
    node.send(Message::Query(Query { id: 1, query })).await;
    let ended = node.ended().await;
    assert_eq!(ended.code(), Code::InvalidArgument, "{ended}");
}
