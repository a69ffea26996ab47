//! Snapshots and the commits of a copy end where submissions end.

use raftlog_executors::{ExecuteOn, ExecutionConfig, ExecutorEvent, ExecutorKind};
use raftlog_history::LogConfig;
use raftlog_raft::ids::OperationIndex;
use raftlog_replicate_log::CopiedOperations;

use super::rig::{NODE, Rig, cluster, follows_in_submission};
use crate::core::{
    Config, Effect, Event, LeadershipUpdate, LogOperation, OperationPosition, ReplicatorStartAction,
    ReplicatorStreamId, ToReplicator,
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

fn config(executor: ExecutorKind, cache_bytes: usize) -> Config {
    Config {
        log: LogConfig {
            cache_bytes,
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

/// Lets the disk and the clock proceed, but not the executor.
fn write(rig: &mut Rig) {
    while rig.disk_step() || rig.wake_step() {}
}

fn tell(rig: &mut Rig, stream: ReplicatorStreamId, message: ToReplicator) {
    rig.handle(Event::Received { stream, message });
    write(rig);
}

fn fed(config: Config, log: &[LogOperation]) -> (Rig, ReplicatorStreamId) {
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for operation in log {
        rig.feed(stream, std::slice::from_ref(operation), 0);
        write(&mut rig);
    }
    rig.feed(stream, &[], log.len() as u64);
    write(&mut rig);
    (rig, stream)
}

fn execute_through(rig: &mut Rig, through: u64) {
    while rig.core.status().executed.index.0 < through {
        rig.handle(Event::Executor(ExecutorEvent::Executed {
            through: OperationIndex(through),
        }));
        write(rig);
    }
}

fn snapshot(rig: &mut Rig) -> Option<OperationPosition> {
    rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Snapshot(_, snapshot) => Some(snapshot.position),
        _ => None,
    })
}

#[test]
fn an_executor_without_state_rounds_down_from_memory_and_from_disk() {
    let ours = submissions(&[3, 1, 100, 2], 10);
    for cache_bytes in [0, 2 << 10, 1 << 20] {
        let (mut rig, stream) = fed(config(ExecutorKind::Log, cache_bytes), &ours);
        for (executed, end) in [
            (2, None),
            (3, Some(3)),
            (5, Some(4)),
            (103, Some(4)),
            (105, Some(104)),
        ] {
            execute_through(&mut rig, executed);
            rig.take_others();
            tell(&mut rig, stream, ToReplicator::TakeSnapshot { id: executed });
            let expected = end.map(|end: usize| ours[end - 1].position());
            assert_eq!(snapshot(&mut rig), expected, "{executed} with {cache_bytes}");
        }
    }
}

#[test]
fn none_takes_over_a_backlog_without_reading_it_and_rounds_its_snapshot_down() {
    let ours = submissions(&[3, 100, 2], 10);
    let mut rig = Rig::with(config(ExecutorKind::Log, 0), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &ours, 104);
    write(&mut rig);
    assert_eq!(rig.core.status().executed.index, OperationIndex(0));
    rig.config = config(ExecutorKind::None, 0);
    rig.restart_after_kill();
    assert_eq!(rig.core.status().executed, ours[103].position());
    assert!(rig.runs.is_empty());
    write(&mut rig);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(106)), 104);
    tell(&mut rig, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut rig), Some(ours[102].position()));
}

#[test]
fn a_mark_inside_a_submission_is_rounded_down() {
    let ours = submissions(&[2, 50], 10);
    let config = Config {
        execution: ExecutionConfig {
            execute_on: ExecuteOn::Leader,
            ..config(ExecutorKind::Http, 0).execution
        },
        ..config(ExecutorKind::Http, 0)
    };
    let (mut rig, stream) = fed(config, &ours);
    let leading = LeadershipUpdate {
        leads: None,
        execute_after: OperationIndex(40),
    };
    tell(&mut rig, stream, ToReplicator::Leading(leading));
    tell(&mut rig, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut rig), Some(ours[1].position()));
}

#[test]
fn a_base_inside_a_submission_is_no_position_for_a_snapshot() {
    // A segment holds 34 of these operations.
    let ours = submissions(&[16, 16, 16, 2], 60_000);
    let (mut rig, stream) = fed(config(ExecutorKind::Log, 0), &ours);
    execute_through(&mut rig, 40);
    let index = OperationIndex(48);
    tell(&mut rig, stream, ToReplicator::SnapshotKept { index });
    let base = rig.core.status().compacted_through;
    assert!((33..=40).contains(&base.0), "{base}");

    rig.restart_after_power_failure();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(51)), 50);
    tell(&mut rig, stream, ToReplicator::TakeSnapshot { id: 1 });
    assert_eq!(snapshot(&mut rig), None);
    execute_through(&mut rig, 49);
    assert_eq!(snapshot(&mut rig), Some(ours[47].position()));
}

#[test]
fn a_state_machine_gets_a_whole_submission_without_acknowledging_a_part() {
    let config = Config {
        execution: ExecutionConfig {
            executing_operations_max: 4,
            ..config(ExecutorKind::StateMachine, 0).execution
        },
        ..config(ExecutorKind::StateMachine, 0)
    };
    let (mut rig, _) = fed(config, &submissions(&[10, 10], 10));
    rig.handle(Event::Executor(ExecutorEvent::ExecutorAttached {
        applied: OperationIndex(0),
        cluster: None,
    }));
    write(&mut rig);
    assert_eq!(rig.core.status().executing_operations, 10);
}

#[test]
fn a_state_machine_is_copied_at_the_end_of_a_submission() {
    let ours = submissions(&[10, 10, 10], 10);
    // Each case has the index that the state machine has applied when it connects, and the index at which it is copied.
    // It gets three operations at a time.
    for (applied, end) in [(0, 10), (13, 20), (29, 30), (30, 30)] {
        for cache_bytes in [0, 1 << 20] {
            let config = Config {
                execution: ExecutionConfig {
                    executing_operations_max: 4,
                    ..config(ExecutorKind::StateMachine, cache_bytes).execution
                },
                ..config(ExecutorKind::StateMachine, cache_bytes)
            };
            let (mut rig, stream) = fed(config, &ours);
            tell(&mut rig, stream, ToReplicator::TakeSnapshot { id: 1 });
            rig.handle(Event::Executor(ExecutorEvent::ExecutorAttached {
                applied: OperationIndex(applied),
                cluster: Some(cluster(1)),
            }));
            write(&mut rig);
            while rig.given_at_copy.is_none() {
                assert!(rig.execute_step(), "it waits for nothing after {applied}");
                write(&mut rig);
            }
            assert_eq!(
                rig.given_at_copy.map(|given| given.max(applied)),
                Some(end),
                "after {applied}"
            );
            execute_through(&mut rig, end);
            rig.handle(Event::Executor(ExecutorEvent::CopyBegun));
            rig.handle(Event::Executor(ExecutorEvent::Copied { bytes: Some(1) }));
            rig.settle();
            assert_eq!(snapshot(&mut rig).map(|position| position.index.0), Some(end));
            assert_eq!(rig.core.status().executed, ours[29].position());
        }
    }
}

#[test]
fn a_copy_commits_only_whole_submissions_until_its_end() {
    let ours = submissions(&[3, 10, 5], 10);
    let mut rig = Rig::with(config(ExecutorKind::None, 0), 1);
    let stream = rig.started(ReplicatorStartAction::TruncateTo(OperationIndex(0)), 18);
    for (range, more_follow, commit) in [
        (0..5, true, 3),
        (5..9, true, 3),
        (9..14, true, 13),
        (14..16, false, 16),
    ] {
        let mut copied = CopiedOperations::new(&ours[range], OperationIndex(18));
        copied.more_follow = more_follow;
        tell(&mut rig, stream, ToReplicator::Copied(copied));
        assert_eq!(rig.core.status().commit.index.0, commit);
    }
}
