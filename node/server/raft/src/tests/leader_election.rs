//! Leader election (Raft 5.2, 5.4.1; thesis 4.2.3, 9.6).

use super::*;

#[test]
fn s5_2_all_members_follow_one_leader() {
    for voters in [1, 2, 3, 5, 9] {
        let mut cluster = RaftTestCluster::new(voters);
        let leader = cluster.elect();
        cluster.run(Duration::from_secs(10));
        assert_eq!(cluster.leader(), Some(leader), "heartbeats keep the leader");
        assert!(
            cluster
                .members
                .values()
                .all(|raft| raft.leader() == Some(id(leader)))
        );
        let now = cluster.now;
        assert!(cluster.members.values().all(|raft| raft.has_live_leader(now)));
    }
}

#[test]
fn s5_2_voter_votes_once_per_term_even_after_a_restart() {
    let mut cluster = RaftTestCluster::new(3);
    let ask = |from: u64| ReplicaMessage {
        from: id(from),
        to: id(3),
        term: Term(1),
        level: FeatureLevel::FIRST,
        body: ToyMessageBody::RequestVote(RequestVote {
            pre_vote: false,
            transfer: true,
            last: LogPosition::default(),
        }),
        attachment: None,
    };
    let now = cluster.now;
    cluster.raft(3).message(now, ask(1));
    cluster.flush(3);
    cluster.restart(3);
    cluster.raft(3).message(now, ask(2));
    cluster.flush(3);
    let votes: Vec<(MemberId, VoteResponse)> = cluster
        .sent
        .iter()
        .filter_map(|message| match message.body {
            ToyMessageBody::Vote { response, .. } => Some((message.to, response)),
            _ => None,
        })
        .collect();
    assert_eq!(
        votes,
        [(id(1), VoteResponse::Granted), (id(2), VoteResponse::Rejected)]
    );
}

#[test]
fn s5_2_vote_counts_only_after_it_is_on_disk() {
    let mut cluster = RaftTestCluster::new(3);
    for n in 1..=3 {
        cluster.stall(n);
    }
    cluster.run(Duration::from_secs(4));
    assert_eq!(cluster.leader(), None);
    let candidate = (1..=3)
        .find(|n| cluster.members[n].role() == RaftRole::Candidate)
        .expect("pre-votes need no disk");
    cluster.resume_disk(candidate);
    assert_eq!(
        cluster.leader(),
        None,
        "the candidate's own vote is not a majority"
    );
    let other = cluster.followers(candidate)[0];
    cluster.resume_disk(other);
    assert_eq!(cluster.leader(), Some(candidate));
}

#[test]
fn s5_4_1_member_with_missing_entries_is_not_elected() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.isolated.insert(followers[0]);
    cluster.submit(leader, 1);
    cluster.isolated.insert(leader);
    cluster.isolated.remove(&followers[0]);
    assert_eq!(cluster.elect(), followers[1]);
}

#[test]
fn t9_6_partitioned_member_does_not_disrupt_the_leader() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let term = cluster.members[&leader].term();
    let away = cluster.followers(leader)[0];
    cluster.isolated.insert(away);
    cluster.run(Duration::from_secs(30));
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(5));
    assert_eq!(
        (cluster.leader(), cluster.members[&leader].term()),
        (Some(leader), term)
    );
    assert_eq!(cluster.members[&away].leader(), Some(id(leader)));
}

#[test]
fn s5_2_vote_counts_only_in_the_term_of_its_hard_state() {
    let config = RaftConfig::new(id(1));
    let now = MonotonicTime(0);
    let hard_state = HardState {
        term: Term(1),
        voted_for: Some(id(2)),
        ..HardState::default()
    };
    let noop = ReplicatedState::new(configuration(3)).next_entry(LogIndex(1), Term(2), TestRaftPayload::Noop);
    let mut raft = member(1, 3, config, &TestRaftDisk::holding(hard_state, vec![noop]), now);
    let request = RequestVote {
        pre_vote: false,
        transfer: true,
        last: LogPosition {
            index: LogIndex(1),
            term: Term(2),
        },
    };
    raft.message(
        now,
        ReplicaMessage {
            from: id(3),
            to: id(1),
            term: Term(2),
            level: FeatureLevel::FIRST,
            body: ToyMessageBody::RequestVote(request),
            attachment: None,
        },
    );
    let effects = raft.flush(now);
    let persist = effects.iter().find_map(|effect| match effect {
        ReplicaEffect::Persist(persist) => persist.hard_state,
        _ => None,
    });
    assert_eq!(
        persist.map(|state| (state.term, state.voted_for)),
        Some((Term(2), Some(id(3))))
    );
}

#[test]
fn t4_2_3_restarted_voter_ignores_candidates_at_first() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.restart(followers[0]);
    let last = cluster.members[&leader].log().last();
    let term = cluster.members[&leader].term() + 1;
    for (transfer, response) in [(false, VoteResponse::Rejected), (true, VoteResponse::Granted)] {
        let request = RequestVote {
            pre_vote: false,
            transfer,
            last,
        };
        let message = ReplicaMessage {
            from: id(followers[1]),
            to: id(followers[0]),
            term,
            level: FeatureLevel::FIRST,
            body: ToyMessageBody::RequestVote(request),
            attachment: None,
        };
        let now = cluster.now;
        cluster.raft(followers[0]).message(now, message);
        cluster.flush(followers[0]);
        assert_eq!(
            &cluster.sent.last().unwrap().body,
            &ToyMessageBody::Vote {
                pre_vote: false,
                response
            },
            "transfer: {transfer}"
        );
    }
}

#[test]
fn t4_2_3_voter_caps_the_timeout_that_a_leader_states() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    let term = cluster.members[&leader].term();
    let request = ToyAppendEntries {
        previous: LogPosition::default(),
        entries: Vec::new().into(),
        commit: LogIndex(0),
        round: 1,
        heartbeat: false,
        minimum_election_timeout: Duration::MAX,
        read_responses: Vec::new(),
        previous_hash: None,
    };
    let message = ReplicaMessage {
        from: id(leader),
        to: id(follower),
        term,
        level: FeatureLevel::FIRST,
        body: ToyMessageBody::AppendEntries(request),
        attachment: None,
    };
    let now = cluster.now;
    cluster.raft(follower).message(now, message);
    cluster.flush(follower);
    let stated = cluster.disks[&follower].hard_state.leader_timeout_min;
    assert_eq!(stated, crate::config::ELECTION_TIMEOUT_MAX);
    // The cap also applies to a larger timeout that is already on disk.
    cluster.isolated.insert(leader);
    for other in cluster.followers(leader) {
        let disk = cluster.disks.get_mut(&other).unwrap();
        disk.hard_state.leader_timeout_min = Duration::MAX;
        cluster.restart(other);
    }
    cluster.run(crate::config::ELECTION_TIMEOUT_MAX + Duration::from_secs(20));
    assert!(cluster.leader().is_some(), "the two followers elect a leader");
}

#[test]
fn t4_2_3_voter_persists_the_timeout_that_a_leader_states() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let follower = cluster.followers(leader)[0];
    assert_eq!(
        cluster.disks[&follower].hard_state.leader_timeout_min,
        Duration::from_millis(1_500)
    );
}

#[test]
fn member_that_is_alone_leads_without_an_election_timeout() {
    let soon = Duration::from_millis(100);
    let mut alone = RaftTestCluster::new(1);
    alone.run(soon);
    assert_eq!(alone.leader(), Some(1));
    alone.restart(1);
    alone.run(soon);
    assert_eq!(alone.leader(), Some(1), "after a restart");

    let disk = alone.disks.get_mut(&1).unwrap();
    disk.hard_state.leader_timeout_min = Duration::from_secs(2);
    alone.restart(1);
    alone.run(soon);
    assert_eq!(
        alone.leader(),
        None,
        "the lease of its former leader may still hold"
    );

    let mut pair = RaftTestCluster::new(2);
    pair.run(soon);
    assert_eq!(pair.leader(), None);
}
