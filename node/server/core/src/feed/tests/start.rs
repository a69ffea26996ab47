//! The operation after which a replicator continues.

use bytes::Bytes;
use raftlog_application::consensus::ReplicaLog;
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::ids::{LogIndex, MemberId, OperationIndex};

use super::{
    cluster, connected, empty_position, log, operation, operation_at, other_operation, position, push,
    started, view,
};
use crate::api::{
    ExecutorSnapshotDescriptor, OperationPosition, ReplicatorPosition, ReplicatorStartAction,
    ReplicatorStreamCloseReason, ToReplicator,
};
use crate::feed::{FeedStep, FeedView};
use crate::snapshot::{SnapshotContentsInfo, SnapshotOrigin};

/// The contents of a snapshot up to this operation.
fn contents(log: &ReplicaLog, index: u64) -> SnapshotContentsInfo {
    SnapshotContentsInfo {
        position: operation_at(log, OperationIndex(index)),
        state_bytes: 4,
        origin: SnapshotOrigin {
            cluster: cluster(1),
            member: MemberId::new(1).unwrap(),
        },
    }
}

/// All operations are committed, and there is a snapshot up to this operation.
fn view_with_snapshot(log: &ReplicaLog, index: u64) -> FeedView<'_> {
    FeedView {
        snapshot: Some((
            log.log_index_of(OperationIndex(index)).unwrap(),
            contents(log, index),
        )),
        ..view(log, log.replicated_state().operation_index)
    }
}

fn start_action(steps: &[FeedStep]) -> Option<ReplicatorStartAction> {
    steps.iter().find_map(|step| match step {
        FeedStep::Send(ToReplicator::Start { action, .. }) => Some(*action),
        _ => None,
    })
}

#[test]
fn replicator_continues_after_the_last_operation_that_both_logs_share() {
    let log = log(5);
    let cases = [
        (
            "empty",
            empty_position(),
            ReplicatorStartAction::ResumeFrom(OperationIndex(1)),
        ),
        (
            "shorter log",
            position(operation_at(&log, OperationIndex(3))),
            ReplicatorStartAction::ResumeFrom(OperationIndex(4)),
        ),
        (
            "equal log",
            position(operation_at(&log, OperationIndex(5))),
            ReplicatorStartAction::ResumeFrom(OperationIndex(6)),
        ),
        (
            "more committed operations",
            position(other_operation(OperationIndex(8))),
            ReplicatorStartAction::WaitUntil(OperationIndex(8)),
        ),
        (
            "needs a state that the leader has not sent to this new member",
            ReplicatorPosition {
                needs_state: true,
                ..position(other_operation(OperationIndex(8)))
            },
            ReplicatorStartAction::WaitUntil(OperationIndex(8)),
        ),
    ];
    for (name, position, action) in cases {
        let (_, steps) = started(position, &log, OperationIndex(5));
        let start = FeedStep::Send(ToReplicator::Start {
            action,
            commit: OperationIndex(5),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        });
        assert_eq!(steps.first(), Some(&start), "{name}");
    }
}

#[test]
fn executor_without_its_state_gets_a_snapshot_and_the_replicator_keeps_its_log() {
    let log = log(5);
    let lost = ReplicatorPosition {
        needs_state: true,
        ..position(operation_at(&log, OperationIndex(5)))
    };
    let view_with_snapshot = view_with_snapshot(&log, 3);
    let mut feed = connected(lost);
    let restore = ReplicatorStartAction::Restore(ExecutorSnapshotDescriptor {
        position: operation_at(&log, OperationIndex(3)),
        size: 4,
    });
    assert_eq!(start_action(&feed.poll(view_with_snapshot)), Some(restore));
    feed.state_read(Some(Bytes::from_static(b"1234")));
    feed.poll(view_with_snapshot);
    feed.restore_taken();
    feed.position(position(operation_at(&log, OperationIndex(5))), false);
    let action = start_action(&feed.poll(view_with_snapshot));
    assert_eq!(
        action,
        Some(ReplicatorStartAction::ResumeFrom(OperationIndex(6))),
        "no operation is fed again"
    );

    let (_, steps) = started(lost, &log, OperationIndex(5));
    assert!(
        matches!(&steps[..], [FeedStep::End(ReplicatorStreamCloseReason::Close { why })] if why.contains("member replace")),
        "without a snapshot: {steps:?}"
    );
}

#[test]
fn snapshot_that_ends_before_the_replicators_log_is_not_restored() {
    let log = log(5);
    for (snapshot, first_index, waits) in [
        (3, 4, false),
        (3, 5, true),
        (4, 5, false),
        (4, 0, true),
        (5, 0, false),
    ] {
        let mut feed = connected(ReplicatorPosition {
            needs_state: true,
            first_index: OperationIndex(first_index),
            ..position(operation_at(&log, OperationIndex(5)))
        });
        let action = start_action(&feed.poll(view_with_snapshot(&log, snapshot)));
        assert_eq!(
            (
                action == Some(ReplicatorStartAction::WaitUntil(OperationIndex(5))),
                feed.waits_for_snapshot()
            ),
            (waits, waits),
            "snapshot up to {snapshot}, log from {first_index}: {action:?}"
        );
    }
}

/// The first position that is compared is the operation with which feeding begins.
#[test]
fn entries_read_for_comparison_are_not_fed() {
    let whole = log(5);
    let mut evicted = ReplicaLog::new(ReplicatedState::default(), 1);
    for index in 1..=whole.last().index.0 {
        evicted.push(whole.entry(LogIndex(index)).unwrap().clone());
    }
    evicted.commit_to(evicted.last().index);
    evicted.evict(evicted.last().index);
    let (mut feed, mut steps) = started(
        position(operation_at(&whole, OperationIndex(3))),
        &evicted,
        OperationIndex(5),
    );
    let mut fed = Vec::new();
    while let Some(step) = steps.pop() {
        match step {
            FeedStep::Read { first, last, .. } => {
                assert!(steps.is_empty());
                feed.entries_read(whole.entries(first, last, 1 << 20).unwrap());
                steps = feed.poll(view(&evicted, OperationIndex(5)));
                steps.reverse();
            }
            FeedStep::Send(ToReplicator::Feed(operations)) => {
                fed.extend(operations.unpack().iter().map(|operation| operation.index));
            }
            FeedStep::Send(ToReplicator::Start { action, .. }) => {
                assert_eq!(action, ReplicatorStartAction::ResumeFrom(OperationIndex(4)));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(fed, [OperationIndex(4), OperationIndex(5)]);
}

#[test]
fn replicator_of_another_cluster_or_with_other_committed_operations_is_refused() {
    let log = log(5);
    let foreign = ReplicatorPosition {
        cluster_id: Some(cluster(2)),
        ..empty_position()
    };
    let own_hash = format!("{:016x}", operation_at(&log, OperationIndex(3)).running_hash);
    for (name, position, parts) in [
        ("another cluster", foreign, ["cluster 0000000000000002", "folder"]),
        (
            "other committed operations",
            position(other_operation(OperationIndex(3))),
            ["0000000000000007", &own_hash],
        ),
    ] {
        let (_, steps) = started(position, &log, OperationIndex(5));
        let [FeedStep::End(ReplicatorStreamCloseReason::Close { why })] = &steps[..] else {
            panic!("{name}: {steps:?}");
        };
        for part in parts {
            assert!(why.contains(part), "{name}: {why} does not contain {part}");
        }
    }
}

#[test]
fn replicator_waits_while_the_node_has_another_uncommitted_operation() {
    let log = log(5);
    let (feed, steps) = started(
        position(other_operation(OperationIndex(3))),
        &log,
        OperationIndex(2),
    );
    let action = ReplicatorStartAction::WaitUntil(OperationIndex(3));
    assert_eq!(
        steps,
        [FeedStep::Send(ToReplicator::Start {
            action,
            commit: OperationIndex(2),
            attributes_from: OperationIndex(0),
            snapshot_follows: false,
            new_member_after: OperationIndex(0),
        })]
    );
    assert_eq!(feed.waits_for(), Some(OperationIndex(3)));
}

#[test]
fn position_is_compared_after_it_has_left_memory() {
    let mut log = log(5);
    let commit = operation_at(&log, OperationIndex(2));
    let entries = log.entries(LogIndex(1), LogIndex(6), usize::MAX).unwrap();
    log.commit_to(LogIndex(6));
    while log.entry(LogIndex(6)).is_some() {
        push(&mut log, 1, operation(vec![0; 1 << 20]));
        log.commit_to(log.last().index);
        log.evict(log.last().index);
    }
    let (mut feed, mut steps) = started(position(commit), &log, OperationIndex(5));
    for _ in 0..4 {
        if let [FeedStep::Read { first, last, .. }] = steps[..] {
            let read = entries
                .iter()
                .filter(|entry| (first..=last).contains(&entry.log_index));
            feed.entries_read(read.cloned().collect());
            steps = feed.poll(view(&log, OperationIndex(5)));
        }
    }
    let action = ReplicatorStartAction::ResumeFrom(OperationIndex(3));
    let start = FeedStep::Send(ToReplicator::Start {
        action,
        commit: OperationIndex(5),
        attributes_from: OperationIndex(0),
        snapshot_follows: false,
        new_member_after: OperationIndex(0),
    });
    assert_eq!(steps.first(), Some(&start));
}

#[test]
fn replicator_that_was_told_that_no_snapshot_follows_gets_none() {
    let caught_up = log(5);
    let last = operation_at(&caught_up, OperationIndex(5));
    let ahead = ReplicatorPosition {
        awaits_snapshot: true,
        executed: OperationPosition::default(),
        ..position(last)
    };
    let (mut feed, steps) = started(ahead, &log(2), OperationIndex(2));
    let wait = ReplicatorStartAction::WaitUntil(OperationIndex(5));
    assert_eq!(start_action(&steps), Some(wait));
    let steps = feed.poll(view_with_snapshot(&caught_up, 5));
    let resume = ReplicatorStartAction::ResumeFrom(OperationIndex(6));
    assert_eq!(start_action(&steps), Some(resume));
}
