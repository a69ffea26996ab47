//! Executors beside schedules and expiry, and the executor of a new member.

use bytes::Bytes;
use raftlog_executors::{ExecutorEvent, ExecutorKind, ExecutorPlacement};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::OperationIndex;

use super::expiry::{append, commit_cutoff, copy, count_holes, jobs_and_orders, sparse_history};
use super::rig::{ReplicatorFixture, cluster, fatal};
use super::sealing::{NODE_RETAINS, config, connect, events};
use crate::core::{
    ExecutorSnapshotDescriptor, LeadershipUpdate, LogOperation, ReplicatorCoreConfig, ReplicatorCoreEvent,
    ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

fn send(fixture: &mut ReplicatorFixture, stream: ReplicatorStreamId, message: ToReplicator) {
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
}

fn start(
    fixture: &mut ReplicatorFixture,
    action: ReplicatorStartAction,
    new_member_after: u64,
) -> ReplicatorStreamId {
    let stream = fixture.opened();
    let message = ToReplicator::Start {
        action,
        commit: OperationIndex(0),
        attributes_from: OperationIndex(0),
        snapshot_follows: false,
        new_member_after: OperationIndex(new_member_after),
    };
    send(fixture, stream, NODE_RETAINS);
    send(fixture, stream, message);
    stream
}

fn attach(fixture: &mut ReplicatorFixture, applied: u64) {
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorAttached {
        applied: OperationIndex(applied),
        cluster: (applied > 0).then(|| cluster(1)),
    }));
}

fn with_state_machine() -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut config = config(10);
    config.execution.executor = ExecutorKind::StateMachine;
    config.starts_from_snapshot = true;
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    attach(&mut fixture, 0);
    (fixture, stream)
}

#[test]
fn a_state_machine_gets_ticks_once_no_member_can_have_an_earlier_version() {
    let subjects = ["orders/1", "$schedule/orders/1/due", "$invalid-output", "$expire"];
    let mut log = Vec::new();
    for subject in subjects {
        append(&mut log, subject, b"data".to_vec());
    }
    for (level, expected) in [
        (FeatureLevel::EXPIRY, subjects),
        (
            FeatureLevel::ANY_EXECUTOR,
            ["orders/1", "$tick", "$invalid-output", "$tick"],
        ),
    ] {
        let (mut fixture, stream) = with_state_machine();
        fixture.feed(stream, &log);
        assert_eq!(fixture.runs, [log[..1].to_vec()], "the level is unknown");
        send(&mut fixture, stream, ToReplicator::FeatureLevel(level));
        let given: Vec<&LogOperation> = fixture.runs.iter().flatten().collect();
        assert_eq!(given.iter().map(|it| it.subject()).collect::<Vec<_>>(), expected);
        for (given, original) in given.into_iter().zip(&log) {
            assert_eq!(given.position(), original.position());
            assert_eq!(given.data == "tick", given.subject() == "$tick");
        }
    }
}

#[test]
fn holes_wait_for_the_executor() {
    let (_, mut log) = jobs_and_orders();
    let mut fixture = ReplicatorFixture::with(config(10), 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    let run_disk = |fixture: &mut ReplicatorFixture| while fixture.disk_step() || fixture.wake_step() {};
    for ten in log.chunks(10) {
        fixture.feed(stream, ten);
        run_disk(&mut fixture);
    }
    commit_cutoff(&mut fixture, &mut log, 40);
    fixture.execute_step();
    run_disk(&mut fixture);
    assert_eq!(
        fixture.core.status().expiry.removed_through("jobs/"),
        OperationIndex(10)
    );
    fixture.settle();
    assert_eq!(count_holes(&mut fixture, &log), 37);
}

#[test]
fn holes_wait_for_the_snapshot_of_a_state_machine() {
    let (mut fixture, mut log) = jobs_and_orders();
    fixture.config.execution.executor = ExecutorKind::StateMachine;
    fixture.restart_after_kill();
    commit_cutoff(&mut fixture, &mut log, 40);
    attach(&mut fixture, 41);
    let stream = fixture.core.stream().unwrap();
    for (snapshot, holes) in [(0, 0), (19, 9), (41, 37)] {
        send(
            &mut fixture,
            stream,
            ToReplicator::StateSnapshot(OperationIndex(snapshot)),
        );
        fixture.settle();
        assert_eq!(count_holes(&mut fixture, &log), holes, "snapshot {snapshot}");
        assert!(fixture.progress.wanted_snapshot >= OperationIndex(40));
    }
}

#[test]
fn a_state_machine_at_a_hole_needs_a_snapshot_with_a_state() {
    let log = sparse_history();
    let commit = log[5].index;
    let restore = ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
        position: log[3].position(),
        size: 2,
    });
    for (action, header, is_refused) in [
        (ReplicatorStartAction::WaitUntil(commit), None, false),
        (ReplicatorStartAction::ResumeFrom(commit + 1), None, true),
        (restore, Some(ExecutorKind::Log.header()), true),
        (restore, Some(ExecutorKind::StateMachine.header()), false),
    ] {
        let (mut fixture, stream) = with_state_machine();
        copy(&mut fixture, stream, &log);
        assert!(fixture.runs.is_empty() && fixture.core.stream().is_none());
        assert_eq!(fixture.core.position().lacking_operation, Some(OperationIndex(1)));
        let stream = start(&mut fixture, action, 0);
        if let Some(header) = header {
            let data = Bytes::copy_from_slice(&header);
            send(&mut fixture, stream, ToReplicator::Restore { offset: 0, data });
        }
        let refusal = fatal(&fixture.other_effects);
        assert_eq!(refusal.is_some(), is_refused, "{action:?} {refusal:?}");
        assert!(refusal.is_none_or(|why| why.contains("needs operation 1, which has expired")));
    }
}

#[test]
fn a_state_machine_restores_a_snapshot_instead_of_a_long_replay() {
    for (snapshot, awaits_snapshot) in [(1_000, false), (2_000_000, true)] {
        let (mut fixture, stream) = with_state_machine();
        send(
            &mut fixture,
            stream,
            ToReplicator::StateSnapshot(OperationIndex(snapshot)),
        );
        assert_eq!(fixture.core.position().awaits_snapshot, awaits_snapshot);
        assert_eq!(fixture.core.stream().is_none(), awaits_snapshot);
    }
}

#[test]
fn a_mark_inside_a_hole_moves_to_its_end() {
    let log = sparse_history();
    let mut config = config(10);
    config.execution.execute_on = ExecutorPlacement::Leader;
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = connect(&mut fixture, NODE_RETAINS);
    copy(&mut fixture, stream, &log);
    let leading = LeadershipUpdate {
        leads: None,
        execute_after: OperationIndex(50),
    };
    send(&mut fixture, stream, ToReplicator::Leading(leading));
    fixture.settle();
    assert_eq!(fixture.core.status().mark, Some(log[0].index));
}

#[test]
fn only_a_new_member_without_retain_all_skips_what_it_copies() {
    let log = events("order", 6);
    for (retain_all, waiting, executed) in [
        (false, 0, vec![5, 6]),
        (true, 0, vec![1, 2, 3, 4, 5, 6]),
        (false, 1, vec![1, 2, 3, 4, 5, 6]),
    ] {
        let mut fixture = ReplicatorFixture::with(
            ReplicatorCoreConfig {
                retain_all,
                ..config(10)
            },
            1,
        );
        let stream = connect(&mut fixture, NODE_RETAINS);
        fixture.feed(stream, &log[..waiting]);
        let stream = start(
            &mut fixture,
            ReplicatorStartAction::ResumeFrom(OperationIndex(waiting as u64) + 1),
            4,
        );
        fixture.feed(stream, &log[waiting..3]);
        fixture.feed(stream, &log[3..]);
        fixture.settle();
        assert_eq!(fixture.executed_indexes, executed);
    }
}

#[test]
fn a_new_member_whose_snapshot_is_inside_a_hole_begins_after_the_hole() {
    let log = sparse_history();
    let mut fixture = ReplicatorFixture::with(config(10), 1);
    let stream = start(
        &mut fixture,
        ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
        1 << 39,
    );
    copy(&mut fixture, stream, &log);
    fixture.settle();
    assert_eq!(fixture.executed_indexes[0], log[3].index.0);
}

#[test]
fn a_state_machine_that_gets_a_cap_awaits_no_snapshot() {
    let (mut fixture, _) = with_state_machine();
    fixture.settle();
    fixture.config.log.cap = Some(raftlog_replicate_log::RetentionCap::default());
    fixture.restart_after_kill();
    assert!(
        fixture.core.status().retain_all,
        "the promise holds until the node ends it"
    );
    assert!(!fixture.core.position().awaits_snapshot);
}
