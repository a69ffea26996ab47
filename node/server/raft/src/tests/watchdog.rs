//! Stalled disks, full disks, full logs, and replicators that do not execute.

use super::*;
use crate::log::LastCompactedEntryInfo;

impl RaftTestCluster {
    pub(super) fn set_disk_full(&mut self, n: u64, full: bool) {
        let now = self.now;
        self.raft(n).set_disk_full(now, full);
        self.flush(n);
        self.deliver();
    }

    fn set_log_full(&mut self, n: u64, full: bool) {
        let now = self.now;
        self.raft(n).set_log_full(now, full);
        self.flush(n);
        self.deliver();
    }

    fn notices_with(&self, part: &str) -> usize {
        let lines = self.notices.iter().map(ToString::to_string);
        lines.filter(|line| line.contains(part)).count()
    }
}

#[test]
fn leader_with_a_stalled_disk_hands_over() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let term = cluster.members[&leader].term();
    cluster.stall(leader);
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1, "the followers' disks are a majority");
    let minimum = cluster.members[&leader].config().election_timeout_min;
    let almost = Duration::from_millis(1_499);
    assert!(almost < minimum);
    cluster.run(almost);
    assert_eq!(cluster.leader(), Some(leader), "a short pause is no stall");
    cluster.run(Duration::from_millis(1));
    let new = cluster.leader().unwrap();
    assert_ne!(new, leader);
    let next = &cluster.members[&new];
    assert_eq!(
        (next.elected_by(), next.term()),
        (Some(ElectionCause::Transfer), term + 1)
    );
    assert!(cluster.members[&leader].disk_stalled());
    assert_eq!(
        cluster.notices_with("its own disk is behind"),
        1,
        "{:?}",
        cluster.notices
    );
    cluster.run(10 * SECOND);
    assert_eq!(cluster.leader(), Some(new));
    cluster.resume_disk(leader);
    assert!(!cluster.members[&leader].disk_stalled());
    assert_eq!(cluster.notices_with("its disk completed a write after"), 1);
}

#[test]
fn cluster_replaces_a_leader_with_a_stalled_disk() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.stall(leader);
    cluster.submit(leader, 1);
    cluster.run(Duration::from_secs(10));
    let new = cluster.leader().unwrap();
    assert_ne!(new, leader);
    cluster.submit(new, 2);
    assert_eq!(cluster.index_of(2), 2);
    cluster.resume_disk(leader);
    cluster.run(Duration::from_secs(2));
    assert_eq!(cluster.disks[&leader].entries, cluster.disks[&new].entries);
}

#[test]
fn leader_with_a_stalled_disk_steps_down_if_the_transfer_fails() {
    let mut cluster = RaftTestCluster::new(3);
    cluster.lost = |message| message.body == ToyMessageBody::TimeoutNow;
    let leader = cluster.elect();
    cluster.stall(leader);
    cluster.submit(leader, 1);
    cluster.run(3 * SECOND);
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.notices_with("stepped down"), 1, "{:?}", cluster.notices);
    cluster.run(10 * SECOND);
    assert!(cluster.leader().is_some_and(|new| new != leader));
}

#[test]
fn leader_stays_if_all_disks_are_stalled() {
    for voters in [1, 2, 3, 5] {
        let mut cluster = RaftTestCluster::new(voters);
        let leader = cluster.elect();
        let term = cluster.members[&leader].term();
        for n in 1..=voters {
            cluster.stall(n);
        }
        cluster.submit(leader, 1);
        cluster.run(60 * SECOND);
        for n in 1..=voters {
            cluster.resume_disk(n);
        }
        assert_eq!(cluster.index_of(1), 1, "of {voters}");
        cluster.run(10 * SECOND);
        assert_eq!(
            (cluster.leader(), cluster.members[&leader].term()),
            (Some(leader), term)
        );
    }
}

#[test]
fn leader_stays_if_all_disks_are_slower_than_the_timeout() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    let term = cluster.members[&leader].term();
    for round in 1..=10 {
        for n in 1..=5 {
            cluster.stall(n);
        }
        cluster.submit(leader, round);
        cluster.run(5 * SECOND);
        // The leader's disk is always the last, one second after the others.
        for n in cluster.followers(leader) {
            cluster.resume_disk(n);
        }
        assert_eq!(cluster.index_of(round), round);
        cluster.run(SECOND);
        cluster.resume_disk(leader);
    }
    assert_eq!(
        (cluster.leader(), cluster.members[&leader].term()),
        (Some(leader), term)
    );
}

#[test]
fn member_with_a_stalled_disk_does_not_campaign() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    let slow = cluster.followers(leader)[0];
    cluster.stall(slow);
    cluster.submit(leader, 1);
    cluster.run(2 * SECOND);
    assert!(cluster.members[&slow].disk_stalled());
    let now = cluster.now;
    let term = cluster.members[&leader].term();
    cluster.sent.clear();
    cluster
        .raft(leader)
        .transfer_leadership(now, 7, Some(NodeNumber::try_from(slow).unwrap()));
    cluster.flush(leader);
    cluster.deliver();
    let take_over = ReplicaMessage {
        from: id(leader),
        to: id(slow),
        term,
        level: FeatureLevel::FIRST,
        body: ToyMessageBody::TimeoutNow,
        attachment: None,
    };
    cluster.raft(slow).message(now, take_over);
    cluster.flush(slow);
    cluster.isolated.insert(leader);
    cluster.run(20 * SECOND);
    let asked = |m: &&ReplicaMessage| m.from == id(slow) && matches!(m.body, ToyMessageBody::RequestVote(_));
    assert_eq!(cluster.sent.iter().find(asked), None);
    let next = cluster.leader().unwrap();
    assert_ne!(next, slow);
    cluster.resume_disk(slow);
    cluster.isolated.insert(next);
    // Three of five members remain, and two of them hold the whole log.
    cluster.run(20 * SECOND);
    assert!(cluster.leader().is_some());
    assert_eq!(
        cluster.members[&slow].log().last(),
        cluster.members[&cluster.leader().unwrap()].log().last()
    );
}

#[test]
fn candidate_with_a_stalled_disk_does_not_become_leader() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    let target = cluster.followers(leader)[0];
    cluster.stall(target);
    let now = cluster.now;
    let node = NodeNumber::try_from(target).unwrap();
    cluster.raft(leader).transfer_leadership(now, 7, Some(node));
    cluster.flush(leader);
    cluster.deliver();
    assert_eq!(cluster.members[&target].role(), RaftRole::Candidate);
    cluster.run(20 * SECOND);
    let next = cluster.leader().unwrap();
    assert_ne!(next, target);
}

#[test]
fn voter_with_a_stalled_disk_rejects_pre_votes() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.stall(followers[0]);
    cluster.submit(leader, 1);
    cluster.run(2 * SECOND);
    let term = cluster.members[&leader].term();
    cluster.isolated.insert(leader);
    cluster.run(60 * SECOND);
    assert_eq!(cluster.leader(), None);
    assert_eq!(
        cluster.members[&followers[1]].term(),
        term,
        "the term does not grow while no election can succeed"
    );
    cluster.resume_disk(followers[0]);
    cluster.run(10 * SECOND);
    assert!(cluster.leader().is_some());
}

#[test]
fn members_with_slow_disks_still_elect_a_leader() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.isolated.insert(leader);
    let followers = cluster.followers(leader);
    // Each write takes seven seconds.
    for _ in 0..10 {
        for &n in &followers {
            cluster.stall(n);
        }
        cluster.run(7 * SECOND);
        for &n in &followers {
            cluster.resume_disk(n);
        }
        if cluster.leader().is_some() {
            return;
        }
    }
    panic!("no leader after 70 s: {:?}", cluster.notices);
}

#[test]
fn leader_with_a_full_disk_hands_over_to_a_member_with_space() {
    let mut cluster = RaftTestCluster::new(5);
    let leader = cluster.elect();
    let full = cluster.followers(leader)[0];
    cluster.set_disk_full(full, true);
    cluster.run(2 * SECOND);
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1, "a full minority does not prevent commits");
    cluster.set_disk_full(leader, true);
    let next = cluster.leader().unwrap();
    assert!(next != leader && next != full);
    assert_eq!(cluster.members[&next].elected_by(), Some(ElectionCause::Transfer));
    assert_eq!(cluster.notices_with("its own disk is full"), 1);
    cluster.submit(next, 2);
    assert_eq!(cluster.index_of(2), 2);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.leader(), Some(next));
}

#[test]
fn leader_rejects_proposals_while_a_majority_of_disks_is_full() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    for &n in &followers {
        cluster.set_disk_full(n, true);
    }
    cluster.run(2 * SECOND);
    cluster.submit(leader, 1);
    assert_eq!(
        cluster.responses[&1],
        Err(ProposalRejection::DiskFull),
        "the operation could not be committed"
    );
    cluster.set_disk_full(leader, true);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.leader(), Some(leader), "no other member has space");
    cluster.set_disk_full(followers[0], false);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.leader(), Some(leader), "only one of three has space");
    cluster.submit(leader, 2);
    assert_eq!(cluster.responses[&2], Err(ProposalRejection::DiskFull));
    cluster.set_disk_full(leader, false);
    cluster.submit(leader, 3);
    assert_eq!(cluster.index_of(3), 1);
}

/// Logs cannot be compacted while replicators do not execute.
#[test]
fn full_logs_are_handled_like_full_disks() {
    let mut cluster = RaftTestCluster::new(3);
    let first = cluster.elect();
    cluster.set_log_full(first, true);
    let second = cluster.leader().unwrap();
    assert_ne!(second, first);
    assert_eq!(cluster.notices_with("its own log is full"), 1);
    cluster.submit(second, 1);
    assert_eq!(cluster.index_of(1), 1, "a full minority does not prevent commits");
    let third = *cluster.followers(second).iter().find(|&&n| n != first).unwrap();
    cluster.set_log_full(third, true);
    cluster.run(2 * SECOND);
    cluster.submit(second, 2);
    assert_eq!(cluster.responses[&2], Err(ProposalRejection::LogFull));
    cluster.set_log_full(third, false);
    cluster.run(2 * SECOND);
    cluster.submit(second, 3);
    assert_eq!(cluster.index_of(3), 2);
}

/// Number of entries in messages to that member, from the `from`-th sent message on.
fn entries_to(cluster: &RaftTestCluster, n: u64, from: usize) -> usize {
    let sent = cluster.sent[from..].iter().filter(|message| message.to == id(n));
    let batches = sent.filter_map(|message| match &message.body {
        ToyMessageBody::AppendEntries(append) => Some(append.entries.len()),
        _ => None,
    });
    batches.sum()
}

/// Without this rule, the log of a follower whose replicator does not execute grows without bound while a quorum with
/// space commits.
#[test]
fn follower_with_a_full_log_is_sent_entries_only_if_a_quorum_needs_it() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let full = cluster.followers(leader)[0];
    let other = cluster.followers(leader)[1];
    cluster.set_log_full(full, true);
    cluster.run(2 * SECOND);
    let held = cluster.members[&full].log().last();
    let from = cluster.sent.len();
    for request in 1..=20 {
        cluster.submit(leader, request);
        assert!(cluster.responses[&request].is_ok(), "a majority has space");
    }
    cluster.run(10 * SECOND);
    assert_eq!(
        cluster.leader(),
        Some(leader),
        "heartbeats still reach the follower"
    );
    assert_eq!(cluster.members[&full].log().last(), held);
    assert_eq!(entries_to(&cluster, full, from), 0);

    // Entries that were accepted before the other member became unreachable, and no-ops of new terms, are committed
    // with this follower.
    cluster.isolated.insert(other);
    cluster.run(4 * SECOND);
    let last = |cluster: &RaftTestCluster, n| cluster.members[&n].log().last();
    assert_eq!(last(&cluster, full), last(&cluster, leader));
    cluster.submit(leader, 21);
    assert_eq!(cluster.responses[&21], Err(ProposalRejection::LogFull));

    cluster.set_log_full(full, false);
    cluster.isolated.clear();
    cluster.run(4 * SECOND);
    cluster.submit(leader, 22);
    assert!(cluster.responses[&22].is_ok());
    assert_eq!(last(&cluster, full), last(&cluster, leader));
    let sent = entries_to(&cluster, full, from);
    assert!(sent < 25, "each about once: {sent}");
}

/// The third voter responds to heartbeats but commits nothing, as its disk is stalled or it needs a snapshot. The
/// leader must not pause the only follower that can commit.
#[test]
fn lagging_member_does_not_relieve_a_follower_with_a_full_log() {
    for lacks_log in [false, true] {
        let mut cluster = RaftTestCluster::new(3);
        let leader = cluster.elect();
        let full = cluster.followers(leader)[0];
        let other = cluster.followers(leader)[1];
        if lacks_log {
            cluster.isolated.insert(other);
            for request in 100..120 {
                cluster.submit(leader, request);
            }
            cluster.run(4 * SECOND);
            let commit = cluster.members[&leader].commit();
            let log = cluster.members[&leader].log();
            let base = LastCompactedEntryInfo {
                position: log.last(),
                operation_index: log.replicated_state().operation_index,
                running_hash: log.replicated_state().running_hash,
            };
            assert_eq!(commit, base.position.index);
            cluster.raft(leader).compact_to(base);
        }
        cluster.set_log_full(full, true);
        cluster.isolated.clear();
        cluster.run(2 * SECOND);
        if !lacks_log {
            cluster.stall(other);
        }
        cluster.submit(leader, 1);
        cluster.run(60 * SECOND);
        assert!(cluster.responses.contains_key(&1), "lacks log: {lacks_log}");
        // More entries would exceed the limit of the full log.
        cluster.submit(leader, 2);
        assert_eq!(
            cluster.responses[&2],
            Err(ProposalRejection::LogFull),
            "lacks log: {lacks_log}"
        );
    }
}

#[test]
fn unreachable_member_does_not_count_as_having_space() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.set_disk_full(leader, true);
    cluster.run(SECOND);
    let leader = cluster.leader().unwrap();
    let unreachable = *followers.iter().find(|&&n| n != leader).unwrap();
    cluster.isolated.insert(unreachable);
    cluster.run(4 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    cluster.submit(leader, 1);
    assert_eq!(cluster.responses[&1], Err(ProposalRejection::DiskFull));
    cluster.isolated.clear();
    cluster.run(2 * SECOND);
    cluster.submit(leader, 2);
    assert_eq!(cluster.index_of(2), 1);
}

/// Lets a member's replicator fail to execute from now on.
fn fail_execution(cluster: &mut RaftTestCluster, n: u64) {
    let now = cluster.now;
    cluster.raft(n).set_execution_failure(Some(now));
}

fn resume_execution(cluster: &mut RaftTestCluster, n: u64) {
    cluster.raft(n).set_execution_failure(None);
}

#[test]
fn leader_whose_replicator_does_not_execute_hands_over() {
    let mut cluster = RaftTestCluster::new(3);
    let first = cluster.elect();
    cluster.run(20 * SECOND);
    let others = cluster.followers(first);
    fail_execution(&mut cluster, others[0]);
    fail_execution(&mut cluster, first);
    cluster.run(9 * SECOND);
    assert_eq!(cluster.leader(), Some(first), "a short failure moves nothing");
    cluster.run(3 * SECOND);
    assert_eq!(cluster.leader(), Some(others[1]), "the only member that executes");
    assert_eq!(
        cluster.members[&others[1]].elected_by(),
        Some(ElectionCause::Transfer)
    );
    assert_eq!(cluster.notices_with("its own replicator does not execute"), 1);

    // The next leader fails as well, and another member has recovered meanwhile.
    resume_execution(&mut cluster, others[0]);
    fail_execution(&mut cluster, others[1]);
    cluster.run(50 * SECOND);
    assert_eq!(
        cluster.leader(),
        Some(others[1]),
        "leadership moves at most once a minute"
    );
    cluster.run(20 * SECOND);
    assert_eq!(cluster.leader(), Some(others[0]));
}

#[test]
fn leader_stays_if_no_other_member_would_execute() {
    type ClusterSetupFn = fn(&mut RaftTestCluster, u64);
    let cases: [(&str, ClusterSetupFn); 3] = [
        ("all fail", fail_execution),
        ("the others have full disks", |cluster, n| {
            cluster.set_disk_full(n, true);
        }),
        ("it is the only voter", |_, _| {}),
    ];
    for (name, prepare) in cases {
        let voters = if name.contains("only") { 1 } else { 3 };
        let mut cluster = RaftTestCluster::new(voters);
        let leader = cluster.elect();
        cluster.run(20 * SECOND);
        let term = cluster.members[&leader].term();
        for n in cluster.followers(leader) {
            prepare(&mut cluster, n);
        }
        fail_execution(&mut cluster, leader);
        cluster.run(600 * SECOND);
        let raft = &cluster.members[&leader];
        assert_eq!((cluster.leader(), raft.term()), (Some(leader), term), "{name}");
    }
}

/// Each attempt blocks proposals until it is aborted.
#[test]
fn failed_handover_of_execution_is_not_repeated_at_once() {
    let mut cluster = RaftTestCluster::new(3);
    cluster.lost = |message| message.body == ToyMessageBody::TimeoutNow;
    let leader = cluster.elect();
    cluster.run(20 * SECOND);
    fail_execution(&mut cluster, leader);
    cluster.run(120 * SECOND);
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(cluster.notices_with("its own replicator does not execute"), 2);
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1);
}

impl RaftTestCluster {
    /// Reports each second that the replicators of these members are unavailable.
    fn report_replicators_unavailable(&mut self, members: &[u64], seconds: u32) {
        for &n in members {
            self.connect_replicator(n, None);
            fail_execution(self, n);
        }
        self.run(2 * SECOND);
        for _ in 0..seconds {
            for &n in members {
                let now = self.now;
                self.raft(n).transfer_leadership_for_replicator(now);
                self.flush(n);
                self.deliver();
            }
            self.run(SECOND);
        }
    }
}

#[test]
fn leader_without_its_replicator_hands_over_until_no_voter_has_one() {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    let first = cluster.elect();
    let [second, third] = cluster.followers(first).try_into().unwrap();
    fail_execution(&mut cluster, third);
    cluster.report_replicators_unavailable(&[first], 1);
    assert_eq!(cluster.leader(), Some(second));
    cluster.report_replicators_unavailable(&[first, second], 1);
    assert_eq!(cluster.leader(), Some(third), "only its executor fails");
    cluster.report_replicators_unavailable(&[first, second, third], 300);
    assert_eq!(cluster.notices_with("hands leadership over"), 2);
}

#[test]
fn failed_handover_for_the_replicator_is_not_repeated_at_once() {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    cluster.lost = |message| message.body == ToyMessageBody::TimeoutNow;
    let leader = cluster.elect();
    cluster.report_replicators_unavailable(&[leader], 7);
    assert_eq!(cluster.notices_with("clients need its replicator"), 1);
}

#[test]
fn planned_transfer_waits_for_the_runtime_and_holds_up_no_proposal() {
    type TransferTriggerFn = fn(&mut RaftTestCluster, u64);
    let causes: [TransferTriggerFn; 2] = [fail_execution, |cluster, n| {
        cluster.change(n, 9, &[MemberChangeStep::Demote(id(n))]);
    }];
    for cause in causes {
        let mut cluster = RaftTestCluster::new(3);
        let leader = cluster.elect();
        cluster.raft(leader).set_prepares_transfers(true);
        cause(&mut cluster, leader);
        cluster.run(20 * SECOND);
        assert!(cluster.members[&leader].has_planned_transfer());
        cluster.submit(leader, 1);
        assert_eq!(cluster.index_of(1), 1);
        let now = cluster.now;
        cluster.raft(leader).begin_planned_transfer(now);
        cluster.flush(leader);
        cluster.deliver();
        assert!(cluster.leader().is_some_and(|new| new != leader));
    }
}
