//! A consumer that lags on purpose.

use std::time::Duration;

use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::LeaseAction::{Ack, Release};
use raftlog_proto::v1::consumer_start::At;

use crate::rig::{ConsumerFixture, defaults, delayed, format_leases, leases_of, outcome};

const HOUR_MICROS: u64 = 3_600_000_000;

/// The numbers of pending and of scheduled operations.
fn counts(fixture: &mut ConsumerFixture) -> (u64, u64) {
    let status = fixture.status();
    (status.pending.unwrap(), status.scheduled.unwrap())
}

fn stored_hours(fixture: &ConsumerFixture) -> u64 {
    fixture.stored().unwrap().settings.to_wire().delay_milliseconds() / 3_600_000
}

fn orders(count: usize) -> String {
    (0..count)
        .map(|number| format!("orders/{number}"))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Lets these workers, with their delays in hours, pull in vain for some minutes.
fn idle(fixture: &mut ConsumerFixture, minutes: u32, workers: &[(&str, u64)]) {
    for _ in 0..minutes {
        for (worker, hours) in workers {
            fixture.as_worker(worker, &[]).delay = delayed(*hours).delay_milliseconds;
            fixture.send(fixture.pull_request(1, 1, 60_000));
        }
        fixture.wait(Duration::from_mins(1));
    }
}

#[test]
fn only_a_report_of_the_node_makes_an_operation_due() {
    let mut fixture = ConsumerFixture::with("a b a", delayed(1));
    fixture.wait(Duration::from_hours(2));
    let pull = fixture.send(fixture.pull_request(9, 9, 60_000));
    fixture.make_due(0, 1);
    assert!(fixture.responses.is_empty());
    fixture.make_due(2, 1);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&pull).unwrap())),
        "a:1 b:2"
    );
}

#[test]
fn scheduled_operations_are_not_pending_and_ages_begin_when_they_are_due() {
    let mut fixture = ConsumerFixture::with(&orders(5_000), delayed(1));
    assert_eq!(counts(&mut fixture), (0, 5_000));
    let status = fixture.status();
    assert_eq!(
        (status.oldest_pending_index, status.pending_unparked),
        (0, Some(0))
    );
    assert_eq!(
        (status.next_scheduled_index, status.next_due_time_micros),
        (1, HOUR_MICROS + 100)
    );
    for due in [3, 3_000, 4_999] {
        fixture.make_due(due, 1);
        assert_eq!(counts(&mut fixture), (due, 5_000 - due));
    }
    assert_eq!(fixture.status().oldest_pending_time_micros, HOUR_MICROS + 100);
    for leases in fixture.pull_all(5_000, 1).chunks(1_000) {
        fixture.end_all(leases, Ack);
    }
    assert_eq!(counts(&mut fixture), (0, 1));
}

#[test]
fn many_timeouts_take_no_more_memory_than_few_and_are_read_about_once() {
    let peak = |count| {
        let mut fixture = ConsumerFixture::with(&orders(count), delayed(1));
        assert_eq!(fixture.pull(1, 1), []);
        fixture.cost.cached_bytes_max
    };
    assert_eq!(peak(100_000), peak(1_000));

    let mut fixture = ConsumerFixture::with(&orders(20_000), delayed(1));
    for step in 1..=2_000 {
        fixture.make_due(step * 10, 1);
        let leases = fixture.pull(100, 1);
        assert_eq!(leases.len(), 10);
        fixture.end_all(&leases, Ack);
    }
    let all: usize = fixture.log.iter().map(raftlog_consumers::weight).sum();
    assert!(fixture.cost.bytes < all * 2, "{:?} for {all}", fixture.cost);
}

#[test]
fn a_longer_delay_applies_at_once_also_to_open_queues() {
    let mut fixture = ConsumerFixture::with("a a b", defaults());
    let lease = fixture.lease(9, "a:1,2");
    fixture.declare(delayed(1)).unwrap();
    fixture.end(&lease, Release);
    assert_eq!(fixture.pull(9, 9), []);
    assert_eq!(counts(&mut fixture), (0, 3));
    fixture.make_due(1, 1);
    assert_eq!(format_leases(&fixture.pull(9, 9)), "a:1");
}

#[test]
fn the_delay_survives_a_declaration_without_it_a_reset_and_a_failover() {
    let mut fixture = ConsumerFixture::with("a", delayed(1));
    fixture.declare(defaults()).unwrap();
    fixture.call(fixture.reset_request(At::First(true))).unwrap();
    fixture.fail_over();
    assert_eq!(fixture.pull(1, 1), []);
    fixture.make_due(1, 1);
    fixture.lease(1, "a:1");
}

#[test]
fn a_shorter_delay_needs_an_update_which_applies_at_once_without_a_name() {
    let mut fixture = ConsumerFixture::with("a", delayed(1));
    assert_eq!(outcome(fixture.declare(delayed(0))), "CONSUMER_DIFFERS");
    fixture.call(fixture.update_request(delayed(0))).unwrap();
    fixture.lease(1, "a:1");
}

#[test]
fn the_shorter_delay_of_a_worker_waits_for_the_old_workers_through_a_failover() {
    let mut fixture = ConsumerFixture::with("", delayed(2));
    fixture.as_worker("new", &[]);
    fixture.call(fixture.update_request(delayed(1))).unwrap();
    assert_eq!(outcome(fixture.declare(delayed(1))), "OK");
    idle(&mut fixture, 20, &[("old", 2), ("new", 1)]);
    fixture.fail_over();
    assert_eq!(fixture.status().requested_delay_milliseconds, Some(3_600_000));
    idle(&mut fixture, 20, &[("old", 2), ("new", 1)]);
    idle(&mut fixture, 9, &[("sibling", 1)]);
    assert_eq!(stored_hours(&fixture), 2);
    idle(&mut fixture, 2, &[("sibling", 1)]);
    assert_eq!(stored_hours(&fixture), 1);
    assert_eq!(fixture.status().requested_delay_milliseconds, None);
}

#[test]
fn a_pull_with_a_longer_delay_gets_nothing_early_and_holds_up_no_other() {
    let mut fixture = ConsumerFixture::with("a b b c", defaults());
    fixture.as_worker("patient", &[]).delay = delayed(1).delay_milliseconds;
    let patient = fixture.send(fixture.pull_request(9, 9, 60_000));
    fixture.as_worker("prompt", &[]).delay = None;
    fixture.lease(1, "a:1");
    assert!(fixture.responses.is_empty());
    fixture.make_due(2, 1);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&patient).unwrap())),
        "b:2"
    );
}

#[test]
fn a_delay_has_a_limit() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    assert_eq!(outcome(fixture.declare(delayed(400 * 24 + 1))), "INVALID_REQUEST");
    assert_eq!(outcome(fixture.declare(delayed(400 * 24))), "OK");
}

#[test]
fn earlier_releases_start_after_longer_delays_and_get_their_delay_back() {
    for worker in ["old", ""] {
        let mut fixture = ConsumerFixture::with("", delayed(1));
        for hours in [2, 3] {
            fixture.as_worker("new", &[]).declare(delayed(hours)).unwrap();
        }
        fixture.fail_over();
        fixture.as_worker(worker, &[]);
        assert_eq!(outcome(fixture.declare(delayed(0))), "CONSUMER_DIFFERS");
        for hours in [2, 1, 3] {
            assert_eq!(outcome(fixture.declare(delayed(hours))), "OK");
            fixture.wait(Duration::from_secs(1));
            fixture.fail_over();
        }
        idle(&mut fixture, 20, &[("old", 1), ("new", 3)]);
        assert_eq!(stored_hours(&fixture), 3);
        idle(&mut fixture, 12, &[("old", 1)]);
        assert_eq!(stored_hours(&fixture), 1);
    }
}

#[test]
fn a_first_delay_stays_until_a_rollback_and_permits_no_other() {
    let mut fixture = ConsumerFixture::with("", delayed(0));
    fixture.declare(delayed(2)).unwrap();
    assert_eq!(fixture.status().requested_delay_milliseconds, None);
    fixture.fail_over();
    idle(&mut fixture, 20, &[("old", 0)]);
    assert_eq!(stored_hours(&fixture), 2);
    assert_eq!(outcome(fixture.declare(delayed(1))), "CONSUMER_DIFFERS");
    assert_eq!(outcome(fixture.declare(delayed(0))), "OK");
}
