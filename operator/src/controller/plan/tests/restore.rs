//! Tests the restore of an archive at the first start.

use super::*;
use crate::controller::view::restore::RestoreContainerOutcome;
use crate::resources::bootstrap::RestoreContainerStage;
use crate::resources::pod::PinnedPodSettings;
use crate::resources::pod_defaults::{PodDefaultsVersion, ReplicatorDefaults};
use crate::resources::record::{BootstrapRestoreReport, BootstrapRestoreState};

const SPEC: &str = "replicas: 3\nbootstrap: {archive: {url: 's3://backups'}}";

fn state(world: &RaftClusterFixture) -> Option<BootstrapRestoreState> {
    super::super::restore::state(&world.desired(), &world.observed)
}

/// The ServiceAccount of pods, and whether they have the container for a restore.
fn pods(world: &RaftClusterFixture) -> (Value, bool) {
    let template = super::super::template::wanted(&world.desired(), &world.images, &world.observed);
    let pod = &template["spec"];
    (
        pod["serviceAccountName"].clone(),
        pod.get("initContainers").is_some(),
    )
}

#[test]
fn pods_have_the_account_of_the_archiver_until_a_node_runs_with_the_restored_data() {
    let mut world = RaftClusterFixture::new(SPEC);
    world.add_stateful_set(3);
    world.add_pod(1);
    world.pod(1).restore = Some(RestoreContainerOutcome::Restored(BootstrapRestoreReport::up_to(
        7,
    )));
    assert_eq!(state(&world), Some(BootstrapRestoreState::Due));
    assert_eq!(pods(&world), (json!("demo-archive"), true));
    world.status(1, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(
        state(&world),
        Some(BootstrapRestoreState::Done(BootstrapRestoreReport::up_to(7)))
    );
    assert_eq!(pods(&world), (json!("demo"), false));
}

#[test]
fn data_on_a_volume_skip_the_restore() {
    let mut world = RaftClusterFixture::new(SPEC);
    let claim = ObservedVolumeClaim {
        cluster_id: Some("00000000000000c1".into()),
        ..ObservedVolumeClaim::default()
    };
    world.observed.claims.insert(2, claim);
    assert_eq!(state(&world), Some(BootstrapRestoreState::Skipped));
    assert_eq!(pods(&world), (json!("demo"), false));

    let mut world = RaftClusterFixture::new(SPEC);
    world.add_pod(1);
    world.pod(1).restore = Some(RestoreContainerOutcome::Skipped);
    assert_eq!(
        state(&world),
        Some(BootstrapRestoreState::Skipped),
        "the PVC has no annotation"
    );
}

#[test]
fn pods_that_a_released_operator_restored_do_not_restart() {
    let mut world = RaftClusterFixture::formed(3);
    world.set_spec(&format!("{SPEC}\nresources: {{node: {{limits: {{cpu: '1'}}}}}}"));
    world.observed.record.is_restored = true;
    let kept = PinnedPodSettings {
        defaults: PodDefaultsVersion::LATEST,
        certificates: false,
        restore: RestoreContainerStage::Leftover,
        http_api: false,
        ends_retain_all: false,
        replicator: ReplicatorDefaults::Released,
    };
    let released = pod::template_with(&world.cluster, &world.images, kept);
    let revision = pod::revision(&released).map(str::to_owned);
    world
        .observed
        .stateful_set
        .as_mut()
        .unwrap()
        .revision
        .clone_from(&revision);
    assert_eq!((state(&world), world.plan().revision), (None, revision));
    world.set_spec(SPEC);
    assert_eq!(pods(&world), (json!("demo"), false), "they restart anyway");
}
