//! The position, the open queues and the status.

use raftlog_consumers::Limits;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{ConsumerStall, LeaseAction, ListQueuesRequest, QueueState};

use crate::rig::{Rig, SECOND, defaults, filtered, outcome, shown};

#[test]
fn the_position_passes_what_does_not_match_without_a_worker() {
    let mut rig = Rig::with("x x", filtered(&["a"], &[]));
    assert_eq!(rig.progress(), (2, 0));
    rig.append("x a x a");
    assert_eq!((rig.progress(), rig.queues()), ((3, 2), String::new()));
    let status = rig.status();
    assert_eq!(
        (status.oldest_pending_index, status.oldest_pending_time_micros),
        (4, 400)
    );
    assert_eq!(status.last_pull_time_micros, 0);
}

#[test]
fn queues_open_as_far_as_pulls_need_them_and_close_when_they_are_done() {
    let mut rig = Rig::with("a a b a c", defaults());
    let first = rig.lease(1, "a:1");
    assert_eq!((rig.progress(), rig.queues()), ((2, 5), "a:1 Leased 0".into()));
    assert_eq!(rig.status().last_pull_time_micros, rig.now.0);
    rig.end(&first, LeaseAction::Ack);
    assert_eq!((rig.progress(), rig.queues()), ((2, 4), "a:2 Ready 0".into()));
    let second = rig.lease(10, "a:2,4");
    assert_eq!(
        (rig.progress(), rig.queues()),
        ((4, 4), "a:2 Leased 0, b:3 Ready 0".into())
    );
    rig.end(&second, LeaseAction::Ack);
    assert_eq!((rig.progress(), rig.queues()), ((4, 2), "b:3 Ready 0".into()));
}

#[test]
fn a_parked_subject_costs_one_row_and_holds_up_no_other() {
    let mut rig = Rig::with("a b a c d", defaults());
    let leases = rig.pull(4, 1);
    rig.end(&leases[0], LeaseAction::Park);
    rig.end(&leases[1], LeaseAction::Nack);
    rig.end(&leases[2], LeaseAction::Ack);
    rig.append("a a e");
    let last = rig.lease(10, "e:8");
    rig.end(&last, LeaseAction::Ack);
    assert_eq!(rig.queues(), "a:1 Parked 1, b:2 Waiting 1, d:5 Leased 0");
    let status = rig.status();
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
        let listed = rig.list(ListQueuesRequest {
            state: state.into(),
            after_index,
            limit,
            ..rig.listing()
        });
        let indexes: Vec<_> = listed.queues.iter().map(|queue| queue.index).collect();
        assert_eq!((&indexes[..], listed.more), (expected, more));
    }
}

#[test]
fn the_position_waits_while_the_table_is_full() {
    let mut rig = Rig::new(Limits {
        queues_max: 2,
        ..Limits::default()
    });
    rig.append("a b c");
    rig.declare(defaults()).unwrap();
    let leases = rig.pull(10, 1);
    assert_eq!(
        (shown(&leases), rig.status().stalled()),
        ("a:1 b:2".into(), ConsumerStall::Unspecified)
    );
    rig.end_all(&leases, LeaseAction::Park);
    assert_eq!(
        (rig.pull(10, 1), rig.status().stalled()),
        (vec![], ConsumerStall::TooManyQueues)
    );
    rig.affected(rig.dropping(&[1]));
    rig.lease(1, "c:3");
}

#[test]
fn a_position_whose_operations_are_gone_waits_until_they_appear_or_until_a_reset() {
    for resets in [false, true] {
        let mut rig = Rig::with("a b c", defaults());
        rig.first = 3;
        assert_eq!(outcome(rig.ask(rig.pulling(1, 1, 0))), "OUT_OF_RANGE");
        rig.wait(70 * SECOND);
        let status = rig.status();
        assert_eq!(
            (status.position, status.stalled()),
            (0, ConsumerStall::OutOfRange)
        );
        assert_eq!(rig.checkpoints.len(), 1);
        if resets {
            rig.ask(rig.resetting(At::First(true))).unwrap();
        } else {
            rig.first = 1;
            rig.wait(5 * SECOND);
        }
        assert_eq!(rig.status().stalled(), ConsumerStall::Unspecified);
        rig.lease(1, if resets { "c:3" } else { "a:1" });
    }
}

#[test]
fn a_queue_whose_operations_are_gone_waits_alone_until_they_appear_or_until_a_drop() {
    for drops in [false, true] {
        let mut rig = Rig::with("a a a b", defaults());
        let lease = rig.lease(1, "a:1");
        rig.first = 3;
        rig.end(&lease, LeaseAction::Release);
        assert_eq!(shown(&rig.pull(10, 10)), "b:4");
        assert_eq!(rig.status().stalled(), ConsumerStall::OutOfRange);
        assert_eq!(rig.queues(), "a:1 Waiting 0, b:4 Leased 0");
        if drops {
            assert_eq!(rig.affected(rig.dropping(&[1])), 1);
        } else {
            rig.first = 1;
            rig.wait(5 * SECOND);
        }
        rig.lease(1, if drops { "a:3" } else { "a:1" });
        assert_eq!(rig.progress(), (4, if drops { 2 } else { 4 }));
        assert_eq!(rig.status().stalled(), ConsumerStall::Unspecified);
    }
}

#[test]
fn a_queue_does_not_need_the_operations_between_its_own() {
    let mut rig = Rig::with("a", filtered(&["a"], &[]));
    let lease = rig.lease(1, "a:1");
    // Without pulls the consumer caches nothing.
    rig.wait(20 * SECOND);
    rig.append("x x a");
    rig.first = 4;
    rig.end(&lease, LeaseAction::Ack);
    rig.lease(1, "a:4");
}
