//! Disks that complete no writes for a while.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::volume::TestVolume;
use processes::wait::{eventually, holds_for};
use raftlog_proto::v1::Role;
use std::collections::BTreeMap;
use std::time::Duration;

/// Size of an ext4 volume that has space for the logs of a node and a replicator.
const VOLUME_MEBIBYTES: u32 = 256;

/// A cluster with one node whose disk can be frozen.
async fn cluster_with(nodes: u32, volume: &TestVolume) -> TestCluster {
    let volumes = BTreeMap::from([(1, volume.path().to_owned())]);
    TestCluster::start(TestClusterConfig {
        volumes,
        ..TestClusterConfig::quick().of(nodes)
    })
    .await
}

/// Waits until the metric has this value.
async fn wait_until_stalled(cluster: &TestCluster, node: u32, stalled: bool) {
    let line = format!("raftlog_node_disk_stalled {}", u8::from(stalled));
    eventually(&format!("the metric {line} of node {node}"), async || {
        let metrics = http::get(cluster.http_port(node), "/metrics").await?;
        let told = metrics.body.lines().any(|told| told == line);
        told.then_some(()).ok_or_else(|| "not yet".to_owned())
    })
    .await;
}

#[test_support::test]
async fn a_leader_with_a_stalled_disk_transfers_leadership_and_recovers() {
    let volume = TestVolume::mount_disk(VOLUME_MEBIBYTES);
    let mut cluster = cluster_with(3, &volume).await;
    cluster.make_leader(1).await;
    let frozen = volume.freeze();
    cluster
        .submit(1, "operation-1")
        .await
        .expect("the others' disks make a majority");
    let others = cluster.others(&[1]);
    let leader = cluster.leader_among(&others).await;
    assert_eq!(leader.elected_by, "transfer", "{leader:?}");
    wait_until_stalled(&cluster, 1, true).await;
    let told = cluster.readiness(1).await.expect("it runs");
    assert!(told.body.contains("its disk has stalled"), "{told:?}");
    cluster.raftctl(&["health"]).await.expect(1, &["disk"]);
    for number in 2..=20 {
        let operation = format!("operation-{number}");
        cluster.submit(1, operation).await.expect("a follower forwards");
    }
    drop(frozen);
    wait_until_stalled(&cluster, 1, false).await;
    cluster.wait_until_ready().await;
    for (node, log) in cluster.settled_logs(&cluster.numbers()).await {
        assert_eq!(log.len(), 20, "replicator {node}");
    }
    let said = cluster.node(1).outputs().concat();
    for line in [
        "hands leadership over to Node",
        "waits for its disk",
        "its disk completed a write",
    ] {
        assert!(said.iter().any(|said| said.contains(line)), "{line}: {said:#?}");
    }
}

#[test_support::test]
async fn a_node_with_a_stalled_disk_wins_no_election() {
    let volume = TestVolume::mount_disk(VOLUME_MEBIBYTES);
    let mut cluster = cluster_with(5, &volume).await;
    cluster.make_leader(2).await;
    let frozen = volume.freeze();
    cluster
        .submit(2, "operation-1")
        .await
        .expect("four of five nodes work");
    wait_until_stalled(&cluster, 1, true).await;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.node(leader).kill().await;
        let others = cluster.others(&[leader]);
        let next = cluster.leader_among(&others).await.node;
        assert_ne!(next, 1, "its disk is stalled");
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
    // A requested transfer to the node fails.
    let asked = cluster
        .raftctl(&["leader", "transfer", "1", "--timeout", "3s"])
        .await;
    assert_ne!(asked.code, 0, "{asked:?}");
    holds_for(Duration::from_secs(1), "node 1 not to lead", async || {
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        (status.role() != Role::Leader)
            .then_some(())
            .ok_or_else(|| "it leads".to_owned())
    })
    .await;
    drop(frozen);
    wait_until_stalled(&cluster, 1, false).await;
    eventually("node 1 to take over when asked", async || {
        let asked = cluster.raftctl(&["leader", "transfer", "1"]).await;
        (asked.code == 0)
            .then_some(())
            .ok_or_else(|| format!("{asked:?}"))
    })
    .await;
    assert_eq!(cluster.leader().await, 1);
}
