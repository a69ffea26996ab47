//! Snapshots and the commits of a copy end where submissions end.

use raftlog_executors::{ExecutionConfig, ExecutorEvent, ExecutorKind, ExecutorPlacement};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::OperationIndex;
use raftlog_replicate_log::CopiedOperations;
use raftlog_replicate_log::RetentionCap;

use super::rig::{NODE, ReplicatorFixture, cluster, follows_in_submission};
use crate::core::{
    LeadershipUpdate, LogOperation, OperationPosition, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

/// Submissions with these numbers of operations.
fn submissions(counts: &[usize], bytes: usize) -> Vec<LogOperation> {
    let mut log: Vec<LogOperation> = Vec::new();
    for left in counts.iter().flat_map(|count| (0..*count).rev()) {
        let previous = log
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        log.push(follows_in_submission(previous, 1, left > 0, vec![7; bytes]));
    }
    log
}

fn config(executor: ExecutorKind, cache_bytes: usize) -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes,
            cap: Some(RetentionCap::default()),
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

/// Lets the disk and the clock proceed, but not the executor.
fn write(fixture: &mut ReplicatorFixture) {
    while fixture.disk_step() || fixture.wake_step() {}
}

fn send_from_node(fixture: &mut ReplicatorFixture, stream: ReplicatorStreamId, message: ToReplicator) {
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    write(fixture);
}

fn fed(config: ReplicatorCoreConfig, log: &[LogOperation]) -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for submission in log.split_inclusive(LogOperation::ends_submission) {
        fixture.feed(stream, submission);
        write(&mut fixture);
    }
    (fixture, stream)
}

fn execute_through(fixture: &mut ReplicatorFixture, through: u64) {
    while fixture.core.status().executed.index.0 < through {
        fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
            through: OperationIndex(through),
        }));
        write(fixture);
    }
}

fn snapshot(fixture: &mut ReplicatorFixture) -> Option<OperationPosition> {
    fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Snapshot(_, snapshot) => Some(snapshot.position),
            _ => None,
        })
}

#[test]
fn an_executor_without_state_rounds_down_from_memory_and_from_disk() {
    let ours = submissions(&[3, 1, 100, 2], 10);
    for cache_bytes in [0, 2 << 10, 1 << 20] {
        let (mut fixture, stream) = fed(config(ExecutorKind::Log, cache_bytes), &ours);
        for (executed, end) in [
            (2, None),
            (3, Some(3)),
            (5, Some(4)),
            (103, Some(4)),
            (105, Some(104)),
        ] {
            execute_through(&mut fixture, executed);
            fixture.take_other_effects();
            send_from_node(&mut fixture, stream, ToReplicator::TakeSnapshot { id: executed });
            let expected = end.map(|end: usize| ours[end - 1].position());
            assert_eq!(snapshot(&mut fixture), expected, "{executed} with {cache_bytes}");
        }
    }
}

#[test]
fn none_takes_over_a_backlog_without_reading_it_and_rounds_its_snapshot_down() {
    let ours = submissions(&[3, 100, 2], 10);
    let mut fixture = ReplicatorFixture::with(config(ExecutorKind::Log, 0), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &ours[..104]);
    write(&mut fixture);
    assert_eq!(fixture.core.status().executed.index, OperationIndex(0));
    fixture.config = config(ExecutorKind::None, 0);
    fixture.restart_after_kill();
    assert_eq!(fixture.core.status().executed, ours[103].position());
    assert!(fixture.runs.is_empty());
    write(&mut fixture);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(105)), 104);
    send_from_node(&mut fixture, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut fixture), Some(ours[102].position()));
}

#[test]
fn a_mark_inside_a_submission_is_rounded_down() {
    let ours = submissions(&[2, 50], 10);
    let config = ReplicatorCoreConfig {
        execution: ExecutionConfig {
            execute_on: ExecutorPlacement::Leader,
            ..config(ExecutorKind::Http, 0).execution
        },
        ..config(ExecutorKind::Http, 0)
    };
    let (mut fixture, stream) = fed(config, &ours);
    let leading = LeadershipUpdate {
        leads: None,
        execute_after: OperationIndex(40),
    };
    send_from_node(&mut fixture, stream, ToReplicator::Leading(leading));
    send_from_node(&mut fixture, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut fixture), Some(ours[1].position()));
}

#[test]
fn a_base_inside_a_submission_is_no_position_for_a_snapshot() {
    // A segment holds 34 of these operations.
    let ours = submissions(&[16, 16, 16, 2], 60_000);
    let (mut fixture, stream) = fed(config(ExecutorKind::Log, 0), &[]);
    for operation in ours.chunks(1) {
        fixture.feed(stream, operation);
        write(&mut fixture);
    }
    execute_through(&mut fixture, 40);
    let index = OperationIndex(48);
    send_from_node(&mut fixture, stream, ToReplicator::SnapshotKept { index });
    let base = fixture.core.status().compacted_through;
    assert!((33..=40).contains(&base.0), "{base}");

    fixture.restart_after_power_failure();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(51)), 50);
    send_from_node(&mut fixture, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut fixture), None);
    execute_through(&mut fixture, 49);
    assert_eq!(snapshot(&mut fixture), Some(ours[47].position()));
}

#[test]
fn a_state_machine_gets_a_whole_submission_without_acknowledging_a_part() {
    let config = ReplicatorCoreConfig {
        execution: ExecutionConfig {
            executing_operations_max: 4,
            ..config(ExecutorKind::StateMachine, 0).execution
        },
        ..config(ExecutorKind::StateMachine, 0)
    };
    let (mut fixture, _) = fed(config, &submissions(&[10, 10], 10));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorAttached {
        applied: OperationIndex(0),
        cluster: None,
    }));
    write(&mut fixture);
    assert_eq!(fixture.core.status().executing_operations, 10);
}

#[test]
fn a_state_machine_is_copied_at_the_end_of_a_submission() {
    let ours = submissions(&[10, 10, 10], 10);
    // Each case has the index that the state machine has applied when it connects, and the index at which it is copied.
    // It gets three operations at a time.
    for (applied, end) in [(0, 10), (13, 20), (29, 30), (30, 30)] {
        for cache_bytes in [0, 1 << 20] {
            let config = ReplicatorCoreConfig {
                execution: ExecutionConfig {
                    executing_operations_max: 4,
                    ..config(ExecutorKind::StateMachine, cache_bytes).execution
                },
                ..config(ExecutorKind::StateMachine, cache_bytes)
            };
            let (mut fixture, stream) = fed(config, &ours);
            send_from_node(&mut fixture, stream, ToReplicator::TakeSnapshot { id: 1 });
            fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorAttached {
                applied: OperationIndex(applied),
                cluster: Some(cluster(1)),
            }));
            write(&mut fixture);
            while fixture.given_at_copy.is_none() {
                assert!(fixture.execute_step(), "it waits for nothing after {applied}");
                write(&mut fixture);
            }
            assert_eq!(
                fixture.given_at_copy.map(|given| given.max(applied)),
                Some(end),
                "after {applied}"
            );
            execute_through(&mut fixture, end);
            fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
            fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
                bytes: Some(1),
            }));
            fixture.settle();
            assert_eq!(snapshot(&mut fixture).map(|position| position.index.0), Some(end));
            assert_eq!(fixture.core.status().executed, ours[29].position());
        }
    }
}

#[test]
fn a_copy_commits_only_whole_submissions_until_its_end() {
    let ours = submissions(&[3, 10, 5], 10);
    let mut fixture = ReplicatorFixture::with(config(ExecutorKind::None, 0), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 18);
    for (range, more_follow, commit) in [
        (0..5, true, 3),
        (5..9, true, 3),
        (9..14, true, 13),
        (14..16, false, 16),
    ] {
        let received = range.end as u64;
        let mut copied = CopiedOperations::new(&ours[range], OperationIndex(18));
        copied.more_follow = more_follow;
        send_from_node(&mut fixture, stream, ToReplicator::Copied(copied));
        let progress = fixture.core.progress();
        assert_eq!(
            (progress.last_index.0, progress.commit_index.0),
            (received, commit)
        );
    }
}

#[test]
fn the_start_of_a_copied_submission_is_bounded_and_ends_with_its_stream() {
    let ours = submissions(&[3, 2_000], 10);
    let mut fixture = ReplicatorFixture::with(config(ExecutorKind::None, 0), 1);
    for (range, received) in [(0..5, 5), (3..9, 9), (3..1_500, 3)] {
        let stream = fixture.started(ReplicatorStartAction::ResumeFrom(ours[range.start].index), 18);
        let mut copied = CopiedOperations::new(&ours[range], OperationIndex(2_003));
        copied.more_follow = true;
        send_from_node(&mut fixture, stream, ToReplicator::Copied(copied));
        let progress = fixture.core.progress();
        assert_eq!((progress.last_index.0, progress.commit_index.0), (received, 3));
    }
    assert!(fixture.core.readiness().reason.contains("has no end"));
}
