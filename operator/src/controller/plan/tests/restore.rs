//! Tests the restore of an archive at the first start.

use super::*;
use crate::controller::view::restore::RestoreEnd;
use crate::resources::bootstrap::Stage;
use crate::resources::pod::PinnedSettings;
use crate::resources::pod_defaults::PodDefaults;
use crate::resources::record::{Restore, Restored};

const SPEC: &str = "replicas: 3\nbootstrap: {archive: {url: 's3://backups'}}";

fn state(world: &World) -> Option<Restore> {
    super::super::restore::state(&world.desired(), &world.observed)
}

/// The ServiceAccount of pods, and whether they have the container for a restore.
fn pods(world: &World) -> (Value, bool) {
    let template = super::super::template::wanted(&world.desired(), &world.images, &world.observed);
    let pod = &template["spec"];
    (
        pod["serviceAccountName"].clone(),
        pod.get("initContainers").is_some(),
    )
}

#[test]
fn pods_have_the_account_of_the_archiver_until_a_node_runs_with_the_restored_data() {
    let mut world = World::new(SPEC);
    world.add_stateful_set(3);
    world.add_pod(1);
    world.pod(1).restore = Some(RestoreEnd::Restored(Restored::up_to(7)));
    assert_eq!(state(&world), Some(Restore::Due));
    assert_eq!(pods(&world), (json!("demo-archive"), true));
    world.status(1, |status| status.cluster_id = CLUSTER_ID);
    assert_eq!(state(&world), Some(Restore::Done(Restored::up_to(7))));
    assert_eq!(pods(&world), (json!("demo"), false));
}

#[test]
fn data_on_a_volume_skip_the_restore() {
    let mut world = World::new(SPEC);
    let claim = ClaimView {
        cluster_id: Some("00000000000000c1".into()),
        ..ClaimView::default()
    };
    world.observed.claims.insert(2, claim);
    assert_eq!(state(&world), Some(Restore::Skipped));
    assert_eq!(pods(&world), (json!("demo"), false));

    let mut world = World::new(SPEC);
    world.add_pod(1);
    world.pod(1).restore = Some(RestoreEnd::Skipped);
    assert_eq!(state(&world), Some(Restore::Skipped), "the PVC has no annotation");
}

#[test]
fn pods_that_a_released_operator_restored_do_not_restart() {
    let mut world = World::formed(3);
    world.set_spec(&format!("{SPEC}\nresources: {{node: {{limits: {{cpu: '1'}}}}}}"));
    world.observed.record.is_restored = true;
    let kept = PinnedSettings {
        defaults: PodDefaults::LATEST,
        certificates: false,
        restore: Stage::Leftover,
        http_api: false,
        ends_retain_all: false,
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
