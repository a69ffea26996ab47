//! Backup and restore by the commands in docs/operating/backup.md.

use kubernetes_tests::installation::OperatorInstallation;
use kubernetes_tests::raft_cluster::{RaftClusterHandle, open_spec};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::terminal::{DocsCommandRunner, blocks, inject_sidecars};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use serde_json::json;

const REPLICAS: u32 = 5;

pub(crate) fn a_cluster_without_volumes_is_restored_by_the_documented_commands(images: &ImagesUnderTest) {
    let key_value = requirements::image("key-value", images.key_value.as_deref());
    // It has a shell, like the public image in the manifest.
    let shell = requirements::image("ledger", images.ledger.as_deref());
    let installed = OperatorInstallation::new("backup", images);
    let mut spec = open_spec(REPLICAS);
    spec["replicator"] = json!({"executor": {"stateMachine": {"image": key_value}}});
    let cluster = RaftClusterHandle::create(&installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    let toolbox = ToolboxPod::new(&installed, None);
    let before = cluster.text("/status/clusterId").unwrap();
    let terminal = DocsCommandRunner::open(&installed, &[("RECOVER_SHELL_IMAGE", shell)]);

    execute(&toolbox, "put greeting saved");
    let saved = terminal.paste("docs/operating/backup.md", "## Take a backup on Kubernetes");
    assert!(saved.contains("operations      1 to 1,"), "{saved}");
    execute(&toolbox, "put greeting lost");
    let restore = blocks("docs/operating/backup.md", "## Restore a backup on Kubernetes").concat();
    eventually("both operations in the status", || {
        let status = cluster.object()?["status"].clone();
        (status["commitIndex"] == 2)
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    let rejected = terminal.run(&restore).unwrap_err();
    assert!(rejected.contains("may hold operations"), "{rejected}");
    cluster.lose_volumes(1..=REPLICAS, "DataLost");

    let claims = cluster.claim_uids();
    let truncated = format!(
        "head --bytes=-1 backup.snapshot >part && {}",
        restore.replace("backup.snapshot", "part")
    );
    let failed = terminal.run(&truncated).unwrap_err();
    assert!(failed.contains("no PVC was deleted"), "{failed}");
    assert!(!failed.contains("previous data"), "{failed}");
    assert_eq!(cluster.claim_uids(), claims);
    let restored = terminal.run(&(inject_sidecars(&images.node) + &restore)).unwrap();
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
        let response = eventually("an answer", || toolbox.raftctl(&query));
        assert_eq!(response.trim(), "value saved", "node {node}");
    }
    assert!(execute(&toolbox, "put greeting new").contains("\"index\":2"));
    toolbox.until_verified(&cluster, REPLICAS);
}

/// Submits an operation, and waits until it is executed.
fn execute(toolbox: &ToolboxPod<'_>, operation: &str) -> String {
    let submit = ["--endpoints", "demo:5001", "--output", "json", "submit"];
    let executed = ["--wait-for", "executed", operation];
    toolbox
        .raftctl(&[&submit[..], &executed].concat())
        .unwrap_or_else(|why| panic!("{why}"))
}
