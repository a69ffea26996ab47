//! When a leader raises the feature level: at once in a new cluster and below the levels that serve, and otherwise on command.

use raftlog_model::feature::FeatureLevelBlocker;

use super::*;

const MINUTE: Duration = Duration::from_mins(1);
const FIRST: FeatureLevel = FeatureLevel::FIRST;
const SERVED_MIN: FeatureLevel = FeatureLevel::SERVED_MIN;
const LATEST: FeatureLevel = FeatureLevel::LATEST;

/// A cluster with one operation, whose members support nothing above `level`.
fn used_at(level: FeatureLevel) -> RaftTestCluster {
    let supports = FeatureLevelRange::new(FIRST, level).unwrap();
    let mut cluster =
        RaftTestCluster::founded_with(3, |config| config.supported_levels = supports).with_replicators();
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    cluster.run(2 * SECOND);
    assert_eq!((cluster.levels(), cluster.index_of(1)), (vec![level; 3], 1));
    cluster
}

/// That cluster after the upgrade of all members, before they have a leader.
fn upgraded_from(level: FeatureLevel) -> RaftTestCluster {
    let mut cluster = used_at(level);
    for n in 1..=3 {
        cluster.install_version(n, FeatureLevelRange::default());
    }
    cluster
}

fn blocker(cluster: &RaftTestCluster, leader: u64) -> Option<FeatureLevelBlocker> {
    cluster.members[&leader].feature_level_blocker(cluster.now)
}

fn has_raise(message: &ReplicaMessage) -> bool {
    let ToyMessageBody::AppendEntries(append) = &message.body else {
        return false;
    };
    append.entries.iter().any(|entry| entry.raised_level().is_some())
}

#[test]
fn new_cluster_serves_at_the_highest_level_as_soon_as_its_replicators_are_connected() {
    let mut cluster = RaftTestCluster::founded_with(3, |config| config.bootstrap_wait = MINUTE);
    let leader = cluster.elect();
    cluster.run(10 * SECOND);
    assert!(cluster.members[&leader].defers_proposals());
    assert_eq!(cluster.levels(), [FIRST; 3]);
    let mut cluster = cluster.with_replicators();
    cluster.deliver();
    assert_eq!(
        (cluster.levels(), blocker(&cluster, leader)),
        (vec![LATEST; 3], None)
    );
    assert!(!cluster.members[&leader].defers_proposals());
}

#[test]
fn new_cluster_gets_the_highest_level_without_its_replicators_and_after_restarts() {
    let mut cluster = RaftTestCluster::founded_with(3, |_| {});
    cluster.elect();
    for n in 1..=3 {
        cluster.restart(n);
    }
    let leader = cluster.elect();
    assert_eq!(cluster.levels(), [FIRST; 3]);
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [LATEST; 3]);
    let raises = cluster.disks[&leader]
        .entries
        .iter()
        .filter_map(LogEntry::raised_level);
    assert_eq!(raises.collect::<Vec<_>>(), [LATEST]);
}

#[test]
fn new_cluster_serves_without_a_founder_and_raises_the_level_when_that_arrives() {
    let mut cluster = RaftTestCluster::founded_with(3, |_| {}).with_replicators();
    cluster.isolated.insert(3);
    let leader = cluster.elect();
    cluster.run(5 * SECOND);
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1);
    assert_eq!(cluster.members[&leader].feature_level(), SERVED_MIN);
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}

#[test]
fn new_cluster_with_a_founder_of_the_previous_version_waits_like_an_upgraded_cluster() {
    for is_late in [false, true] {
        let mut cluster = RaftTestCluster::founded_with(3, |_| {}).with_replicators();
        cluster.install_version(3, FeatureLevelRange::PREVIOUS);
        cluster.isolated.extend(is_late.then_some(3));
        cluster.elect();
        cluster.run(10 * SECOND);
        cluster.isolated.clear();
        cluster.run(10 * SECOND);
        cluster.install_version(3, FeatureLevelRange::default());
        cluster.run(MINUTE);
        assert_eq!(cluster.levels(), [SERVED_MIN; 3], "late: {is_late}");
    }
}

#[test]
fn leader_below_the_served_levels_raises_the_level_with_a_bare_majority() {
    for level in [
        FIRST,
        FeatureLevel::ATTRIBUTES,
        FeatureLevel::CONSUMERS,
        FeatureLevel::CHUNKS,
    ] {
        let mut cluster = upgraded_from(level);
        cluster.isolated.insert(3);
        for n in 1..=3 {
            cluster.connect_replicator(n, None);
        }
        let leader = cluster.elect();
        assert_eq!(cluster.members[&leader].committed_feature_level(), SERVED_MIN);
        cluster.isolated.clear();
        let mut cluster = cluster.with_replicators();
        cluster.run(20 * MINUTE);
        assert_eq!(cluster.levels(), [SERVED_MIN; 3], "from level {level}");
    }
}

#[test]
fn leader_admits_nothing_until_the_forced_raise_is_committed_and_the_next_leader_finishes_it() {
    let mut cluster = upgraded_from(FeatureLevel::CONSUMERS);
    cluster.lost = has_raise;
    let first = cluster.elect();
    let raft = &cluster.members[&first];
    assert!(raft.term_has_commit() && raft.feature_level() == SERVED_MIN);
    assert!(!raft.has_served_level() && raft.defers_proposals() && raft.pause_reason().is_some());
    cluster.isolated.insert(first);
    cluster.lost = |_| false;
    let second = cluster.elect();
    cluster.submit(second, 2);
    cluster.isolated.clear();
    cluster.run(5 * SECOND);
    assert_eq!((cluster.levels(), cluster.index_of(2)), (vec![SERVED_MIN; 3], 2));
}

#[test]
fn member_that_has_missed_the_forced_raise_knows_the_level_of_its_cluster() {
    let mut cluster = upgraded_from(FeatureLevel::CONSUMERS);
    cluster.isolated.insert(3);
    cluster.elect();
    assert_eq!(
        cluster.members[&3].cluster_feature_level(),
        FeatureLevel::CONSUMERS
    );
    cluster.isolated.clear();
    cluster.lost = has_raise;
    cluster.run(5 * SECOND);
    let behind = &cluster.members[&3];
    assert!(!behind.has_served_level());
    assert_eq!(behind.cluster_feature_level(), SERVED_MIN);
}

#[test]
fn next_leader_of_a_new_cluster_that_lacks_a_founder_waits_for_the_command() {
    let mut cluster = RaftTestCluster::founded_with(3, |_| {}).with_replicators();
    cluster.isolated.insert(3);
    let first = cluster.elect();
    cluster.run(5 * SECOND);
    cluster.install_version(first, FeatureLevelRange::default());
    cluster.isolated.clear();
    let second = cluster.elect();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [SERVED_MIN; 3]);
    assert_eq!(blocker(&cluster, second), Some(FeatureLevelBlocker::Command));
}

#[test]
fn upgraded_cluster_raises_the_level_only_on_command() {
    let mut cluster = upgraded_from(SERVED_MIN);
    let leader = cluster.elect();
    cluster.run(60 * MINUTE);
    assert_eq!(cluster.levels(), [SERVED_MIN; 3]);
    assert_eq!(blocker(&cluster, leader), Some(FeatureLevelBlocker::Command));
    cluster.request_raise(leader);
    cluster.run(2 * SECOND);
    assert_eq!(
        (cluster.levels(), blocker(&cluster, leader)),
        (vec![LATEST; 3], None)
    );
}

#[test]
fn command_lapses_unless_every_member_confirms_it_with_its_replicator() {
    type Obstacle = fn(&mut RaftTestCluster, u64);
    type Blocker = fn(NodeNumber) -> FeatureLevelBlocker;
    let cases: [(Obstacle, Blocker); 3] = [
        (
            |cluster, n| _ = cluster.isolated.insert(n),
            FeatureLevelBlocker::Unresponsive,
        ),
        (
            |cluster, n| cluster.install_version(n, FeatureLevelRange::PREVIOUS),
            FeatureLevelBlocker::OldNode,
        ),
        (
            |cluster, n| cluster.connect_replicator(n, None),
            FeatureLevelBlocker::NoReplicator,
        ),
    ];
    for (obstruct, expected) in cases {
        let mut cluster = upgraded_from(SERVED_MIN);
        let leader = cluster.elect();
        let follower = cluster.followers(leader)[0];
        cluster.run(2 * SECOND);
        obstruct(&mut cluster, follower);
        cluster.request_raise(leader);
        cluster.run(5 * SECOND);
        let expected = expected(voter_config(follower).node);
        assert_eq!(blocker(&cluster, leader), Some(expected));
        cluster.isolated.clear();
        cluster.install_version(follower, FeatureLevelRange::default());
        cluster.run(MINUTE);
        assert_eq!(cluster.levels(), [SERVED_MIN; 3], "{expected:?}");
    }
}
