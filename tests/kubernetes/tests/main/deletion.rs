//! The volumes of clusters that are deleted or scaled down, and their reuse.

use std::collections::BTreeSet;

use kubernetes_tests::cordon::CordonGuard;
use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec, small_spec};
use kubernetes_tests::requirements::ImagesUnderTest;
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use serde_json::{Value, json};

pub(crate) fn kept_volumes_are_adopted_and_others_are_deleted_without_an_operator(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("deletion", images);
    let toolbox = ToolboxPod::new(&installed, None);
    let cluster = RaftClusterHandle::create(&installed, "kept", &spec(3, "Retain", "Delete"));
    cluster.until_ready(3);
    let id = cluster.text("/status/clusterId").unwrap();
    let told = ToolboxWriteLoad::start(&toolbox, &cluster).check(&[], 3);

    cluster.delete();
    let claims = claims(&installed);
    assert_eq!(claims.len(), 3, "{claims:?}");
    // The new spec has one replica. First there are as many pods as the adopted cluster has members, and then a single pod.
    let again = RaftClusterHandle::create(&installed, "kept", &spec(1, "Delete", "Delete"));
    again.until_ready(1);
    assert_eq!(again.text("/status/clusterId").unwrap(), id);
    ToolboxWriteLoad::start(&toolbox, &again).check(&told, 1);

    installed.kubectl(&["scale", "deployment/raft-operator", "--replicas=0"]);
    again.delete();
    eventually("its volumes and all other objects to be deleted", || {
        let left = objects_of(&installed, "kept")?;
        left.is_empty().then_some(()).ok_or_else(|| left.join(", "))
    });
}

pub(crate) fn volumes_kept_after_scaling_down_revive_no_removed_member(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("scaled", images);
    let toolbox = ToolboxPod::new(&installed, None);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec(3, "Delete", "Retain"));
    cluster.until_ready(3);
    let before = members(&cluster);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    cluster.patch(&json!({"replicas": 1}));
    cluster.until_ready(1);
    assert_eq!(claims(&installed).len(), 3);
    writer.wait_for_progress();
    cluster.patch(&json!({"replicas": 3}));
    cluster.until_ready(3);
    let after = members(&cluster);
    let stayed: BTreeSet<_> = before.intersection(&after).collect();
    assert_eq!((stayed.len(), after.len()), (1, 3), "{before:?} {after:?}");
    writer.check(&[], 3);
}

pub(crate) fn a_member_removed_while_its_pod_is_missing_rejoins_as_a_new_member(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("away", images);
    let toolbox = ToolboxPod::new(&installed, None);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec(3, "Delete", "Retain"));
    cluster.until_ready(3);
    let before = members(&cluster);
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let cordon = CordonGuard::of_all(&installed);
    installed.kubectl(&["delete", "pod", &cluster.pod(3), "--wait=true"]);
    cluster.patch(&json!({"replicas": 1}));
    cluster.until_ready(1);
    writer.wait_for_progress();
    drop(cordon);
    cluster.patch(&json!({"replicas": 3}));
    cluster.until_ready(3);
    let after = members(&cluster);
    let stayed: BTreeSet<_> = before.intersection(&after).collect();
    assert_eq!((stayed.len(), after.len()), (1, 3), "{before:?} {after:?}");
    assert!(!cluster.until("Degraded", false).is_true);
    writer.check(&[], 3);
}

/// Deleted objects are created again, and no volume is deleted with them, even if volumes are deleted with the
/// RaftCluster.
pub(crate) fn a_deleted_stateful_set_is_recreated_without_data_loss(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("set", images);
    let toolbox = ToolboxPod::new(&installed, None);
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec(3, "Delete", "Delete"));
    cluster.until_ready(3);
    let id = cluster.text("/status/clusterId").unwrap();
    let told = ToolboxWriteLoad::start(&toolbox, &cluster).check(&[], 3);
    eventually("the PVCs to be the RaftCluster's", || {
        let claims = installed.objects("persistentvolumeclaims", "")?;
        let is_owned =
            |claim: &Value| claim.pointer("/metadata/ownerReferences/0/kind") == Some(&json!("RaftCluster"));
        claims
            .iter()
            .all(is_owned)
            .then_some(())
            .ok_or_else(|| format!("{claims:?}"))
    });

    let label = "app.kubernetes.io/instance";
    installed.kubectl(&["label", "pod", &cluster.pod(2), &format!("{label}-")]);
    eventually("the label to be put back", || {
        let pods = installed.objects("pods", &format!("{label}=demo"))?;
        let owned = pods
            .iter()
            .filter(|pod| pod.pointer("/metadata/ownerReferences").is_some());
        (owned.count() == 3)
            .then_some(())
            .ok_or_else(|| format!("{} pods have it", pods.len()))
    });

    let set = || {
        installed
            .object("statefulset", "demo")
            .map(|set| set["metadata"]["uid"].clone())
    };
    let before = set().unwrap();
    installed.kubectl(&["delete", "statefulset", "demo", "--wait=false"]);
    eventually("another StatefulSet", || {
        set()
            .ok()
            .filter(|uid| *uid != before)
            .ok_or_else(|| "there is none".into())
    });
    cluster.until_ready(3);
    assert_eq!(cluster.text("/status/clusterId").unwrap(), id);
    ToolboxWriteLoad::start(&toolbox, &cluster).check(&told, 3);

    cluster.delete();
    eventually("its volumes and all other objects to be deleted", || {
        let left = objects_of(&installed, "demo")?;
        left.is_empty().then_some(()).ok_or_else(|| left.join(", "))
    });
}

/// The old pods still run when a RaftCluster with the same name is created.
pub(crate) fn a_cluster_recreated_at_once_starts_empty(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::new("replaced", images);
    let cluster = RaftClusterHandle::create(&installed, "demo", &small_spec(5));
    cluster.until_ready(5);
    let id = cluster.text("/status/clusterId").unwrap();
    installed.kubectl(&["delete", "raft", "demo", "--timeout", "1m"]);
    let again = RaftClusterHandle::create(&installed, "demo", &small_spec(3));
    again.until_ready(3);
    assert_ne!(again.text("/status/clusterId").unwrap(), id);
    assert!(!again.until("Degraded", false).is_true);
}

fn members(cluster: &RaftClusterHandle<'_>) -> BTreeSet<String> {
    let object = cluster.object().unwrap_or_default();
    let members = object.pointer("/status/members").and_then(Value::as_array);
    let ids = members
        .into_iter()
        .flatten()
        .filter_map(|member| member["memberId"].as_str());
    ids.map(str::to_owned).collect()
}

fn claims(installed: &OperatorInstallation) -> Vec<String> {
    let names = installed.kubectl(&["get", "persistentvolumeclaims", "--output", "name"]);
    names.lines().map(str::to_owned).collect()
}

/// Everything that carries the cluster's label.
fn objects_of(installed: &OperatorInstallation, cluster: &str) -> Result<Vec<String>, String> {
    const KINDS: &str = "pods,services,statefulsets,deployments,configmaps,serviceaccounts,poddisruptionbudgets,\
                         networkpolicies,persistentvolumeclaims";
    let selector = format!("app.kubernetes.io/instance={cluster}");
    let names = installed.try_kubectl(&["get", KINDS, "--selector", &selector, "--output", "name"])?;
    Ok(names.lines().map(str::to_owned).collect())
}

fn spec(replicas: u32, when_deleted: &str, when_scaled: &str) -> Value {
    let mut spec = open_spec(replicas);
    spec["storage"]["retention"] = json!({"whenDeleted": when_deleted, "whenScaled": when_scaled});
    spec
}
