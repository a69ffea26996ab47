//! Ticks of a leader whose state machine reports deadlines.

use std::time::Duration;

use raftlog_application::entry::Payload;
use raftlog_model::attributes::TICK_SUBJECT;
use raftlog_time::UnixMicros;

use super::node::{TestExecutionMode, TestNode, config, empty_disk, executed_through};
use crate::{
    FromReplicator, NodeConfig, NodeInput, ProposalBatch, ReplicatorProgress, ReplicatorStreamEvent,
};

const SECOND: u64 = 1_000_000;
/// The wall clock when [`leader`] returns.
const START: u64 = 1 << 50;

/// The only voter of its cluster, with one operation.
fn leader(config: NodeConfig) -> TestNode {
    let mut node = TestNode::open(config, empty_disk()).unwrap();
    node.run(Duration::from_secs(10));
    node.connect_replicator(TestExecutionMode::EveryNode);
    node.run(Duration::from_secs(1));
    node.handle(NodeInput::WallClock(UnixMicros(START - SECOND - 10_000)));
    node.submit(1..=1);
    node.run(Duration::from_secs(1));
    node
}

/// The replicator reports a deadline after that operation. No time passes.
fn report(node: &mut TestNode, applied: u64, wake_at: Option<u64>) {
    let progress = FromReplicator::Progress(ReplicatorProgress {
        wake_at: wake_at.map(UnixMicros),
        ..executed_through(applied, None)
    });
    node.handle(NodeInput::Replicator(ReplicatorStreamEvent::Received(progress)));
    node.run(Duration::ZERO);
}

fn ticks(node: &TestNode) -> u64 {
    node.status().ticks
}

#[test]
fn one_tick_is_appended_at_the_deadline_even_if_the_state_machine_is_stuck() {
    let mut node = leader(config(1));
    report(&mut node, 1, Some(START + 90 * SECOND));
    node.run(Duration::from_micros(90 * SECOND - 1));
    assert_eq!(ticks(&node), 0);
    node.run(Duration::from_micros(1));
    let log = node.node.raft().unwrap().log();
    let Payload::Submission(tick) = &log.entry(log.last().index).unwrap().payload else {
        panic!("the last entry is a submission")
    };
    let (envelope, data) = tick.operations.iter().next().unwrap();
    assert_eq!(
        (envelope.subject(), &data[..], tick.time, tick.submitter.as_str()),
        (
            TICK_SUBJECT,
            &b"tick"[..],
            UnixMicros(START + 90 * SECOND),
            "member"
        )
    );
    node.run(Duration::from_mins(10));
    assert_eq!((ticks(&node), node.status().commit_index.0), (1, 2));
}

#[test]
fn withdrawn_deadline_causes_no_tick() {
    let mut node = leader(config(1));
    report(&mut node, 1, Some(START + SECOND));
    node.submit(2..=2);
    report(&mut node, 2, None);
    node.run(Duration::from_mins(1));
    assert_eq!(ticks(&node), 0);
}

#[test]
fn operation_after_the_deadline_replaces_the_tick() {
    let mut node = leader(config(1));
    node.submit(2..=2);
    report(&mut node, 1, Some(START));
    node.run(Duration::from_mins(1));
    assert_eq!(ticks(&node), 0, "operation 2 has not been applied yet");
    report(&mut node, 2, Some(START));
    assert_eq!(ticks(&node), 1, "it has, and the deadline is still there");
}

#[test]
fn deadline_that_never_goes_away_causes_100_ticks_a_second() {
    let mut node = leader(config(1));
    for _ in 0..999 {
        let applied = node.status().commit_index.0;
        report(&mut node, applied, Some(1));
        node.run(Duration::from_millis(1));
    }
    assert_eq!(ticks(&node), 100);
}

#[test]
fn deadline_outlasts_the_stream_to_the_replicator() {
    let mut node = leader(config(1));
    report(&mut node, 1, Some(START + SECOND));
    node.replicator_event(ReplicatorStreamEvent::Closed);
    node.run(Duration::from_mins(1));
    assert_eq!(ticks(&node), 1);
}

#[test]
fn tick_follows_a_clock_that_is_set_once_that_has_lasted() {
    let mut node = leader(config(1));
    report(&mut node, 1, Some(u64::MAX));
    node.run(Duration::from_secs(5));
    report(&mut node, 1, Some(START + 3_600 * SECOND));
    node.handle(NodeInput::WallClock(UnixMicros(START + 3_599 * SECOND)));
    node.run(Duration::from_secs(1_198));
    assert_eq!(ticks(&node), 0);
    node.run(Duration::from_secs(4));
    assert_eq!(ticks(&node), 1);
}

#[test]
fn tick_waits_for_space_on_the_disk() {
    let mut node = leader(config(1));
    node.disk.limit_to(0);
    let mut id = 1;
    while !node.status().disks.full {
        id += 1;
        node.handle(NodeInput::Submit(ProposalBatch::of([super::node::proposal(
            id,
            vec![0; 1 << 20],
        )])));
        node.run(Duration::from_millis(10));
    }
    report(&mut node, 1, Some(START + 30 * SECOND));
    node.run(Duration::from_mins(1));
    assert_eq!(ticks(&node), 0);
    node.disk.limit_to(1 << 30);
    node.run(Duration::from_mins(1));
    assert_eq!(ticks(&node), 1);
}
