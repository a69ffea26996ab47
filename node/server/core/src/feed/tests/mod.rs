//! Tests of the feed with a log in memory. The replicator is played by the test.

mod copying;
mod feature_level;
mod feeding;
mod leading;
mod packing;
mod start;

use raftlog_application::consensus::ReplicaLog;
use raftlog_application::entry::{Payload, PlainOperation};
use raftlog_application::replicated_state::ReplicatedState;
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, OperationIndex, Term};
use raftlog_replicate_log::RetentionCap;

use super::{FeedStep, FeedView, ReplicatorFeed};
use crate::api::{OperationPosition, ReplicatorPosition};

/// A log of term 1 with a no-op and this many operations, all on disk.
fn log(operations: u64) -> ReplicaLog {
    let mut log = ReplicaLog::new(ReplicatedState::default(), 1 << 20);
    push(&mut log, 1, Payload::Noop);
    for _ in 0..operations {
        push(&mut log, 1, operation("op"));
    }
    log
}

fn operation(data: impl Into<bytes::Bytes>) -> Payload {
    Payload::Operation(PlainOperation {
        data: data.into(),
        session: None,
    })
}

fn push(log: &mut ReplicaLog, term: u64, payload: Payload) {
    let index = log.last().index + 1;
    log.push(log.replicated_state().next_entry(index, Term(term), payload));
}

/// The whole log is on disk, and this many operations are committed.
fn view(log: &ReplicaLog, committed: OperationIndex) -> FeedView<'_> {
    let commit = if committed == OperationIndex(0) {
        0
    } else {
        log.log_index_of(committed).unwrap().0
    };
    FeedView {
        history: &super::HistoryView::NONE,
        log,
        commit: LogIndex(commit),
        persisted: log.last().index,
        snapshot: None,
        start: *log.base(),
        first_snapshot: None,
        may_delay: false,
        executes_in: None,
        mark: OperationIndex(0),
    }
}

/// The position of an operation in the log; the default for 0.
fn operation_at(log: &ReplicaLog, index: OperationIndex) -> OperationPosition {
    let entry = log.log_index_of(index).and_then(|at| log.entry(at));
    entry.map_or(OperationPosition::default(), |entry| OperationPosition {
        index,
        term: entry.term,
        running_hash: entry.running_hash,
        attributes_hash: 0,
    })
}

/// A position with an operation that is in no other log.
fn other_operation(index: OperationIndex) -> OperationPosition {
    OperationPosition {
        index,
        term: Term(1),
        running_hash: 7,
        attributes_hash: 0,
    }
}

fn cluster(raw: u64) -> ClusterId {
    ClusterId::new(raw).unwrap()
}

/// The position of a replicator that has executed all its operations.
fn position(commit: OperationPosition) -> ReplicatorPosition {
    ReplicatorPosition {
        base: OperationPosition::default(),
        directory_level: FeatureLevel::ATTRIBUTES,
        cluster_id: Some(cluster(1)),
        member_id: None,
        first_index: OperationIndex(1),
        commit,
        executed: commit,
        needs_state: false,
        on_leader: false,
        client_port: 0,
        executes_all: false,
        awaits_snapshot: false,
        lacking_operation: None,
        cap: Some(RetentionCap::default()),
    }
}

fn empty_position() -> ReplicatorPosition {
    position(OperationPosition::default())
}

/// A feed whose replicator has sent this position.
fn connected(position: ReplicatorPosition) -> ReplicatorFeed {
    let mut feed = ReplicatorFeed::new(cluster(1));
    feed.opened();
    feed.position(position, position.cap.is_none());
    feed
}

/// A feed whose replicator has sent its position, and its first steps.
fn started(
    position: ReplicatorPosition,
    log: &ReplicaLog,
    committed: OperationIndex,
) -> (ReplicatorFeed, Vec<FeedStep>) {
    let mut feed = connected(position);
    let steps = feed.poll(view(log, committed));
    (feed, steps)
}
