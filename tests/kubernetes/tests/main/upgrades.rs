//! Clusters and operators of the previous release.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest, LATEST_LEVEL, PREVIOUS_LEVEL};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};

use crate::rewinds::DeletedClusterArchiveFixture;
use crate::rollbacks::{append_once, rollback, skip_without_crd, until_operator};

const REPLICAS: u32 = 3;
/// The release whose stored archive has feature level 5.
const DATA_OF_LEVEL_FIVE: &str = "30e0d606";

/// No change of the operator restarts a pod, although it may give a new cluster another template. There is no way back after the raise.
pub(crate) fn the_previous_release_goes_up_back_and_up_again_under_load(images: &ImagesUnderTest) {
    let release = requirements::previous_release(images);
    let previous = image_spec(&release.node, &release.replicator);
    let latest = image_spec(&images.node, &images.replicator);
    let installed = OperatorInstallation::of_previous_release("previous", images);
    skip_without_crd(&installed);
    let mut spec = open_spec(REPLICAS);
    spec["replicator"] = json!({"retention": {"all": true}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    let other = RaftClusterHandle::create(&installed, "other", &spec_with_many_fields());
    cluster.until_ready(REPLICAS);
    other.until_ready(1);
    cluster.until_status("featureLevel", PREVIOUS_LEVEL);
    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);

    let change_operator = |operator: &str, change: &dyn Fn()| {
        let before = workload_uids(&installed);
        change();
        until_operator(&installed, operator);
        // The status of this generation is that of this operator.
        for (cluster, replicas) in [(&cluster, REPLICAS), (&other, 1)] {
            cluster.patch(&json!({"service": {"annotations": {"seen": now_ms().to_string()}}}));
            cluster.until_ready(replicas);
            cluster.until("Degraded", false);
        }
        assert_eq!(workload_uids(&installed), before, "{operator}");
        writer.wait_for_progress();
    };
    let change_images = |step: &str, spec: &Value| {
        let began = now_ms();
        cluster.patch(spec);
        cluster.until_ready(REPLICAS);
        assert_eq!(cluster.object().unwrap()["status"]["images"], spec["image"]);
        cluster.until_reason("HistoryIncomplete", false, "Complete");
        cluster.until("Degraded", false);
        let gap = writer.longest_gap_ms(began);
        report(&format!(
            "{step}: longest time without an acknowledgement {gap} ms"
        ));
    };
    let upgrade = |step: &str| {
        change_operator(&images.operator, &|| installed.set(&[]));
        change_images(step, &latest);
        cluster.until_reason("FeatureLevelPending", true, "AwaitsCommand");
        cluster.until_status("featureLevel", PREVIOUS_LEVEL);
    };

    upgrade("upgraded");
    change_images("went back", &previous);
    cluster.until("FeatureLevelPending", false);
    change_operator(&release.operator, &|| rollback(&installed, "1"));
    upgrade("upgraded again");

    raise(&cluster);
    cluster.until_status("featureLevel", LATEST_LEVEL);
    cluster.until_event("FeatureLevelRaised", "from 6 to 7");
    let pods = cluster.pod_uids();
    cluster.patch(&previous);
    let rejected = cluster.until_degraded("ImageTooOld");
    assert!(rejected.message.contains("feature level 7"), "{rejected:?}");
    cluster.until("Progressing", false);
    assert_eq!(cluster.object().unwrap()["status"]["images"], latest["image"]);
    change_images("corrected the spec after the raise", &latest);
    assert_eq!(cluster.pod_uids(), pods);
    let set = installed.object("statefulset", "demo").unwrap().to_string();
    assert!(!set.contains("REPLICATOR_EXECUTOR"), "events are printed: {set}");
    let count = writer.check(&[], REPLICAS).len();
    report(&format!(
        "{count} operations were acknowledged, and are stored once"
    ));
}

pub(crate) fn a_rollout_below_level_six_waits_for_the_raise(images: &ImagesUnderTest) {
    let release = requirements::previous_release(images);
    let installed = OperatorInstallation::exclusive("level-five", images);
    let store = DeletedClusterArchiveFixture::create(&installed);
    let mut spec = open_spec(REPLICAS);
    spec["image"] = image_spec(&release.node, &release.replicator)["image"].take();
    spec["bootstrap"] = json!({"archive": store.add_released(DATA_OF_LEVEL_FIVE)});
    spec["replicator"] = json!({"retention": {"all": true}, "executor": {"none": {}}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    cluster.until_status("featureLevel", 5);
    let pending = cluster.until_reason("FeatureLevelPending", true, "AwaitsCommand");
    assert!(pending.message.contains("serve only from level 6"), "{pending:?}");
    cluster.until("Degraded", false);

    let pods = cluster.pod_uids();
    cluster.patch(&image_spec(&images.node, &images.replicator));
    let stalled = cluster.until_reason("Stalled", true, "FeatureLevelTooLow");
    assert!(
        stalled.message.contains("run raftctl feature-level raise"),
        "{stalled:?}"
    );
    cluster.until_degraded("FeatureLevelTooLow");
    cluster.until("Available", true);
    append_once(&cluster, "orders/1", "before the raise");
    assert_eq!(cluster.kept_pods(&pods), 2);

    raise(&cluster);
    cluster.until_ready(REPLICAS);
    assert_eq!(cluster.kept_pods(&pods), 0);
    cluster.until_reason("FeatureLevelPending", true, "AwaitsCommand");
    cluster.until_status("featureLevel", PREVIOUS_LEVEL);
    ToolboxPod::new(&installed, None).until_verified(&cluster, REPLICAS);
}

/// One cluster gets only a new replicator. The other gets only a new node, in its only pod.
pub(crate) fn images_of_different_versions_are_reported_and_taken_back(images: &ImagesUnderTest) {
    let release = requirements::previous_release(images);
    let previous = image_spec(&release.node, &release.replicator);
    let installed = OperatorInstallation::new("versions", images);
    let create = |name, replicas| {
        let mut spec = small_spec(replicas);
        spec["image"] = previous["image"].clone();
        RaftClusterHandle::create(&installed, name, &spec)
    };
    let cluster = create("demo", REPLICAS);
    let single = create("single", 1);
    cluster.until_ready(REPLICAS);
    single.until_ready(1);
    let pods = cluster.pod_uids();

    cluster.patch(&image_spec(&release.node, &images.replicator));
    single.patch(&image_spec(&images.node, &release.replicator));
    for (cluster, replicas) in [(&cluster, REPLICAS), (&single, 1)] {
        let stopped = cluster.until_degraded("RolloutStopped");
        assert!(
            stopped.message.contains("VersionsDiffer: its node has version"),
            "{stopped:?}"
        );
        cluster.until_status("readyReplicas", replicas.into());
        append_once(cluster, "orders/1", "after the attempt");
    }
    assert_eq!(cluster.kept_pods(&pods), 2);

    single.patch(&image_spec(&images.node, &images.replicator));
    single.until_ready(1);
}

fn image_spec(node: &str, replicator: &str) -> Value {
    json!({"image": {"node": node, "replicator": replicator}})
}

/// A spec with fields that templates and access files depend on.
fn spec_with_many_fields() -> Value {
    let mut spec = small_spec(1);
    spec["replicator"] = json!({"retention": {"age": "1h"}});
    spec["tls"] = json!({"clients": "Require"});
    spec["access"] = json!({"rules": [{"who": {"commonName": "worker"}, "may": ["consume", "read"]}]});
    spec["console"] = json!({"enabled": true});
    spec["testClient"] = json!({"enabled": true});
    spec
}

/// The UIDs of the pods of all clusters, and of their clients.
fn workload_uids(installed: &OperatorInstallation) -> String {
    let selector = "--selector=app.kubernetes.io/name=raft-log-replicator";
    installed.kubectl(&[
        "get",
        "pods",
        selector,
        "--output=jsonpath={.items[*].metadata.uid}",
    ])
}

fn raise(cluster: &RaftClusterHandle<'_>) {
    eventually("the raise", || cluster.raftctl(1, &["feature-level", "raise"]));
}
