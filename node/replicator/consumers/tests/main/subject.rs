//! How far the consumers are with one subject.

use raftlog_consumer_model::calls::{Request, Response};
use raftlog_proto::v1::LeaseAction::{Ack, Nack, Park, Release};
use raftlog_proto::v1::{Consumer, ConsumerOrder, ConsumerSettings, ListConsumersRequest};

use crate::rig::{ConsumerFixture, defaults, delayed, filtered};

fn consumers(fixture: &mut ConsumerFixture, subject: &str) -> Vec<Consumer> {
    let request = ListConsumersRequest {
        subject: Some(subject.into()),
    };
    let Ok(Response::List(list)) = fixture.call(Request::List(request)) else {
        panic!()
    };
    list.consumers
}

/// The consumers as `c Parked 2 w`: name, state, index and worker.
pub(crate) fn progress(fixture: &mut ConsumerFixture, subject: &str) -> String {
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
    consumers(fixture, subject)
        .into_iter()
        .map(show)
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn a_subject_goes_through_all_states() {
    let mut fixture = ConsumerFixture::with("a", delayed(1));
    fixture.as_worker("w", &[]);
    assert_eq!(progress(&mut fixture, "a"), "c Scheduled 1");
    fixture.make_due(1, 1);
    assert_eq!(progress(&mut fixture, "a"), "c Behind 1");
    for (action, expected) in [
        (Release, "c Ready 1"),
        (Nack, "c Waiting 1 w"),
        (Park, "c Parked 1 w"),
        (Ack, "c Done 0"),
    ] {
        let lease = fixture.lease(1, "a:1");
        assert_eq!(progress(&mut fixture, "a"), "c Leased 1 w");
        fixture.end(&lease, action);
        assert_eq!(progress(&mut fixture, "a"), expected);
        fixture.call(fixture.retry_request(&[])).unwrap();
    }
}

#[test]
fn only_matching_consumers_answer_and_a_backlog_of_others_does_not_count() {
    let mut fixture = ConsumerFixture::with("a b", filtered(&["b"], &[]));
    fixture.name = "d".into();
    fixture.declare(defaults()).unwrap();
    let lease = fixture.lease(1, "a:1");
    fixture.end(&lease, Ack);
    assert_eq!(progress(&mut fixture, "a"), "d Done 0");
    assert_eq!(progress(&mut fixture, "b"), "c Behind 2, d Behind 2");
}

#[test]
fn with_the_order_log_only_the_subject_at_fault_is_parked() {
    let mut fixture = ConsumerFixture::with(
        "a b c",
        ConsumerSettings {
            order: ConsumerOrder::Log.into(),
            ..defaults()
        },
    );
    for (expected, action) in [(":1", Ack), (":2", Park)] {
        let lease = fixture.lease(1, expected);
        fixture.end(&lease, action);
    }
    assert_eq!(
        ["a", "b", "c"].map(|subject| progress(&mut fixture, subject)),
        ["c Done 0", "c Parked 2", "c Behind 3"]
    );
}

#[test]
fn a_subject_whose_operations_may_be_gone_is_not_done() {
    let mut fixture = ConsumerFixture::with("a b", defaults());
    fixture.first = 2;
    assert_eq!(progress(&mut fixture, "a"), "c Behind 1");
    assert!(consumers(&mut fixture, "a").remove(0).queue.unwrap().out_of_range);
}
