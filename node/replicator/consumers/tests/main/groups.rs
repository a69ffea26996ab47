//! Groups take turns, and a backlog costs one row.

use std::collections::BTreeMap;
use std::ops::Range;

use itertools::Itertools as _;
use raftlog_consumer_model::calls::{Request, Response};
use raftlog_consumers::ConsumerLimits;
use raftlog_proto::reason;
use raftlog_proto::v1::consumer_start::At;
use raftlog_proto::v1::{self, ConsumerLimit, ConsumerSettings, ConsumerStall, GroupWait, LeaseAction};
use raftlog_replicate_log::erasure::ErasureSelection;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::pool::park_all;
use crate::rig::{ConsumerFixture, SECOND, defaults, delayed, filtered, format_leases, leases_of, outcome};

pub(crate) fn grouped() -> ConsumerSettings {
    ConsumerSettings {
        group_depth: Some(1),
        ..defaults()
    }
}

fn with_priorities(priorities: &[(&str, i32)]) -> ConsumerSettings {
    let by_prefix = priorities.iter().map(|(prefix, it)| ((*prefix).to_owned(), *it));
    ConsumerSettings {
        priorities: Some(v1::ConsumerPriorities {
            by_prefix: by_prefix.collect(),
        }),
        ..grouped()
    }
}

fn with_limit(max_leases_per_group: u32) -> ConsumerSettings {
    ConsumerSettings {
        max_leases_per_group: Some(max_leases_per_group),
        ..grouped()
    }
}

fn jobs(group: &str, numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{group}/{number} ")).collect()
}

fn group_of(lease: &v1::Lease) -> &str {
    lease.subject.split_once('/').map_or("", |(group, _)| group)
}

fn groups_of(leases: &[v1::Lease]) -> String {
    leases.iter().map(group_of).join("")
}

fn list_groups(fixture: &mut ConsumerFixture, after_index: u64, limit: u32) -> v1::ListGroupsResponse {
    let name = fixture.name.clone();
    let request = v1::ListGroupsRequest {
        name,
        after_index,
        limit,
    };
    let Ok(Response::Groups(response)) = fixture.call(Request::Groups(request)) else {
        panic!()
    };
    response
}

/// The groups as `a/ 3 from 1`: name, pending operations and the oldest of them, and then what it waits for.
fn groups(fixture: &mut ConsumerFixture) -> String {
    let show = |group: &v1::Group| {
        let wait = Some(group.wait()).filter(|wait| *wait != GroupWait::Unspecified);
        let wait = wait.map_or_default(|wait| format!(" {wait:?}"));
        format!(
            "{} {} from {}{wait}",
            group.name,
            group.pending.unwrap(),
            group.oldest_pending_index
        )
    };
    list_groups(fixture, 0, 0).groups.iter().map(show).join(", ")
}

fn progress_of(fixture: &mut ConsumerFixture, subject: &str) -> v1::SubjectProgress {
    let subject = Some(subject.to_owned());
    let Ok(Response::List(mut response)) = fixture.call(Request::List(v1::ListConsumersRequest { subject }))
    else {
        panic!()
    };
    response.consumers.remove(0).queue.unwrap()
}

/// Acknowledges all leases that there are, and returns them.
fn finish_all(fixture: &mut ConsumerFixture, leases: u32) -> Vec<v1::Lease> {
    let mut all = Vec::new();
    while let leases @ [_, ..] = &fixture.pull(leases, 1)[..] {
        fixture.end_all(leases, LeaseAction::Ack);
        all.extend_from_slice(leases);
    }
    all
}

#[test]
fn groups_take_turns_and_shallow_subjects_are_one_group() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 a/3 a/4 b/1 b/2 x - y c/1", grouped());
    let leases = fixture.pull_all(20, 1);
    assert_eq!(
        format_leases(&leases),
        "a/1:1 b/1:5 x:7 c/1:10 a/2:2 b/2:6 :8 a/3:3 y:9 a/4:4"
    );
}

#[test]
fn a_new_group_passes_a_long_backlog_that_costs_one_row() {
    let mut fixture = ConsumerFixture::with(&jobs("a", 0..50_000), grouped());
    let busy = fixture.pull(4, 1);
    fixture.append("b/1");
    fixture.end_all(&busy, LeaseAction::Ack);
    assert_eq!(groups_of(&fixture.pull(4, 1)), "abaa");
    fixture.wait(SECOND);
    let stored = fixture.stored().unwrap();
    assert_eq!(
        (stored.position.0, stored.rows.len(), stored.groups.len()),
        (50_001, 4, 1)
    );
    assert!(fixture.cost.cached_bytes_max < 4 << 20, "{:?}", fixture.cost);
    assert_eq!(groups(&mut fixture), "a/ 49996 from 5, b/ 1 from 50001");
}

#[test]
fn surveys_find_a_new_group_without_reading_the_backlog_before_it() {
    let mut fixture = ConsumerFixture::with("", grouped());
    fixture.surveys = true;
    fixture.append(&format!("{}b/1 x a/0", jobs("a", 0..50_000)));
    assert_eq!(
        format_leases(&fixture.pull_all(4, 1)),
        "a/0:1 b/1:50001 x:50002 a/1:2"
    );
    assert!(fixture.cost.bytes < 4 << 20, "{:?}", fixture.cost);
    fixture.append(&jobs("b", 2..5));
    assert_eq!(
        groups(&mut fixture),
        "a/ 50001 from 1, b/ 4 from 50001,  1 from 50002"
    );
    assert_eq!(fixture.status().pending, Some(50_006));
}

#[test]
fn a_survey_with_more_groups_than_there_is_room_for_is_read_instead() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 2,
        ..ConsumerLimits::default()
    });
    fixture.surveys = true;
    fixture.declare(grouped()).unwrap();
    fixture.append("a/1 b/1 c/1 d/1 a/2");
    assert!(fixture.status().too_many_groups);
    assert_eq!(finish_all(&mut fixture, 1).len(), 5);
}

#[test]
fn a_range_whose_survey_had_too_many_groups_is_not_surveyed_again() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 2,
        ..ConsumerLimits::default()
    });
    fixture.surveys = true;
    fixture.data = vec![0; 300_000].into();
    fixture.declare(grouped()).unwrap();
    fixture.append(&format!("{}b/1 c/1 d/1", jobs("a", 0..37)));
    assert_eq!(finish_all(&mut fixture, 1).len(), 40);
    assert_eq!(fixture.cost.surveys, 1);
}

#[test]
fn surveys_that_end_together_stay_within_the_pool() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 10,
        pool_size: 50,
        ..ConsumerLimits::default()
    });
    fixture.surveys = true;
    fixture.batches_results = true;
    fixture.data = vec![0; 300_000].into();
    for name in ["c", "d", "e"] {
        fixture.name = name.into();
        fixture.declare(grouped()).unwrap();
    }
    fixture.append(&(0..30).map(|group| format!("{group}/1 ")).collect::<String>());
    fixture.wait(60 * SECOND);
    assert_eq!(fixture.cost.surveys, 3);
    let used = fixture.status().pool_used;
    assert!((40..=50).contains(&used), "{used}");
}

#[test]
fn pulls_wait_for_later_groups_only_while_the_position_is_near_them() {
    for (unscanned, waits) in [(10, true), (100_001, false)] {
        let mut fixture = ConsumerFixture::with("a/1 a/2", grouped());
        fixture.lease(1, "a/1:1");
        fixture.damaged = Some(3);
        fixture.append(&"- ".repeat(unscanned));
        let before = fixture.now;
        fixture.lease(1, "a/2:2");
        assert_eq!(fixture.now > before, waits);
    }
}

#[test]
fn groups_are_listed_and_counted_without_workers_and_by_a_new_leader() {
    let subjects = format!("{} x {} y b/0", jobs("a", 0..6_000), jobs("b", 0..10));
    let mut fixture = ConsumerFixture::with(&format!("w {subjects}"), grouped());
    for _ in 0..2 {
        assert_eq!(groups(&mut fixture), " 3 from 1, a/ 6000 from 2, b/ 11 from 6003");
        let status = fixture.status();
        assert_eq!(
            (
                status.position,
                status.pending,
                status.oldest_pending_index,
                status.backlogged_groups
            ),
            (6_014, Some(6_014), 1, 3)
        );
        fixture.wait(SECOND);
        fixture.fail_over();
    }
    let page = list_groups(&mut fixture, 1, 1);
    assert_eq!((page.groups[0].oldest_pending_index, page.more), (2, true));
}

#[test]
fn higher_priorities_go_first_and_change_at_once() {
    let subjects = [jobs("l", 0..3), jobs("n", 0..3), jobs("u", 0..3)].concat();
    let mut fixture = ConsumerFixture::with(&subjects, with_priorities(&[("u/", 1), ("l", -1)]));
    assert_eq!(
        groups(&mut fixture),
        "l/ 3 from 1 Priority, n/ 3 from 4 Priority, u/ 3 from 7"
    );
    let progress = progress_of(&mut fixture, "n/2");
    assert_eq!(
        (progress.group(), progress.group_wait()),
        ("n/", GroupWait::Priority)
    );
    assert_eq!(groups_of(&fixture.pull_all(4, 1)), "uuun");
    fixture.declare(with_priorities(&[("l/", 1)])).unwrap();
    assert_eq!(groups_of(&fixture.pull_all(10, 1)), "lllnn");
}

#[test]
fn retries_keep_their_quarter_beside_a_higher_priority() {
    let mut fixture = ConsumerFixture::with("n/0", with_priorities(&[("u/", 1)]));
    let failed = fixture.lease(1, "n/0:1");
    fixture.end(&failed, LeaseAction::Nack);
    fixture.append(&jobs("u", 0..100));
    fixture.wait(2 * SECOND);
    assert!(groups_of(&fixture.pull_all(4, 1)).contains('n'));
}

#[test]
fn a_group_has_at_most_its_limit_of_leases() {
    let mut fixture = ConsumerFixture::with(&[jobs("a", 0..100), jobs("b", 0..1)].concat(), with_limit(2));
    assert_eq!(fixture.status().pending_runnable, Some(3));
    let leases = fixture.pull_all(10, 1);
    assert_eq!(format_leases(&leases), "a/0:1 b/0:101 a/1:2");
    assert_eq!(fixture.status().limited_by(), ConsumerLimit::MaxLeasesPerGroup);
    assert_eq!(groups(&mut fixture), "a/ 100 from 1 Limit, b/ 1 from 101");
    assert_eq!(progress_of(&mut fixture, "a/50").group_wait(), GroupWait::Limit);

    fixture.end(&leases[0], LeaseAction::Nack);
    assert_eq!(format_leases(&fixture.pull(10, 1)), "a/2:3");
    fixture.wait(2 * SECOND);
    assert_eq!(
        format_leases(&fixture.pull(10, 1)),
        "",
        "a retry needs a slot too"
    );
    fixture.declare(with_limit(4)).unwrap();
    assert_eq!(groups_of(&fixture.pull(10, 1)), "aa");
    let unlimited = fixture.declare(with_limit(0)).unwrap().consumer.unwrap();
    assert_eq!(unlimited.status.unwrap().limited_by(), ConsumerLimit::Unspecified);
}

#[test]
fn the_depth_is_set_once_and_omitted_settings_stay() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 a/3 b/1", defaults());
    let first = fixture.lease(1, "a/1:1");
    let declared = ConsumerSettings {
        max_leases_per_group: Some(1),
        ..with_priorities(&[("z/", 1)])
    };
    let settings = fixture.declare(declared).unwrap().consumer.unwrap().settings;
    assert_eq!(format_leases(&fixture.pull(10, 1)), "b/1:4");
    fixture.end(&first, LeaseAction::Ack);
    fixture.lease(1, "a/2:2");
    fixture.fail_over();
    assert_eq!(
        fixture.declare(defaults()).unwrap().consumer.unwrap().settings,
        settings
    );
    for depth in [0, 2] {
        let other = ConsumerSettings {
            group_depth: Some(depth),
            ..defaults()
        };
        assert_eq!(outcome(fixture.declare(other)), reason::CONSUMER_DIFFERS);
    }
    fixture.name = "d".into();
    let in_log_order = ConsumerSettings {
        order: v1::ConsumerOrder::Log.into(),
        ..grouped()
    };
    assert_eq!(outcome(fixture.declare(in_log_order)), reason::INVALID_REQUEST);
}

#[test]
fn a_group_whose_jobs_all_fail_leaves_room_for_the_others() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 20,
        ..ConsumerLimits::default()
    });
    fixture.append(&jobs("a", 0..100));
    fixture.declare(grouped()).unwrap();
    assert_eq!(park_all(&mut fixture), 11);
    assert_eq!(fixture.status().stalled(), ConsumerStall::TooManyQueues);
    fixture.append(&jobs("b", 0..50));
    assert_eq!(groups_of(&finish_all(&mut fixture, 10)), "b".repeat(50));
}

#[test]
fn more_groups_than_there_is_room_for_lose_nothing() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 10,
        pool_size: 50,
        ..ConsumerLimits::default()
    });
    for _ in 0..3 {
        fixture.append(&(0..100).map(|group| format!("{group}/1 ")).collect::<String>());
    }
    fixture.declare(grouped()).unwrap();
    let status = fixture.status();
    assert_eq!(
        (status.backlogged_groups, status.too_many_groups, status.pending),
        (30, true, Some(300))
    );
    let leases = finish_all(&mut fixture, 7);
    assert_eq!(
        leases
            .iter()
            .map(|lease| lease.operations[0].index)
            .sorted()
            .collect_vec(),
        (1..=300).collect_vec()
    );
    let status = fixture.status();
    assert_eq!(
        (status.backlogged_groups, status.too_many_groups, status.pool_used),
        (0, false, 0)
    );
}

#[test]
fn a_worker_passes_over_the_backlog_of_other_workers_without_opening_its_queues() {
    let mut fixture = ConsumerFixture::with(&[jobs("a", 0..20_000), jobs("b", 0..2)].concat(), grouped());
    assert_eq!(groups_of(&fixture.as_worker("w", &["b/"]).pull(10, 1)), "bb");
    fixture.wait(6 * SECOND);
    let status = fixture.status();
    assert_eq!((status.ready, status.unserved_queues), (0, 1));
}

#[test]
fn the_jobs_of_a_slow_worker_in_one_group_leave_room_for_the_other_groups() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 20,
        pool_size: 1_000,
        ..ConsumerLimits::default()
    });
    fixture.declare(grouped()).unwrap();
    fixture.append(&jobs("a/slow", 0..100));
    fixture.as_worker("slow", &["a/slow/"]).lease(1, "a/slow/0:1");
    fixture.append(&jobs("b", 0..50));
    assert_eq!(
        groups_of(&finish_all(fixture.as_worker("fast", &["a/fast/", "b/"]), 5)),
        "b".repeat(50)
    );
}

#[test]
fn groups_that_can_open_no_queue_are_not_read_beyond_the_cache() {
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        queues_max: 4,
        pool_size: 1_000,
        cache_bytes: 40_000,
        ..ConsumerLimits::default()
    });
    fixture.data = vec![0; 10_000].into();
    fixture.declare(grouped()).unwrap();
    fixture.append(&(0..200).map(|group| format!("{group}/1 ")).collect::<String>());
    assert_eq!(fixture.pull_all(10, 1).len(), 4);
    assert!(
        fixture.core.cached_bytes() < 100_000,
        "{}",
        fixture.core.cached_bytes()
    );
}

#[test]
fn a_group_that_cannot_be_read_delays_the_others_only_once() {
    let mut fixture = ConsumerFixture::with("a/1 b/1 b/2 b/3", with_priorities(&[("u/", 1)]));
    fixture.wait(60 * SECOND);
    fixture.damaged = Some(1);
    fixture.lease(1, "b/1:2");
    fixture.append("u/1");
    fixture.lease(1, "u/1:5");
    let before = fixture.now;
    fixture.lease(1, "b/2:3");
    assert_eq!(fixture.now, before);
}

#[test]
fn an_erasure_has_only_its_own_group_counted_again() {
    let mut fixture = ConsumerFixture::with(
        &(0..100)
            .map(|group| format!("{group}/1 {group}/2 "))
            .collect::<String>(),
        grouped(),
    );
    assert_eq!(fixture.progress(), (200, 200));
    let reads = fixture.cost.reads;
    fixture.erase(ErasureSelection {
        subjects: ["7/1".into()].into(),
        from: 1,
        through: 200,
        ..ErasureSelection::default()
    });
    assert_eq!(fixture.progress(), (201, 199));
    assert!(fixture.cost.reads < reads + 10, "{:?}", fixture.cost);
}

#[test]
fn a_busy_subject_keeps_its_order_and_delays_no_other_group() {
    let mut fixture = ConsumerFixture::with(&["a/1 ".repeat(20_000), jobs("b", 0..3)].concat(), grouped());
    let before = fixture.now;
    let leases = fixture.pull_all(10, 2);
    assert_eq!(format_leases(&leases), "a/1:1,2 b/0:20001 b/1:20002 b/2:20003");
    assert_eq!(fixture.now, before);
    fixture.end_all(&leases, LeaseAction::Ack);
    fixture.lease(2, "a/1:3,4");
}

#[test]
fn commands_respect_the_position_of_a_group() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 a/1 b/1 a/3", grouped());
    let leases = fixture.pull_all(2, 1);
    assert_eq!(format_leases(&leases), "a/1:1 b/1:4");
    fixture.end_all(&leases, LeaseAction::Ack);
    assert_eq!(progress_of(&mut fixture, "a/1").index, 3);
    assert_eq!(fixture.affected(fixture.redeliver_request("a/1", 2)), 0);
    assert_eq!(fixture.affected(fixture.redeliver_request("a/1", 1)), 1);
    assert_eq!(
        format_leases(&finish_all(&mut fixture, 1)),
        "a/1:1 a/2:2 a/1:3 a/3:5"
    );

    fixture.call(fixture.reset_request(At::Index(3))).unwrap();
    assert_eq!(groups(&mut fixture), "a/ 2 from 3, b/ 1 from 4");
    fixture
        .call(fixture.update_request(filtered(&["a/3"], &[])))
        .unwrap();
    assert_eq!(format_leases(&finish_all(&mut fixture, 1)), "a/3:5");
    fixture.wait(SECOND);
    assert!(fixture.stored().unwrap().groups.is_empty());
}

#[test]
fn erased_operations_leave_a_backlog() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 a/3 b/1", grouped());
    fixture.lease(1, "a/1:1");
    assert_eq!(groups(&mut fixture), "a/ 3 from 1, b/ 1 from 4");
    fixture.erase(ErasureSelection::of_indexes([2, 4]).unwrap());
    assert_eq!(groups(&mut fixture), "a/ 2 from 1");
    assert_eq!(format_leases(&fixture.pull(10, 1)), "a/3:3");
}

#[test]
fn an_erased_group_loses_its_backlog_without_a_worker() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 b/1", grouped());
    fixture.wait(60 * SECOND);
    fixture.erase(ErasureSelection::of_indexes([1, 2]).unwrap());
    let status = fixture.status();
    assert_eq!(
        (
            status.backlogged_groups,
            status.oldest_pending_index,
            status.pending
        ),
        (1, 3, Some(1))
    );
}

#[test]
fn a_longer_delay_holds_a_backlog_back() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 b/1", grouped());
    assert_eq!(fixture.progress(), (3, 3));
    fixture.declare(delayed(1)).unwrap();
    assert_eq!(format_leases(&fixture.pull(10, 1)), "");
    assert_eq!(
        (fixture.status().scheduled, fixture.queues()),
        (Some(3), String::new())
    );
    let waiting = fixture.send(fixture.pull_request(10, 1, 60_000));
    fixture.make_due(1, 1);
    assert_eq!(
        format_leases(&leases_of(fixture.responses.remove(&waiting).unwrap())),
        "a/1:1"
    );
}

#[test]
fn a_backlog_whose_operations_are_gone_stalls_alone_until_they_are_dropped() {
    let mut fixture = ConsumerFixture::with("a/1 a/2 b/1 a/3", grouped());
    assert_eq!(fixture.progress(), (4, 4));
    fixture.first = 3;
    assert_eq!(format_leases(&finish_all(&mut fixture, 10)), "b/1:3");
    let status = fixture.status();
    assert_eq!(
        (
            status.stalled(),
            status.next_kept_index,
            status.oldest_pending_index
        ),
        (ConsumerStall::OutOfRange, 3, 1)
    );
    assert_eq!(fixture.affected(fixture.drop_request(&[1])), 1);
    assert_eq!(format_leases(&finish_all(&mut fixture, 10)), "a/3:4");
}

#[test]
fn interleaved_groups_are_read_together_and_checkpoints_have_only_those_that_moved() {
    let round: String = (0..200).map(|group| format!("{group}/# ")).collect();
    let subjects: String = (0..100).map(|job| round.replace('#', &job.to_string())).collect();
    let mut fixture = ConsumerFixture::with(&subjects, grouped());
    fixture.wait(SECOND);
    fixture.lease(1, "0/0:1");
    fixture.wait(SECOND);
    let mut keys = fixture.checkpoints.last().unwrap().changes.0[0].values.keys();
    assert!(keys.len() <= 2 && keys.any(|key| key == "b0/"));
    assert_eq!(finish_all(&mut fixture, 500).len(), 19_999);
    assert!(fixture.cost.reads < 100, "{:?}", fixture.cost);
}

/// 2,000 interleaved groups with four jobs each. The cache holds a job for few of them.
fn more_groups_than_cached_jobs() -> ConsumerFixture {
    let round: String = (0..2_000).map(|group| format!("{group}/# ")).collect();
    let subjects: String = (0..4).map(|job| round.replace('#', &job.to_string())).collect();
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        cache_bytes: 32 << 10,
        ..ConsumerLimits::default()
    });
    fixture.append(&subjects);
    fixture.declare(grouped()).unwrap();
    fixture.wait(SECOND);
    fixture
}

#[test]
fn the_positions_of_empty_backlogs_follow_the_sweep() {
    let mut fixture = more_groups_than_cached_jobs();
    for _ in 0..10 {
        let leases = fixture.pull_all(100, 1);
        assert_eq!(leases.len(), 100);
        fixture.end_all(&leases, LeaseAction::Ack);
    }
    fixture.wait(6 * SECOND);
    assert_eq!(
        list_groups(&mut fixture, 0, 1).groups[0].oldest_pending_index,
        1_001
    );
}

/// Each read of all backlogs has operations for few of them. It must not visit the others, which would also move their rows.
#[test]
fn a_read_costs_nothing_for_the_backlogs_that_it_has_no_operation_for() {
    let mut fixture = more_groups_than_cached_jobs();
    fixture.checkpoints.clear();
    let mut done = 0;
    while done < 8_000 {
        let leases = fixture.pull_all(100, 1);
        assert!(!leases.is_empty(), "{done} are done");
        done += leases.len();
        fixture.end_all(&leases, LeaseAction::Ack);
        fixture.wait(SECOND / 5);
    }
    let changes = fixture.checkpoints.iter().flat_map(|it| &it.changes.0);
    let rows: usize = changes.map(|change| change.values.len()).sum();
    assert!(rows <= 5 * done, "{rows} rows for {done} jobs");
}

#[test]
fn groups_in_random_order_are_read_before_their_turns_although_the_cache_is_full() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let job = |number| format!("{}/{number} ", random.random_range(0..3_000));
    let mut fixture = ConsumerFixture::new(ConsumerLimits {
        cache_bytes: 256 << 10,
        ..ConsumerLimits::default()
    });
    fixture.data = vec![0; 720].into();
    fixture.append(&(0..9_000).map(job).collect::<String>());
    fixture.declare(grouped()).unwrap();
    let mut pulls = 0;
    let mut done = 0;
    while done < 9_000 {
        let leases = fixture.pull(100, 1);
        assert!(!leases.is_empty(), "{done} are done");
        fixture.end_all(&leases, LeaseAction::Ack);
        done += leases.len();
        pulls += 1;
    }
    assert!(pulls <= 120, "{pulls} pulls for 90 full ones");
}

/// With any cache, however small, and whenever the leader changes.
#[test]
fn leases_follow_priorities_and_turns_in_any_log() {
    for seed in 0..60 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut fixture = ConsumerFixture::new(ConsumerLimits {
            cache_bytes: [0, 2_000, 20_000, 8 << 20][random.random_range(0..4)],
            ..ConsumerLimits::default()
        });
        fixture
            .declare(with_priorities(&[("0/", 1), ("1/", 1), ("7/", -1)]))
            .unwrap();
        let priority = |group: usize| [1, 1, 0, 0, 0, 0, 0, -1][group];
        let mut pending = BTreeMap::<usize, Vec<u64>>::new();
        // For each pair of groups, the leases that the first has had since the second had one, or had no work.
        let mut passed = [[0; 8]; 8];
        for _ in 0..60 {
            let group = random.random_range(0..8);
            for _ in 0..random.random_range(0..12) {
                let index = fixture.log.len() as u64 + 1;
                fixture.append(&format!("{group}/{index}"));
                pending.entry(group).or_default().push(index);
            }
            if random.random_ratio(1, 10) {
                fixture.hand_over();
                passed = [[0; 8]; 8];
            }
            let leases = fixture.pull(random.random_range(1..10), 1);
            assert_eq!(leases.is_empty(), pending.is_empty(), "seed {seed}");
            for lease in &leases {
                let group: usize = group_of(lease).parse().unwrap();
                assert_eq!(
                    pending.keys().map(|it| priority(*it)).max(),
                    Some(priority(group)),
                    "seed {seed}"
                );
                assert_eq!(
                    pending.get_mut(&group).unwrap().remove(0),
                    lease.operations[0].index,
                    "seed {seed}"
                );
                for other in (0..8).filter(|other| *other != group && priority(*other) == priority(group)) {
                    passed[other][group] = 0;
                    passed[group][other] = if pending.contains_key(&other) {
                        passed[group][other] + 1
                    } else {
                        0
                    };
                    assert!(
                        passed[group][other] <= 1,
                        "seed {seed}: {group} passes {other} twice"
                    );
                }
                pending.retain(|_, indexes| !indexes.is_empty());
            }
            fixture.end_all(&leases, LeaseAction::Ack);
            let counts = list_groups(&mut fixture, 0, 0)
                .groups
                .into_iter()
                .map(|it| (it.name, it.pending));
            let expected = pending
                .iter()
                .map(|(group, it)| (format!("{group}/"), Some(it.len() as u64)));
            assert_eq!(
                counts.sorted().collect_vec(),
                expected.collect_vec(),
                "seed {seed}"
            );
        }
    }
}
