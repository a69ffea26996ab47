//! Tests the formation of a cluster.

use super::*;

#[test]
fn a_new_cluster_needs_all_its_objects() {
    let world = RaftClusterFixture::new("replicas: 3");
    let plan = world.plan();
    let there: Vec<KubeObjectKind> = plan
        .objects
        .iter()
        .filter(|object| object.body.is_some())
        .map(|object| object.kind)
        .collect();
    assert_eq!(
        there,
        [
            KubeObjectKind::ServiceAccount,
            KubeObjectKind::Service,
            KubeObjectKind::Service,
            KubeObjectKind::Service,
            KubeObjectKind::PodDisruptionBudget,
            KubeObjectKind::ConfigMap,
            KubeObjectKind::StatefulSet
        ]
    );
    assert_eq!(plan.step, None);
    assert_eq!(world.replicas(), 3);
}

#[test]
fn the_formation_is_recorded_once_all_nodes_respond_and_then_carried_out() {
    let mut world = RaftClusterFixture::unformed(3);
    world.pod(3).node = None;
    assert_eq!(world.next_step(), "waits for the nodes of demo-2");
    assert_eq!(world.record(), first_record());

    let mut world = RaftClusterFixture::unformed(3);
    assert_eq!(world.next_step(), "waits until the decision is recorded");
    let record = world.record();
    let formation = record.formation.clone().unwrap();
    assert_eq!(formation.cluster_id, "00000000000000c1");
    assert_eq!(formation.members.len(), 3);
    world.observed.record = record;
    assert_eq!(world.next_step(), "bootstrap 1");
    world.status(1, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(world.next_step(), "bootstrap 2");

    // Node 2 loses its volume: its new member is not the recorded member.
    world.status(2, |status| status.member_id = 999);
    assert_eq!(world.next_step(), "bootstrap 3");
    assert_eq!(
        world.record().formation.unwrap(),
        formation,
        "node 1 is formed already"
    );
    world.status(3, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(world.next_step(), "waits until a leader is elected");
}

#[test]
fn the_record_changes_only_while_all_nodes_report_that_they_are_unformed() {
    let mut world = RaftClusterFixture::unformed(3);
    world.observed.record = world.record();
    world.status(2, |status| status.member_id = 999);
    let rewritten = world.record().formation.unwrap();
    assert_eq!(rewritten.members[&2], format!("{:016x}", 999));
    world.pod(1).node = None;
    assert_ne!(
        world.record().formation.unwrap(),
        rewritten,
        "node 1 may be formed"
    );
}

#[test]
fn retained_volumes_are_adopted_and_never_overwritten() {
    let mut world = RaftClusterFixture::new("replicas: 5");
    for node in 1..=3 {
        world.observed.claims.insert(
            node,
            ObservedVolumeClaim {
                name: format!("data-demo-{}", node - 1),
                cluster_id: Some("00000000000000c1".into()),
                ..ObservedVolumeClaim::default()
            },
        );
    }
    assert_eq!(world.replicas(), 3, "first the earlier number of pods");
    world.add_stateful_set(3);
    let claims = world.observed.claims.clone();
    for node in 1..=3 {
        world.add_pod(node);
    }
    world.observed.claims = claims;
    assert!(
        world
            .next_step()
            .contains("if you can lose all operations that may still be on them, delete the PVCs"),
        "{}",
        world.next_step()
    );
    assert_eq!(world.record(), first_record());

    let mut world = RaftClusterFixture::formed(3);
    world.observed.record.formation = None;
    world.set_spec("replicas: 5");
    assert_eq!(world.replicas(), 5, "there is a leader");
    assert_eq!(world.plan().step, None);
}

#[test]
fn data_of_different_clusters_are_reported() {
    // Node 1 was recovered as a single voter, and leads a new cluster.
    let mut world = RaftClusterFixture::formed(3);
    world.status(1, |status| status.cluster_id = 0xd2);
    let problem = world.plan().problem.unwrap();
    assert_eq!(problem.reason, "ForeignData");
    assert!(
        problem.message.contains("00000000000000d2 has a leader")
            && problem.message.contains("demo-1 and demo-2 of cluster"),
        "{problem:?}"
    );
    // Without a leader, it is unknown which cluster to keep.
    world.status(1, |status| status.set_role(Role::Follower));
    let problem = world.plan().problem.unwrap();
    assert!(
        problem.message.contains("before you delete anything"),
        "{problem:?}"
    );
    assert_eq!(world.plan().step, None);
}

#[test]
fn no_node_is_bootstrapped_while_another_belongs_to_a_different_cluster() {
    let mut world = RaftClusterFixture::unformed(3);
    world.observed.record = world.record();
    world.status(1, |status| status.cluster_id = 0xd2);
    assert!(world.next_step().starts_with("waits"), "{}", world.next_step());
}

#[test]
fn a_cluster_that_lost_all_data_is_not_formed_again() {
    let mut world = RaftClusterFixture::unformed(3);
    world.observed.last_status.cluster_id = Some("00000000000000c1".into());
    let plan = world.plan();
    assert_eq!(plan.problem.unwrap().reason, "DataLost");
    assert_eq!(world.record(), first_record());
}
