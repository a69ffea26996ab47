//! Commands take effect when they are committed.

use raftlog_proto::v1::LeaseAction::{Ack, Nack, Park};
use raftlog_proto::v1::consumer_start::At;
use raftlog_replicate_log::ConsumersControl;

use crate::rig::{Command, Rig, SECOND, defaults, filtered, leases_of, outcome, shown};

/// Each kind of command, with the leases after it.
const COMMANDS: [(Command, &str); 5] = [
    (|rig| rig.retrying(&[]), "a:1"),
    (|rig| rig.dropping(&[1]), "a:2"),
    (|rig| rig.resetting(At::Index(2)), "a:2"),
    (|rig| rig.updating(filtered(&["a", "b"], &[])), "b:3"),
    (Rig::deleting, "NO_SUCH_CONSUMER"),
];

/// The queue `a` is parked at 1, and the position is 2.
fn parked() -> Rig {
    let mut rig = Rig::with("a a", filtered(&["a"], &["b/"]));
    let lease = rig.lease(1, "a:1");
    rig.end(&lease, Park);
    rig.wait(SECOND);
    rig
}

fn pulled(rig: &mut Rig) -> String {
    let answer = rig.ask(rig.pulling(10, 1, 0));
    answer.map_or_else(|refusal| refusal.reason().into(), |it| shown(&leases_of(Ok(it))))
}

#[test]
fn a_command_is_answered_and_takes_effect_when_it_is_committed() {
    for (command, expected) in COMMANDS {
        let mut rig = parked();
        rig.commits = false;
        let id = rig.send(command(&rig));
        rig.append("b");
        let view = rig.send(rig.getting());
        let pull = rig.send(rig.pulling(1, 1, 20_000));
        rig.wait(5 * SECOND);
        assert!(rig.answers.is_empty(), "{:?}", rig.answers);
        rig.commits = true;
        rig.settle();
        assert_eq!(outcome(rig.answer(id)), "OK");
        assert_eq!(outcome(rig.answer(view)), outcome(rig.answer(pull)));
        rig.fail_over();
        assert_eq!(pulled(&mut rig), expected);
    }
}

#[test]
fn a_command_that_is_never_committed_has_no_effect() {
    for (command, _) in COMMANDS {
        let mut rig = parked();
        rig.commits = false;
        let id = rig.send(command(&rig));
        rig.wait(SECOND);
        rig.fail_over();
        assert_eq!(outcome(rig.answer(id)), "LEADERSHIP_LOST");
        assert_eq!(rig.queues(), "a:1 Parked 1");
    }
}

#[test]
fn while_the_log_is_full_workers_go_on_and_commands_are_refused() {
    let mut rig = parked();
    rig.control(ConsumersControl::Full(true));
    let before = rig.checkpoints.len();
    for (command, _) in COMMANDS {
        assert_eq!(outcome(rig.ask(command(&rig))), "BACKPRESSURE");
    }
    assert_eq!(outcome(rig.declare(defaults())), "OK");
    rig.append("b/1");
    let lease = rig.lease(1, "b/1:3");
    assert!(rig.end(&lease, Ack));
    rig.wait(100 * SECOND);
    assert_eq!(rig.checkpoints.len(), before);
    rig.control(ConsumersControl::Full(false));
    assert_eq!(rig.stored().unwrap().position.0, 3);
}

#[test]
fn an_uncommitted_command_holds_up_only_the_answers_about_its_consumer() {
    let mut rig = parked();
    let first = std::mem::replace(&mut rig.name, "second".into());
    rig.commits = false;
    let held = [rig.send(rig.declaring(defaults())), rig.send(rig.getting())];
    rig.name = first;
    assert_eq!(outcome(rig.declare(defaults())), "OK");
    rig.wait(SECOND);
    assert!(!held.iter().any(|id| rig.answers.contains_key(id)));
}

#[test]
fn a_late_release_and_another_filter_leave_a_queue_parked() {
    let settings = |prefixes| raftlog_proto::v1::ConsumerSettings {
        order: raftlog_proto::v1::ConsumerOrder::Log.into(),
        max_attempts: Some(1),
        ..filtered(&["a"], prefixes)
    };
    let mut rig = Rig::with("a a", settings(&[]));
    let lease = rig.pull(1, 1).remove(0);
    rig.wait(31 * SECOND);
    assert!(rig.end(&lease, raftlog_proto::v1::LeaseAction::Release));
    assert_eq!(rig.status().parked, 1);
    rig.ask(rig.updating(settings(&["b/"]))).unwrap();
    assert_eq!(rig.status().parked, 1);
}

#[test]
fn a_drop_gives_the_queue_to_nobody_while_its_lease_runs() {
    for action in [Ack, Nack, Park] {
        let mut rig = Rig::with("a a", defaults());
        let first = rig.lease(1, "a:1");
        rig.end(&first, Nack);
        rig.wait(2 * SECOND);
        let running = rig.lease(1, "a:1#2");
        assert_eq!(rig.affected(rig.dropping(&[1])), 1);
        assert_eq!(rig.progress(), (2, 1));
        assert_eq!(pulled(&mut rig), "");
        assert!(rig.end(&running, action));
        assert_eq!(pulled(&mut rig), "a:2");
    }
}

#[test]
fn retry_forgives_a_queue_whose_backoff_has_ended() {
    let mut rig = Rig::with("a", defaults());
    let lease = rig.lease(1, "a:1");
    rig.end(&lease, Nack);
    rig.wait(10 * SECOND);
    assert_eq!(rig.affected(rig.retrying(&[])), 1);
    assert_eq!(rig.lease(1, "a:1").attempt, 1);
}

#[test]
fn retry_and_drop_apply_only_to_queues_that_have_failed() {
    let mut rig = Rig::with("a b c a b", defaults());
    let leases = rig.pull(3, 1);
    rig.end(&leases[0], Park);
    rig.end(&leases[1], Nack);
    assert_eq!(rig.affected(rig.dropping(&[3, 4, 99])), 0);
    assert_eq!(rig.affected(rig.retrying(&["b", "c", "x"])), 1);
    assert_eq!(rig.queues(), "a:1 Parked 1, b:2 Ready 0, c:3 Leased 0");
    for expected in [1, 0] {
        assert_eq!(rig.affected(rig.dropping(&[1])), expected);
        assert_eq!(rig.progress(), (5, 4));
    }
    assert_eq!(shown(&rig.pull(10, 1)), "b:2 a:4");
}

#[test]
fn a_dropped_last_operation_leaves_no_row() {
    let mut rig = Rig::with("a $x", defaults());
    let lease = rig.lease(1, "a:1");
    rig.end(&lease, Park);
    rig.affected(rig.dropping(&[1]));
    rig.fail_over();
    assert_eq!(rig.queues(), "");
}

#[test]
fn a_consumer_that_is_created_again_begins_anew_and_deleting_ends_pulls() {
    let mut rig = parked();
    let pull = rig.send(rig.pulling(1, 1, 20_000));
    let requests = [
        rig.declaring(filtered(&["a"], &["b/"])),
        rig.deleting(),
        rig.declaring(defaults()),
    ];
    let calls = requests.map(|request| rig.send(request));
    assert_eq!(calls.map(|id| outcome(rig.answer(id))), ["OK"; 3]);
    assert_eq!(outcome(rig.answer(pull)), "NO_SUCH_CONSUMER");
    rig.fail_over();
    rig.lease(10, "a:1,2");
}
