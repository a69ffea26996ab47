//! The position, the open queues and the status.

use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{ConsumerStall, LeaseAction, ListQueuesRequest, QueueState};

use crate::rig::{ConsumerFixture, SECOND, defaults, filtered, format_leases, outcome};

#[test]
fn the_position_passes_what_does_not_match_without_a_worker() {
    let mut fixture = ConsumerFixture::with("x x", filtered(&["a"], &[]));
    assert_eq!(fixture.progress(), (2, 0));
    fixture.append("x a x a");
    assert_eq!((fixture.progress(), fixture.queues()), ((3, 2), String::new()));
    let status = fixture.status();
    assert_eq!(
        (status.oldest_pending_index, status.oldest_pending_time_micros),
        (4, 400)
    );
    assert_eq!(status.last_pull_time_micros, 0);
}

#[test]
fn queues_open_as_far_as_pulls_need_them_and_close_when_they_are_done() {
    let mut fixture = ConsumerFixture::with("a a b a c", defaults());
    let first = fixture.lease(1, "a:1");
    assert_eq!(
        (fixture.progress(), fixture.queues()),
        ((2, 5), "a:1 Leased 0".into())
    );
    assert_eq!(fixture.status().last_pull_time_micros, fixture.now.0);
    fixture.end(&first, LeaseAction::Ack);
    assert_eq!(
        (fixture.progress(), fixture.queues()),
        ((2, 4), "a:2 Ready 0".into())
    );
    let second = fixture.lease(10, "a:2,4");
    assert_eq!(
        (fixture.progress(), fixture.queues()),
        ((4, 4), "a:2 Leased 0, b:3 Ready 0".into())
    );
    fixture.end(&second, LeaseAction::Ack);
    assert_eq!(
        (fixture.progress(), fixture.queues()),
        ((4, 2), "b:3 Ready 0".into())
    );
}

#[test]
fn a_parked_subject_costs_one_row_and_holds_up_no_other() {
    let mut fixture = ConsumerFixture::with("a b a c d", defaults());
    let leases = fixture.pull(4, 1);
    fixture.end(&leases[0], LeaseAction::Park);
    fixture.end(&leases[1], LeaseAction::Nack);
    fixture.end(&leases[2], LeaseAction::Ack);
    fixture.append("a a e");
    let last = fixture.lease(10, "e:8");
    fixture.end(&last, LeaseAction::Ack);
    assert_eq!(fixture.queues(), "a:1 Parked 1, b:2 Waiting 1, d:5 Leased 0");
    let status = fixture.status();
    assert_eq!(
        (status.position, status.pending, status.oldest_pending_time_micros),
        (8, Some(6), 100)
    );
    assert_eq!(
        (status.parked, status.waiting, status.leased, status.ready),
        (1, 1, 1, 0)
    );
    assert_eq!(status.stalled(), ConsumerStall::Unspecified);
    for (state, after_index, limit, expected, more) in [
        (QueueState::Waiting, 0, 0, &[2][..], false),
        (QueueState::Unspecified, 0, 2, &[1, 2], true),
        (QueueState::Unspecified, 2, 2, &[5], false),
    ] {
        let listed = fixture.list(ListQueuesRequest {
            state: state.into(),
            after_index,
            limit,
            ..fixture.list_request()
        });
        let indexes: Vec<_> = listed.queues.iter().map(|queue| queue.index).collect();
        assert_eq!((&indexes[..], listed.more), (expected, more));
    }
}

#[test]
fn the_position_waits_while_the_table_is_full() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 2,
        ..ConsumerLimits::default()
    });
    fixture.append("a b c");
    fixture.declare(defaults()).unwrap();
    let leases = fixture.pull(10, 1);
    assert_eq!(
        (format_leases(&leases), fixture.status().stalled()),
        ("a:1 b:2".into(), ConsumerStall::Unspecified)
    );
    fixture.end_all(&leases, LeaseAction::Park);
    assert_eq!(
        (fixture.pull(10, 1), fixture.status().stalled()),
        (vec![], ConsumerStall::TooManyQueues)
    );
    fixture.affected(fixture.drop_request(&[1]));
    fixture.lease(1, "c:3");
}

#[test]
fn a_position_whose_operations_are_gone_waits_until_they_appear_or_until_a_reset() {
    for resets in [false, true] {
        let mut fixture = ConsumerFixture::with("a b c", defaults());
        fixture.first = 3;
        assert_eq!(
            outcome(fixture.call(fixture.pull_request(1, 1, 0))),
            "OUT_OF_RANGE"
        );
        fixture.wait(70 * SECOND);
        let status = fixture.status();
        assert_eq!(
            (status.position, status.stalled()),
            (0, ConsumerStall::OutOfRange)
        );
        assert_eq!(fixture.checkpoints.len(), 1);
        if resets {
            fixture.call(fixture.reset_request(At::First(true))).unwrap();
        } else {
            fixture.first = 1;
            fixture.wait(5 * SECOND);
        }
        assert_eq!(fixture.status().stalled(), ConsumerStall::Unspecified);
        fixture.lease(1, if resets { "c:3" } else { "a:1" });
    }
}

#[test]
fn a_queue_whose_operations_are_gone_waits_alone_until_they_appear_or_until_a_drop() {
    for drops in [false, true] {
        let mut fixture = ConsumerFixture::with("a a a b", defaults());
        let lease = fixture.lease(1, "a:1");
        fixture.first = 3;
        fixture.end(&lease, LeaseAction::Release);
        assert_eq!(format_leases(&fixture.pull(10, 10)), "b:4");
        assert_eq!(fixture.status().stalled(), ConsumerStall::OutOfRange);
        assert_eq!(fixture.queues(), "a:1 Waiting 0, b:4 Leased 0");
        if drops {
            assert_eq!(fixture.affected(fixture.drop_request(&[1])), 1);
        } else {
            fixture.first = 1;
            fixture.wait(5 * SECOND);
        }
        fixture.lease(1, if drops { "a:3" } else { "a:1" });
        assert_eq!(fixture.progress(), (4, if drops { 2 } else { 4 }));
        assert_eq!(fixture.status().stalled(), ConsumerStall::Unspecified);
    }
}

#[test]
fn a_queue_does_not_need_the_operations_between_its_own() {
    let mut fixture = ConsumerFixture::with("a", filtered(&["a"], &[]));
    let lease = fixture.lease(1, "a:1");
    // Without pulls the consumer caches nothing.
    fixture.wait(20 * SECOND);
    fixture.append("x x a");
    fixture.first = 4;
    fixture.end(&lease, LeaseAction::Ack);
    fixture.lease(1, "a:4");
}
