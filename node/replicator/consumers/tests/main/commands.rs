//! Commands take effect when they are committed.

use raftlog_proto::v1::LeaseAction::{Ack, Nack, Park};
use raftlog_proto::v1::consumer_start::At;
use raftlog_replicate_log::ConsumersControl;

use crate::rig::{
    CommandFactory, ConsumerFixture, SECOND, defaults, filtered, format_leases, leases_of, outcome,
};

/// Each kind of command, with the leases after it.
const COMMANDS: [(CommandFactory, &str); 5] = [
    (|fixture| fixture.retry_request(&[]), "a:1"),
    (|fixture| fixture.drop_request(&[1]), "a:2"),
    (|fixture| fixture.reset_request(At::Index(2)), "a:2"),
    (
        |fixture| fixture.update_request(filtered(&["a", "b"], &[])),
        "b:3",
    ),
    (ConsumerFixture::delete_request, "NO_SUCH_CONSUMER"),
];

/// The queue `a` is parked at 1, and the position is 2.
fn parked() -> ConsumerFixture {
    let mut fixture = ConsumerFixture::with("a a", filtered(&["a"], &["b/"]));
    let lease = fixture.lease(1, "a:1");
    fixture.end(&lease, Park);
    fixture.wait(SECOND);
    fixture
}

fn pulled(fixture: &mut ConsumerFixture) -> String {
    let response = fixture.call(fixture.pull_request(10, 1, 0));
    response.map_or_else(
        |rejection| rejection.reason().into(),
        |it| format_leases(&leases_of(Ok(it))),
    )
}

#[test]
fn a_command_is_answered_and_takes_effect_when_it_is_committed() {
    for (command, expected) in COMMANDS {
        let mut fixture = parked();
        fixture.commits = false;
        let id = fixture.send(command(&fixture));
        fixture.append("b");
        let view = fixture.send(fixture.get_request());
        let pull = fixture.send(fixture.pull_request(1, 1, 20_000));
        fixture.wait(5 * SECOND);
        assert!(fixture.responses.is_empty(), "{:?}", fixture.responses);
        fixture.commits = true;
        fixture.settle();
        assert_eq!(outcome(fixture.await_response(id)), "OK");
        assert_eq!(
            outcome(fixture.await_response(view)),
            outcome(fixture.await_response(pull))
        );
        fixture.fail_over();
        assert_eq!(pulled(&mut fixture), expected);
    }
}

#[test]
fn a_command_that_is_never_committed_has_no_effect() {
    for (command, _) in COMMANDS {
        let mut fixture = parked();
        fixture.commits = false;
        let id = fixture.send(command(&fixture));
        fixture.wait(SECOND);
        fixture.fail_over();
        assert_eq!(outcome(fixture.await_response(id)), "LEADERSHIP_LOST");
        assert_eq!(fixture.queues(), "a:1 Parked 1");
    }
}

#[test]
fn while_the_log_is_full_workers_go_on_and_commands_are_refused() {
    let mut fixture = parked();
    fixture.control(ConsumersControl::Full(true));
    let before = fixture.checkpoints.len();
    for (command, _) in COMMANDS {
        assert_eq!(outcome(fixture.call(command(&fixture))), "BACKPRESSURE");
    }
    assert_eq!(outcome(fixture.declare(defaults())), "OK");
    fixture.append("b/1");
    let lease = fixture.lease(1, "b/1:3");
    assert!(fixture.end(&lease, Ack));
    fixture.wait(100 * SECOND);
    assert_eq!(fixture.checkpoints.len(), before);
    fixture.control(ConsumersControl::Full(false));
    assert_eq!(fixture.stored().unwrap().position.0, 3);
}

#[test]
fn an_uncommitted_command_holds_up_only_the_answers_about_its_consumer() {
    let mut fixture = parked();
    let first = std::mem::replace(&mut fixture.name, "second".into());
    fixture.commits = false;
    let held = [
        fixture.send(fixture.declare_request(defaults())),
        fixture.send(fixture.get_request()),
    ];
    fixture.name = first;
    assert_eq!(outcome(fixture.declare(defaults())), "OK");
    fixture.wait(SECOND);
    assert!(!held.iter().any(|id| fixture.responses.contains_key(id)));
}

#[test]
fn a_late_release_and_another_filter_leave_a_queue_parked() {
    let settings = |prefixes| raftlog_proto::v1::ConsumerSettings {
        order: raftlog_proto::v1::ConsumerOrder::Log.into(),
        max_attempts: Some(1),
        ..filtered(&["a"], prefixes)
    };
    let mut fixture = ConsumerFixture::with("a a", settings(&[]));
    let lease = fixture.pull(1, 1).remove(0);
    fixture.wait(31 * SECOND);
    assert!(fixture.end(&lease, raftlog_proto::v1::LeaseAction::Release));
    assert_eq!(fixture.status().parked, 1);
    fixture.call(fixture.update_request(settings(&["b/"]))).unwrap();
    assert_eq!(fixture.status().parked, 1);
}

#[test]
fn a_drop_gives_the_queue_to_nobody_while_its_lease_runs() {
    for action in [Ack, Nack, Park] {
        let mut fixture = ConsumerFixture::with("a a", defaults());
        let first = fixture.lease(1, "a:1");
        fixture.end(&first, Nack);
        fixture.wait(2 * SECOND);
        let running = fixture.lease(1, "a:1#2");
        assert_eq!(fixture.affected(fixture.drop_request(&[1])), 1);
        assert_eq!(fixture.progress(), (2, 1));
        assert_eq!(pulled(&mut fixture), "");
        assert!(fixture.end(&running, action));
        assert_eq!(pulled(&mut fixture), "a:2");
    }
}

#[test]
fn retry_forgives_a_queue_whose_backoff_has_ended() {
    let mut fixture = ConsumerFixture::with("a", defaults());
    let lease = fixture.lease(1, "a:1");
    fixture.end(&lease, Nack);
    fixture.wait(10 * SECOND);
    assert_eq!(fixture.affected(fixture.retry_request(&[])), 1);
    assert_eq!(fixture.lease(1, "a:1").attempt, 1);
}

#[test]
fn retry_and_drop_apply_only_to_queues_that_have_failed() {
    let mut fixture = ConsumerFixture::with("a b c a b", defaults());
    let leases = fixture.pull(3, 1);
    fixture.end(&leases[0], Park);
    fixture.end(&leases[1], Nack);
    assert_eq!(fixture.affected(fixture.drop_request(&[3, 4, 99])), 0);
    assert_eq!(fixture.affected(fixture.retry_request(&["b", "c", "x"])), 1);
    assert_eq!(fixture.queues(), "a:1 Parked 1, b:2 Ready 0, c:3 Leased 0");
    for expected in [1, 0] {
        assert_eq!(fixture.affected(fixture.drop_request(&[1])), expected);
        assert_eq!(fixture.progress(), (5, 4));
    }
    assert_eq!(format_leases(&fixture.pull(10, 1)), "b:2 a:4");
}

#[test]
fn a_dropped_last_operation_leaves_no_row() {
    let mut fixture = ConsumerFixture::with("a $x", defaults());
    let lease = fixture.lease(1, "a:1");
    fixture.end(&lease, Park);
    fixture.affected(fixture.drop_request(&[1]));
    fixture.fail_over();
    assert_eq!(fixture.queues(), "");
}

#[test]
fn a_consumer_that_is_created_again_begins_anew_and_deleting_ends_pulls() {
    let mut fixture = parked();
    let pull = fixture.send(fixture.pull_request(1, 1, 20_000));
    let requests = [
        fixture.declare_request(filtered(&["a"], &["b/"])),
        fixture.delete_request(),
        fixture.declare_request(defaults()),
    ];
    let calls = requests.map(|request| fixture.send(request));
    assert_eq!(calls.map(|id| outcome(fixture.await_response(id))), ["OK"; 3]);
    assert_eq!(outcome(fixture.await_response(pull)), "NO_SUCH_CONSUMER");
    fixture.fail_over();
    fixture.lease(10, "a:1,2");
}
