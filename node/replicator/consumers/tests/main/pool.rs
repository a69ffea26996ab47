//! Consumers with more open queues than their share.

use std::ops::Range;
use std::time::Duration;

use raftlog_consumers::ConsumerLimits;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerStall, LeaseAction};

use crate::rig::{ConsumerFixture, SECOND, ack, defaults};

pub(crate) fn pooled(queues_max: usize, pool_size: usize) -> ConsumerFixture {
    with_open_pool(ConsumerLimits {
        queues_max,
        pool_size,
        ..ConsumerLimits::default()
    })
}

pub(crate) fn with_open_pool(limits: ConsumerLimits) -> ConsumerFixture {
    let mut fixture = ConsumerFixture::new(limits);
    fixture.declare(defaults()).unwrap();
    fixture
}

fn append_subjects(fixture: &mut ConsumerFixture, numbers: Range<usize>, length: usize) {
    fixture.append(
        &numbers
            .map(|number| format!("{number:0length$} "))
            .collect::<String>(),
    );
}

/// Ends all leases that there are now. Returns their number.
fn end_all(fixture: &mut ConsumerFixture, action: LeaseAction, error: fn(&v1::Lease) -> String) -> usize {
    let mut count = 0;
    while let leases @ [_, ..] = &fixture.pull(1_000, 1)[..] {
        let acks = leases.iter().map(|lease| v1::Acknowledgement {
            error: error(lease),
            ..ack(lease, action)
        });
        assert!(fixture.send_acks(acks.collect()));
        count += leases.len();
    }
    count
}

pub(crate) fn park_all(fixture: &mut ConsumerFixture) -> usize {
    end_all(fixture, LeaseAction::Park, |_| "down".into())
}

#[test]
fn consumer_takes_four_fifths_of_the_pool_and_leaves_the_others_their_shares() {
    let mut fixture = pooled(10, 100);
    append_subjects(&mut fixture, 0..200, 43);
    for (name, parked, used) in [("c", 90, 80), ("d", 30, 100), ("e", 10, 100)] {
        fixture.name = name.into();
        fixture.declare(defaults()).unwrap();
        assert_eq!(park_all(&mut fixture), parked as usize);
        let status = fixture.status();
        assert_eq!(
            [
                status.parked,
                status.pooled_queues,
                status.pool_used,
                status.pool_size
            ],
            [parked, parked - 10, used, 100]
        );
        assert_eq!(status.stalled(), ConsumerStall::TooManyQueues);
    }
    let waiting = fixture.send(fixture.pull_request(1, 1, 60_000));
    fixture.name = "c".into();
    fixture.call(fixture.delete_request()).unwrap();
    assert!(
        fixture.responses.contains_key(&waiting),
        "free places wake a stalled consumer"
    );
}

#[test]
fn smaller_pool_keeps_its_queues_and_a_larger_one_takes_more() {
    let mut fixture = pooled(10, 100);
    append_subjects(&mut fixture, 0..200, 43);
    for (size, parked) in [(50, 50), (10, 50), (100, 90)] {
        fixture.core.resize_pool(size);
        park_all(&mut fixture);
        assert_eq!(fixture.status().parked, parked);
    }
}

#[test]
fn long_subjects_count_by_their_bytes() {
    let mut fixture = pooled(10, 100);
    append_subjects(&mut fixture, 0..100, 256);
    assert_eq!(park_all(&mut fixture), 10 + 20);
}

#[test]
fn pool_without_places_stores_no_new_key_and_opens_a_larger_table_whole() {
    let mut fixture = pooled(10, 100);
    append_subjects(&mut fixture, 0..50, 43);
    for (size, parked) in [(0, 10), (100, 50), (0, 50)] {
        fixture.core.resize_pool(size);
        fixture.hand_over();
        park_all(&mut fixture);
        fixture.wait(SECOND);
        assert_eq!(fixture.status().parked, parked);
        assert_eq!(
            fixture
                .stored()
                .unwrap()
                .rows
                .values()
                .any(|row| row.extent.is_some()),
            parked > 10
        );
    }
    assert_eq!(fixture.affected(fixture.retry_request(&[])), 50);
    assert_eq!(end_all(&mut fixture, LeaseAction::Ack, |_| String::new()), 50);
}

#[test]
fn large_table_costs_no_reads_and_no_large_checkpoints_until_it_changes() {
    let mut fixture = pooled(1_000, 50_000);
    append_subjects(&mut fixture, 0..15_000, 43);
    assert_eq!(park_all(&mut fixture), 15_000);
    append_subjects(&mut fixture, 14_000..15_000, 43);
    fixture.hand_over();
    let reads = fixture.cost.reads;
    let status = fixture.status();
    assert_eq!(
        (status.parked, status.pending, status.pending_unparked),
        (15_000, Some(16_000), Some(0))
    );
    assert!(fixture.cost.reads - reads < 300, "{:?}", fixture.cost);

    fixture.checkpoints.clear();
    fixture.append("healthy");
    let lease = fixture.lease(1, "healthy:16001");
    assert!(fixture.end(&lease, LeaseAction::Ack));
    assert_eq!(fixture.affected(fixture.drop_request(&[9_000])), 1);
    assert!(fixture.checkpoints.iter().all(|it| it.changes.bytes() < 200));
    let page = fixture.list(v1::ListQueuesRequest {
        after_index: 8_998,
        limit: 2,
        ..fixture.list_request()
    });
    assert!(page.more && page.queues.iter().map(|it| it.index).eq([8_999, 9_001]));

    fixture.wait(SECOND);
    fixture.checkpoints.clear();
    let began = fixture.now;
    assert_eq!(fixture.affected(fixture.retry_request(&[])), 14_999);
    assert!(
        fixture.checkpoints.len() > 2 && fixture.now == began,
        "a round does not pause"
    );
    fixture.checkpoints.clear();
    fixture.call(fixture.reset_request(At::New(true))).unwrap();
    assert_eq!(
        (fixture.checkpoints.len(), fixture.stored().unwrap().rows.len()),
        (1, 0)
    );
}

#[test]
fn errors_beyond_the_share_are_shared_or_cut() {
    let mut fixture = pooled(100, 5_000);
    let same: fn(&v1::Lease) -> String = |_| "e".repeat(500);
    for (first, error, bytes) in [(0, same, 500), (1_500, |lease| lease.subject.repeat(5), 40)] {
        append_subjects(&mut fixture, first..first + 1_500, 43);
        end_all(&mut fixture, LeaseAction::Park, error);
        let page = fixture.list(v1::ListQueuesRequest {
            after_index: first as u64 + 1_499,
            ..fixture.list_request()
        });
        assert_eq!(page.queues[0].error.len(), bytes);
    }
}

#[test]
fn errors_beyond_the_share_survive_a_change_of_leader() {
    let mut fixture = pooled(100, 5_000);
    append_subjects(&mut fixture, 2_000..2_500, 43);
    end_all(&mut fixture, LeaseAction::Park, |_| "€".repeat(100));
    // These queues are loaded first, and have more different errors than can be shared.
    append_subjects(&mut fixture, 0..1_500, 43);
    end_all(&mut fixture, LeaseAction::Park, |lease| {
        lease.subject.trim_start_matches('0').repeat(50)
    });
    fixture.wait(SECOND);
    let before = fixture.stored().unwrap().rows;
    fixture.hand_over();
    for (after_index, error) in [(499, "€".repeat(33)), (1_999, "1499".repeat(10))] {
        let page = fixture.list(v1::ListQueuesRequest {
            after_index,
            ..fixture.list_request()
        });
        assert_eq!(page.queues[0].error, error);
    }
    fixture.wait(SECOND);
    for (subject, row) in fixture.stored().unwrap().rows {
        assert_eq!(row.error, before[&subject].error);
    }
}

#[test]
fn failing_retries_are_limited_and_hold_up_neither_a_first_retry_nor_the_recovery() {
    const STEP: Duration = Duration::from_millis(50);
    let mut fixture = pooled(2_000, 50_000);
    let settings = v1::ConsumerSettings {
        backoff_min_milliseconds: Some(10),
        backoff_max_milliseconds: Some(10),
        ..defaults()
    };
    fixture.declare(settings).unwrap();
    append_subjects(&mut fixture, 0..10_000, 43);
    end_all(&mut fixture, LeaseAction::Nack, |_| "down".into());
    fixture.append("once");
    let mut failed = 0;
    let mut retried_in_step = None;
    for step in 0..60 {
        fixture.wait(STEP);
        for lease in fixture.pull_all(1_000, 1) {
            if lease.subject == "once" && lease.attempt == 2 {
                retried_in_step = Some(step);
            }
            // After the handover, the few queues that were active count their attempts anew.
            failed += usize::from(lease.attempt > 1);
            assert!(fixture.end(&lease, LeaseAction::Nack));
        }
        if step == 40 {
            fixture.hand_over();
        }
    }
    assert!((550..=620).contains(&failed), "{failed} in 3 s");
    assert!(
        retried_in_step.is_some_and(|step| step < 20),
        "{retried_in_step:?}"
    );

    fixture.wait(STEP);
    let reads = fixture.cost.reads;
    assert_eq!(end_all(&mut fixture, LeaseAction::Ack, |_| String::new()), 10_001);
    assert!(
        fixture.cost.reads - reads < 3_000,
        "{} reads",
        fixture.cost.reads - reads
    );
    fixture.wait(SECOND);
    assert!(fixture.stored().unwrap().rows.is_empty());
}
