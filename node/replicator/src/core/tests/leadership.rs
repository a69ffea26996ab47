//! Execution only at the leader's replicator: which replicator executes, and where it continues.

use raftlog_executors::{ExecutionConfig, ExecutorEvent, ExecutorPlacement};
use raftlog_history::ReplicatorLogConfig;
use raftlog_model::ids::{OperationIndex, Term};
use raftlog_replicate_log::RetentionCap;

use super::rig::{NODE, ReplicatorFixture, follows, log};
use crate::core::{
    LeadershipUpdate, LogOperation, OperationPosition, ReplicatorCoreConfig, ReplicatorCoreEffect,
    ReplicatorCoreEvent, ReplicatorStartAction, ReplicatorStreamId, ToReplicator,
};

fn on_leader() -> ReplicatorCoreConfig {
    ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            cache_bytes: 0,
            cap: Some(RetentionCap::default()),
            trailing_bytes: Some(0),
            segment_bytes: Some(2 << 20),
            ..ReplicatorLogConfig::new(NODE)
        },
        execution: ExecutionConfig {
            execute_on: ExecutorPlacement::Leader,
            ..ExecutionConfig::new(NODE)
        },
        ..ReplicatorCoreConfig::new(NODE)
    }
}

fn leading(
    fixture: &mut ReplicatorFixture,
    stream: ReplicatorStreamId,
    leads: Option<u64>,
    execute_after: u64,
) {
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::Leading(LeadershipUpdate {
            leads: leads.map(Term),
            execute_after: OperationIndex(execute_after),
        }),
    });
    // Operations that are not in memory are read from disk.
    while fixture.disk_step() {}
}

/// A replicator with this log, committed and on disk. Nothing is executed.
fn fed(log: &[LogOperation]) -> (ReplicatorFixture, ReplicatorStreamId) {
    let mut fixture = ReplicatorFixture::with(on_leader(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    fixture.feed(stream, log);
    fixture.settle();
    (fixture, stream)
}

fn executed(fixture: &mut ReplicatorFixture) -> Vec<u64> {
    fixture.settle();
    std::mem::take(&mut fixture.executed_indexes)
}

fn closed(fixture: &mut ReplicatorFixture) -> Option<String> {
    fixture
        .take_other_effects()
        .iter()
        .find_map(|effect| match effect {
            ReplicatorCoreEffect::Close(_, rejection) => Some(rejection.to_string()),
            _ => None,
        })
}

/// Followers cannot speed up the leader's executor. However many operations are not executed, the node's
/// messages about leadership must still be read, and they follow all earlier operations.
#[test]
fn leadership_is_received_however_many_operations_wait() {
    let mut fixture = ReplicatorFixture::with(on_leader(), 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    let mut previous = OperationPosition::default();
    for commit in 1..=300 {
        let operation = follows(previous, 1, vec![b'x'; 60_000]);
        previous = operation.position();
        assert!(fixture.core.accepts_feed(), "at {commit}");
        fixture.feed(stream, &[operation]);
        fixture.settle();
    }
    assert_eq!(fixture.progress.executed_index, OperationIndex(0));
    // The mark advances, because another replicator executes.
    leading(&mut fixture, stream, None, 200);
    fixture.settle();
    assert_eq!(
        (
            fixture.progress.executed_index,
            fixture.progress.durable_executed_index
        ),
        (OperationIndex(200), OperationIndex(200))
    );
    assert_eq!(fixture.executed_indexes, [0; 0]);
    // This replicator takes over, with more operations than an executor may lag behind.
    leading(&mut fixture, stream, Some(2), 200);
    assert!(fixture.core.accepts_feed() && !fixture.core.status().waits_for_executor);
    assert_eq!(executed(&mut fixture), (201..=300).collect::<Vec<_>>());
    assert_eq!(fixture.leader_term, Some(2));
}

/// It would not learn that its node no longer leads, and would execute at the same time as the next leader's
/// replicator.
#[test]
fn replicator_with_a_slow_disk_begins_no_execution_for_others() {
    let config = ReplicatorCoreConfig {
        log: ReplicatorLogConfig {
            unpersisted_bytes_max: 256 << 10,
            ..on_leader().log
        },
        ..on_leader()
    };
    let mut fixture = ReplicatorFixture::with(config, 1);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    leading(&mut fixture, stream, Some(2), 0);
    let mut previous = OperationPosition::default();
    for _ in 0..10 {
        let operation = follows(previous, 2, vec![b'x'; 60_000]);
        previous = operation.position();
        fixture.feed(stream, &[operation]);
    }
    assert!(!fixture.core.accepts_feed());
    while fixture.execute_step() {}
    assert_eq!(fixture.executed_indexes, [1, 2, 3, 4], "while the disk had room");
    assert_eq!(executed(&mut fixture), (1..=10).collect::<Vec<_>>());
}

#[test]
fn only_the_leaders_replicator_executes_after_the_mark() {
    let ours = log(&[1; 9]);
    for (mark, expected) in [(0, 1..10), (4, 5..10), (9, 10..10)] {
        let (mut fixture, stream) = fed(&ours);
        assert!(executed(&mut fixture).is_empty());
        leading(&mut fixture, stream, None, mark);
        assert!(executed(&mut fixture).is_empty());
        assert_eq!(
            (fixture.progress.executed_index, fixture.progress.leading_term),
            (OperationIndex(mark), None)
        );
        leading(&mut fixture, stream, Some(3), mark);
        assert_eq!(executed(&mut fixture), expected.collect::<Vec<_>>());
        assert_eq!(
            (
                fixture.progress.durable_executed_index,
                fixture.progress.leading_term
            ),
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
        let (mut fixture, stream) = fed(&ours[..6]);
        leading(&mut fixture, stream, Some(3), 0);
        fixture.settle();
        leading(&mut fixture, stream, Some(3), 4);
        assert_eq!(executed(&mut fixture), [1, 2, 3, 4, 5, 6], "{name}");
        leading(&mut fixture, stream, None, 4);
        fixture.feed(stream, &ours[6..]);
        assert!(executed(&mut fixture).is_empty(), "{name}");
        if let Some(mark) = between {
            leading(&mut fixture, stream, None, mark);
            fixture.settle();
        }
        assert_eq!(
            fixture.progress.executed_index,
            OperationIndex(between.unwrap_or(0).max(6)),
            "{name}"
        );
        leading(&mut fixture, stream, Some(term), mark);
        assert_eq!(executed(&mut fixture), expected.collect::<Vec<_>>(), "{name}");
    }
}

/// Two reads from disk are pending: for execution, and for the position of a mark that followed the start of the
/// leadership.
#[test]
fn operations_up_to_a_mark_are_not_repeated_while_its_position_is_read() {
    let (mut fixture, stream) = fed(&log(&[1; 9]));
    for execute_after in [0, 5] {
        fixture.handle(ReplicatorCoreEvent::Received {
            stream,
            message: ToReplicator::Leading(LeadershipUpdate {
                leads: Some(Term(3)),
                execute_after: OperationIndex(execute_after),
            }),
        });
    }
    while fixture.disk_step() {}
    assert!(!fixture.revoked, "no operations were revoked");
    assert_eq!(executed(&mut fixture), [6, 7, 8, 9]);
}

/// The mark comes from an earlier process under the same leadership.
#[test]
fn mark_within_the_current_run_revokes_nothing() {
    let (mut fixture, stream) = fed(&log(&[1; 9]));
    leading(&mut fixture, stream, Some(3), 0);
    leading(&mut fixture, stream, Some(3), 5);
    assert!(!fixture.revoked);
    assert_eq!(executed(&mut fixture), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn end_of_leadership_revokes_operations() {
    let ours = log(&[1; 9]);
    let (mut fixture, stream) = fed(&ours);
    leading(&mut fixture, stream, Some(3), 0);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(2),
    }));
    leading(&mut fixture, stream, None, 0);
    assert!(fixture.revoked);
    assert_eq!(
        (
            fixture.core.status().executing_operations,
            fixture.progress.leading_term
        ),
        (0, None)
    );
    // Operations that were executed nevertheless do not count for this leadership.
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(4),
    }));
    assert_eq!(fixture.progress.executed_index, OperationIndex(2));
    // A new leadership does not begin before the executor has released the operations.
    leading(&mut fixture, stream, Some(5), 2);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(5),
    }));
    assert_eq!(
        (fixture.progress.executed_index, fixture.progress.leading_term),
        (OperationIndex(2), None)
    );
    assert_eq!(executed(&mut fixture), [3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(
        (fixture.leader_term, fixture.progress.leading_term),
        (Some(5), Some(Term(5)))
    );
}

#[test]
fn execution_for_others_ends_with_the_stream_and_the_process() {
    let ours = log(&[1; 9]);
    let (mut fixture, stream) = fed(&ours);
    leading(&mut fixture, stream, Some(3), 0);
    fixture.handle(ReplicatorCoreEvent::Executor(ExecutorEvent::Executed {
        through: OperationIndex(4),
    }));
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    assert!(fixture.revoked);
    assert!(executed(&mut fixture).is_empty());
    // The node reconnects, and still leads.
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    assert!(
        executed(&mut fixture).is_empty(),
        "the node has not reported that it leads"
    );
    leading(&mut fixture, stream, Some(3), 1);
    assert_eq!(
        executed(&mut fixture),
        [5, 6, 7, 8, 9],
        "no other node has led that term"
    );
    // After a restart, the process only knows the mark, and not which replicator executed which operations.
    fixture.restart_after_kill();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    leading(&mut fixture, stream, Some(3), 7);
    assert_eq!(executed(&mut fixture), [8, 9]);
    fixture.handle(ReplicatorCoreEvent::Stop);
    fixture.settle();
    assert!(
        fixture
            .take_other_effects()
            .iter()
            .any(|effect| matches!(effect, ReplicatorCoreEffect::Stopped))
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
    let (mut fixture, stream) = fed(&ours);
    leading(&mut fixture, stream, Some(3), 0);
    fixture.settle();
    assert_eq!(fixture.progress.durable_executed_index, OperationIndex(100));
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::TakeSnapshot { id: 1 },
    });
    let snapshot = |fixture: &mut ReplicatorFixture| {
        fixture
            .take_other_effects()
            .into_iter()
            .find_map(|effect| match effect {
                ReplicatorCoreEffect::Snapshot(_, snapshot) => Some(snapshot.position.index),
                _ => None,
            })
    };
    assert_eq!(snapshot(&mut fixture), None, "nothing is marked");
    leading(&mut fixture, stream, Some(3), 70);
    fixture.settle();
    assert_eq!(snapshot(&mut fixture), Some(OperationIndex(70)));
    // The node has snapshots beyond the mark only if they were taken before there were marks.
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(70),
        },
    });
    fixture.settle();
    let first = fixture.core.status().first_index;
    assert!((36..=71).contains(&first.0), "{first}");
    // The next leader's replicator needs all later operations.
    fixture.handle(ReplicatorCoreEvent::NodeClosed { stream });
    fixture.restart_after_power_failure();
    let last = fixture.core.position().commit.index;
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(last + 1), last.0);
    leading(&mut fixture, stream, Some(4), 70);
    fixture.executed_indexes.clear();
    assert_eq!(executed(&mut fixture), (71..=last.0).collect::<Vec<_>>());
}

#[test]
fn operations_in_snapshots_of_the_node_count_as_executed() {
    let ours = log(&[1; 9]);
    let (mut fixture, stream) = fed(&ours);
    fixture.handle(ReplicatorCoreEvent::Received {
        stream,
        message: ToReplicator::SnapshotKept {
            index: OperationIndex(6),
        },
    });
    fixture.settle();
    assert_eq!(
        (fixture.progress.executed_index, fixture.core.status().mark),
        (OperationIndex(6), Some(OperationIndex(6)))
    );
    leading(&mut fixture, stream, Some(3), 0);
    assert_eq!(executed(&mut fixture), [7, 8, 9]);
}

#[test]
fn switching_execute_on_repeats_no_operation() {
    let ours = log(&[1; 9]);
    let (mut fixture, _) = ReplicatorFixture::holding(&ours[..5]);
    assert_eq!(fixture.executed_indexes, [1, 2, 3, 4, 5]);
    fixture.config.execution.execute_on = ExecutorPlacement::Leader;
    fixture.restart_after_kill();
    fixture.executed_indexes.clear();
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(6)), 5);
    fixture.feed(stream, &ours[5..]);
    leading(&mut fixture, stream, Some(2), 0);
    assert_eq!(executed(&mut fixture), [6, 7, 8, 9]);
    fixture.config.execution.execute_on = ExecutorPlacement::EveryNode;
    fixture.restart_after_kill();
    fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(10)), 9);
    assert!(executed(&mut fixture).is_empty());
}

#[test]
fn invalid_leadership_messages_end_the_stream() {
    let ours = log(&[1; 3]);
    let (mut fixture, stream) = fed(&ours);
    leading(&mut fixture, stream, Some(1), 4);
    assert!(closed(&mut fixture).unwrap().contains("index 4 as executed"));
    let stream = fixture.opened();
    leading(&mut fixture, stream, Some(1), 0);
    assert!(closed(&mut fixture).unwrap().contains("before the start message"));
    let (mut fixture, stream) = ReplicatorFixture::holding(&ours);
    leading(&mut fixture, stream, Some(1), 0);
    assert!(closed(&mut fixture).unwrap().contains("--execute-on every-node"));
    // Messages on a closed stream are ignored.
    let (mut fixture, stream) = fed(&ours);
    fixture.opened();
    leading(&mut fixture, stream, Some(1), 9);
    assert_eq!(
        closed(&mut fixture),
        Some("replaced by a newer stream from node 1".to_owned())
    );
}

#[test]
fn restored_operations_are_not_executed_even_after_a_crash() {
    let mut fixture = ReplicatorFixture::new();
    let ours = log(&[1; 6]);
    let stream = fixture.started(ReplicatorStartAction::ResumeFrom(OperationIndex(1)), 0);
    leading(&mut fixture, stream, None, 4);
    fixture.feed(stream, &ours[..2]);
    assert!(executed(&mut fixture).is_empty());
    fixture.restart_after_power_failure();
    assert!(executed(&mut fixture).is_empty());
    let stream = fixture.opened();
    leading(&mut fixture, stream, None, 4);
    let message = ToReplicator::Start {
        action: ReplicatorStartAction::ResumeFrom(OperationIndex(3)),
        commit: OperationIndex(6),
        attributes_from: OperationIndex(0),
        snapshot_follows: false,
        new_member_after: OperationIndex(0),
    };
    fixture.handle(ReplicatorCoreEvent::Received { stream, message });
    fixture.feed(stream, &ours[2..]);
    assert_eq!(executed(&mut fixture), [5, 6]);
}
