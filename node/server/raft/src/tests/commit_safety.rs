//! Safety of committed entries (Raft 5.4), also after a member has lost acknowledged entries.

use super::*;

#[test]
fn s5_4_2_older_entries_commit_only_with_an_entry_of_the_current_term() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    let followers = cluster.followers(leader);
    cluster.isolated.extend(&followers);
    cluster.submit(leader, 1);
    let before = cluster.members[&leader].commit();
    // It becomes leader of a later term with its old entry in the log.
    cluster.isolated = BTreeSet::from([followers[1]]);
    cluster.restart(leader);
    let old_entry = cluster.disks[&leader].entries.last().unwrap().log_index;
    let elected = cluster.elect();
    assert_eq!(elected, leader, "only the old leader is up to date");
    let raft = &cluster.members[&leader];
    assert!(
        before < old_entry && raft.commit() > old_entry,
        "the no-op of the new term brings the old entry with it"
    );
    assert_eq!(raft.log().term_at(raft.commit()), Some(raft.term()));
}

#[test]
fn s5_4_corrupt_follower_is_repaired_before_it_votes_unconditionally() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    for request in 1..=5 {
        cluster.submit(leader, request);
    }
    let corrupt = cluster.followers(leader)[0];
    cluster.disks.get_mut(&corrupt).unwrap().entries.truncate(2);
    cluster.disks.get_mut(&corrupt).unwrap().hard_state.commit = LogIndex(1);
    cluster.restart(corrupt);
    cluster.raft(corrupt).set_suspect();
    cluster.isolated.insert(corrupt);
    cluster.run(Duration::from_secs(10));
    assert_eq!(
        cluster.members[&corrupt].role(),
        RaftRole::Follower,
        "a suspect member does not campaign"
    );
    let last = cluster.members[&leader].log().last();
    let term = cluster.members[&leader].term() + 1;
    let request = RequestVote {
        pre_vote: false,
        transfer: true,
        last,
    };
    let message = ReplicaMessage {
        from: id(leader),
        to: id(corrupt),
        term,
        level: FeatureLevel::FIRST,
        body: ToyMessageBody::RequestVote(request),
        attachment: None,
    };
    let now = cluster.now;
    cluster.raft(corrupt).message(now, message);
    cluster.flush(corrupt);
    assert_eq!(
        cluster.sent.last().unwrap().body,
        ToyMessageBody::Vote {
            pre_vote: false,
            response: VoteResponse::GrantedIfAll
        }
    );
    cluster.queue.clear();
    cluster.raft(leader).peer_stream_broken(id(corrupt));
    cluster.isolated.clear();
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.disks[&corrupt].entries, cluster.disks[&leader].entries);
    assert!(!cluster.members[&corrupt].is_suspect());
}

/// With two voters, or three of which one is unreachable, an election needs the corrupt member's vote, and only a
/// leader can repair it.
#[test]
fn s5_4_corrupt_member_can_vote_if_all_voters_do() {
    for voters in [2, 3] {
        let mut cluster = RaftTestCluster::new(voters);
        let leader = cluster.elect();
        cluster.submit(leader, 1);
        let corrupt = cluster.followers(leader)[0];
        for n in 1..=voters {
            cluster.restart(n);
        }
        cluster.raft(corrupt).set_suspect();
        if voters == 3 {
            let away = cluster.followers(leader)[1];
            cluster.isolated.insert(away);
            cluster.run(Duration::from_secs(20));
            assert_eq!(
                cluster.leader(),
                None,
                "the unreachable member may hold the lost entries"
            );
            cluster.isolated.clear();
        }
        cluster.elect();
        cluster.run(Duration::from_secs(2));
        assert!(!cluster.members[&corrupt].is_suspect(), "{voters} voters");
    }
}

#[test]
fn s5_4_corrupt_member_is_suspect_until_every_entry_is_back() {
    // One entry per message, so that lost entries come back in steps.
    let mut cluster = RaftTestCluster::with(3, |config| config.append_bytes_max = 1);
    let leader = cluster.elect();
    for request in 1..=5 {
        cluster.submit(leader, request);
    }
    let corrupt = cluster.followers(leader)[0];
    let disk = cluster.disks.get_mut(&corrupt).unwrap();
    disk.entries.truncate(3);
    disk.hard_state.commit = LogIndex(2);
    cluster.restart(corrupt);
    cluster.raft(corrupt).set_suspect();
    cluster.raft(leader).peer_stream_broken(id(corrupt));
    let committed = cluster.members[&leader].commit();
    let end = cluster.now + Duration::from_secs(3);
    while cluster.now < end {
        cluster.now = cluster.now + Duration::from_millis(100);
        let now = cluster.now;
        cluster.raft(leader).tick(now);
        cluster.flush(leader);
        while let Some(message) = cluster.queue.pop_front() {
            let to = message.to.get();
            cluster.raft(to).message(now, message);
            cluster.flush(to);
            let complete = cluster.members[&corrupt].persisted_index() >= committed;
            assert!(complete || cluster.members[&corrupt].is_suspect());
        }
    }
    assert!(!cluster.members[&corrupt].is_suspect());
}

#[test]
fn s5_4_intact_member_is_cleared_without_new_entries() {
    let mut cluster = RaftTestCluster::new(3);
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    let corrupt = cluster.followers(leader)[0];
    cluster.restart(corrupt);
    cluster.raft(corrupt).set_suspect();
    cluster.run(Duration::from_secs(3));
    assert!(!cluster.members[&corrupt].is_suspect());
    cluster.isolated.insert(leader);
    assert_ne!(cluster.elect(), leader);
}
