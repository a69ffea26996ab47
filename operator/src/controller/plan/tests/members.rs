//! Tests the changes of members.

use raftlog_proto::v1::{NotReadyKind, NotReadyReason, OldVoter};

use super::*;

#[test]
fn pods_stay_until_the_removal_of_their_members_is_committed() {
    let mut world = RaftClusterFixture::formed(5);
    world.set_spec("replicas: 3");
    world.keep_members(1..=3);
    world.leader().unwrap().commit_log_index = 6;
    assert_eq!(world.replicas(), 5);
    world.leader().unwrap().commit_log_index = 7;
    assert_eq!(world.replicas(), 3);
}

#[test]
fn new_nodes_join_as_learners_and_become_voters_together() {
    let mut world = RaftClusterFixture::formed(1);
    world.set_spec("replicas: 3");
    assert_eq!(world.replicas(), 3);
    world.add_pod(2);
    assert_eq!(world.next_step(), "add 102");
    world.add_member(2, 102, false);
    world.add_pod(3);
    assert_eq!(world.next_step(), "add 103");
    world.add_member(3, 103, false);
    assert_eq!(world.next_step(), "promote 102, promote 103");
    for node in [2, 3] {
        world.status(node, |status| status.cluster_id = CLUSTER_ID);
    }
    world.leader().unwrap().progress[1].caught_up = false;
    assert_eq!(world.next_step(), "waits until node 3 has caught up");
    world.leader().unwrap().progress[1].caught_up = true;
    let disconnected = NotReadyReason {
        kind: NotReadyKind::ReplicatorDisconnected.into(),
        message: "its replicator is not connected".into(),
    };
    world.status(3, |status| status.not_ready_reasons = vec![disconnected]);
    assert!(!world.next_step().contains("promote"), "{}", world.next_step());
    world.set_spec("replicas: 5");
    assert_eq!(
        world.next_step(),
        "waits with 2 new members until node 4 has joined: all become voters in one change"
    );
}

#[test]
fn surplus_members_leave_in_one_change_after_a_transfer_of_leadership() {
    let mut world = RaftClusterFixture::formed(5);
    world.set_spec("replicas: 3");
    assert_eq!(world.next_step(), "remove 104, remove 105");
    assert_eq!(world.replicas(), 5, "they are still members");
    world.leader().unwrap().set_role(Role::Follower);
    let configuration = world.pod(1).node.as_ref().unwrap().configuration.clone();
    let progress = world.pod(1).node.as_ref().unwrap().progress.clone();
    world.status(5, |status| {
        status.set_role(Role::Leader);
        status.configuration = configuration;
        status.commit_log_index = 9;
        status.progress = progress;
        for progress in &mut status.progress {
            // The new leader's progress lists the old leader instead of itself.
            if progress.node == 5 {
                progress.node = 1;
                progress.member_id = member(1);
            }
        }
    });
    assert_eq!(world.next_step(), "transfer to 1");

    let mut world = RaftClusterFixture::formed(5);
    world.set_spec("replicas: 3");
    world.keep_members(1..=3);
    assert_eq!(world.replicas(), 3);
}

#[test]
fn a_membership_change_waits_for_a_leader_and_for_the_previous_change() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    world.leader().unwrap().configuration.as_mut().unwrap().old_voters = vec![OldVoter::default()];
    assert!(world.next_step().contains("until the current change"));
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    world.status(1, |status| status.set_role(Role::Follower));
    assert_eq!(world.next_step(), "waits until a leader is elected");
    assert_eq!(world.replicas(), 3);
}

#[test]
fn a_new_member_replaces_a_member_whose_volume_was_lost() {
    let mut world = RaftClusterFixture::formed(3);
    world.status(2, |status| {
        status.member_id = 202;
        status.cluster_id = 0;
    });
    assert_eq!(world.next_step(), "add 202");
    world.add_member(2, 202, false);
    assert_eq!(world.next_step(), "promote 202, remove 102");
    // The volume is lost again before the learner becomes a voter.
    world.status(2, |status| status.member_id = 302);
    assert_eq!(world.next_step(), "remove 202");
}

#[test]
fn the_node_of_a_removed_member_restarts_as_a_new_member() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 5");
    world.add_pod(4);
    world.status(4, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(world.next_step(), "delete demo-3");
    world.pod(4).age_seconds = 20;
    assert_eq!(world.next_step(), "", "it may still learn of its removal");
    world.status(4, |status| status.was_removed = true);
    assert_eq!(world.next_step(), "delete demo-3", "it has learnt of it");
    world.status(4, |status| {
        status.cluster_id = 0;
        status.was_removed = true;
        status.member_id = 204;
    });
    assert_eq!(world.next_step(), "add 204");

    // A learner that was unreachable when it was removed never learns of it.
    world.status(4, |status| {
        status.cluster_id = CLUSTER_ID;
        status.was_removed = false;
    });
    world.pod(4).age_seconds = 100;
    world.observed.removed_member_restarts.insert(4, 1);
    assert_eq!(world.next_step(), "delete demo-3");
    world.observed.removed_member_restarts.insert(4, 2);
    assert_eq!(world.plan().step, None);
    let problem = world.plan().problem.unwrap();
    assert!(problem.message.contains("delete PVC data-demo-3"), "{problem:?}");
}

/// The pods of the voters run the executor `exec`, and the StatefulSet has the template of this spec.
fn leaving_exec(voters: u32, spec: &str) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(voters);
    world.set_spec(spec);
    world.add_stateful_set(3);
    for node in 1..=voters {
        world.pod(node).revision = Some("of exec".into());
        world.execute(node, 0).kind = "exec".into();
    }
    world
}

fn add_ready_learner(world: &mut RaftClusterFixture, node: u32, member_id: u64) {
    world.add_pod(node);
    world.pod(node).ready = true;
    world.status(node, |status| {
        status.member_id = member_id;
        status.cluster_id = CLUSTER_ID;
    });
    world.execute(node, 0).kind = "none".into();
    world.add_member(node, member_id, false);
}

#[test]
fn learners_with_another_executor_wait_for_the_rollout_unless_it_needs_them() {
    let mut world = leaving_exec(1, "replicator: {executor: {none: {}}}");
    add_ready_learner(&mut world, 2, 102);
    add_ready_learner(&mut world, 3, 103);
    assert_eq!(world.next_step(), "evict demo-0");
    world.claim(1).deleting = true;
    assert_eq!(world.next_step(), "promote 102, promote 103 by force");
    world.execute(1, 0).kind = "log".into();
    assert_eq!(world.next_step(), "promote 102, promote 103");
}

#[test]
fn a_lost_volume_is_replaced_by_force_unless_the_executor_may_be_forgotten() {
    for (spec, expected) in [
        (
            "replicator: {executor: {none: {}}}",
            "promote 202, remove 102 by force",
        ),
        ("{}", "promote 202, remove 102"),
    ] {
        let mut world = leaving_exec(3, spec);
        add_ready_learner(&mut world, 2, 202);
        assert_eq!(world.next_step(), expected);
    }
}
