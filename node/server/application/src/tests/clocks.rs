//! The time of operations.

use raftlog_time::UnixMicros;

use super::append::{submission, with_key};
use super::*;

const SECOND: u64 = 1_000_000;
const DAY: u64 = 24 * 3_600 * SECOND;
const YEAR: u64 = 365 * DAY;
const TODAY: u64 = 56 * YEAR;

fn set_clock(cluster: &mut RaftTestCluster, n: u64, micros: u64) {
    let now = cluster.now;
    cluster.raft(n).set_wall_clock(now, UnixMicros(micros + now.0));
}

fn set_clocks(cluster: &mut RaftTestCluster, micros: u64) {
    for n in 1..=cluster.voters {
        set_clock(cluster, n, micros);
    }
}

/// Lets time pass, while every clock shows `micros` and is reported again and again.
fn run_with_clocks(cluster: &mut RaftTestCluster, micros: u64, seconds: u64) {
    for _ in 0..seconds {
        set_clocks(cluster, micros);
        cluster.run(Duration::from_secs(1));
    }
}

/// A cluster without operations whose clocks show `micros`, and its leader.
fn started(voters: u64, micros: u64) -> (RaftTestCluster, u64) {
    let mut cluster = RaftTestCluster::new(voters).with_replicators();
    set_clocks(&mut cluster, micros);
    let leader = cluster.elect();
    run_with_clocks(&mut cluster, micros, 2);
    (cluster, leader)
}

fn restart(cluster: &mut RaftTestCluster, n: u64, micros: u64) {
    cluster.restart(n);
    set_clock(cluster, n, micros);
    cluster.connect_replicator(n, Some(FeatureLevel::LATEST));
}

fn settled_leader(cluster: &mut RaftTestCluster) -> u64 {
    cluster.run(Duration::from_secs(10));
    cluster.elect()
}

/// The index that a submission with the key 1 gets.
fn use_key(cluster: &mut RaftTestCluster, leader: u64, request: RequestId) -> u64 {
    cluster.append(leader, vec![with_key(submission(request, &["a"], &[]), 1, 1)]);
    cluster.index_of(request)
}

fn seconds_ahead(cluster: &RaftTestCluster, leader: u64) -> i64 {
    cluster.members[&leader].log_time_offset(cluster.now).unwrap() / 1_000_000
}

/// How far the time of a new operation is from the monotonic clock.
fn next_time(cluster: &mut RaftTestCluster, leader: u64, request: RequestId) -> u64 {
    cluster.run(Duration::from_secs(2));
    cluster.submit(leader, request);
    cluster.responses[&request].as_ref().unwrap().time.0 - cluster.now.0
}

#[test]
fn one_wrong_clock_of_three_moves_no_time() {
    for wrong in 1..=3 {
        for clock in [TODAY - YEAR, TODAY + YEAR] {
            let mut cluster = RaftTestCluster::new(3).with_replicators();
            for n in 1..=3 {
                set_clock(&mut cluster, n, if n == wrong { clock } else { TODAY });
            }
            let leader = cluster.elect();
            assert_eq!(
                next_time(&mut cluster, leader, 1),
                TODAY,
                "member {wrong} has {clock}"
            );
            let offset = cluster.members[&leader].clock_offset(id(wrong));
            assert_eq!(
                offset,
                (wrong != leader).then_some(clock.cast_signed() - TODAY.cast_signed())
            );
        }
    }
}

#[test]
fn clocks_that_are_all_wrong_for_a_moment_move_no_time_and_are_reported() {
    for voters in 1..=3 {
        for (wrong, ahead) in [
            (TODAY + DAY, -86_400),
            (TODAY - DAY, 86_400),
            (TODAY + 30 * SECOND, -30),
        ] {
            let (mut cluster, leader) = started(voters, TODAY);
            let first = use_key(&mut cluster, leader, 1);
            run_with_clocks(&mut cluster, wrong, 5);
            assert_eq!(next_time(&mut cluster, leader, 2), TODAY, "{voters} with {wrong}");
            assert_eq!(seconds_ahead(&cluster, leader), ahead);
            run_with_clocks(&mut cluster, TODAY, 1);
            assert_eq!(next_time(&mut cluster, leader, 3), TODAY);
            assert_eq!(seconds_ahead(&cluster, leader), 0);
            assert_eq!(use_key(&mut cluster, leader, 4), first);
        }
    }
}

#[test]
fn members_that_restart_one_after_the_other_during_a_jump_do_not_follow_it() {
    let (mut cluster, mut leader) = started(3, TODAY);
    run_with_clocks(&mut cluster, TODAY + DAY, 2);
    for n in 1..=3 {
        restart(&mut cluster, n, TODAY + DAY);
        leader = settled_leader(&mut cluster);
        assert_eq!(next_time(&mut cluster, leader, n), TODAY);
    }
    assert_eq!(seconds_ahead(&cluster, leader), -86_400);
}

#[test]
fn one_wrong_clock_in_a_quorum_of_two_moves_no_time() {
    for wrong in 1..=2 {
        for (clock, restarts) in [(TODAY - DAY, false), (TODAY - DAY, true), (TODAY + DAY, true)] {
            let (mut cluster, leader) = started(2, TODAY);
            next_time(&mut cluster, leader, 1);
            cluster.run(Duration::from_secs(30));
            set_clock(&mut cluster, wrong, clock);
            if restarts {
                restart(&mut cluster, wrong, clock);
            }
            let leader = settled_leader(&mut cluster);
            assert_eq!(next_time(&mut cluster, leader, 2), TODAY, "{wrong} has {clock}");
            cluster.run(Duration::from_mins(21));
            assert_eq!(next_time(&mut cluster, leader, 3), TODAY, "{wrong} keeps {clock}");
        }
    }
}

#[test]
fn jump_that_lasts_is_followed_and_expires_no_key_on_any_member() {
    for (step, wait) in [(30 * SECOND, 30), (2 * DAY, 1_200)] {
        let (mut cluster, leader) = started(3, TODAY);
        let first = use_key(&mut cluster, leader, 1);
        run_with_clocks(&mut cluster, TODAY + step, wait - 4);
        assert_eq!(next_time(&mut cluster, leader, 2), TODAY);
        run_with_clocks(&mut cluster, TODAY + step, 4);
        assert_eq!(next_time(&mut cluster, leader, 3), TODAY + step);
        assert_eq!(use_key(&mut cluster, leader, 4), first);
        cluster.isolated.insert(leader);
        let next = settled_leader(&mut cluster);
        assert_eq!(next_time(&mut cluster, next, 5), TODAY + step);
        assert_eq!(use_key(&mut cluster, next, 6), first);
    }
}

#[test]
fn idle_time_and_downtime_are_no_jumps() {
    let (mut cluster, _) = started(1, TODAY);
    let first = use_key(&mut cluster, 1, 1);
    cluster.now = cluster.now + Duration::from_hours(24);
    assert_eq!(next_time(&mut cluster, 1, 2), TODAY);
    let second = use_key(&mut cluster, 1, 3);
    restart(&mut cluster, 1, TODAY + DAY);
    cluster.elect();
    assert_eq!(next_time(&mut cluster, 1, 4), TODAY + DAY);
    assert!(first < second && second < use_key(&mut cluster, 1, 5));
}

#[test]
fn log_that_a_wrong_start_took_ahead_keeps_its_keys_advances_and_lets_the_clocks_catch_up() {
    let (mut cluster, _) = started(1, TODAY);
    let first = use_key(&mut cluster, 1, 1);
    restart(&mut cluster, 1, TODAY + DAY);
    cluster.elect();
    assert_eq!(next_time(&mut cluster, 1, 2), TODAY + DAY);
    run_with_clocks(&mut cluster, TODAY, 1);
    assert_eq!(next_time(&mut cluster, 1, 3), TODAY + DAY);
    assert_eq!(use_key(&mut cluster, 1, 4), first);

    restart(&mut cluster, 1, TODAY);
    cluster.elect();
    let before = next_time(&mut cluster, 1, 5);
    assert_eq!(before - next_time(&mut cluster, 1, 6), 2 * SECOND / 10);
    assert_eq!(seconds_ahead(&cluster, 1), 86_399);
    cluster.now = cluster.now + Duration::from_hours(240);
    assert_eq!(next_time(&mut cluster, 1, 7), TODAY);
}

#[test]
fn clocks_that_were_ahead_from_the_start_leave_no_trace_if_no_operation_has_used_them() {
    let (mut cluster, leader) = started(3, TODAY + DAY);
    run_with_clocks(&mut cluster, TODAY, 2);
    assert_eq!(next_time(&mut cluster, leader, 1), TODAY);
}

#[test]
fn correction_of_a_clock_that_never_agreed_with_the_other_is_no_jump() {
    let mut cluster = RaftTestCluster::new(2).with_replicators();
    set_clock(&mut cluster, 1, TODAY);
    set_clock(&mut cluster, 2, TODAY - 2 * DAY);
    let leader = cluster.elect();
    let first = use_key(&mut cluster, leader, 1);
    run_with_clocks(&mut cluster, TODAY, 2);
    assert_eq!(next_time(&mut cluster, leader, 2), TODAY);
    assert_eq!(use_key(&mut cluster, leader, 3), first);
}

/// By how many seconds each member would prolong a wait that began at `set`.
fn added_seconds(cluster: &mut RaftTestCluster, set: UnixMicros) -> [u64; 3] {
    [1, 2, 3].map(|n| {
        let now = cluster.now;
        let corrections = cluster.raft(n).clock_corrections(now);
        (corrections.time_at_age(set, Duration::ZERO) - set).as_secs()
    })
}

#[test]
fn every_member_takes_a_followed_jump_out_of_waits_even_if_it_was_away() {
    let (mut cluster, leader) = started(3, TODAY);
    let set = UnixMicros(TODAY + cluster.now.0);
    let (away, jumped) = (leader % 3 + 1, TODAY + 30 * SECOND + SECOND / 2);
    cluster.isolated.insert(away);
    run_with_clocks(&mut cluster, jumped, 35);
    restart(&mut cluster, away, jumped);
    cluster.isolated.clear();
    run_with_clocks(&mut cluster, jumped, 3);
    assert_eq!(added_seconds(&mut cluster, set), [30; 3]);
    cluster.isolated.insert(leader);
    assert_ne!(settled_leader(&mut cluster), leader);
    assert_eq!(added_seconds(&mut cluster, set), [30; 3]);
}

#[test]
fn wrong_clock_of_a_follower_is_no_leap_even_if_a_restart_corrects_it() {
    let (mut cluster, leader) = started(3, TODAY);
    let set = UnixMicros(TODAY + cluster.now.0);
    let wrong = leader % 3 + 1;
    set_clock(&mut cluster, wrong, TODAY + 5 * SECOND);
    cluster.run(Duration::from_secs(10));
    let stored = cluster.raft(wrong).clock_jumps();
    restart(&mut cluster, wrong, TODAY);
    cluster.raft(wrong).set_clock_jumps(stored);
    run_with_clocks(&mut cluster, TODAY, 2);
    assert_eq!(added_seconds(&mut cluster, set), [0; 3]);
}

#[test]
fn election_restarts_no_wait_while_the_log_is_ahead() {
    let (mut cluster, leader) = started(3, TODAY + DAY);
    next_time(&mut cluster, leader, 1);
    run_with_clocks(&mut cluster, TODAY, 3);
    let set = UnixMicros(next_time(&mut cluster, leader, 2) + cluster.now.0);
    cluster.isolated.insert(leader);
    let next = settled_leader(&mut cluster);
    assert_eq!(added_seconds(&mut cluster, set), [0; 3]);
    let now = cluster.now;
    assert!(cluster.raft(next).clock_corrections(now).lead.size > Duration::from_hours(23));
}
