//! Retries and erasures in the pool. A large table takes them in steps.

use std::collections::BTreeSet;

use raftlog_consumer_model::calls::{ConsumerRejection, Response};
use raftlog_consumer_model::stored::StoredQueueRow;
use raftlog_consumers::ConsumerLimits;
use raftlog_model::attributes::TagFilter;
use raftlog_proto::v1::{self, LeaseAction};
use raftlog_replicate_log::erasure::ErasureSelection;

use crate::pool::{park_all, with_open_pool};
use crate::rig::{ConsumerFixture, SECOND, ack};

/// The subjects `a/N` have the odd indexes up to 60, and `b/N` the even ones.
fn with_parked(step_rows: usize) -> ConsumerFixture {
    let mut fixture = with_open_pool(ConsumerLimits {
        queues_max: 10,
        pool_size: 100,
        step_rows,
        ..ConsumerLimits::default()
    });
    for number in 0..30 {
        fixture.append(&format!("a/{number} b/{number}"));
    }
    assert_eq!(park_all(&mut fixture), 60);
    fixture.wait(SECOND);
    fixture
}

#[test]
fn retry_of_all_takes_steps_and_responds_when_the_last_is_stored() {
    let mut fixture = with_parked(2);
    let first = fixture.send(fixture.retry_request(&[]));
    let second = fixture.send(fixture.retry_request(&[]));
    fixture.wait(SECOND / 5);
    assert!(fixture.stored().unwrap().rows.values().any(|row| row.is_parked));
    assert!(fixture.responses.is_empty());
    fixture.append("healthy");
    let lease = fixture.lease(1, "healthy:61");
    assert!(fixture.end(&lease, LeaseAction::Ack));
    for (call, queues) in [(first, 60), (second, 0)] {
        let expected = Response::Retry(v1::RetryQueuesResponse { queues });
        assert_eq!(fixture.await_response(call), Ok(expected));
        assert!(fixture.stored().unwrap().rows.values().all(|row| !row.is_parked));
    }
    assert_eq!(park_all(&mut fixture), 60);
}

#[test]
fn stream_of_retries_does_not_starve_other_commands() {
    let mut fixture = with_parked(2);
    fixture.send(fixture.retry_request(&[]));
    let single = fixture.send(fixture.drop_request(&[60]));
    let mut most_retries = 0;
    for _ in 0..50 {
        fixture.send(fixture.retry_request(&[]));
        most_retries = fixture.core.bulk_retry_count().max(most_retries);
        fixture.wait(SECOND / 10);
    }
    assert_eq!(most_retries, 4);
    assert!(fixture.responses.remove(&single).unwrap().is_ok());
    let mut responses = fixture.responses.values();
    assert!(responses.any(|response| matches!(response, Err(ConsumerRejection::Busy(_)))));
    fixture.wait(5 * SECOND);
    assert!(fixture.call(fixture.retry_request(&[])).is_ok());
}

#[test]
fn erasure_counts_as_applied_after_its_last_step_also_under_the_next_leader() {
    for (step_rows, applied_early) in [(100, 61), (2, 0)] {
        let mut fixture = with_parked(step_rows);
        fixture.erase(ErasureSelection {
            subjects: ["b/20".to_owned()].into(),
            prefixes: ["a/".to_owned()].into(),
            indexes: [60].into(),
            from: 1,
            through: 60,
            ..ErasureSelection::default()
        });
        fixture.wait(SECOND / 5);
        assert_eq!(fixture.stored().unwrap().erasure.0, applied_early);
        fixture.fail_over();
        fixture.wait(2 * SECOND);
        let stored = fixture.stored().unwrap();
        assert_eq!(stored.erasure.0, 61);
        let with_error = stored.rows.iter().filter(|(_, row)| !row.error.is_empty());
        for (subject, row) in with_error {
            assert!(
                subject.starts_with("b/") && ![42, 60].contains(&row.next.0),
                "{subject}"
            );
        }
        assert_eq!(fixture.pull(9, 9), []);
        let status = fixture.status();
        assert_eq!((status.parked, status.pending), (28, Some(28)));
    }
}

#[test]
fn erasure_reaches_queues_that_become_active_between_its_steps() {
    let mut fixture = with_parked(2);
    fixture.erase(ErasureSelection {
        indexes: [50].into(),
        from: 1,
        through: 60,
        ..ErasureSelection::default()
    });
    // The two queues that are left fit into the share, so they become active.
    let others: Vec<_> = (1..=60).filter(|index| ![49, 50].contains(index)).collect();
    assert_eq!(fixture.affected(fixture.drop_request(&others)), 58);
    fixture.wait(2 * SECOND);
    let rows = fixture.stored().unwrap().rows;
    assert!(rows.values().map(|row| row.next.0).eq([49]), "{rows:?}");
}

#[test]
fn queue_that_passes_an_erased_operation_before_its_step_loses_its_error() {
    let mut fixture = with_parked(1);
    fixture.append("x x");
    let lease = fixture.lease(1, "x:61");
    assert!(fixture.send_acks(vec![v1::Acknowledgement {
        error: "secret".into(),
        delay_milliseconds: Some(100),
        ..ack(&lease, LeaseAction::Nack)
    }]));
    // The second erasure waits for the steps of the first.
    for index in [1, 61] {
        fixture.erase(ErasureSelection {
            indexes: [index].into(),
            from: 1,
            through: 62,
            ..ErasureSelection::default()
        });
    }
    fixture.wait(SECOND / 2);
    fixture.lease(1, "x:62");
    fixture.wait(4 * SECOND);
    let stored = fixture.stored().unwrap();
    assert_eq!(stored.erasure.0, 64);
    assert!(stored.rows.values().all(|row| row.error != "secret"));
}

#[test]
fn erasure_by_tags_frees_only_the_queues_that_have_failed_at_its_operations() {
    let mut fixture = with_parked(2);
    // The first two are erased, and the others have other tags, another prefix, or only a later operation that is erased.
    fixture.append("c/1+t c/2+t+u c/3+u d/1+t c/4");
    assert_eq!(park_all(&mut fixture), 5);
    fixture.append("c/1 c/4+t");
    fixture.erase(ErasureSelection {
        prefixes: ["c/".to_owned()].into(),
        tags: TagFilter::parse(&["t"]).unwrap(),
        from: 1,
        through: 67,
        ..ErasureSelection::default()
    });
    fixture.wait(2 * SECOND);
    fixture.fail_over();
    let stored = fixture.stored().unwrap();
    assert_eq!(stored.erasure.0, 68);
    let rows = |condition: fn(&StoredQueueRow) -> bool| {
        let rows = stored.rows.values().filter(|row| condition(row));
        rows.map(|row| row.next.0).collect::<BTreeSet<_>>()
    };
    assert_eq!(rows(|row| row.is_parked), (1..=60).chain(63..=65).collect());
    // A dormant queue does not know whether its lease had the later operation.
    assert_eq!(
        rows(|row| !row.error.is_empty()),
        (1..=60).chain(63..=64).collect()
    );
    fixture.lease(1, "c/1:66");
}
