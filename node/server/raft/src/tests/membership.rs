//! Membership changes (Raft 6; thesis 4).

use rand::RngExt;

use super::*;
use MemberChangeStep::{AddLearner, Demote, Promote, Remove};

#[test]
fn t4_2_1_learner_receives_the_log_and_has_no_vote() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    cluster.add_learner(leader, 4);
    assert_eq!(cluster.membership_summary(4), "voters 1, 2, 3 and learners 4");
    assert_eq!(cluster.members[&4].role(), RaftRole::Learner);
    assert_eq!(cluster.disks[&4].entries, cluster.disks[&leader].entries);
    let followers = cluster.followers(leader);
    cluster.isolated.extend(&followers);
    cluster.submit(leader, 2);
    assert!(
        !cluster.responses.contains_key(&2),
        "one voter and a learner are no quorum"
    );
    let term = cluster.members[&4].term();
    cluster.isolated.insert(leader);
    cluster.run(20 * SECOND);
    assert_eq!(cluster.members[&4].term(), term, "it does not campaign");
}

#[test]
fn s6_configuration_takes_effect_when_it_is_appended() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let removed = cluster.followers(leader)[0];
    cluster.isolated.extend(&cluster.followers(leader));
    cluster.change(leader, 1, &[Remove(id(removed))]);
    assert!(cluster.changed.is_empty());
    assert!(cluster.members[&leader].configuration().is_joint());
    assert_eq!(
        cluster.members[&leader].committed_configuration(),
        &configuration(3)
    );
}

#[test]
fn s6_joint_configuration_commits_by_both_majorities() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.add_learner(leader, 4);
    cluster.add_learner(leader, 5);
    cluster.isolated.extend(&cluster.followers(leader));
    cluster.change(leader, 1, &[Promote(id(4)), Promote(id(5))]);
    cluster.run(SECOND);
    assert!(
        !cluster.changed.contains_key(&1),
        "three of five new voters, but only one of three old voters"
    );
    assert!(cluster.members[&4].configuration().is_joint());
    cluster.isolated.clear();
    cluster.run(2 * SECOND);
    assert!(cluster.changed[&1].is_ok());
    for n in 1..=5 {
        assert_eq!(
            cluster.membership_summary(n),
            "voters 1, 2, 3, 4, 5",
            "at member {n}"
        );
        assert!(!cluster.members[&n].configuration().is_joint());
    }
    // Now the cluster tolerates the loss of two of five.
    cluster.isolated.extend(&cluster.followers(leader));
    cluster.submit(leader, 1);
    assert!(cluster.responses[&1].is_ok());
}

#[test]
fn s6_elections_need_both_majorities() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.add_learner(leader, 4);
    cluster.add_learner(leader, 5);
    let followers = cluster.followers(leader);
    cluster.isolated.extend(&followers);
    cluster.change(leader, 1, &[Promote(id(4)), Promote(id(5))]);
    // The new voters hold the joint configuration; without the old voters they elect no leader.
    cluster.run(4 * SECOND);
    assert_eq!(
        cluster.leader(),
        None,
        "one of the three old voters is not enough"
    );
    cluster.isolated.clear();
    cluster.isolated.insert(leader);
    let next = cluster.elect();
    cluster.run(3 * SECOND);
    cluster.isolated.clear();
    cluster.run(3 * SECOND);
    assert!(!cluster.members[&next].configuration().is_joint());
    for n in 1..=5 {
        assert_eq!(
            cluster.membership_summary(n),
            cluster.membership_summary(next),
            "at member {n}"
        );
    }
}

#[test]
fn s6_next_leader_leaves_a_committed_joint_configuration() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.add_learner(leader, 4);
    // All receive the joint configuration, but not the configuration after it.
    cluster.lost = carries_the_last_configuration;
    cluster.change(leader, 1, &[Promote(id(4))]);
    let joint = cluster.followers(leader)[0];
    assert!(cluster.members[&joint].configuration().is_joint());
    cluster.lost = |_| false;
    cluster.isolated.insert(leader);
    let next = cluster.elect();
    assert_ne!(next, leader);
    cluster.run(SECOND);
    assert!(!cluster.members[&next].configuration().is_joint());
    assert_eq!(cluster.membership_summary(next), "voters 1, 2, 3, 4");
    assert!(cluster.members[&next].commit() >= cluster.members[&next].configuration().version);
}

#[test]
fn s6_configuration_is_rewound_with_its_entry() {
    let mut cluster = RaftTestCluster::new(3);
    let old = cluster.elect();
    cluster.isolated.insert(old);
    cluster.change(old, 1, &[AddLearner(voter_config(4))]);
    assert_eq!(cluster.membership_summary(old), "voters 1, 2, 3 and learners 4");
    let new = cluster.elect();
    cluster.submit(new, 1);
    cluster.isolated.clear();
    cluster.run(3 * SECOND);
    assert_eq!(
        cluster.changed[&1],
        Err(MembershipChangeRejection::LeadershipLost)
    );
    assert_eq!(cluster.membership_summary(old), "voters 1, 2, 3");
    assert_eq!(cluster.members[&old].configuration(), &configuration(3));
}

#[test]
fn leader_lists_moved_members_at_their_new_addresses() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let [first, second] = cluster.followers(leader)[..] else {
        panic!("there are two followers")
    };
    let address_of = |cluster: &RaftTestCluster, n: u64, at: u64| {
        let member = cluster.members[&at].configuration().member(id(n)).unwrap();
        member.peer_address.clone()
    };
    // The first change is open until the followers can be reached.
    cluster.isolated.extend([first, second]);
    cluster.announce_address(leader, leader, "moved:1");
    cluster.announce_address(leader, first, "moved:1");
    assert_eq!(address_of(&cluster, leader, leader), "moved:1");
    assert_eq!(
        address_of(&cluster, first, leader),
        voter_config(first).peer_address
    );
    cluster.isolated.clear();
    cluster.run(SECOND);
    for n in [first, second] {
        cluster.announce_address(first, n, "ignored:1");
        cluster.announce_address(leader, n, "moved:1");
    }
    for at in 1..=3 {
        for n in 1..=3 {
            assert_eq!(
                address_of(&cluster, n, at),
                "moved:1",
                "of member {n} at member {at}"
            );
        }
        assert_eq!(cluster.membership_summary(at), "voters 1, 2, 3");
    }
    let version = cluster.members[&leader].configuration().version;
    cluster.announce_address(leader, first, "moved:1");
    assert_eq!(cluster.members[&leader].configuration().version, version);
    let lines = cluster.notices.iter().map(ToString::to_string);
    let moved = format!("lists Node {first} at its new address moved:1");
    assert_eq!(lines.filter(|line| line.contains(&moved)).count(), 1);
}

#[test]
fn t4_1_no_change_before_the_term_has_a_commit() {
    let mut cluster = RaftTestCluster::new(3);
    cluster.lost = |message| matches!(message.body, ToyMessageBody::AppendEntries(_));
    let leader = loop {
        cluster.run(Duration::from_millis(100));
        if let Some(leader) = cluster.leader() {
            break leader;
        }
    };
    cluster.change(leader, 1, &[AddLearner(voter_config(4))]);
    assert!(matches!(
        cluster.changed[&1],
        Err(MembershipChangeRejection::TemporarilyUnavailable(_))
    ));
    cluster.lost = |_| false;
    let leader = cluster.elect();
    cluster.run(SECOND);
    cluster.change(leader, 2, &[AddLearner(voter_config(4))]);
    assert!(cluster.changed[&2].is_ok());
}

#[test]
fn s6_only_one_change_is_open_and_repetitions_wait_for_it() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.isolated.extend(&cluster.followers(leader));
    cluster.change(leader, 1, &[AddLearner(voter_config(4))]);
    cluster.change(leader, 2, &[AddLearner(voter_config(5))]);
    assert!(matches!(
        cluster.changed[&2],
        Err(MembershipChangeRejection::TemporarilyUnavailable(_))
    ));
    cluster.change_from(leader, 3, 0, &[AddLearner(voter_config(4))]);
    assert_eq!(cluster.changed.len(), 1, "both requests for Node 4 wait");
    cluster.isolated.clear();
    cluster.run(2 * SECOND);
    assert!(cluster.changed[&1].is_ok());
    assert_eq!(cluster.changed[&1], cluster.changed[&3]);
}

#[test]
fn change_expects_a_version_and_can_be_repeated() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.change_from(leader, 1, 0, &[AddLearner(voter_config(4))]);
    let version = cluster.changed[&1].as_ref().unwrap().version;
    assert_eq!(version, LogIndex(2), "after the no-op of the term");
    cluster.change_from(leader, 2, 0, &[AddLearner(voter_config(4))]);
    assert_eq!(cluster.changed[&1], cluster.changed[&2]);
    assert_eq!(
        cluster.members[&leader].log().last().index,
        LogIndex(2),
        "nothing was appended"
    );
    cluster.change_from(leader, 3, 0, &[AddLearner(voter_config(5))]);
    assert_eq!(
        cluster.changed[&3],
        Err(MembershipChangeRejection::VersionMismatch(version))
    );
    cluster.change_from(leader, 4, version.0, &[Promote(id(9))]);
    assert!(matches!(
        cluster.changed[&4],
        Err(MembershipChangeRejection::Invalid(_))
    ));
    let follower = cluster.followers(leader)[0];
    cluster.change_from(follower, 5, version.0, &[AddLearner(voter_config(5))]);

    assert_eq!(
        cluster.changed[&5],
        Err(MembershipChangeRejection::NotLeader {
            leader: configuration(3).leader(id(leader))
        })
    );
}

#[test]
fn dry_run_checks_without_appending() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let now = cluster.now;
    let last = cluster.members[&leader].log().last();
    for (request, changes, good) in [
        (1, vec![Remove(id(leader))], true),
        (2, vec![Promote(id(9))], false),
        (3, vec![Promote(id(1))], true),
    ] {
        let change = MembershipChange {
            id: request,
            expected_version: LogIndex(0),
            changes,
            force: false,
            dry_run: true,
        };
        cluster.raft(leader).change_membership(now, &change);
        cluster.flush(leader);
        assert_eq!(cluster.changed[&request].is_ok(), good, "{change:?}");
    }
    let planned = cluster.changed[&1].as_ref().unwrap();
    assert_eq!(planned.members().len(), 2);
    assert_eq!(cluster.members[&leader].log().last(), last);
}

#[test]
fn t4_2_1_lagging_learner_is_promoted_only_by_force() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.change(leader, 1, &[AddLearner(voter_config(4))]);
    assert!(
        cluster.changed[&1].is_ok(),
        "adding a learner does not wait for it"
    );
    cluster.start(4, RaftConfig::new(id(4)));
    cluster.run(2 * SECOND);
    cluster.isolated.insert(4);
    cluster.submit(leader, 1);
    cluster.run(5 * SECOND);
    cluster.change(leader, 2, &[Promote(id(4))]);
    assert_eq!(
        cluster.changed[&2],
        Err(MembershipChangeRejection::NotCaughtUp(id(4)))
    );
    let version = cluster.members[&leader].configuration().version;
    cluster.force_change(leader, 3, version.0, &[Promote(id(4))]);
    assert!(cluster.changed[&3].is_ok(), "three of four respond");
}

#[test]
fn change_that_loses_quorum_needs_force() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    let dead = followers[0];
    let alive = followers[1];
    cluster.isolated.insert(dead);
    cluster.run(5 * SECOND);
    cluster.change(leader, 1, &[Remove(id(alive))]);
    let rejection = MembershipChangeRejection::WouldLoseQuorum {
        responsive: 1,
        voters: 2,
    };
    assert_eq!(cluster.changed[&1], Err(rejection));
    cluster.change(leader, 2, &[Remove(id(dead))]);
    assert!(cluster.changed[&2].is_ok());
    let version = cluster.members[&leader].configuration().version;
    cluster.force_change(leader, 3, version.0, &[Remove(id(alive))]);
    assert!(cluster.changed[&3].is_ok());
    assert_eq!(cluster.membership_summary(leader), format!("voters {leader}"));
    cluster.submit(leader, 1);
    assert!(cluster.responses[&1].is_ok(), "one voter is a quorum of one");
}

/// Without this rule, the leader steps down without a quorum and no new leader can be elected: the new voter does not
/// know that it is a voter, and learns this only from a leader. This also holds for a voter that no quorum needs yet,
/// as the next change may make it necessary.
#[test]
fn force_does_not_promote_a_learner_without_the_configuration() {
    for voters in [1, 3] {
        let mut cluster = RaftTestCluster::new(voters);
        let leader = cluster.elect();
        let new = voters + 1;
        cluster.change(leader, 1, &[AddLearner(voter_config(new))]);
        let version = cluster.members[&leader].configuration().version;
        cluster.force_change(leader, 2, version.0, &[Promote(id(new))]);
        assert_eq!(
            cluster.changed[&2],
            Err(MembershipChangeRejection::NotCaughtUp(id(new)))
        );
        // It responds, but its disk is stalled.
        cluster.start(new, RaftConfig::new(id(new)));
        cluster.stall(new);
        cluster.run(2 * SECOND);
        cluster.force_change(leader, 3, version.0, &[Promote(id(new))]);
        assert_eq!(
            cluster.changed[&3],
            Err(MembershipChangeRejection::NotCaughtUp(id(new)))
        );
        cluster.resume_disk(new);
        cluster.force_change(leader, 4, version.0, &[Promote(id(new))]);
        assert!(cluster.changed[&4].is_ok(), "{:?}", cluster.changed);
    }
}

#[test]
fn s6_removed_leader_completes_the_change_and_hands_over() {
    for change in [Remove, Demote] {
        let mut cluster = RaftTestCluster::new(3);
        let leader = cluster.elect();
        let started = cluster.now;
        cluster.change(leader, 1, &[change(id(leader))]);
        assert!(cluster.changed[&1].is_ok(), "{:?}", cluster.changed);
        assert_eq!(cluster.now, started, "without any timeout");
        let next = cluster.leader().expect("another member takes over");
        assert_ne!(next, leader);
        assert_eq!(cluster.members[&next].elected_by(), Some(ElectionCause::Transfer));
        cluster.run(10 * SECOND);
        assert_eq!(cluster.members[&leader].role(), RaftRole::Learner);
        assert_eq!(cluster.leader(), Some(next));
        cluster.submit(next, 1);
        assert!(cluster.responses[&1].is_ok());
    }
}

#[test]
fn s6_removed_leader_steps_down_if_the_transfer_fails() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.lost = |message| matches!(message.body, ToyMessageBody::TimeoutNow);
    cluster.change(leader, 1, &[Remove(id(leader))]);
    assert_eq!(cluster.leader(), Some(leader), "TimeoutNow was lost");
    cluster.submit(leader, 1);
    assert!(matches!(
        cluster.responses[&1],
        Err(ProposalRejection::NotAppended(_))
    ));
    cluster.run(Duration::from_millis(1_500));
    assert_eq!(cluster.leader(), None);
    assert_ne!(cluster.elect(), leader);
}

/// Only the leaving leader holds the last configuration. If it did not campaign because it is no voter there, no leader
/// could be elected: it rejects the other member, which lacks that entry.
#[test]
fn t4_2_2_leaving_voter_campaigns_until_its_removal_is_committed() {
    let mut cluster = RaftTestCluster::new(2);
    let leader = cluster.elect();
    let stays = cluster.followers(leader)[0];
    cluster.lost = carries_the_last_configuration;
    cluster.change(leader, 1, &[Remove(id(leader))]);
    assert_eq!(cluster.membership_summary(leader), format!("voters {stays}"));
    assert!(cluster.members[&stays].configuration().is_joint());
    cluster.isolated.insert(leader);
    cluster.run(4 * SECOND);
    assert_eq!(cluster.leader(), None);
    cluster.lost = |_| false;
    cluster.isolated.clear();
    cluster.run(20 * SECOND);
    assert_eq!(cluster.leader(), Some(stays));
    let committed = cluster.members[&stays].committed_configuration();
    assert_eq!(committed.member(id(leader)), None);
}

fn carries_the_last_configuration(message: &ReplicaMessage) -> bool {
    match &message.body {
        ToyMessageBody::AppendEntries(request) => request.entries.iter().any(|entry| match &entry.payload {
            TestRaftPayload::Configuration(configuration) => !configuration.is_joint(),
            _ => false,
        }),
        _ => false,
    }
}

#[test]
fn t4_2_3_removed_member_does_not_disrupt_the_leader() {
    let mut cluster = RaftTestCluster::new(4);
    let leader = cluster.elect();
    let removed = cluster.followers(leader)[0];
    cluster.isolated.insert(removed);
    cluster.change(leader, 1, &[Remove(id(removed))]);
    assert!(cluster.changed[&1].is_ok());
    let term = cluster.members[&leader].term();
    cluster.run(10 * SECOND);
    cluster.isolated.clear();
    cluster.sent.clear();
    cluster.run(60 * SECOND);
    let is_vote_request = |message: &&ReplicaMessage| {
        message.from == id(removed) && matches!(message.body, ToyMessageBody::RequestVote(_))
    };
    assert!(
        cluster.sent.iter().filter(is_vote_request).count() > 10,
        "it still sends pre-votes"
    );
    assert_eq!(cluster.members[&leader].term(), term);
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn removed_member_learns_of_its_removal() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let removed = cluster.followers(leader)[0];
    cluster.change(leader, 1, &[Remove(id(removed))]);
    let committed = cluster.members[&removed].committed_configuration();
    assert_eq!(committed.member(id(removed)), None);
    assert_eq!(committed.members().len(), 2);
    cluster.run(5 * SECOND);
    cluster.sent.clear();
    cluster.run(5 * SECOND);
    assert!(
        cluster.sent.iter().all(|message| message.to != id(removed)),
        "it receives no more messages"
    );
    assert_eq!(
        cluster.members[&removed].role(),
        RaftRole::Learner,
        "it does not campaign"
    );
}

/// No entry follows the configuration that removes a member, so the commit index has to be written on its own.
/// Otherwise a removed member that restarts would wait for a leader forever.
#[test]
fn removed_member_knows_of_its_removal_after_a_restart() {
    for removed in 1..=3 {
        let mut cluster = RaftTestCluster::new(3);
        let leader = cluster.elect();
        cluster.change(leader, 1, &[Remove(id(removed))]);
        cluster.run(SECOND);
        cluster.restart(removed);
        let committed = cluster.members[&removed].committed_configuration();
        assert_eq!(
            committed.member(id(removed)),
            None,
            "{removed} of leader {leader}"
        );
    }
}

#[test]
fn s6_one_change_replaces_several_members() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    for request in 1..=5 {
        cluster.submit(leader, request);
    }
    for n in 4..=6 {
        cluster.add_learner(leader, n);
    }
    let out: Vec<MemberChangeStep> = (1..=3).map(|n| Remove(id(n))).collect();
    let changes: Vec<MemberChangeStep> = (4..=6).map(|n| Promote(id(n))).chain(out).collect();
    cluster.change(leader, 9, &changes);
    assert!(cluster.changed[&9].is_ok(), "{:?}", cluster.changed);
    cluster.isolated.extend(1..=3);
    let next = cluster.elect();
    assert_eq!(cluster.membership_summary(next), "voters 4, 5, 6");
    cluster.submit(next, 10);
    assert_eq!(cluster.index_of(10), 6);
}

#[test]
fn configuration_survives_a_restart() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.add_learner(leader, 4);
    cluster.change(leader, 1, &[Promote(id(4)), Remove(id(leader))]);
    cluster.run(2 * SECOND);
    let before = cluster.membership_summary(4);
    for n in 1..=4 {
        cluster.restart(n);
        assert_eq!(cluster.membership_summary(n), before, "at member {n}");
    }
    let next = cluster.elect();
    assert_ne!(next, leader);
}

/// Adds, removes, restarts and partitions members at random, by seed. No term may have two leaders, and no committed
/// entry may change. In the end there must be a leader, no open change, and new commits.
#[test]
fn random_changes_keep_all_invariants() {
    let seeds = match std::env::var("RAFT_TEST_SEED") {
        Ok(seed) => seed
            .parse()
            .map(|seed| seed..=seed)
            .expect("RAFT_TEST_SEED is a number"),
        Err(_) => 1..=100,
    };
    let mut done = 0;
    for seed in seeds {
        println!(
            "RAFT_TEST_SEED={seed} cargo test -p raftlog-raft -- random_changes_keep_all_invariants --nocapture"
        );
        done += RandomMembershipTest::new(seed).run();
    }
    assert!(done > 0, "no change was ever made");
}

const MEMBERS: u64 = 7;

struct RandomMembershipTest {
    random: ChaCha8Rng,
    cluster: RaftTestCluster,
    request: RequestId,
    leaders: BTreeMap<Term, u64>,
    committed: BTreeMap<LogIndex, LogEntry>,
}

impl RandomMembershipTest {
    fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let voters = random.random_range(1..=4);
        let mut cluster = RaftTestCluster::new(voters);
        for n in voters + 1..=MEMBERS {
            cluster.start(n, RaftConfig::new(id(n)));
        }
        Self {
            random,
            cluster,
            request: 0,
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    /// Returns the number of successful changes.
    fn run(mut self) -> usize {
        for _ in 0..150 {
            self.step();
            self.check();
        }
        self.cluster.isolated.clear();
        self.cluster.partition.clear();
        self.cluster.run(30 * SECOND);
        self.check();
        let leader = self.cluster.elect();
        self.cluster.submit(leader, RequestId::MAX);
        self.cluster.run(2 * SECOND);
        assert!(self.cluster.responses[&RequestId::MAX].is_ok());
        assert!(!self.cluster.members[&leader].configuration().is_joint());
        self.check();
        self.cluster
            .changed
            .values()
            .filter(|result| result.is_ok())
            .count()
    }

    fn step(&mut self) {
        let n = self.random.random_range(1..=MEMBERS);
        self.request += 1;
        match self.random.random_range(0..10) {
            0 => {
                self.cluster.isolated.insert(n);
            }
            1 => self.cluster.partition = (1..=MEMBERS).filter(|_| self.random.random()).collect(),
            2 => {
                self.cluster.isolated.remove(&n);
                self.cluster.partition.clear();
            }
            3 => {
                self.cluster.restart(n);
                // Every other member sees its stream break.
                for other in 1..=MEMBERS {
                    self.cluster.raft(other).peer_stream_broken(id(n));
                }
            }
            4..=6 => self.change(),
            7 => self.cluster.submit(n, self.request),
            8 => {
                let now = self.cluster.now;
                let request = self.request;
                self.cluster.raft(n).transfer_leadership(now, request, None);
                self.cluster.flush(n);
                self.cluster.deliver();
            }
            _ => {
                let address = format!("moved:{}", self.request);
                (1..=MEMBERS).for_each(|leader| self.cluster.announce_address(leader, n, &address));
            }
        }
        let millis = self.random.random_range(0..2_500);
        self.cluster.run(Duration::from_millis(millis));
    }

    fn change(&mut self) {
        let leads = |n: &u64| self.cluster.members[n].role() == RaftRole::Leader;
        let leaders: Vec<u64> = (1..=MEMBERS).filter(leads).collect();
        if leaders.is_empty() {
            return;
        }
        let leader = leaders[self.random.random_range(0..leaders.len())];
        let mut changes = Vec::new();
        for _ in 0..self.random.random_range(1..=6) {
            let n = self.random.random_range(1..=MEMBERS);
            changes.push(match self.random.random_range(0..5) {
                0 => AddLearner(voter_config(n)),
                1 | 2 => Promote(id(n)),
                3 => Demote(id(n)),
                _ => Remove(id(n)),
            });
        }
        self.cluster.change(leader, self.request, &changes);
    }

    fn check(&mut self) {
        for (&n, raft) in &self.cluster.members {
            if raft.role() == RaftRole::Leader {
                let leads = *self.leaders.entry(raft.term()).or_insert(n);
                assert_eq!(leads, n, "two leaders of term {}", raft.term());
            }
            for entry in &self.cluster.disks[&n].entries {
                if entry.log_index <= raft.commit() {
                    let known = self
                        .committed
                        .entry(entry.log_index)
                        .or_insert_with(|| entry.clone());
                    assert_eq!(known, entry, "at member {n}");
                }
            }
        }
    }
}
