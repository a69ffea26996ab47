//! Handlers that crash, hang or are blocked, and pulls whose responses get lost.

use raftlog_consumer_model::calls::Request;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park, Release};
use raftlog_proto::v1::{self, Acknowledgement, ConsumerSettings};

use crate::rig::{
    CommandFactory, ConsumerFixture, SECOND, ack, defaults, forced, format_leases, leases_of, outcome,
};

/// Leases expire after 10 seconds, and come again a second later.
fn with_attempts(max_attempts: u32) -> ConsumerSettings {
    ConsumerSettings {
        lease_timeout_milliseconds: Some(10_000),
        backoff_max_milliseconds: Some(1_000),
        max_attempts: Some(max_attempts),
        ..defaults()
    }
}

fn numbered_pull(fixture: &mut ConsumerFixture, number: u64, last_answered: u64) -> String {
    let Request::Pull(request) = fixture.pull_request(1, 1, 0) else {
        panic!()
    };
    format_leases(&leases_of(fixture.call(Request::Pull(v1::PullRequest {
        number,
        last_answered,
        ..request
    }))))
}

/// Lets all leases expire twice.
fn crash_twice(fixture: &mut ConsumerFixture) {
    for worker in ["first", "second"] {
        fixture.as_worker(worker, &[]).pull(10, 1);
        fixture.wait(12 * SECOND);
    }
}

#[test]
fn only_the_operation_that_kills_its_worker_is_parked() {
    for max_attempts in 1..=3 {
        let mut fixture = ConsumerFixture::with("a b poison c d", with_attempts(max_attempts));
        let mut crashes = 0;
        while fixture.status().pending_unparked > Some(0) {
            let leases = fixture.as_worker(&format!("worker-{crashes}"), &[]).pull(10, 1);
            if leases.iter().any(|lease| lease.subject == "poison") {
                crashes += 1;
                fixture.wait(12 * SECOND);
            } else {
                fixture.end_all(&leases, Ack);
            }
        }
        assert_eq!(crashes, max_attempts + 2);
        assert_eq!(fixture.queues(), format!("poison:3 Parked {crashes}"));
    }
}

#[test]
fn each_expiry_counts_for_a_worker_without_a_name() {
    let mut fixture = ConsumerFixture::with("a b", with_attempts(1));
    fixture.pull(10, 1);
    fixture.wait(12 * SECOND);
    assert_eq!(fixture.queues(), "a:1 Parked 1, b:2 Parked 1");
}

#[test]
fn a_worker_holds_one_suspect_beside_other_leases_until_it_makes_progress() {
    let mut fixture = ConsumerFixture::with("a b", with_attempts(0));
    crash_twice(&mut fixture);
    fixture.append("c a");
    let leases = fixture.as_worker("third", &[]).pull(10, 1);
    assert_eq!(format_leases(&leases), "a:1#3 c:3");
    assert_eq!(format_leases(&fixture.pull(10, 1)), "");
    fixture.end(&leases[0], Ack);
    assert_eq!(format_leases(&fixture.pull(10, 1)), "b:2#3 a:4");
}

#[test]
fn one_worker_becomes_idle_for_the_last_attempt_and_runs_it_alone() {
    let mut fixture = ConsumerFixture::with("a", with_attempts(1));
    fixture.as_worker("first", &[]).lease(1, "a:1");
    fixture.wait(12 * SECOND);
    fixture.lease(1, "a:1#2");
    fixture.wait(5 * SECOND);
    fixture.append("b c");
    let busy = fixture.as_worker("reserved", &[]).lease(1, "b:2");
    fixture.as_worker("other", &[]).lease(1, "c:3");
    fixture.wait(7 * SECOND);
    fixture.append("d e");
    assert_eq!(format_leases(&fixture.as_worker("reserved", &[]).pull(10, 1)), "");
    fixture.as_worker("other", &[]).lease(1, "d:4");
    fixture.end(&busy, Ack);
    assert_eq!(
        format_leases(&fixture.as_worker("reserved", &[]).pull(10, 1)),
        "a:1#3"
    );
    assert_eq!(format_leases(&fixture.pull(10, 1)), "");
}

#[test]
fn the_last_attempt_waits_for_an_idle_worker_for_one_lease_timeout() {
    let mut fixture = ConsumerFixture::with("long a", with_attempts(1));
    let long = fixture.as_worker("busy", &[]).lease(1, "long:1");
    let wait = |fixture: &mut ConsumerFixture, seconds| {
        for _ in 0..seconds {
            fixture.wait(SECOND);
            assert!(fixture.end(&long, Extend));
        }
    };
    for expected in ["a:2", "a:2#2"] {
        fixture.as_worker("dying", &[]).lease(1, expected);
        wait(&mut fixture, 12);
    }
    let pull = fixture.as_worker("busy", &[]).pull_request(1, 1, 60_000);
    let pull = fixture.send(pull);
    wait(&mut fixture, 9);
    assert!(fixture.responses.is_empty());
    wait(&mut fixture, 1);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&pull).unwrap())),
        "a:2#3"
    );
}

#[test]
fn attempt_timeout_ends_a_lease_without_progress_and_bars_its_worker_until_it_answers() {
    let settings = ConsumerSettings {
        attempt_timeout_milliseconds: Some(5_000),
        ..with_attempts(0)
    };
    let mut fixture = ConsumerFixture::with("a a a", settings);
    let hung = fixture.as_worker("hung", &[]).lease(10, "a:1,2,3");
    fixture.wait(6 * SECOND);
    let progress = Acknowledgement {
        done_through: 1,
        ..ack(&hung, Extend)
    };
    assert!(fixture.send_acks(vec![progress.clone()]));
    for _ in 0..2 {
        fixture.wait(5 * SECOND);
        assert!(!fixture.send_acks(vec![progress.clone()]));
    }
    assert_eq!(format_leases(&fixture.pull(1, 1)), "");
    let failing = fixture.causes().oldest_failing.unwrap();
    assert_eq!((failing.attempts, &*failing.waits_for), (1, "hung"));
    assert!(failing.error.contains("attempt_timeout"), "{failing:?}");
    fixture.end(&hung, Release);
    fixture.lease(10, "a:2#2");
}

#[test]
fn force_ends_a_lease_and_only_other_workers_get_the_queue() {
    let commands: [(CommandFactory, &str); 2] = [
        (|fixture| fixture.drop_request(&[1]), "a:2"),
        (|fixture| fixture.retry_request(&["a"]), "a:1"),
    ];
    for (command, expected) in commands {
        let mut fixture = ConsumerFixture::with("a", defaults());
        let hung = fixture.as_worker("hung", &[]).lease(1, "a:1");
        let leased = fixture.causes().longest_leased.unwrap();
        assert_eq!(leased.worker, "hung");
        assert!(leased.leased_since_micros > 0);
        assert_eq!(fixture.affected(command(&fixture)), 0);
        assert_eq!(fixture.affected(forced(command(&fixture))), 1);
        assert!(!fixture.end(&hung, Extend));
        fixture.append("a b");
        assert_eq!(format_leases(&fixture.pull(10, 1)), "b:3");
        assert_eq!(fixture.causes().oldest_failing.unwrap().waits_for, "hung");
        fixture.as_worker("other", &[]).lease(1, expected);
    }
}

#[test]
fn a_bar_ends_if_its_worker_starts_again_or_has_never_got_the_token() {
    for starts_again in [false, true] {
        let mut fixture = ConsumerFixture::with("a", defaults());
        assert_eq!(numbered_pull(fixture.as_worker("only", &[]), 1, 0), "a:1");
        fixture.affected(forced(fixture.retry_request(&["a"])));
        if starts_again {
            assert_eq!(numbered_pull(&mut fixture, 2, 1), "");
            fixture.declare(defaults()).unwrap();
            assert_eq!(numbered_pull(&mut fixture, 1, 0), "a:1");
        } else {
            assert_eq!(numbered_pull(&mut fixture, 2, 0), "a:1");
        }
    }
}

#[test]
fn force_ends_a_lease_that_an_earlier_drop_has_left_running() {
    let mut fixture = ConsumerFixture::with("a a", with_attempts(0));
    let first = fixture.lease(1, "a:1");
    fixture.end(&first, Nack);
    fixture.wait(2 * SECOND);
    fixture.lease(1, "a:1#2");
    assert_eq!(fixture.affected(fixture.drop_request(&[1])), 1);
    assert_eq!(fixture.affected(forced(fixture.drop_request(&[1]))), 1);
    assert_eq!(fixture.status().pending, Some(1));
    fixture.lease(1, "a:2");
}

#[test]
fn a_queue_that_no_worker_may_take_does_not_starve_retries() {
    let mut fixture = ConsumerFixture::with("a b", with_attempts(0));
    let leases = fixture.as_worker("only", &[]).pull(2, 1);
    fixture.affected(forced(fixture.retry_request(&["a"])));
    fixture.end(&leases[1], Nack);
    for attempt in 2..5 {
        fixture.wait(2 * SECOND);
        let retry = fixture.lease(1, &format!("b:2#{attempt}"));
        fixture.wait(SECOND);
        fixture.end(&retry, Nack);
    }
}

#[test]
fn the_error_of_a_release_or_an_extension_is_shown_and_counts_no_attempt() {
    for action in [Release, Extend] {
        let mut fixture = ConsumerFixture::with("a b", with_attempts(1));
        let leases = fixture.pull(2, 1);
        fixture.send_acks(vec![Acknowledgement {
            error: "the endpoint is down".into(),
            ..ack(&leases[1], action)
        }]);
        assert_eq!(fixture.status().failing, 1);
        let failing = fixture.list(v1::ListQueuesRequest {
            failing: true,
            ..fixture.list_request()
        });
        let [queue] = &failing.queues[..] else {
            panic!("{failing:?}")
        };
        assert_eq!((queue.attempts, &*queue.error), (0, "the endpoint is down"));
    }
}

#[test]
fn pending_unparked_leaves_out_all_operations_of_parked_queues() {
    let mut fixture = ConsumerFixture::with("a a b", defaults());
    let leases = fixture.pull(2, 1);
    fixture.end(&leases[0], Park);
    fixture.append("a b a");
    fixture.wait(SECOND);
    for _ in 0..2 {
        let status = fixture.status();
        assert_eq!((status.pending, status.pending_unparked), (Some(6), Some(2)));
        fixture.fail_over();
    }
    fixture.affected(fixture.retry_request(&[]));
    assert_eq!(fixture.status().pending_unparked, Some(6));
}

#[test]
fn the_leases_of_a_pull_whose_answer_was_lost_come_again_at_once() {
    let mut fixture = ConsumerFixture::with("a b c", defaults());
    fixture.as_worker("worker", &[]);
    assert_eq!(numbered_pull(&mut fixture, 1, 0), "a:1");
    assert_eq!(numbered_pull(&mut fixture, 2, 1), "b:2");
    fixture.hand_over();
    assert_eq!(numbered_pull(&mut fixture, 4, 1), "c:3");
    assert_eq!(numbered_pull(&mut fixture, 3, 1), "", "it was overtaken");
    assert_eq!(numbered_pull(&mut fixture, 5, 4), "b:2");
}

#[test]
fn the_name_of_a_worker_is_short_and_printable() {
    let mut fixture = ConsumerFixture::with("", defaults());
    for (name, expected) in [
        (&*"w".repeat(64), "OK"),
        (&"w".repeat(65), "INVALID_REQUEST"),
        ("\x1b[2J", "INVALID_REQUEST"),
        ("ü", "INVALID_REQUEST"),
    ] {
        fixture.as_worker(name, &[]);
        assert_eq!(outcome(fixture.declare(defaults())), expected);
        assert_eq!(outcome(fixture.call(fixture.pull_request(1, 1, 0))), expected);
    }
}
