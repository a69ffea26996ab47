//! Tests the protection of volumes whose PVC is in Terminating.

use super::*;

type TerminatingFixtureEdit = fn(&mut RaftClusterFixture);

/// All pods are outdated, and the PVCs of these nodes are in Terminating.
fn world(replicas: u32, terminating: &[u32]) -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(replicas);
    for node in 1..=replicas {
        world.pod(node).revision = Some("old".into());
        world.pod(node).kube_node = Some("worker".into());
        world.claim(node).cluster_id = Some("00000000000000c1".into());
        world.claim(node).deleting = terminating.contains(&node);
    }
    world
}

#[test]
fn no_pod_restarts_whose_terminating_volume_is_needed() {
    let cases: [(u32, &[u32], TerminatingFixtureEdit, &str, bool); 7] = [
        (1, &[], |_| {}, "evict demo-0", false),
        (
            1,
            &[1],
            |_| {},
            "waits with the restart of demo-0: PVC data-demo-0",
            true,
        ),
        (1, &[1], |world| world.disconnect(1), "waits", false),
        (3, &[3], |_| {}, "evict demo-2", false),
        (
            3,
            &[1, 2, 3],
            |_| {},
            "waits with the restart of demo-0: PVC",
            true,
        ),
        (3, &[2, 3], |_| {}, "transfer to 2", true),
        (
            3,
            &[3],
            |world| {
                // It would be deleted at once, as it does not vote.
                world.disconnect(3);
                world.leader().unwrap().progress[0].caught_up = false;
            },
            "waits",
            false,
        ),
    ];
    for (replicas, terminating, change, step, is_stalled) in cases {
        let mut world = world(replicas, terminating);
        change(&mut world);
        let next = world.next_step();
        let problem = world.plan().problem;
        assert!(next.starts_with(step), "{terminating:?} of {replicas}: {next}");
        let reason = problem.map(|problem| problem.reason);
        assert_eq!(
            reason,
            is_stalled.then_some("VolumeTerminating"),
            "{terminating:?} of {replicas}"
        );
    }
}

#[test]
fn the_only_holder_of_a_retained_history_does_not_restart() {
    let mut world = world(3, &[3]);
    world.set_spec("replicas: 3\nreplicator: {retention: {all: true}}");
    world.add_stateful_set(3);
    for (node, first) in [(1, 500), (2, 500), (3, 1)] {
        world.retain_from(node, first);
    }
    assert_eq!(world.next_step(), "evict demo-1");
}

#[test]
fn a_cluster_does_not_shrink_to_a_terminating_volume() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    world.claim(1).deleting = true;
    assert!(world.next_step().contains("Terminating"), "{}", world.next_step());
}
