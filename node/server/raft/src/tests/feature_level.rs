//! Feature levels with two versions in one cluster. Members of the newer version support [`FeatureLevel::REHEARSED`].

use super::*;
use MemberChangeStep::{AddLearner, Remove};

const LATEST: FeatureLevel = FeatureLevel::LATEST;
const REHEARSED: FeatureLevel = FeatureLevel::REHEARSED;

#[test]
fn single_member_raises_the_level() {
    let mut cluster = RaftTestCluster::of_versions(1, &[1]);
    cluster.elect();
    cluster.request_raise(1);
    assert_eq!(cluster.levels(), [REHEARSED]);
    assert_eq!(cluster.raised_at(1), Some(2), "after the no-op of the term");
}

#[test]
fn learners_count_for_the_level_and_removed_members_do_not() {
    let mut cluster = RaftTestCluster::of_versions(3, &[1, 2]);
    let leader = cluster.elect();
    cluster.start(4, RaftConfig::new(id(4)));
    cluster.connect_replicator(4, Some(LATEST));
    cluster.change(leader, 1, &[AddLearner(voter_config(4))]);
    cluster.run(2 * SECOND);
    let leader = if leader == 3 {
        let now = cluster.now;
        cluster.raft(3).transfer_leadership(now, 9, Some(1));
        cluster.flush(3);
        cluster.deliver();
        cluster.run(2 * SECOND);
        1
    } else {
        leader
    };
    cluster.change(leader, 2, &[Remove(id(3))]);
    cluster.run(5 * SECOND);
    assert!(cluster.changed[&2].is_ok());
    cluster.request_raise(leader);
    assert_eq!(
        cluster.members[&leader].feature_level(),
        LATEST,
        "the learner does not support it"
    );
    let supported = |n| cluster.members[&leader].supported_by(id(n));
    assert_eq!(
        (supported(4), supported(leader)),
        (
            Some(FeatureLevelRange::default()),
            Some(FeatureLevelRange::REHEARSAL)
        )
    );
    cluster.change(leader, 3, &[Remove(id(4))]);
    cluster.run(5 * SECOND);
    cluster.request_raise(leader);
    assert_eq!(cluster.members[&leader].committed_feature_level(), REHEARSED);
}

#[test]
fn level_stays_until_every_member_has_responded() {
    let mut cluster = RaftTestCluster::of_versions(3, &[1, 2, 3]);
    cluster.isolated.insert(3);
    let leader = cluster.elect();
    cluster.request_raise(leader);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.members[&leader].feature_level(), LATEST);
    assert_eq!(cluster.members[&leader].supported_by(id(3)), None);
    cluster.isolated.clear();
    cluster.run(10 * SECOND);
    cluster.request_raise(leader);
    assert_eq!(cluster.levels(), [REHEARSED; 3]);
}

/// A member is downgraded after it has reported support for the newer level.
#[test]
fn member_without_the_level_neither_appends_nor_votes() {
    let mut cluster = RaftTestCluster::of_versions(3, &[1, 2, 3]);
    cluster.lost = |message| match &message.body {
        ToyMessageBody::AppendEntries(append) => {
            let raises = |entry: &LogEntry| matches!(entry.payload, TestRaftPayload::FeatureLevel(_));
            message.to == id(3) && append.entries.iter().any(raises)
        }
        _ => message.to == id(3) && matches!(message.body, ToyMessageBody::RequestVote(_)),
    };
    let leader = cluster.elect();
    assert_ne!(leader, 3);
    cluster.request_raise(leader);
    let raised_at = LogIndex(cluster.raised_at(leader).unwrap());
    cluster.install_version(3, FeatureLevelRange::default());
    cluster.lost = |_| false;
    cluster.submit(leader, 1);
    cluster.run(20 * SECOND);
    assert!(cluster.responses[&1].is_ok(), "the other members are a majority");
    let behind = &cluster.members[&3];
    assert!(behind.log().last().index < raised_at && behind.feature_level() == LATEST);
    assert_eq!(behind.unsupported_feature_level(), Some(REHEARSED));
    let line = "Node 3 cannot follow any more: the cluster is at feature level 8, which cannot be lowered, and this version supports \
        levels 1 to 7: run a version that supports level 8";
    assert_eq!(
        cluster.unsupported_level_notices(),
        [line],
        "the notice is logged once"
    );
    let other = cluster.followers(leader).into_iter().find(|&n| n != 3).unwrap();
    cluster.isolated.insert(leader);
    cluster.run(20 * SECOND);
    assert_eq!(
        cluster.leader(),
        None,
        "member 3 and {other} do not vote for each other"
    );
    cluster.install_version(3, FeatureLevelRange::REHEARSAL);
    assert_eq!(cluster.elect(), other);
    cluster.run(2 * SECOND);
    assert_eq!(cluster.members[&3].committed_feature_level(), REHEARSED);
    assert_eq!(cluster.members[&3].unsupported_feature_level(), None);
}
