//! A node that defers a leader's snapshot copies its operations. The test also simulates the other members.

use std::time::Duration;

use raftlog_application::consensus::ReplicaLog;
use raftlog_model::ids::{MemberId, NodeNumber, OperationIndex, Term};
use raftlog_model::member::RaftMember;
use raftlog_replicate_log::LogOperation;
use raftlog_time::MonotonicTime;

use super::{cluster, empty_position, log, view};
use crate::api::{
    HistoryCopyRequest, HistoryState, OperationPosition, ReplicatorPosition, ReplicatorProgress,
    ReplicatorStreamCloseReason, ToReplicator,
};
use crate::feed::{FeedStep, FeedView, HistoryView, ReplicatorFeed};

struct HistoryBackfillFixture {
    feed: ReplicatorFeed,
    log: ReplicaLog,
    target: OperationIndex,
    now: MonotonicTime,
    /// The indexes of all operations that the replicator was sent.
    fed: Vec<u64>,
    has_ended: bool,
}

impl HistoryBackfillFixture {
    fn up_to(target: u64) -> Self {
        let mut copier = Self {
            feed: ReplicatorFeed::new(cluster(1)),
            log: log(0),
            target: OperationIndex(target),
            now: MonotonicTime(1),
            fed: Vec::new(),
            has_ended: false,
        };
        copier.connect();
        copier
    }

    fn connect(&mut self) {
        self.feed.closed();
        self.feed.opened();
        self.feed.position(
            ReplicatorPosition {
                cap: None,
                ..empty_position()
            },
            true,
        );
    }

    /// Returns the new requests, which go to the nodes 2 and 3.
    fn poll(&mut self) -> Vec<HistoryCopyRequest> {
        let history = &HistoryView {
            retain_all: true,
            moved_after: Some(OperationPosition::default()),
            awaited: Some(self.target),
            ..HistoryView::NONE
        };
        let view = FeedView {
            history,
            ..view(&self.log, OperationIndex(0))
        };
        let mut steps = self.feed.poll(view);
        self.feed
            .poll_copy(self.now, view, &[member(2), member(3)], &mut steps);
        let mut requests = Vec::new();
        for step in steps {
            match step {
                FeedStep::Copy(request) => requests.push(*request),
                FeedStep::Send(ToReplicator::Copied(operations)) => {
                    assert_eq!(operations.more_follow, operations.last < self.target);
                    self.fed.extend(operations.first.0..=operations.last.0);
                }
                FeedStep::End(ReplicatorStreamCloseReason::Restart { .. }) => {
                    self.has_ended = true;
                }
                _ => {}
            }
        }
        requests
    }

    fn respond(&mut self, request: &HistoryCopyRequest, indexes: impl IntoIterator<Item = u64>) {
        let operation = |index| LogOperation {
            index: OperationIndex(index),
            term: Term(1),
            running_hash: 0,
            data: "op".into(),
            attributes: None,
            is_erased: false,
            expired_operations: 0,
        };
        let operations: Vec<_> = indexes.into_iter().map(operation).collect();
        self.feed.copied(
            request.id,
            raftlog_replicate_log::CopiedOperations::new(&operations, OperationIndex(0)),
        );
    }

    fn confirm(&mut self, index: u64) {
        self.feed.progress(ReplicatorProgress {
            last_index: OperationIndex(index),
            commit_index: OperationIndex(index),
            ..self.feed.reported_progress()
        });
        self.poll();
    }

    /// The only request after a failure, which waits for a pause.
    fn retry(&mut self) -> HistoryCopyRequest {
        assert_eq!(self.poll(), []);
        assert!(self.feed.deadline() < self.now + Duration::from_secs(1));
        self.now = self.feed.deadline();
        let [request] = self.poll().try_into().unwrap();
        request
    }

    fn is_stalled(&self) -> bool {
        matches!(
            self.feed.copying(),
            Some(HistoryState::Copying { is_stalled: true, .. })
        )
    }
}

fn member(node: NodeNumber) -> RaftMember {
    RaftMember {
        id: MemberId::new(node.into()).unwrap(),
        node,
        peer_address: String::new(),
        client_address: String::new(),
        voter: true,
    }
}

#[test]
fn short_and_overtaken_answers_reach_the_replicator_in_order() {
    let mut copier = HistoryBackfillFixture::up_to(100);
    let [first, second] = copier.poll().try_into().unwrap();
    copier.respond(&second, 65..=100);
    copier.respond(&first, 1..=10);
    let [rest] = copier.poll().try_into().unwrap();
    assert_eq!((rest.first.0, rest.last.0), (11, 64));
    assert_eq!(copier.fed, (1..=10).collect::<Vec<_>>());
    copier.respond(&rest, 11..=64);
    copier.confirm(64);
    assert_eq!(copier.fed, (1..=100).collect::<Vec<_>>());
    assert!(!copier.has_ended);
    copier.confirm(100);
    assert!(copier.has_ended);
}

#[test]
fn members_that_fail_are_asked_in_turn_without_end() {
    let mut copier = HistoryBackfillFixture::up_to(100);
    let mut request = copier.poll().remove(0);
    for expected in [(3, false), (2, true), (3, true)] {
        copier.respond(&request, []);
        request = copier.retry();
        assert_eq!((request.source.node, copier.is_stalled()), expected);
    }
    copier.respond(&request, 1..=64);
    copier.poll();
    assert!(!copier.is_stalled());
}

#[test]
fn answer_with_other_operations_counts_as_a_failure() {
    for wrong in [vec![2, 3], vec![1, 2, 3, 4]] {
        let mut copier = HistoryBackfillFixture::up_to(3);
        let request = copier.poll().remove(0);
        copier.respond(&request, wrong);
        assert_eq!(copier.retry().source.node, 3);
        assert!(copier.fed.is_empty());
    }
}

#[test]
fn slow_replicator_limits_the_answers_on_their_way() {
    let mut copier = HistoryBackfillFixture::up_to(1_000);
    for request in copier.poll() {
        copier.respond(&request, request.first.0..=request.last.0);
    }
    copier.poll();
    assert_eq!(copier.fed.len(), 4 * 64);
    copier.confirm(64);
    assert_eq!(copier.fed.len(), 5 * 64);
}

/// A replicator closes the stream if the hashes of the operations are wrong.
#[test]
fn interrupted_copy_asks_the_next_member_and_ignores_earlier_answers() {
    let mut copier = HistoryBackfillFixture::up_to(3);
    let earlier = copier.poll().remove(0);
    copier.connect();
    let later = copier.poll().remove(0);
    assert_ne!(earlier.source, later.source);
    copier.respond(&earlier, 1..=3);
    copier.poll();
    assert!(copier.fed.is_empty());
}

#[test]
fn a_submission_may_take_many_answers_before_it_is_committed() {
    let mut copier = HistoryBackfillFixture::up_to(20);
    let mut requests = copier.poll();
    for index in 1..=20 {
        copier.respond(&requests[0], [index]);
        requests = copier.poll();
        assert_eq!(copier.fed.last(), Some(&index));
        copier.feed.progress(ReplicatorProgress {
            last_index: OperationIndex(index),
            ..copier.feed.reported_progress()
        });
    }
}

#[test]
fn a_hole_may_end_after_its_range_and_after_the_target() {
    let mut copier = HistoryBackfillFixture::up_to(100);
    let [first, second] = copier.poll().try_into().unwrap();
    copier.respond(&second, 65..=100);
    let end = raftlog_replicate_log::OperationPosition {
        index: OperationIndex(120),
        ..Default::default()
    };
    let hole = LogOperation::hole(first.first, end, raftlog_time::UnixMicros(1));
    let cutoffs = [("jobs/", end.index)].into_iter().collect();
    let copied = raftlog_replicate_log::CopiedOperations::with_cutoffs(&[hole], end.index, &cutoffs);
    copier.feed.copied(first.id, copied);
    assert_eq!(copier.poll(), []);
    assert_eq!(copier.fed, (1..=120).collect::<Vec<_>>());
    copier.confirm(120);
    assert!(copier.has_ended);
}

#[test]
fn founder_that_has_missed_every_operation_skips_no_execution() {
    for (has_joined, expected) in [(true, 100), (false, 0)] {
        let mut copier = HistoryBackfillFixture::up_to(100);
        let history = &HistoryView {
            has_joined,
            moved_after: Some(OperationPosition::default()),
            awaited: Some(copier.target),
            ..HistoryView::NONE
        };
        let steps = copier.feed.poll(FeedView {
            history,
            ..view(&copier.log, OperationIndex(0))
        });
        let skipped = steps.iter().find_map(|step| match step {
            FeedStep::Send(ToReplicator::Start { new_member_after, .. }) => Some(new_member_after.0),
            _ => None,
        });
        assert_eq!(skipped, Some(expected));
    }
}
