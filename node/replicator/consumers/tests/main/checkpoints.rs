//! When checkpoints are written, and what survives a change of leader.

use std::time::Duration;

use raftlog_consumers::ConsumerLimits;
use raftlog_model::ids::OperationIndex;
use raftlog_model::table::CHANGES_BYTES_MAX;
use raftlog_proto::v1::Acknowledgement;
use raftlog_proto::v1::LeaseAction::{Ack, Nack, Park};
use raftlog_replicate_log::ConsumersControl;

use crate::rig::{ConsumerFixture, SECOND, ack, defaults, filtered, format_leases, outcome};

#[test]
fn a_new_leader_repeats_only_what_was_not_done_at_the_last_checkpoint() {
    let mut rig = ConsumerFixture::with("a b c d a b c d", defaults());
    let leases = rig.pull(4, 1);
    rig.send_acks(vec![
        ack(&leases[1], Ack),
        ack(&leases[2], Nack),
        ack(&leases[3], Park),
    ]);
    rig.wait(Duration::from_millis(100));
    rig.fail_over();
    assert_eq!(rig.progress(), (8, 7));
    assert_eq!(format_leases(&rig.pull(10, 10)), "a:1,5 c:3,7 b:6");
}

#[test]
fn checkpoints_are_100_ms_apart_and_one_is_uncommitted_at_a_time() {
    for (commits, expected) in [(true, 10), (false, 1)] {
        let mut rig = ConsumerFixture::with(&"a ".repeat(200), defaults());
        rig.commits = commits;
        for _ in 0..100 {
            let leases = rig.pull(1, 1);
            rig.end_all(&leases, Ack);
            rig.wait(Duration::from_millis(10));
        }
        assert_eq!(rig.checkpoints.len(), 1 + expected);
    }
}

#[test]
fn an_idle_consumer_writes_nothing_and_other_operations_move_it_once_a_minute() {
    let mut rig = ConsumerFixture::with("a", filtered(&["a"], &[]));
    rig.lease(1, "a:1");
    rig.wait(SECOND);
    rig.fail_over();
    let before = rig.checkpoints.len();
    for _ in 0..5 {
        rig.status();
        rig.wait(60 * SECOND);
    }
    assert_eq!(rig.checkpoints.len(), before);
    for _ in 0..170 {
        rig.append("x");
        rig.wait(SECOND);
    }
    assert_eq!(rig.checkpoints.len(), before + 3);
    rig.wait(65 * SECOND);
    assert_eq!(rig.stored().unwrap().position.0, 171);
}

#[test]
fn the_oldest_parked_queues_keep_their_reason() {
    let subjects: String = (0..257).rev().map(|number| format!("s{number} ")).collect();
    let mut rig = ConsumerFixture::with(&subjects, defaults());
    let leases = rig.pull(257, 1);
    let park = |lease| Acknowledgement {
        error: "€".repeat(500),
        ..ack(lease, Park)
    };
    rig.send_acks(leases.iter().map(park).collect());
    assert_eq!(rig.list(rig.list_request()).queues[256].error.len(), 1_023);
    rig.wait(SECOND);
    rig.fail_over();
    let queues = rig.list(rig.list_request()).queues;
    assert_eq!(
        [0, 255, 256].map(|at| (queues[at].attempts, queues[at].error.len())),
        [(1, 198), (1, 198), (0, 0)]
    );
    assert_eq!(rig.status().parked, 257);
}

#[test]
fn large_consumers_take_turns_and_their_rows_are_limited() {
    let mut rig = ConsumerFixture::new(ConsumerLimits::default());
    rig.append(
        &(0..2_000)
            .map(|number| format!("{number:0256} "))
            .collect::<String>(),
    );
    let names = ["a", "b", "c"];
    for name in names {
        rig.name = name.into();
        rig.declare(defaults()).unwrap();
    }
    for name in names {
        rig.name = name.into();
        rig.pull_all(2_000, 1);
    }
    rig.wait(SECOND);
    let sizes: Vec<_> = rig.checkpoints[3..].iter().map(|it| it.changes.bytes()).collect();
    assert!(
        sizes.len() > 1 && sizes.iter().all(|size| *size <= CHANGES_BYTES_MAX),
        "{sizes:?}"
    );
    rig.fail_over();
    for name in names {
        rig.name = name.into();
        let stored = rig.stored().unwrap();
        assert_eq!((stored.rows.len(), stored.position.0), (1_852, 1_852));
    }
}

#[test]
fn a_handover_stores_the_last_acknowledgements_and_ends_all_calls() {
    let mut rig = ConsumerFixture::with("a", defaults());
    let lease = rig.lease(1, "a:1");
    rig.end(&lease, Ack);
    let pull = rig.send(rig.pull_request(1, 1, 20_000));
    rig.control(ConsumersControl::Handover);
    assert!(rig.checkpoints.last().unwrap().is_last);
    assert_eq!(outcome(rig.await_response(pull)), "NO_LEADER");
    assert_eq!(
        outcome(rig.call(rig.ack_request(vec![ack(&lease, Ack)]))),
        "NO_LEADER"
    );
    rig.fail_over();
    assert_eq!(rig.progress(), (1, 0));
}

#[test]
fn a_snapshot_a_handover_or_a_worker_stores_a_position_that_has_passed_no_match() {
    let snapshot: fn(&mut ConsumerFixture) = |rig| {
        rig.core.snapshot_taken(OperationIndex(3));
        rig.settle();
    };
    let handover: fn(&mut ConsumerFixture) = |rig| {
        assert_eq!(rig.progress(), (3, 0));
        rig.control(ConsumersControl::Handover);
    };
    let worker: fn(&mut ConsumerFixture) =
        |rig| assert_eq!(outcome(rig.call(rig.pull_request(1, 1, 5_000))), "OK");
    for event in [snapshot, handover, worker] {
        let mut rig = ConsumerFixture::with("", filtered(&["a"], &[]));
        rig.wait(SECOND);
        rig.append("x x x");
        event(&mut rig);
        rig.first = 4;
        rig.fail_over();
        rig.append("a");
        rig.lease(1, "a:4");
    }
}
