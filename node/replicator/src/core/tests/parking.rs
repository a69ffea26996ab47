//! Parked operations on disk and in snapshots. The cluster simulator covers their replication under faults.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_application::parked::{OperationState, ParkedSet};
use raftlog_executors::scheduler::{
    Change, Command, CommandId, ParkedState, ParkedStatus, Report, Selection,
};
use raftlog_executors::{
    ExecuteOn, ExecutionConfig, ExecutorEvent, ExecutorKind, Obstacle, Order, SnapshotState,
};
use raftlog_history::LogConfig;
use raftlog_raft::ids::{OperationIndex, Term};
use raftlog_replicate_log::{CommittedParkedSet, NotExecutedReason};
use raftlog_storage::FileName;

use super::rig::{NODE, Rig, follows_at, log};
use crate::core::{
    Config, Effect, Event, LeadershipUpdate, LogOperation, Replicator, ReplicatorStartAction,
    ReplicatorStreamId, StateSnapshot, ToReplicator,
};

fn config(execute_on: ExecuteOn) -> Config {
    Config {
        log: LogConfig {
            cache_bytes: 0,
            write_bytes: 100,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor: ExecutorKind::Http,
            execute_on,
            parks: true,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

/// A replicator with these committed operations. Nothing is on disk or executed yet.
fn fed(config: Config, operations: &[LogOperation]) -> (Rig, ReplicatorStreamId) {
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, operations, operations.len() as u64);
    (rig, stream)
}

fn report(rig: &mut Rig, changes: impl IntoIterator<Item = Change>) {
    rig.handle(Event::Executor(ExecutorEvent::Report(Report {
        changes: changes.into_iter().collect(),
        ..Report::default()
    })));
}

fn parked(operation: &LogOperation) -> Change {
    Change::Parked {
        operation: operation.clone(),
        status: ParkedStatus::default(),
    }
}

/// The copies of all parked operations.
fn copies(rig: &mut Rig) -> Vec<LogOperation> {
    let listed = rig
        .core
        .parking()
        .parked(&Selection::All, OperationIndex(0), usize::MAX);
    rig.handle(Event::Executor(ExecutorEvent::LoadParked(
        listed.iter().map(|listed| listed.entry.index).collect(),
    )));
    while rig.disk_step() {}
    let loaded = rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Executor(Order::Loaded(operations)) => Some(operations),
        _ => None,
    });
    loaded.expect("the load is answered")
}

/// The node passes on a mark, and the indexes that are parked by then; `None` below feature level 3.
fn mark(rig: &mut Rig, stream: ReplicatorStreamId, leading: (Option<u64>, u64), parked: Option<&[u64]>) {
    let set = parked.map(|indexes| {
        let mut set = ParkedSet::default();
        for &index in indexes {
            set.set(OperationIndex(index), Some(OperationState::GivenUp));
        }
        Arc::new(set)
    });
    let parking = CommittedParkedSet {
        set,
        ..CommittedParkedSet::default()
    };
    announce(rig, stream, leading, parking);
}

fn announce(
    rig: &mut Rig,
    stream: ReplicatorStreamId,
    (leads, mark): (Option<u64>, u64),
    parking: CommittedParkedSet,
) {
    let leading = LeadershipUpdate {
        leads: leads.map(Term),
        execute_after: OperationIndex(mark),
    };
    for message in [ToReplicator::Parking(parking), ToReplicator::Leading(leading)] {
        rig.handle(Event::Received { stream, message });
    }
}

fn copy_bytes(rig: &Rig) -> usize {
    let files = ["parked-a", "parked-b"].map(|name| rig.disk.content(FileName::named(name)));
    files.into_iter().flatten().map(<[u8]>::len).sum()
}

#[test]
fn no_power_failure_loses_an_operation_that_the_executed_index_has_passed() {
    let operations = log(&[1; 12]);
    for steps in 0.. {
        let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
        report(&mut rig, operations.iter().map(parked));
        rig.execute_step();
        let mut has_released = false;
        let is_complete = (0..steps).any(|_| {
            if rig.disk_step() || rig.wake_step() {
                return false;
            }
            // This makes it rewrite the file.
            report(
                &mut rig,
                (2..12).map(|index| Change::Executed(OperationIndex(index))),
            );
            std::mem::replace(&mut has_released, true)
        });
        rig.restart_after_power_failure();
        let found = copies(&mut rig);
        if rig.core.progress().executed_index > OperationIndex(0) {
            let rest = [operations[0].clone(), operations[11].clone()];
            assert!(
                found == operations || has_released && found == rest,
                "after {steps} steps: {found:?}"
            );
        }
        if is_complete {
            assert_eq!(found.len(), 2);
            assert!(copy_bytes(&rig) < 200, "{} bytes", copy_bytes(&rig));
            break;
        }
    }
}

/// Otherwise a status has an operation with the outcome "parked", and says that none is parked.
#[test]
fn the_counts_do_not_wait_for_the_save() {
    let operations = log(&[1; 4]);
    let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
    let becomes = |index, state| Change::Status {
        index: OperationIndex(index),
        status: ParkedStatus {
            state,
            ..ParkedStatus::default()
        },
    };
    for (change, expected) in [
        (parked(&operations[1]), (1, 0, 2)),
        (parked(&operations[0]), (2, 0, 1)),
        (parked(&operations[0]), (2, 0, 1)),
        (becomes(1, ParkedState::GivenUp), (2, 1, 1)),
        (becomes(2, ParkedState::GivenUp), (2, 2, 1)),
        (becomes(2, ParkedState::Retrying), (2, 1, 1)),
        (becomes(3, ParkedState::GivenUp), (2, 1, 1)),
        (Change::Skipped(OperationIndex(4)), (2, 1, 1)),
        (Change::Executed(OperationIndex(1)), (1, 0, 2)),
        (Change::Executed(OperationIndex(2)), (0, 0, 0)),
    ] {
        report(&mut rig, [change]);
        let (counts, _) = rig.core.parking().status();
        assert_eq!((counts.operations, counts.given_up, counts.first.0), expected);
        rig.settle();
        assert_eq!(rig.core.parking().status().0, counts, "after the save");
    }
}

#[test]
fn a_full_disk_holds_back_parking_the_executed_index_and_answers() {
    let operations = log(&[1; 2]);
    let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
    while rig.disk_step() || rig.wake_step() {}
    rig.disk.limit_to(rig.disk.used_bytes());
    let id = CommandId(7);
    rig.handle(Event::Executor(ExecutorEvent::Command(
        id,
        Command::Retry(Selection::All),
    )));
    rig.handle(Event::Executor(ExecutorEvent::Report(Report {
        changes: vec![parked(&operations[0])],
        answers: vec![(id, Ok(1))],
        ..Report::default()
    })));
    rig.execute_step();
    for _ in 0..3 {
        rig.wake_step();
        while rig.disk_step() {}
    }
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(0));
    assert_eq!(rig.core.parking().status().1, Some(Obstacle::DiskFull));
    assert!(matches!(
        rig.take_others().last(),
        Some(Effect::Executor(Order::MayPark(false)))
    ));
    rig.disk.limit_to(64 << 20);
    rig.settle();
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(2));
    assert!(matches!(
        rig.take_others()[..],
        [
            Effect::Executor(Order::MayPark(true)),
            Effect::Executor(Order::Answer(CommandId(7), Ok(1)))
        ]
    ));
}

#[test]
fn a_corrupt_or_missing_copy_is_refused_at_the_start() {
    let operations = log(&[1]);
    let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
    report(&mut rig, operations.iter().map(parked));
    rig.settle();
    let file = FileName::named("parked-a");
    assert!(rig.disk.rot(file, 30));
    for problem in ["checksum", "missing"] {
        let error = Replicator::open(rig.config.clone(), &mut rig.disk, &mut rig.random)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("parked-a is corrupt") && error.contains(problem),
            "{error}"
        );
        rig.disk.remove(file);
    }
}

#[test]
fn a_snapshot_takes_the_parked_operations_to_an_empty_replicator() {
    let operations = log(&[1; 5]);
    let (mut follower, stream) = fed(config(ExecuteOn::Leader), &operations);
    follower.settle();
    mark(&mut follower, stream, (None, 4), Some(&[2, 5]));
    assert_eq!(
        follower.progress.executed_index,
        OperationIndex(0),
        "the mark waits for the copies"
    );
    follower.settle();
    let message = ToReplicator::TakeSnapshot { id: 1 };
    follower.handle(Event::Received { stream, message });
    let Some(Effect::Snapshot(_, snapshot)) = follower.take_others().pop() else {
        panic!("there is a snapshot");
    };
    let SnapshotState::Parked { head, file, .. } = snapshot.state else {
        panic!("it has parked operations");
    };
    let state = Bytes::from([&head[..], follower.disk.content(file).unwrap()].concat());

    for length in [state.len() - 1, state.len()] {
        let mut rig = Rig::with(config(ExecuteOn::Leader), 2);
        let position = snapshot.position;
        let size = length as u64;
        let stream = rig.started(
            ReplicatorStartAction::Restore(StateSnapshot { position, size }),
            4,
        );
        for offset in 0..length {
            assert!(rig.core.takes_feed());
            let data = state.slice(offset..=offset);
            let offset = offset as u64;
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::Restore { offset, data },
            });
            rig.settle();
        }
        if length < state.len() {
            assert!(matches!(rig.take_others().pop(), Some(Effect::Close(..))));
            assert_eq!(copy_bytes(&rig), 0);
            continue;
        }
        rig.restart_after_power_failure();
        let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(5)), 4);
        // The node has not reached the entry that parks them.
        mark(&mut rig, stream, (None, 1), Some(&[]));
        rig.feed(stream, &operations[4..], 5);
        rig.settle();
        mark(&mut rig, stream, (Some(2), 4), Some(&[2, 5]));
        rig.settle();
        assert_eq!(copies(&mut rig), [operations[1].clone(), operations[4].clone()]);
        assert_eq!(
            [1, 2].map(|index| rig.core.parking().cause(OperationIndex(index))),
            [None, Some(NotExecutedReason::Parked)]
        );
    }
}

#[test]
fn below_level_3_a_leader_parks_nothing_and_knows_no_earlier_outcome() {
    let (mut rig, stream) = fed(config(ExecuteOn::Leader), &log(&[1; 3]));
    mark(&mut rig, stream, (Some(1), 1), None);
    rig.settle();
    let refuses = |effect: &Effect| matches!(effect, Effect::Executor(Order::TakeOver { takeover, .. }) if !takeover.may_park);
    assert!(rig.take_others().iter().any(refuses));
    assert_eq!(rig.core.parking().status().1, Some(Obstacle::FeatureLevel));
    assert_eq!(
        [1, 2].map(|index| rig.core.parking().cause(OperationIndex(index))),
        [Some(NotExecutedReason::Unknown), None]
    );
    assert_eq!(rig.disk.content(FileName::named("parked")), None);
    mark(&mut rig, stream, (Some(1), 3), Some(&[]));
    assert!(matches!(
        rig.take_others()[..],
        [Effect::Executor(Order::MayPark(true))]
    ));
}

#[test]
fn an_uncommitted_raise_of_the_level_allows_no_parking_after_a_restart() {
    let old = log(&[1, 2]);
    let (mut rig, stream) = fed(config(ExecuteOn::Leader), &old[..1]);
    rig.feed(stream, &[follows_at(old[0].position(), 10, "timed")], 1);
    rig.settle();
    rig.restart_after_kill();

    // The next leader has not raised the level. Its marks would pass a parked operation, and no other member would know of it.
    let stream = rig.started(ReplicatorStartAction::TruncateTo(OperationIndex(1)), 1);
    rig.feed(stream, &old[1..], 2);
    mark(&mut rig, stream, (Some(2), 1), None);
    rig.settle();
    let refuses = |effect: &Effect| matches!(effect, Effect::Executor(Order::TakeOver { takeover, .. }) if !takeover.may_park);
    assert!(rig.take_others().iter().any(refuses));
    assert_eq!(rig.core.parking().status().1, Some(Obstacle::FeatureLevel));
}

#[test]
fn a_replicator_without_park_copies_parked_operations_and_does_not_execute() {
    let config = Config {
        execution: ExecutionConfig {
            parks: false,
            ..config(ExecuteOn::Leader).execution
        },
        ..config(ExecuteOn::Leader)
    };
    let (mut rig, stream) = fed(config, &log(&[1; 3]));
    mark(&mut rig, stream, (Some(1), 2), Some(&[1]));
    rig.settle();
    assert_eq!((rig.progress.leading_term, rig.printed.len()), (None, 0));
    assert_eq!(rig.core.parking().status().1, Some(Obstacle::FlagMissing));
    assert!(copy_bytes(&rig) > 0);
}

#[test]
fn a_load_is_answered_although_its_operation_is_dropped_before_it_has_a_copy() {
    let operations = log(&[1; 2]);
    let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
    // A save of the first operation keeps the store busy.
    report(&mut rig, [parked(&operations[0])]);
    rig.handle(Event::Executor(ExecutorEvent::Command(
        CommandId(1),
        Command::Retry(Selection::All),
    )));
    report(&mut rig, [parked(&operations[1])]);
    rig.handle(Event::Executor(ExecutorEvent::LoadParked(vec![OperationIndex(
        2,
    )])));
    report(&mut rig, [Change::Dropped(OperationIndex(2))]);
    rig.settle();
    let is_answer = |effect: &Effect| matches!(effect, Effect::Executor(Order::Loaded(operations)) if operations.is_empty());
    assert!(rig.take_others().iter().any(is_answer));
}

#[test]
fn below_level_3_another_version_may_have_skipped_what_was_passed_before_the_start() {
    let config = Config {
        execution: ExecutionConfig {
            parks: false,
            ..config(ExecuteOn::EveryNode).execution
        },
        ..config(ExecuteOn::EveryNode)
    };
    for (skips, first) in [
        (vec![], NotExecutedReason::Unknown),
        (vec![1], NotExecutedReason::Skipped),
    ] {
        let (mut rig, _) = fed(config.clone(), &log(&[1; 2]));
        report(
            &mut rig,
            skips.into_iter().map(OperationIndex).map(Change::Skipped),
        );
        rig.settle();
        assert_eq!(rig.core.parking().cause(OperationIndex(2)), None);
        rig.restart_after_kill();
        rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
        assert_eq!(
            [1, 2].map(|index| rig.core.parking().cause(OperationIndex(index))),
            [Some(first), Some(NotExecutedReason::Unknown)]
        );
    }
}

#[test]
fn unknown_outcomes_stay_unknown_after_a_restart_at_level_3() {
    let mut operations = log(&[1; 2]);
    operations.push(follows_at(operations[1].position(), 10, "timed"));
    let causes = |rig: &Rig| [1, 2].map(|index| rig.core.parking().cause(OperationIndex(index)));
    let (mut rig, stream) = fed(config(ExecuteOn::Leader), &operations);
    mark(&mut rig, stream, (None, 1), None);
    rig.settle();
    rig.restart_after_kill();
    assert_eq!(
        rig.core.parking().cause(OperationIndex(1)),
        Some(NotExecutedReason::Unknown)
    );

    // The node replays a mark from below level 3.
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(4)), 3);
    mark(&mut rig, stream, (None, 2), None);
    rig.settle();
    assert_eq!(causes(&rig), [Some(NotExecutedReason::Unknown); 2]);

    // The committed set tells what is known.
    mark(&mut rig, stream, (None, 3), Some(&[]));
    rig.settle();
    assert_eq!(causes(&rig), [None; 2]);

    // It has no states, so the disk does not tell.
    rig.restart_after_kill();
    assert_eq!(rig.disk.content(FileName::named("parked")), None);
    assert_eq!(
        rig.core.parking().cause(OperationIndex(3)),
        Some(NotExecutedReason::Unknown)
    );
}

#[test]
fn drops_and_skips_are_shown_only_once_they_are_committed() {
    let (mut rig, stream) = fed(config(ExecuteOn::Leader), &log(&[1; 3]));
    mark(&mut rig, stream, (Some(1), 1), Some(&[1]));
    rig.settle();
    let dropped = OperationIndex(1);
    let skipped = OperationIndex(2);
    let shown = |rig: &Rig| {
        let listed = rig
            .core
            .parking()
            .parked(&Selection::All, OperationIndex(0), 9)
            .len();
        let counted = rig.core.parking().status().0.operations;
        (
            listed,
            counted,
            rig.core.parking().cause(dropped),
            rig.core.parking().cause(skipped),
        )
    };
    report(&mut rig, [Change::Dropped(dropped), Change::Skipped(skipped)]);
    rig.settle();
    assert_eq!(
        shown(&rig),
        (
            1,
            1,
            Some(NotExecutedReason::Parked),
            Some(NotExecutedReason::Unknown)
        )
    );
    assert!(rig.core.parking().is_undecided(skipped));

    let Some(Effect::Parking(_, report)) = rig.take_others().pop() else {
        panic!("the node gets the set");
    };
    let committed = CommittedParkedSet {
        set: Some(report.set),
        epoch: report.epoch,
        confirmed: report.version,
    };
    announce(&mut rig, stream, (Some(1), 1), committed);
    assert_eq!(
        shown(&rig),
        (
            0,
            0,
            Some(NotExecutedReason::Dropped),
            Some(NotExecutedReason::Skipped)
        )
    );
    assert!(
        matches!(&rig.take_others()[..], [Effect::Executor(Order::Decided(decided))] if decided.len() == 2)
    );
}

#[test]
fn the_set_is_current_only_once_the_node_has_said_that_it_leads() {
    let (mut rig, stream) = fed(config(ExecuteOn::Leader), &log(&[1; 3]));
    mark(&mut rig, stream, (None, 1), Some(&[1]));
    rig.settle();
    let first = OperationIndex(1);
    assert!(!rig.core.parking().is_current() && rig.core.parking().may_be_outdated(first));
    mark(&mut rig, stream, (Some(2), 2), Some(&[1, 2]));
    assert!(
        !rig.core.parking().is_current(),
        "the subject of operation 2 is not read yet"
    );
    rig.settle();
    assert!(rig.core.parking().is_current() && !rig.core.parking().may_be_outdated(first));
}

#[test]
fn the_latest_error_survives_a_restart_and_its_file_may_be_corrupt() {
    let operations = log(&[1]);
    let (mut rig, _) = fed(config(ExecuteOn::EveryNode), &operations);
    report(&mut rig, operations.iter().map(parked));
    rig.settle();
    let failure = |rig: &Rig| {
        let status = rig
            .core
            .parking()
            .parked(&Selection::All, OperationIndex(0), 1)
            .remove(0)
            .entry
            .status;
        (status.attempts, status.error)
    };
    for (attempts, error) in [(1, "500"), (2, "502")] {
        let status = ParkedStatus {
            state: ParkedState::Retrying,
            attempts,
            error: error.to_owned(),
        };
        let index = OperationIndex(1);
        report(&mut rig, [Change::Status { index, status }]);
        rig.settle();
        rig.restart_after_power_failure();
        assert_eq!(failure(&rig), (attempts, error.to_owned()));
    }
    let file = FileName::named("parked-errors");
    assert!(rig.disk.rot(file, 20));
    rig.restart_after_kill();
    assert_eq!(failure(&rig), (0, String::new()));
    rig.settle();
    assert_eq!(rig.disk.content(file), None);
}
