//! Nodes that form or join a cluster.

use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::ClusterId;
use raftlog_storage::simulated::MemoryDisk;
use raftlog_storage::{DiskBackend as _, DiskErrorKind};

use super::follower::{FollowerFixture, invitation, others};
use super::node::{TestNode, empty_disk};
use crate::{NodeInput, NodeOutput, NodeRole, STORE_IDENTITY};

#[test]
fn node_forms_its_cluster_once_a_full_disk_has_space() {
    // The first segment does not fit, or only its beginning does.
    for volume in [64 << 10, 200 << 10] {
        let mut node = TestNode::single_voter(MemoryDisk::new(volume));
        node.run(Duration::from_secs(10));
        assert!(node.status().disks.full, "{volume}");
        node.disk.limit_to(1 << 30);
        node.run(Duration::from_secs(10));
        let status = node.status();
        assert_eq!(
            (status.role, status.disks.full, node.node.store.wal.is_full_disk()),
            (NodeRole::Leader, false, false),
            "{volume}"
        );
    }
}

#[test]
fn identity_is_stored_once_a_full_disk_has_space() {
    let mut node = TestNode::single_voter(empty_disk());
    let mut rejected = 0;
    while node.node.cluster_id().is_none() {
        let outputs = node.node.outputs(node.now);
        if outputs.is_empty() {
            node.now = node.now.max(node.node.deadline());
            node.handle(NodeInput::Tick);
        }
        for output in outputs {
            match output {
                NodeOutput::Disk(id, op) => {
                    if id == STORE_IDENTITY && rejected < 3 {
                        rejected += 1;
                        node.disk.fail_next(DiskErrorKind::Full);
                    }
                    let result = node.disk.execute(&op);
                    node.handle(NodeInput::Disk(id, result));
                }
                NodeOutput::Stop(why) => panic!("the node stopped: {why}"),
                _ => {}
            }
        }
    }
    assert_eq!(rejected, 3);
    node.run(Duration::from_secs(10));
    assert_eq!(node.status().role, NodeRole::Leader);
}

#[test]
fn invited_node_joins_at_once_and_is_a_member_after_a_restart() {
    let mut follower = FollowerFixture::invited();
    let status = follower.status();
    assert_eq!(status.cluster_id, ClusterId::new(9));
    assert_eq!((status.role, status.is_member), (NodeRole::Learner, false));
    let mut learner = follower.node.member();
    learner.voter = false;
    follower.configure([others(), vec![learner]].concat());
    assert!(follower.status().is_member);
    assert_eq!(follower.status().waiting_for, None);
    let restarted = TestNode::waiting(follower.node.disk);
    assert!(restarted.status().is_member);
}

#[test]
fn member_ignores_invitations_of_other_clusters() {
    let mut follower = FollowerFixture::invited();
    follower.node.handle(invitation(10, FeatureLevel::FIRST));
    follower.node.run(Duration::from_millis(100));
    assert_eq!(follower.status().cluster_id, ClusterId::new(9));
}
