//! Execution only while the node leads.

use raftlog_proto::v1::Leading;
use raftlog_proto::v1::replicate_log_request::Message;

use crate::mock_node::{MockNode, MockNodeLog};
use crate::program::{TestReplicatorProcess, command, executed, output};

pub(crate) fn leads(term: u64, execute_after: u64) -> Message {
    Message::Leading(Leading {
        leads: true,
        term,
        execute_after,
    })
}

pub(crate) fn follows(term: u64, execute_after: u64) -> Message {
    Message::Leading(Leading {
        leads: false,
        term,
        execute_after,
    })
}

#[test_support::test]
async fn a_replicator_executes_after_the_mark_only_while_its_node_leads() {
    let directory = tempfile::tempdir().unwrap();
    let mut on_leader = command(directory.path());
    on_leader.args(["--execute-on", "leader"]);
    let program = TestReplicatorProcess::spawn(on_leader);
    let (mut node, position) = MockNode::start(program.clients, 0).await;
    assert!(position.on_leader && node.executor(|status| status.on_leader).await.connected);
    let log = MockNodeLog::numbered(9);
    node.feed(&log.0[..6]).await;
    // The mark moves, because another replicator executes. Requests for results up to the mark get a response.
    node.send(follows(0, 3)).await;
    node.progress(|progress| progress.durable_executed_index == 3)
        .await;
    let results = node.results(&[2]).await;
    assert!(!results[0].available);
    assert!(executed(&program.lines.all()).is_empty());
    node.send(leads(4, 3)).await;
    let progress = node
        .progress(|progress| progress.durable_executed_index == 6)
        .await;
    assert_eq!(progress.leading_term, 4);
    // Another node leads for a while, and does not move the mark.
    node.send(follows(4, 3)).await;
    node.progress(|progress| progress.leading_term == 0).await;
    node.feed(&log.0[6..]).await;
    node.progress(|progress| progress.last_index == 9).await;
    node.send(leads(6, 5)).await;
    node.progress(|progress| progress.executed_index == 9 && progress.leading_term == 6)
        .await;
    let expected = [4, 5, 6, 6, 7, 8, 9];
    let lines = program.lines.wait("all to be executed", |lines| {
        executed(lines).len() >= expected.len()
    });
    assert_eq!(executed(&lines), expected);
    let notice = "Node 1 leads term 6: its replicator executes for all, after index 5";
    assert!(lines.iter().any(|line| line == notice), "{lines:#?}");
}

#[test_support::test]
fn a_state_machine_cannot_execute_only_on_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut wrong = command(directory.path());
    wrong.args(["--execute-on", "leader", "--executor", "state-machine"]);
    let output = output(wrong);
    assert_eq!(output.status.code(), Some(2));
    let why = String::from_utf8(output.stderr).unwrap();
    assert!(why.contains("--execute-on every-node"), "{why}");
}
