//! The consumer state that a graceful shutdown passes to the next leader, and the retry delays that survive a crash.

use std::time::Duration;

use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Release};
use raftlog_proto::v1::{Acknowledgement, ConsumerSettings};
use raftlog_replicate_log::ConsumersControl;

use crate::rig::{ConsumerFixture, SECOND, ack, defaults, format_leases, outcome};

#[test]
fn leases_go_on_under_the_next_leaders_and_acknowledge_only_their_own_operations() {
    let mut fixture = ConsumerFixture::with("a b a a b", defaults());
    let leases = fixture.as_worker("worker", &[]).pull(2, 2);
    assert_eq!(format_leases(&leases), "a:1,3 b:2,5");
    for _ in 0..2 {
        fixture.wait(25 * SECOND);
        fixture.hand_over();
        assert_eq!(format_leases(&fixture.pull(10, 10)), "");
    }
    assert_eq!(fixture.causes().longest_leased.unwrap().worker, "worker");
    let part = Acknowledgement {
        done_through: 2,
        ..ack(&leases[1], Release)
    };
    assert!(fixture.send_acks(vec![ack(&leases[0], Ack), part]));
    assert_eq!(fixture.progress(), (5, 2));
    assert_eq!(format_leases(&fixture.pull(10, 10)), "a:4 b:5");
}

#[test]
fn the_first_checkpoint_deletes_the_stored_leases() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    let lease = fixture.lease(1, "a:1");
    fixture.hand_over();
    assert!(fixture.stored().unwrap().leases.is_empty());
    fixture.fail_over();
    assert!(!fixture.end(&lease, Extend));
    fixture.lease(1, "a:1");
}

#[test]
fn a_handover_takes_as_many_checkpoints_as_it_needs_and_no_lease_expires_meanwhile() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    let subjects: Vec<_> = (0..1_500).map(|number| format!("{number:0>200}")).collect();
    fixture.append(&subjects.join(" "));
    let names = ["a", "b", "c"];
    for name in names {
        fixture.name = name.into();
        fixture.declare(defaults()).unwrap();
    }
    let leases = names.map(|name| {
        fixture.name = name.into();
        fixture.pull_all(1_500, 1)
    });
    let before = fixture.checkpoints.len();
    fixture.commits = false;
    fixture.control(ConsumersControl::Handover);
    fixture.wait(40 * SECOND);
    assert_eq!(outcome(fixture.call(fixture.pull_request(1, 1, 0))), "NO_LEADER");
    fixture.commits = true;
    fixture.settle();
    assert!(fixture.checkpoints.len() > before + 1);
    fixture.hand_over();
    for (name, leases) in names.iter().zip(leases) {
        fixture.name = (*name).into();
        fixture.end_all(&leases, Ack);
        assert_eq!(fixture.status().pending, Some(0));
    }
}

#[test]
fn leases_that_do_not_fit_are_lost_and_come_again() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    let subjects: Vec<_> = (0..10_000).map(|number| format!("{number:0>24}")).collect();
    fixture.append(&subjects.join(" "));
    fixture.declare(defaults()).unwrap();
    assert_eq!(fixture.as_worker("worker", &[]).pull_all(10_000, 1).len(), 10_000);
    fixture.hand_over();
    let status = fixture.status();
    assert!((5_000..10_000).contains(&status.leased), "{status:?}");
    assert_eq!(status.leased + status.ready, 10_000);
}

#[test]
fn a_replicator_that_stops_stores_its_leases_and_serves_no_further_epoch() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    fixture.lease(1, "a:1");
    fixture.commits = false;
    fixture.core.stop();
    fixture.settle();
    assert!(!fixture.core.has_stopped());
    fixture.commits = true;
    fixture.settle();
    assert!(fixture.core.has_stopped());
    fixture.fail_over();
    assert!(!fixture.core.is_serving());
    assert_eq!(fixture.stored().unwrap().leases.len(), 1);
}

#[test]
fn a_long_wait_and_its_attempts_survive_a_crash_and_end_by_the_time_of_the_log() {
    let settings = ConsumerSettings {
        max_attempts: Some(2),
        ..defaults()
    };
    let mut fixture = ConsumerFixture::with("a b", settings);
    let leases = fixture.pull(2, 1);
    let later = |lease, milliseconds| Acknowledgement {
        delay_milliseconds: Some(milliseconds),
        error: "later".into(),
        ..ack(lease, Nack)
    };
    fixture.send_acks(vec![later(&leases[0], 600_000), later(&leases[1], 9_000)]);
    fixture.wait(SECOND);
    // The change of leader takes five minutes, which the clock of the next replicator does not show.
    fixture.log_time_offset = Duration::from_mins(5);
    fixture.fail_over();
    assert_eq!(fixture.queues(), "a:1 Waiting 1, b:2 Ready 0");
    assert_eq!(fixture.causes().oldest_failing.unwrap().error, "later");
    let short = fixture.lease(1, "b:2");
    fixture.end(&short, Ack);
    fixture.wait(295 * SECOND);
    assert_eq!(format_leases(&fixture.pull(1, 1)), "");
    fixture.wait(5 * SECOND);
    let second = fixture.lease(1, "a:1#2");
    fixture.end(&second, Nack);
    assert_eq!(fixture.queues(), "a:1 Parked 2");
}

#[test]
fn a_consumer_without_its_workers_has_neither_leases_nor_waits() {
    let mut fixture = ConsumerFixture::with("a b", defaults());
    let leases = fixture.pull(2, 1);
    fixture.send_acks(vec![Acknowledgement {
        delay_milliseconds: Some(60_000),
        ..ack(&leases[0], Nack)
    }]);
    fixture.control(ConsumersControl::Handover);
    let mut stored = fixture.stored().unwrap();
    let keys = |stored: &raftlog_consumer_model::stored::StoredConsumer| {
        let change = stored.change(&"c".into(), None);
        change.values.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(keys(&stored), ["lb", "p", "qb", "s", "wa"]);
    stored.forget_workers();
    assert_eq!(keys(&stored), ["p", "qa", "qb", "s"]);
}
