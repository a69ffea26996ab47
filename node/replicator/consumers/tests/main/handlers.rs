//! Handlers that crash, hang or are held up, and pulls whose answers get lost.

use raftlog_consumers::Request;
use raftlog_proto::v1::LeaseAction::{Ack, Extend, Nack, Park, Release};
use raftlog_proto::v1::{self, Acknowledgement, ConsumerSettings};

use crate::rig::{Command, Rig, SECOND, ack, defaults, forced, leases_of, outcome, shown};

/// Leases expire after 10 seconds, and come again a second later.
fn with_attempts(max_attempts: u32) -> ConsumerSettings {
    ConsumerSettings {
        lease_timeout_milliseconds: Some(10_000),
        backoff_max_milliseconds: Some(1_000),
        max_attempts: Some(max_attempts),
        ..defaults()
    }
}

fn numbered_pull(rig: &mut Rig, number: u64, last_answered: u64) -> String {
    let Request::Pull(request) = rig.pulling(1, 1, 0) else {
        panic!()
    };
    shown(&leases_of(rig.ask(Request::Pull(v1::PullRequest {
        number,
        last_answered,
        ..request
    }))))
}

/// Lets all leases expire twice.
fn crash_twice(rig: &mut Rig) {
    for worker in ["first", "second"] {
        rig.be(worker, &[]).pull(10, 1);
        rig.wait(12 * SECOND);
    }
}

#[test]
fn only_the_operation_that_kills_its_worker_is_parked() {
    for max_attempts in 1..=3 {
        let mut rig = Rig::with("a b poison c d", with_attempts(max_attempts));
        let mut crashes = 0;
        while rig.status().pending_unparked > Some(0) {
            let leases = rig.be(&format!("worker-{crashes}"), &[]).pull(10, 1);
            if leases.iter().any(|lease| lease.subject == "poison") {
                crashes += 1;
                rig.wait(12 * SECOND);
            } else {
                rig.end_all(&leases, Ack);
            }
        }
        assert_eq!(crashes, max_attempts + 2);
        assert_eq!(rig.queues(), format!("poison:3 Parked {crashes}"));
    }
}

#[test]
fn each_expiry_counts_for_a_worker_without_a_name() {
    let mut rig = Rig::with("a b", with_attempts(1));
    rig.pull(10, 1);
    rig.wait(12 * SECOND);
    assert_eq!(rig.queues(), "a:1 Parked 1, b:2 Parked 1");
}

#[test]
fn a_worker_holds_one_suspect_beside_other_leases_until_it_makes_progress() {
    let mut rig = Rig::with("a b", with_attempts(0));
    crash_twice(&mut rig);
    rig.append("c a");
    let leases = rig.be("third", &[]).pull(10, 1);
    assert_eq!(shown(&leases), "a:1#3 c:3");
    assert_eq!(shown(&rig.pull(10, 1)), "");
    rig.end(&leases[0], Ack);
    assert_eq!(shown(&rig.pull(10, 1)), "b:2#3 a:4");
}

#[test]
fn one_worker_becomes_idle_for_the_last_attempt_and_runs_it_alone() {
    let mut rig = Rig::with("a", with_attempts(1));
    rig.be("first", &[]).lease(1, "a:1");
    rig.wait(12 * SECOND);
    rig.lease(1, "a:1#2");
    rig.wait(5 * SECOND);
    rig.append("b c");
    let busy = rig.be("reserved", &[]).lease(1, "b:2");
    rig.be("other", &[]).lease(1, "c:3");
    rig.wait(7 * SECOND);
    rig.append("d e");
    assert_eq!(shown(&rig.be("reserved", &[]).pull(10, 1)), "");
    rig.be("other", &[]).lease(1, "d:4");
    rig.end(&busy, Ack);
    assert_eq!(shown(&rig.be("reserved", &[]).pull(10, 1)), "a:1#3");
    assert_eq!(shown(&rig.pull(10, 1)), "");
}

#[test]
fn the_last_attempt_waits_for_an_idle_worker_for_one_lease_timeout() {
    let mut rig = Rig::with("long a", with_attempts(1));
    let long = rig.be("busy", &[]).lease(1, "long:1");
    let wait = |rig: &mut Rig, seconds| {
        for _ in 0..seconds {
            rig.wait(SECOND);
            assert!(rig.end(&long, Extend));
        }
    };
    for expected in ["a:2", "a:2#2"] {
        rig.be("dying", &[]).lease(1, expected);
        wait(&mut rig, 12);
    }
    let pull = rig.be("busy", &[]).pulling(1, 1, 60_000);
    let pull = rig.send(pull);
    wait(&mut rig, 9);
    assert!(rig.answers.is_empty());
    wait(&mut rig, 1);
    assert_eq!(shown(&leases_of(rig.answers.remove(&pull).unwrap())), "a:2#3");
}

#[test]
fn attempt_timeout_ends_a_lease_without_progress_and_bars_its_worker_until_it_answers() {
    let settings = ConsumerSettings {
        attempt_timeout_milliseconds: Some(5_000),
        ..with_attempts(0)
    };
    let mut rig = Rig::with("a a a", settings);
    let hung = rig.be("hung", &[]).lease(10, "a:1,2,3");
    rig.wait(6 * SECOND);
    let progress = Acknowledgement {
        done_through: 1,
        ..ack(&hung, Extend)
    };
    assert!(rig.tell(vec![progress.clone()]));
    for _ in 0..2 {
        rig.wait(5 * SECOND);
        assert!(!rig.tell(vec![progress.clone()]));
    }
    assert_eq!(shown(&rig.pull(1, 1)), "");
    let failing = rig.causes().oldest_failing.unwrap();
    assert_eq!((failing.attempts, &*failing.waits_for), (1, "hung"));
    assert!(failing.error.contains("attempt_timeout"), "{failing:?}");
    rig.end(&hung, Release);
    rig.lease(10, "a:2#2");
}

#[test]
fn attempt_timeout_needs_level_5() {
    let mut rig = Rig::with("", defaults());
    rig.log_time_offset = None;
    rig.fail_over();
    for (milliseconds, expected) in [(0, "OK"), (1_000, "FEATURE_UNAVAILABLE")] {
        let settings = ConsumerSettings {
            attempt_timeout_milliseconds: Some(milliseconds),
            ..defaults()
        };
        assert_eq!(outcome(rig.declare(settings)), expected);
    }
}

#[test]
fn force_ends_a_lease_and_only_other_workers_get_the_queue() {
    let commands: [(Command, &str); 2] = [
        (|rig| rig.dropping(&[1]), "a:2"),
        (|rig| rig.retrying(&["a"]), "a:1"),
    ];
    for (command, expected) in commands {
        let mut rig = Rig::with("a", defaults());
        let hung = rig.be("hung", &[]).lease(1, "a:1");
        let leased = rig.causes().longest_leased.unwrap();
        assert_eq!(leased.worker, "hung");
        assert!(leased.leased_since_micros > 0);
        assert_eq!(rig.affected(command(&rig)), 0);
        assert_eq!(rig.affected(forced(command(&rig))), 1);
        assert!(!rig.end(&hung, Extend));
        rig.append("a b");
        assert_eq!(shown(&rig.pull(10, 1)), "b:3");
        assert_eq!(rig.causes().oldest_failing.unwrap().waits_for, "hung");
        rig.be("other", &[]).lease(1, expected);
    }
}

#[test]
fn a_bar_ends_if_its_worker_starts_again_or_has_never_got_the_token() {
    for starts_again in [false, true] {
        let mut rig = Rig::with("a", defaults());
        assert_eq!(numbered_pull(rig.be("only", &[]), 1, 0), "a:1");
        rig.affected(forced(rig.retrying(&["a"])));
        if starts_again {
            assert_eq!(numbered_pull(&mut rig, 2, 1), "");
            rig.declare(defaults()).unwrap();
            assert_eq!(numbered_pull(&mut rig, 1, 0), "a:1");
        } else {
            assert_eq!(numbered_pull(&mut rig, 2, 0), "a:1");
        }
    }
}

#[test]
fn force_ends_a_lease_that_an_earlier_drop_has_left_running() {
    let mut rig = Rig::with("a a", with_attempts(0));
    let first = rig.lease(1, "a:1");
    rig.end(&first, Nack);
    rig.wait(2 * SECOND);
    rig.lease(1, "a:1#2");
    assert_eq!(rig.affected(rig.dropping(&[1])), 1);
    assert_eq!(rig.affected(forced(rig.dropping(&[1]))), 1);
    assert_eq!(rig.status().pending, Some(1));
    rig.lease(1, "a:2");
}

#[test]
fn a_queue_that_no_worker_may_take_does_not_starve_retries() {
    let mut rig = Rig::with("a b", with_attempts(0));
    let leases = rig.be("only", &[]).pull(2, 1);
    rig.affected(forced(rig.retrying(&["a"])));
    rig.end(&leases[1], Nack);
    for attempt in 2..5 {
        rig.wait(2 * SECOND);
        let retry = rig.lease(1, &format!("b:2#{attempt}"));
        rig.wait(SECOND);
        rig.end(&retry, Nack);
    }
}

#[test]
fn the_error_of_a_release_or_an_extension_is_shown_and_counts_no_attempt() {
    for action in [Release, Extend] {
        let mut rig = Rig::with("a b", with_attempts(1));
        let leases = rig.pull(2, 1);
        rig.tell(vec![Acknowledgement {
            error: "the endpoint is down".into(),
            ..ack(&leases[1], action)
        }]);
        assert_eq!(rig.status().failing, 1);
        let failing = rig.list(v1::ListQueuesRequest {
            failing: true,
            ..rig.listing()
        });
        let [queue] = &failing.queues[..] else {
            panic!("{failing:?}")
        };
        assert_eq!((queue.attempts, &*queue.error), (0, "the endpoint is down"));
    }
}

#[test]
fn pending_unparked_leaves_out_all_operations_of_parked_queues() {
    let mut rig = Rig::with("a a b", defaults());
    let leases = rig.pull(2, 1);
    rig.end(&leases[0], Park);
    rig.append("a b a");
    rig.wait(SECOND);
    for _ in 0..2 {
        let status = rig.status();
        assert_eq!((status.pending, status.pending_unparked), (Some(6), Some(2)));
        rig.fail_over();
    }
    rig.affected(rig.retrying(&[]));
    assert_eq!(rig.status().pending_unparked, Some(6));
}

#[test]
fn the_leases_of_a_pull_whose_answer_was_lost_come_again_at_once() {
    let mut rig = Rig::with("a b c", defaults());
    rig.be("worker", &[]);
    assert_eq!(numbered_pull(&mut rig, 1, 0), "a:1");
    assert_eq!(numbered_pull(&mut rig, 2, 1), "b:2");
    rig.hand_over();
    assert_eq!(numbered_pull(&mut rig, 4, 1), "c:3");
    assert_eq!(numbered_pull(&mut rig, 3, 1), "", "it was overtaken");
    assert_eq!(numbered_pull(&mut rig, 5, 4), "b:2");
}

#[test]
fn the_name_of_a_worker_is_short_and_printable() {
    let mut rig = Rig::with("", defaults());
    for (name, expected) in [
        (&*"w".repeat(64), "OK"),
        (&"w".repeat(65), "INVALID_REQUEST"),
        ("\x1b[2J", "INVALID_REQUEST"),
        ("ü", "INVALID_REQUEST"),
    ] {
        rig.be(name, &[]);
        assert_eq!(outcome(rig.declare(defaults())), expected);
        assert_eq!(outcome(rig.ask(rig.pulling(1, 1, 0))), expected);
    }
}
