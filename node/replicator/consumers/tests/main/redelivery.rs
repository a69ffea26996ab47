//! Redelivery of the operations of one subject.

use raftlog_consumer_model::calls::Response;
use raftlog_consumers::{ConsumerApiCall, ConsumerCallAdmission, ConsumerCallId, ConsumerLimits};
use raftlog_model::ids::OperationIndex;
use raftlog_proto::v1::LeaseAction::{Ack, Park};
use raftlog_proto::v1::{ConsumerCaller, ConsumerOrder, ConsumerSettings, ListQueuesRequest};
use raftlog_time::UnixMicros;

use crate::rig::{ConsumerFixture, defaults, filtered, format_leases, outcome};

#[test]
fn only_that_subject_comes_again_also_after_a_failover() {
    let mut fixture = ConsumerFixture::with("a b a b a", defaults());
    let leases = fixture.pull(9, 9);
    fixture.end_all(&leases, Ack);
    assert_eq!(fixture.affected(fixture.redeliver_request("a", 2)), 1);
    assert_eq!(fixture.progress(), (5, 2));
    fixture.fail_over();
    assert_eq!(format_leases(&fixture.pull(9, 9)), "a:3,5");
}

#[test]
fn a_running_lease_ends_first_and_its_ack_does_not_undo_the_redelivery() {
    for (from, again) in [(1, "a:1,2,3,4"), (2, "a:2,3,4"), (3, "a:3,4"), (4, "a:4")] {
        for hands_over in [false, true] {
            let mut fixture = ConsumerFixture::with("a a a a", defaults());
            let first = fixture.lease(1, "a:1");
            fixture.end(&first, Ack);
            let lease = fixture.lease(2, "a:2,3");
            assert_eq!(
                fixture.affected(fixture.redeliver_request("a", from)),
                u32::from(from < 4)
            );
            if hands_over {
                fixture.hand_over();
            }
            assert_eq!(fixture.pull(9, 9), []);
            assert!(fixture.end(&lease, Ack));
            assert_eq!(fixture.progress(), (4, 5 - from));
            fixture.lease(9, again);
        }
    }
}

#[test]
fn it_skips_no_parked_operation_and_an_earlier_one_is_not_blamed() {
    let mut fixture = ConsumerFixture::with("a a a", defaults());
    for (expected, action) in [("a:1", Ack), ("a:2", Park)] {
        let lease = fixture.lease(1, expected);
        fixture.end(&lease, action);
    }
    assert_eq!(fixture.affected(fixture.redeliver_request("a", 3)), 0);
    assert_eq!(fixture.queues(), "a:2 Parked 1");
    assert_eq!(fixture.affected(fixture.redeliver_request("a", 1)), 1);
    fixture.lease(1, "a:1");
}

#[test]
fn it_includes_what_passed_while_a_leased_subject_was_outside_the_filter() {
    let mut fixture = ConsumerFixture::with("a", filtered(&["a", "b"], &[]));
    let lease = fixture.lease(1, "a:1");
    fixture
        .call(fixture.update_request(filtered(&["b"], &[])))
        .unwrap();
    fixture.append("a b");
    fixture.lease(1, "b:3");
    fixture
        .call(fixture.update_request(filtered(&["a", "b"], &[])))
        .unwrap();
    fixture.affected(fixture.redeliver_request("a", 1));
    fixture.end(&lease, Ack);
    fixture.lease(9, "a:1,2");
}

#[test]
fn no_page_of_queues_ends_between_redeliveries_from_the_same_index() {
    let mut fixture = ConsumerFixture::with("a b c", defaults());
    let leases = fixture.pull(9, 9);
    fixture.end_all(&leases, Ack);
    // Retention keeps the queues from finding their operations.
    fixture.first = 2;
    for subject in ["b", "c"] {
        fixture.affected(fixture.redeliver_request(subject, 1));
    }
    let page = fixture.list(ListQueuesRequest {
        limit: 1,
        ..fixture.list_request()
    });
    assert_eq!(page.queues.len(), 2);
}

#[test]
fn refusals_change_nothing() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 1,
        ..ConsumerLimits::default()
    });
    fixture.append("x b a");
    fixture.declare(filtered(&["a", "b"], &[])).unwrap();
    for (expected, action) in [("b:2", Ack), ("a:3", Park)] {
        let lease = fixture.lease(1, expected);
        fixture.end(&lease, action);
    }
    for (subject, from) in [("a", 0), ("a", 4), ("x", 1), ("a\n", 1)] {
        assert_eq!(
            outcome(fixture.call(fixture.redeliver_request(subject, from))),
            "INVALID_REQUEST"
        );
    }
    assert_eq!(
        outcome(fixture.call(fixture.redeliver_request("b", 1))),
        "NOT_APPLICABLE"
    );
    assert_eq!(fixture.queues(), "a:3 Parked 1");

    let mut fixture = ConsumerFixture::with(
        "a",
        ConsumerSettings {
            order: ConsumerOrder::Log.into(),
            ..defaults()
        },
    );
    fixture.lease(1, ":1");
    assert_eq!(
        outcome(fixture.call(fixture.redeliver_request("a", 1))),
        "INVALID_REQUEST"
    );
}

#[test]
fn operations_that_have_never_come_do_not_come_again() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    fixture.lease(1, "a:1");
    let call = ConsumerApiCall {
        caller: fixture.caller.clone(),
        request: fixture.redeliver_request("b", 1),
        commit: OperationIndex(2),
        time: UnixMicros(fixture.now.0),
        start: Some(Ok(OperationIndex(2))),
    };
    fixture.core.call(fixture.now, ConsumerCallId(100), call);
    fixture.settle();
    let response = &fixture.responses[&ConsumerCallId(100)];
    assert!(
        matches!(response, Ok(Response::Redeliver(response)) if response.queues == 0),
        "{response:?}"
    );
}

#[test]
fn the_log_is_read_only_for_a_caller_who_may_use_the_consumer_and_within_its_filter() {
    let mut fixture = ConsumerFixture::with("a", filtered(&["a"], &[]));
    fixture.lease(1, "a:1");
    let of_owner = ConsumerApiCall {
        caller: fixture.caller.clone(),
        request: fixture.redeliver_request("a", 1),
        commit: OperationIndex(1),
        time: UnixMicros(fixture.now.0),
        start: None,
    };
    let of_stranger = ConsumerApiCall {
        caller: ConsumerCaller::default(),
        ..of_owner.clone()
    };
    let outside = ConsumerApiCall {
        request: fixture.redeliver_request("b", 1),
        ..of_owner.clone()
    };
    for (id, call) in [(99, outside), (100, of_stranger)] {
        assert!(matches!(
            fixture.core.call(fixture.now, ConsumerCallId(id), call),
            ConsumerCallAdmission::Accepted
        ));
    }
    assert!(matches!(
        fixture.core.call(fixture.now, ConsumerCallId(101), of_owner),
        ConsumerCallAdmission::StartNeeded(_)
    ));
}
