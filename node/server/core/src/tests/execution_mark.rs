//! Execution marks of a node whose replicator executes only on the leader.

use std::time::Duration;

use raftlog_model::ids::OperationIndex;
use raftlog_model::parked::{ParkedOperationSet, ParkedOperationState};
use raftlog_replicate_log::proposal::{ProposedChange, ReplicatorProposal};

use super::node::{TestExecutionMode, TestNode, empty_disk, executed_through, last_answer, proposal};
use crate::{
    FromReplicator, NodeInput, ProposalBatch, ReplicatorProgress, ReplicatorStreamEvent, ToReplicator,
};

/// The only voter of its cluster, with three operations. Its replicator is connected and empty.
fn node_with_replicator(execute_on: TestExecutionMode) -> TestNode {
    let mut node = TestNode::single_voter(empty_disk());
    node.run(Duration::from_secs(10));
    node.submit(1..=3);
    node.connect_replicator(execute_on);
    node
}

fn execute(node: &mut TestNode, through: u64, leading_term: Option<u64>) {
    let progress = executed_through(through, leading_term);
    node.replicator_message(FromReplicator::Progress(progress));
}

/// The term and the mark of each [`ToReplicator::Leading`] since the last call, without those that only follow a new parked set.
fn leading_messages(node: &mut TestNode) -> Vec<(Option<u64>, u64)> {
    let leading = |message: ToReplicator| match message {
        ToReplicator::Leading(leading) => Some((leading.leads.map(u64::from), leading.execute_after.0)),
        _ => None,
    };
    let messages = std::mem::take(&mut node.to_replicator);
    let mut messages: Vec<_> = messages.into_iter().filter_map(leading).collect();
    messages.dedup();
    messages
}

fn mark(node: &TestNode) -> u64 {
    node.status().execution_mark.0
}

fn entries(node: &TestNode) -> u64 {
    node.status().last_log_index.0
}

#[test]
fn leader_marks_execution_at_intervals_and_tells_its_replicator() {
    let mut node = node_with_replicator(TestExecutionMode::Leader);
    let term = node.status().term;
    assert_eq!(leading_messages(&mut node), [(Some(term.0), 0)]);
    let before = entries(&node);
    execute(&mut node, 1, Some(term.0));
    assert_eq!(
        (mark(&node), leading_messages(&mut node)),
        (1, vec![(Some(term.0), 1)])
    );
    // The next mark waits for the interval and covers both operations.
    execute(&mut node, 2, Some(term.0));
    execute(&mut node, 3, Some(term.0));
    assert_eq!(mark(&node), 1);
    node.run(Duration::from_secs(1));
    assert_eq!(
        (mark(&node), leading_messages(&mut node)),
        (3, vec![(Some(term.0), 3)])
    );
    assert_eq!(entries(&node), before + 2);
    node.run(Duration::from_secs(10));
    assert_eq!(
        entries(&node),
        before + 2,
        "no mark without newly executed operations"
    );
}

#[test]
fn progress_counts_only_after_the_replicator_knows_the_term() {
    let mut node = node_with_replicator(TestExecutionMode::Leader);
    let term = node.status().term;
    execute(&mut node, 3, Some(term.0));
    node.submit(4..=5);
    node.replicator_event(ReplicatorStreamEvent::Closed);
    leading_messages(&mut node);
    node.connect_replicator(TestExecutionMode::Leader);
    assert_eq!(leading_messages(&mut node), [(Some(term.0), 3)]);
    execute(&mut node, 5, None);
    node.run(Duration::from_secs(1));
    assert_eq!(mark(&node), 3);
    execute(&mut node, 9, Some(term.0));
    node.run(Duration::from_secs(1));
    assert_eq!(mark(&node), 5, "no more than is committed");
}

#[test]
fn mark_survives_a_restart_and_the_next_term_continues_after_it() {
    let mut node = node_with_replicator(TestExecutionMode::Leader);
    let term = node.status().term;
    execute(&mut node, 2, Some(term.0));
    assert_eq!(mark(&node), 2);
    let mut restarted = TestNode::single_voter(node.disk);
    restarted.run(Duration::from_secs(10));
    restarted.connect_replicator(TestExecutionMode::Leader);
    let next_term = restarted.status().term;
    assert!(next_term > term);
    assert_eq!(leading_messages(&mut restarted), [(Some(next_term.0), 2)]);
}

#[test]
fn no_marks_where_every_replicator_executes() {
    let mut node = node_with_replicator(TestExecutionMode::EveryNode);
    execute(&mut node, 3, None);
    node.run(Duration::from_secs(1));
    assert!(leading_messages(&mut node).is_empty());
    assert_eq!(mark(&node), 0);
}

/// The committed sets since the last call, each with its epoch.
fn parking_messages(node: &mut TestNode) -> Vec<(usize, u64)> {
    let parking = |message: ToReplicator| match message {
        ToReplicator::Parking(it) => Some((it.set?.parked_count(), it.epoch)),
        _ => None,
    };
    let messages = std::mem::take(&mut node.to_replicator);
    messages.into_iter().filter_map(parking).collect()
}

#[test]
fn parked_set_is_recorded_with_its_progress_and_also_without_any() {
    let mut node = node_with_replicator(TestExecutionMode::Leader);
    let term = node.status().term;
    assert_eq!(parking_messages(&mut node), [(0, 1)]);
    let report = |node: &mut TestNode, (epoch, number), state| {
        let mut set = ParkedOperationSet::default();
        set.set(OperationIndex(2), Some(state));
        let progress = ReplicatorProgress {
            parking_proposal: number,
            ..executed_through(3, Some(term.0))
        };
        let before = entries(node);
        node.replicator_message(FromReplicator::Progress(progress));
        node.run(Duration::from_secs(1));
        assert_eq!(entries(node), before, "a mark waits for its set");
        let change = ProposedChange::Parked(set.into());
        node.replicator_message(FromReplicator::Proposal(ReplicatorProposal {
            epoch,
            number,
            change,
        }));
        node.run(Duration::from_secs(1));
        let answered = last_answer(node).map(|answer| answer.id.number);
        (
            entries(node) - before,
            mark(node),
            answered,
            parking_messages(node).pop(),
        )
    };
    assert_eq!(
        report(&mut node, (0, 1), ParkedOperationState::GivenUp),
        (0, 0, None, None),
        "an earlier epoch"
    );
    assert_eq!(
        report(&mut node, (1, 2), ParkedOperationState::GivenUp),
        (1, 3, Some(2), Some((1, 1)))
    );
    assert_eq!(
        report(&mut node, (1, 3), ParkedOperationState::GivenUp),
        (0, 3, Some(3), None)
    );
    assert_eq!(
        report(&mut node, (1, 4), ParkedOperationState::Dropped),
        (1, 3, Some(4), Some((0, 1)))
    );
}

#[test]
fn marks_are_rare_on_a_full_disk() {
    let mut node = node_with_replicator(TestExecutionMode::Leader);
    let term = Some(node.status().term.0);
    execute(&mut node, 1, term);
    node.disk.limit_to(node.disk.used_bytes());
    node.handle(NodeInput::Submit(ProposalBatch::of(
        (4..8).map(|id| proposal(id, vec![7; 1 << 20])),
    )));
    node.run(Duration::from_secs(1));
    assert!(node.status().disks.full);
    execute(&mut node, 2, term);
    assert_eq!(mark(&node), 1);
    node.run(Duration::from_secs(10));
    assert_eq!(mark(&node), 2);
}
