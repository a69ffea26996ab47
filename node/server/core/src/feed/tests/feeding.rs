//! Operations that are sent to a replicator.

use raftlog_model::ids::{LogIndex, OperationIndex};

use super::{connected, empty_position, log, operation, push, started, view};
use crate::api::{ReplicatorProgress, ToReplicator};
use crate::feed::{FeedStep, FeedView};

/// The index and the term of each operation that is fed.
fn fed(steps: &[FeedStep]) -> Vec<(u64, u64)> {
    let operations = steps.iter().flat_map(|step| match step {
        FeedStep::Send(ToReplicator::Feed(operations)) => operations.unpack(),
        _ => Vec::new(),
    });
    operations.map(|it| (it.index.0, it.term.0)).collect()
}

#[test]
fn only_operations_on_the_nodes_disk_are_fed() {
    let log = log(5);
    let half_persisted = FeedView {
        persisted: LogIndex(3),
        ..view(&log, OperationIndex(5))
    };
    let mut feed = connected(empty_position());
    assert_eq!(fed(&feed.poll(half_persisted)), [(1, 1), (2, 1)]);
    assert!(feed.poll(half_persisted).is_empty(), "nothing is new");
}

#[test]
fn only_committed_operations_are_fed_so_a_truncation_replaces_none() {
    let mut log = log(5);
    let (mut feed, steps) = started(empty_position(), &log, OperationIndex(0));
    assert_eq!(steps.len(), 1, "only the start: {steps:?}");
    assert_eq!(fed(&feed.poll(view(&log, OperationIndex(2)))), [(1, 1), (2, 1)]);
    log.commit_to(LogIndex(3));
    log.truncate(LogIndex(5));
    push(&mut log, 2, operation("new"));
    feed.truncated();
    assert_eq!(fed(&feed.poll(view(&log, OperationIndex(4)))), [(3, 1), (4, 2)]);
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
