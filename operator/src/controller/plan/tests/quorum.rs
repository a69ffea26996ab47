//! Tests the report of a lost quorum.

use super::*;

#[test]
fn a_lost_quorum_is_reported_with_missing_voters_and_advice() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_last_voters(1..=3);
    world.status(1, |status| {
        status.set_role(Role::Follower);
    });
    world.status(2, |status| (status.member_id, status.cluster_id) = (999, 0));
    world.observed.pods.remove(&3);
    world.observed.leaderless_seconds = 29;
    assert_eq!(world.plan().problem, None);
    world.observed.leaderless_seconds = 30;
    let problem = world.plan().problem.unwrap();
    assert_eq!(problem.reason, "QuorumLost");
    for part in [
        "node 2 has lost its data",
        "node 3 has no pod",
        "docs/operating/recovery.md",
    ] {
        assert!(problem.message.contains(part), "{problem:?}");
    }
    world.status(2, |status| {
        status.member_id = member(2);
        status.cluster_id = CLUSTER_ID;
    });
    assert_eq!(world.plan().problem.unwrap().reason, "NoLeader");
}

#[test]
fn without_a_leader_known_members_keep_their_pods() {
    let mut world = RaftClusterFixture::formed(3);
    world.status(1, |status| status.set_role(Role::Follower));
    world.observed.stateful_set.as_mut().unwrap().replicas = 0;
    assert_eq!(world.replicas(), 1, "at least one node has to respond");
    world.set_last_voters(3..=3);
    assert_eq!(world.replicas(), 3);
}

/// The network between the operator and the pods may be down.
#[test]
fn an_operator_that_reaches_no_node_restarts_none() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nlog: {level: debug}");
    world.add_stateful_set(3);
    for node in 1..=3 {
        world.pod(node).node = None;
        world.pod(node).unreachable = true;
        world.pod(node).started = true;
    }
    world.set_last_voters(1..=1);
    world.observed.leaderless_seconds = 3_600;
    assert_eq!(world.plan().step, None, "{}", world.next_step());
    assert_eq!(world.plan().problem.unwrap().reason, "NodesUnreachable");
}
