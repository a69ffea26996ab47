//! When a leader raises the feature level: at once in a new cluster, and otherwise after a delay.

use super::*;
use crate::feature::FeatureLevelBlocker;

const MINUTE: Duration = Duration::from_mins(1);
const FIRST: FeatureLevel = FeatureLevel::FIRST;
const ATTRIBUTES: FeatureLevel = FeatureLevel::ATTRIBUTES;
const LATEST: FeatureLevel = FeatureLevel::LATEST;

/// A cluster of level 1 whose members have all been upgraded, and its leader.
fn upgraded() -> (RaftTestCluster, u64) {
    let mut cluster =
        RaftTestCluster::with(3, |config| config.supported_levels = FeatureLevelRange::UNSTATED);
    cluster.elect();
    for n in 1..=3 {
        cluster.install_version(n, FeatureLevelRange::default());
    }
    let leader = cluster.elect();
    (cluster, leader)
}

fn blocker(cluster: &RaftTestCluster, leader: u64) -> Option<FeatureLevelBlocker> {
    cluster.members[&leader].feature_level_blocker(cluster.now)
}

#[test]
fn new_cluster_raises_the_level_as_soon_as_its_replicators_are_connected() {
    let mut cluster = RaftTestCluster::new(3);
    assert!(cluster.members[&1].bootstrap_wait_until(cluster.now).is_some());
    let leader = cluster.elect();
    cluster.run(MINUTE);
    assert_eq!(
        cluster.members[&leader].bootstrap_wait_until(cluster.now),
        None,
        "clients wait for a bounded time"
    );
    assert_eq!(
        blocker(&cluster, leader),
        Some(FeatureLevelBlocker::NoReplicator(1))
    );
    let mut cluster = cluster.with_replicators();
    cluster.deliver();
    assert_eq!(
        (cluster.levels(), blocker(&cluster, leader)),
        (vec![LATEST; 3], None)
    );
}

#[test]
fn new_cluster_with_an_old_replicator_waits_like_an_upgraded_cluster() {
    let mut cluster = RaftTestCluster::new(3).with_replicators();
    cluster.connect_replicator(2, Some(FIRST));
    let leader = cluster.elect();
    cluster.submit(leader, 1);
    assert_eq!(
        (cluster.index_of(1), blocker(&cluster, leader)),
        (1, Some(FeatureLevelBlocker::OldReplicator(2)))
    );
    cluster.connect_replicator(2, Some(LATEST));
    cluster.run(9 * MINUTE);
    assert_eq!(cluster.levels(), [FIRST; 3]);
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}

#[test]
fn delay_begins_again_after_a_member_was_rolled_back() {
    let (mut cluster, leader) = upgraded();
    let follower = cluster.followers(leader)[0];
    cluster.run(9 * MINUTE);
    assert!(matches!(blocker(&cluster, leader), Some(FeatureLevelBlocker::Delay(left)) if left <= MINUTE));
    cluster.install_version(follower, FeatureLevelRange::UNSTATED);
    cluster.run(5 * MINUTE);
    assert_eq!(
        blocker(&cluster, leader),
        Some(FeatureLevelBlocker::OldNode(voter_config(follower).node))
    );
    cluster.install_version(follower, FeatureLevelRange::default());
    cluster.run(9 * MINUTE);
    assert_eq!(cluster.levels(), [FIRST; 3]);
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}

#[test]
fn command_ends_the_delay_but_every_member_has_to_confirm() {
    for is_stopped in [false, true] {
        let (mut cluster, leader) = upgraded();
        let follower = cluster.followers(leader)[0];
        cluster.run(2 * SECOND);
        cluster.isolated.extend(is_stopped.then_some(follower));
        let now = cluster.now;
        cluster.raft(leader).end_feature_level_delay(now);
        cluster.flush(leader);
        cluster.run(5 * SECOND);
        let expected = if is_stopped {
            (
                FIRST,
                Some(FeatureLevelBlocker::Unresponsive(voter_config(follower).node)),
            )
        } else {
            (LATEST, None)
        };
        assert_eq!(
            (
                cluster.members[&leader].feature_level(),
                blocker(&cluster, leader)
            ),
            expected
        );
    }
}

/// Version 0.2.0 supports the levels up to 3.
#[test]
fn level_is_raised_as_far_as_every_node_and_replicator_supports_it() {
    let (mut cluster, leader) = upgraded();
    let follower = cluster.followers(leader)[0];
    let node = voter_config(follower).node;
    cluster.install_version(follower, FeatureLevelRange::new(FIRST, ATTRIBUTES).unwrap());
    cluster.run(11 * MINUTE);
    assert_eq!(
        (cluster.levels(), blocker(&cluster, leader)),
        (vec![ATTRIBUTES; 3], Some(FeatureLevelBlocker::OldNode(node)))
    );
    cluster.submit(leader, 1);
    assert_eq!(cluster.index_of(1), 1, "the level that waits holds up nothing");
    cluster.install_version(follower, FeatureLevelRange::default());
    for (level, expected) in [
        (Some(ATTRIBUTES), FeatureLevelBlocker::OldReplicator(node)),
        (None, FeatureLevelBlocker::NoReplicator(node)),
    ] {
        cluster.connect_replicator(follower, level);
        cluster.run(11 * MINUTE);
        assert_eq!(blocker(&cluster, leader), Some(expected));
    }
    cluster.connect_replicator(follower, Some(LATEST));
    cluster.run(9 * MINUTE);
    assert_eq!(
        cluster.levels(),
        [ATTRIBUTES; 3],
        "the upgrade can still be undone"
    );
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}

#[test]
fn delay_for_a_lower_level_does_not_count_for_a_higher_level() {
    let (mut cluster, leader) = upgraded();
    let follower = cluster.followers(leader)[0];
    cluster.connect_replicator(follower, Some(ATTRIBUTES));
    cluster.run(9 * MINUTE);
    cluster.connect_replicator(follower, Some(LATEST));
    cluster.run(9 * MINUTE);
    assert_eq!(cluster.levels(), [FIRST; 3]);
    cluster.run(2 * MINUTE);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}

#[test]
fn new_cluster_with_a_replicator_of_level_3_serves_that_level_at_once() {
    let mut cluster = RaftTestCluster::with(3, |config| config.bootstrap_wait = MINUTE).with_replicators();
    cluster.connect_replicator(2, Some(ATTRIBUTES));
    cluster.lost = |message| match &message.body {
        ToyMessageBody::AppendEntries(append) => {
            append.entries.iter().any(|entry| entry.log_index > LogIndex(1))
        }
        _ => false,
    };
    let leader = cluster.elect();
    assert_eq!(blocker(&cluster, leader), Some(FeatureLevelBlocker::Raising));
    cluster.lost = |_| false;
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [ATTRIBUTES; 3]);
    let mut members = cluster.members.values();
    assert!(members.all(|raft| raft.bootstrap_wait_until(cluster.now).is_none()));
}

/// A cluster of that level whose members have all been upgraded, and its leader. Only the member `keeper` keeps all operations.
fn upgraded_with_history(level: FeatureLevel, keeper: u64) -> (RaftTestCluster, u64) {
    let mut cluster = RaftTestCluster::with(3, |config| {
        config.supported_levels = FeatureLevelRange::new(FIRST, level).unwrap();
        config.retain_all = config.id.get() == keeper;
    })
    .with_replicators();
    cluster.elect();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [level; 3]);
    for n in 1..=3 {
        cluster.install_version(n, FeatureLevelRange::default());
    }
    let leader = cluster.elect();
    (cluster, leader)
}

#[test]
fn cluster_with_history_goes_beyond_level_4_only_on_command() {
    for (level, keeper) in [
        (ATTRIBUTES, 1),
        (FeatureLevel::CONSUMERS, 2),
        (FeatureLevel::CONSUMERS, 3),
    ] {
        let (mut cluster, leader) = upgraded_with_history(level, keeper);
        cluster.run(21 * MINUTE);
        assert_eq!(cluster.levels(), [FeatureLevel::CONSUMERS; 3]);
        assert_eq!(blocker(&cluster, leader), Some(FeatureLevelBlocker::Command));
        let now = cluster.now;
        cluster.raft(leader).end_feature_level_delay(now);
        cluster.flush(leader);
        cluster.run(5 * SECOND);
        assert_eq!(cluster.levels(), [LATEST; 3]);
    }
}

#[test]
fn new_cluster_with_history_starts_at_the_highest_level() {
    let mut cluster = RaftTestCluster::with(3, |config| config.retain_all = true).with_replicators();
    cluster.elect();
    cluster.run(5 * SECOND);
    assert_eq!(cluster.levels(), [LATEST; 3]);
}
