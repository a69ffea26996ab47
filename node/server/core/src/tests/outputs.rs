//! A leader whose state machine emits outputs.

use std::time::Duration;

use raftlog_proto::v1::{ExecutorStatus, StateMachineOutput};
use raftlog_replicate_log::StateMachineOutputBatch;
use raftlog_replicate_log::proposal::ProposedChange;

use super::node::{TestExecutionMode, TestNode, config, empty_disk, executed_through, proposal, proposed};
use super::pair::{LeaderLearnerFixture, raft};
use crate::{
    FromReplicator, MemberChangeStep, MembershipChange, NodeConfig, NodeInput, ProposalBatch,
    ReplicatorProgress, ReplicatorStreamEvent, ToReplicator,
};

/// The only voter of its cluster, with one operation.
fn leader(config: NodeConfig) -> TestNode {
    let mut node = TestNode::open(config, empty_disk()).unwrap();
    node.run(Duration::from_secs(10));
    node.connect_replicator(TestExecutionMode::EveryNode);
    node.run(Duration::from_secs(1));
    node.submit(1..=1);
    node
}

fn report(node: &mut TestNode, last_output: u64) {
    node.replicator_message(FromReplicator::Progress(ReplicatorProgress {
        last_output,
        ..executed_through(1, None)
    }));
}

fn respond(node: &mut TestNode, after: u64, count: usize) {
    let output = StateMachineOutput {
        data: "output".into(),
        ..StateMachineOutput::default()
    };
    let change = ProposedChange::Outputs(StateMachineOutputBatch::new(after, vec![output; count]));
    node.replicator_message(proposed(node.status().term.0, change));
}

/// The numbers in the requests since the last call.
fn requests(node: &mut TestNode) -> Vec<u64> {
    let requests = node.to_replicator.drain(..).filter_map(|message| match message {
        ToReplicator::OutputsWanted { after, .. } => Some(after),
        _ => None,
    });
    requests.collect()
}

#[test]
fn only_the_next_outputs_are_appended() {
    let mut node = leader(config(1));
    report(&mut node, 0);
    assert!(requests(&mut node).is_empty());
    report(&mut node, 9);
    for (after, outputs) in [(1, 0), (0, 2), (0, 2), (1, 2), (3, 2), (2, 4)] {
        respond(&mut node, after, 2);
        let status = node.status();
        assert_eq!((status.outputs, status.commit_index.0), (outputs, 1 + outputs));
    }
    assert_eq!(requests(&mut node), [0, 2, 4]);
}

#[test]
fn request_is_repeated_on_a_new_stream_and_for_a_missing_output() {
    let mut node = leader(config(1));
    report(&mut node, 1);
    node.connect_replicator(TestExecutionMode::EveryNode);
    report(&mut node, 1);
    assert_eq!(requests(&mut node), [0, 0]);
    for _ in 0..2 {
        respond(&mut node, 0, 0);
        assert!(requests(&mut node).is_empty());
        node.run(Duration::from_secs(5));
        assert_eq!(requests(&mut node), [0]);
    }
    let lines = node
        .notices
        .iter()
        .filter(|line| line.contains("cannot append output 1"));
    assert_eq!(lines.count(), 1);
}

#[test]
fn state_machine_that_has_lost_count_of_its_outputs_is_logged_once() {
    let mut node = leader(config(1));
    report(&mut node, 3);
    respond(&mut node, 0, 3);
    // It may be behind, but not after the last operation.
    for (executed, last_output, expected) in [(1, 1, 0), (4, 3, 0), (4, 1, 1), (4, 2, 1)] {
        node.replicator_message(FromReplicator::Progress(ReplicatorProgress {
            last_output,
            ..executed_through(executed, None)
        }));
        let lines = node.notices.iter().filter(|line| line.contains("lost count"));
        assert_eq!(lines.count(), expected);
    }
}

#[test]
fn outputs_wait_for_space_on_the_disk() {
    let mut node = leader(config(1));
    report(&mut node, 1);
    node.disk.limit_to(0);
    let mut id = 1;
    while !node.status().disks.full {
        id += 1;
        node.handle(NodeInput::Submit(ProposalBatch::of([proposal(
            id,
            vec![0; 1 << 20],
        )])));
        node.run(Duration::from_millis(10));
    }
    respond(&mut node, 0, 1);
    assert_eq!(node.status().outputs, 0);
    node.disk.limit_to(1 << 30);
    node.run(Duration::from_mins(1));
    assert_eq!(node.status().outputs, 1);
}

#[test]
fn outputs_wait_until_a_new_state_machine_has_applied_those_of_the_log() {
    let mut node = leader(config(1));
    report(&mut node, 2);
    respond(&mut node, 0, 2);
    node.connect_replicator(TestExecutionMode::EveryNode);
    requests(&mut node);
    for (executed, expected) in [(2, &[][..]), (3, &[2])] {
        node.replicator_message(FromReplicator::Progress(ReplicatorProgress {
            last_output: 4,
            ..executed_through(executed, None)
        }));
        assert_eq!(requests(&mut node), expected);
    }
}

fn report_machine(node: &mut TestNode, differing_output_index: u64) {
    let status = ExecutorStatus {
        kind: "state-machine".to_owned(),
        connected: true,
        differing_output_index,
        ..ExecutorStatus::default()
    };
    node.replicator_message(FromReplicator::Executor(status.into()));
}

#[test]
fn leader_that_differs_appends_outputs_only_without_a_successor() {
    let mut pair = LeaderLearnerFixture::new(1);
    pair.add_learner();
    pair.run(Duration::from_secs(5));
    pair.leader.handle(NodeInput::ChangeMembership(MembershipChange {
        id: 1_001,
        expected_version: raft(&pair.leader).configuration().version,
        changes: vec![MemberChangeStep::Promote(pair.learner.id())],
        force: true,
        dry_run: false,
    }));
    // A member that has joined ends its first stream once it knows that the leader has no snapshot.
    pair.learner.connect_replicator(TestExecutionMode::EveryNode);
    pair.run(Duration::from_secs(5));
    for node in [&mut pair.leader, &mut pair.learner] {
        node.connect_replicator(TestExecutionMode::EveryNode);
        report_machine(node, 0);
        node.replicator_message(FromReplicator::Progress(ReplicatorProgress {
            last_output: 1,
            ..executed_through(5, None)
        }));
    }
    pair.run(Duration::from_secs(2));
    assert_eq!(requests(&mut pair.leader), [0]);
    let status = pair.leader.status();
    assert!(status.configuration.is_voter(pair.learner.id()));
    assert!(!status.progress[0].execution_fails);

    report_machine(&mut pair.leader, 1);
    respond(&mut pair.leader, 0, 1);
    assert_eq!(raft(&pair.leader).appends_outputs_after(), Some(0));

    pair.learner.replicator_event(ReplicatorStreamEvent::Closed);
    pair.run(Duration::from_secs(2));
    assert_eq!(requests(&mut pair.leader), [0]);
    respond(&mut pair.leader, 0, 1);
    assert_eq!(raft(&pair.leader).appends_outputs_after(), Some(1));
}
