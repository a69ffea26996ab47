//! Tests the protection of a retained history.

use raftlog_proto::v1::HistoryState;

use super::*;

#[test]
fn scaling_down_keeps_a_holder_of_the_retained_history() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    for (node, first) in [(1, 500), (2, 500), (3, 1)] {
        world.retain_from(node, first);
    }
    let waits = world.next_step();
    assert!(waits.contains("has the history from operation 1:"), "{waits}");
    world.status(3, |status| status.member_id = 203);
    assert_eq!(
        world.next_step(),
        "remove 102, remove 103",
        "its volume was given up"
    );
    world.status(3, |status| status.member_id = member(3));
    world.set_spec("replicas: 1\nreplicator: {retention: {all: false}}");
    assert_eq!(
        world.next_step(),
        "remove 102, remove 103",
        "the history is a cache"
    );
}

#[test]
fn scaling_down_waits_only_for_a_partial_history_that_a_node_can_pass_on() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    for (node, first) in [(1, 500), (2, 495), (3, 490)] {
        world.retain_from(node, first);
        world.status(node, |status| status.first_index = 900);
    }
    assert_eq!(world.next_step(), "remove 102, remove 103");
    world.status(3, |status| status.first_index = 490);
    let waits = world.next_step();
    assert!(waits.contains("has the history from operation 490:"), "{waits}");
    world.status(1, |status| status.first_index = 400);
    assert_eq!(world.next_step(), "remove 102, remove 103");
}

#[test]
fn a_new_member_that_copies_the_history_does_not_stop_a_rollout() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 5\nlog: {level: debug}");
    world.add_stateful_set(5);
    world.add_pod(4);
    world.add_member(4, member(4), false);
    world.retain_from(4, 1);
    world.status(4, |status| status.cluster_id = CLUSTER_ID);
    world.pod(4).unready_seconds = 7_200;
    world.leader().unwrap().progress[2].caught_up = false;
    assert_eq!(world.plan().problem, None);
    assert_eq!(world.next_step(), "waits until node 4 has caught up");
    world.leader().unwrap().progress[2].last_contact_milliseconds = 60_000;
    assert_eq!(world.plan().problem.unwrap().reason, "RolloutStopped");
    world.move_history(4, HistoryState::Copying);
    assert_eq!(
        world.plan().problem,
        None,
        "it holds no entry until its copy ends"
    );
}

#[test]
fn only_an_intact_history_counts_as_a_copy() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    world.move_history(2, HistoryState::InReplicator);
    world.move_history(3, HistoryState::Damaged);
    for state in [
        HistoryState::Copying,
        HistoryState::Lacking,
        HistoryState::Damaged,
        HistoryState::Unknown,
    ] {
        world.move_history(1, state);
        let waits = world.next_step();
        assert!(
            waits.contains("has the history from operation 1:"),
            "{state:?}: {waits}"
        );
    }
    world.move_history(1, HistoryState::InReplicator);
    assert_eq!(world.next_step(), "remove 102, remove 103");
}
