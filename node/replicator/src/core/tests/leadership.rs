//! Execution only at the leader's replicator: which replicator executes, and where it continues.

use raftlog_executors::{ExecuteOn, ExecutionConfig, ExecutorEvent};
use raftlog_history::LogConfig;
use raftlog_raft::ids::{OperationIndex, Term};

use super::rig::{NODE, Rig, follows, log};
use crate::core::{
    Config, Effect, Event, LeadershipUpdate, LogOperation, OperationPosition, ReplicatorStartAction,
    ReplicatorStreamId, ToReplicator,
};

fn on_leader() -> Config {
    Config {
        log: LogConfig {
            cache_bytes: 0,
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..LogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            execute_on: ExecuteOn::Leader,
            ..ExecutionConfig::new(NODE)
        },
        ..Config::new(NODE)
    }
}

fn leading(rig: &mut Rig, stream: ReplicatorStreamId, leads: Option<u64>, execute_after: u64) {
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::Leading(LeadershipUpdate {
            leads: leads.map(Term),
            execute_after: OperationIndex(execute_after),
        }),
    });
    // Operations that are not in memory are read from disk.
    while rig.disk_step() {}
}

/// A replicator with this log, committed and on disk. Nothing is executed.
fn fed(log: &[LogOperation]) -> (Rig, ReplicatorStreamId) {
    let mut rig = Rig::with(on_leader(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    rig.feed(stream, log, log.len() as u64);
    rig.settle();
    (rig, stream)
}

fn executed(rig: &mut Rig) -> Vec<u64> {
    rig.settle();
    std::mem::take(&mut rig.printed)
}

fn closed(rig: &mut Rig) -> Option<String> {
    rig.take_others().iter().find_map(|effect| match effect {
        Effect::Close(_, refusal) => Some(refusal.to_string()),
        _ => None,
    })
}

/// Followers cannot speed up the leader's executor. However many operations are not executed, the node's
/// messages about leadership must still be read, and they follow all earlier operations.
#[test]
fn leadership_is_received_however_many_operations_wait() {
    let mut rig = Rig::with(on_leader(), 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    for commit in 1..=300 {
        let operation = follows(previous, 1, vec![b'x'; 60_000]);
        previous = operation.position();
        assert!(rig.core.takes_feed(), "at {commit}");
        rig.feed(stream, &[operation], commit);
        rig.settle();
    }
    assert_eq!(rig.progress.executed_index, OperationIndex(0));
    // The mark advances, because another replicator executes.
    leading(&mut rig, stream, None, 200);
    rig.settle();
    assert_eq!(
        (rig.progress.executed_index, rig.progress.durable_executed_index),
        (OperationIndex(200), OperationIndex(200))
    );
    assert_eq!(rig.printed, [0; 0]);
    // This replicator takes over, with more operations than an executor may lag behind.
    leading(&mut rig, stream, Some(2), 200);
    assert!(rig.core.takes_feed() && !rig.core.status().waits_for_executor);
    assert_eq!(executed(&mut rig), (201..=300).collect::<Vec<_>>());
    assert_eq!(rig.leader_term, Some(2));
}

/// It would not learn that its node no longer leads, and would execute at the same time as the next leader's
/// replicator.
#[test]
fn replicator_with_a_slow_disk_begins_no_execution_for_others() {
    let config = Config {
        log: LogConfig {
            unpersisted_bytes_max: 256 << 10,
            ..on_leader().log
        },
        ..on_leader()
    };
    let mut rig = Rig::with(config, 1);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    leading(&mut rig, stream, Some(2), 0);
    let mut previous = OperationPosition::default();
    for commit in 1..=10 {
        let operation = follows(previous, 2, vec![b'x'; 60_000]);
        previous = operation.position();
        rig.feed(stream, &[operation], commit);
    }
    assert!(!rig.core.takes_feed());
    while rig.execute_step() {}
    assert_eq!(rig.printed, [1, 2, 3, 4], "while the disk had room");
    assert_eq!(executed(&mut rig), (1..=10).collect::<Vec<_>>());
}

#[test]
fn only_the_leaders_replicator_executes_after_the_mark() {
    let ours = log(&[1; 9]);
    for (mark, expected) in [(0, 1..10), (4, 5..10), (9, 10..10)] {
        let (mut rig, stream) = fed(&ours);
        assert!(executed(&mut rig).is_empty());
        leading(&mut rig, stream, None, mark);
        assert!(executed(&mut rig).is_empty());
        assert_eq!(
            (rig.progress.executed_index, rig.progress.leading_term),
            (OperationIndex(mark), None)
        );
        leading(&mut rig, stream, Some(3), mark);
        assert_eq!(executed(&mut rig), expected.collect::<Vec<_>>());
        assert_eq!(
            (rig.progress.durable_executed_index, rig.progress.leading_term),
            (OperationIndex(9), Some(Term(3)))
        );
    }
}

#[test]
fn execution_continues_after_the_mark_in_a_new_term() {
    let ours = log(&[1; 9]);
    // It has executed up to 6 in term 3. The mark is 4.
    for (name, between, term, mark, expected) in [
        ("no other node has led", None, 5, 4, 5..=9),
        ("another replicator has executed less", Some(5), 5, 5, 6..=9),
        ("and more", Some(8), 5, 8, 9..=9),
        ("the same term", None, 3, 4, 7..=9),
    ] {
        let (mut rig, stream) = fed(&ours[..6]);
        leading(&mut rig, stream, Some(3), 0);
        rig.settle();
        leading(&mut rig, stream, Some(3), 4);
        assert_eq!(executed(&mut rig), [1, 2, 3, 4, 5, 6], "{name}");
        leading(&mut rig, stream, None, 4);
        rig.feed(stream, &ours[6..], 9);
        assert!(executed(&mut rig).is_empty(), "{name}");
        if let Some(mark) = between {
            leading(&mut rig, stream, None, mark);
            rig.settle();
        }
        assert_eq!(
            rig.progress.executed_index,
            OperationIndex(between.unwrap_or(0).max(6)),
            "{name}"
        );
        leading(&mut rig, stream, Some(term), mark);
        assert_eq!(executed(&mut rig), expected.collect::<Vec<_>>(), "{name}");
    }
}

/// Two reads from disk are pending: for execution, and for the position of a mark that followed the start of the
/// leadership.
#[test]
fn operations_up_to_a_mark_are_not_repeated_while_its_position_is_read() {
    let (mut rig, stream) = fed(&log(&[1; 9]));
    for execute_after in [0, 5] {
        rig.handle(Event::Received {
            stream,
            message: ToReplicator::Leading(LeadershipUpdate {
                leads: Some(Term(3)),
                execute_after: OperationIndex(execute_after),
            }),
        });
    }
    while rig.disk_step() {}
    assert!(!rig.revoked, "no operations were revoked");
    assert_eq!(executed(&mut rig), [6, 7, 8, 9]);
}

/// The mark comes from an earlier process under the same leadership.
#[test]
fn mark_within_the_current_run_revokes_nothing() {
    let (mut rig, stream) = fed(&log(&[1; 9]));
    leading(&mut rig, stream, Some(3), 0);
    leading(&mut rig, stream, Some(3), 5);
    assert!(!rig.revoked);
    assert_eq!(executed(&mut rig), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn end_of_leadership_revokes_operations() {
    let ours = log(&[1; 9]);
    let (mut rig, stream) = fed(&ours);
    leading(&mut rig, stream, Some(3), 0);
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(2),
    }));
    leading(&mut rig, stream, None, 0);
    assert!(rig.revoked);
    assert_eq!(
        (rig.core.status().executing_operations, rig.progress.leading_term),
        (0, None)
    );
    // Operations that were executed nevertheless do not count for this leadership.
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(4),
    }));
    assert_eq!(rig.progress.executed_index, OperationIndex(2));
    // A new leadership does not begin before the executor has released the operations.
    leading(&mut rig, stream, Some(5), 2);
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(5),
    }));
    assert_eq!(
        (rig.progress.executed_index, rig.progress.leading_term),
        (OperationIndex(2), None)
    );
    assert_eq!(executed(&mut rig), [3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(
        (rig.leader_term, rig.progress.leading_term),
        (Some(5), Some(Term(5)))
    );
}

#[test]
fn execution_for_others_ends_with_the_stream_and_the_process() {
    let ours = log(&[1; 9]);
    let (mut rig, stream) = fed(&ours);
    leading(&mut rig, stream, Some(3), 0);
    rig.handle(Event::Executor(ExecutorEvent::Executed {
        through: OperationIndex(4),
    }));
    rig.handle(Event::NodeClosed { stream });
    assert!(rig.revoked);
    assert!(executed(&mut rig).is_empty());
    // The node reconnects, and still leads.
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    assert!(
        executed(&mut rig).is_empty(),
        "the node has not reported that it leads"
    );
    leading(&mut rig, stream, Some(3), 1);
    assert_eq!(
        executed(&mut rig),
        [5, 6, 7, 8, 9],
        "no other node has led that term"
    );
    // After a restart, the process only knows the mark, and not which replicator executed which operations.
    rig.restart_after_kill();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    leading(&mut rig, stream, Some(3), 7);
    assert_eq!(executed(&mut rig), [8, 9]);
    rig.handle(Event::Stop);
    rig.settle();
    assert!(
        rig.take_others()
            .iter()
            .any(|effect| matches!(effect, Effect::Stopped))
    );
}

#[test]
fn snapshots_and_compaction_stay_at_or_below_the_mark() {
    let mut ours: Vec<LogOperation> = Vec::new();
    for _ in 0..100 {
        let previous = ours
            .last()
            .map_or(OperationPosition::default(), LogOperation::position);
        ours.push(follows(previous, 1, vec![b'x'; 60_000]));
    }
    let (mut rig, stream) = fed(&ours);
    leading(&mut rig, stream, Some(3), 0);
    rig.settle();
    assert_eq!(rig.progress.durable_executed_index, OperationIndex(100));
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 1 },
    });
    let snapshot = |rig: &mut Rig| {
        rig.take_others().into_iter().find_map(|effect| match effect {
            Effect::Snapshot(_, snapshot) => Some(snapshot.position.index),
            _ => None,
        })
    };
    assert_eq!(snapshot(&mut rig), None, "nothing is marked");
    leading(&mut rig, stream, Some(3), 70);
    rig.settle();
    assert_eq!(snapshot(&mut rig), Some(OperationIndex(70)));
    // The node has snapshots beyond the mark only if they were taken before there were marks.
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(70),
        },
    });
    rig.settle();
    let first = rig.core.status().first_index;
    assert!((36..=71).contains(&first.0), "{first}");
    // The next leader's replicator needs all later operations.
    rig.handle(Event::NodeClosed { stream });
    rig.restart_after_power_failure();
    let last = rig.core.position().last.index;
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(last + 1), last.0);
    leading(&mut rig, stream, Some(4), 70);
    rig.printed.clear();
    assert_eq!(executed(&mut rig), (71..=last.0).collect::<Vec<_>>());
}

#[test]
fn operations_in_snapshots_of_the_node_count_as_executed() {
    let ours = log(&[1; 9]);
    let (mut rig, stream) = fed(&ours);
    rig.handle(Event::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(6),
        },
    });
    rig.settle();
    assert_eq!(
        (rig.progress.executed_index, rig.core.status().mark),
        (OperationIndex(6), Some(OperationIndex(6)))
    );
    leading(&mut rig, stream, Some(3), 0);
    assert_eq!(executed(&mut rig), [7, 8, 9]);
}

#[test]
fn switching_execute_on_repeats_no_operation() {
    let ours = log(&[1; 9]);
    let (mut rig, _) = Rig::holding(&ours[..5], 5);
    assert_eq!(rig.printed, [1, 2, 3, 4, 5]);
    rig.config.execution.execute_on = ExecuteOn::Leader;
    rig.restart_after_kill();
    rig.printed.clear();
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(6)), 5);
    rig.feed(stream, &ours[5..], 9);
    leading(&mut rig, stream, Some(2), 0);
    assert_eq!(executed(&mut rig), [6, 7, 8, 9]);
    rig.config.execution.execute_on = ExecuteOn::EveryNode;
    rig.restart_after_kill();
    rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    assert!(executed(&mut rig).is_empty());
}

#[test]
fn invalid_leadership_messages_end_the_stream() {
    let ours = log(&[1; 3]);
    let (mut rig, stream) = fed(&ours);
    leading(&mut rig, stream, Some(1), 4);
    assert!(closed(&mut rig).unwrap().contains("index 4 as executed"));
    let stream = rig.opened();
    leading(&mut rig, stream, Some(1), 0);
    assert!(closed(&mut rig).unwrap().contains("before the start message"));
    let (mut rig, stream) = Rig::holding(&ours, 3);
    leading(&mut rig, stream, Some(1), 0);
    assert!(closed(&mut rig).unwrap().contains("--execute-on every-node"));
    // Messages on a closed stream are ignored.
    let (mut rig, stream) = fed(&ours);
    rig.opened();
    leading(&mut rig, stream, Some(1), 9);
    assert_eq!(
        closed(&mut rig),
        Some("replaced by a newer stream from node 1".to_owned())
    );
}

#[test]
fn restored_operations_are_not_executed_even_after_a_crash() {
    let mut rig = Rig::new();
    let ours = log(&[1; 6]);
    let stream = rig.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    leading(&mut rig, stream, None, 4);
    rig.feed(stream, &ours, 2);
    assert!(executed(&mut rig).is_empty());
    rig.restart_after_power_failure();
    assert!(executed(&mut rig).is_empty());
    let stream = rig.opened();
    leading(&mut rig, stream, None, 4);
    let message = ToReplicator::Start {
        action: ReplicatorStartAction::ResumeFrom(OperationIndex(7)),
        commit: OperationIndex(6),
        attributes_from: OperationIndex(0),
        snapshot_follows: false,
    };
    rig.handle(Event::Received { stream, message });
    assert_eq!(executed(&mut rig), [5, 6]);
}
