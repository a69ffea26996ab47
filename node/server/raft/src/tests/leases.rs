//! Leader leases (thesis 6.4.1).

use super::*;

/// Rounds that are sent at the same time have numbers that differ by microseconds, and so do leases.
const MOMENT: Duration = Duration::from_millis(1);

/// A member's response to a read, if it is immediate.
fn read_at_once(cluster: &mut RaftTestCluster, n: u64) -> Option<u64> {
    let request = 1_000 + u64::try_from(cluster.reads.len()).unwrap();
    let now = cluster.now;
    cluster.raft(n).read_index(now, request);
    cluster.flush(n);
    let response = cluster.reads.remove(&request)?;
    Some(response.expect("there is a leader"))
}

/// Whether that leader holds a lease.
fn has_lease(cluster: &mut RaftTestCluster, leader: u64) -> bool {
    let now = cluster.now;
    cluster.raft(leader).has_lease(now)
}

fn lease(cluster: &RaftTestCluster, leader: u64) -> Duration {
    cluster.members[&leader].config().lease()
}

/// A cluster whose members have all just acknowledged a round of the leader.
fn with_fresh_lease(voters: u64) -> (RaftTestCluster, u64) {
    let mut cluster = RaftTestCluster::new(voters);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    (cluster, leader)
}

fn is_timeout_now(message: &ReplicaMessage) -> bool {
    message.body == ToyMessageBody::TimeoutNow
}

/// Restarts a member with a fifth of its minimum election timeout.
fn restart_with_shorter_timeout(cluster: &mut RaftTestCluster, n: u64) {
    let mut config = cluster.members[&n].config().clone();
    config.election_timeout_min /= 5;
    config.election_timeout_max /= 5;
    let raft = member(n, cluster.voters, config, &cluster.disks[&n], cluster.now);
    cluster.members.insert(n, raft);
}

#[test]
fn t6_4_1_lease_reads_take_no_round() {
    let (mut cluster, leader) = with_fresh_lease(3);
    cluster.sent.clear();
    assert_eq!(read_at_once(&mut cluster, leader), Some(1));
    assert_eq!(cluster.sent, [], "the read sent no message");
    let follower = cluster.followers(leader)[0];
    assert_eq!(read_at_once(&mut cluster, follower), None);
    cluster.deliver();
    assert_eq!(cluster.reads.pop_first().map(|(_, index)| index), Some(Some(1)));
    assert_eq!(cluster.sent.len(), 2, "the request and its response");
    let counts = cluster.members[&leader].read_counts();
    assert_eq!((counts.by_lease, counts.by_round), (2, 0));
}

#[test]
fn t6_4_1_lease_ends_before_another_member_can_be_elected() {
    let (mut cluster, leader) = with_fresh_lease(3);
    cluster.isolated.insert(leader);
    let began = cluster.now;
    let lease = lease(&cluster, leader);
    cluster.now = began + lease.saturating_sub(MOMENT);
    assert_eq!(read_at_once(&mut cluster, leader), Some(1));
    cluster.now = began + lease;
    assert_eq!(read_at_once(&mut cluster, leader), None, "the read needs a round");
    // The followers vote and campaign only later, even if their clocks are faster by the maximum drift.
    let timeout = cluster.members[&leader].config().election_timeout_min;
    assert_eq!(
        lease,
        timeout * (1_000_000 - crate::config::CLOCK_DRIFT_MAX_MILLIONTHS) / 1_000_000
    );
    for follower in cluster.followers(leader) {
        let raft = cluster.raft(follower);
        assert!(raft.deadline() >= began + timeout);
        assert!(raft.ignores_candidates(began + timeout.saturating_sub(Duration::from_micros(1))));
    }
}

/// The response to a round is slow: only the send time counts.
#[test]
fn t6_4_1_lease_is_counted_from_the_send_time() {
    let (mut cluster, leader) = with_fresh_lease(3);
    let slow = Duration::from_secs(1);
    cluster.now = cluster.now + slow;
    let sent_at = cluster.now;
    cluster.raft(leader).tick(sent_at);
    cluster.flush(leader);
    cluster.now = sent_at + slow;
    cluster.deliver();
    cluster.now = sent_at + lease(&cluster, leader).saturating_sub(MOMENT);
    assert!(has_lease(&mut cluster, leader));
    cluster.now = sent_at + lease(&cluster, leader);
    assert!(!has_lease(&mut cluster, leader));
}

/// Round numbers run ahead of the clock when many rounds are sent within one microsecond.
#[test]
fn t6_4_1_many_rounds_at_one_time_do_not_prolong_a_lease() {
    let (mut cluster, leader) = with_fresh_lease(3);
    for request in 2..50 {
        cluster.submit(leader, request);
    }
    cluster.now = cluster.now + lease(&cluster, leader);
    assert!(!has_lease(&mut cluster, leader));
}

#[test]
fn t6_4_1_without_leases_each_read_takes_a_round() {
    let mut cluster = RaftTestCluster::with(3, |config| config.lease_reads = false);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    assert_eq!(read_at_once(&mut cluster, leader), None);
    cluster.deliver();
    assert_eq!(cluster.reads.pop_first().map(|(_, index)| index), Some(Some(1)));
    let counts = cluster.members[&leader].read_counts();
    assert_eq!((counts.by_lease, counts.by_round), (0, 1));
}

#[test]
fn reads_leave_a_follower_outside_the_quorum_alone_until_they_need_it() {
    let mut cluster = RaftTestCluster::with(3, |config| {
        config.lease_reads = false;
        config.commit_notice_interval = Duration::from_millis(5);
    });
    let leader = cluster.elect();
    let [inside, outside] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.stalled.insert(outside, Vec::new());
    cluster.submit(leader, 1);
    let read = |cluster: &mut RaftTestCluster| {
        cluster.sent.clear();
        assert_eq!(read_at_once(cluster, leader), None);
        cluster.deliver();
        let asked = cluster.sent.iter().filter(|message| message.to.get() != leader);
        let asked: BTreeSet<u64> = asked.map(|message| message.to.get()).collect();
        (asked, cluster.reads.pop_first().map(|(_, index)| index))
    };
    read(&mut cluster);
    assert_eq!(read(&mut cluster), ([inside].into(), Some(Some(1))));

    cluster.isolated.insert(inside);
    assert_eq!(read(&mut cluster).1, None);
    cluster.run(Duration::from_millis(10));
    assert_eq!(cluster.reads.pop_first().map(|(_, index)| index), Some(Some(1)));
    assert_eq!(
        read(&mut cluster).1,
        Some(Some(1)),
        "the silent follower is not waited for"
    );
}

/// The leader's commit index may be below operations that an earlier leader has acknowledged.
#[test]
fn t6_4_1_leader_has_no_lease_before_its_first_commit() {
    let (mut cluster, first) = with_fresh_lease(3);
    cluster.isolated.insert(first);
    cluster.lost =
        |message| matches!(&message.body, ToyMessageBody::AppendEntries(a) if !a.entries.is_empty());
    let leader = cluster.elect();
    cluster.run(Duration::from_secs(1));
    let now = cluster.now;
    assert!(cluster.members[&leader].has_live_leader(now) || cluster.leader() == Some(leader));
    assert_eq!(
        read_at_once(&mut cluster, leader),
        None,
        "members acknowledge rounds, but no entry is committed"
    );
    cluster.lost = |_| false;
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.reads.pop_first().map(|(_, index)| index), Some(Some(1)));
    assert!(has_lease(&mut cluster, leader));
}

/// TimeoutNow may arrive at any time, and its receiver is elected even by voters that have just heard the leader.
#[test]
fn t6_4_1_leader_has_no_lease_after_sending_timeout_now() {
    let (mut cluster, leader) = with_fresh_lease(3);
    cluster.lost = is_timeout_now;
    let now = cluster.now;
    cluster.raft(leader).transfer_leadership(now, 7, None);
    assert!(!has_lease(&mut cluster, leader), "the lease ends at once");
    cluster.flush(leader);
    cluster.deliver();
    cluster.run(Duration::from_secs(5));
    assert_eq!(
        cluster.transferred[&7],
        Err(LeadershipTransferRejection::TimedOut)
    );
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(
        read_at_once(&mut cluster, leader),
        None,
        "for the rest of the term"
    );
    cluster.deliver();
    assert_eq!(cluster.reads.pop_first().map(|(_, index)| index), Some(Some(1)));
}

#[test]
fn t6_4_1_single_voter_has_a_lease_and_learners_do_not_count() {
    let (mut cluster, leader) = with_fresh_lease(1);
    cluster.now = cluster.now + Duration::from_secs(100);
    assert!(has_lease(&mut cluster, leader), "no other member can be elected");
    let (mut cluster, leader) = with_fresh_lease(3);
    cluster.add_learner(leader, 4);
    cluster.add_learner(leader, 5);
    cluster.partition = cluster.followers(leader).into_iter().collect();
    cluster.run(Duration::from_millis(1_500));
    assert_eq!(cluster.members[&leader].role(), RaftRole::Leader);
    assert!(
        !has_lease(&mut cluster, leader),
        "only learners have acknowledged"
    );
}

#[test]
fn t6_4_1_joint_configuration_needs_both_majorities_for_a_lease() {
    for old_half_responses in [true, false] {
        let (mut cluster, leader) = with_fresh_lease(3);
        cluster.add_learner(leader, 4);
        cluster.add_learner(leader, 5);
        let old = cluster.followers(leader);
        cluster.partition = if old_half_responses {
            [4, 5].into()
        } else {
            old.iter().copied().collect()
        };
        let changes = [
            MemberChangeStep::Promote(id(4)),
            MemberChangeStep::Promote(id(5)),
            MemberChangeStep::Remove(id(old[0])),
            MemberChangeStep::Remove(id(old[1])),
        ];
        cluster.change(leader, 9, &changes);
        assert!(cluster.members[&leader].configuration().is_joint());
        cluster.run(Duration::from_millis(1_500));
        assert_eq!(cluster.members[&leader].role(), RaftRole::Leader);
        assert!(
            !has_lease(&mut cluster, leader),
            "one half alone: {old_half_responses}"
        );
        cluster.partition.clear();
        let leader = cluster.elect();
        cluster.run(Duration::from_secs(1));
        assert!(has_lease(&mut cluster, leader), "in the resulting configuration");
    }
}

/// A candidate votes for itself, so a member with a shorter timeout must not campaign before it may vote.
#[test]
fn t6_4_1_member_with_a_shorter_timeout_does_not_campaign_early() {
    let (mut cluster, leader) = with_fresh_lease(3);
    for follower in cluster.followers(leader) {
        restart_with_shorter_timeout(&mut cluster, follower);
    }
    // The followers hear the leader once more, and then no longer.
    cluster.run(Duration::from_secs(1));
    let timeout = cluster.members[&leader].config().election_timeout_min;
    let heard_last = cluster
        .members
        .values()
        .filter_map(Raft::leader_heard_at)
        .max()
        .unwrap();
    cluster.isolated.insert(leader);
    let campaigned = |cluster: &RaftTestCluster| {
        let mut notices = cluster.notices.iter();
        notices.any(|notice| matches!(notice, RaftNotice::CampaignStarted { term, .. } if *term > Term(1)))
    };
    cluster.run(timeout.saturating_sub(cluster.now - heard_last + Duration::from_micros(1)));
    assert!(!campaigned(&cluster), "the leader's lease may still be valid");
    cluster.run(timeout);
    assert!(campaigned(&cluster));
}

/// If a member acknowledged and restarted before the timeout was on disk, it would ignore candidates only for its own,
/// shorter timeout.
#[test]
fn t6_4_1_member_acknowledges_after_the_stated_timeout_is_on_disk() {
    let mut cluster = RaftTestCluster::new(3);
    let slow = 3;
    cluster.stall(slow);
    let leader = cluster.elect();
    assert_ne!(leader, slow, "its own vote is not on disk");
    cluster.run(Duration::from_secs(1));
    let responses = |cluster: &RaftTestCluster| {
        let sent = cluster.sent.iter().filter(|message| message.from == id(slow));
        sent.filter(
            |message| matches!(&message.body, ToyMessageBody::AppendEntriesResponse(r) if r.round > 0),
        )
        .count()
    };
    assert_eq!(cluster.members[&slow].leader(), Some(id(leader)));
    assert_eq!(responses(&cluster), 0);
    // After a restart now, it would not know the timeout, and vote.
    assert_eq!(cluster.disks[&slow].hard_state.leader_timeout_min, Duration::ZERO);
    cluster.resume_disk(slow);
    assert!(responses(&cluster) > 0);
    cluster.restart(slow);
    let now = cluster.now;
    assert!(cluster.members[&slow].ignores_candidates(now));
}
