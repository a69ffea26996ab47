//! Workers with different filters or settings share a consumer.

use std::time::Duration;

use raftlog_consumers::Limits;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park};
use raftlog_proto::v1::{ConsumerOrder, ConsumerSettings};

use crate::rig::{Rig, SECOND, defaults, filtered, leases_of, outcome, shown};

const MINUTE: Duration = Duration::from_mins(1);
const OLD: &[&str] = &["a/"];
const NEW: &[&str] = &["a/", "b/"];

/// Starts a worker that declares its prefixes with `update`.
fn start(rig: &mut Rig, worker: &str, prefixes: &[&str]) {
    rig.be(worker, prefixes);
    rig.ask(rig.updating(filtered(&[], prefixes))).unwrap();
}

/// Lets these workers pull in vain for some minutes.
fn idle(rig: &mut Rig, minutes: u32, workers: &[(&str, &[&str])]) {
    for _ in 0..minutes {
        for (worker, prefixes) in workers {
            let pull = rig.be(worker, prefixes).pulling(1, 1, 60_000);
            rig.send(pull);
        }
        rig.wait(MINUTE);
    }
}

fn prefixes(rig: &Rig) -> String {
    let settings = rig.stored().unwrap().settings.to_wire();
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
    let mut rig = Rig::new(Limits::default());
    start(&mut rig, "new", NEW);
    start(&mut rig, "old", OLD);
    idle(&mut rig, 30, &[("old", OLD), ("new", NEW)]);
    assert_eq!(prefixes(&rig), "a/ b/");
    rig.append("b/1 b/2 a/1 b/1");
    assert_eq!(shown(&rig.be("old", OLD).pull(10, 10)), "a/1:3");
    assert_eq!(shown(&rig.be("new", NEW).pull(10, 10)), "b/1:1,4 b/2:2");
}

#[test]
fn a_pull_without_a_filter_has_that_of_its_declaration() {
    let mut rig = Rig::new(Limits::default());
    start(&mut rig, "new", NEW);
    start(&mut rig, "old", OLD);
    rig.append("b/1 a/1");
    assert_eq!(shown(&rig.be("old", &[]).pull(10, 10)), "a/1:2");
}

#[test]
fn a_waiting_pull_that_can_take_nothing_blocks_no_other() {
    let mut rig = Rig::with("", filtered(&[], NEW));
    let [old, new] = [("old", OLD), ("new", NEW)].map(|(worker, prefixes)| {
        let pull = rig.be(worker, prefixes).pulling(1, 1, 20_000);
        rig.send(pull)
    });
    rig.append("b/1");
    rig.wait(SECOND);
    assert_eq!(shown(&leases_of(rig.answers.remove(&new).unwrap())), "b/1:1");
    assert!(!rig.answers.contains_key(&old));
}

#[test]
fn an_entry_is_removed_ten_minutes_after_its_last_worker_even_across_leaders() {
    for changes_leader in [false, true] {
        let mut rig = Rig::new(Limits::default());
        start(&mut rig, "new", NEW);
        idle(&mut rig, 20, &[("new", NEW)]);
        start(&mut rig, "old", OLD);
        rig.append("b/1 b/2");
        if changes_leader {
            idle(&mut rig, 5, &[("old", OLD)]);
            rig.fail_over();
        }
        idle(&mut rig, 9, &[("old", OLD)]);
        assert_eq!(prefixes(&rig), "a/ b/");
        let status = rig.status();
        assert_eq!(rig.causes().unserved.unwrap().prefixes, ["b/"]);
        assert_eq!((status.unserved_queues, status.pending), (2, Some(2)));
        assert_eq!(outcome(rig.declare(filtered(&[], OLD))), "OK");
        idle(&mut rig, 2, &[("old", OLD)]);
        assert_eq!(prefixes(&rig), "a/");
        assert_eq!(rig.given_up, [2]);
        assert_eq!(rig.status().pending, Some(0));
        assert_eq!(rig.stored().unwrap().update, None);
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
        let mut rig = Rig::with("", filtered(&[], NEW));
        start(&mut rig, "old", OLD);
        idle(&mut rig, 30, workers);
        assert_eq!(prefixes(&rig), "a/ b/", "{workers:?}");
    }
}

#[test]
fn an_entry_is_removed_if_only_a_sibling_of_the_updater_is_left() {
    let mut rig = Rig::with("", filtered(&[], NEW));
    start(&mut rig, "scaled-away", OLD);
    idle(&mut rig, 11, &[("sibling", OLD)]);
    assert_eq!(prefixes(&rig), "a/");
}

#[test]
fn the_backlog_of_a_slow_worker_does_not_keep_the_operations_of_another_from_being_read() {
    let mut rig = Rig::with("", filtered(&[], NEW));
    rig.data = vec![0; 100_000].into();
    let backlog: Vec<_> = (0..400).map(|number| format!("a/{number}")).collect();
    rig.be("slow", OLD).pull(1, 1);
    rig.append(&backlog.join(" "));
    rig.append("b/1 b/1 b/1");
    rig.pull(1, 1);
    for index in 401..=403 {
        let lease = rig.be("quick", &["b/"]).lease(1, &format!("b/1:{index}"));
        rig.end(&lease, Ack);
    }
    assert!(
        rig.cost.cached_bytes_max <= Limits::default().cache_bytes * 3 / 2,
        "{:?}",
        rig.cost
    );
}

#[test]
fn a_rollback_gets_what_no_worker_had_meanwhile() {
    let mut rig = Rig::with("", filtered(&[], NEW));
    start(&mut rig, "narrow", OLD);
    rig.append("b/1 b/1");
    idle(&mut rig, 5, &[("narrow", OLD)]);
    start(&mut rig, "wide", NEW);
    rig.lease(10, "b/1:1,2");
}

#[test]
fn an_update_replaces_the_filter_without_a_name_or_without_a_union() {
    for (worker, before, after) in [("", NEW, OLD), ("w", &[], &["$tick/"])] {
        let mut rig = Rig::with("", filtered(&[], before));
        start(&mut rig, worker, after);
        assert_eq!(prefixes(&rig), after.join(" "));
        assert_eq!(rig.given_up, [0]);
    }
}

#[test]
fn no_update_gives_a_leased_queue_to_a_second_worker() {
    let mut rig = Rig::with("b/1 b/1", filtered(&[], NEW));
    let running = rig.lease(1, "b/1:1");
    start(&mut rig, "", OLD);
    assert_eq!(rig.status().pending, Some(0));
    start(&mut rig, "", NEW);
    rig.append("b/1");
    rig.hand_over();
    assert_eq!(shown(&rig.pull(10, 10)), "");
    assert!(rig.end(&running, Park));
    rig.lease(10, "b/1:3");
}

#[test]
fn in_log_order_a_lease_outlasts_an_update_and_pending_stays_right() {
    for (action, pending, next) in [(Ack, 1, ":4"), (Nack, 2, ":2"), (Park, 2, ":2")] {
        let mut rig = Rig::with("a b a b", in_log_order(&["a", "b"]));
        let running = rig.lease(3, ":1,2,3");
        rig.ask(rig.updating(in_log_order(&["b"]))).unwrap();
        assert_eq!(rig.status().pending, Some(2));
        assert_eq!(shown(&rig.pull(1, 1)), "");
        assert!(rig.end(&running, action));
        assert_eq!(rig.status().pending, Some(pending));
        rig.lease(1, next);
    }
}

#[test]
fn in_log_order_a_queue_does_not_stay_parked_outside_the_filter() {
    let mut rig = Rig::with("a b b", in_log_order(&["a", "b"]));
    let lease = rig.lease(1, ":1");
    rig.end(&lease, Park);
    rig.ask(rig.updating(in_log_order(&["b"]))).unwrap();
    let status = rig.status();
    assert_eq!((status.parked, status.pending), (0, Some(2)));
    rig.lease(1, ":2");
}

#[test]
fn in_log_order_a_lease_ends_before_an_operation_that_its_worker_has_not_declared() {
    let mut rig = Rig::with("a/1 b/1 a/2", in_log_order(&[]));
    let first = rig.be("old", OLD).lease(10, ":1");
    rig.end(&first, Ack);
    assert_eq!(shown(&rig.pull(1, 10)), "");
    rig.be("new", NEW).lease(10, ":2,3");
}

#[test]
fn a_lease_keeps_the_timeout_that_its_worker_was_told() {
    let mut rig = Rig::with("a", defaults());
    let lease = rig.lease(1, "a:1");
    let shorter = ConsumerSettings {
        lease_timeout_milliseconds: Some(1_000),
        ..defaults()
    };
    rig.declare(shorter).unwrap();
    assert!(rig.end(&lease, Extend));
    rig.wait(20 * SECOND);
    assert_eq!(rig.queues(), "a:1 Leased 0");
}
