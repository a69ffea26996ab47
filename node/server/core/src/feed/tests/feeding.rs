//! Operations and commit indexes that are sent to a replicator.

use raftlog_model::ids::{LogIndex, OperationIndex, Term};
use raftlog_replicate_log::PackedOperations;

use super::{connected, empty_position, log, operation, push, started, view};
use crate::api::{ReplicatorProgress, ToReplicator};
use crate::feed::{ReplicatorSenderContext, ReplicatorSenderEffect};

#[test]
fn commit_index_covers_only_operations_on_the_nodes_disk() {
    let log = log(5);
    let half_persisted = ReplicatorSenderContext {
        persisted: LogIndex(3),
        ..view(&log, OperationIndex(5))
    };
    let mut feed = connected(empty_position());
    let steps = feed.poll(half_persisted);
    let Some(ReplicatorSenderEffect::Send(ToReplicator::Feed { operations, commit })) = steps.last() else {
        panic!("{steps:?}")
    };
    assert_eq!((operations.unpack().len(), *commit), (2, OperationIndex(2)));
    assert!(feed.poll(half_persisted).is_empty(), "nothing is new");
}

#[test]
fn uncommitted_operations_are_sent_only_together_with_committed_operations() {
    let log = log(5);
    let (mut feed, steps) = started(empty_position(), &log, OperationIndex(0));
    assert_eq!(steps.len(), 1, "only the start: {steps:?}");
    let steps = feed.poll(view(&log, OperationIndex(4)));
    let [
        ReplicatorSenderEffect::Send(ToReplicator::Feed {
            operations,
            commit: OperationIndex(4),
        }),
    ] = &steps[..]
    else {
        panic!("{steps:?}")
    };
    assert_eq!(operations.unpack().len(), 5);
    assert_eq!(
        feed.poll(view(&log, OperationIndex(5))),
        [ReplicatorSenderEffect::Send(ToReplicator::Feed {
            operations: PackedOperations::default(),
            commit: OperationIndex(5)
        })]
    );
}

#[test]
fn operations_after_a_truncation_are_fed_again() {
    let mut log = log(5);
    let (mut feed, _) = started(empty_position(), &log, OperationIndex(2));
    log.commit_to(LogIndex(3));
    log.truncate(LogIndex(5));
    push(&mut log, 2, operation("new"));
    feed.truncated(OperationIndex(3));
    let steps = feed.poll(view(&log, OperationIndex(4)));
    let [
        ReplicatorSenderEffect::Send(ToReplicator::Feed {
            operations,
            commit: OperationIndex(4),
        }),
    ] = &steps[..]
    else {
        panic!("{steps:?}")
    };
    let operations = operations.unpack();
    assert_eq!(
        (operations[0].index, operations[0].term),
        (OperationIndex(4), Term(2))
    );
}

#[test]
fn bytes_in_flight_are_limited_until_the_replicator_reports_progress() {
    let mut log = log(0);
    for _ in 0..12 {
        push(&mut log, 1, operation(vec![0; 1 << 20]));
    }
    let (mut feed, steps) = started(empty_position(), &log, OperationIndex(12));
    assert_eq!(steps.len(), 1 + 4, "the start and four messages of 1 MiB");
    feed.progress(ReplicatorProgress {
        last_index: OperationIndex(2),
        ..ReplicatorProgress::default()
    });
    assert_eq!(feed.poll(view(&log, OperationIndex(12))).len(), 2);
}
