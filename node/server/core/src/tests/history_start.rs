//! Members without `--retain-all`: they follow the cap of their replicator, and may have dropped different operations.

use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::NodeNumber;

use super::history_cluster::HistoryRetentionTestCluster;
use super::node::{TestNode, config, empty_disk, waiting_config};
use super::pod::{MockReplicator, NodeReplicatorFixture};
use crate::{HistoryState, NodeConfig, NodeInput, ReplicatorStreamEvent, SnapshotPolicy};

/// Longer than a silent member is waited for.
const LONG: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TestClusterKind {
    Upgraded,
    UpgradedWithRetainAll,
    Finalized,
}

fn replicator() -> MockReplicator {
    let mut replicator = MockReplicator::with_state_bytes(100);
    replicator.keeps_history = true;
    replicator.promises = true;
    replicator
}

/// A node with a snapshot every 10 entries. Node 1 forms the cluster.
fn pod(node: NodeNumber, kind: TestClusterKind, has_cap: bool) -> NodeReplicatorFixture {
    let config = NodeConfig {
        supports: match kind {
            TestClusterKind::Finalized => FeatureLevelRange::default(),
            _ => FeatureLevelRange::PREVIOUS,
        },
        snapshots: SnapshotPolicy {
            every_operations: 10,
            every_bytes: None,
        },
        ..if node == 1 {
            config(1)
        } else {
            waiting_config(node)
        }
    };
    let mut replicator = replicator();
    replicator.keeps_history = !has_cap;
    let pod = NodeReplicatorFixture::start(config, empty_disk(), replicator).unwrap();
    if node == 1 && kind == TestClusterKind::Finalized {
        assert_eq!(pod.status().feature_level, Some(FeatureLevel::LATEST));
    }
    pod
}

/// The replicator has dropped the operations up to this index, and restarts without its cap.
fn end_cap(pod: &mut NodeReplicatorFixture, kind: TestClusterKind, dropped: u64) {
    pod.replicator.drop_through(dropped);
    pod.replicator.keeps_history = true;
    if kind == TestClusterKind::UpgradedWithRetainAll {
        pod.config.retain_all = true;
        let disk = std::mem::replace(&mut pod.node.disk, empty_disk());
        pod.node = TestNode::open_at(pod.config.clone(), disk, pod.node.now).unwrap();
    }
    pod.connect();
}

/// Three voters with 60 operations, whose histories begin after these indexes.
fn cluster(kind: TestClusterKind, dropped: [u64; 3]) -> HistoryRetentionTestCluster {
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, kind, true));
    cluster.add_voter(pod(2, kind, true));
    cluster.add_voter(pod(3, kind, true));
    cluster.submit(60, 100);
    for (node, dropped) in (1..).zip(dropped) {
        end_cap(cluster.pod(node), kind, dropped);
    }
    cluster.run(Duration::from_secs(10));
    cluster
}

fn is_stalled(pod: &NodeReplicatorFixture) -> bool {
    matches!(
        pod.status().retention.history,
        HistoryState::Copying { is_stalled: true, .. }
    )
}

#[test]
fn node_follows_the_cap_of_its_replicator_and_remembers_it() {
    let keeps_when_alone = |pod: NodeReplicatorFixture| {
        let node = TestNode::open(pod.config.clone(), pod.node.disk.clone()).unwrap();
        (node.status().retention.retain_all, pod)
    };
    let mut pod = pod(1, TestClusterKind::Finalized, false);
    for has_cap in [false, true, false] {
        pod.replicator.keeps_history = !has_cap;
        pod.connect();
        pod.submit_many(30);
        assert_eq!(pod.status().retention.retain_all, !has_cap);
        assert_eq!(pod.status().retention.first_index.0 > 1, has_cap);
        let keeps;
        (keeps, pod) = keeps_when_alone(pod);
        assert_eq!(keeps, !has_cap);
    }
}

#[test]
fn history_begins_with_the_oldest_operation_of_the_replicator() {
    for kind in [TestClusterKind::Upgraded, TestClusterKind::UpgradedWithRetainAll] {
        let mut cluster = cluster(kind, [20, 0, 7]);
        for (node, first) in [(1, 21), (2, 1), (3, 8)] {
            assert!(cluster.pod(node).status().retention.log_first_index.0 > 30);
            cluster.assert_history(node, first);
        }
    }
}

#[test]
fn new_member_gets_the_oldest_operations_that_any_member_has() {
    for kind in [TestClusterKind::Upgraded, TestClusterKind::Finalized] {
        let mut cluster = cluster(kind, [20, 12, 7]);
        cluster.add_learner(pod(4, kind, false));
        cluster.assert_history(4, 8);
        let new = cluster.pod(4);
        assert!(new.replicator.new_member_after > 30, "{kind:?}");
    }
}

#[test]
fn new_member_waits_only_briefly_for_a_member_that_is_down() {
    let mut cluster = cluster(TestClusterKind::Upgraded, [20, 12, 7]);
    cluster.0.remove(&3);
    cluster.add_learner(pod(4, TestClusterKind::Upgraded, false));
    cluster.run(LONG);
    cluster.assert_history(4, 13);
}

#[test]
fn member_that_was_away_copies_from_a_leader_that_has_a_cap() {
    let kind = TestClusterKind::Upgraded;
    let mut cluster = HistoryRetentionTestCluster::of(pod(1, kind, true));
    cluster.add_learner(pod(2, kind, false));
    cluster.submit(5, 100);
    let away = cluster.0.remove(&2).unwrap();
    cluster.submit(50, 100);
    cluster.run(Duration::from_secs(40));
    cluster.0.insert(2, away);
    cluster.run(LONG);
    cluster.assert_history(2, 1);
    assert_eq!(
        cluster.pod(2).replicator.new_member_after,
        0,
        "it skips no execution"
    );
}

#[test]
fn only_an_upgraded_member_without_the_flag_gives_up_operations_that_nobody_has() {
    for kind in [
        TestClusterKind::Upgraded,
        TestClusterKind::UpgradedWithRetainAll,
        TestClusterKind::Finalized,
    ] {
        let mut cluster = HistoryRetentionTestCluster::of(pod(1, kind, true));
        cluster.add_learner(pod(2, kind, true));
        cluster.submit(5, 100);
        let mut away = cluster.0.remove(&2).unwrap();
        cluster.submit(50, 100);
        cluster.run(Duration::from_secs(40));
        end_cap(cluster.pod(1), TestClusterKind::Upgraded, 17);
        end_cap(&mut away, kind, 0);
        let id = away.node.id();
        cluster.0.insert(2, away);
        cluster.pod(1).node.handle(NodeInput::PeerStreamBroken(id));
        cluster.run(LONG);
        if kind == TestClusterKind::Upgraded {
            cluster.assert_history(2, 18);
        } else {
            let member = cluster.pod(2);
            let kept = (member.replicator.base.index.0, member.replicator.last.index.0);
            assert_eq!(kept, (0, 5), "{kind:?}");
            assert!(member.status().waiting_for.is_some(), "{kind:?}");
        }
    }
}

#[test]
fn emptied_replicator_begins_later_only_before_the_cluster_is_finalized() {
    for kind in [TestClusterKind::Upgraded, TestClusterKind::Finalized] {
        let mut cluster = cluster(kind, [20, 12, 7]);
        let member = cluster.pod(3);
        member.replicator = replicator();
        member.connect();
        cluster.run(LONG);
        if kind == TestClusterKind::Upgraded {
            cluster.assert_history(3, 13);
        } else {
            assert!(is_stalled(cluster.pod(3)));
        }
    }
}

#[test]
fn member_that_reaches_nobody_gives_up_nothing() {
    let mut cluster = cluster(TestClusterKind::Upgraded, [0, 0, 0]);
    let mut alone = HistoryRetentionTestCluster::of(cluster.0.remove(&3).unwrap());
    let member = alone.pod(1);
    member.replicator = replicator();
    member.connect();
    alone.run(LONG * 4);
    assert!(is_stalled(alone.pod(1)));
    cluster.0.insert(3, alone.0.remove(&1).unwrap());
    cluster.run(LONG);
    cluster.assert_history(3, 1);
}

#[test]
fn new_member_joins_a_leader_that_offers_no_history() {
    for kind in [TestClusterKind::Upgraded, TestClusterKind::Finalized] {
        let mut cluster = HistoryRetentionTestCluster::of(pod(1, kind, true));
        cluster.submit(60, 100);
        cluster.pod(1).replicator.drop_through(7);
        cluster.add_learner(pod(2, kind, false));
        let snapshot = cluster.pod(2).status().retention.log_first_index.0;
        assert!(snapshot > 30, "{kind:?}");
        cluster.assert_history(2, snapshot);
    }
}

#[test]
fn snapshot_without_an_offer_does_not_wait_for_a_replicator_that_rejects_the_node() {
    let mut leader = pod(1, TestClusterKind::Upgraded, true);
    leader.submit_many(60);
    let mut cluster = HistoryRetentionTestCluster::of(leader);
    cluster.add_learner_with(pod(2, TestClusterKind::Upgraded, false), |pod| {
        pod.node.stream_ends.clear();
        pod.event(ReplicatorStreamEvent::Opened);
        pod.event(ReplicatorStreamEvent::Closed);
    });
    assert_eq!(cluster.pod(2).status().commit_index.0, 60);
}
