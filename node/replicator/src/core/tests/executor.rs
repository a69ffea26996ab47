//! Executors with their own state.

use bytes::Bytes;
use raftlog_executors::{
    ExecutionConfig, ExecutorEvent, ExecutorKind, ExecutorRequest, ExecutorSnapshotState, SnapshotToRestore,
};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::{ClusterId, OperationIndex, Term};
use raftlog_replicate_log::RetentionCap;
use raftlog_time::UnixMicros;

use super::rig::{NODE, ReplicatorFixture, cluster, fatal, follows, log, member};
use crate::core::{
    ExecutorSnapshotDescriptor, LogOperation, OperationPosition, OutgoingExecutorSnapshot,
    RecoverySourceCluster, ReplicatorCoreConfig, ReplicatorCoreEffect, ReplicatorCoreEvent,
    ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

fn state_machine() -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 64 << 10,
            cap: Some(RetentionCap::default()),
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor: ExecutorKind::StateMachine,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

fn attach(fixture: &mut ReplicatorFixture, applied: u64, of: Option<ClusterId>) {
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorAttached {
        applied: OperationIndex(applied),
        cluster: of,
    }));
    while fixture.disk_step() {}
}

fn detach(fixture: &mut ReplicatorFixture) {
    fixture.runs.clear();
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::ExecutorDetached));
}

/// A replicator with this log, committed and on disk, and executed if a state machine is attached.
fn fed(
    config: ReplicatorCoreConfig,
    log: &[LogOperation],
    attached: Option<u64>,
) -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    if let Some(applied) = attached {
        attach(&mut fixture, applied, None);
    }
    for operation in log {
        fixture.feed(stream, std::slice::from_ref(operation));
        fixture.settle();
    }
    (fixture, stream)
}

fn long_log(operations: u64) -> Vec<LogOperation> {
    let mut log: Vec<LogOperation> = Vec::new();
    for _ in 0..operations {
        let previous = log
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        log.push(follows(previous, 1, vec![7; 60_000]));
    }
    log
}

/// A fixture whose log begins after operation 34, as the node keeps a snapshot up to 40.
fn compacted() -> (ReplicatorFixture, ReplicatorStreamId, Vec<LogOperation>) {
    let ours = long_log(50);
    let (mut fixture, stream) = fed(state_machine(), &ours, Some(0));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(40),
        },
    });
    fixture.settle();
    let first = fixture.core.status().first_index;
    assert!((2..=41).contains(&first.0), "{first}");
    fixture.executed_indexes.clear();
    fixture.other_effects.clear();
    (fixture, stream, ours)
}

fn restores(fixture: &mut ReplicatorFixture) -> Vec<String> {
    let told = |effect| match effect {
        ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreBegin(SnapshotToRestore {
            id: restore,
            position,
            bytes,
            ..
        })) => Some(format!("begin {restore}: {bytes} at {}", position.index)),
        ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreChunk(data)) => {
            Some(format!("chunk of {}", data.len()))
        }
        ReplicatorCoreEffect::Executor(ExecutorRequest::RestoreAbort(restore)) => {
            Some(format!("abort {restore}"))
        }
        _ => None,
    };
    fixture
        .take_other_effects()
        .into_iter()
        .filter_map(told)
        .collect()
}

fn closed(effects: &[ReplicatorCoreEffect]) -> Option<String> {
    effects.iter().find_map(|effect| match effect {
        ReplicatorCoreEffect::Close(_, rejection) => Some(rejection.to_string()),
        _ => None,
    })
}

fn chunk(fixture: &mut ReplicatorFixture, stream: ReplicatorStreamId, offset: u64, data: &[u8]) {
    assert!(fixture.core.accepts_feed());
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Restore {
            offset,
            data: Bytes::copy_from_slice(data),
        },
    });
}

#[test]
fn execution_waits_for_the_state_machine() {
    let ours = log(&[1; 9]);
    let (mut fixture, _) = fed(state_machine(), &ours, None);
    assert_eq!(
        (fixture.executed_indexes.len(), fixture.progress.executed_index),
        (0, OperationIndex(0))
    );
    attach(&mut fixture, 4, Some(cluster(1)));
    fixture.settle();
    assert_eq!(fixture.executed_indexes, [5, 6, 7, 8, 9]);
    assert_eq!(
        (
            fixture.progress.executed_index,
            fixture.progress.durable_executed_index
        ),
        (OperationIndex(9), OperationIndex(9))
    );
}

#[test]
fn reconnected_state_machine_continues_after_its_own_state() {
    // Fewer operations than it had reported as executed, as many, and more.
    for (applied, expected) in [(0, 1..10), (3, 4..10), (6, 7..10), (7, 8..10), (9, 10..10)] {
        let ours = log(&[1; 9]);
        let (mut fixture, stream) = fed(state_machine(), &ours[..6], Some(0));
        assert_eq!(fixture.progress.executed_index, OperationIndex(6));
        fixture.feed(stream, &ours[6..]);
        detach(&mut fixture);
        fixture.executed_indexes.clear();
        attach(&mut fixture, applied, (applied > 0).then_some(cluster(1)));
        fixture.settle();
        assert_eq!(
            fixture.executed_indexes,
            expected.collect::<Vec<_>>(),
            "applied {applied}"
        );
        assert_eq!(fixture.progress.executed_index, OperationIndex(9));
    }
}

#[test]
fn state_machine_continues_after_its_own_state_after_crashes() {
    let ours = log(&[1; 9]);
    for applied in 0..=9 {
        for power_failure in [false, true] {
            let (mut fixture, _) = fed(state_machine(), &ours, Some(0));
            fixture.restart(power_failure);
            fixture.executed_indexes.clear();
            attach(&mut fixture, applied, (applied > 0).then_some(cluster(1)));
            let stream = fixture.opened();
            let next = fixture.core.position().commit.index + 1;
            fixture.handle(ReplicatorCoreEvent::Received {
                stream,
                message: ToReplicator::Start {
                    action: ReplicatorStartAction::ResumeFrom(next),
                    commit: next - 1,
                    attributes_from: OperationIndex(0),
                    snapshot_follows: false,
                    new_member_after: OperationIndex(0),
                },
            });
            fixture.feed(stream, &ours[usize::try_from(next.0 - 1).unwrap()..]);
            fixture.settle();
            assert_eq!(fixture.executed_indexes, (applied + 1..=9).collect::<Vec<_>>());
            assert_eq!(fixture.progress.durable_executed_index, OperationIndex(9));
        }
    }
}

#[test]
fn state_machine_ahead_of_the_replicator_gets_nothing_twice() {
    let ours = log(&[1; 9]);
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut fixture, 7, Some(cluster(1)));
    for operation in &ours {
        fixture.feed(stream, std::slice::from_ref(operation));
        fixture.settle();
        let executed = if operation.index < OperationIndex(7) {
            0
        } else {
            operation.index.0
        };
        assert_eq!(fixture.progress.executed_index, OperationIndex(executed));
    }
    assert_eq!(fixture.executed_indexes, [8, 9]);
}

/// The state machine may be ahead by more than the limit for unexecuted operations. It waits for these
/// operations, so the replicator must not wait for it.
#[test]
fn state_machine_far_ahead_does_not_block_the_feed() {
    let ours = long_log(200);
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut fixture, 190, Some(cluster(1)));
    for operation in &ours {
        assert!(fixture.core.accepts_feed(), "at {}", operation.index);
        fixture.feed(stream, std::slice::from_ref(operation));
        fixture.settle();
    }
    assert_eq!(fixture.executed_indexes, (191..=200).collect::<Vec<_>>());
}

#[test]
fn operations_at_a_disconnected_state_machine_count_as_not_executed() {
    let ours = log(&[1; 9]);
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut fixture, 0, None);
    fixture.feed(stream, &ours);
    assert_eq!(fixture.core.status().executing_operations, 9);
    detach(&mut fixture);
    assert_eq!(fixture.core.status().executing_operations, 0);
    fixture.settle();
    assert_eq!(
        (fixture.progress.executed_index, fixture.executed_indexes.len()),
        (OperationIndex(0), 0)
    );
}

#[test]
fn state_of_another_cluster_is_refused_unless_it_is_the_parent() {
    let parent = |index| RecoverySourceCluster {
        cluster: cluster(2),
        operation_index: index,
        running_hash: 5,
    };
    for (state_of, applied, parent, is_taken) in [
        (cluster(1), 3, None, true),
        (cluster(2), 3, None, false),
        (cluster(2), 3, Some(parent(OperationIndex(3))), true),
        (cluster(2), 3, Some(parent(OperationIndex(2))), false),
        (cluster(3), 3, Some(parent(OperationIndex(3))), false),
    ] {
        let ours = log(&[1; 5]);
        let mut fixture = ReplicatorFixture::with(state_machine(), 1);
        let stream = fixture.opened_with(cluster(1), member(11), NODE, parent);
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Start {
                action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
                commit: OperationIndex(0),
                attributes_from: OperationIndex(0),
                snapshot_follows: false,
                new_member_after: OperationIndex(0),
            },
        });
        fixture.feed(stream, &ours);
        fixture.settle();
        attach(&mut fixture, applied, Some(state_of));
        fixture.settle();
        let expected: &[u64] = if is_taken { &[4, 5] } else { &[] };
        assert_eq!(fixture.executed_indexes, expected, "{state_of} {parent:?}");
        let others = fixture.take_other_effects();
        let rejection = others.iter().find(|effect| {
            matches!(
                effect,
                ReplicatorCoreEffect::Executor(ExecutorRequest::RefuseExecutor(_))
            )
        });
        assert_eq!(rejection.is_none(), is_taken, "{rejection:?}");
    }
}

/// Otherwise, its state would contain operations of the recovered cluster under the ID of the old cluster.
#[test]
fn executor_learns_of_a_recovered_cluster_before_its_operations() {
    let ours = log(&[1, 1, 2, 2]);
    let parent = RecoverySourceCluster {
        cluster: cluster(1),
        operation_index: OperationIndex(2),
        running_hash: ours[1].running_hash,
    };
    let (mut fixture, old) = fed(state_machine(), &ours[..2], Some(0));
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream: old });
    let stream = fixture.opened_with(cluster(2), member(12), NODE, Some(parent));
    fixture.take_other_effects();
    fixture.core.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(3)),
            commit: OperationIndex(2),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    fixture.feed(stream, &ours[2..]);
    fixture.settle();
    assert!(
        fixture
            .take_other_effects()
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Executor(ExecutorRequest::Reattach)))
    );
    assert_eq!(
        fixture.executed_indexes,
        [1, 2],
        "it serves the cluster of before"
    );
    // The executor reconnects.
    detach(&mut fixture);
    attach(&mut fixture, 2, Some(cluster(1)));
    fixture.settle();
    assert_eq!(fixture.executed_indexes, [1, 2, 3, 4]);
}

#[test]
fn lost_state_is_rebuilt_from_a_complete_log() {
    let ours = long_log(50);
    let (mut fixture, _) = fed(state_machine(), &ours, Some(0));
    detach(&mut fixture);
    fixture.executed_indexes.clear();
    attach(&mut fixture, 0, None);
    fixture.settle();
    assert_eq!(fixture.executed_indexes, (1..=50).collect::<Vec<_>>());
}

#[test]
fn lost_state_is_restored_from_a_snapshot_if_the_log_is_compacted() {
    let (mut fixture, _, ours) = compacted();
    detach(&mut fixture);
    attach(&mut fixture, 0, None);
    let others = fixture.take_other_effects();
    assert!(closed(&others).is_some_and(|why| why.contains("needs a snapshot")));
    assert!(fixture.core.position().needs_state);
    // The node has a snapshot up to 40. The replicator's log ends at 50.
    let position = ours[39].position();
    let stream = fixture.started(
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 12 }),
        50,
    );
    chunk(&mut fixture, stream, 0, &[1, 4, 7, 7]);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::RestoreTaken {
        restore: 1,
        bytes: 2,
    }));
    chunk(&mut fixture, stream, 4, &[7; 8]);
    assert_eq!(
        restores(&mut fixture),
        ["begin 1: 10 at 40", "chunk of 2", "chunk of 8"]
    );
    fixture.settle();
    assert_eq!(
        fixture.progress.executed_index,
        OperationIndex(50),
        "the log keeps the operations that it has accepted"
    );
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
        restore: 1,
        result: Ok(()),
    }));
    fixture.settle();
    let sent = fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Position(to, position) if to == stream => Some(position),
            _ => None,
        });
    let sent = sent.unwrap();
    assert_eq!(
        (sent.commit.index, sent.executed, sent.needs_state),
        (OperationIndex(50), position, false)
    );
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(51)),
            commit: OperationIndex(50),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    attach(&mut fixture, 40, Some(cluster(1)));
    fixture.settle();
    assert_eq!(fixture.executed_indexes, (41..=50).collect::<Vec<_>>());
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(50));
    assert_eq!(fatal(&fixture.other_effects), None);
}

/// The node learned that a state is needed, but another executor may connect meanwhile.
#[test]
fn executor_that_disconnects_during_a_restore_ends_the_stream() {
    let (mut fixture, _, ours) = compacted();
    detach(&mut fixture);
    attach(&mut fixture, 0, None);
    let stream = fixture.opened();
    assert!(fixture.core.position().needs_state);
    fixture.take_other_effects();
    detach(&mut fixture);
    let others = fixture.take_other_effects();
    assert!(
        closed(&others).is_some_and(|why| why.contains("disconnected before")),
        "{others:?}"
    );
    // With a restore announced, the stream stays open.
    let position = ours[39].position();
    let action = ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 12 });
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Start {
            action,
            commit: OperationIndex(50),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        },
    });
    assert!(closed(&fixture.take_other_effects()).is_none());
}

#[test]
fn compaction_keeps_operations_for_a_state_machine_that_went_back() {
    let ours = long_log(50);
    let (mut fixture, stream) = fed(state_machine(), &ours, Some(0));
    detach(&mut fixture);
    attach(&mut fixture, 3, Some(cluster(1)));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(40),
        },
    });
    while fixture.disk_step() || fixture.wake_step() {}
    assert!(fixture.core.status().first_index <= OperationIndex(4));
    fixture.executed_indexes.clear();
    fixture.settle();
    assert_eq!(fixture.executed_indexes, (4..=50).collect::<Vec<_>>());
}

#[test]
fn executor_stores_a_snapshot_before_the_log_begins_with_it() {
    let position = OperationPosition {
        index: OperationIndex(8),
        term: Term(4),
        running_hash: 88,
        attributes_hash: 0,
    };
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 5 }),
        8,
    );
    assert!(
        !fixture.core.accepts_feed(),
        "no state machine is connected to take it"
    );
    attach(&mut fixture, 0, None);
    chunk(&mut fixture, stream, 0, &[1, 4, 9, 9, 9]);
    assert_eq!(restores(&mut fixture), ["begin 1: 3 at 8", "chunk of 3"]);
    fixture.settle();
    assert_eq!(fixture.core.position().commit.index, OperationIndex(0));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
        restore: 1,
        result: Ok(()),
    }));
    fixture.settle();
    assert_eq!(
        (fixture.core.position().commit, fixture.core.position().executed),
        (position, position)
    );
    attach(&mut fixture, 8, Some(cluster(1)));
    fixture.feed(stream, &[follows(position, 4, "operation-9")]);
    fixture.settle();
    assert_eq!(fixture.executed_indexes, [9]);
    // After a power failure directly after the executor's response, the executor is ahead.
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 5 }),
        8,
    );
    attach(&mut fixture, 0, None);
    chunk(&mut fixture, stream, 0, &[1, 4, 9, 9, 9]);
    fixture.restart_after_power_failure();
    attach(&mut fixture, 8, Some(cluster(1)));
    let stream = fixture.started(
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 5 }),
        8,
    );
    fixture.other_effects.clear();
    attach(&mut fixture, 8, Some(cluster(1)));
    chunk(&mut fixture, stream, 0, &[1, 4, 9, 9, 9]);
    assert_eq!(restores(&mut fixture), [] as [&str; 0], "it has all that");
    fixture.settle();
    assert_eq!(fixture.core.position().executed, position);
    fixture.feed(stream, &[follows(position, 4, "operation-9")]);
    fixture.settle();
    assert_eq!(fixture.executed_indexes, [9]);
}

type RestoreInterruption = fn(&mut ReplicatorFixture, ReplicatorStreamId);

#[test]
fn interrupted_restore_is_aborted_and_repeated() {
    let position = OperationPosition {
        index: OperationIndex(8),
        term: Term(4),
        running_hash: 88,
        attributes_hash: 0,
    };
    let breaks: [(&str, RestoreInterruption, bool); 4] = [
        (
            "the node goes",
            |fixture, stream| fixture.handle(ReplicatorCoreEvent::NodeClosed { stream }),
            true,
        ),
        (
            "another comes",
            |fixture, _| {
                fixture.opened();
            },
            true,
        ),
        (
            "the executor fails",
            |fixture, _| {
                fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
                    restore: 1,
                    result: Err(anyhow::anyhow!("disk full")),
                }));
            },
            true,
        ),
        (
            "the node sends nonsense",
            |fixture, stream| chunk(fixture, stream, 1, b"x"),
            true,
        ),
    ];
    for (name, breaks, aborts) in breaks {
        let mut fixture = ReplicatorFixture::with(state_machine(), 1);
        attach(&mut fixture, 0, None);
        let stream = fixture.started(
            ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 5 }),
            8,
        );
        attach(&mut fixture, 0, None);
        chunk(&mut fixture, stream, 0, &[1, 4, 9]);
        restores(&mut fixture);
        breaks(&mut fixture, stream);
        let told = restores(&mut fixture);
        assert_eq!(told == ["abort 1"], aborts, "{name}: {told:?}");
        // A result for an aborted restore is ignored.
        fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
            restore: 1,
            result: Ok(()),
        }));
        fixture.settle();
        assert_eq!(fixture.core.position().commit.index, OperationIndex(0), "{name}");
        let stream = fixture.started(
            ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size: 4 }),
            8,
        );
        attach(&mut fixture, 0, None);
        restores(&mut fixture);
        chunk(&mut fixture, stream, 0, &[1, 4, 9, 9]);
        assert_eq!(
            restores(&mut fixture),
            ["begin 2: 2 at 8", "chunk of 2"],
            "{name}"
        );
        fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Restored {
            restore: 2,
            result: Ok(()),
        }));
        fixture.settle();
        assert_eq!(fixture.core.position().executed, position, "{name}");
    }
}

#[test]
fn slow_executor_delays_the_chunks_of_a_snapshot() {
    let position = OperationPosition {
        index: OperationIndex(8),
        term: Term(4),
        running_hash: 88,
        attributes_hash: 0,
    };
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let size = 2 + 40 * (1 << 20);
    let stream = fixture.started(
        ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor { position, size }),
        8,
    );
    attach(&mut fixture, 0, None);
    chunk(&mut fixture, stream, 0, &[1, 4]);
    let mut untaken = 0;
    for number in 0..40 {
        while !fixture.core.accepts_feed() {
            assert!(untaken > 0);
            fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::RestoreTaken {
                restore: 1,
                bytes: 1 << 20,
            }));
            untaken -= 1;
        }
        chunk(&mut fixture, stream, 2 + number * (1 << 20), &vec![7; 1 << 20]);
        untaken += 1;
        assert!(untaken <= 3);
    }
}

#[test]
fn copy_has_the_position_at_which_it_began() {
    let ours = log(&[1; 9]);
    let (mut fixture, stream) = fed(state_machine(), &ours[..5], Some(0));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 7 },
    });
    let asked = |fixture: &mut ReplicatorFixture| {
        let others = fixture.take_other_effects();
        others
            .iter()
            .filter(|effect| matches!(effect, ReplicatorCoreEffect::Executor(ExecutorRequest::CopyState)))
            .count()
    };
    assert_eq!(asked(&mut fixture), 1);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
    // Execution continues during the copy.
    fixture.feed(stream, &ours[5..]);
    fixture.settle();
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(9));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
        bytes: Some(100),
    }));
    let given = fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Snapshot(to, snapshot) if to == stream => Some(snapshot),
            _ => None,
        });
    let expected = OutgoingExecutorSnapshot {
        id: 7,
        position: ours[4].position(),
        state: ExecutorSnapshotState::Copied {
            header: [1, 4],
            bytes: 102,
        },
    };
    assert_eq!(given, Some(expected));
    // A copy that failed or was interrupted is requested again.
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 8 },
    });
    assert_eq!(asked(&mut fixture), 1);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
        bytes: None,
    }));
    assert_eq!(asked(&mut fixture), 1);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
    detach(&mut fixture);
    attach(&mut fixture, 9, Some(cluster(1)));
    assert_eq!(asked(&mut fixture), 1);
}

#[test]
fn copy_is_sent_only_after_its_position_is_durable() {
    let ours = log(&[1; 5]);
    let mut fixture = ReplicatorFixture::with(state_machine(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut fixture, 0, None);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 7 },
    });
    fixture.feed(stream, &ours);
    while fixture.execute_step() {}
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
        bytes: Some(1),
    }));
    let given = |fixture: &mut ReplicatorFixture| {
        let others = fixture.take_other_effects();
        others
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Snapshot(..)))
    };
    assert!(!given(&mut fixture));
    fixture.settle();
    assert!(given(&mut fixture));
}

/// Entries without operations also fill a node's log. The node requests a snapshot to compact them, even if
/// nothing was executed since its last snapshot.
#[test]
fn order_without_new_operations_is_answered() {
    let ours = log(&[1; 5]);
    let (mut fixture, stream) = fed(state_machine(), &ours, Some(0));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(5),
        },
    });
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 8 },
    });
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::CopyBegun));
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Copied {
        bytes: Some(1),
    }));
    let given = fixture
        .take_other_effects()
        .into_iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Snapshot(_, snapshot) => Some(snapshot.position.index),
            _ => None,
        });
    assert_eq!(given, Some(OperationIndex(5)));
}

#[test]
fn deadline_is_reported_while_its_operation_is_the_last_executed() {
    let (mut fixture, _) = fed(state_machine(), &log(&[1, 1, 1]), Some(0));
    let wake_at = Some(UnixMicros(7));
    let report = |fixture: &mut ReplicatorFixture, after| {
        let after = OperationIndex(after);
        fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Deadline {
            after,
            wake_at,
        }));
        fixture.progress.wake_at
    };
    assert_eq!(report(&mut fixture, 3), wake_at);
    detach(&mut fixture);
    assert_eq!(fixture.progress.wake_at, wake_at, "it is still true");
    assert_eq!(report(&mut fixture, 2), None, "the state has gone back");
    attach(&mut fixture, 2, None);
    assert_eq!(
        (fixture.progress.executed_index.0, fixture.progress.wake_at),
        (2, wake_at)
    );
}

#[test]
fn wanted_outputs_are_fetched_once_they_exist_and_again_after_a_reconnection() {
    let (mut fixture, stream) = fed(state_machine(), &log(&[1, 1, 1]), Some(0));
    let want = |after| ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::OutputsWanted { epoch: 1, after },
    };
    let emit = |last| ReplicatorCoreEvent::Executor(ExecutorEvent::Emitted(last));
    let response = |after| {
        let outputs = raftlog_replicate_log::StateMachineOutputBatch::new(after, Vec::new());
        ReplicatorCoreEvent::Executor(ExecutorEvent::Outputs(outputs))
    };
    let effects = |fixture: &mut ReplicatorFixture, event: ReplicatorCoreEvent| -> String {
        fixture.handle(event);
        let effects = fixture
            .take_other_effects()
            .into_iter()
            .filter_map(|effect| match effect {
                ReplicatorCoreEffect::Executor(ExecutorRequest::FetchOutputs { after }) => {
                    Some(format!("fetch {after}"))
                }
                ReplicatorCoreEffect::Propose(_, proposal) => Some(format!("send {}", proposal.number)),
                _ => None,
            });
        effects.collect()
    };
    assert_eq!(effects(&mut fixture, emit(2)), "", "a follower wants none");
    assert_eq!(effects(&mut fixture, want(2)), "");
    assert_eq!(effects(&mut fixture, emit(3)), "fetch 2");
    assert_eq!(effects(&mut fixture, emit(4)), "");
    detach(&mut fixture);
    assert_eq!(effects(&mut fixture, response(2)), "");
    attach(&mut fixture, 3, None);
    assert_eq!(effects(&mut fixture, emit(4)), "fetch 2");
    assert_eq!(effects(&mut fixture, want(3)), "");
    assert_eq!(effects(&mut fixture, response(2)), "fetch 3");
    assert_eq!(effects(&mut fixture, response(3)), "send 3");
    assert_eq!(fixture.progress.last_output, 4);

    detach(&mut fixture);
    attach(&mut fixture, 3, Some(cluster(99)));
    effects(&mut fixture, emit(9));
    assert_eq!(
        effects(&mut fixture, want(4)),
        "",
        "the state is of another cluster"
    );
}
