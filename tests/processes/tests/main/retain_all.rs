//! Clusters that keep their whole history.

use processes::cluster::{Cluster, Options};
use processes::http;
use processes::wait::eventually;

/// Without the flag, each of these members would start from a snapshot.
#[test_support::test]
async fn history_survives_the_replacement_of_every_member() {
    let flags = ["--retain-all", "--snapshot-every-operations", "100"];
    let mut options = Options::quick().of(3).with_node_flags(&flags);
    options.replicator_flags.push("--retain-all".to_owned());
    let mut cluster = Cluster::start(options).await;
    let load = cluster.load("history", 4, 5);
    eventually("all nodes to take several snapshots", async || {
        for node in 1..=3 {
            let status = cluster.status(node).await.map_err(|error| error.to_string())?;
            if status.snapshot_index < 400 {
                return Err(format!("node {node} has one up to {}", status.snapshot_index));
            }
        }
        Ok(())
    })
    .await;

    for node in 1..=3 {
        cluster.node(node).kill().await;
        cluster.replicator(node).kill().await;
        cluster.node(node).delete_directory();
        cluster.replicator(node).delete_directory();
        cluster.start_all();
        cluster.wait_until_unready(node, &["does not list member"]).await;
        let replaced = cluster.raftctl(&["member", "replace", &node.to_string()]).await;
        replaced.expect(0, &[]);
        cluster.wait_until_nodes_are_ready(&[node]).await;
        load.wait_for_acknowledgements(200).await;
    }
    // A replicator that loses its directory gets the history from its node, also after a restart of that node.
    cluster.node(1).kill().await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).delete_directory();
    cluster.start_all();
    cluster.wait_until_ready().await;

    let acknowledged = load.stop().await;
    let log = cluster.check_history(&acknowledged).await;
    assert_eq!(log.first().map(|first| first.index), Some(1));
    for node in 1..=3 {
        let status = cluster.status(node).await.expect("it runs");
        let replicator = status.replicator.expect("it has a replicator");
        assert_eq!((status.retain_all, status.first_index), (true, 1));
        assert_eq!((replicator.retain_all, replicator.first_index), (true, 1));
        for (port, line) in [
            (cluster.http_port(node), "raftlog_node_retain_all 1"),
            (
                cluster.replicator_http_port(node),
                "raftlog_replicator_retain_all 1",
            ),
        ] {
            let metrics = http::get(port, "/metrics").await.expect("it runs").body;
            assert!(metrics.lines().any(|found| found == line), "{line}");
        }
    }
}
