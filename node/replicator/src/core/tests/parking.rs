//! Parked operations on disk and in snapshots. The cluster simulator covers their replication under faults.

use std::sync::Arc;

use bytes::Bytes;
use raftlog_executors::scheduler::{
    DeliveryProgressReport, ExecutorAdminCommand, ExecutorCommandId, ParkedOperationSelection,
    ParkedRetryStatus, ParkedState, SchedulerParkingChange,
};
use raftlog_executors::{
    ExecutionConfig, ExecutorEvent, ExecutorKind, ExecutorPlacement, ExecutorRequest, ExecutorSnapshotState,
    OperationParkingBlockedReason,
};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_model::parked::{ParkedOperationSet, ParkedOperationState};
use raftlog_replicate_log::proposal::{LogEnd, ProposalAnswer, ProposalOutcome};
use raftlog_replicate_log::{CommittedParkedOperations, NotExecutedReason};
use raftlog_storage::DataFileName;

use super::rig::{NODE, ReplicatorFixture, follows_at, log};
use crate::core::{
    ExecutorSnapshotDescriptor, LeadershipUpdate, LogOperation, ReplicatorCore, ReplicatorCoreConfig,
    ReplicatorCoreEffect, ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

fn config(execute_on: ExecutorPlacement) -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 0,
            write_bytes: 100,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor: ExecutorKind::Http,
            execute_on,
            parks: true,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

/// A replicator with these committed operations. Nothing is on disk or executed yet.
fn fed(config: ReplicatorCoreConfig, operations: &[LogOperation]) -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, operations);
    (fixture, stream)
}

fn report(fixture: &mut ReplicatorFixture, changes: impl IntoIterator<Item = SchedulerParkingChange>) {
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Report(
        DeliveryProgressReport {
            changes: changes.into_iter().collect(),
            ..DeliveryProgressReport::default()
        },
    )));
}

fn parked(operation: &LogOperation) -> SchedulerParkingChange {
    SchedulerParkingChange::Parked {
        operation: operation.clone(),
        status: ParkedRetryStatus::default(),
    }
}

/// The copies of all parked operations.
fn copies(fixture: &mut ReplicatorFixture) -> Vec<LogOperation> {
    let listed = fixture
        .core
        .parking()
        .parked(&ParkedOperationSelection::All, OperationIndex(0), usize::MAX);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::LoadParked(
        listed.iter().map(|listed| listed.entry.index).collect(),
    )));
    while fixture.disk_step() {}
    let loaded = fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Executor(ExecutorRequest::Loaded(operations)) => Some(operations),
            _ => None,
        });
    loaded.expect("the load is answered")
}

/// The node passes on a mark, and the indexes that are parked by then; `None` below feature level 3.
fn mark(
    fixture: &mut ReplicatorFixture,
    stream: ReplicatorStreamId,
    leading: (Option<u64>, u64),
    parked: Option<&[u64]>,
) {
    let set = parked.map(|indexes| {
        let mut set = ParkedOperationSet::default();
        for &index in indexes {
            set.set(OperationIndex(index), Some(ParkedOperationState::GivenUp));
        }
        Arc::new(set)
    });
    let parking = CommittedParkedOperations {
        set,
        ..CommittedParkedOperations::default()
    };
    announce(fixture, stream, leading, parking);
}

fn announce(
    fixture: &mut ReplicatorFixture,
    stream: ReplicatorStreamId,
    (leads, mark): (Option<u64>, u64),
    parking: CommittedParkedOperations,
) {
    let leading = LeadershipUpdate {
        leads: leads.map(Term),
        execute_after: OperationIndex(mark),
    };
    for message in [ToReplicator::Parking(parking), ToReplicator::Leading(leading)] {
        fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    }
}

fn copy_bytes(fixture: &ReplicatorFixture) -> usize {
    let files = ["parked-a", "parked-b"].map(|name| fixture.disk.content(DataFileName::named(name)));
    files.into_iter().flatten().map(<[u8]>::len).sum()
}

#[test]
fn no_power_failure_loses_an_operation_that_the_executed_index_has_passed() {
    let operations = log(&[1; 12]);
    for steps in 0.. {
        let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
        report(&mut fixture, operations.iter().map(parked));
        fixture.execute_step();
        let mut has_released = false;
        let is_complete = (0..steps).any(|_| {
            if fixture.disk_step() || fixture.wake_step() {
                return false;
            }
            // This makes it rewrite the file.
            report(
                &mut fixture,
                (2..12).map(|index| SchedulerParkingChange::Executed(OperationIndex(index))),
            );
            std::mem::replace(&mut has_released, true)
        });
        fixture.restart_after_power_failure();
        let found = copies(&mut fixture);
        if fixture.core.progress().executed_index > OperationIndex(0) {
            let rest = [operations[0].clone(), operations[11].clone()];
            assert!(
                found == operations || has_released && found == rest,
                "after {steps} steps: {found:?}"
            );
        }
        if is_complete {
            assert_eq!(found.len(), 2);
            assert!(copy_bytes(&fixture) < 200, "{} bytes", copy_bytes(&fixture));
            break;
        }
    }
}

/// Otherwise a status has an operation with the outcome "parked", and says that none is parked.
#[test]
fn the_counts_do_not_wait_for_the_save() {
    let operations = log(&[1; 4]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
    let becomes = |index, state| SchedulerParkingChange::Status {
        index: OperationIndex(index),
        status: ParkedRetryStatus {
            state,
            ..ParkedRetryStatus::default()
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
        (SchedulerParkingChange::Skipped(OperationIndex(4)), (2, 1, 1)),
        (SchedulerParkingChange::Executed(OperationIndex(1)), (1, 0, 2)),
        (SchedulerParkingChange::Executed(OperationIndex(2)), (0, 0, 0)),
    ] {
        report(&mut fixture, [change]);
        let (counts, _) = fixture.core.parking().status();
        assert_eq!((counts.operations, counts.given_up, counts.first.0), expected);
        fixture.settle();
        assert_eq!(fixture.core.parking().status().0, counts, "after the save");
    }
}

#[test]
fn a_full_disk_holds_back_parking_the_executed_index_and_answers() {
    let operations = log(&[1; 2]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
    while fixture.disk_step() || fixture.wake_step() {}
    fixture.disk.limit_to(fixture.disk.used_bytes());
    let id = ExecutorCommandId(7);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Command(
        id,
        ExecutorAdminCommand::Retry(ParkedOperationSelection::All),
    )));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Report(
        DeliveryProgressReport {
            changes: vec![parked(&operations[0])],
            responses: vec![(id, Ok(1))],
            ..DeliveryProgressReport::default()
        },
    )));
    fixture.execute_step();
    for _ in 0..3 {
        fixture.wake_step();
        while fixture.disk_step() {}
    }
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(0));
    assert_eq!(
        fixture.core.parking().status().1,
        Some(OperationParkingBlockedReason::DiskFull)
    );
    assert!(matches!(
        fixture.take_other_effects().last(),
        Some(ReplicatorCoreEffect::Executor(ExecutorRequest::MayPark(false)))
    ));
    fixture.disk.limit_to(64 << 20);
    fixture.settle();
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(2));
    assert!(matches!(
        fixture.take_other_effects()[..],
        [
            ReplicatorCoreEffect::Executor(ExecutorRequest::MayPark(true)),
            ReplicatorCoreEffect::Executor(ExecutorRequest::CommandResult(ExecutorCommandId(7), Ok(1)))
        ]
    ));
}

#[test]
fn a_corrupt_or_missing_copy_is_refused_at_the_start() {
    let operations = log(&[1]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
    report(&mut fixture, operations.iter().map(parked));
    fixture.settle();
    let file = DataFileName::named("parked-a");
    assert!(fixture.disk.corrupt_byte(file, 30));
    for problem in ["checksum", "missing"] {
        let error = ReplicatorCore::open(fixture.config.clone(), &mut fixture.disk, &mut fixture.random)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("parked-a is corrupt") && error.contains(problem),
            "{error}"
        );
        fixture.disk.remove(file);
    }
}

#[test]
fn a_snapshot_takes_the_parked_operations_to_an_empty_replicator() {
    let operations = log(&[1; 5]);
    let (mut follower, stream) = fed(config(ExecutorPlacement::Leader), &operations);
    follower.settle();
    mark(&mut follower, stream, (None, 4), Some(&[2, 5]));
    assert_eq!(
        follower.progress.executed_index,
        OperationIndex(0),
        "the mark waits for the copies"
    );
    follower.settle();
    let message = ToReplicator::TakeSnapshot { id: 1 };
    follower.handle(ReplicatorCoreEvent::Received { stream, message });
    let Some(ReplicatorCoreEffect::Snapshot(_, snapshot)) = follower.take_other_effects().pop() else {
        panic!("there is a snapshot");
    };
    let ExecutorSnapshotState::Parked { head, file, .. } = snapshot.state else {
        panic!("it has parked operations");
    };
    let state = Bytes::from([&head[..], follower.disk.content(file).unwrap()].concat());

    for length in [state.len() - 1, state.len()] {
        let mut fixture = ReplicatorFixture::with(config(ExecutorPlacement::Leader), 2);
        let position = snapshot.position;
        let size = length as u64;
        let stream = fixture.started(
            ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size }),
            4,
        );
        for offset in 0..length {
            assert!(fixture.core.accepts_feed());
            let data = state.slice(offset..=offset);
            let offset = offset as u64;
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::Restore { offset, data },
            });
            fixture.settle();
        }
        if length < state.len() {
            assert!(matches!(
                fixture.take_other_effects().pop(),
                Some(ReplicatorCoreEffect::Close(..))
            ));
            assert_eq!(copy_bytes(&fixture), 0);
            continue;
        }
        fixture.restart_after_power_failure();
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(5)), 4);
        // The node has not reached the entry that parks them.
        mark(&mut fixture, stream, (None, 1), Some(&[]));
        fixture.feed(stream, &operations[4..]);
        fixture.settle();
        mark(&mut fixture, stream, (Some(2), 4), Some(&[2, 5]));
        fixture.settle();
        assert_eq!(
            copies(&mut fixture),
            [operations[1].clone(), operations[4].clone()]
        );
        assert_eq!(
            [1, 2].map(|index| fixture.core.parking().cause(OperationIndex(index))),
            [None, Some(NotExecutedReason::Parked)]
        );
    }
}

#[test]
fn outcomes_before_a_later_beginning_stay_unknown_after_a_restart() {
    let operations = log(&[1; 5]);
    let (mut fixture, stream) = fed(config(ExecutorPlacement::Leader), &operations[..2]);
    mark(&mut fixture, stream, (None, 2), Some(&[2]));
    fixture.settle();
    fixture.restart_after_kill();
    fixture.started(ReplicatorStartAction::BeginAfter(operations[4].position()), 5);
    fixture.settle();
    fixture.restart_after_kill();
    assert_eq!(fixture.core.position().base.index, OperationIndex(5));
    assert_eq!(
        [2, 4].map(|index| fixture.core.parking().cause(OperationIndex(index))),
        [Some(NotExecutedReason::Parked), Some(NotExecutedReason::Unknown)]
    );
}

#[test]
fn without_a_committed_set_a_leader_parks_nothing_and_knows_no_earlier_outcome() {
    let (mut fixture, stream) = fed(config(ExecutorPlacement::Leader), &log(&[1; 3]));
    mark(&mut fixture, stream, (Some(1), 1), None);
    fixture.settle();
    let rejects = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Executor(ExecutorRequest::TakeOver { takeover, .. }) if !takeover.may_park);
    assert!(fixture.take_other_effects().iter().any(rejects));
    assert_eq!(
        [1, 2].map(|index| fixture.core.parking().cause(OperationIndex(index))),
        [Some(NotExecutedReason::Unknown), None]
    );
    assert_eq!(fixture.disk.content(DataFileName::named("parked")), None);
    mark(&mut fixture, stream, (Some(1), 3), Some(&[]));
    assert!(matches!(
        fixture.take_other_effects()[..],
        [ReplicatorCoreEffect::Executor(ExecutorRequest::MayPark(true))]
    ));
}

#[test]
fn an_uncommitted_raise_of_the_level_allows_no_parking_after_a_restart() {
    let old = log(&[1, 2]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::Leader), &old[..1]);
    fixture.restart_with_uncommitted(&[follows_at(old[0].position(), 10, "timed")]);

    // The next leader has not raised the level. Its marks would pass a parked operation, and no other member would know of it.
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(2)), 1);
    fixture.feed(stream, &old[1..]);
    mark(&mut fixture, stream, (Some(2), 1), None);
    fixture.settle();
    let rejects = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Executor(ExecutorRequest::TakeOver { takeover, .. }) if !takeover.may_park);
    assert!(fixture.take_other_effects().iter().any(rejects));
}

#[test]
fn a_replicator_without_park_copies_parked_operations_and_does_not_execute() {
    let config = ReplicatorCoreConfig {
        execution: ExecutionConfig {
            parks: false,
            ..config(ExecutorPlacement::Leader).execution
        },
        ..config(ExecutorPlacement::Leader)
    };
    let (mut fixture, stream) = fed(config, &log(&[1; 3]));
    mark(&mut fixture, stream, (Some(1), 2), Some(&[1]));
    fixture.settle();
    assert_eq!(
        (fixture.progress.leading_term, fixture.executed_indexes.len()),
        (None, 0)
    );
    assert_eq!(
        fixture.core.parking().status().1,
        Some(OperationParkingBlockedReason::FlagMissing)
    );
    assert!(copy_bytes(&fixture) > 0);
}

#[test]
fn a_load_is_answered_although_its_operation_is_dropped_before_it_has_a_copy() {
    let operations = log(&[1; 2]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
    // A save of the first operation keeps the store busy.
    report(&mut fixture, [parked(&operations[0])]);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Command(
        ExecutorCommandId(1),
        ExecutorAdminCommand::Retry(ParkedOperationSelection::All),
    )));
    report(&mut fixture, [parked(&operations[1])]);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::LoadParked(vec![
        OperationIndex(2),
    ])));
    report(&mut fixture, [SchedulerParkingChange::Dropped(OperationIndex(2))]);
    fixture.settle();
    let is_response = |effect: &ReplicatorCoreEffect| matches!(effect, ReplicatorCoreEffect::Executor(ExecutorRequest::Loaded(operations)) if operations.is_empty());
    assert!(fixture.take_other_effects().iter().any(is_response));
}

#[test]
fn below_level_3_another_version_may_have_skipped_what_was_passed_before_the_start() {
    let config = ReplicatorCoreConfig {
        execution: ExecutionConfig {
            parks: false,
            ..config(ExecutorPlacement::EveryNode).execution
        },
        ..config(ExecutorPlacement::EveryNode)
    };
    for (skips, first) in [
        (vec![], NotExecutedReason::Unknown),
        (vec![1], NotExecutedReason::Skipped),
    ] {
        let (mut fixture, _) = fed(config.clone(), &log(&[1; 2]));
        report(
            &mut fixture,
            skips
                .into_iter()
                .map(OperationIndex)
                .map(SchedulerParkingChange::Skipped),
        );
        fixture.settle();
        assert_eq!(fixture.core.parking().cause(OperationIndex(2)), None);
        fixture.restart_after_kill();
        fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(3)), 2);
        assert_eq!(
            [1, 2].map(|index| fixture.core.parking().cause(OperationIndex(index))),
            [Some(first), Some(NotExecutedReason::Unknown)]
        );
    }
}

#[test]
fn unknown_outcomes_stay_unknown_after_a_restart_at_level_3() {
    let mut operations = log(&[1; 2]);
    operations.push(follows_at(operations[1].position(), 10, "timed"));
    let causes =
        |fixture: &ReplicatorFixture| [1, 2].map(|index| fixture.core.parking().cause(OperationIndex(index)));
    let (mut fixture, stream) = fed(config(ExecutorPlacement::Leader), &operations);
    mark(&mut fixture, stream, (None, 1), None);
    fixture.settle();
    fixture.restart_after_kill();
    assert_eq!(
        fixture.core.parking().cause(OperationIndex(1)),
        Some(NotExecutedReason::Unknown)
    );

    // The node replays a mark from below level 3.
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(4)), 3);
    mark(&mut fixture, stream, (None, 2), None);
    fixture.settle();
    assert_eq!(causes(&fixture), [Some(NotExecutedReason::Unknown); 2]);

    // The committed set tells what is known.
    mark(&mut fixture, stream, (None, 3), Some(&[]));
    fixture.settle();
    assert_eq!(causes(&fixture), [None; 2]);

    // It has no states, so the disk does not tell.
    fixture.restart_after_kill();
    assert_eq!(fixture.disk.content(DataFileName::named("parked")), None);
    assert_eq!(
        fixture.core.parking().cause(OperationIndex(3)),
        Some(NotExecutedReason::Unknown)
    );
}

#[test]
fn drops_and_skips_are_shown_only_once_they_are_committed() {
    let (mut fixture, stream) = fed(config(ExecutorPlacement::Leader), &log(&[1; 3]));
    mark(&mut fixture, stream, (Some(1), 1), Some(&[1]));
    fixture.settle();
    let dropped = OperationIndex(1);
    let skipped = OperationIndex(2);
    let shown = |fixture: &ReplicatorFixture| {
        let listed = fixture
            .core
            .parking()
            .parked(&ParkedOperationSelection::All, OperationIndex(0), 9)
            .len();
        let counted = fixture.core.parking().status().0.operations;
        (
            listed,
            counted,
            fixture.core.parking().cause(dropped),
            fixture.core.parking().cause(skipped),
        )
    };
    report(
        &mut fixture,
        [
            SchedulerParkingChange::Dropped(dropped),
            SchedulerParkingChange::Skipped(skipped),
        ],
    );
    fixture.settle();
    assert_eq!(
        shown(&fixture),
        (
            1,
            1,
            Some(NotExecutedReason::Parked),
            Some(NotExecutedReason::Unknown)
        )
    );
    assert!(fixture.core.parking().is_undecided(skipped));

    let Some(ReplicatorCoreEffect::Propose(_, proposal)) = fixture.take_other_effects().pop() else {
        panic!("the node gets the set");
    };
    let answer = ProposalAnswer {
        id: proposal.id(),
        outcome: ProposalOutcome::Committed,
        log_end: LogEnd::default(),
    };
    let message = ToReplicator::Answer(Box::new(answer));
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    assert_eq!(
        shown(&fixture),
        (
            0,
            0,
            Some(NotExecutedReason::Dropped),
            Some(NotExecutedReason::Skipped)
        )
    );
    assert!(
        matches!(&fixture.take_other_effects()[..], [ReplicatorCoreEffect::Executor(ExecutorRequest::Decided(decided))] if decided.len() == 2)
    );
}

#[test]
fn the_set_is_current_only_once_the_node_has_said_that_it_leads() {
    let (mut fixture, stream) = fed(config(ExecutorPlacement::Leader), &log(&[1; 3]));
    mark(&mut fixture, stream, (None, 1), Some(&[1]));
    fixture.settle();
    let first = OperationIndex(1);
    assert!(!fixture.core.parking().is_current() && fixture.core.parking().may_be_outdated(first));
    mark(&mut fixture, stream, (Some(2), 2), Some(&[1, 2]));
    assert!(
        !fixture.core.parking().is_current(),
        "the subject of operation 2 is not read yet"
    );
    fixture.settle();
    assert!(fixture.core.parking().is_current() && !fixture.core.parking().may_be_outdated(first));
}

#[test]
fn the_latest_error_survives_a_restart_and_its_file_may_be_corrupt() {
    let operations = log(&[1]);
    let (mut fixture, _) = fed(config(ExecutorPlacement::EveryNode), &operations);
    report(&mut fixture, operations.iter().map(parked));
    fixture.settle();
    let failure = |fixture: &ReplicatorFixture| {
        let status = fixture
            .core
            .parking()
            .parked(&ParkedOperationSelection::All, OperationIndex(0), 1)
            .remove(0)
            .entry
            .status;
        (status.attempts, status.error)
    };
    for (attempts, error) in [(1, "500"), (2, "502")] {
        let status = ParkedRetryStatus {
            state: ParkedState::Retrying,
            attempts,
            error: error.to_owned(),
        };
        let index = OperationIndex(1);
        report(&mut fixture, [SchedulerParkingChange::Status { index, status }]);
        fixture.settle();
        fixture.restart_after_power_failure();
        assert_eq!(failure(&fixture), (attempts, error.to_owned()));
    }
    let file = DataFileName::named("parked-errors");
    assert!(fixture.disk.corrupt_byte(file, 20));
    fixture.restart_after_kill();
    assert_eq!(failure(&fixture), (0, String::new()));
    fixture.settle();
    assert_eq!(fixture.disk.content(file), None);
}
