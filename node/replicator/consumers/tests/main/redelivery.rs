//! The operations of one subject come again.

use raftlog_consumers::{Call, CallId, Intake, Limits};
use raftlog_proto::v1::LeaseAction::{Ack, Park};
use raftlog_proto::v1::{ConsumerCaller, ConsumerOrder, ConsumerSettings, ListQueuesRequest};
use raftlog_raft::ids::OperationIndex;
use raftlog_time::UnixMicros;

use crate::rig::{Rig, defaults, filtered, outcome, shown};

#[test]
fn only_that_subject_comes_again_also_after_a_failover() {
    let mut rig = Rig::with("a b a b a", defaults());
    let leases = rig.pull(9, 9);
    rig.end_all(&leases, Ack);
    assert_eq!(rig.affected(rig.redelivering("a", 2)), 1);
    assert_eq!(rig.progress(), (5, 2));
    rig.fail_over();
    assert_eq!(shown(&rig.pull(9, 9)), "a:3,5");
}

#[test]
fn a_running_lease_ends_first_and_its_ack_does_not_undo_the_redelivery() {
    for (from, again) in [(1, "a:1,2,3,4"), (2, "a:2,3,4"), (3, "a:3,4"), (4, "a:4")] {
        for hands_over in [false, true] {
            let mut rig = Rig::with("a a a a", defaults());
            let first = rig.lease(1, "a:1");
            rig.end(&first, Ack);
            let lease = rig.lease(2, "a:2,3");
            assert_eq!(rig.affected(rig.redelivering("a", from)), u32::from(from < 4));
            if hands_over {
                rig.hand_over();
            }
            assert_eq!(rig.pull(9, 9), []);
            assert!(rig.end(&lease, Ack));
            assert_eq!(rig.progress(), (4, 5 - from));
            rig.lease(9, again);
        }
    }
}

#[test]
fn it_skips_no_parked_operation_and_an_earlier_one_is_not_blamed() {
    let mut rig = Rig::with("a a a", defaults());
    for (expected, action) in [("a:1", Ack), ("a:2", Park)] {
        let lease = rig.lease(1, expected);
        rig.end(&lease, action);
    }
    assert_eq!(rig.affected(rig.redelivering("a", 3)), 0);
    assert_eq!(rig.queues(), "a:2 Parked 1");
    assert_eq!(rig.affected(rig.redelivering("a", 1)), 1);
    rig.lease(1, "a:1");
}

#[test]
fn it_includes_what_passed_while_a_leased_subject_was_outside_the_filter() {
    let mut rig = Rig::with("a", filtered(&["a", "b"], &[]));
    let lease = rig.lease(1, "a:1");
    rig.ask(rig.updating(filtered(&["b"], &[]))).unwrap();
    rig.append("a b");
    rig.lease(1, "b:3");
    rig.ask(rig.updating(filtered(&["a", "b"], &[]))).unwrap();
    rig.affected(rig.redelivering("a", 1));
    rig.end(&lease, Ack);
    rig.lease(9, "a:1,2");
}

#[test]
fn no_page_of_queues_ends_between_redeliveries_from_the_same_index() {
    let mut rig = Rig::with("a b c", defaults());
    let leases = rig.pull(9, 9);
    rig.end_all(&leases, Ack);
    // Retention keeps the queues from finding their operations.
    rig.first = 2;
    for subject in ["b", "c"] {
        rig.affected(rig.redelivering(subject, 1));
    }
    let page = rig.list(ListQueuesRequest {
        limit: 1,
        ..rig.listing()
    });
    assert_eq!(page.queues.len(), 2);
}

#[test]
fn refusals_change_nothing() {
    let mut rig = Rig::new(Limits {
        queues_max: 1,
        ..Limits::default()
    });
    rig.append("x b a");
    rig.declare(filtered(&["a", "b"], &[])).unwrap();
    for (expected, action) in [("b:2", Ack), ("a:3", Park)] {
        let lease = rig.lease(1, expected);
        rig.end(&lease, action);
    }
    for (subject, from) in [("a", 0), ("a", 4), ("x", 1), ("a\n", 1)] {
        assert_eq!(
            outcome(rig.ask(rig.redelivering(subject, from))),
            "INVALID_REQUEST"
        );
    }
    assert_eq!(outcome(rig.ask(rig.redelivering("b", 1))), "NOT_APPLICABLE");
    assert_eq!(rig.queues(), "a:3 Parked 1");

    let mut rig = Rig::with(
        "a",
        ConsumerSettings {
            order: ConsumerOrder::Log.into(),
            ..defaults()
        },
    );
    rig.lease(1, ":1");
    assert_eq!(outcome(rig.ask(rig.redelivering("a", 1))), "INVALID_REQUEST");
}

#[test]
fn the_log_is_read_only_for_a_caller_who_may_use_the_consumer() {
    let mut rig = Rig::with("a", defaults());
    let of_owner = Call {
        caller: rig.caller.clone(),
        request: rig.redelivering("a", 1),
        commit: OperationIndex(1),
        time: UnixMicros(rig.now.0),
        start: None,
    };
    let of_stranger = Call {
        caller: ConsumerCaller::default(),
        ..of_owner.clone()
    };
    assert!(matches!(
        rig.core.call(rig.now, CallId(100), of_stranger),
        Intake::Taken
    ));
    assert!(matches!(
        rig.core.call(rig.now, CallId(101), of_owner),
        Intake::StartNeeded(_)
    ));
}
