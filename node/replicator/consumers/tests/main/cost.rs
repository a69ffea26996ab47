//! Reads and memory grow no faster than the work. The backlogs are several times as large as the cache.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_consumers::{ConsumerLimits, weight};
use raftlog_proto::v1::LeaseAction::{Ack, Nack};
use raftlog_proto::v1::{ConsumerOrder, ConsumerSettings, Lease};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::rig::{ConsumerFixture, ReadCostStats, SECOND, defaults, filtered, format_leases};

const BACKLOG: usize = 30_000;

fn numbered(prefix: &str, count: usize) -> String {
    (0..count).map(|number| format!("{prefix}{number} ")).collect()
}

/// Each operation has a weight of about 1,000.
fn backlog(subjects: &str, settings: ConsumerSettings) -> ConsumerFixture {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    fixture.data = vec![0; 720].into();
    fixture.append(subjects);
    fixture.declare(settings).unwrap();
    fixture
}

/// The workers' pull pattern: they keep at most `slots` leases of at most `operations` each, and end `ended` leases between two pulls.
#[derive(Debug, Clone, Copy)]
struct PullPattern {
    slots: usize,
    operations: u32,
    ended: usize,
    end_order: LeaseEndOrder,
}

/// The order in which workers end their leases.
#[derive(Debug, Clone, Copy)]
enum LeaseEndOrder {
    OldestFirst,
    /// The queues drift apart.
    Random,
}

fn pull_pattern(slots: usize, operations: u32, ended: usize, end_order: LeaseEndOrder) -> PullPattern {
    PullPattern {
        slots,
        operations,
        ended,
        end_order,
    }
}

/// Acknowledges this many operations, and fails those whose subject begins with `bad`. Returns the number of all leases.
fn work(fixture: &mut ConsumerFixture, shape: PullPattern, mut left: usize) -> usize {
    let mut held = VecDeque::<Lease>::new();
    let mut count = 0;
    let mut random = ChaCha8Rng::seed_from_u64(1);
    while left > 0 {
        held.extend(fixture.pull_all(shape.slots - held.len(), shape.operations));
        assert!(!held.is_empty(), "{left} operations are not delivered");
        let ended = (0..shape.ended.min(held.len())).filter_map(|_| match shape.end_order {
            LeaseEndOrder::OldestFirst => held.pop_front(),
            LeaseEndOrder::Random => held.swap_remove_back(random.random_range(0..held.len())),
        });
        let (bad, good): (Vec<_>, Vec<_>) = ended.partition(|lease| lease.subject.starts_with("bad"));
        count += bad.len() + good.len();
        left -= good.iter().map(|lease| lease.operations.len()).sum::<usize>();
        fixture.wait(Duration::from_millis(1));
        fixture.end_all(&good, Ack);
        fixture.end_all(&bad, Nack);
    }
    count
}

/// Checks how often the log was read, in how many reads, and the memory.
#[track_caller]
fn check(fixture: &ConsumerFixture, what: &str, times_max: f64, reads_max: usize) {
    let all: usize = fixture.log.iter().map(weight).sum();
    let times = f64::from(u32::try_from(fixture.cost.bytes * 100 / all).unwrap()) / 100.0;
    println!("{what}: read {times} times, {:?}", fixture.cost);
    assert!(
        times <= times_max && fixture.cost.reads <= reads_max,
        "{what}: {times} times, {:?}",
        fixture.cost
    );
    assert!(
        fixture.cost.cached_bytes_max <= ConsumerLimits::default().cache_bytes * 3 / 2,
        "{what}: {:?}",
        fixture.cost
    );
}

#[test]
fn a_thousand_subjects_in_round_robin() {
    for (shape, times_max, reads_max) in [
        (pull_pattern(16, 1, 16, LeaseEndOrder::OldestFirst), 1.0, 40),
        (pull_pattern(256, 100, 64, LeaseEndOrder::OldestFirst), 1.0, 40),
        (pull_pattern(256, 1, 64, LeaseEndOrder::Random), 1.0, 40),
        (
            pull_pattern(1_024, 1, 1_024, LeaseEndOrder::OldestFirst),
            2.0,
            200,
        ),
        // Some refills of all queues bring little, and single queues are refilled instead.
        (
            pull_pattern(2_000, 100, 100, LeaseEndOrder::OldestFirst),
            3.0,
            BACKLOG / 10,
        ),
        (
            pull_pattern(2_000, 1, 100, LeaseEndOrder::Random),
            4.0,
            BACKLOG / 6,
        ),
    ] {
        let mut fixture = backlog(&numbered("s", 1_000).repeat(BACKLOG / 1_000), defaults());
        work(&mut fixture, shape, BACKLOG);
        check(&fixture, &format!("{shape:?}"), times_max, reads_max);
    }
}

/// A backlog of this many small operations for each device, and the first 20 pulls. Returns the operations in 10 leases, on average.
fn devices_in_turn(devices: usize, each: usize) -> (ConsumerFixture, usize) {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    fixture.data = vec![0; 100].into();
    fixture.append(&numbered("s", devices).repeat(each));
    fixture.declare(defaults()).unwrap();
    let mut sizes = Vec::new();
    for _ in 0..20 {
        let leases = fixture.pull(100, 64);
        sizes.extend(leases.iter().map(|lease| lease.operations.len()));
        fixture.end_all(&leases, Ack);
    }
    (fixture, sizes.iter().sum::<usize>() * 10 / sizes.len())
}

#[test]
fn ten_thousand_subjects_get_full_leases_from_memory_that_no_other_consumer_needs() {
    let all_caches = 8 * ConsumerLimits::default().cache_bytes;
    let (mut fixture, operations) = devices_in_turn(10_000, 10);
    assert!(operations >= 60, "{operations} operations in 10 leases");
    assert!(fixture.cost.cached_bytes_max <= all_caches, "{:?}", fixture.cost);
    assert!(fixture.core.cached_bytes() > all_caches / 3);
    for number in 0..7 {
        fixture.name = format!("other-{number}");
        fixture.declare(filtered(&["none"], &[])).unwrap();
        fixture.pull(1, 1);
    }
    fixture.wait(5 * SECOND);
    assert!(fixture.core.cached_bytes() <= ConsumerLimits::default().cache_bytes * 3 / 2);
    fixture.name = "c".into();
    let left = usize::try_from(fixture.progress().1).unwrap();
    work(
        &mut fixture,
        pull_pattern(1_000, 64, 1_000, LeaseEndOrder::OldestFirst),
        left,
    );
}

#[test]
fn more_subjects_than_queues_borrow_no_memory() {
    let (fixture, operations) = devices_in_turn(50_000, 2);
    assert_eq!(operations, 10);
    assert!(
        fixture.cost.cached_bytes_max <= ConsumerLimits::default().cache_bytes,
        "{:?}",
        fixture.cost
    );
}

#[test]
fn one_queue_with_leases_of_a_hundred() {
    for (order, times_max) in [(ConsumerOrder::Subject, 2.0), (ConsumerOrder::Log, 1.0)] {
        let mut fixture = backlog(
            &"a ".repeat(BACKLOG),
            ConsumerSettings {
                order: order.into(),
                ..defaults()
            },
        );
        let leases = work(
            &mut fixture,
            pull_pattern(4, 100, 1, LeaseEndOrder::OldestFirst),
            BACKLOG,
        );
        assert!(leases <= BACKLOG / 80, "{leases} leases");
        check(&fixture, &format!("{order:?}"), times_max, 160);
    }
}

#[test]
fn others_behind_and_beside_a_huge_subject() {
    let behind = format!("{}{}", "huge ".repeat(BACKLOG), numbered("s", 100));
    let beside = (0..100)
        .map(|number| format!("{}s{number} ", "huge ".repeat(BACKLOG / 100)))
        .collect();
    for (what, subjects) in [("behind", behind), ("beside", beside)] {
        let mut fixture = backlog(&subjects, defaults());
        let mut others = 0;
        for _ in 0..200 {
            let leases = fixture.pull(1, 1);
            others += usize::from(leases[0].subject != "huge");
            fixture.end_all(&leases, Ack);
        }
        assert!(others >= 99, "{what}: {others}");
        check(&fixture, what, 1.05, 40);
    }
}

#[test]
fn others_beside_a_thousand_failing_subjects() {
    // The failing operations alone would fill the cache.
    for (bytes, others) in [
        (720, numbered("s", 100).repeat(100)),
        (10_000, "hot ".repeat(10_000)),
    ] {
        let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
        fixture.data = vec![0; bytes].into();
        fixture.append(&numbered("bad", 1_000));
        fixture.data = vec![0; 720].into();
        fixture.append(&others);
        fixture
            .declare(ConsumerSettings {
                backoff_max_milliseconds: Some(1),
                ..defaults()
            })
            .unwrap();
        let slots = if bytes == 720 { 16 } else { 1 };
        let retries = work(
            &mut fixture,
            pull_pattern(slots, 1, 16, LeaseEndOrder::OldestFirst),
            10_000,
        ) - 11_000;
        assert!(retries <= 11_000 / 3 + 100, "{retries} retries");
        check(&fixture, &format!("{bytes} bytes"), 4.0, retries + 1_100);
    }
}

#[test]
fn slow_workers_with_many_long_queues_need_no_more_memory() {
    let mut fixture = backlog(&numbered("s", 100).repeat(BACKLOG / 100), defaults());
    let leases = fixture.pull(100, 1);
    assert_eq!(fixture.pull(1, 1), []);
    fixture.wait(11 * SECOND);
    // One queue after the other is refilled, and then leased for long.
    for lease in leases {
        fixture.end(&lease, Ack);
        fixture.pull(1, 1);
    }
    check(&fixture, "slow workers", 2.0, 200);
}

#[test]
fn a_hundred_dead_consumers_cost_nothing_for_each_operation() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits::default());
    for number in 0..100 {
        fixture.name = format!("c{number}");
        fixture
            .declare(if number % 2 == 0 {
                defaults()
            } else {
                filtered(&["other"], &[])
            })
            .unwrap();
        assert_eq!(format_leases(&fixture.pull(1, 1)), "");
    }
    fixture.wait(11 * SECOND);
    fixture.cost = ReadCostStats::default();
    fixture.checkpoints = Vec::new();
    fixture.data = vec![0; 720].into();
    for _ in 0..20 {
        fixture.append(&numbered("s", 100));
        fixture.wait(SECOND);
    }
    // A scan of 16 KiB for each consumer that has matches, and two reads in five seconds for each of the others.
    assert!(
        fixture.cost.bytes <= 50 * (17 << 10) && fixture.cost.reads <= 50 * 2 * 5,
        "{:?}",
        fixture.cost
    );
    assert_eq!(fixture.checkpoints, []);
    fixture.wait(5 * SECOND);
    let reads = fixture.cost.reads;
    fixture.wait(600 * SECOND);
    assert_eq!(fixture.cost.reads, reads);
}

#[test]
fn each_operation_is_counted_once_however_often_clients_ask() {
    let mut fixture = backlog(&numbered("s", 1_000).repeat(3), defaults());
    let leases = fixture.pull(500, 1);
    fixture.fail_over();
    assert_eq!((leases.len(), fixture.progress().1), (500, 3_000));
    fixture.pull(1_000, 1);
    fixture.cost = ReadCostStats::default();
    for _ in 0..10 {
        assert_eq!(fixture.progress().1, 3_000);
    }
    assert_eq!(fixture.cost.reads, 0);
}
