//! Tests volumes that grow, and the size of new ones.

use super::*;

fn growing() -> RaftClusterFixture {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec("replicas: 3\nstorage: {size: 1Gi, maxSize: 10Gi}");
    world.size_claims("1Gi", "1Gi");
    world
}

/// The sizes that the plan requests for PVCs.
fn requests(world: &RaftClusterFixture) -> String {
    let sizes = world
        .plan()
        .housekeeping
        .into_iter()
        .filter_map(|step| match step {
            ReconcileStep::GrowClaim { size, .. } => Some(size),
            _ => None,
        });
    sizes.collect::<Vec<_>>().join(" ")
}

#[test]
fn all_volumes_double_once_for_each_time_that_one_fills() {
    for (case, size, capacity, mebibytes, percent, expected) in [
        ("enough space", "1Gi", "1Gi", 1_000, 69, ""),
        ("no measurement", "1Gi", "1Gi", 0, 0, ""),
        ("first step", "1Gi", "1Gi", 1_000, 70, "2Gi 2Gi 2Gi"),
        ("step in progress", "2Gi", "1Gi", 1_000, 100, ""),
        ("a user's step in progress", "1500Mi", "1Gi", 1_000, 100, ""),
        ("old measurement", "2Gi", "2Gi", 1_024, 100, ""),
        ("second step", "2Gi", "2Gi", 2_000, 70, "4Gi 4Gi 4Gi"),
        ("more than requested", "1Gi", "4G", 3_700, 70, "8G 8G 8G"),
        ("last step", "8Gi", "8Gi", 8_000, 70, "10Gi 10Gi 10Gi"),
        ("at the limit", "10Gi", "10Gi", 10_000, 100, ""),
        ("beyond the limit", "20Gi", "20Gi", 20_000, 100, ""),
        ("the host's disk", "1Gi", "1Gi", 100_000, 90, ""),
    ] {
        let mut world = growing();
        world.size_claims(size, capacity);
        world.fill(2, mebibytes, percent);
        assert_eq!(requests(&world), expected, "{case}");
        assert_eq!(world.plan().revision, world.pod(1).revision, "{case}");
    }
}

#[test]
fn an_interrupted_step_is_completed_and_new_members_get_its_size() {
    let mut world = growing();
    world.claim(1).size = Some("2Gi".into());
    assert_eq!(requests(&world), "2Gi 2Gi");
    world.size_claims("2Gi", "1Gi");
    assert_eq!(world.next_step(), "replace demo for 2Gi");

    world.size_claims("2Gi", "2Gi");
    world.claim_template().size = "2Gi".into();
    assert_eq!(world.next_step(), "");
    world.set_spec("replicas: 3");
    assert_eq!(world.next_step(), "", "the size outlasts maxSize");
}

#[test]
fn a_refused_step_is_wanted_until_max_size_is_removed() {
    let mut world = growing();
    world.claim_template().size = "2Gi".into();
    world.fill(2, 1_000, 69);
    assert_eq!(requests(&world), "2Gi 2Gi 2Gi");
    world.set_spec("replicas: 3");
    assert_eq!(requests(&world), "");
    assert_eq!(world.next_step(), "replace demo for 1Gi");
}

#[test]
fn a_refused_size_can_be_taken_back() {
    let mut world = growing();
    world.claim_template().size = "10Gi".into();
    assert_eq!(requests(&world), "");
    assert_eq!(world.next_step(), "replace demo for 1Gi");
}

#[test]
fn a_replaced_stateful_set_keeps_the_grown_size_without_max_size() {
    let mut world = RaftClusterFixture::formed(3);
    world.size_claims("4Gi", "4Gi");
    world.observed.stateful_set = None;
    let plan = world.plan();
    let claim = &RaftClusterFixture::stateful_set_of(&plan)["spec"]["volumeClaimTemplates"][0];
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "4Gi");
}

#[test]
fn a_retained_volume_does_not_grow_with_the_others() {
    let mut world = growing();
    let retained = ObservedVolumeClaim {
        kept: true,
        ..world.claim(3).clone()
    };
    world.observed.claims.insert(4, retained);
    world.fill(2, 1_000, 70);
    assert_eq!(requests(&world), "2Gi 2Gi 2Gi");
}

#[test]
fn nothing_changes_without_max_size() {
    let mut world = RaftClusterFixture::formed(3);
    world.size_claims("2Gi", "2Gi");
    world.claim(1).size = Some("4Gi".into());
    world.fill(2, 2_000, 90);
    assert_eq!(requests(&world), "");
    assert_eq!(world.next_step(), "");
}

#[test]
fn new_members_get_a_size_that_is_granted_and_come_before_growth() {
    use VolumeGrowthRejection::{Class, Policy};
    // The GiB that PVCs and the template request, the seconds without a third PVC, the next template, and the requests.
    for (claims, template, rejection, claimless, next, expected) in [
        (&[1, 1, 1][..], 1, None, 0, None, "2Gi 2Gi 2Gi"),
        (&[2, 2, 2], 1, None, 0, Some(2), ""),
        (&[2, 2, 1], 1, Some(Policy), 0, None, "2Gi"),
        (&[2, 2, 1], 2, Some(Policy), 0, Some(1), "2Gi"),
        (&[1, 1, 1], 1, Some(Class), 0, Some(2), "2Gi 2Gi 2Gi"),
        (&[1, 1, 1], 2, None, 0, None, "2Gi 2Gi 2Gi"),
        (&[2, 1], 1, Some(Policy), 0, None, ""),
        (&[2, 2], 1, None, 0, None, ""),
        (&[2, 2], 1, None, 20, None, ""),
        (&[1, 1], 2, Some(Class), 19, None, ""),
        (&[1, 1], 2, Some(Class), 20, Some(1), ""),
        (&[1, 1], 2, None, 20, Some(1), ""),
    ] {
        let mut world = RaftClusterFixture::formed(3);
        world.set_spec("replicas: 3\nstorage: {size: 2Gi}");
        for (node, size) in (1..).zip(claims) {
            world.claim(node).size = Some(format!("{size}Gi"));
        }
        if claims.len() == 2 {
            world.disconnect(3);
            world.observed.pods.remove(&3);
            world.observed.claims.remove(&3);
        }
        world.claim_template().size = format!("{template}Gi");
        world.observed.growth_rejection = rejection;
        world.observed.claimless_seconds = claimless;
        let case = format!("{claims:?} {template} {rejection:?} {claimless}");
        let step = world.plan().step.map(|_| world.next_step());
        assert_eq!(
            step,
            next.map(|size| format!("replace demo for {size}Gi")),
            "{case}"
        );
        assert_eq!(requests(&world), expected, "{case}");
    }
}

#[test]
fn an_infeasible_request_follows_a_lowered_spec_and_reaches_no_new_member() {
    for (storage, expected) in [
        ("size: 4Gi", ""),
        ("size: 2Gi", "2Gi"),
        ("size: 1Gi, maxSize: 3Gi", "3Gi"),
        ("size: 1Gi", ""),
    ] {
        let mut world = RaftClusterFixture::formed(1);
        world.set_spec(&format!("replicas: 1\nstorage: {{{storage}}}"));
        world.size_claims("4Gi", "1Gi");
        world.claim_template().size = "4Gi".into();
        world.fail_resize(1, "4Gi");
        assert_eq!(requests(&world), expected, "{storage}");
        assert_eq!(world.next_step(), "replace demo for 1Gi", "{storage}");
    }
}

#[test]
fn a_lowered_request_stays_until_the_sizes_of_the_spec_change() {
    for storage in ["size: 2Gi", "size: 1Gi, maxSize: 10Gi"] {
        let mut world = RaftClusterFixture::formed(1);
        world.set_spec(&format!("replicas: 1\nstorage: {{{storage}}}"));
        world.size_claims("2Gi", "1Gi");
        world.claim_template().size = "2Gi".into();
        for step in world.plan().housekeeping {
            if let ReconcileStep::AnnotateRequest { largest, .. } = step {
                world.claim(1).largest_request = Some(largest);
            }
        }
        world.fill(1, 1_000, 90);
        for capacity in ["1Gi", "1100Mi"] {
            world.size_claims("1100Mi", capacity);
            assert_eq!(requests(&world), "", "{storage} {capacity}");
            assert_eq!(world.next_step(), "replace demo for 1100Mi");
        }
        world.set_spec("replicas: 1\nstorage: {size: 3Gi}");
        assert_eq!(requests(&world), "3Gi", "{storage}");
    }
}

#[test]
fn a_refused_pvc_of_an_additional_replica_delays_no_growth() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_last_voters(1..=3);
    world.set_spec("replicas: 5\nstorage: {size: 2Gi}");
    world.observed.stateful_set.as_mut().unwrap().replicas = 5;
    assert_eq!(requests(&world), "2Gi 2Gi 2Gi");
}
