//! Waits that are no failures.

use raftlog_proto::v1::LeaseAction::{Ack, Nack};
use raftlog_proto::v1::{Acknowledgement, ConsumerOrder, ConsumerSettings, Lease};

use crate::pool::pooled;
use crate::rig::{ConsumerFixture, SECOND, ack, defaults, outcome};

fn postponement(lease: &Lease, seconds: u64) -> Vec<Acknowledgement> {
    vec![Acknowledgement {
        delay_milliseconds: Some(seconds.min(3_600) * 1_000),
        postpone_milliseconds: Some(seconds * 1_000),
        ..ack(lease, Nack)
    }]
}

#[test]
fn a_postponement_keeps_attempts_and_order_and_survives_a_failover() {
    let settings = ConsumerSettings {
        max_attempts: Some(2),
        ..defaults()
    };
    let mut fixture = ConsumerFixture::with("a a", settings);
    let lease = fixture.lease(1, "a:1");
    fixture.end(&lease, Nack);
    fixture.wait(2 * SECOND);
    for (earlier, seconds) in [(0, 3), (1, 86_400_u32)] {
        let lease = fixture.lease(1, "a:1#2");
        assert_eq!(lease.postponements, earlier);
        fixture.send_acks(postponement(&lease, seconds.into()));
        let until = fixture.now + seconds * SECOND;
        fixture.wait(SECOND);
        fixture.fail_over();
        let queue = fixture.causes().oldest_postponed.unwrap();
        assert_eq!((queue.postponed, queue.next_attempt_time_micros), (true, until.0));
        assert_eq!(fixture.status().failing, 0);
        fixture.wait(until - (fixture.now + SECOND));
        assert_eq!(fixture.pull(9, 9), []);
        fixture.wait(SECOND);
    }
    let lease = fixture.lease(1, "a:1#2");
    assert_eq!(
        outcome(fixture.call(fixture.ack_request(postponement(&lease, 86_401)))),
        "INVALID_REQUEST"
    );
    fixture.end(&lease, Ack);
    assert_eq!(fixture.lease(1, "a:2").postponements, 0);
}

#[test]
fn postponed_operations_are_neither_late_nor_runnable_until_the_wait_ends() {
    for order in [ConsumerOrder::Subject, ConsumerOrder::Log] {
        let mut fixture = ConsumerFixture::with(
            "a a",
            ConsumerSettings {
                order: order.into(),
                ..defaults()
            },
        );
        let lease = fixture.pull(1, 1).remove(0);
        fixture.send_acks(postponement(&lease, 900));
        let until = fixture.now + 900 * SECOND;
        fixture.wait(600 * SECOND);
        fixture.append("a");
        let status = fixture.status();
        assert_eq!(
            (status.pending, status.pending_runnable, status.postponed),
            (Some(3), Some(0), 1)
        );
        assert_eq!(
            (status.oldest_pending_index, status.oldest_postponed_index),
            (0, 1)
        );
        fixture.wait(600 * SECOND);
        let status = fixture.status();
        assert_eq!(
            (status.pending_runnable, status.oldest_pending_time_micros),
            (Some(3), until.0)
        );
    }
}

#[test]
fn retry_and_drop_end_a_postponement() {
    let mut fixture = ConsumerFixture::with("a a", defaults());
    for command in [fixture.retry_request(&["a"]), fixture.drop_request(&[1])] {
        let lease = fixture.lease(1, "a:1");
        fixture.send_acks(postponement(&lease, 900));
        assert_eq!(fixture.affected(command), 1);
    }
    fixture.lease(1, "a:2");
}

#[test]
fn a_delayed_nack_counts_an_attempt_and_is_failing_only_with_an_error() {
    for (error, failing) in [("", 0), ("busy", 1)] {
        let mut fixture = ConsumerFixture::with("a", defaults());
        let lease = fixture.lease(1, "a:1");
        fixture.send_acks(vec![Acknowledgement {
            delay_milliseconds: Some(60_000),
            error: error.into(),
            ..ack(&lease, Nack)
        }]);
        fixture.wait(SECOND);
        fixture.fail_over();
        assert_eq!(fixture.status().failing, failing);
        assert_eq!(fixture.causes().oldest_delayed.is_some(), error.is_empty());
        fixture.wait(60 * SECOND);
        let lease = fixture.lease(1, "a:1#2");
        fixture.end(&lease, Nack);
        assert_eq!(fixture.status().failing, 1);
    }
}

#[test]
fn lag_in_the_pool_begins_with_the_postponement_that_has_ended_first() {
    let mut fixture = pooled(10, 100);
    let mut first_end = fixture.now;
    for index in 1..=50 {
        fixture.append(&format!("s{index}"));
        let lease = fixture.pull(1, 1).remove(0);
        let mut seconds = 900;
        if index == 30 {
            seconds = 100;
            first_end = fixture.now + 100 * SECOND;
        }
        assert!(fixture.send_acks(postponement(&lease, seconds)));
    }
    fixture.wait(1_000 * SECOND);
    let status = fixture.status();
    assert_eq!(
        (status.oldest_pending_index, status.oldest_pending_time_micros),
        (30, first_end.0)
    );
}
