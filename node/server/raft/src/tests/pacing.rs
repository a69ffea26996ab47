//! Under load, followers outside the quorum get several entries in a message.

use std::sync::Arc;

use super::*;
use crate::load::{OPERATIONS_MAX, PERIOD};

const INTERVAL: Duration = Duration::from_millis(5);

/// Five members right after ten commits; their leader, the followers of its quorum, and the other followers.
fn busy_cluster() -> (RaftTestCluster, u64, Vec<u64>, Vec<u64>) {
    let mut cluster = RaftTestCluster::with(5, |config| config.commit_notice_interval = INTERVAL);
    let leader = cluster.elect();
    cluster.run(INTERVAL * 2);
    for request in 1..=10 {
        cluster.submit(leader, request);
        assert_eq!(cluster.index_of(request), request, "no commit waits for a timer");
    }
    let followers = cluster.followers(leader).into_iter();
    let (quorum, others): (Vec<_>, Vec<_>) = followers.partition(|&n| stored(&cluster, n) == 10);
    assert_eq!((quorum.len(), others.len()), (2, 2));
    (cluster, leader, quorum, others)
}

fn stored(cluster: &RaftTestCluster, n: u64) -> u64 {
    cluster.disks[&n].entries.last().unwrap().operation_index.0
}

#[test]
fn followers_outside_the_quorum_get_entries_with_the_commit_index() {
    let (mut cluster, leader, _, others) = busy_cluster();
    assert_eq!(
        stored(&cluster, others[0]),
        1,
        "an idle leader sends to all at once"
    );
    cluster.sent.clear();
    cluster.run(INTERVAL);
    for n in others {
        assert_eq!(stored(&cluster, n), 10);
        assert_eq!(cluster.members[&n].commit(), cluster.members[&leader].commit());
        assert_eq!(
            cluster.sent.iter().filter(|message| message.to == id(n)).count(),
            1
        );
    }
}

#[test]
fn followers_that_lack_the_same_entries_share_them() {
    let (mut cluster, leader, ..) = busy_cluster();
    cluster.sent.clear();
    cluster.submit(leader, 11);
    cluster.run(INTERVAL);
    let sent = cluster.sent.iter().filter_map(|message| match &message.body {
        ToyMessageBody::AppendEntries(append) => Some(&append.entries).filter(|entries| !entries.is_empty()),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    let lengths: Vec<_> = sent.iter().map(|entries| entries.len()).collect();
    assert_eq!(lengths, [1, 1, 10, 10]);
    assert!(Arc::ptr_eq(sent[0], sent[1]) && Arc::ptr_eq(sent[2], sent[3]));
}

#[test]
fn watched_follower_waits_only_under_load() {
    let (mut cluster, leader, _, others) = busy_cluster();
    let watched = others[0];
    let other = others[1];
    cluster.raft(watched).set_watched(true);
    cluster.run(PERIOD);
    let lag = |cluster: &RaftTestCluster, n| cluster.members[&leader].commit() - cluster.members[&n].commit();
    let mut requests = 11..;
    for _ in 0..2 {
        for request in requests.by_ref().take(10) {
            cluster.submit(leader, request);
            assert_eq!((stored(&cluster, watched), lag(&cluster, watched)), (request, 0));
        }
        assert!(lag(&cluster, other) > 0);
        for request in requests.by_ref().take(usize::try_from(OPERATIONS_MAX).unwrap()) {
            cluster.submit(leader, request);
        }
        assert!(lag(&cluster, watched) > 0);
        cluster.run(PERIOD * 2);
    }
}

#[test]
fn failure_in_the_quorum_delays_a_single_commit_by_the_interval() {
    for has_notice in [true, false] {
        let (mut cluster, leader, quorum, _) = busy_cluster();
        if !has_notice {
            cluster.run(INTERVAL);
        }
        cluster.isolated.extend(quorum);
        cluster.submit(leader, 11);
        assert!(!cluster.responses.contains_key(&11));
        cluster.run(INTERVAL);
        assert_eq!(cluster.index_of(11), 11);
        cluster.submit(leader, 12);
        assert_eq!(cluster.index_of(12), 12);
    }
}

#[test]
fn transfers_and_reads_do_not_wait() {
    let (mut cluster, leader, _, others) = busy_cluster();
    let now = cluster.now;
    let reader = others[0];
    let target = others[1];
    cluster.raft(reader).read_index(now, 20);
    cluster.flush(reader);
    cluster.deliver();
    assert_eq!((cluster.reads[&20], stored(&cluster, reader)), (Some(10), 10));
    cluster
        .raft(leader)
        .transfer_leadership(now, 21, Some(voter_config(target).node));
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(cluster.leader(), Some(target));
}

#[test]
fn outdated_candidate_shortens_election_timeouts_only_without_a_leader() {
    let (mut cluster, leader, quorum, others) = busy_cluster();
    cluster.isolated.insert(leader);
    let deadline = cluster.members[&quorum[0]].deadline();
    for (silence, divisor) in [
        (Duration::ZERO, 1),
        (Duration::from_millis(1_500), 2),
        (Duration::ZERO, 2),
    ] {
        let now = cluster.now + silence;
        cluster.now = now;
        cluster.raft(others[0]).start_pre_vote(now);
        cluster.flush(others[0]);
        cluster.deliver();
        assert_eq!(
            cluster.members[&quorum[0]].deadline(),
            now + (deadline - now) / divisor
        );
    }
}

#[test]
fn commit_index_alone_does_not_keep_a_follower_outside_the_quorum() {
    let (mut cluster, leader, quorum, others) = busy_cluster();
    cluster.run(INTERVAL * 2);
    for &n in quorum.iter().chain(&others) {
        cluster.stall(n);
    }
    cluster.submit(leader, 11);
    cluster.run(INTERVAL);
    for &n in quorum.iter().chain(&others) {
        cluster.resume_disk(n);
    }
    cluster.submit(leader, 12);
    assert_eq!(stored(&cluster, others[0]), 12);
}

#[test]
fn entries_from_disk_do_not_wait() {
    let (mut cluster, leader, _, others) = busy_cluster();
    cluster.raft(leader).log_mut().evict_committed();
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(stored(&cluster, others[0]), 10);
}
