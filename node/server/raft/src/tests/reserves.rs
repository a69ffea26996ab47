//! A leader accepts no more than a quorum can store.

use super::*;

/// Submits 30 operations, and returns the weight of those that the leader has appended.
fn accepted_bytes(cluster: &mut RaftTestCluster, leader: u64) -> usize {
    let before = cluster.members[&leader].log().recent_bytes();
    for request in 1..=30 {
        cluster.submit(leader, request);
    }
    cluster.members[&leader].log().recent_bytes() - before
}

#[test]
fn smallest_reserve_of_a_voter_limits_uncommitted_entries() {
    let mut cluster = RaftTestCluster::with(3, |config| config.reserved_bytes = Some(500));
    let leader = cluster.elect();
    cluster.isolated.extend(&cluster.followers(leader));
    assert!((500..700).contains(&accepted_bytes(&mut cluster, leader)));
    assert_eq!(cluster.responses[&30], Err(ProposalRejection::Backpressure));
}

#[test]
fn commits_by_a_full_member_do_not_let_the_leader_outrun_a_member_with_space() {
    let mut cluster = RaftTestCluster::with(3, |config| config.uncommitted_bytes_max = 500);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.set_disk_full(followers[0], true);
    cluster.run(SECOND);
    cluster.stall(followers[1]);
    assert!((500..700).contains(&accepted_bytes(&mut cluster, leader)));
    assert!(cluster.responses[&1].is_ok());
    cluster.resume_disk(followers[1]);
    cluster.submit(leader, 31);
    assert!(cluster.responses[&31].is_ok());
}

#[test]
fn proposals_wait_until_a_quorum_has_answered_a_new_leader() {
    let mut cluster = RaftTestCluster::new(3);
    cluster.lost = |message| matches!(message.body, ToyMessageBody::AppendEntriesResponse(_));
    let leader = cluster.elect();
    let waits = |cluster: &RaftTestCluster| {
        let raft = &cluster.members[&leader];
        (raft.defers_proposals(), raft.capacity().left == 0)
    };
    assert_eq!(waits(&cluster), (true, true));
    cluster.lost = |_| false;
    cluster.run(SECOND);
    assert_eq!(waits(&cluster), (false, false));
}

#[test]
fn full_member_that_wins_an_election_hands_over_at_once() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let full = cluster.followers(leader)[0];
    cluster.set_disk_full(full, true);
    let now = cluster.now;
    cluster
        .raft(leader)
        .transfer_leadership(now, 1, Some(voter_config(full).node));
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(cluster.transferred[&1], Ok(id(full)));
    assert!(cluster.leader().is_some_and(|next| next != full));
}
