//! Two versions in one cluster: `raft-node`, and `raft-node-later`, which supports one feature level more.

use processes::cluster::{TestCluster, TestClusterConfig};

use crate::upgrade_from_release::raise_by_command;

const EARLIER: &str = "raft-node";
const LATER: &str = "raft-node-later";

/// A cluster is upgraded node by node under load, with a downgrade in between. A command raises the feature level after
/// the last upgrade, and no acknowledged operation is lost. From then on, the earlier version is rejected.
#[test_support::test]
async fn a_cluster_is_upgraded_node_by_node_under_load() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("upgrades", 8, 5);
    load.wait_for_acknowledgements(100).await;
    let last = cluster.leader().await;
    let first = cluster.others(&[last])[0];
    install(&mut cluster, first, LATER).await;
    install(&mut cluster, first, EARLIER).await;
    for node in cluster.others(&[last]) {
        install(&mut cluster, node, LATER).await;
        load.wait_for_acknowledgements(100).await;
        assert_eq!(
            levels(&cluster).await,
            [7, 7, 7],
            "node {last} does not support more"
        );
    }
    install(&mut cluster, last, LATER).await;
    raise_by_command(&cluster, 7).await;
    for node in 1..=3 {
        cluster.wait_for_level(node, 8).await;
    }
    load.wait_for_acknowledgements(100).await;
    let line = "raises the cluster's feature level from 7 to 8";
    let mut told = 0;
    for node in cluster.numbers() {
        let outputs = cluster.node(node).outputs().concat();
        told += outputs.iter().filter(|told| told.contains(line)).count();
    }
    assert_eq!(told, 1, "raised once");
    let status = cluster.raftctl(&["status"]).await.expect(0, &[]).text();
    assert!(
        status.contains("SUPPORTS") && status.contains(" 1-8 "),
        "{status}"
    );
    let listed = cluster.raftctl(&["member", "list"]).await.expect(0, &[]).text();
    assert_eq!(
        listed.lines().filter(|line| line.ends_with("1-8")).count(),
        3,
        "{listed}"
    );

    rejects_to_go_back(&mut cluster, first).await;
    rejects_to_be_added(&mut cluster).await;
    let history = load.stop().await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_nodes_are_ready(&[1, 2, 3]).await;
    for node in 1..=3 {
        cluster.wait_for_level(node, 8).await;
    }
    let logs = cluster.settled_logs(&[1, 2, 3]).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
}

/// The earlier version exits at once with an error, and leaves the directory as it is.
async fn rejects_to_go_back(cluster: &mut TestCluster, node: u32) {
    cluster.node(node).terminate().await;
    cluster.node(node).install(EARLIER);
    cluster.node(node).start();
    let ended = cluster.node(node).process().wait().await;
    assert_eq!(ended.code(), Some(1));
    let said = cluster.node(node).process().stderr().join("\n");
    let directory = cluster.node(node).directory().display().to_string();
    assert_eq!(
        said,
        format!(
            "raft-node: cannot use data directory {directory}: the cluster is at feature level 8, which cannot be lowered, and this \
             version supports levels 1 to 7: run a version that supports level 8"
        )
    );
    cluster.node(node).install(LATER);
    cluster.node(node).start();
    cluster.wait_until_nodes_are_ready(&[node]).await;
}

async fn rejects_to_be_added(cluster: &mut TestCluster) {
    let fourth = cluster.start_new_node().await;
    cluster
        .wait_until_unready(fourth, &["waits to be bootstrapped or added"])
        .await;
    let address = format!("127.0.0.1:{}", cluster.port(fourth));
    let rejected = cluster.raftctl(&["member", "add", &address]).await;
    rejected.expect(3, &["node 4 at", "and the cluster is at 8"]);
    cluster.node(fourth).kill().await;
    cluster.replicator(fourth).kill().await;
    cluster.node(fourth).install(LATER);
    cluster.start_all();
    cluster
        .wait_until_unready(fourth, &["waits to be bootstrapped or added"])
        .await;
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[fourth]).await;
    cluster.raftctl(&["member", "remove", "4"]).await.expect(0, &[]);
}

/// Stops a node as an operator does, and starts it as another version.
async fn install(cluster: &mut TestCluster, node: u32, version: &'static str) {
    cluster.node(node).terminate().await;
    cluster.node(node).install(version);
    cluster.node(node).start();
    cluster.wait_until_nodes_are_ready(&[node]).await;
}

/// The feature level that each of the first three nodes reports.
async fn levels(cluster: &TestCluster) -> Vec<u32> {
    let mut levels = Vec::new();
    for node in 1..=3 {
        levels.push(
            cluster
                .status(node)
                .await
                .map_or(0, |status| status.feature_level),
        );
    }
    levels
}
