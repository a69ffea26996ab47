//! Workers with different filters or settings share a consumer.

use std::time::Duration;

use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park};
use raftlog_proto::v1::{ConsumerOrder, ConsumerSettings};

use crate::rig::{ConsumerFixture, SECOND, defaults, filtered, format_leases, leases_of, outcome};

const MINUTE: Duration = Duration::from_mins(1);
const OLD: &[&str] = &["a/"];
const NEW: &[&str] = &["a/", "b/"];

/// Starts a worker that declares its prefixes with `update`.
fn start(fixture: &mut ConsumerFixture, worker: &str, prefixes: &[&str]) {
    fixture.as_worker(worker, prefixes);
    fixture
        .call(fixture.update_request(filtered(&[], prefixes)))
        .unwrap();
}

/// Lets these workers pull in vain for some minutes.
fn idle(fixture: &mut ConsumerFixture, minutes: u32, workers: &[(&str, &[&str])]) {
    for _ in 0..minutes {
        for (worker, prefixes) in workers {
            let pull = fixture.as_worker(worker, prefixes).pull_request(1, 1, 60_000);
            fixture.send(pull);
        }
        fixture.wait(MINUTE);
    }
}

fn prefixes(fixture: &ConsumerFixture) -> String {
    let settings = fixture.stored().unwrap().settings.to_wire();
    settings.filter.unwrap().prefixes.join(" ")
}

fn in_log_order(subjects: &[&str]) -> ConsumerSettings {
    ConsumerSettings {
        order: ConsumerOrder::Log.into(),
        ..filtered(subjects, &[])
    }
}

#[test]
fn an_old_worker_that_restarts_takes_nothing_away_and_gets_only_its_own() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    start(&mut fixture, "new", NEW);
    start(&mut fixture, "old", OLD);
    idle(&mut fixture, 30, &[("old", OLD), ("new", NEW)]);
    assert_eq!(prefixes(&fixture), "a/ b/");
    fixture.append("b/1 b/2 a/1 b/1");
    assert_eq!(
        format_leases(&fixture.as_worker("old", OLD).pull(10, 10)),
        "a/1:3"
    );
    assert_eq!(
        format_leases(&fixture.as_worker("new", NEW).pull(10, 10)),
        "b/1:1,4 b/2:2"
    );
}

#[test]
fn a_pull_without_a_filter_has_that_of_its_declaration() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    start(&mut fixture, "new", NEW);
    start(&mut fixture, "old", OLD);
    fixture.append("b/1 a/1");
    assert_eq!(
        format_leases(&fixture.as_worker("old", &[]).pull(10, 10)),
        "a/1:2"
    );
}

#[test]
fn a_waiting_pull_that_can_take_nothing_blocks_no_other() {
    let mut fixture = ConsumerFixture::with("", filtered(&[], NEW));
    let [old, new] = [("old", OLD), ("new", NEW)].map(|(worker, prefixes)| {
        let pull = fixture.as_worker(worker, prefixes).pull_request(1, 1, 20_000);
        fixture.send(pull)
    });
    fixture.append("b/1");
    fixture.wait(SECOND);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&new).unwrap())),
        "b/1:1"
    );
    assert!(!fixture.responses.contains_key(&old));
}

#[test]
fn an_entry_is_removed_ten_minutes_after_its_last_worker_even_across_leaders() {
    for changes_leader in [false, true] {
        let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
        start(&mut fixture, "new", NEW);
        idle(&mut fixture, 20, &[("new", NEW)]);
        start(&mut fixture, "old", OLD);
        fixture.append("b/1 b/2");
        if changes_leader {
            idle(&mut fixture, 5, &[("old", OLD)]);
            fixture.fail_over();
        }
        idle(&mut fixture, 9, &[("old", OLD)]);
        assert_eq!(prefixes(&fixture), "a/ b/");
        let status = fixture.status();
        assert_eq!(fixture.causes().unserved.unwrap().prefixes, ["b/"]);
        assert_eq!((status.unserved_queues, status.pending), (2, Some(2)));
        assert_eq!(outcome(fixture.declare(filtered(&[], OLD))), "OK");
        idle(&mut fixture, 2, &[("old", OLD)]);
        assert_eq!(prefixes(&fixture), "a/");
        assert_eq!(fixture.discarded_queues, [2]);
        assert_eq!(fixture.status().pending, Some(0));
        assert_eq!(fixture.stored().unwrap().update, None);
    }
}

#[test]
fn an_entry_stays_if_the_updater_has_gone_or_a_worker_takes_everything() {
    let others: [&[(&str, &[&str])]; 3] = [
        &[("third", &["a/", "c/"])],
        &[("old", OLD), ("", &[])],
        &[("old", OLD), ("any", &[])],
    ];
    for workers in others {
        let mut fixture = ConsumerFixture::with("", filtered(&[], NEW));
        start(&mut fixture, "old", OLD);
        idle(&mut fixture, 30, workers);
        assert_eq!(prefixes(&fixture), "a/ b/", "{workers:?}");
    }
}

#[test]
fn an_entry_is_removed_if_only_a_sibling_of_the_updater_is_left() {
    let mut fixture = ConsumerFixture::with("", filtered(&[], NEW));
    start(&mut fixture, "scaled-away", OLD);
    idle(&mut fixture, 11, &[("sibling", OLD)]);
    assert_eq!(prefixes(&fixture), "a/");
}

#[test]
fn the_backlog_of_a_slow_worker_does_not_keep_the_operations_of_another_from_being_read() {
    let mut fixture = ConsumerFixture::with("", filtered(&[], NEW));
    fixture.data = vec![0; 100_000].into();
    let backlog: Vec<_> = (0..400).map(|number| format!("a/{number}")).collect();
    fixture.as_worker("slow", OLD).pull(1, 1);
    fixture.append(&backlog.join(" "));
    fixture.append("b/1 b/1 b/1");
    fixture.pull(1, 1);
    for index in 401..=403 {
        let lease = fixture
            .as_worker("quick", &["b/"])
            .lease(1, &format!("b/1:{index}"));
        fixture.end(&lease, Ack);
    }
    assert!(
        fixture.cost.cached_bytes_max <= ConsumerLimits::default().cache_bytes * 3 / 2,
        "{:?}",
        fixture.cost
    );
}

#[test]
fn a_rollback_gets_what_no_worker_had_meanwhile() {
    let mut fixture = ConsumerFixture::with("", filtered(&[], NEW));
    start(&mut fixture, "narrow", OLD);
    fixture.append("b/1 b/1");
    idle(&mut fixture, 5, &[("narrow", OLD)]);
    start(&mut fixture, "wide", NEW);
    fixture.lease(10, "b/1:1,2");
}

#[test]
fn an_update_replaces_the_filter_without_a_name_or_without_a_union() {
    for (worker, before, after) in [("", NEW, OLD), ("w", &[], &["$tick/"])] {
        let mut fixture = ConsumerFixture::with("", filtered(&[], before));
        start(&mut fixture, worker, after);
        assert_eq!(prefixes(&fixture), after.join(" "));
        assert_eq!(fixture.discarded_queues, [0]);
    }
}

#[test]
fn no_update_gives_a_leased_queue_to_a_second_worker() {
    let mut fixture = ConsumerFixture::with("b/1 b/1", filtered(&[], NEW));
    let running = fixture.lease(1, "b/1:1");
    start(&mut fixture, "", OLD);
    assert_eq!(fixture.status().pending, Some(0));
    start(&mut fixture, "", NEW);
    fixture.append("b/1");
    fixture.hand_over();
    assert_eq!(format_leases(&fixture.pull(10, 10)), "");
    assert!(fixture.end(&running, Park));
    fixture.lease(10, "b/1:3");
}

#[test]
fn in_log_order_a_lease_outlasts_an_update_and_pending_stays_right() {
    for (action, pending, next) in [(Ack, 1, ":4"), (Nack, 2, ":2"), (Park, 2, ":2")] {
        let mut fixture = ConsumerFixture::with("a b a b", in_log_order(&["a", "b"]));
        let running = fixture.lease(3, ":1,2,3");
        fixture
            .call(fixture.update_request(in_log_order(&["b"])))
            .unwrap();
        assert_eq!(fixture.status().pending, Some(2));
        assert_eq!(format_leases(&fixture.pull(1, 1)), "");
        assert!(fixture.end(&running, action));
        assert_eq!(fixture.status().pending, Some(pending));
        fixture.lease(1, next);
    }
}

#[test]
fn in_log_order_a_queue_does_not_stay_parked_outside_the_filter() {
    let mut fixture = ConsumerFixture::with("a b b", in_log_order(&["a", "b"]));
    let lease = fixture.lease(1, ":1");
    fixture.end(&lease, Park);
    fixture
        .call(fixture.update_request(in_log_order(&["b"])))
        .unwrap();
    let status = fixture.status();
    assert_eq!((status.parked, status.pending), (0, Some(2)));
    fixture.lease(1, ":2");
}

#[test]
fn in_log_order_a_lease_ends_before_an_operation_that_its_worker_has_not_declared() {
    let mut fixture = ConsumerFixture::with("a/1 b/1 a/2", in_log_order(&[]));
    let first = fixture.as_worker("old", OLD).lease(10, ":1");
    fixture.end(&first, Ack);
    assert_eq!(format_leases(&fixture.pull(1, 10)), "");
    fixture.as_worker("new", NEW).lease(10, ":2,3");
}

#[test]
fn a_lease_keeps_the_timeout_that_its_worker_was_told() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    let lease = fixture.lease(1, "a:1");
    let shorter = ConsumerSettings {
        lease_timeout_milliseconds: Some(1_000),
        ..defaults()
    };
    fixture.declare(shorter).unwrap();
    assert!(fixture.end(&lease, Extend));
    fixture.wait(20 * SECOND);
    assert_eq!(fixture.queues(), "a:1 Leased 0");
}
