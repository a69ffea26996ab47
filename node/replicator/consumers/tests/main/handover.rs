//! What a planned stop passes on, and which waits survive a crash.

use std::time::Duration;

use raftlog_consumers::Limits;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Release};
use raftlog_proto::v1::{Acknowledgement, ConsumerSettings};
use raftlog_replicate_log::ConsumersControl;

use crate::rig::{Rig, SECOND, ack, defaults, outcome, shown};

#[test]
fn leases_go_on_under_the_next_leaders_and_acknowledge_only_their_own_operations() {
    let mut rig = Rig::with("a b a a b", defaults());
    let leases = rig.be("worker", &[]).pull(2, 2);
    assert_eq!(shown(&leases), "a:1,3 b:2,5");
    for _ in 0..2 {
        rig.wait(25 * SECOND);
        rig.hand_over();
        assert_eq!(shown(&rig.pull(10, 10)), "");
    }
    assert_eq!(rig.causes().longest_leased.unwrap().worker, "worker");
    let part = Acknowledgement {
        done_through: 2,
        ..ack(&leases[1], Release)
    };
    assert!(rig.tell(vec![ack(&leases[0], Ack), part]));
    assert_eq!(rig.progress(), (5, 2));
    assert_eq!(shown(&rig.pull(10, 10)), "a:4 b:5");
}

#[test]
fn the_first_checkpoint_deletes_the_stored_leases() {
    let mut rig = Rig::with("a", defaults());
    let lease = rig.lease(1, "a:1");
    rig.hand_over();
    assert!(rig.stored().unwrap().leases.is_empty());
    rig.fail_over();
    assert!(!rig.end(&lease, Extend));
    rig.lease(1, "a:1");
}

#[test]
fn below_level_5_no_lease_and_no_wait_is_stored() {
    let mut rig = Rig::with("a b", defaults());
    rig.log_time_offset = None;
    rig.fail_over();
    let leases = rig.pull(2, 1);
    rig.tell(vec![Acknowledgement {
        delay_milliseconds: Some(60_000),
        ..ack(&leases[0], Nack)
    }]);
    rig.hand_over();
    assert_eq!(shown(&rig.pull(10, 1)), "a:1 b:2");
}

#[test]
fn a_handover_takes_as_many_checkpoints_as_it_needs_and_no_lease_expires_meanwhile() {
    let mut rig = Rig::new(Limits::default());
    let subjects: Vec<_> = (0..1_500).map(|number| format!("{number:0>200}")).collect();
    rig.append(&subjects.join(" "));
    let names = ["a", "b", "c"];
    for name in names {
        rig.name = name.into();
        rig.declare(defaults()).unwrap();
    }
    let leases = names.map(|name| {
        rig.name = name.into();
        rig.pull_all(1_500, 1)
    });
    let before = rig.checkpoints.len();
    rig.commits = false;
    rig.control(ConsumersControl::Handover);
    rig.wait(40 * SECOND);
    assert_eq!(outcome(rig.ask(rig.pulling(1, 1, 0))), "NO_LEADER");
    rig.commits = true;
    rig.settle();
    assert!(rig.checkpoints.len() > before + 1);
    rig.hand_over();
    for (name, leases) in names.iter().zip(leases) {
        rig.name = (*name).into();
        rig.end_all(&leases, Ack);
        assert_eq!(rig.status().pending, Some(0));
    }
}

#[test]
fn leases_that_do_not_fit_are_lost_and_come_again() {
    let mut rig = Rig::new(Limits::default());
    let subjects: Vec<_> = (0..10_000).map(|number| format!("{number:0>24}")).collect();
    rig.append(&subjects.join(" "));
    rig.declare(defaults()).unwrap();
    assert_eq!(rig.be("worker", &[]).pull_all(10_000, 1).len(), 10_000);
    rig.hand_over();
    let status = rig.status();
    assert!((5_000..10_000).contains(&status.leased), "{status:?}");
    assert_eq!(status.leased + status.ready, 10_000);
}

#[test]
fn a_replicator_that_stops_stores_its_leases_and_serves_no_further_epoch() {
    let mut rig = Rig::with("a", defaults());
    rig.lease(1, "a:1");
    rig.commits = false;
    rig.core.stop();
    rig.settle();
    assert!(!rig.core.has_stopped());
    rig.commits = true;
    rig.settle();
    assert!(rig.core.has_stopped());
    rig.fail_over();
    assert!(!rig.core.is_serving());
    assert_eq!(rig.stored().unwrap().leases.len(), 1);
}

#[test]
fn a_long_wait_and_its_attempts_survive_a_crash_and_end_by_the_time_of_the_log() {
    let settings = ConsumerSettings {
        max_attempts: Some(2),
        ..defaults()
    };
    let mut rig = Rig::with("a b", settings);
    let leases = rig.pull(2, 1);
    let later = |lease, milliseconds| Acknowledgement {
        delay_milliseconds: Some(milliseconds),
        error: "later".into(),
        ..ack(lease, Nack)
    };
    rig.tell(vec![later(&leases[0], 600_000), later(&leases[1], 9_000)]);
    rig.wait(SECOND);
    // The change of leader takes five minutes, which the clock of the next replicator does not show.
    rig.log_time_offset = Some(Duration::from_mins(5));
    rig.fail_over();
    assert_eq!(rig.queues(), "a:1 Waiting 1, b:2 Ready 0");
    assert_eq!(rig.causes().oldest_failing.unwrap().error, "later");
    let short = rig.lease(1, "b:2");
    rig.end(&short, Ack);
    rig.wait(295 * SECOND);
    assert_eq!(shown(&rig.pull(1, 1)), "");
    rig.wait(5 * SECOND);
    let second = rig.lease(1, "a:1#2");
    rig.end(&second, Nack);
    assert_eq!(rig.queues(), "a:1 Parked 2");
}

#[test]
fn a_consumer_without_its_workers_has_neither_leases_nor_waits() {
    let mut rig = Rig::with("a b", defaults());
    let leases = rig.pull(2, 1);
    rig.tell(vec![Acknowledgement {
        delay_milliseconds: Some(60_000),
        ..ack(&leases[0], Nack)
    }]);
    rig.control(ConsumersControl::Handover);
    let mut stored = rig.stored().unwrap();
    let keys = |stored: &raftlog_consumers::stored::Stored| {
        let change = stored.change(&"c".into(), None);
        change.values.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(keys(&stored), ["lb", "p", "qb", "s", "wa"]);
    stored.forget_workers();
    assert_eq!(keys(&stored), ["p", "qa", "qb", "s"]);
}
