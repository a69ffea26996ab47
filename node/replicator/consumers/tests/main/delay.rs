//! A consumer that lags on purpose.

use std::time::Duration;

use raftlog_consumers::Limits;
use raftlog_proto::v1::LeaseAction::{Ack, Release};
use raftlog_proto::v1::consumer_start::At;

use crate::rig::{Rig, defaults, delayed, leases_of, outcome, shown};

const HOUR_MICROS: u64 = 3_600_000_000;

/// The numbers of pending and of scheduled operations.
fn counts(rig: &mut Rig) -> (u64, u64) {
    let status = rig.status();
    (status.pending.unwrap(), status.scheduled.unwrap())
}

fn stored_hours(rig: &Rig) -> u64 {
    rig.stored().unwrap().settings.to_wire().delay_milliseconds() / 3_600_000
}

fn orders(count: usize) -> String {
    (0..count)
        .map(|number| format!("orders/{number}"))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Lets these workers, with their delays in hours, pull in vain for some minutes.
fn idle(rig: &mut Rig, minutes: u32, workers: &[(&str, u64)]) {
    for _ in 0..minutes {
        for (worker, hours) in workers {
            rig.be(worker, &[]).delay = delayed(*hours).delay_milliseconds;
            rig.send(rig.pulling(1, 1, 60_000));
        }
        rig.wait(Duration::from_mins(1));
    }
}

#[test]
fn only_a_report_of_the_node_makes_an_operation_due() {
    let mut rig = Rig::with("a b a", delayed(1));
    rig.wait(Duration::from_hours(2));
    let pull = rig.send(rig.pulling(9, 9, 60_000));
    rig.make_due(0, 1);
    assert!(rig.answers.is_empty());
    rig.make_due(2, 1);
    assert_eq!(shown(&leases_of(rig.answers.remove(&pull).unwrap())), "a:1 b:2");
}

#[test]
fn scheduled_operations_are_not_pending_and_ages_begin_when_they_are_due() {
    let mut rig = Rig::with(&orders(5_000), delayed(1));
    assert_eq!(counts(&mut rig), (0, 5_000));
    let status = rig.status();
    assert_eq!(
        (status.oldest_pending_index, status.pending_unparked),
        (0, Some(0))
    );
    assert_eq!(
        (status.next_scheduled_index, status.next_due_time_micros),
        (1, HOUR_MICROS + 100)
    );
    for due in [3, 3_000, 4_999] {
        rig.make_due(due, 1);
        assert_eq!(counts(&mut rig), (due, 5_000 - due));
    }
    assert_eq!(rig.status().oldest_pending_time_micros, HOUR_MICROS + 100);
    for leases in rig.pull_all(5_000, 1).chunks(1_000) {
        rig.end_all(leases, Ack);
    }
    assert_eq!(counts(&mut rig), (0, 1));
}

#[test]
fn many_timeouts_take_no_more_memory_than_few_and_are_read_about_once() {
    let peak = |count| {
        let mut rig = Rig::with(&orders(count), delayed(1));
        assert_eq!(rig.pull(1, 1), []);
        rig.cost.cached_bytes_max
    };
    assert_eq!(peak(100_000), peak(1_000));

    let mut rig = Rig::with(&orders(20_000), delayed(1));
    for step in 1..=2_000 {
        rig.make_due(step * 10, 1);
        let leases = rig.pull(100, 1);
        assert_eq!(leases.len(), 10);
        rig.end_all(&leases, Ack);
    }
    let all: usize = rig.log.iter().map(raftlog_consumers::weight).sum();
    assert!(rig.cost.bytes < all * 2, "{:?} for {all}", rig.cost);
}

#[test]
fn a_longer_delay_applies_at_once_also_to_open_queues() {
    let mut rig = Rig::with("a a b", defaults());
    let lease = rig.lease(9, "a:1,2");
    rig.declare(delayed(1)).unwrap();
    rig.end(&lease, Release);
    assert_eq!(rig.pull(9, 9), []);
    assert_eq!(counts(&mut rig), (0, 3));
    rig.make_due(1, 1);
    assert_eq!(shown(&rig.pull(9, 9)), "a:1");
}

#[test]
fn the_delay_survives_a_declaration_without_it_a_reset_and_a_failover() {
    let mut rig = Rig::with("a", delayed(1));
    rig.declare(defaults()).unwrap();
    rig.ask(rig.resetting(At::First(true))).unwrap();
    rig.fail_over();
    assert_eq!(rig.pull(1, 1), []);
    rig.make_due(1, 1);
    rig.lease(1, "a:1");
}

#[test]
fn a_shorter_delay_needs_an_update_which_applies_at_once_without_a_name() {
    let mut rig = Rig::with("a", delayed(1));
    assert_eq!(outcome(rig.declare(delayed(0))), "CONSUMER_DIFFERS");
    rig.ask(rig.updating(delayed(0))).unwrap();
    rig.lease(1, "a:1");
}

#[test]
fn the_shorter_delay_of_a_worker_waits_for_the_old_workers_through_a_failover() {
    let mut rig = Rig::with("", delayed(2));
    rig.be("new", &[]);
    rig.ask(rig.updating(delayed(1))).unwrap();
    assert_eq!(outcome(rig.declare(delayed(1))), "OK");
    idle(&mut rig, 20, &[("old", 2), ("new", 1)]);
    rig.fail_over();
    assert_eq!(rig.status().requested_delay_milliseconds, Some(3_600_000));
    idle(&mut rig, 20, &[("old", 2), ("new", 1)]);
    idle(&mut rig, 9, &[("sibling", 1)]);
    assert_eq!(stored_hours(&rig), 2);
    idle(&mut rig, 2, &[("sibling", 1)]);
    assert_eq!(stored_hours(&rig), 1);
    assert_eq!(rig.status().requested_delay_milliseconds, None);
}

#[test]
fn a_pull_with_a_longer_delay_gets_nothing_early_and_holds_up_no_other() {
    let mut rig = Rig::with("a b b c", defaults());
    rig.be("patient", &[]).delay = delayed(1).delay_milliseconds;
    let patient = rig.send(rig.pulling(9, 9, 60_000));
    rig.be("prompt", &[]).delay = None;
    rig.lease(1, "a:1");
    assert!(rig.answers.is_empty());
    rig.make_due(2, 1);
    assert_eq!(shown(&leases_of(rig.answers.remove(&patient).unwrap())), "b:2");
}

#[test]
fn a_delay_has_a_limit_and_needs_level_5() {
    let mut rig = Rig::new(Limits::default());
    assert_eq!(outcome(rig.declare(delayed(400 * 24 + 1))), "INVALID_REQUEST");
    rig.log_time_offset = None;
    rig.fail_over();
    assert_eq!(outcome(rig.declare(delayed(400 * 24))), "FEATURE_UNAVAILABLE");
    assert_eq!(outcome(rig.declare(delayed(0))), "OK");
}

#[test]
fn earlier_releases_start_after_longer_delays_and_get_their_delay_back() {
    for worker in ["old", ""] {
        let mut rig = Rig::with("", delayed(1));
        for hours in [2, 3] {
            rig.be("new", &[]).declare(delayed(hours)).unwrap();
        }
        rig.fail_over();
        rig.be(worker, &[]);
        assert_eq!(outcome(rig.declare(delayed(0))), "CONSUMER_DIFFERS");
        for hours in [2, 1, 3] {
            assert_eq!(outcome(rig.declare(delayed(hours))), "OK");
            rig.wait(Duration::from_secs(1));
            rig.fail_over();
        }
        idle(&mut rig, 20, &[("old", 1), ("new", 3)]);
        assert_eq!(stored_hours(&rig), 3);
        idle(&mut rig, 12, &[("old", 1)]);
        assert_eq!(stored_hours(&rig), 1);
    }
}

#[test]
fn a_first_delay_stays_until_a_rollback_and_permits_no_other() {
    let mut rig = Rig::with("", delayed(0));
    rig.declare(delayed(2)).unwrap();
    assert_eq!(rig.status().requested_delay_milliseconds, None);
    rig.fail_over();
    idle(&mut rig, 20, &[("old", 0)]);
    assert_eq!(stored_hours(&rig), 2);
    assert_eq!(outcome(rig.declare(delayed(1))), "CONSUMER_DIFFERS");
    assert_eq!(outcome(rig.declare(delayed(0))), "OK");
}
