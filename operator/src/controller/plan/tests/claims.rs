//! Tests the handling of PVCs.

use std::collections::BTreeMap;

use super::*;
use crate::resources::pod_defaults::PodDefaultsVersion;

#[test]
fn claims_of_removed_members_are_deleted_after_their_pods() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 1");
    world.keep_members(1..=1);
    for claim in world.observed.claims.values_mut() {
        claim.cluster_id = Some("00000000000000c1".into());
    }
    let deleted = |world: &RaftClusterFixture| -> Vec<String> {
        let chores = world.plan().housekeeping.into_iter();
        chores
            .filter_map(|step| match step {
                ReconcileStep::DeleteClaim { claim, .. } => Some(claim),
                _ => None,
            })
            .collect()
    };
    assert!(deleted(&world).is_empty(), "their pods exist");
    world.observed.stateful_set.as_mut().unwrap().replicas = 1;
    world.observed.pods.retain(|node, _| *node == 1);
    assert_eq!(deleted(&world), ["data-demo-1", "data-demo-2"]);
    world.leader().unwrap().commit_log_index = 6;
    assert!(deleted(&world).is_empty(), "the removal is not committed");
    world.leader().unwrap().commit_log_index = 7;
    world.observed.claims.get_mut(&3).unwrap().cluster_id = Some("0000000000000001".into());
    assert_eq!(
        deleted(&world),
        ["data-demo-1"],
        "the other PVC holds data of another cluster"
    );
    world.set_spec("replicas: 1\nstorage: {retention: {whenScaled: Retain}}");
    assert!(deleted(&world).is_empty());
    let kept = |world: &RaftClusterFixture| {
        let chores = world.plan().housekeeping.into_iter();
        chores
            .filter_map(|step| match step {
                ReconcileStep::KeepClaim { claim, kept, .. } => Some((claim, kept)),
                _ => None,
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(kept(&world), [("data-demo-1".to_owned(), true)]);
    // A retained PVC stays after the spec has changed.
    world.observed.claims.get_mut(&2).unwrap().kept = true;
    world.set_spec("replicas: 1");
    assert!(deleted(&world).is_empty() && kept(&world).is_empty());
    world.add_pod(2);
    world.observed.claims.get_mut(&2).unwrap().kept = true;
    assert_eq!(
        kept(&world),
        [("data-demo-1".to_owned(), false)],
        "a pod uses it again"
    );
}

/// The StatefulSet must not own them: `kubectl delete statefulset` would delete all volumes.
#[test]
fn the_raft_cluster_owns_claims_that_are_deleted_with_it() {
    let owned = |world: &RaftClusterFixture| -> Vec<(String, bool)> {
        let chores = world.plan().housekeeping.into_iter();
        chores
            .filter_map(|step| match step {
                ReconcileStep::OwnClaim { claim, owner, .. } => Some((claim, owner.is_some())),
                _ => None,
            })
            .collect()
    };
    let mut world = RaftClusterFixture::formed(3);
    assert_eq!(owned(&world), []);
    world.set_spec("replicas: 3\nstorage: {retention: {whenDeleted: Delete}}");
    world.observed.claims.get_mut(&3).unwrap().kept = true;
    world.observed.pods.remove(&3);
    assert_eq!(
        owned(&world),
        [("data-demo-0".to_owned(), true), ("data-demo-1".to_owned(), true)]
    );
    for claim in world.observed.claims.values_mut() {
        claim.owners = vec![("RaftCluster".to_owned(), "u-1".to_owned())];
    }
    assert_eq!(
        owned(&world),
        [("data-demo-2".to_owned(), false)],
        "a retained PVC has no owner"
    );
    world.set_spec("replicas: 3");
    assert_eq!(owned(&world).len(), 3);
}

/// A pod would mark its PVC as used again, and the PVC would be deleted after scaling down.
#[test]
fn retained_claims_add_no_pods_to_a_new_cluster() {
    let mut world = RaftClusterFixture::formed(5);
    for claim in world.observed.claims.values_mut() {
        claim.cluster_id = Some("00000000000000c1".into());
    }
    world.observed.pods.clear();
    world.observed.stateful_set = None;
    world.observed.last_status = LastWrittenStatus::default();
    world.set_spec("replicas: 3");
    assert_eq!(world.replicas(), 5);
    for node in [4, 5] {
        world.observed.claims.get_mut(&node).unwrap().kept = true;
    }
    assert_eq!(world.replicas(), 3);
}

type ClaimFixtureEdit = fn(&mut RaftClusterFixture);

/// The PVC template of a StatefulSet is immutable.
#[test]
fn the_stateful_set_is_replaced_once_pods_run_the_wanted_template() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nstorage: {size: 1024Mi}");
    assert_eq!(world.next_step(), "", "that is the same size");
    world.set_spec("replicas: 3\nstorage: {size: 2Gi}");
    world.observed.growth_rejection = Some(VolumeGrowthRejection::Class);
    assert_eq!(world.next_step(), "replace demo for 2Gi");
    world.observed.stateful_set.as_mut().unwrap().deleting = true;
    assert!(world.next_step().starts_with("waits"), "{}", world.next_step());
    world.observed.stateful_set = None;
    let plan = world.plan();
    let claim = &RaftClusterFixture::stateful_set_of(&plan)["spec"]["volumeClaimTemplates"][0];
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "2Gi");
    assert_eq!(plan.step, None, "pods continue to run");

    // Volumes could not grow: the previous size is restored.
    world.add_stateful_set(3);
    world.claim_template().size = "2Gi".into();
    world.set_spec("replicas: 3");
    assert_eq!(world.next_step(), "replace demo for 1Gi");

    let cases: [(&str, ClaimFixtureEdit); 4] = [
        ("a rollout comes first", |world| {
            world.set_spec("replicas: 3\nlog: {level: debug}");
        }),
        ("the template is not known to work", |world| {
            world.observed.record.good_template.as_mut().unwrap()["metadata"]["annotations"]["raftlog.io/revision"] =
                json!("old");
        }),
        ("the defaults of its pods are not recorded yet", |world| {
            // No template is recorded, as a pod is not ready.
            world.observed.record.good_template = None;
            world.pod(2).ready = false;
            world.observed.stateful_set.as_mut().unwrap().pod_defaults = PodDefaultsVersion::FIRST;
            world.observed.record.pod_defaults = None;
            let revision = Some(world.revision());
            for node in 1..=3 {
                world.pod(node).revision.clone_from(&revision);
            }
            world.observed.stateful_set.as_mut().unwrap().revision = revision;
        }),
        ("there is no leader", |world| {
            world.status(1, |status| status.set_role(Role::Follower));
        }),
    ];
    for (name, change) in cases {
        let mut world = RaftClusterFixture::formed(3);
        world.claim_template().size = "2Gi".into();
        change(&mut world);
        assert!(!world.next_step().starts_with("replace"), "{name}");
    }
}

#[test]
fn the_stateful_set_is_replaced_for_another_storage_class() {
    const FAST: &str = "replicas: 3\nstorage: {storageClassName: fast}";
    let mut unformed = RaftClusterFixture::unformed(3);
    for node in 1..=3 {
        unformed.pod(node).node = None;
        unformed.claim(node).pending = true;
    }
    for mut world in [RaftClusterFixture::formed(3), unformed] {
        world.set_spec(FAST);
        assert_eq!(world.next_step(), "waits until the decision is recorded");
        world.observed.record = world.record();
        let set = RaftClusterFixture::stateful_set_of(&world.plan()).to_string();
        assert!(!set.contains("fast"), "the PVC template is immutable");
        assert_eq!(world.next_step(), "replace demo for 1Gi and storage class fast");
        world.claim_template().class = Some("fast".into());
        assert_eq!(world.plan().step, None);
    }
}

#[test]
fn only_claims_with_a_volume_grow() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nstorage: {size: 2Gi}");
    world.observed.claims.get_mut(&1).unwrap().pending = true;
    world.observed.claims.get_mut(&2).unwrap().lost = true;
    let chores = world.plan().housekeeping;
    let growing: Vec<&ReconcileStep> = chores.iter().filter(|step| step.label() == "grow").collect();
    assert!(
        matches!(growing.as_slice(), [ReconcileStep::GrowClaim { claim, .. }] if claim == "data-demo-2"),
        "{growing:?}"
    );
}

#[test]
fn claims_are_annotated_with_their_cluster_and_grow() {
    let mut world = RaftClusterFixture::formed(1);
    world.set_spec("replicas: 1\nstorage: {size: 2Gi}");
    let chores: BTreeMap<&str, ReconcileStep> = world
        .plan()
        .housekeeping
        .into_iter()
        .map(|step| (step.label(), step))
        .collect();
    assert!(
        matches!(&chores["annotate"], ReconcileStep::AnnotateClaim { cluster_id, .. } if cluster_id == "00000000000000c1")
    );
    assert!(matches!(&chores["grow"], ReconcileStep::GrowClaim { size, .. } if size == "2Gi"));
    let set = RaftClusterFixture::stateful_set_of(&world.plan()).clone();
    let claim = &set["spec"]["volumeClaimTemplates"][0];
    assert_eq!(
        claim["spec"]["resources"]["requests"]["storage"], "1Gi",
        "the PVC template is immutable"
    );
}

/// Which labels deployment tools use is configurable, and some delete objects with their label.
#[test]
fn claims_inherit_no_labels() {
    let mut world = RaftClusterFixture::formed(1);
    let before = world.plan().housekeeping;
    let labels = [("team", "blue"), ("example.com/application", "shop")];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
    world.cluster.metadata.labels = Some(labels.into());
    let plan = world.plan();
    assert_eq!(plan.housekeeping, before);
    let claim = &RaftClusterFixture::stateful_set_of(&plan)["spec"]["volumeClaimTemplates"][0];
    assert!(!claim.to_string().contains("shop"), "{claim}");
}
