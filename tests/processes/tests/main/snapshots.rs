//! Compacted logs, and members that start from a snapshot.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;

/// Under load and with a cap, a node that lost its disk returns as a new member. It gets a snapshot for the entries that the other
/// logs no longer contain, and so does its replicator.
#[test_support::test]
async fn a_replaced_member_starts_from_a_snapshot() {
    let flags = ["--snapshot-every-operations", "100"];
    let options = TestClusterConfig::quick().of(3).with_node_flags(&flags);
    let mut cluster = TestCluster::start(options.with_cap()).await;
    let load = cluster.load("snapshots", 4, 5);
    cluster
        .wait_for_all("all logs to begin after a snapshot", |status| {
            status.first_index > 1
        })
        .await;

    let leader = cluster.leader().await;
    let lost = cluster.others(&[leader])[0];
    let other = cluster.others(&[leader])[1];
    cluster.node(lost).kill().await;
    cluster.replicator(lost).kill().await;
    cluster.node(lost).delete_directory();
    cluster.replicator(lost).delete_directory();
    cluster.start_all();
    cluster.wait_until_unready(lost, &["does not list member"]).await;
    let replaced = cluster.raftctl(&["member", "replace", &lost.to_string()]).await;
    replaced.expect(0, &[]);
    cluster.wait_until_nodes_are_ready(&[lost]).await;
    let node = cluster.node(lost).process();
    node.wait_for_line_after(0, "the start from a snapshot", |line| {
        line.contains("starts from a snapshot up to index")
    })
    .await;
    let metrics = http::get(cluster.http_port(lost), "/metrics")
        .await
        .expect("it runs")
        .body;
    let received = metrics
        .lines()
        .find_map(|line| line.strip_prefix("raftlog_node_snapshot_bytes_received_total "));
    assert!(received.is_some_and(|bytes| bytes != "0"), "{received:?}");
    load.wait_for_acknowledgements(100).await;
    // The snapshot is on its disk.
    cluster.node(lost).kill().await;
    cluster.node(lost).start();
    cluster.wait_until_nodes_are_ready(&[lost]).await;

    let history = load.stop().await;
    let logs = cluster.settled_logs(&[leader, other]).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
    let whole = &logs[&other];
    let at = cluster.replicator_address(lost);
    eventually(
        "the new member's replicator to hold the end of the same log",
        async || {
            let first = cluster.status(lost).await.map_err(|error| error.to_string())?;
            let held = api::read_from(&mut api::operation_log(at), first.first_index).await;
            let held = held.map_err(|error| error.to_string())?;
            if !held.is_empty() && whole.ends_with(&held) {
                Ok(())
            } else {
                Err(format!(
                    "it holds {} operations from {}",
                    held.len(),
                    first.first_index
                ))
            }
        },
    )
    .await;
    // The new voter counts.
    cluster.node(other).kill().await;
    cluster.leader_among(&[leader, lost]).await;
    cluster.submit(lost, "two of three").await.expect("a majority");
}
