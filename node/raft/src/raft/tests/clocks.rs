//! The time of operations.

use raftlog_time::UnixMicros;

use super::*;

const YEAR: u64 = 365 * 24 * 3_600 * 1_000_000;
const TODAY: u64 = 56 * YEAR;

fn set_clock(cluster: &mut Cluster, n: u64, micros: u64) {
    let now = cluster.now;
    cluster.raft(n).set_wall_clock(now, UnixMicros(micros + now.0));
}

/// How far the time of a new operation is from the monotonic clock.
fn next_time(cluster: &mut Cluster, leader: u64, request: RequestId) -> u64 {
    cluster.run(Duration::from_secs(2));
    cluster.submit(leader, request);
    cluster.answers[&request].as_ref().unwrap().time.0 - cluster.now.0
}

#[test]
fn one_wrong_clock_of_three_moves_no_time() {
    for wrong in 1..=3 {
        for clock in [TODAY - YEAR, TODAY + YEAR] {
            let mut cluster = Cluster::new(3).with_replicators();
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
fn time_stands_still_while_the_clocks_are_behind_the_log() {
    let mut cluster = Cluster::new(1).with_replicators();
    set_clock(&mut cluster, 1, TODAY);
    cluster.elect();
    assert_eq!(next_time(&mut cluster, 1, 1), TODAY);
    set_clock(&mut cluster, 1, TODAY - YEAR);
    assert_eq!(next_time(&mut cluster, 1, 2), TODAY - 2_000_000);
    set_clock(&mut cluster, 1, TODAY);
    assert_eq!(next_time(&mut cluster, 1, 3), TODAY);
}
