//! Errors of workers that may quote an erased operation which their queue has already finished.

use raftlog_model::attributes::TagFilter;
use raftlog_proto::v1::{self, ConsumerOrder, ConsumerSettings, LeaseAction};
use raftlog_replicate_log::erasure::ErasureSelection;

use crate::rig::{ConsumerFixture, SECOND, ack, filtered};

/// The ways to select operation 2.
fn erasures() -> [ErasureSelection; 5] {
    let range = ErasureSelection {
        from: 2,
        through: 2,
        ..ErasureSelection::default()
    };
    let tags = TagFilter::parse(&["t"]).unwrap();
    [
        ErasureSelection {
            subjects: ["a/1".to_owned()].into(),
            ..range.clone()
        },
        ErasureSelection {
            prefixes: ["a/".to_owned()].into(),
            ..range.clone()
        },
        ErasureSelection {
            indexes: [1, 2].into(),
            from: 1,
            ..range.clone()
        },
        ErasureSelection {
            tags: tags.clone(),
            ..range.clone()
        },
        ErasureSelection {
            subjects: ["a/1".to_owned()].into(),
            tags,
            ..range
        },
    ]
}

/// A consumer of one prefix that has finished its first operation, and the lease of its second.
fn at_second_operation(prefix: &str, order: ConsumerOrder) -> (ConsumerFixture, v1::Lease) {
    let settings = ConsumerSettings {
        order: order.into(),
        ..filtered(&[], &[prefix])
    };
    let mut fixture = ConsumerFixture::with("c a/1+t b/1 a/1 b/1", settings);
    let first = fixture.pull(1, 1).remove(0);
    assert!(fixture.end(&first, LeaseAction::Ack));
    let second = fixture.pull(1, 1).remove(0);
    (fixture, second)
}

fn park(fixture: &mut ConsumerFixture, lease: &v1::Lease) {
    assert!(fixture.send_acks(vec![v1::Acknowledgement {
        error: "secret".into(),
        ..ack(lease, LeaseAction::Park)
    }]));
}

/// Whether the list of queues has the error, and whether the table has it.
fn has_error(fixture: &mut ConsumerFixture) -> [bool; 2] {
    fixture.wait(2 * SECOND);
    let listed = fixture.list(fixture.list_request()).queues;
    let stored = fixture.stored().unwrap();
    assert_eq!(stored.erasure.0, 6);
    [
        listed.iter().any(|queue| queue.error == "secret"),
        stored.rows.values().any(|row| row.error == "secret"),
    ]
}

#[test]
fn only_the_queue_that_has_finished_an_erased_operation_loses_its_error_and_stays_parked() {
    for erasure in erasures() {
        for order in [ConsumerOrder::Subject, ConsumerOrder::Log] {
            for (prefix, is_kept) in [("a/", false), ("b/", true)] {
                let (mut fixture, lease) = at_second_operation(prefix, order);
                park(&mut fixture, &lease);
                fixture.erase(erasure.clone());
                let case = format!("{prefix}, {order:?}, {erasure:?}");
                assert_eq!(has_error(&mut fixture), [is_kept; 2], "{case}");
                assert_eq!(fixture.status().parked, 1, "{case}");
            }
        }
    }
}

#[test]
fn a_lease_that_runs_during_the_erasure_of_a_finished_operation_stores_no_error() {
    for erasure in erasures() {
        for order in [ConsumerOrder::Subject, ConsumerOrder::Log] {
            let (mut fixture, lease) = at_second_operation("a/", order);
            fixture.erase(erasure.clone());
            park(&mut fixture, &lease);
            assert_eq!(has_error(&mut fixture), [false; 2], "{order:?}, {erasure:?}");
        }
    }
}

#[test]
fn a_damaged_chunk_of_finished_operations_clears_all_errors_and_stops_no_erasure() {
    let [.., by_tags, _] = erasures();
    let (mut fixture, lease) = at_second_operation("b/", ConsumerOrder::Subject);
    park(&mut fixture, &lease);
    fixture.damaged = Some(2);
    fixture.erase(by_tags);
    assert_eq!(has_error(&mut fixture), [false; 2]);
    fixture.wait(60 * SECOND);
    let status = fixture.status();
    assert_eq!((status.parked, status.chunk_damaged), (1, false));
}

#[test]
fn an_erasure_of_many_indexes_clears_errors_without_a_read_for_each() {
    let mut fixture = ConsumerFixture::with(&format!("{}b/1", "- ".repeat(1_000)), filtered(&[], &["b/"]));
    let lease = fixture.pull(1, 1).remove(0);
    park(&mut fixture, &lease);
    let reads = fixture.cost.reads;
    fixture.erase(ErasureSelection::of_indexes(1..=1_000).unwrap());
    fixture.wait(2 * SECOND);
    assert!(fixture.cost.reads < reads + 10, "{:?}", fixture.cost);
    let queues = fixture.list(fixture.list_request()).queues;
    assert_eq!((queues[0].error.as_str(), fixture.status().parked), ("", 1));
}
