//! Replicators that execute only while their node leads.

use raftlog_model::ids::{OperationIndex, Term};

use super::{empty_position, log, operation_at, position, started, view};
use crate::api::{ReplicatorPosition, ReplicatorProgress, ToReplicator};
use crate::feed::{FeedStep, FeedView};

/// The term and the mark of each [`ToReplicator::Leading`].
fn leading_messages(steps: &[FeedStep]) -> Vec<(Option<Term>, OperationIndex)> {
    let leading = |step: &FeedStep| match step {
        FeedStep::Send(ToReplicator::Leading(leading)) => Some((leading.leads, leading.execute_after)),
        _ => None,
    };
    steps.iter().filter_map(leading).collect()
}

/// The progress of a replicator that has received five operations.
fn executed(executed_index: OperationIndex, leading_term: Option<Term>) -> ReplicatorProgress {
    ReplicatorProgress {
        history: None,
        last_index: OperationIndex(5),
        commit_index: OperationIndex(5),
        executed_index,
        durable_executed_index: executed_index,
        leading_term,
        first_index: OperationIndex(0),
        disk_full: false,
        wake_at: None,
        parking_proposal: 0,
        last_output: 0,
        wanted_snapshot: OperationIndex(0),
    }
}

#[test]
fn leadership_is_reported_at_once_and_a_mark_after_the_previous_mark_is_reached() {
    let log = log(5);
    let on_leader = ReplicatorPosition {
        on_leader: true,
        ..empty_position()
    };
    let view = |committed, mark, executes_in| FeedView {
        executes_in,
        mark,
        ..view(&log, committed)
    };
    let (mut feed, steps) = started(on_leader, &log, OperationIndex(0));
    assert!(
        leading_messages(&steps).is_empty(),
        "a replicator assumes that its node does not lead"
    );
    // The marked operations are not all on this node's disk yet.
    assert_eq!(
        leading_messages(&feed.poll(view(OperationIndex(2), OperationIndex(3), None))),
        [(None, OperationIndex(2))]
    );
    assert!(
        leading_messages(&feed.poll(view(OperationIndex(3), OperationIndex(3), None))).is_empty(),
        "the replicator has not reached the mark before"
    );
    feed.progress(executed(OperationIndex(2), None));
    assert_eq!(
        leading_messages(&feed.poll(view(OperationIndex(3), OperationIndex(3), None))),
        [(None, OperationIndex(3))]
    );
    assert_eq!(
        leading_messages(&feed.poll(view(OperationIndex(5), OperationIndex(4), Some(Term(2))))),
        [(Some(Term(2)), OperationIndex(4))]
    );
    assert_eq!(
        leading_messages(&feed.poll(view(OperationIndex(5), OperationIndex(4), None))),
        [(None, OperationIndex(4))]
    );
    assert_eq!(
        leading_messages(&feed.poll(view(OperationIndex(5), OperationIndex(4), Some(Term(3))))),
        [(Some(Term(3)), OperationIndex(4))]
    );

    let (mut feed, _) = started(empty_position(), &log, OperationIndex(0));
    let steps = feed.poll(view(OperationIndex(5), OperationIndex(3), Some(Term(2))));
    assert!(leading_messages(&steps).is_empty(), "it executes on every node");
    assert_eq!(
        feed.executed_as_leader(view(OperationIndex(5), OperationIndex(3), Some(Term(2)))),
        None
    );
}

#[test]
fn only_operations_executed_in_the_leaders_own_term_are_marked() {
    let log = log(5);
    let on_leader = ReplicatorPosition {
        on_leader: true,
        ..position(operation_at(&log, OperationIndex(5)))
    };
    let (mut feed, _) = started(on_leader, &log, OperationIndex(5));
    let view = |executes_in| FeedView {
        executes_in,
        mark: OperationIndex(2),
        ..view(&log, OperationIndex(5))
    };
    // The replicator has executed up to 4 in an earlier term.
    feed.progress(executed(OperationIndex(4), None));
    feed.poll(view(Some(Term(7))));
    assert_eq!(feed.executed_as_leader(view(Some(Term(7)))), None);
    assert_eq!(
        (feed.executed(), feed.executed_by_now()),
        (Some(OperationIndex(2)), Some(OperationIndex(2)))
    );
    feed.progress(executed(OperationIndex(3), Some(Term(7))));
    assert_eq!(
        feed.executed_as_leader(view(Some(Term(7)))),
        Some(OperationIndex(3))
    );
    assert_eq!(
        (feed.executed(), feed.executed_by_now()),
        (Some(OperationIndex(2)), Some(OperationIndex(3)))
    );
    assert_eq!(
        feed.executed_as_leader(view(Some(Term(8)))),
        None,
        "the replicator does not know that term"
    );
    assert_eq!(feed.executed_as_leader(view(None)), None);
    feed.closed();
    assert_eq!(feed.executed_as_leader(view(Some(Term(7)))), None);
}
