//! Tests the order in which pods stop for a hibernation, the limits of its waits, and waking.

use k8s_openapi::jiff::SignedDuration;

use super::*;
use crate::controller::observe::archiver::{ArchiverStatus, ObservedArchiveState};
use crate::resources::hibernation::HibernationPhase::{
    self, CatchingUp, StoppingArchiver, StoppingClients, StoppingMembers, Waking,
};

/// A cluster with seven operations, which was just asked to hibernate.
fn requested() -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nhibernate: true\ntestClient: {enabled: true}\narchive: {url: 's3://backups', flushInterval: 60s}");
    world.status(1, |status| status.commit_index = 7);
    world.observed.has_client_pods = true;
    world.observed.has_archiver_pod = true;
    world
}

/// Lets time pass, and returns the phase in which the plan comes to rest.
fn after(world: &mut RaftClusterFixture, seconds: i64) -> Option<HibernationPhase> {
    world.observed.now += SignedDuration::from_secs(seconds);
    for _ in HibernationPhase::STOPPING {
        world.observed.record = world.record();
    }
    world.observed.hibernation_phase()
}

fn archive(world: &mut RaftClusterFixture, index: u64) {
    let status = ArchiverStatus {
        index: Some(index),
        ..ArchiverStatus::default()
    };
    world.observed.archive = Some(ObservedArchiveState {
        status: Some(status),
        ..ObservedArchiveState::default()
    });
}

fn running(world: &RaftClusterFixture) -> Vec<String> {
    let has_pods = |body: &Value| body["spec"]["replicas"].as_u64() > Some(0);
    let objects = world.plan().objects.into_iter();
    objects
        .filter(|object| object.body.as_ref().is_some_and(has_pods))
        .map(|object| object.name)
        .collect()
}

#[test]
fn pods_stop_in_order_although_a_writer_goes_on() {
    let mut world = requested();
    assert_eq!(after(&mut world, 0), Some(StoppingClients));
    assert_eq!(running(&world), ["demo-archive", "demo"]);
    world.observed.has_client_pods = false;
    assert_eq!(after(&mut world, 1), Some(CatchingUp));
    world.status(1, |status| status.commit_index = 99);
    archive(&mut world, 7);
    world.execute(2, 6);
    assert_eq!(after(&mut world, 1), Some(CatchingUp));
    world.execute(2, 7);
    assert_eq!(after(&mut world, 1), Some(StoppingArchiver));
    assert_eq!(running(&world), ["demo"]);
    world.observed.has_archiver_pod = false;
    assert_eq!(after(&mut world, 1), Some(StoppingMembers));
    assert_eq!(running(&world), Vec::<String>::new());
}

#[test]
fn every_wait_ends_without_progress() {
    let mut world = requested();
    after(&mut world, 0);
    assert_eq!(after(&mut world, 90), Some(CatchingUp));
    archive(&mut world, 3);
    assert_eq!(after(&mut world, 359), Some(CatchingUp));
    assert_eq!(after(&mut world, 359), Some(CatchingUp));
    assert_eq!(after(&mut world, 1), Some(StoppingArchiver));
    assert_eq!(after(&mut world, 90), Some(StoppingMembers));
}

#[test]
fn a_long_flush_interval_is_shortened_until_the_cluster_wakes() {
    let flushes_every = |world: &RaftClusterFixture, interval: &str| {
        let flag = format!(r#""--flush-interval","{interval}""#);
        let mut bodies = world.plan().objects.into_iter().filter_map(|object| object.body);
        bodies.any(|body| body.to_string().contains(&flag))
    };
    let spec = "replicas: 3\narchive: {url: 's3://backups', flushInterval: 24h}";
    let mut world = requested();
    world.set_spec(&format!("{spec}\nhibernate: true"));
    world.observed.has_client_pods = false;
    assert_eq!(after(&mut world, 0), Some(CatchingUp));
    assert!(flushes_every(&world, "60s"));
    assert_eq!(after(&mut world, 360), Some(StoppingArchiver));
    assert_eq!(after(&mut world, 90), Some(StoppingMembers));
    world.observed.pods.clear();
    world.set_spec(spec);
    assert_eq!(after(&mut world, 0), Some(Waking));
    assert!(flushes_every(&world, "24h"));
}

#[test]
fn only_members_delay_the_end_of_a_hibernation_without_a_limit() {
    let mut world = RaftClusterFixture::hibernated("replicas: 3");
    world.observed.has_client_pods = true;
    world.observed.has_archiver_pod = true;
    after(&mut world, 89);
    assert!(!world.observed.is_hibernated());
    after(&mut world, 1);
    assert!(world.observed.is_hibernated());
    world.observed.pods = RaftClusterFixture::formed(1).observed.pods;
    assert!(!world.observed.is_hibernated());
}

#[test]
fn a_cluster_without_a_leader_waits_only_for_an_election() {
    let mut world = requested();
    world.observed.has_client_pods = false;
    world.disconnect(1);
    assert_eq!(after(&mut world, 0), Some(CatchingUp));
    world.observed.leaderless_seconds = 30;
    assert_eq!(after(&mut world, 30), Some(StoppingArchiver));
}

#[test]
fn a_terminating_volume_keeps_the_cluster_awake() {
    let mut world = requested();
    after(&mut world, 0);
    world.claim(2).deleting = true;
    assert_eq!(after(&mut world, 3_600), None);
    assert_eq!(world.replicas(), 3);
    assert_eq!(world.plan().problem.unwrap().reason, "VolumeTerminating");
}

#[test]
fn a_new_cluster_starts_no_pod_before_it_wakes() {
    let mut world = RaftClusterFixture::new("replicas: 3\nhibernate: true");
    assert_eq!(world.replicas(), 0);
    after(&mut world, 0);
    world.add_stateful_set(0);
    world.set_spec("replicas: 3");
    assert_eq!(world.replicas(), 3);
}

#[test]
fn a_cluster_wakes_as_it_was_and_then_follows_its_spec() {
    let awake = RaftClusterFixture::formed(3);
    let changed = "replicas: 1\nlog: {level: debug}";
    let mut world = RaftClusterFixture::hibernated(changed);
    assert_eq!(world.plan().housekeeping, []);
    assert_eq!(world.next_step(), "");
    world.set_spec(changed);
    assert_eq!(after(&mut world, 86_400), Some(Waking));
    assert_eq!(world.replicas(), 3);
    assert_eq!(world.revision(), awake.revision());
    world.observed.stateful_set.as_mut().unwrap().replicas = 3;
    world.observed.pods.clone_from(&awake.observed.pods);
    assert_eq!(after(&mut world, 1), None);
    assert_ne!(world.revision(), awake.revision());
}

#[test]
fn a_missing_leader_is_a_fault_only_once_waking_has_failed() {
    let mut world = RaftClusterFixture::hibernated("replicas: 3");
    world.set_last_voters(1..=3);
    assert!(!world.observed.expects_leader());
    world.set_spec("replicas: 3");
    after(&mut world, 0);
    assert_eq!(after(&mut world, 599), Some(Waking));
    assert!(!world.observed.expects_leader());
    assert_eq!(after(&mut world, 1), None);
    assert!(world.observed.expects_leader());
}

#[test]
fn waking_fails_as_soon_as_a_majority_has_lost_its_data() {
    let mut world = RaftClusterFixture::hibernated("replicas: 3");
    world.set_last_voters(1..=3);
    world.set_spec("replicas: 3");
    after(&mut world, 0);
    for (node, phase) in [(1, Some(Waking)), (2, None)] {
        world.add_pod(node);
        world.status(node, |status| (status.member_id, status.cluster_id) = (999, 0));
        assert_eq!(after(&mut world, 1), phase, "{node}");
    }
    assert!(world.observed.expects_leader());
}

#[test]
fn a_rollout_ends_before_any_pod_stops() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nhibernate: true\nlog: {level: debug}");
    world.add_stateful_set(3);
    let new = world.revision();
    for node in 1..=3 {
        assert_eq!(after(&mut world, 3_600), None, "{node}");
        world.pod(node).revision = Some(new.clone());
    }
    world.pod(3).ready = false;
    assert_eq!(after(&mut world, 1), None);
    world.pod(3).ready = true;
    world.observed.has_client_pods = true;
    assert_eq!(after(&mut world, 1), Some(StoppingClients));
}

#[test]
fn a_return_to_the_last_working_template_ends_first_too() {
    let mut world = requested();
    world.pod(3).revision = Some("newer".into());
    assert_eq!(after(&mut world, 3_600), None);
}

#[test]
fn a_cluster_that_is_stopped_by_hand_points_to_hibernation() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_last_voters(1..=3);
    world.add_stateful_set(0);
    world.observed.pods.clear();
    world.observed.leaderless_seconds = 30;
    assert!(world.plan().problem.unwrap().message.contains("spec.hibernate"));
}
