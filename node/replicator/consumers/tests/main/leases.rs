//! Which leases pulls get, and what each action does.

use std::time::Duration;

use raftlog_consumer_model::calls::Request;
use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park, Release};
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{Acknowledgement, ConsumerSettings, Lease, PullRequest};

use crate::rig::{ConsumerFixture, SECOND, ack, defaults, format_leases, leases_of, outcome};

fn limited(max_attempts: u32) -> ConsumerSettings {
    ConsumerSettings {
        max_attempts: Some(max_attempts),
        ..defaults()
    }
}

fn awaited(fixture: &mut ConsumerFixture, max_operations: u32) -> Vec<Lease> {
    leases_of(fixture.call(fixture.pull_request(1, max_operations, 60_000)))
}

#[test]
fn each_action_has_its_effect_with_and_without_done_through() {
    for (action, done_through, queues, pending, next) in [
        (Ack, 0, "a:4 Ready 0", 1, "a:4"),
        (Ack, 1, "a:4 Ready 0", 1, "a:4"),
        (Nack, 0, "a:1 Waiting 1", 4, "a:1#2"),
        (Nack, 1, "a:2 Waiting 1", 3, "a:2#2"),
        (Nack, 99, "a:4 Ready 0", 1, "a:4"),
        (Park, 0, "a:1 Parked 1", 4, ""),
        (Park, 2, "a:3 Parked 1", 2, ""),
        (Release, 0, "a:1 Ready 0", 4, "a:1,2,3,4"),
        (Release, 1, "a:2 Ready 0", 3, "a:2,3,4"),
        (Extend, 0, "a:1 Leased 0", 4, ""),
        (Extend, 2, "a:3 Leased 0", 2, ""),
    ] {
        let mut fixture = ConsumerFixture::with("a a a a", defaults());
        let lease = fixture.lease(3, "a:1,2,3");
        assert_eq!(fixture.pull(10, 10), [], "a queue has one lease at a time");
        assert!(fixture.send_acks(vec![Acknowledgement {
            done_through,
            ..ack(&lease, action)
        }]));
        let seen = (fixture.queues(), fixture.progress());
        assert_eq!(seen, (queues.into(), (4, pending)), "{action:?} {done_through}");
        fixture.wait(2 * SECOND);
        assert_eq!(
            format_leases(&fixture.pull(10, 10)),
            next,
            "{action:?} {done_through}"
        );
    }
}

#[test]
fn the_token_of_an_expired_lease_works_and_its_failure_counts_once() {
    for (actions, done_through, queues, pending) in [
        (&[][..], 0, "a:1 Ready 1", 2),
        (&[Ack], 0, "", 0),
        (&[Nack], 0, "a:1 Waiting 1", 2),
        (&[Park], 0, "a:1 Parked 1", 2),
        (&[Release], 0, "a:1 Ready 1", 2),
        (&[Extend], 0, "a:1 Leased 1", 2),
        (&[Extend], 1, "a:3 Leased 0", 1),
        (&[Extend, Nack], 0, "a:1 Waiting 1", 2),
        (&[Extend, Nack], 1, "a:3 Waiting 1", 1),
    ] {
        let mut fixture = ConsumerFixture::with("a $x a", defaults());
        let lease = fixture.lease(10, "a:1,3");
        fixture.wait(32 * SECOND);
        assert!(
            fixture.list(fixture.list_request()).queues[0]
                .error
                .contains("expired")
        );
        for action in actions {
            assert!(fixture.send_acks(vec![Acknowledgement {
                done_through,
                ..ack(&lease, *action)
            }]));
        }
        let seen = (fixture.queues(), fixture.progress());
        assert_eq!(seen, (queues.into(), (3, pending)), "{actions:?} {done_through}");
    }
}

#[test]
fn a_token_is_lost_only_after_another_lease_leader_drop_or_reset() {
    type FixtureAction = fn(&mut ConsumerFixture);
    let cases: [(FixtureAction, bool); 5] = [
        (
            |fixture| assert_eq!(fixture.affected(fixture.retry_request(&[])), 1),
            true,
        ),
        (
            |fixture| assert_eq!(format_leases(&awaited(fixture, 1)), "a:1#2"),
            false,
        ),
        (
            |fixture| assert_eq!(fixture.affected(fixture.drop_request(&[1])), 1),
            false,
        ),
        (
            |fixture| assert_eq!(outcome(fixture.call(fixture.reset_request(At::Index(1)))), "OK"),
            false,
        ),
        (ConsumerFixture::fail_over, false),
    ];
    for (number, (happen, works)) in cases.into_iter().enumerate() {
        let mut fixture = ConsumerFixture::with("a a", defaults());
        let lease = fixture.lease(1, "a:1");
        fixture.wait(30 * SECOND);
        happen(&mut fixture);
        if !works {
            fixture.pull(1, 1);
        }
        let before = fixture.progress().1;
        assert_eq!(fixture.end(&lease, Ack), works, "case {number}");
        assert_eq!(fixture.progress().1, before - u64::from(works), "case {number}");
    }
}

#[test]
fn only_an_ack_can_be_repeated_and_a_lost_token_spoils_no_other() {
    let mut fixture = ConsumerFixture::with("a b c a", defaults());
    let leases = fixture.pull(3, 1);
    assert!(fixture.end(&leases[0], Ack) && fixture.end(&leases[1], Park));
    fixture.lease(1, "a:4");
    assert!(fixture.end(&leases[0], Ack) && !fixture.end(&leases[0], Nack));
    assert!(!fixture.send_acks(vec![ack(&leases[1], Ack), ack(&leases[2], Ack)]));
    assert_eq!(fixture.queues(), "b:2 Parked 1, a:4 Leased 0");
}

#[test]
fn extend_begins_the_timeout_again() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    let lease = fixture.lease(1, "a:1");
    fixture.wait(29 * SECOND);
    fixture.end(&lease, Extend);
    fixture.wait(29 * SECOND);
    assert_eq!(fixture.queues(), "a:1 Leased 0");
    fixture.wait(SECOND);
    assert_eq!(fixture.queues(), "a:1 Waiting 1");
}

#[test]
fn the_backoff_doubles_with_jitter_unless_a_nack_has_a_delay() {
    let mut fixture = ConsumerFixture::with(
        "a",
        ConsumerSettings {
            backoff_max_milliseconds: Some(8_000),
            ..defaults()
        },
    );
    let mut lease = fixture.lease(1, "a:1");
    let mut waits = Vec::new();
    for (delay_milliseconds, expected) in [
        (None, 1_000..=1_250),
        (None, 1_500..=2_500),
        (None, 3_000..=5_000),
        (None, 6_000..=8_000),
        (None, 6_000..=8_000),
        (Some(0), 0..=0),
        (Some(50_000), 50_000..=50_000),
    ] {
        let failed = fixture.now;
        let attempt = lease.attempt;
        fixture.send_acks(vec![Acknowledgement {
            delay_milliseconds,
            ..ack(&lease, Nack)
        }]);
        lease = awaited(&mut fixture, 1).remove(0);
        waits.push((fixture.now - failed).as_millis());
        assert!(expected.contains(waits.last().unwrap()), "{waits:?}");
        assert_eq!(lease.attempt, attempt + 1);
    }
    assert_ne!(waits[3], waits[4]);
}

#[test]
fn after_a_failure_single_operations_decide_which_is_blamed() {
    let mut fixture = ConsumerFixture::with("a a a a a", limited(2));
    for (expected, action) in [
        ("a:1,2,3", Nack),
        ("a:1#2", Nack),
        ("a:1#3", Ack),
        ("a:2", Nack),
        ("a:2#2", Nack),
    ] {
        let leases = awaited(&mut fixture, 3);
        assert_eq!(format_leases(&leases), expected);
        fixture.end_all(&leases, action);
    }
    assert_eq!(fixture.queues(), "a:2 Parked 2");
    assert_eq!(fixture.affected(fixture.retry_request(&["a"])), 1);
    for expected in ["a:2", "a:3", "a:4,5"] {
        let lease = fixture.lease(3, expected);
        fixture.end(&lease, Ack);
    }
}

#[test]
fn leases_alternate_between_new_queues_and_those_that_were_ready_longest() {
    for (subjects, action, expected) in [
        ("a a a b b c", Ack, "a:1 a:2 b:4 a:3 c:6 b:5"),
        ("a b c", Release, "a:1 b:2 c:3 a:1 b:2 c:3"),
    ] {
        let mut fixture = ConsumerFixture::with(subjects, defaults());
        let mut all = Vec::new();
        for _ in 0..6 {
            let leases = fixture.pull(1, 1);
            fixture.end_all(&leases, action);
            all.extend(leases);
        }
        assert_eq!(format_leases(&all), expected);
    }
}

#[test]
fn a_full_cache_does_not_hide_a_subject_behind_a_hanging_one() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        cache_bytes: 64 << 10,
        ..ConsumerLimits::default()
    });
    let round: String = (0..200).map(|number| format!("s{number} ")).collect();
    fixture.append(&round.repeat(30));
    fixture.declare(defaults()).unwrap();
    let all = fixture.pull_all(201, 1);
    fixture.append("hangs");
    fixture.lease(1, "hangs:6001");
    fixture.end_all(&all, Ack);
    fixture.append("hangs hangs new");
    let leases_before = (0..20).position(|_| {
        let leases = fixture.pull(1, 1);
        fixture.end_all(&leases, Ack);
        leases[0].subject == "new"
    });
    assert!(leases_before.is_some());
}

#[test]
fn retries_get_at_most_a_quarter_of_the_leased_time_while_first_attempts_wait() {
    let settings = ConsumerSettings {
        backoff_max_milliseconds: Some(1),
        ..defaults()
    };
    let mut fixture = ConsumerFixture::with(&format!("x y z {}", "a b ".repeat(400)), settings);
    let mut first_attempts = Duration::ZERO;
    let mut retries = Duration::ZERO;
    for _ in 0..700 {
        let lease = fixture.pull(1, 1).remove(0);
        let (takes, action) = if *lease.subject >= *"x" {
            (10 * SECOND, Nack)
        } else {
            (SECOND, Ack)
        };
        *(if lease.attempt > 1 {
            &mut retries
        } else {
            &mut first_attempts
        }) += takes;
        fixture.wait(takes);
        fixture.end(&lease, action);
    }
    let share = retries.div_duration_f64(retries + first_attempts);
    assert!((0.2..0.26).contains(&share), "{share}");
}

#[test]
fn waiting_pulls_are_served_in_order_unless_their_client_has_gone() {
    let mut fixture = ConsumerFixture::with("", defaults());
    let began = fixture.now;
    let pulls: Vec<_> = (0..256)
        .map(|_| fixture.send(fixture.pull_request(1, 1, 5_000)))
        .collect();
    assert_eq!(
        outcome(fixture.call(fixture.pull_request(1, 1, 5_000))),
        "BACKPRESSURE"
    );
    fixture.core.cancel(pulls[1]);
    fixture.append("a b");
    for (at, expected, waited) in [(0, "a:1", 0), (2, "b:2", 0), (3, "", 5)] {
        assert_eq!(
            format_leases(&leases_of(fixture.await_response(pulls[at]))),
            expected
        );
        assert_eq!(fixture.now - began, waited * SECOND);
    }
    assert!(!fixture.responses.contains_key(&pulls[1]));
}

#[test]
fn an_answer_ends_at_its_size_but_has_an_operation() {
    let mut fixture = ConsumerFixture::with("", defaults());
    fixture.data = vec![0; 900 << 10].into();
    fixture.append("a b c d e f g");
    let request = PullRequest {
        name: "c".into(),
        leases: 10,
        max_bytes: 1,
        ..Default::default()
    };
    assert_eq!(
        format_leases(&leases_of(fixture.call(Request::Pull(request)))),
        "a:1"
    );
    let leases = fixture.pull(10, 10);
    assert!((1..=4).contains(&leases.len()), "{}", format_leases(&leases));
}

#[test]
fn invalid_pulls_and_acks_change_nothing() {
    let mut fixture = ConsumerFixture::with("a b", defaults());
    let good = ack(&fixture.lease(1, "a:1"), Ack);
    let beside_good = |bad| fixture.ack_request(vec![good.clone(), bad]);
    for request in [
        fixture.pull_request(1_025, 1, 0),
        fixture.pull_request(1, 1_025, 0),
        fixture.pull_request(1, 1, 60_001),
        fixture.ack_request(vec![good.clone(); 4_097]),
        beside_good(Acknowledgement::default()),
        beside_good(Acknowledgement {
            action: 5,
            ..good.clone()
        }),
        beside_good(Acknowledgement {
            delay_milliseconds: Some(3_600_001),
            ..good.clone()
        }),
    ] {
        assert_eq!(outcome(fixture.call(request)), "INVALID_REQUEST");
    }
    assert_eq!(
        (fixture.queues(), fixture.progress()),
        ("a:1 Leased 0".into(), (1, 2))
    );
}
