//! Tests the choice of images by feature level.

use raftlog_proto::v1::ReplicatorStatus;

use super::*;
use crate::controller::observe::replicator_versions::mismatch;
use crate::controller::view::stateful_set::ObservedStatefulSet;

const OLD: &str = "image: {node: 'node:old', replicator: 'replicator:old'}";
const NEW: &str = "image: {node: 'node:new', replicator: 'replicator:new'}";

/// Applies record and StatefulSet of the plan, until they stay the same.
fn apply(world: &mut RaftClusterFixture) {
    for _ in 0..3 {
        let plan = world.plan();
        let record = world.record();
        world.observed.record = record;
        world.observed.stateful_set = Some(ObservedStatefulSet::new(RaftClusterFixture::stateful_set_of(
            &plan,
        )));
    }
}

fn request(world: &mut RaftClusterFixture, spec: &str) {
    let generation = world.cluster.metadata.generation;
    world.set_spec(spec);
    world.cluster.metadata.generation = generation.map(|generation| generation + 1);
    apply(world);
}

/// A pod restarts with the template of the StatefulSet, whose node and replicator support these levels.
fn restart(world: &mut RaftClusterFixture, node: u32, (of_node, of_replicator): (u32, u32)) {
    world.pod(node).revision = Some(world.revision());
    world.status(node, |status| {
        status.feature_level = status.feature_level.max(6);
        status.feature_level_max = of_node;
        status.replicator = Some(ReplicatorStatus {
            connected: true,
            feature_level_max: of_replicator,
            ..ReplicatorStatus::default()
        });
    });
    apply(world);
}

fn crash(world: &mut RaftClusterFixture, node: u32) {
    world.pod(node).revision = Some(world.revision());
    world.disconnect(node);
    world.pod(node).unready_seconds = 40;
    world.pod(node).problem = Some(PodProblem {
        reason: "CrashLoopBackOff".into(),
        message: "container node: back-off".into(),
        of_container: true,
    });
    apply(world);
}

fn raise(world: &mut RaftClusterFixture) {
    world.status(1, |status| status.feature_level = 7);
    apply(world);
}

/// All pods run the old images, at level 6.
fn with_old_images() -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    request(&mut world, OLD);
    for node in 1..=3 {
        restart(&mut world, node, (6, 6));
    }
    world
}

/// The first pod of a cluster at level 5 has run the new images for an hour. The other nodes support levels up to `others_max`.
fn upgraded_too_early(others_max: u32) -> RaftClusterFixture {
    let mut world = with_old_images();
    request(&mut world, NEW);
    restart(&mut world, 3, (7, 7));
    world.observed.record.feature_levels.level = 5;
    for node in 1..=3 {
        world.status(node, |status| status.feature_level = 5);
    }
    for node in [1, 2] {
        world.status(node, |status| status.feature_level_max = others_max);
    }
    world.status(3, |status| status.ready = false);
    world.pod(3).ready = false;
    world.pod(3).unready_seconds = 3_600;
    apply(&mut world);
    world
}

/// All pods were upgraded from the old images, and the level is still 6. `is_ready`: whether the last became ready.
fn upgraded(is_ready: bool) -> RaftClusterFixture {
    let mut world = with_old_images();
    request(&mut world, NEW);
    world.pod(3).ready = is_ready;
    for node in 1..=3 {
        restart(&mut world, node, (7, 7));
    }
    world
}

fn images_of_pods(world: &RaftClusterFixture) -> String {
    let images = &world.observed.stateful_set.as_ref().unwrap().images;
    format!("{} {}", images.node, images.replicator)
}

fn assert_problem(world: &RaftClusterFixture, reason: &str, part: &str) {
    let problem = world.plan().problem.unwrap();
    assert!(
        problem.reason == reason && problem.message.contains(part),
        "{problem:?}"
    );
}

#[test]
fn an_upgrade_can_be_undone_before_the_raise() {
    let mut world = upgraded(true);
    request(&mut world, OLD);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");
    assert_eq!(
        (world.next_step().as_str(), world.plan().problem),
        ("evict demo-2", None)
    );

    // The leader was faster than the first restart.
    world.pod(3).revision = Some(world.revision());
    world.disconnect(3);
    raise(&mut world);
    assert_eq!(images_of_pods(&world), "node:new replicator:new");
    assert_eq!(world.next_step(), "delete demo-2");
}

#[test]
fn old_images_restart_no_pod_after_the_raise() {
    for (spec, part) in [
        (
            OLD,
            "level 7, which cannot be lowered, and node:old did not support it",
        ),
        (
            "image: {node: 'node:new', replicator: 'replicator:old'}",
            "pods keep replicator:new: set spec.image.replicator",
        ),
    ] {
        let mut world = upgraded(true);
        raise(&mut world);
        request(&mut world, spec);
        assert_eq!(images_of_pods(&world), "node:new replicator:new");
        assert_eq!(world.next_step(), "");
        assert_problem(&world, "ImageTooOld", part);
        for node in 1..=3 {
            world.disconnect(node);
        }
        apply(&mut world);
        assert_eq!(
            images_of_pods(&world),
            "node:new replicator:new",
            "the record has the level"
        );
    }
}

#[test]
fn a_failed_rollout_is_undone_only_before_the_raise() {
    let mut world = upgraded(false);
    crash(&mut world, 3);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");

    let mut world = upgraded(false);
    raise(&mut world);
    crash(&mut world, 3);
    assert_eq!(images_of_pods(&world), "node:new replicator:new");
    assert_eq!(world.plan().step, None);
    assert_problem(&world, "RolloutStopped", "not restored, as its image node:old");
    request(&mut world, &format!("{NEW}\nlog: {{level: debug}}"));
    assert_eq!(
        world.next_step(),
        "delete demo-2",
        "a corrected spec is rolled out"
    );
}

#[test]
fn an_unknown_image_is_tried_in_one_pod_and_not_in_the_archiver() {
    let spec = "image: {node: 'node:other', replicator: 'replicator:new'}\narchive: {url: 's3://backups'}";
    let archiver = |world: &RaftClusterFixture| {
        let mut objects = world.plan().objects.into_iter();
        let found =
            objects.find(|object| object.kind == KubeObjectKind::Deployment && object.name == "demo-archive");
        found.unwrap().body.unwrap()["spec"]["template"]["spec"]["containers"][0]["image"].clone()
    };
    let tried = || {
        let mut world = upgraded(true);
        raise(&mut world);
        request(&mut world, spec);
        assert_eq!(world.next_step(), "evict demo-2");
        assert_eq!(archiver(&world), "node:new");
        world
    };
    let mut world = tried();
    crash(&mut world, 3);
    assert_eq!(images_of_pods(&world), "node:new replicator:new");
    assert_eq!(archiver(&world), "node:new");
    assert_problem(
        &world,
        "RolloutStopped",
        "node:other may be too old for the cluster's feature level 7",
    );

    // On an empty volume, an old version starts.
    let mut world = tried();
    restart(&mut world, 3, (6, 6));
    assert_eq!(images_of_pods(&world), "node:new replicator:new");
    assert_problem(&world, "ImageTooOld", "node:other");

    let mut world = tried();
    restart(&mut world, 3, (7, 7));
    assert_eq!(archiver(&world), "node:other");
    assert_eq!(world.next_step(), "evict demo-1");
}

#[test]
fn a_cluster_that_was_restored_from_older_data_has_their_level() {
    let mut world = upgraded(true);
    raise(&mut world);
    for node in 1..=3 {
        world.status(node, |status| {
            status.cluster_id = 0xc2;
            status.feature_level = 6;
        });
    }
    request(&mut world, OLD);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");
}

#[test]
fn a_rollout_below_level_six_waits_at_the_first_pod_until_the_raise() {
    let mut world = upgraded_too_early(6);
    assert_eq!(world.plan().step, None);
    assert_problem(
        &world,
        "FeatureLevelTooLow",
        "level 5, and the image of pod demo-2",
    );

    // The leader, the node and the kubelet learn of the raise in turn.
    let mut expect_progress = |change: fn(&mut RaftClusterFixture), next_step: &str| {
        change(&mut world);
        apply(&mut world);
        assert_eq!(images_of_pods(&world), "node:new replicator:new");
        assert_eq!(world.plan().problem, None);
        assert!(world.next_step().starts_with(next_step), "{}", world.next_step());
    };
    expect_progress(
        |world| world.status(1, |status| status.feature_level = 6),
        "waits",
    );
    expect_progress(
        |world| {
            world.status(3, |status| {
                status.feature_level = 6;
                status.ready = true;
            });
            world.pod(3).node_ready_seconds = Some(2);
        },
        "waits",
    );
    expect_progress(|world| world.pod(3).ready = true, "evict demo-1");
}

#[test]
fn a_pod_that_stays_unready_after_the_raise_stops_the_rollout() {
    let mut world = upgraded_too_early(6);
    for node in 1..=3 {
        world.status(node, |status| {
            status.feature_level = 6;
            status.ready = true;
        });
    }
    world.pod(3).node_ready_seconds = Some(30);
    apply(&mut world);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");
    assert_problem(&world, "RolloutStopped", "it is not ready");
}

#[test]
fn a_rollout_below_level_six_can_be_undone() {
    let mut world = upgraded_too_early(6);
    request(&mut world, OLD);
    assert_eq!(world.next_step(), "delete demo-2");
}

#[test]
fn a_leader_that_raises_the_level_by_itself_is_no_problem() {
    let mut world = upgraded_too_early(6);
    world.status(1, |status| status.feature_level_max = 7);
    assert_eq!(world.plan().problem, None);
}

#[test]
fn a_pod_does_not_stay_if_its_raise_would_shut_out_the_others() {
    let world = upgraded_too_early(5);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");
    assert_problem(
        &world,
        "RolloutStopped",
        "upgrade to version 0.5.0 and raise the level first",
    );
    assert_eq!(world.next_step(), "delete demo-2");
}

#[test]
fn a_rollout_of_images_with_different_versions_is_undone_at_the_first_pod() {
    assert_eq!(mismatch("0.6.0", "0.6.0"), None);
    let mut world = with_old_images();
    request(
        &mut world,
        "image: {node: 'node:new', replicator: 'replicator:old'}",
    );
    restart(&mut world, 3, (7, 0));
    world.pod(3).ready = false;
    world.pod(3).unready_seconds = 40;
    world.pod(3).problem = mismatch("0.6.0", "0.5.0");
    apply(&mut world);
    assert_eq!(images_of_pods(&world), "node:old replicator:old");
    assert_problem(
        &world,
        "RolloutStopped",
        "version 0.6.0 and its replicator has version 0.5.0",
    );
    assert_eq!(world.next_step(), "delete demo-2");
}
