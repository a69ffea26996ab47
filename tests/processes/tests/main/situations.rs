//! Clusters with problems, for the tests of alerts, explanations and the web UI.

use std::path::Path;

use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::volume::TestVolume;
use processes::wait::eventually;

/// Starts a cluster whose node 1 has its data on the volume.
pub(crate) async fn on_volume(volume: &TestVolume, nodes: u32) -> TestCluster {
    let mut options = TestClusterConfig::quick()
        .of(nodes)
        .with_node_flags(&["--snapshot-every-bytes", "16MiB"]);
    options.volumes.insert(1, volume.path().to_owned());
    TestCluster::start(options).await
}

/// Submits operations until node 1 notices that its disk is full.
pub(crate) async fn write_until_disk_is_full(cluster: &TestCluster) {
    eventually("the full disk to be noticed", async || {
        // The operation may wait for room, and the leader may change meanwhile.
        let operation = cluster.submit(1, vec![b'.'; 256 << 10]);
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), operation).await;
        let status = cluster.status(1).await.map_err(|status| status.to_string())?;
        status
            .disk_full
            .then_some(())
            .ok_or_else(|| "there is room".to_owned())
    })
    .await;
}

/// Starts a cluster whose executors need half a second for each operation, and submits so many.
pub(crate) async fn with_backlog(nodes: u32, operations: usize) -> TestCluster {
    let mut options = TestClusterConfig::quick().of(nodes);
    let flags = ["--executor", "exec", "--exec-command", r#"["sleep", "0.5"]"#];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let cluster = TestCluster::start(options).await;
    let lines = "slow\n".repeat(operations);
    cluster
        .raftctl_with(&["submit", "--stdin", "-o", "raw"], lines.as_bytes())
        .await
        .expect(0, &[]);
    cluster
}

/// The options of a single node with certificates, and with this content of `access.yaml` in the directory.
pub(crate) fn secured(directory: &Path, access: &str) -> (TestClusterConfig, TestCertificates) {
    let certificates = TestCertificates::create(directory);
    certificates.write("access.yaml", access);
    let access = certificates.path("access.yaml").display().to_string();
    let mut options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--access", &access]);
    options.node_flags.extend(certificates.flags());
    (options, certificates)
}
