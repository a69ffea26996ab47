//! Backup and restore by the commands in docs/kubernetes.md and docs/backup.md.

use kubernetes_tests::installation::Installation;
use kubernetes_tests::raft_cluster::{RaftCluster, small};
use kubernetes_tests::requirements::{self, Images};
use kubernetes_tests::terminal::Terminal;
use kubernetes_tests::toolbox::Toolbox;
use kubernetes_tests::wait::eventually;
use serde_json::json;

const REPLICAS: u32 = 3;

pub(crate) fn a_cluster_without_volumes_is_restored_by_the_documented_commands(images: &Images) {
    let test = "a_cluster_without_volumes_is_restored_by_the_documented_commands";
    let Some(key_value) = requirements::image(test, "key-value", images.key_value.as_deref()) else {
        return;
    };
    // It has a shell, like the public image in the manifest.
    let Some(shell) = requirements::image(test, "ledger", images.ledger.as_deref()) else {
        return;
    };
    let installed = Installation::new("backup", images);
    let mut spec = small(REPLICAS);
    spec["replicator"] = json!({"executor": {"stateMachine": {"image": key_value}}});
    let cluster = RaftCluster::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    let toolbox = Toolbox::new(&installed, None);
    let before = cluster.text("/status/clusterId").unwrap();
    let terminal = Terminal::open(
        &installed,
        &[("busybox:1.37", shell), ("raft-node:0.1.0", &images.node)],
    );

    execute(&toolbox, "put greeting saved");
    let saved = terminal.paste("docs/kubernetes.md", "## Backup");
    assert!(saved.contains("operations      1 to 1,"), "{saved}");
    execute(&toolbox, "put greeting lost");
    lose_all_volumes(&installed, &cluster);

    let restored = terminal.paste("docs/backup.md", "### Restore a backup on Kubernetes");
    assert!(
        restored.contains("Lost: every operation after index 1,"),
        "{restored}"
    );
    cluster.until_ready(REPLICAS);
    assert_ne!(cluster.text("/status/clusterId").unwrap(), before);
    for node in 1..=REPLICAS {
        let endpoint = format!("{}.demo-peers:5001", cluster.pod(node));
        let query = [
            "--endpoints",
            &endpoint,
            "--output",
            "raw",
            "query",
            "get greeting",
        ];
        let answer = eventually("an answer", || toolbox.raftctl(&query));
        assert_eq!(answer.trim(), "value saved", "node {node}");
    }
    assert!(execute(&toolbox, "put greeting new").contains("\"index\":2"));
    toolbox.until_verified(&cluster, REPLICAS);
}

/// Submits an operation, and waits until it is executed.
fn execute(toolbox: &Toolbox<'_>, operation: &str) -> String {
    let submit = ["--endpoints", "demo:5001", "--output", "json", "submit"];
    let executed = ["--wait-for", "executed", operation];
    toolbox
        .raftctl(&[&submit[..], &executed].concat())
        .unwrap_or_else(|why| panic!("{why}"))
}

/// Deletes all volumes, and waits until the operator reports it.
fn lose_all_volumes(installed: &Installation, cluster: &RaftCluster<'_>) {
    let claims = ["data-demo-0", "data-demo-1", "data-demo-2"];
    installed.kubectl(&[&["delete", "pvc", "--wait=false"][..], &claims].concat());
    installed.kubectl(&["delete", "pod", "demo-0", "demo-1", "demo-2", "--wait=false"]);
    eventually("a report of the loss", || {
        let degraded = cluster.condition("Degraded")?;
        let is_lost = degraded.is && degraded.reason == "DataLost";
        is_lost.then_some(()).ok_or_else(|| format!("{degraded:?}"))
    });
}
