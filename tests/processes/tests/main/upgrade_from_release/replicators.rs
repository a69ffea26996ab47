//! A node and its own replicator have the same version, and say so plainly otherwise.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::released::{ReleasedBinaries, install_current};
use processes::wait::eventually;

use super::RELEASED_VERSION;

const VERSIONS: [&str; 2] = [RELEASED_VERSION, env!("CARGO_PKG_VERSION")];

fn names_both_versions(text: &str) -> bool {
    VERSIONS.iter().all(|version| text.contains(version))
}

async fn wait_until_logged(process: &mut TestProcess) {
    process
        .wait_for_line_after(0, "both versions", names_both_versions)
        .await;
}

/// A single member at the level of the last release, which has executed one operation.
async fn start(release: &ReleasedBinaries) -> TestCluster {
    let cluster = release.start(TestClusterConfig::quick().of(1)).await;
    cluster.submit(1, "before").await.unwrap();
    cluster.wait_until_executed(1).await;
    cluster
}

/// Commits an operation that the replicator does not get, and checks that it is executed once both processes have this version.
async fn complete_upgrade(mut cluster: TestCluster) {
    eventually("a commit without the replicator", async || {
        let submitted = api::submit_in_session(cluster.port(1), "upgrade", 1, "between").await;
        submitted.map_err(|status| status.to_string())
    })
    .await;
    cluster.node(1).terminate().await;
    cluster.replicator(1).terminate().await;
    let lines = cluster.replicator(1).process().stdout();
    assert!(!lines.concat().contains("op=between"), "{lines:?}");

    install_current(&mut cluster, 1);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let log = cluster.check_history(&[]).await;
    assert!(log.iter().map(|it| &it.data).eq(["before", "between"]), "{log:?}");
}

#[test_support::test]
async fn a_node_rejects_a_replicator_of_the_last_release() {
    let mut cluster = start(&ReleasedBinaries::unpack()).await;
    cluster.node(1).terminate().await;
    cluster.node(1).install("raft-node");
    cluster.start_all();
    cluster.wait_until_unready(1, &VERSIONS).await;
    wait_until_logged(cluster.node(1).process()).await;
    let explained = cluster.raftctl(&["explain"]).await.text();
    assert!(names_both_versions(&explained), "{explained}");
    complete_upgrade(cluster).await;
}

#[test_support::test]
async fn a_replicator_rejects_a_node_of_the_last_release() {
    let mut cluster = start(&ReleasedBinaries::unpack()).await;
    cluster.replicator(1).terminate().await;
    cluster.replicator(1).install("raft-replicator");
    cluster.start_all();
    wait_until_logged(cluster.replicator(1).process()).await;
    wait_until_logged(cluster.node(1).process()).await;
    cluster.wait_until_unready(1, &["replicator"]).await;
    let readiness = cluster.replicator_readiness(1).await.unwrap();
    assert!(
        readiness.status == 503 && names_both_versions(&readiness.body),
        "{readiness:?}"
    );
    complete_upgrade(cluster).await;
}
