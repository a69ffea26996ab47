//! Operations with the attributes of feature level 3.

use bytes::Bytes;
use raftlog_executors::ExecutorKind;
use raftlog_model::ids::OperationIndex;

use super::rig::{ReplicatorFixture, fatal, follows, follows_at, log};
use super::snapshots::fetch;
use crate::core::{
    ExecutorSnapshotDescriptor, LogOperation, ReplicatorCoreEvent, ReplicatorStartAction, ToReplicator,
};

/// Two operations without attributes, and two with the times 10 and 20.
fn log_across_upgrade() -> Vec<LogOperation> {
    let mut ours = log(&[1, 1]);
    for time in [10, 20] {
        ours.push(follows_at(ours.last().unwrap().position(), time, "timed"));
    }
    ours
}

#[test]
fn attributes_survive_a_restart_and_their_beginning_is_reported_once_committed() {
    let ours = log_across_upgrade();
    let (mut fixture, _) = ReplicatorFixture::holding(&ours[..2]);
    assert_eq!(fixture.core.status().attributes_from, OperationIndex(0));
    fixture.restart_after_power_failure();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 4);
    fixture.feed(stream, &ours[2..]);
    fixture.settle();
    fixture.restart_after_power_failure();
    let status = fixture.core.status();
    assert_eq!(
        (status.attributes_from, status.commit),
        (OperationIndex(3), ours[3].position())
    );
    assert_eq!(fetch(&mut fixture, 3).unwrap(), ours[2..3]);
    assert_eq!(fixture.core.progress().first_index, OperationIndex(1));
}

#[test]
fn a_truncated_raise_is_forgotten() {
    let ours = log_across_upgrade();
    let (mut fixture, _) = ReplicatorFixture::holding(&ours[..2]);
    fixture.restart_with_uncommitted(&ours[2..]);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 4);
    let plain = follows(ours[1].position(), 2, "plain");
    let timed = follows_at(plain.position(), 5, "timed");
    fixture.feed(stream, &[plain, timed]);
    fixture.settle();
    fixture.restart_after_power_failure();
    assert_eq!(fixture.core.status().attributes_from, OperationIndex(4));
}

#[test]
fn a_replicator_that_starts_from_a_snapshot_learns_the_beginning_from_its_node() {
    let position = log_across_upgrade()[3].position();
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.opened();
    let start = ToReplicator::Start {
        action: ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 2 }),
        commit: position.index,
        attributes_from: OperationIndex(3),
        snapshot_follows: false,
        new_member_after: OperationIndex(0),
    };
    let data = Bytes::copy_from_slice(&ExecutorKind::Log.header());
    for message in [start, ToReplicator::Restore { offset: 0, data }] {
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    }
    fixture.settle();
    fixture.restart_after_power_failure();
    let status = fixture.core.status();
    assert_eq!(
        (status.attributes_from, status.commit),
        (OperationIndex(3), position)
    );
    assert_eq!(fixture.core.progress().first_index, OperationIndex(5));
}

#[test]
fn an_operation_that_breaks_the_chain_of_attributes_is_fatal_also_after_a_restart() {
    let ours = log_across_upgrade();
    let last = ours[3].position();
    let mut altered = follows_at(last, 20, "next");
    altered.attributes.as_mut().unwrap().continues = true;
    for (next, problem) in [
        (follows_at(last, 20, "next"), None),
        (follows_at(last, 19, "next"), Some("the time of operation 5")),
        (follows(last, 1, "next"), Some("operation 5 has no time")),
        (altered, Some("the attributes hash of operation 5")),
    ] {
        for restarts in [false, true] {
            let (mut fixture, _) = ReplicatorFixture::holding(&ours);
            if restarts {
                fixture.restart_after_power_failure();
            }
            let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(5)), 4);
            fixture.feed(stream, std::slice::from_ref(&next));
            match (fatal(&fixture.other_effects), problem) {
                (Some(why), Some(problem)) => assert!(why.contains(problem), "{why}"),
                (why, problem) => assert_eq!(why, problem),
            }
        }
    }
}
