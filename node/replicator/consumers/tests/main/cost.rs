//! Reads and memory grow no faster than the work. The backlogs are several times as large as the cache.

use std::collections::VecDeque;
use std::time::Duration;

use raftlog_consumers::{Limits, weight};
use raftlog_proto::v1::LeaseAction::{Ack, Nack};
use raftlog_proto::v1::{ConsumerOrder, ConsumerSettings, Lease};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::rig::{Cost, Rig, SECOND, defaults, filtered, shown};

const BACKLOG: usize = 30_000;

fn numbered(prefix: &str, count: usize) -> String {
    (0..count).map(|number| format!("{prefix}{number} ")).collect()
}

/// Each operation has a weight of about 1,000.
fn backlog(subjects: &str, settings: ConsumerSettings) -> Rig {
    let mut rig = Rig::new(Limits::default());
    rig.data = vec![0; 720].into();
    rig.append(subjects);
    rig.declare(settings).unwrap();
    rig
}

/// How workers pull: they hold up to `slots` leases of up to `operations`, and end `ended` of them between two pulls.
#[derive(Debug, Clone, Copy)]
struct Shape {
    slots: usize,
    operations: u32,
    ended: usize,
    ending: Ending,
}

/// The order in which workers end their leases.
#[derive(Debug, Clone, Copy)]
enum Ending {
    OldestFirst,
    /// The queues drift apart.
    Random,
}

fn shape(slots: usize, operations: u32, ended: usize, ending: Ending) -> Shape {
    Shape {
        slots,
        operations,
        ended,
        ending,
    }
}

/// Acknowledges this many operations, and fails those whose subject begins with `bad`. Returns the number of all leases.
fn work(rig: &mut Rig, shape: Shape, mut left: usize) -> usize {
    let mut held = VecDeque::<Lease>::new();
    let mut count = 0;
    let mut random = ChaCha8Rng::seed_from_u64(1);
    while left > 0 {
        held.extend(rig.pull_all(shape.slots - held.len(), shape.operations));
        assert!(!held.is_empty(), "{left} operations are not delivered");
        let ended = (0..shape.ended.min(held.len())).filter_map(|_| match shape.ending {
            Ending::OldestFirst => held.pop_front(),
            Ending::Random => held.swap_remove_back(random.random_range(0..held.len())),
        });
        let (bad, good): (Vec<_>, Vec<_>) = ended.partition(|lease| lease.subject.starts_with("bad"));
        count += bad.len() + good.len();
        left -= good.iter().map(|lease| lease.operations.len()).sum::<usize>();
        rig.wait(Duration::from_millis(1));
        rig.end_all(&good, Ack);
        rig.end_all(&bad, Nack);
    }
    count
}

/// Checks how often the log was read, in how many reads, and the memory.
#[track_caller]
fn check(rig: &Rig, what: &str, times_max: f64, reads_max: usize) {
    let all: usize = rig.log.iter().map(weight).sum();
    let times = f64::from(u32::try_from(rig.cost.bytes * 100 / all).unwrap()) / 100.0;
    println!("{what}: read {times} times, {:?}", rig.cost);
    assert!(
        times <= times_max && rig.cost.reads <= reads_max,
        "{what}: {times} times, {:?}",
        rig.cost
    );
    assert!(
        rig.cost.cached_bytes_max <= Limits::default().cache_bytes * 3 / 2,
        "{what}: {:?}",
        rig.cost
    );
}

#[test]
fn a_thousand_subjects_in_round_robin() {
    for (shape, times_max, reads_max) in [
        (shape(16, 1, 16, Ending::OldestFirst), 1.0, 40),
        (shape(256, 100, 64, Ending::OldestFirst), 1.0, 40),
        (shape(256, 1, 64, Ending::Random), 1.0, 40),
        (shape(1_024, 1, 1_024, Ending::OldestFirst), 2.0, 200),
        // Some refills of all queues bring little, and single queues are refilled instead.
        (shape(2_000, 100, 100, Ending::OldestFirst), 3.0, BACKLOG / 10),
        (shape(2_000, 1, 100, Ending::Random), 4.0, BACKLOG / 6),
    ] {
        let mut rig = backlog(&numbered("s", 1_000).repeat(BACKLOG / 1_000), defaults());
        work(&mut rig, shape, BACKLOG);
        check(&rig, &format!("{shape:?}"), times_max, reads_max);
    }
}

/// A backlog of this many small operations for each device, and the first 20 pulls. Returns the operations in 10 leases, on average.
fn devices_in_turn(devices: usize, each: usize) -> (Rig, usize) {
    let mut rig = Rig::new(Limits::default());
    rig.data = vec![0; 100].into();
    rig.append(&numbered("s", devices).repeat(each));
    rig.declare(defaults()).unwrap();
    let mut sizes = Vec::new();
    for _ in 0..20 {
        let leases = rig.pull(100, 64);
        sizes.extend(leases.iter().map(|lease| lease.operations.len()));
        rig.end_all(&leases, Ack);
    }
    (rig, sizes.iter().sum::<usize>() * 10 / sizes.len())
}

#[test]
fn ten_thousand_subjects_get_full_leases_from_memory_that_no_other_consumer_needs() {
    let all_caches = 8 * Limits::default().cache_bytes;
    let (mut rig, operations) = devices_in_turn(10_000, 10);
    assert!(operations >= 60, "{operations} operations in 10 leases");
    assert!(rig.cost.cached_bytes_max <= all_caches, "{:?}", rig.cost);
    assert!(rig.core.cached_bytes() > all_caches / 3);
    for number in 0..7 {
        rig.name = format!("other-{number}");
        rig.declare(filtered(&["none"], &[])).unwrap();
        rig.pull(1, 1);
    }
    rig.wait(5 * SECOND);
    assert!(rig.core.cached_bytes() <= Limits::default().cache_bytes * 3 / 2);
    rig.name = "c".into();
    let left = usize::try_from(rig.progress().1).unwrap();
    work(&mut rig, shape(1_000, 64, 1_000, Ending::OldestFirst), left);
}

#[test]
fn more_subjects_than_queues_borrow_no_memory() {
    let (rig, operations) = devices_in_turn(50_000, 2);
    assert_eq!(operations, 10);
    assert!(
        rig.cost.cached_bytes_max <= Limits::default().cache_bytes,
        "{:?}",
        rig.cost
    );
}

#[test]
fn one_queue_with_leases_of_a_hundred() {
    for (order, times_max) in [(ConsumerOrder::Subject, 2.0), (ConsumerOrder::Log, 1.0)] {
        let mut rig = backlog(
            &"a ".repeat(BACKLOG),
            ConsumerSettings {
                order: order.into(),
                ..defaults()
            },
        );
        let leases = work(&mut rig, shape(4, 100, 1, Ending::OldestFirst), BACKLOG);
        assert!(leases <= BACKLOG / 80, "{leases} leases");
        check(&rig, &format!("{order:?}"), times_max, 160);
    }
}

#[test]
fn others_behind_and_beside_a_huge_subject() {
    let behind = format!("{}{}", "huge ".repeat(BACKLOG), numbered("s", 100));
    let beside = (0..100)
        .map(|number| format!("{}s{number} ", "huge ".repeat(BACKLOG / 100)))
        .collect();
    for (what, subjects) in [("behind", behind), ("beside", beside)] {
        let mut rig = backlog(&subjects, defaults());
        let mut others = 0;
        for _ in 0..200 {
            let leases = rig.pull(1, 1);
            others += usize::from(leases[0].subject != "huge");
            rig.end_all(&leases, Ack);
        }
        assert!(others >= 99, "{what}: {others}");
        check(&rig, what, 1.05, 40);
    }
}

#[test]
fn others_beside_a_thousand_failing_subjects() {
    // The failing operations alone would fill the cache.
    for (bytes, others) in [
        (720, numbered("s", 100).repeat(100)),
        (10_000, "hot ".repeat(10_000)),
    ] {
        let mut rig = Rig::new(Limits::default());
        rig.data = vec![0; bytes].into();
        rig.append(&numbered("bad", 1_000));
        rig.data = vec![0; 720].into();
        rig.append(&others);
        rig.declare(ConsumerSettings {
            backoff_max_milliseconds: Some(1),
            ..defaults()
        })
        .unwrap();
        let slots = if bytes == 720 { 16 } else { 1 };
        let retries = work(&mut rig, shape(slots, 1, 16, Ending::OldestFirst), 10_000) - 11_000;
        assert!(retries <= 11_000 / 3 + 100, "{retries} retries");
        check(&rig, &format!("{bytes} bytes"), 4.0, retries + 1_100);
    }
}

#[test]
fn slow_workers_with_many_long_queues_need_no_more_memory() {
    let mut rig = backlog(&numbered("s", 100).repeat(BACKLOG / 100), defaults());
    let leases = rig.pull(100, 1);
    assert_eq!(rig.pull(1, 1), []);
    rig.wait(11 * SECOND);
    // One queue after the other is refilled, and then leased for long.
    for lease in leases {
        rig.end(&lease, Ack);
        rig.pull(1, 1);
    }
    check(&rig, "slow workers", 2.0, 200);
}

#[test]
fn a_hundred_dead_consumers_cost_nothing_for_each_operation() {
    let mut rig = Rig::new(Limits::default());
    for number in 0..100 {
        rig.name = format!("c{number}");
        rig.declare(if number % 2 == 0 {
            defaults()
        } else {
            filtered(&["other"], &[])
        })
        .unwrap();
        assert_eq!(shown(&rig.pull(1, 1)), "");
    }
    rig.wait(11 * SECOND);
    rig.cost = Cost::default();
    rig.checkpoints = Vec::new();
    rig.data = vec![0; 720].into();
    for _ in 0..20 {
        rig.append(&numbered("s", 100));
        rig.wait(SECOND);
    }
    // A scan of 16 KiB for each that has matches, and two reads in five seconds for each of the others.
    assert!(
        rig.cost.bytes <= 50 * (17 << 10) && rig.cost.reads <= 50 * 2 * 5,
        "{:?}",
        rig.cost
    );
    assert_eq!(rig.checkpoints, []);
    rig.wait(5 * SECOND);
    let reads = rig.cost.reads;
    rig.wait(600 * SECOND);
    assert_eq!(rig.cost.reads, reads);
}

#[test]
fn each_operation_is_counted_once_however_often_clients_ask() {
    let mut rig = backlog(&numbered("s", 1_000).repeat(3), defaults());
    let leases = rig.pull(500, 1);
    rig.fail_over();
    assert_eq!((leases.len(), rig.progress().1), (500, 3_000));
    rig.pull(1_000, 1);
    rig.cost = Cost::default();
    for _ in 0..10 {
        assert_eq!(rig.progress().1, 3_000);
    }
    assert_eq!(rig.cost.reads, 0);
}
