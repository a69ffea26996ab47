//! Tests the replacement of members whose volumes are lost.

use std::time::{Duration, Instant};

use super::*;
use crate::controller::plan::lost_volumes::VolumeLossTracker;
use crate::controller::view::claim::LostKubeNode;
use crate::controller::view::raft::raft_of;

/// The Kubernetes node of a member is gone, or has been unresponsive for some time.
fn lose(world: &mut RaftClusterFixture, node: u32, unresponsive_seconds: Option<i64>) {
    world.disconnect(node);
    let pod = world.pod(node);
    pod.unready_seconds = 3_600;
    pod.kube_node = unresponsive_seconds.map(|_| "worker-2".into());
    world.observed.claims.get_mut(&node).unwrap().lost_kube_node = Some(LostKubeNode {
        name: "worker-2".into(),
        unresponsive_seconds,
    });
    world.observed.lost_seconds.insert(node, 3_600);
    world.observed.usable_kube_nodes = vec!["worker-9".into()];
}

fn with_lost(replicas: u32, lost: &[u32]) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(replicas);
    world.set_spec(&format!(
        "replicas: {replicas}\nstorage: {{replaceLostAfter: 1h}}"
    ));
    for node in lost {
        lose(&mut world, *node, None);
    }
    world
}

#[test]
fn the_last_holder_of_a_retained_history_is_not_replaced() {
    for (of_lost, of_others, expected) in [
        (Some(1), 1, "replace data-demo-1 of demo-1"),
        (Some(500), 500, "replace data-demo-1 of demo-1"),
        (Some(490), 500, "replace data-demo-1 of demo-1"),
        (None, 1, "replace data-demo-1 of demo-1"),
        (Some(1), 500, ""),
        (None, 500, ""),
    ] {
        let mut world = with_lost(3, &[2]);
        world.cluster.spec.replicator.retention.all = Some(true);
        world.set_last_voters(1..=3);
        world.observed.last_status.members[1].first_index = of_lost;
        for node in [1, 3] {
            world.retain_from(node, of_others);
        }
        assert_eq!(world.next_step(), expected, "{of_lost:?}, {of_others}");
    }
}

type LostVolumeFixtureEdit = fn(&mut RaftClusterFixture);

#[test]
fn a_lost_volume_is_replaced_only_if_all_signals_agree() {
    assert_eq!(with_lost(3, &[2]).next_step(), "replace data-demo-1 of demo-1");
    let cases: [(&str, LostVolumeFixtureEdit); 14] = [
        ("the spec does not allow it", |world| {
            world.set_spec("replicas: 3");
        }),
        ("it has not been lost for long enough", |world| {
            world.pod(2).unready_seconds = 3_599;
        }),
        ("the whole cluster was off meanwhile", |world| {
            world.observed.lost_seconds.insert(2, 3_599);
        }),
        ("nobody has observed the loss", |world| {
            world.observed.lost_seconds.clear();
        }),
        ("node 3 holds only a part of the log", |world| {
            world.leader().unwrap().progress[1].caught_up = false;
        }),
        ("no other Kubernetes node is usable", |world| {
            world.observed.usable_kube_nodes.clear();
        }),
        ("all usable Kubernetes nodes run a member", |world| {
            world.pod(3).kube_node = Some("worker-9".into());
        }),
        ("its Kubernetes node exists", |world| {
            world.observed.claims.get_mut(&2).unwrap().lost_kube_node = None;
        }),
        ("its pod runs on the Kubernetes node", |world| {
            world.pod(2).kube_node = Some("worker-2".into());
        }),
        ("its kubelet considers it ready", |world| {
            world.pod(2).ready = true;
        }),
        ("the leader reaches it", |world| {
            world.leader().unwrap().progress[0].last_contact_milliseconds = 10;
        }),
        ("the others would have no quorum", |world| world.disconnect(3)),
        ("the leader has no quorum", |world| {
            world.status(1, |status| status.ready = false);
        }),
        ("there is no leader", |world| {
            world.status(1, |status| status.set_role(Role::Follower));
        }),
    ];
    for (name, change) in cases {
        let mut world = with_lost(3, &[2]);
        change(&mut world);
        assert!(!world.next_step().starts_with("replace"), "{name}");
    }
}

#[test]
fn a_silent_machine_is_lost_after_the_same_time() {
    for (seconds, machine, expected) in [
        (3_600, Some("worker-2"), "replace data-demo-1 of demo-1 by force"),
        (3_600, None, "replace data-demo-1 of demo-1"),
        (3_600, Some("worker-3"), ""),
        (3_599, Some("worker-2"), ""),
    ] {
        let mut world = with_lost(3, &[]);
        lose(&mut world, 2, Some(seconds));
        world.pod(2).kube_node = machine.map(str::to_owned);
        assert_eq!(world.next_step(), expected, "{seconds} {machine:?}");
    }
}

#[test]
fn lost_volumes_are_replaced_one_at_a_time() {
    let mut world = with_lost(5, &[2, 4]);
    assert_eq!(world.next_step(), "replace data-demo-1 of demo-1");
    // Its new pod starts.
    world.observed.claims.get_mut(&2).unwrap().lost_kube_node = None;
    world.pod(2).unready_seconds = 5;
    assert_eq!(world.next_step(), "");
    world.add_pod(2);
    world.status(2, |status| status.member_id = 202);
    assert_eq!(world.next_step(), "add 202");
    world.add_member(2, 202, false);
    assert_eq!(world.next_step(), "promote 202, remove 102");
    let leader = world.leader().unwrap();
    let members = &mut leader.configuration.as_mut().unwrap().members;
    members.retain(|member| member.member_id != 102);
    members.last_mut().unwrap().voter = true;
    world.status(2, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(world.next_step(), "replace data-demo-3 of demo-3");
    assert_eq!(with_lost(5, &[2, 3, 4]).next_step(), "", "there is no quorum");
}

/// Kubernetes counts from the last report of the kubelet, also while no leader could report the member as live.
#[test]
fn a_volume_is_lost_only_while_a_leader_and_a_current_view_confirm_it() {
    let mut losses = VolumeLossTracker::default();
    let start = Instant::now();
    let lost = with_lost(3, &[2]);
    let mut leaderless = with_lost(3, &[2]);
    leaderless.status(1, |status| status.ready = false);
    let found = RaftClusterFixture::formed(3);
    for (seconds, world, is_current, expected) in [
        (0, &lost, true, Some(0)),
        (50, &lost, true, Some(50)),
        (60, &leaderless, true, None),
        (70, &lost, true, Some(0)),
        (80, &lost, false, None),
        (90, &lost, true, Some(0)),
        (100, &found, true, None),
        (110, &lost, true, Some(0)),
        (170, &lost, true, Some(60)),
        // The operator did not run meanwhile.
        (231, &lost, true, Some(0)),
    ] {
        let raft = raft_of(&world.observed.pods, Duration::from_secs(3));
        let now = start + Duration::from_secs(seconds);
        let lost_seconds = losses.update(&world.observed, &raft, is_current, now);
        assert_eq!(lost_seconds.get(&2).copied(), expected, "after {seconds} s");
    }
}

#[test]
fn a_member_is_never_replaced_within_five_minutes() {
    for (seconds, expected) in [(299, ""), (300, "replace data-demo-1 of demo-1")] {
        let mut world = with_lost(3, &[2]);
        world.set_spec("replicas: 3\nstorage: {replaceLostAfter: 1s}");
        world.observed.lost_seconds.insert(2, seconds);
        assert_eq!(world.next_step(), expected, "{seconds}");
    }
}
