//! The executor `none`.

use std::net::TcpListener;
use std::path::Path;

use raftlog_proto::v1::{ExecutionOutcome, ExecutorStatus};

use crate::mock_node::{MockNode, MockNodeLog, NODE_1};
use crate::on_leader::{follows, leads};
use crate::program::{TestReplicatorProcess, command, executed};

fn start(directory: &Path, flags: &str) -> TestReplicatorProcess {
    let mut command = command(directory);
    command.args(flags.split(' '));
    TestReplicatorProcess::spawn(command)
}

fn outcome(status: &ExecutorStatus, index: u64) -> Option<ExecutionOutcome> {
    Some(status.outcomes.as_ref()?.of(index))
}

fn assert_metric(program: &TestReplicatorProcess, line: &str) {
    let metrics = program.get("/metrics").1;
    assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
}

#[test_support::test]
async fn committed_operations_count_as_executed_and_are_not_printed() {
    let directory = tempfile::tempdir().unwrap();
    let mut program = start(directory.path(), "--executor none");
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    let log = MockNodeLog::numbered(5);
    node.feed(&log.0[..4]).await;
    node.progress(|progress| progress.durable_executed_index == 4)
        .await;
    let status = node.executor(|status| status.kind == "none").await;
    assert!(status.connected);
    assert_eq!(outcome(&status, 4), Some(ExecutionOutcome::Executed));
    let results = node.results(&[4]).await;
    assert_eq!((results[0].result.len(), results[0].skipped), (0, Some(false)));
    assert_eq!(node.query(1, "last").await.result, "operation-4");
    let rejected = node.query(2, "first").await.refused.unwrap();
    assert!(rejected.message.contains("executor none"), "{rejected:?}");
    assert_metric(&program, "raft_replicator_operations_executed_total 4");
    assert!(program.terminate().success());
    assert_eq!(executed(&program.lines.all()), [0; 0]);

    // Another executor continues after them.
    let program = TestReplicatorProcess::start(directory.path());
    let _node = MockNode::start_with(program.clients, &log).await;
    let lines = program
        .lines
        .wait("an executes line", |lines| !executed(lines).is_empty());
    assert_eq!(executed(&lines), [5]);
}

#[test_support::test]
async fn on_the_leader_it_counts_only_the_operations_after_the_mark() {
    let directory = tempfile::tempdir().unwrap();
    let program = start(directory.path(), "--executor none --execute-on leader");
    let (mut node, _) = MockNode::start(program.clients, 0).await;
    node.feed(&MockNodeLog::numbered(9).0).await;
    node.send(follows(0, 3)).await;
    let progress = node
        .progress(|progress| progress.durable_executed_index == 3)
        .await;
    assert_eq!(progress.executed_index, 3);
    node.send(leads(2, 5)).await;
    node.progress(|progress| progress.durable_executed_index == 9)
        .await;
    let status = node
        .executor(|status| outcome(status, 6) == Some(ExecutionOutcome::Executed))
        .await;
    assert_eq!(outcome(&status, 5), Some(ExecutionOutcome::Elsewhere));
    assert_metric(&program, "raft_replicator_operations_executed_total 4");
}

#[test_support::test]
async fn snapshots_pass_between_it_and_the_other_executors_without_a_state() {
    let log = MockNodeLog::numbered(3);
    let first = tempfile::tempdir().unwrap();
    let program = start(first.path(), "--executor none");
    let mut node = MockNode::start_with(program.clients, &log).await;
    node.progress(|progress| progress.durable_executed_index == 3)
        .await;
    let mut chunk = node.take_snapshot(1).await;
    let endpoint = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = format!("http --http-url http://{}", endpoint.local_addr().unwrap());
    // Each restores the snapshot of the one before, and is given no operation.
    for executor in ["log", "none", "exec -- true", "none", &http, "none"] {
        let directory = tempfile::tempdir().unwrap();
        let program = start(directory.path(), &format!("--executor {executor}"));
        let mut node = MockNode::open(program.clients, NODE_1).await;
        node.position().await;
        node.restore(chunk.snapshot.unwrap(), &chunk.data, chunk.data.len())
            .await;
        node.progress(|progress| progress.durable_executed_index == 3)
            .await;
        chunk = node.take_snapshot(1).await;
    }
}
