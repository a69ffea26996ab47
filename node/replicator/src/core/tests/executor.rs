//! Executors with their own state.

use bytes::Bytes;
use raftlog_executors::{ExecutionConfig, ExecutorEvent, ExecutorKind, Order, Restore, SnapshotState};
use raftlog_history::LogConfig;
use raftlog_raft::ids::{ClusterId, OperationIndex, Term};
use raftlog_time::UnixMicros;

use super::rig::{NODE, Rig, cluster, fatal, follows, log, member};
use crate::core::{
    Config, Effect, Event, LogOperation, OperationPosition, Parent, ReplicatorStartAction,
    ReplicatorStreamId, Snapshot, StateSnapshot, ToReplicator,
};

fn state_machine() -> Config {
    Config {
        log: LogConfig {
            cache_bytes: 64 << 10,
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            executor: ExecutorKind::StateMachine,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

fn attach(rig: &mut Rig, applied: u64, of: Option<ClusterId>) {
    rig.handle(Event::Executor(ExecutorEvent::ExecutorAttached {
        applied: OperationIndex(applied),
        cluster: of,
    }));
    while rig.disk_step() {}
}

fn detach(rig: &mut Rig) {
    rig.runs.clear();
    rig.handle(Event::Executor(ExecutorEvent::ExecutorDetached));
}

/// A replicator with this log, committed and on disk, and executed if a state machine is attached.
fn fed(config: Config, log: &[LogOperation], attached: Option<u64>) -> (Rig, ReplicatorStreamId) {
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    if let Some(applied) = attached {
        attach(&mut rig, applied, None);
    }
    for operation in log {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        rig.settle();
    }
    (rig, stream)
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

/// A rig whose log begins after operation 34, as the node keeps a snapshot up to 40.
fn compacted() -> (Rig, ReplicatorStreamId, Vec<LogOperation>) {
    let ours = long_log(50);
    let (mut rig, stream) = fed(state_machine(), &ours, Some(0));
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(40),
        },
    });
    rig.settle();
    let first = rig.core.status().first_index;
    assert!((2..=41).contains(&first.0), "{first}");
    rig.printed.clear();
    rig.others.clear();
    (rig, stream, ours)
}

fn restores(rig: &mut Rig) -> Vec<String> {
    let told = |effect| match effect {
        Effect::Executor(Order::RestoreBegin(Restore {
            id: restore,
            position,
            bytes,
            ..
        })) => Some(format!("begin {restore}: {bytes} at {}", position.index)),
        Effect::Executor(Order::RestoreChunk(data)) => Some(format!("chunk of {}", data.len())),
        Effect::Executor(Order::RestoreAbort(restore)) => Some(format!("abort {restore}")),
        _ => None,
    };
    rig.take_others().into_iter().filter_map(told).collect()
}

fn closed(effects: &[Effect]) -> Option<String> {
    effects.iter().find_map(|effect| match effect {
        Effect::Close(_, refusal) => Some(refusal.to_string()),
        _ => None,
    })
}

fn chunk(rig: &mut Rig, stream: ReplicatorStreamId, offset: u64, data: &[u8]) {
    assert!(rig.core.takes_feed());
    rig.handle(Event::Received {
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
    let (mut rig, _) = fed(state_machine(), &ours, None);
    assert_eq!(
        (rig.printed.len(), rig.progress.executed_index),
        (0, OperationIndex(0))
    );
    attach(&mut rig, 4, Some(cluster(1)));
    rig.settle();
    assert_eq!(rig.printed, [5, 6, 7, 8, 9]);
    assert_eq!(
        (rig.progress.executed_index, rig.progress.durable_executed_index),
        (OperationIndex(9), OperationIndex(9))
    );
}

#[test]
fn reconnected_state_machine_continues_after_its_own_state() {
    // Fewer operations than it had reported as executed, as many, and more.
    for (applied, expected) in [(0, 1..10), (3, 4..10), (6, 7..10), (7, 8..10), (9, 10..10)] {
        let ours = log(&[1; 9]);
        let (mut rig, stream) = fed(state_machine(), &ours[..6], Some(0));
        assert_eq!(rig.progress.executed_index, OperationIndex(6));
        rig.feed(stream, &ours[6..], 9);
        detach(&mut rig);
        rig.printed.clear();
        attach(&mut rig, applied, (applied > 0).then_some(cluster(1)));
        rig.settle();
        assert_eq!(rig.printed, expected.collect::<Vec<_>>(), "applied {applied}");
        assert_eq!(rig.progress.executed_index, OperationIndex(9));
    }
}

#[test]
fn state_machine_continues_after_its_own_state_after_crashes() {
    let ours = log(&[1; 9]);
    for applied in 0..=9 {
        for power_failure in [false, true] {
            let (mut rig, _) = fed(state_machine(), &ours, Some(0));
            rig.restart(power_failure);
            rig.printed.clear();
            attach(&mut rig, applied, (applied > 0).then_some(cluster(1)));
            let stream = rig.opened();
            let next = rig.core.position().last.index + 1;
            rig.handle(Event::Received {
                stream,
                message: ToReplicator::Start {
                    action: ReplicatorStartAction::ResumeFrom(next),
                    commit: next - 1,
                    attributes_from: OperationIndex(0),
                    snapshot_follows: false,
                },
            });
            rig.feed(stream, &ours[usize::try_from(next.0 - 1).unwrap()..], 9);
            rig.settle();
            assert_eq!(rig.printed, (applied + 1..=9).collect::<Vec<_>>());
            assert_eq!(rig.progress.durable_executed_index, OperationIndex(9));
        }
    }
}

#[test]
fn state_machine_ahead_of_the_replicator_gets_nothing_twice() {
    let ours = log(&[1; 9]);
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut rig, 7, Some(cluster(1)));
    for operation in &ours {
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        rig.settle();
        let executed = if operation.index < OperationIndex(7) {
            0
        } else {
            operation.index.0
        };
        assert_eq!(rig.progress.executed_index, OperationIndex(executed));
    }
    assert_eq!(rig.printed, [8, 9]);
}

/// The state machine may be ahead by more than the limit for unexecuted operations. It waits for these
/// operations, so the replicator must not wait for it.
#[test]
fn state_machine_far_ahead_does_not_block_the_feed() {
    let ours = long_log(200);
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut rig, 190, Some(cluster(1)));
    for operation in &ours {
        assert!(rig.core.takes_feed(), "at {}", operation.index);
        rig.feed(stream, std::slice::from_ref(operation), operation.index.0);
        rig.settle();
    }
    assert_eq!(rig.printed, (191..=200).collect::<Vec<_>>());
}

#[test]
fn operations_at_a_disconnected_state_machine_count_as_not_executed() {
    let ours = log(&[1; 9]);
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut rig, 0, None);
    rig.feed(stream, &ours, 9);
    assert_eq!(rig.core.status().executing_operations, 9);
    detach(&mut rig);
    assert_eq!(rig.core.status().executing_operations, 0);
    rig.settle();
    assert_eq!(
        (rig.progress.executed_index, rig.printed.len()),
        (OperationIndex(0), 0)
    );
}

#[test]
fn state_of_another_cluster_is_refused_unless_it_is_the_parent() {
    let parent = |index| Parent {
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
        let mut rig = Rig::with(state_machine(), 1);
        let stream = rig.opened_with(cluster(1), member(11), NODE, parent);
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::Start {
                action: ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
                commit: OperationIndex(0),
                attributes_from: OperationIndex(0),
                snapshot_follows: false,
            },
        });
        rig.feed(stream, &ours, 5);
        rig.settle();
        attach(&mut rig, applied, Some(state_of));
        rig.settle();
        let expected: &[u64] = if is_taken { &[4, 5] } else { &[] };
        assert_eq!(rig.printed, expected, "{state_of} {parent:?}");
        let others = rig.take_others();
        let refusal = others
            .iter()
            .find(|effect| matches!(effect, Effect::Executor(Order::RefuseExecutor(_))));
        assert_eq!(refusal.is_none(), is_taken, "{refusal:?}");
    }
}

/// Otherwise, its state would contain operations of the recovered cluster under the ID of the old cluster.
#[test]
fn executor_learns_of_a_recovered_cluster_before_its_operations() {
    let ours = log(&[1, 1, 2, 2]);
    let parent = Parent {
        cluster: cluster(1),
        operation_index: OperationIndex(2),
        running_hash: ours[1].running_hash,
    };
    let (mut rig, old) = fed(state_machine(), &ours[..2], Some(0));
    rig.handle(Event::NodeClosed { stream: old });
    let stream = rig.opened_with(cluster(2), member(12), NODE, Some(parent));
    rig.take_others();
    rig.core.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(3)),
            commit: OperationIndex(2),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    rig.feed(stream, &ours[2..], 4);
    rig.settle();
    assert!(
        rig.take_others()
            .iter()
            .any(|effect| matches!(effect, Effect::Executor(Order::Reattach)))
    );
    assert_eq!(rig.printed, [1, 2], "it serves the cluster of before");
    // The executor reconnects.
    detach(&mut rig);
    attach(&mut rig, 2, Some(cluster(1)));
    rig.settle();
    assert_eq!(rig.printed, [1, 2, 3, 4]);
}

#[test]
fn lost_state_is_rebuilt_from_a_complete_log() {
    let ours = long_log(50);
    let (mut rig, _) = fed(state_machine(), &ours, Some(0));
    detach(&mut rig);
    rig.printed.clear();
    attach(&mut rig, 0, None);
    rig.settle();
    assert_eq!(rig.printed, (1..=50).collect::<Vec<_>>());
}

#[test]
fn lost_state_is_restored_from_a_snapshot_if_the_log_is_compacted() {
    let (mut rig, _, ours) = compacted();
    detach(&mut rig);
    attach(&mut rig, 0, None);
    let others = rig.take_others();
    assert!(closed(&others).is_some_and(|why| why.contains("needs a snapshot")));
    assert!(rig.core.position().needs_state);
    // The node has a snapshot up to 40. The replicator's log ends at 50.
    let position = ours[39].position();
    let stream = rig.started(
        ReplicatorStartAction::Restore(StateSnapshot { position, size: 12 }),
        50,
    );
    chunk(&mut rig, stream, 0, &[1, 4, 7, 7]);
    rig.handle(Event::Executor(ExecutorEvent::RestoreTaken {
        restore: 1,
        bytes: 2,
    }));
    chunk(&mut rig, stream, 4, &[7; 8]);
    assert_eq!(
        restores(&mut rig),
        ["begin 1: 10 at 40", "chunk of 2", "chunk of 8"]
    );
    rig.settle();
    assert_eq!(
        rig.progress.executed_index,
        OperationIndex(50),
        "the log keeps the operations that it has accepted"
    );
    rig.handle(Event::Executor(ExecutorEvent::Restored {
        restore: 1,
        result: Ok(()),
    }));
    rig.settle();
    let sent = rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Position(to, position) if to == stream => Some(position),
        _ => None,
    });
    let sent = sent.unwrap();
    assert_eq!(
        (sent.last.index, sent.executed, sent.needs_state),
        (OperationIndex(50), position, false)
    );
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action: ReplicatorStartAction::ResumeFrom(OperationIndex(51)),
            commit: OperationIndex(50),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    attach(&mut rig, 40, Some(cluster(1)));
    rig.settle();
    assert_eq!(rig.printed, (41..=50).collect::<Vec<_>>());
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(50));
    assert_eq!(fatal(&rig.others), None);
}

/// The node learned that a state is needed, but another executor may connect meanwhile.
#[test]
fn executor_that_disconnects_during_a_restore_ends_the_stream() {
    let (mut rig, _, ours) = compacted();
    detach(&mut rig);
    attach(&mut rig, 0, None);
    let stream = rig.opened();
    assert!(rig.core.position().needs_state);
    rig.take_others();
    detach(&mut rig);
    let others = rig.take_others();
    assert!(
        closed(&others).is_some_and(|why| why.contains("disconnected before")),
        "{others:?}"
    );
    // With a restore announced, the stream stays open.
    let position = ours[39].position();
    let action = ReplicatorStartAction::Restore(StateSnapshot { position, size: 12 });
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Start {
            action,
            commit: OperationIndex(50),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
        },
    });
    assert!(closed(&rig.take_others()).is_none());
}

#[test]
fn compaction_keeps_operations_for_a_state_machine_that_went_back() {
    let ours = long_log(50);
    let (mut rig, stream) = fed(state_machine(), &ours, Some(0));
    detach(&mut rig);
    attach(&mut rig, 3, Some(cluster(1)));
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(40),
        },
    });
    while rig.disk_step() || rig.wake_step() {}
    assert!(rig.core.status().first_index <= OperationIndex(4));
    rig.printed.clear();
    rig.settle();
    assert_eq!(rig.printed, (4..=50).collect::<Vec<_>>());
}

#[test]
fn executor_stores_a_snapshot_before_the_log_begins_with_it() {
    let position = OperationPosition {
        index: OperationIndex(8),
        term: Term(4),
        running_hash: 88,
        attributes_hash: 0,
    };
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(
        ReplicatorStartAction::Restore(StateSnapshot { position, size: 5 }),
        8,
    );
    assert!(!rig.core.takes_feed(), "no state machine is connected to take it");
    attach(&mut rig, 0, None);
    chunk(&mut rig, stream, 0, &[1, 4, 9, 9, 9]);
    assert_eq!(restores(&mut rig), ["begin 1: 3 at 8", "chunk of 3"]);
    rig.settle();
    assert_eq!(rig.core.position().last.index, OperationIndex(0));
    rig.handle(Event::Executor(ExecutorEvent::Restored {
        restore: 1,
        result: Ok(()),
    }));
    rig.settle();
    assert_eq!(
        (rig.core.position().last, rig.core.position().executed),
        (position, position)
    );
    attach(&mut rig, 8, Some(cluster(1)));
    rig.feed(stream, &[follows(position, 4, "operation-9")], 9);
    rig.settle();
    assert_eq!(rig.printed, [9]);
    // After a power failure directly after the executor's answer, the executor is ahead.
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(
        ReplicatorStartAction::Restore(StateSnapshot { position, size: 5 }),
        8,
    );
    attach(&mut rig, 0, None);
    chunk(&mut rig, stream, 0, &[1, 4, 9, 9, 9]);
    rig.restart_after_power_failure();
    attach(&mut rig, 8, Some(cluster(1)));
    let stream = rig.started(
        ReplicatorStartAction::Restore(StateSnapshot { position, size: 5 }),
        8,
    );
    rig.others.clear();
    attach(&mut rig, 8, Some(cluster(1)));
    chunk(&mut rig, stream, 0, &[1, 4, 9, 9, 9]);
    assert_eq!(restores(&mut rig), [] as [&str; 0], "it has all that");
    rig.settle();
    assert_eq!(rig.core.position().executed, position);
    rig.feed(stream, &[follows(position, 4, "operation-9")], 9);
    rig.settle();
    assert_eq!(rig.printed, [9]);
}

type Breaks = fn(&mut Rig, ReplicatorStreamId);

#[test]
fn interrupted_restore_is_aborted_and_repeated() {
    let position = OperationPosition {
        index: OperationIndex(8),
        term: Term(4),
        running_hash: 88,
        attributes_hash: 0,
    };
    let breaks: [(&str, Breaks, bool); 4] = [
        (
            "the node goes",
            |rig, stream| rig.handle(Event::NodeClosed { stream }),
            true,
        ),
        (
            "another comes",
            |rig, _| {
                rig.opened();
            },
            true,
        ),
        (
            "the executor fails",
            |rig, _| {
                rig.handle(Event::Executor(ExecutorEvent::Restored {
                    restore: 1,
                    result: Err(anyhow::anyhow!("disk full")),
                }));
            },
            true,
        ),
        (
            "the node sends nonsense",
            |rig, stream| chunk(rig, stream, 1, b"x"),
            true,
        ),
    ];
    for (name, breaks, aborts) in breaks {
        let mut rig = Rig::with(state_machine(), 1);
        attach(&mut rig, 0, None);
        let stream = rig.started(
            ReplicatorStartAction::Restore(StateSnapshot { position, size: 5 }),
            8,
        );
        attach(&mut rig, 0, None);
        chunk(&mut rig, stream, 0, &[1, 4, 9]);
        restores(&mut rig);
        breaks(&mut rig, stream);
        let told = restores(&mut rig);
        assert_eq!(told == ["abort 1"], aborts, "{name}: {told:?}");
        // A result for an aborted restore is ignored.
        rig.handle(Event::Executor(ExecutorEvent::Restored {
            restore: 1,
            result: Ok(()),
        }));
        rig.settle();
        assert_eq!(rig.core.position().last.index, OperationIndex(0), "{name}");
        let stream = rig.started(
            ReplicatorStartAction::Restore(StateSnapshot { position, size: 4 }),
            8,
        );
        attach(&mut rig, 0, None);
        restores(&mut rig);
        chunk(&mut rig, stream, 0, &[1, 4, 9, 9]);
        assert_eq!(restores(&mut rig), ["begin 2: 2 at 8", "chunk of 2"], "{name}");
        rig.handle(Event::Executor(ExecutorEvent::Restored {
            restore: 2,
            result: Ok(()),
        }));
        rig.settle();
        assert_eq!(rig.core.position().executed, position, "{name}");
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
    let mut rig = Rig::with(state_machine(), 1);
    let size = 2 + 40 * (1 << 20);
    let stream = rig.started(
        ReplicatorStartAction::Restore(StateSnapshot { position, size }),
        8,
    );
    attach(&mut rig, 0, None);
    chunk(&mut rig, stream, 0, &[1, 4]);
    let mut untaken = 0;
    for number in 0..40 {
        while !rig.core.takes_feed() {
            assert!(untaken > 0);
            rig.handle(Event::Executor(ExecutorEvent::RestoreTaken {
                restore: 1,
                bytes: 1 << 20,
            }));
            untaken -= 1;
        }
        chunk(&mut rig, stream, 2 + number * (1 << 20), &vec![7; 1 << 20]);
        untaken += 1;
        assert!(untaken <= 3);
    }
}

#[test]
fn copy_has_the_position_at_which_it_began() {
    let ours = log(&[1; 9]);
    let (mut rig, stream) = fed(state_machine(), &ours[..5], Some(0));
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 7 },
    });
    let asked = |rig: &mut Rig| {
        let others = rig.take_others();
        others
            .iter()
            .filter(|effect| matches!(effect, Effect::Executor(Order::CopyState)))
            .count()
    };
    assert_eq!(asked(&mut rig), 1);
    rig.handle(Event::Executor(ExecutorEvent::CopyBegun));
    // Execution continues during the copy.
    rig.feed(stream, &ours[5..], 9);
    rig.settle();
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(9));
    rig.handle(Event::Executor(ExecutorEvent::Copied { bytes: Some(100) }));
    let given = rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Snapshot(to, snapshot) if to == stream => Some(snapshot),
        _ => None,
    });
    let expected = Snapshot {
        id: 7,
        position: ours[4].position(),
        state: SnapshotState::Copied {
            header: [1, 4],
            bytes: 102,
        },
    };
    assert_eq!(given, Some(expected));
    // A copy that failed or was interrupted is requested again.
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 8 },
    });
    assert_eq!(asked(&mut rig), 1);
    rig.handle(Event::Executor(ExecutorEvent::Copied { bytes: None }));
    assert_eq!(asked(&mut rig), 1);
    rig.handle(Event::Executor(ExecutorEvent::CopyBegun));
    detach(&mut rig);
    attach(&mut rig, 9, Some(cluster(1)));
    assert_eq!(asked(&mut rig), 1);
}

#[test]
fn copy_is_sent_only_after_its_position_is_durable() {
    let ours = log(&[1; 5]);
    let mut rig = Rig::with(state_machine(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    attach(&mut rig, 0, None);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 7 },
    });
    rig.feed(stream, &ours, 5);
    while rig.execute_step() {}
    rig.handle(Event::Executor(ExecutorEvent::CopyBegun));
    rig.handle(Event::Executor(ExecutorEvent::Copied { bytes: Some(1) }));
    let given = |rig: &mut Rig| {
        let others = rig.take_others();
        others.iter().any(|effect| matches!(effect, Effect::Snapshot(..)))
    };
    assert!(!given(&mut rig));
    rig.settle();
    assert!(given(&mut rig));
}

/// Entries without operations also fill a node's log. The node requests a snapshot to compact them, even if
/// nothing was executed since its last snapshot.
#[test]
fn order_without_new_operations_is_answered() {
    let ours = log(&[1; 5]);
    let (mut rig, stream) = fed(state_machine(), &ours, Some(0));
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(5),
        },
    });
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 8 },
    });
    rig.handle(Event::Executor(ExecutorEvent::CopyBegun));
    rig.handle(Event::Executor(ExecutorEvent::Copied { bytes: Some(1) }));
    let given = rig.take_others().into_iter().find_map(|effect| match effect {
        Effect::Snapshot(_, snapshot) => Some(snapshot.position.index),
        _ => None,
    });
    assert_eq!(given, Some(OperationIndex(5)));
}

#[test]
fn deadline_is_reported_while_its_operation_is_the_last_executed() {
    let (mut rig, _) = fed(state_machine(), &log(&[1, 1, 1]), Some(0));
    let wake_at = Some(UnixMicros(7));
    let report = |rig: &mut Rig, after| {
        let after = OperationIndex(after);
        rig.handle(Event::Executor(ExecutorEvent::Deadline { after, wake_at }));
        rig.progress.wake_at
    };
    assert_eq!(report(&mut rig, 3), wake_at);
    detach(&mut rig);
    assert_eq!(rig.progress.wake_at, wake_at, "it is still true");
    assert_eq!(report(&mut rig, 2), None, "the state has gone back");
    attach(&mut rig, 2, None);
    assert_eq!(
        (rig.progress.executed_index.0, rig.progress.wake_at),
        (2, wake_at)
    );
}

#[test]
fn wanted_outputs_are_fetched_once_they_exist_and_again_after_a_reconnection() {
    let (mut rig, stream) = fed(state_machine(), &log(&[1, 1, 1]), Some(0));
    let want = |after| Event::Received {
        stream,
        message: ToReplicator::OutputsWanted { after },
    };
    let emit = |last| Event::Executor(ExecutorEvent::Emitted(last));
    let answer = |after| {
        let outputs = raftlog_replicate_log::OutputBatch::new(after, Vec::new());
        Event::Executor(ExecutorEvent::Outputs(outputs))
    };
    let effects = |rig: &mut Rig, event: Event| -> String {
        rig.handle(event);
        let effects = rig.take_others().into_iter().filter_map(|effect| match effect {
            Effect::Executor(Order::FetchOutputs { after }) => Some(format!("fetch {after}")),
            Effect::Outputs(_, outputs) => Some(format!("send {}", outputs.after)),
            _ => None,
        });
        effects.collect()
    };
    assert_eq!(effects(&mut rig, emit(2)), "", "a follower wants none");
    assert_eq!(effects(&mut rig, want(2)), "");
    assert_eq!(effects(&mut rig, emit(3)), "fetch 2");
    assert_eq!(effects(&mut rig, emit(4)), "");
    detach(&mut rig);
    assert_eq!(effects(&mut rig, answer(2)), "");
    attach(&mut rig, 3, None);
    assert_eq!(effects(&mut rig, emit(4)), "fetch 2");
    assert_eq!(effects(&mut rig, want(3)), "");
    assert_eq!(effects(&mut rig, answer(2)), "fetch 3");
    assert_eq!(effects(&mut rig, answer(3)), "send 3");
    assert_eq!(rig.progress.last_output, 4);

    detach(&mut rig);
    attach(&mut rig, 3, Some(cluster(99)));
    effects(&mut rig, emit(9));
    assert_eq!(effects(&mut rig, want(4)), "", "the state is of another cluster");
}
