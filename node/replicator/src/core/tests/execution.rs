//! Execution of committed operations in order, with limits, and with reads from disk.

use raftlog_executors::{ExecutionConfig, ExecutorEvent};
use raftlog_history::LogConfig;
use raftlog_raft::ids::OperationIndex;

use super::rig::{NODE, Rig, follows, log};
use crate::core::{Config, Event, LogOperation, OperationPosition, ReplicatorStartAction, ToReplicator};

#[test]
fn committed_operations_are_executed_in_order() {
    let ours = log(&[1; 10]);
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for (from, to, commit, executed) in [
        (0, 3, 0, 0),
        (3, 6, 4, 4),
        (6, 6, 6, 6),
        (6, 10, 9, 9),
        (10, 10, 10, 10),
    ] {
        rig.feed(stream, &ours[from..to], commit);
        while rig.execute_step() {}
        assert_eq!(rig.printed, (1..=executed).collect::<Vec<_>>());
        assert_eq!(rig.progress.executed_index, OperationIndex(executed));
    }
}

#[test]
fn progress_that_only_confirms_operations_waits_for_the_executor_or_the_next_write() {
    let ours = log(&[1; 3]);
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let told = rig.progress;
    rig.feed(stream, &ours[..1], 0);
    assert!(
        !rig.core.may_delay(rig.progress, told),
        "the executor has nothing"
    );
    rig.feed(stream, &ours[1..2], 2);
    assert!(rig.core.may_delay(rig.progress, told));
    assert!(rig.execute_step());
    rig.feed(stream, &ours[2..], 2);
    assert!(!rig.core.may_delay(rig.progress, told), "more is executed");
    let told = rig.progress;
    rig.feed(stream, &[], 3);
    assert!(rig.core.may_delay(rig.progress, told));
    assert!(rig.wake_step());
    assert!(!rig.core.may_delay(rig.progress, told), "the executor takes long");
}

#[test]
fn slow_executor_delays_only_execution() {
    let config = Config {
        log: LogConfig {
            cache_bytes: 4 << 10,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executing_operations_max: 8,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    for commit in 1..=2_000 {
        let operation = follows(previous, 1, vec![b'x'; 100]);
        previous = operation.position();
        rig.feed(stream, &[operation], commit);
        while rig.disk_step() || rig.wake_step() {}
        assert!(rig.core.status().executing_operations <= 8);
        assert!(
            rig.core.status().cached_bytes <= 8 << 10,
            "{}",
            rig.core.status().cached_bytes
        );
    }
    assert_eq!(
        (rig.progress.commit_index, rig.progress.executed_index),
        (OperationIndex(2_000), OperationIndex(0))
    );
    // Operations that are no longer in memory are read from disk.
    rig.settle();
    assert_eq!(rig.printed, (1..=2_000).collect::<Vec<_>>());
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(2_000));
}

#[test]
fn unexecuted_operations_are_limited_and_uncommitted_operations_do_not_count() {
    let config = Config {
        log: LogConfig {
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    let mut fed = OperationIndex(0);
    // The executor cannot reduce uncommitted operations.
    let mut add = |rig: &mut Rig, commit: u64| {
        let operation = follows(previous, 1, vec![b'x'; 60_000]);
        previous = operation.position();
        rig.feed(stream, &[operation], commit);
        while rig.disk_step() || rig.wake_step() {}
        previous.index
    };
    while fed < OperationIndex(150) {
        assert!(rig.core.takes_feed());
        fed = add(&mut rig, 0);
    }
    rig.feed(stream, &[], fed.0);
    assert!(!rig.core.takes_feed() && rig.core.status().waits_for_executor);
    assert!(
        rig.core
            .readiness()
            .reason
            .contains("until the executor catches up")
    );
    rig.settle();
    assert_eq!(rig.progress.executed_index, fed);
    // Three segments, and the rest of the segment with the first of them.
    let before = fed;
    while rig.core.takes_feed() {
        fed = OperationIndex(add(&mut rig, (fed + 1).0).0);
        assert!(fed < before + 200, "it is held up");
    }
    assert!(fed > before + 100, "held up after {} operations", fed - before);
    // After a restart, the replicator still takes the node's first messages, and operations that wait for the
    // executor do not make it unready.
    rig.restart_after_kill();
    let stream = rig.opened();
    assert!(rig.core.takes_feed());
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(fed + 1),
            commit: fed,
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    assert!(!rig.core.takes_feed() && rig.core.readiness().ready);
    // Neither do operations that it cannot take meanwhile, and it stays ready while the executor catches up.
    rig.restart_after_kill();
    let stream = rig.opened();
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(fed + 1),
            commit: fed + 1_000,
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    assert!(!rig.core.takes_feed() && rig.core.readiness().ready);
    rig.settle();
    assert!(rig.core.takes_feed() && rig.core.readiness().ready);
    assert_eq!(rig.printed, (1..=fed.0).collect::<Vec<_>>());
}

#[test]
fn runs_are_limited_in_bytes_but_never_empty() {
    let config = Config {
        log: LogConfig {
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executing_bytes_max: 10_000,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut operations: Vec<LogOperation> = Vec::new();
    for length in [1, 1, 1 << 20, 1, 4_000, 4_000, 1] {
        let previous = operations
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        operations.push(follows(previous, 1, vec![0; length]));
    }
    rig.feed(stream, &operations, 7);
    let mut runs = Vec::new();
    while let Some(run) = rig.runs.front() {
        runs.push(run.iter().map(|operation| operation.index.0).collect::<Vec<_>>());
        rig.execute_step();
    }
    assert_eq!(runs, [vec![1, 2], vec![3], vec![4, 5], vec![6, 7]]);
}

#[test]
fn partly_executed_run_counts_partly() {
    let mut rig = Rig::new();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, &log(&[1, 1, 1]), 3);
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(2),
    }));
    assert_eq!(rig.progress.executed_index, OperationIndex(2));
    // A report before the executed index, or beyond the operations at the executor, has no effect.
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(1),
    }));
    assert_eq!(rig.progress.executed_index, OperationIndex(2));
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(99),
    }));
    assert_eq!(rig.progress.executed_index, OperationIndex(3));
}
