//! `max_leases` and `max_rate`.

use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{ConsumerLimit, ConsumerSettings};

use crate::rig::{ConsumerFixture, SECOND, defaults, format_leases, leases_of, outcome};

fn slots(count: u32) -> ConsumerSettings {
    ConsumerSettings {
        max_leases: Some(count),
        ..defaults()
    }
}

fn rate(text: &str) -> ConsumerSettings {
    ConsumerSettings {
        max_rate: Some(text.into()),
        ..defaults()
    }
}

#[test]
fn only_running_leases_take_slots_and_a_change_applies_at_once() {
    let mut fixture = ConsumerFixture::with("a b c d e f", slots(2));
    let leases = fixture.pull(9, 9);
    assert_eq!(format_leases(&leases), "a:1 b:2");
    let pull = fixture.send(fixture.pull_request(9, 9, 60_000));
    let status = fixture.status();
    assert_eq!(
        (status.limited_by(), status.pending_runnable),
        (ConsumerLimit::MaxLeases, Some(2))
    );
    fixture.end(&leases[0], Nack);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&pull).unwrap())),
        "c:3"
    );
    fixture.end(&leases[1], Park);
    assert_eq!(format_leases(&fixture.pull(9, 9)), "d:4");
    fixture.declare(slots(0)).unwrap();
    assert_eq!(fixture.status().limited_by(), ConsumerLimit::Unspecified);
    assert_eq!(format_leases(&fixture.pull(9, 9)), "e:5 f:6");
}

#[test]
fn a_limit_outlasts_a_declaration_without_it_and_counts_inherited_leases() {
    let mut fixture = ConsumerFixture::with("a b", slots(1));
    let lease = fixture.lease(1, "a:1");
    fixture.call(fixture.update_request(defaults())).unwrap();
    fixture.hand_over();
    assert_eq!(fixture.pull(9, 9), []);
    fixture.end(&lease, Ack);
    fixture.lease(1, "b:2");
}

#[test]
fn an_expired_lease_cannot_be_extended_once_its_slot_is_taken() {
    let mut fixture = ConsumerFixture::with("a b", slots(1));
    let expired = fixture.lease(1, "a:1");
    fixture.wait(30 * SECOND);
    fixture.lease(1, "b:2");
    assert!(!fixture.end(&expired, Extend));
    assert!(fixture.end(&expired, Ack));
}

#[test]
fn a_rate_spaces_single_operations_evenly_from_the_start_of_a_leader() {
    for (text, interval) in [
        ("100/s", SECOND / 100),
        ("30/m", 2 * SECOND),
        ("1000/h", 36 * SECOND / 10),
    ] {
        let mut fixture = ConsumerFixture::with("a a a a", rate(text));
        fixture.wait(60 * SECOND);
        fixture.fail_over();
        for index in 1..=3 {
            let before = fixture.now;
            let leases = leases_of(fixture.call(fixture.pull_request(9, 9, 60_000)));
            assert_eq!(
                (format_leases(&leases), fixture.now - before),
                (format!("a:{index}"), interval)
            );
            fixture.end_all(&leases, Ack);
        }
        let status = fixture.status();
        assert_eq!(
            (status.limited_by(), status.pending_runnable),
            (ConsumerLimit::MaxRate, Some(1))
        );
    }
}

#[test]
fn idle_time_saves_one_second_or_one_operation_and_commands_add_nothing() {
    for (text, saved) in [("3/s", 3), ("1/h", 1)] {
        let mut fixture = ConsumerFixture::with("a b c d e", rate(text));
        fixture.wait(7_300 * SECOND);
        assert_eq!(fixture.pull(9, 9).len(), saved);
        fixture.declare(rate("2/h")).unwrap();
        fixture.call(fixture.reset_request(At::First(true))).unwrap();
        assert_eq!(fixture.pull(9, 9), []);
        fixture.declare(rate("0/s")).unwrap();
        assert_eq!(fixture.pull(9, 9).len(), 5);
    }
}

#[test]
fn at_the_rate_slow_retries_get_every_fourth_lease() {
    let settings = ConsumerSettings {
        backoff_max_milliseconds: Some(1),
        ..rate("1/s")
    };
    let mut fixture = ConsumerFixture::with("a b c d e f g h i j k l m", settings);
    let mut subjects = String::new();
    for _ in 0..12 {
        let lease = leases_of(fixture.call(fixture.pull_request(1, 1, 60_000))).remove(0);
        subjects += &lease.subject;
        if lease.subject == "a" {
            fixture.wait(SECOND / 2);
            fixture.end(&lease, Nack);
        } else {
            fixture.end(&lease, Ack);
        }
    }
    assert_eq!(subjects, "abcadefaghia");
}

#[test]
fn limits_need_a_valid_form() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    for (settings, expected) in [
        (slots(1), "OK"),
        (rate("1/s"), "OK"),
        (rate("1/d"), "INVALID_REQUEST"),
        (slots(0), "OK"),
        (rate("0/m"), "OK"),
    ] {
        assert_eq!(outcome(fixture.declare(settings)), expected);
    }
}
