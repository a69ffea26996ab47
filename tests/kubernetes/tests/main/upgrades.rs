//! Clusters of earlier releases. The first two had only feature level 1, and the first had no TLS.

use kubernetes_tests::installation::{OPERATOR, OperatorInstallation};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest, ReleaseImages};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};

const REPLICAS: u32 = 3;
/// The commits of the releases after the first.
const SECOND: &str = "93444da";
const THIRD: &str = "5ddadeb2";
const FOURTH: &str = "18241df4";
const PREVIOUS: &str = "30e0d606";

/// The spec requires TLS from the beginning, which the images do not know. There is no way back after the feature level is raised.
pub(crate) fn the_first_release_gets_tls_under_load_and_can_return_before(images: &ImagesUnderTest) {
    let node = requirements::image("node-released", images.node_released.as_deref());
    let replicator = requirements::image("replicator-released", images.replicator_released.as_deref());
    let released = json!({"node": node, "replicator": replicator});
    let latest = json!({"node": images.node, "replicator": images.replicator});
    let installed = OperatorInstallation::new("released", images);
    let mut spec = small_spec(REPLICAS);
    spec["image"] = released.clone();
    spec["tls"] = json!({"peers": "Require"});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let change = |step: &str, image: &Value, peers: &str| {
        let began = now_ms();
        cluster.patch(&json!({"image": image, "tls": {"peers": peers}}));
        cluster.until_ready(REPLICAS);
        cluster.until_peers(&peers.to_lowercase());
        let gap = writer.longest_gap_ms(began);
        report(&format!(
            "{step}: longest time without an acknowledgement {gap} ms"
        ));
    };
    change("upgraded from the first release", &latest, "Allow");
    until_delayed(&cluster);
    change("returned to the first release", &released, "Allow");
    cluster.until("FeatureLevelPending", false);
    change("upgraded again, and then to TLS only", &latest, "Require");
    until_delayed(&cluster);

    eventually("the raise", || cluster.raftctl(1, &["feature-level", "raise"]));
    cluster.until_status("featureLevel", 6);
    cluster.until_event("FeatureLevelRaised", "from 1 to 6");
    let pods = cluster.pod_uids();
    cluster.patch(&json!({"image": released}));
    let rejected = cluster.until_degraded("ImageTooOld");
    assert!(rejected.message.contains("feature level 6"), "{rejected:?}");
    cluster.until("Progressing", false);
    assert_eq!(cluster.text("/status/images/node").as_ref(), Ok(&images.node));
    change("corrected the spec after the raise", &latest, "Require");
    assert_eq!(cluster.pod_uids(), pods);
    writer.check(&[], REPLICAS);
}

pub(crate) fn the_second_release_is_upgraded_under_load_operator_first(images: &ImagesUnderTest) {
    let release = requirements::release("second", images.second.as_ref());
    let installed = install("second", images, SECOND, release);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(REPLICAS));
    cluster.until_ready(REPLICAS);
    // Only the new operator reports this condition.
    cluster.condition("Stalled").unwrap_err();
    let toolbox = ToolboxPod::new(&installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let began = now_ms();

    installed.set(&[]);
    cluster.until("Stalled", false);
    cluster.until_ready(REPLICAS);
    assert_eq!(cluster.text("/status/images/node").as_ref(), Ok(&release.node));
    writer.wait_for_progress();

    cluster.patch(&json!({"image": {"node": images.node, "replicator": images.replicator}}));
    cluster.until_ready(REPLICAS);
    until_delayed(&cluster);
    eventually("the raise", || cluster.raftctl(1, &["feature-level", "raise"]));
    cluster.until_status("featureLevel", 6);
    let gap = writer.longest_gap_ms(began);
    let count = writer.check(&[], REPLICAS).len();
    report(&format!(
        "upgraded from {SECOND}: {count} operations, longest time without an acknowledgement {gap} ms"
    ));
}

pub(crate) fn the_third_release_is_upgraded_under_load_operator_first(images: &ImagesUnderTest) {
    let release = requirements::release("third", images.third.as_ref());
    upgrade_event_store(&install("third", images, THIRD, release), images, "Delay");
}

pub(crate) fn the_fourth_release_is_upgraded_under_load_operator_first(images: &ImagesUnderTest) {
    let release = requirements::release("fourth", images.fourth.as_ref());
    upgrade_event_store(
        &install("fourth", images, FOURTH, release),
        images,
        "AwaitsCommand",
    );
}

pub(crate) fn the_previous_release_is_upgraded_under_load_operator_first(images: &ImagesUnderTest) {
    let release = requirements::release("previous", images.previous.as_ref());
    upgrade_event_store(
        &install("previous", images, PREVIOUS, release),
        images,
        "AwaitsCommand",
    );
}

/// The new operator restarts no pod, although it may give a new cluster another template. After the upgrade, the feature level waits for
/// that reason.
fn upgrade_event_store(installed: &OperatorInstallation, images: &ImagesUnderTest, reason: &str) {
    let create = |name, replicas, retention: Value| {
        let mut spec = small_spec(replicas);
        spec["replicator"] = json!({"retention": retention});
        RaftClusterHandle::create(installed, name, &spec)
    };
    let cluster = create("demo", REPLICAS, json!({"all": true}));
    let limited = create("limited", 1, json!({"age": "1h"}));
    cluster.until_ready(REPLICAS);
    limited.until_ready(1);
    let pods = [cluster.pod_uids(), limited.pod_uids()];
    let toolbox = ToolboxPod::new(installed, None);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let began = now_ms();

    installed.set(&[]);
    eventually("only the new operator", || {
        let operators = installed.objects("pods", OPERATOR)?;
        (operators.len() == 1)
            .then_some(())
            .ok_or("the old one still runs")?;
        installed.object("configmap", "demo-fields")
    });
    // The status of this generation is that of the new operator.
    for (cluster, replicas) in [(&cluster, REPLICAS), (&limited, 1)] {
        cluster.patch(&json!({"service": {"annotations": {"seen": "yes"}}}));
        cluster.until_ready(replicas);
    }
    assert_eq!([cluster.pod_uids(), limited.pod_uids()], pods);

    cluster.patch(&json!({"image": {"node": images.node, "replicator": images.replicator}}));
    cluster.until_ready(REPLICAS);
    cluster.until_reason("HistoryIncomplete", false, "Complete");
    cluster.until_reason("FeatureLevelPending", true, reason);
    cluster.until("Degraded", false);
    eventually("the raise", || cluster.raftctl(1, &["feature-level", "raise"]));
    cluster.until_status("featureLevel", 6);
    let gap = writer.longest_gap_ms(began);
    let count = writer.check(&[], REPLICAS).len();
    report(&format!(
        "upgraded an event store: {count} operations, longest time without an acknowledgement {gap} ms"
    ));
}

/// Installs the chart of a release with its images.
fn install(
    test: &str,
    images: &ImagesUnderTest,
    commit: &str,
    release: &ReleaseImages,
) -> OperatorInstallation {
    OperatorInstallation::of_commit(test, images, commit, &[&release.values()])
}

/// Waits until only the delay keeps the cluster at level 1.
fn until_delayed(cluster: &RaftClusterHandle<'_>) {
    eventually("the delay before the raise", || {
        let pending = cluster.condition("FeatureLevelPending")?;
        (pending.reason == "Delay")
            .then_some(())
            .ok_or_else(|| format!("{pending:?}"))
    });
    cluster.until_status("featureLevel", 1);
}
