//! Founders that have lost their disks, and are called by their earlier cluster.

use std::time::Duration;

use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, MemberId};
use raftlog_model::member::RaftMember;
use raftlog_storage::simulated::MemoryDisk;

use super::follower::{invitation, others};
use super::node::{TestNode, config, empty_disk, waiting_config};
use crate::{NodeConfig, NodeInput, NodeRole};

const WAIT: Duration = Duration::from_millis(3_500);
const MOMENT: Duration = Duration::from_millis(10);
const LONG: Duration = Duration::from_mins(1);
const EARLIER: u64 = 9;

/// A sole founder, and why it must not run.
fn start(disk: MemoryDisk) -> (TestNode, Option<String>) {
    let config = NodeConfig {
        formation_wait: WAIT,
        ..config(1)
    };
    let mut node = TestNode::open(config, disk).unwrap();
    let rejection = node.node.recall_caller(&mut node.disk, node.now).unwrap();
    (node, rejection)
}

fn call(node: &mut TestNode, cluster: u64, bootstrap: Vec<RaftMember>) {
    node.handle(NodeInput::CalledAsAnotherMember {
        cluster_id: ClusterId::new(cluster).unwrap(),
        bootstrap,
    });
    node.run(MOMENT);
}

#[test]
fn founder_forms_its_cluster_as_soon_as_it_has_listened() {
    let (mut node, _) = start(empty_disk());
    node.run(WAIT.saturating_sub(MOMENT));
    assert!(node.status().waiting_for.unwrap().contains("listens"));
    node.run(MOMENT);
    assert!(node.node.cluster_id().is_some());
}

#[test]
fn called_founder_waits_to_be_added_also_after_a_restart() {
    let (mut node, _) = start(empty_disk());
    node.run(WAIT.saturating_sub(MOMENT));
    call(&mut node, EARLIER, Vec::new());
    for _ in 0..2 {
        node.run(LONG);
        let reason = node.status().waiting_for.unwrap();
        assert!(reason.contains("`raftctl member replace 1`"), "{reason}");
        node = start(node.disk).0;
    }
    node.handle(invitation(EARLIER, FeatureLevel::FIRST));
    node.run(MOMENT);
    let (mut node, rejection) = start(node.disk);
    call(&mut node, EARLIER + 1, Vec::new());
    assert_eq!(node.node.cluster_id(), ClusterId::new(EARLIER));
    assert_eq!((rejection, node.stopped), (None, None));
}

#[test]
fn founder_that_is_called_later_stops_and_starts_no_more() {
    let (mut node, _) = start(empty_disk());
    node.run(LONG);
    assert_eq!(node.status().role, NodeRole::Leader);
    let own = node.node.cluster_id().unwrap();
    call(&mut node, own.get(), Vec::new());
    assert_eq!(node.stopped, None, "the caller has an outdated address");
    call(&mut node, EARLIER, Vec::new());
    let why = node.stopped.unwrap();
    assert!(
        why.contains("second cluster") && why.contains("called-by"),
        "{why}"
    );
    assert_eq!(start(node.disk).1, Some(why));
}

#[test]
fn one_of_several_founders_yields_only_to_a_leader_whose_cluster_began_at_its_address() {
    for (has_peers, config) in [(true, config(1)), (false, waiting_config(1))] {
        let mut node = TestNode::open(config, empty_disk()).unwrap();
        node.handle(NodeInput::Bootstrap {
            id: 1,
            cluster_id: ClusterId::new(EARLIER + 1).unwrap(),
            to_member: node.id(),
            members: [others(), vec![node.member()]].concat(),
        });
        node.run(MOMENT);
        for founders in [Vec::new(), others()] {
            call(&mut node, EARLIER, founders);
            assert_eq!(node.stopped, None);
        }
        let lost = RaftMember {
            id: MemberId::new(77).unwrap(),
            ..node.member()
        };
        call(&mut node, EARLIER, vec![lost]);
        assert_eq!(node.stopped.is_some(), has_peers);
    }
}
