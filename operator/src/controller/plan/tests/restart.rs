//! Tests the order in which pods restart.

use super::*;

#[test]
fn a_rollout_restarts_the_last_follower_first_and_the_leader_last() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nlog: {level: debug}");
    world.add_stateful_set(3);
    let revision = pod::revision(&world.template()).map(str::to_owned);
    assert_eq!(world.next_step(), "evict demo-2");
    world.pod(3).deleting = true;
    assert!(
        world.next_step().contains("until the pod of node 3 is back"),
        "{}",
        world.next_step()
    );
    world.pod(3).deleting = false;
    world.pod(3).revision.clone_from(&revision);
    world.leader().unwrap().progress[1].caught_up = false;
    assert!(
        world.next_step().contains("until node 3 is ready"),
        "{}",
        world.next_step()
    );
    world.leader().unwrap().progress[1].caught_up = true;
    assert_eq!(world.next_step(), "evict demo-1");
    world.pod(2).revision.clone_from(&revision);
    assert_eq!(world.next_step(), "transfer to 2");
}

/// `kubectl rollout restart` annotates the template, from which new pods get the annotation.
#[test]
fn a_requested_restart_reaches_every_pod_once_and_the_leader_last() {
    let mut world = RaftClusterFixture::formed(3);
    let restart = |world: &mut RaftClusterFixture, at: &str| {
        world.observed.stateful_set.as_mut().unwrap().restarted_at = Some(at.into());
    };
    for at in ["today", "tomorrow"] {
        restart(&mut world, at);
        for (node, step) in [(3, "evict demo-2"), (2, "evict demo-1")] {
            assert_eq!(world.next_step(), step);
            world.pod(node).restarted_at = Some(at.into());
        }
        assert_eq!(world.next_step(), "transfer to 2");
        world.pod(1).restarted_at = Some(at.into());
        assert_eq!(world.next_step(), "");
    }
    world.observed.stateful_set.as_mut().unwrap().restarted_at = None;
    assert_eq!(world.next_step(), "", "the annotation was removed");
}

/// Earlier versions of the operator left the annotation in the template.
#[test]
fn a_restart_that_was_requested_before_an_upgrade_is_ignored() {
    let mut world = RaftClusterFixture::formed(3);
    world.observed.record.ignored_restart = None;
    world.observed.stateful_set.as_mut().unwrap().restarted_at = Some("last year".into());
    assert_eq!(world.next_step(), "waits until the decision is recorded");
    let record = world.plan().objects.into_iter().find_map(|object| {
        let body = object.body.filter(|_| object.kind == KubeObjectKind::ConfigMap)?;
        OperatorClusterRecord::parse(&body).ok()
    });
    world.observed.record = record.unwrap();
    assert_eq!(world.next_step(), "");
    world.observed.stateful_set.as_mut().unwrap().restarted_at = Some("today".into());
    assert_eq!(world.next_step(), "evict demo-2");
}

#[test]
fn a_single_replica_restarts_at_once() {
    let mut world = RaftClusterFixture::formed(1);
    world.set_spec("replicas: 1\nlog: {level: debug}");
    world.add_stateful_set(1);
    assert_eq!(world.next_step(), "evict demo-0");
}

#[test]
fn unreachable_pods_restart_at_once_and_unready_voters_only_with_a_quorum() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nlog: {level: debug}");
    world.add_stateful_set(3);
    world.disconnect(2);
    assert_eq!(world.next_step(), "delete demo-1");
    world.disconnect(3);
    assert_eq!(world.next_step(), "delete demo-2");

    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nlog: {level: debug}");
    world.add_stateful_set(3);
    world.pod(2).ready = false;
    assert!(
        world.next_step().contains("for demo-1 to become ready"),
        "{}",
        world.next_step()
    );
    world.pod(2).unready_seconds = 10;
    assert_eq!(world.next_step(), "delete demo-1");
    world.pod(2).node = None;
    assert_eq!(world.next_step(), "delete demo-1", "the leader knows its member");
    world.pod(3).node = None;
    world.leader().unwrap().progress[1].last_contact_milliseconds = 60_000;
    world.pod(3).revision = pod::revision(&world.template()).map(str::to_owned);
    assert!(
        world.next_step().contains("no quorum without it"),
        "{}",
        world.next_step()
    );
}

#[test]
fn no_pod_restarts_before_followers_have_responded_to_a_new_leader() {
    let mut world = RaftClusterFixture::formed(5);
    world.set_spec("replicas: 5\nlog: {level: debug}");
    world.add_stateful_set(5);
    for progress in &mut world.leader().unwrap().progress {
        progress.match_log_index = 0;
        progress.caught_up = false;
    }
    assert!(world.next_step().starts_with("waits"), "{}", world.next_step());
}

#[test]
fn unready_pods_restart_one_at_a_time() {
    let mut world = RaftClusterFixture::formed(5);
    world.set_spec("replicas: 5\nlog: {level: debug}");
    world.add_stateful_set(5);
    for node in 1..=5 {
        world.pod(node).ready = false;
        world.pod(node).unready_seconds = 100;
    }
    assert_eq!(world.next_step(), "delete demo-4");
    world.pod(5).deleting = true;
    assert!(
        world.next_step().contains("until the pod of node 5 is back"),
        "{}",
        world.next_step()
    );
    world.observed.pods.remove(&5);
    assert!(
        world.next_step().contains("until the pod of node 5 is back"),
        "{}",
        world.next_step()
    );
}

#[test]
fn nodes_that_elect_no_leader_restart_with_the_new_template() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nraft: {electionTimeout: {min: 1s, max: 2s}, heartbeatInterval: 300ms}");
    world.add_stateful_set(3);
    world.status(1, |status| status.set_role(Role::Candidate));
    world.observed.leaderless_seconds = 59;
    assert!(
        world.next_step().contains("until a leader"),
        "{}",
        world.next_step()
    );
    world.observed.leaderless_seconds = 60;
    assert_eq!(world.next_step(), "delete demo-2");
    let gone = world.observed.pods.remove(&3).unwrap();
    assert!(
        world.next_step().starts_with("waits"),
        "one at a time: {}",
        world.next_step()
    );
    world.observed.pods.insert(3, gone);
    world.pod(3).age_seconds = 59;
    assert!(
        world.next_step().starts_with("waits"),
        "it may still be elected: {}",
        world.next_step()
    );
    world.pod(3).age_seconds = 60;
    world.pod(2).node = None;
    world.pod(2).started = true;
    assert!(world.next_step().starts_with("waits"), "{}", world.next_step());
}

#[test]
fn a_new_spec_repairs_a_cluster_that_never_started() {
    let mut world = RaftClusterFixture::unformed(3);
    for node in 1..=3 {
        world.disconnect(node);
        world.pod(node).problem = Some(PodProblem {
            reason: "ImagePullBackOff".into(),
            message: "no such image".into(),
            of_container: true,
        });
    }
    assert_eq!(world.next_step(), "waits for the nodes of demo-0, demo-1, demo-2");
    world.set_spec("replicas: 3\nimage: {pullPolicy: Always}");
    world.add_stateful_set(3);
    assert_eq!(world.next_step(), "delete demo-2");
}

/// There are no other voters to wait for.
#[test]
fn an_unready_single_replica_restarts() {
    let mut world = RaftClusterFixture::formed(1);
    world.set_spec("replicas: 1\nlog: {level: debug}");
    world.add_stateful_set(1);
    world.pod(1).ready = false;
    world.pod(1).unready_seconds = 10;
    world.status(1, |status| status.ready = false);
    assert_eq!(world.next_step(), "delete demo-0");
}

#[test]
fn a_member_that_is_behind_with_a_full_disk_gets_a_cap_first() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicator: {retention: {bytes: 1Gi}}");
    world.add_stateful_set(3);
    world.leader().unwrap().progress[0].caught_up = false;
    assert!(
        world
            .next_step()
            .contains("until node 2 is ready and has caught up")
    );
    world.status(2, |status| status.disk_full = true);
    assert_eq!(world.next_step(), "delete demo-1");
    world.disconnect(3);
    world.pod(3).revision = Some(world.revision());
    assert!(world.next_step().starts_with("waits"), "{}", world.next_step());
}
