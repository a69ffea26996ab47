//! Execution of committed operations in order, with limits, and with reads from disk.

use raftlog_executors::{ExecutionConfig, ExecutorEvent};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::OperationIndex;

use super::rig::{NODE, ReplicatorFixture, follows, log};
use crate::core::{
    LogOperation, OperationPosition, ReplicatorCoreConfig, ReplicatorCoreEvent, ReplicatorStartAction,
    ToReplicator,
};

#[test]
fn committed_operations_are_executed_in_order() {
    let ours = log(&[1; 10]);
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    for (from, to) in [(0, 1), (1, 4), (4, 4), (4, 10)] {
        fixture.feed(stream, &ours[from..to]);
        let executed = to as u64;
        while fixture.execute_step() {}
        assert_eq!(fixture.executed_indexes, (1..=executed).collect::<Vec<_>>());
        assert_eq!(fixture.progress.executed_index, OperationIndex(executed));
    }
}

#[test]
fn progress_that_only_confirms_operations_waits_for_the_executor_or_the_next_write() {
    let ours = log(&[1; 3]);
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let told = fixture.progress;
    assert!(
        !fixture.core.may_delay(fixture.progress, told),
        "the executor has nothing"
    );
    fixture.feed(stream, &ours[..2]);
    assert!(fixture.core.may_delay(fixture.progress, told));
    assert!(fixture.execute_step());
    assert!(
        !fixture.core.may_delay(fixture.progress, told),
        "more is executed"
    );
    let told = fixture.progress;
    fixture.feed(stream, &ours[2..]);
    assert!(fixture.core.may_delay(fixture.progress, told));
    assert!(fixture.wake_step());
    assert!(
        !fixture.core.may_delay(fixture.progress, told),
        "the executor takes long"
    );
}

#[test]
fn slow_executor_delays_only_execution() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 4 << 10,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executing_operations_max: 8,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    for _ in 0..2_000 {
        let operation = follows(previous, 1, vec![b'x'; 100]);
        previous = operation.position();
        fixture.feed(stream, &[operation]);
        while fixture.disk_step() || fixture.wake_step() {}
        assert!(fixture.core.status().executing_operations <= 8);
        assert!(
            fixture.core.status().cached_bytes <= 8 << 10,
            "{}",
            fixture.core.status().cached_bytes
        );
    }
    assert_eq!(
        (fixture.progress.commit_index, fixture.progress.executed_index),
        (OperationIndex(2_000), OperationIndex(0))
    );
    // Operations that are no longer in memory are read from disk.
    fixture.settle();
    assert_eq!(fixture.executed_indexes, (1..=2_000).collect::<Vec<_>>());
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(2_000));
}

#[test]
fn unexecuted_operations_are_limited() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cap: Some(raftlog_replicate_log::RetentionCap::default()),
            cache_bytes: 0,
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    let mut fed = OperationIndex(0);
    let mut add = |fixture: &mut ReplicatorFixture| {
        let operation = follows(previous, 1, super::snapshots::noise());
        previous = operation.position();
        fixture.feed(stream, &[operation]);
        while fixture.disk_step() || fixture.wake_step() {}
        previous.index
    };
    while fixture.core.accepts_feed() {
        fed = add(&mut fixture);
        assert!(fed < OperationIndex(200), "it is held up");
    }
    assert!(!fixture.core.accepts_feed() && fixture.core.status().waits_for_executor);
    assert!(
        fixture
            .core
            .readiness()
            .reason
            .contains("until the executor catches up")
    );
    fixture.settle();
    assert_eq!(fixture.progress.executed_index, fed);
    // Three segments, and the rest of the segment with the first of them.
    let before = fed;
    while fixture.core.accepts_feed() {
        fed = add(&mut fixture);
        assert!(fed < before + 200, "it is held up");
    }
    assert!(fed > before + 100, "held up after {} operations", fed - before);
    // After a restart, the replicator still takes the node's first messages, and operations that wait for the
    // executor do not make it unready.
    fixture.restart_after_kill();
    let stream = fixture.opened();
    assert!(fixture.core.accepts_feed());
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(fed + 1),
            commit: fed,
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    assert!(!fixture.core.accepts_feed() && fixture.core.readiness().ready);
    // Neither do operations that it cannot take meanwhile, and it stays ready while the executor catches up.
    fixture.restart_after_kill();
    let stream = fixture.opened();
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(fed + 1),
            commit: fed + 1_000,
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    assert!(!fixture.core.accepts_feed() && fixture.core.readiness().ready);
    fixture.settle();
    assert!(fixture.core.accepts_feed() && fixture.core.readiness().ready);
    assert_eq!(fixture.executed_indexes, (1..=fed.0).collect::<Vec<_>>());
}

#[test]
fn runs_are_limited_in_bytes_but_never_empty() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executing_bytes_max: 10_000,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut operations: Vec<LogOperation> = Vec::new();
    for length in [1, 1, 1 << 20, 1, 4_000, 4_000, 1] {
        let previous = operations
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        operations.push(follows(previous, 1, vec![0; length]));
    }
    fixture.feed(stream, &operations);
    let mut runs = Vec::new();
    while let Some(run) = fixture.runs.front() {
        runs.push(run.iter().map(|operation| operation.index.0).collect::<Vec<_>>());
        fixture.execute_step();
    }
    assert_eq!(runs, [vec![1, 2], vec![3], vec![4, 5], vec![6, 7]]);
}

#[test]
fn partly_executed_run_counts_partly() {
    let mut fixture = ReplicatorFixture::new();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, &log(&[1, 1, 1]));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(2),
    }));
    assert_eq!(fixture.progress.executed_index, OperationIndex(2));
    // A report before the executed index, or beyond the operations at the executor, has no effect.
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(1),
    }));
    assert_eq!(fixture.progress.executed_index, OperationIndex(2));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(99),
    }));
    assert_eq!(fixture.progress.executed_index, OperationIndex(3));
}
