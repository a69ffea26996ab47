//! Directories and clusters of another version. The later version supports [`FeatureLevel::REHEARSED`], which no binary does.

use std::time::Duration;

use raftlog_model::feature::{FeatureLevel, FeatureLevelRange};
use raftlog_model::ids::ClusterId;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, StorageOpenError};

use super::follower::invitation;
use super::node::{TestNode, config, empty_disk, waiting_config};
use crate::{FromReplicator, NodeConfig, NodeInput, ReplicatorPosition, ReplicatorStreamEvent};

const REJECTION: &str = "the cluster is at feature level 8, which cannot be lowered, and this version supports levels 1 to 7: run a version \
                       that supports level 8";

fn start(disk: &MemoryDisk, supports: FeatureLevelRange) -> Result<TestNode, StorageOpenError> {
    let config = NodeConfig {
        supports,
        ..config(1)
    };
    let mut node = TestNode::open(config, disk.clone())?;
    node.run(Duration::from_secs(10));
    if supports.max() == FeatureLevel::REHEARSED {
        node.handle(NodeInput::Replicator(ReplicatorStreamEvent::Opened));
        node.handle(NodeInput::Replicator(ReplicatorStreamEvent::Received(
            FromReplicator::Position(ReplicatorPosition::default()),
        )));
        node.run(Duration::from_secs(1));
        node.handle(NodeInput::RaiseFeatureLevel);
        node.run(Duration::from_secs(1));
    }
    Ok(node)
}

fn level(node: &TestNode) -> Option<FeatureLevel> {
    node.status().feature_level
}

#[test]
fn later_version_raises_the_feature_level_permanently() {
    let earlier = start(&empty_disk(), FeatureLevelRange::default()).unwrap();
    assert_eq!(level(&earlier), Some(FeatureLevel::LATEST));
    let later = start(&earlier.disk, FeatureLevelRange::REHEARSAL).unwrap();
    assert_eq!(level(&later), Some(FeatureLevel::REHEARSED));
    let line = "Leader Node 1 raises the cluster's feature level from 7 to 8, as every member supports it";
    assert!(
        later.notices.iter().any(|notice| notice == line),
        "{:?}",
        later.notices
    );
    let rejected = start(&later.disk, FeatureLevelRange::default())
        .err()
        .unwrap()
        .to_string();
    assert_eq!(
        rejected,
        format!(
            "cannot use data directory {}: {REJECTION}",
            later.disk.directory()
        )
    );
    let again = start(&later.disk, FeatureLevelRange::REHEARSAL).unwrap();
    assert_eq!(level(&again), Some(FeatureLevel::REHEARSED));
    assert!(!again.notices.iter().any(|notice| notice == line));
}

#[test]
fn version_that_dropped_the_level_names_the_version_to_run_first() {
    let node = start(&empty_disk(), FeatureLevelRange::default()).unwrap();
    let min = FeatureLevel::REHEARSED;
    let max = FeatureLevel::REHEARSED;
    let rejected = start(&node.disk, FeatureLevelRange::new(min, max).unwrap());
    let rejected = rejected.err().unwrap().to_string();
    assert!(
        rejected.contains("first run a version that supports both 7 and 8 on all nodes"),
        "{rejected}"
    );
}

#[test]
fn node_declines_an_invitation_to_a_cluster_of_a_higher_level() {
    let invite = |supports| {
        let config = NodeConfig {
            supports,
            ..waiting_config(1)
        };
        let mut node = TestNode::open(config, empty_disk()).unwrap();
        for _ in 0..3 {
            node.handle(invitation(9, FeatureLevel::REHEARSED));
            node.run(Duration::from_millis(100));
        }
        node
    };
    let node = invite(FeatureLevelRange::default());
    let status = node.status();
    let why = format!("cannot join cluster 0000000000000009: {REJECTION}");
    assert_eq!(
        (status.cluster_id, status.waiting_for.as_ref()),
        (None, Some(&why))
    );
    let line = format!("Node 1 {why}");
    let printed = node.notices.iter().filter(|notice| **notice == line);
    assert_eq!(printed.count(), 1, "{:?}", node.notices);
    let node = invite(FeatureLevelRange::REHEARSAL);
    assert_eq!(node.node.cluster_id(), ClusterId::new(9));
}
