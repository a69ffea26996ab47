//! Tests the handling of a RaftCluster that is a copy of another.

use raftlog_net::home::NamespacedRaftClusterName;

use super::*;

fn original() -> NamespacedRaftClusterName {
    NamespacedRaftClusterName::new("production", "demo")
}

/// No node responds yet, and nothing shows a copy.
fn restored() -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    (1..=3).for_each(|node| world.disconnect(node));
    world
}

fn copied() -> RaftClusterFixture {
    let mut world = restored();
    (1..=3).for_each(|node| world.claim(node).home = Some(original()));
    world
}

fn copy_record(world: &mut RaftClusterFixture) {
    let mut cluster = world.cluster.clone();
    cluster.metadata.namespace = Some(original().namespace);
    world.observed.record.good_template = Some(pod::template(&cluster, &world.images));
}

fn is_copy(world: &RaftClusterFixture) -> bool {
    world
        .plan()
        .problem
        .is_some_and(|problem| problem.reason == "CopyOfAnotherCluster")
}

fn writes_stateful_set(world: &RaftClusterFixture) -> bool {
    world
        .plan()
        .objects
        .iter()
        .any(|object| object.kind == KubeObjectKind::StatefulSet)
}

#[test]
fn each_sign_of_a_copy_is_noted_on_the_pvcs_before_it_is_overwritten() {
    assert!(!is_copy(&restored()));
    let signs: [fn(&mut RaftClusterFixture); 5] = [
        |world| world.claim(2).home = Some(original()),
        |world| world.pod(2).copy_of = Some(original()),
        |world| world.observed.stateful_set.as_mut().unwrap().home = Some(original()),
        copy_record,
        |world| {
            *world = RaftClusterFixture::formed(3);
            let configuration = world.leader().unwrap().configuration.as_mut().unwrap();
            configuration.members[0].client_address = "demo-0.demo-peers.production.svc:5001".into();
        },
    ];
    for (number, sign) in signs.into_iter().enumerate() {
        let mut world = restored();
        sign(&mut world);
        assert!(is_copy(&world) && !writes_stateful_set(&world), "sign {number}");
        let plan = world.plan();
        assert_eq!(plan.step, None);
        assert!(
            matches!(&plan.housekeeping[0], ReconcileStep::AnnotateHome { home, .. } if *home == original())
        );
    }
}

#[test]
fn a_copy_stops_once_its_volumes_are_filled_and_forgets_the_originals_template() {
    let mut world = copied();
    copy_record(&mut world);
    assert_eq!(world.replicas(), 0);
    assert_eq!(world.record().good_template, None);
    world.pod(1).initializing = true;
    assert!(is_copy(&world) && !writes_stateful_set(&world));
}

#[test]
fn a_copy_does_not_claim_the_address_of_the_original() {
    let claims_address = |mut world: RaftClusterFixture| {
        world.set_spec("replicas: 3\nservice: {type: LoadBalancer, annotations: {hostname: shop.example}}");
        let mut bodies = world.plan().objects.into_iter().filter_map(|object| object.body);
        bodies.any(|body| body["metadata"]["annotations"]["hostname"] == "shop.example")
    };
    assert!(claims_address(restored()));
    assert!(!claims_address(copied()));
}

#[test]
fn a_cluster_with_a_volume_of_its_own_gets_all_its_pods() {
    let mut world = copied();
    world.observed.pods.clear();
    world.add_stateful_set(0);
    world.claim(3).home = Some(NamespacedRaftClusterName::new("shop", "demo"));
    assert!(!is_copy(&world));
    assert_eq!(world.replicas(), 3);
}
