//! How a node feeds its replicator.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_raft::message::ReadIndexResponse;

use super::follower::FollowerFixture;
use super::node::{TestExecutionMode, TestNode, empty_disk, proposal};
use crate::{NodeInput, ProposalBatch, ReplicatorStreamEvent, StateMachineQuery};

#[test]
fn follower_delays_commits_to_its_replicator_unless_a_query_waits() {
    let mut follower = FollowerFixture::invited();
    follower.configure(follower.all());
    follower.node.connect_replicator(TestExecutionMode::EveryNode);
    follower.append_operation();
    assert_eq!(
        follower.reported_commits(),
        [1],
        "no commit was reported recently"
    );
    for _ in 0..3 {
        follower.append_operation();
    }
    assert_eq!(follower.reported_commits(), [0; 0]);
    follower.node.run(Duration::from_millis(10));
    assert_eq!(follower.reported_commits(), [4], "three commits share a report");
    follower.node.run(Duration::from_millis(100));
    assert_eq!(follower.reported_commits(), [0; 0]);

    follower.append_operation();
    follower.append_operation();
    assert_eq!(follower.reported_commits(), [5]);
    let query = StateMachineQuery {
        id: 1,
        query: "last".into(),
        allow_stale: true,
        until: follower.node.now + Duration::from_secs(1),
    };
    follower.node.handle(NodeInput::Query(query));
    follower.append_operation();
    assert_eq!(follower.reported_commits(), [6, 7]);
}

#[test]
fn watched_replicator_learns_of_each_commit_at_once() {
    let mut follower = FollowerFixture::invited();
    follower.configure(follower.all());
    follower.node.connect_replicator(TestExecutionMode::EveryNode);
    follower
        .node
        .handle(NodeInput::Replicator(ReplicatorStreamEvent::Watched(true)));
    for index in 1..=5 {
        follower.append_operation();
        assert_eq!(follower.reported_commits(), [index]);
    }
    follower
        .node
        .handle(NodeInput::Replicator(ReplicatorStreamEvent::Watched(false)));
    follower.append_operation();
    assert_eq!(follower.reported_commits(), [0; 0]);
}

#[test]
fn follower_gets_a_read_index_from_its_leader_and_reports_that_commit_at_once() {
    let mut follower = FollowerFixture::invited();
    follower.configure(follower.all());
    follower.node.handle(NodeInput::RequestReadIndex { id: 8 });
    follower.node.run(Duration::ZERO);
    assert_eq!(
        follower.node.commit_indexes.pop(),
        Some(None),
        "it feeds no replicator"
    );
    follower.node.connect_replicator(TestExecutionMode::EveryNode);
    follower.append_operation();
    follower.append_operation();
    assert_eq!(follower.reported_commits(), [1]);
    follower.node.handle(NodeInput::RequestReadIndex { id: 9 });
    follower.node.run(Duration::ZERO);
    assert_eq!(
        follower.node.commit_indexes,
        [],
        "its own commit index may be stale"
    );
    let index = Some(OperationIndex(2));
    follower.respond_to_reads(vec![ReadIndexResponse { id: 9, index }]);
    assert_eq!(follower.node.commit_indexes, [index]);
    assert_eq!(follower.reported_commits(), [2]);
}

#[test]
fn leader_reports_the_commit_index_that_it_is_asked_for_at_once() {
    let mut node = TestNode::single_voter(empty_disk());
    let ask = |node: &mut TestNode| {
        node.handle(NodeInput::RequestCommitIndex { id: 99 });
        node.run(Duration::ZERO);
        node.commit_indexes.pop().unwrap()
    };
    assert_eq!(ask(&mut node), None, "it does not lead yet");
    node.run(Duration::from_secs(10));
    node.connect_replicator(TestExecutionMode::EveryNode);
    node.submit(1..=1);
    for id in [2, 3] {
        node.handle(NodeInput::Submit(ProposalBatch::of([proposal(id, "op")])));
        node.run(Duration::ZERO);
    }
    node.to_replicator.clear();
    assert_eq!(ask(&mut node), Some(OperationIndex(3)));
    assert!(!node.to_replicator.is_empty(), "the report was delayed until now");
}
