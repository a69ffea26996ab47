//! How far the consumers are with one subject.

use raftlog_consumers::{Request, Response};
use raftlog_proto::v1::LeaseAction::{Ack, Nack, Park, Release};
use raftlog_proto::v1::{Consumer, ConsumerOrder, ConsumerSettings, ListConsumersRequest};

use crate::rig::{Rig, defaults, delayed, filtered};

fn consumers(rig: &mut Rig, subject: &str) -> Vec<Consumer> {
    let request = ListConsumersRequest {
        subject: Some(subject.into()),
    };
    let Ok(Response::List(list)) = rig.ask(Request::List(request)) else {
        panic!()
    };
    list.consumers
}

/// The consumers as `c Parked 2 w`: name, state, index and worker.
fn progress(rig: &mut Rig, subject: &str) -> String {
    let show = |consumer: Consumer| {
        let queue = consumer.queue.unwrap();
        format!(
            "{} {:?} {} {}",
            consumer.name,
            queue.state(),
            queue.index,
            queue.worker
        )
        .trim()
        .to_owned()
    };
    consumers(rig, subject)
        .into_iter()
        .map(show)
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn a_subject_goes_through_all_states() {
    let mut rig = Rig::with("a", delayed(1));
    rig.be("w", &[]);
    assert_eq!(progress(&mut rig, "a"), "c Scheduled 1");
    rig.make_due(1, 1);
    assert_eq!(progress(&mut rig, "a"), "c Behind 1");
    for (action, expected) in [
        (Release, "c Ready 1"),
        (Nack, "c Waiting 1 w"),
        (Park, "c Parked 1 w"),
        (Ack, "c Done 0"),
    ] {
        let lease = rig.lease(1, "a:1");
        assert_eq!(progress(&mut rig, "a"), "c Leased 1 w");
        rig.end(&lease, action);
        assert_eq!(progress(&mut rig, "a"), expected);
        rig.ask(rig.retrying(&[])).unwrap();
    }
}

#[test]
fn only_matching_consumers_answer_and_a_backlog_of_others_does_not_count() {
    let mut rig = Rig::with("a b", filtered(&["b"], &[]));
    rig.name = "d".into();
    rig.declare(defaults()).unwrap();
    let lease = rig.lease(1, "a:1");
    rig.end(&lease, Ack);
    assert_eq!(progress(&mut rig, "a"), "d Done 0");
    assert_eq!(progress(&mut rig, "b"), "c Behind 2, d Behind 2");
}

#[test]
fn with_the_order_log_only_the_subject_at_fault_is_parked() {
    let mut rig = Rig::with(
        "a b c",
        ConsumerSettings {
            order: ConsumerOrder::Log.into(),
            ..defaults()
        },
    );
    for (expected, action) in [(":1", Ack), (":2", Park)] {
        let lease = rig.lease(1, expected);
        rig.end(&lease, action);
    }
    assert_eq!(
        ["a", "b", "c"].map(|subject| progress(&mut rig, subject)),
        ["c Done 0", "c Parked 2", "c Behind 3"]
    );
}

#[test]
fn a_subject_whose_operations_may_be_gone_is_not_done() {
    let mut rig = Rig::with("a b", defaults());
    rig.first = 2;
    assert_eq!(progress(&mut rig, "a"), "c Behind 1");
    assert!(consumers(&mut rig, "a").remove(0).queue.unwrap().out_of_range);
}
