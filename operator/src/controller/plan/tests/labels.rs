//! Tests the labels of pods.

use super::*;

fn labelled(world: &RaftClusterFixture) -> Vec<(String, &'static str)> {
    let chores = world.plan().housekeeping.into_iter();
    chores
        .filter_map(|step| match step {
            ReconcileStep::Label { pod, role, .. } => Some((pod, role)),
            _ => None,
        })
        .collect()
}

#[test]
fn the_new_leader_is_labelled_first() {
    let mut world = RaftClusterFixture::formed(3);
    world.pod(1).role = Some("follower".into());
    world.pod(2).role = Some("leader".into());
    assert_eq!(
        labelled(&world),
        [("demo-0".to_owned(), "leader"), ("demo-1".to_owned(), "follower")]
    );
}

/// Services and the StatefulSet do not select a pod without them.
#[test]
fn missing_selector_labels_are_restored() {
    let mut world = RaftClusterFixture::formed(3);
    assert_eq!(labelled(&world), []);
    world.pod(3).unlabelled = true;
    assert_eq!(labelled(&world), [("demo-2".to_owned(), "follower")]);
}
