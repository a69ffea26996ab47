//! Replicators lose the only copy of their members' history.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use raftlog_proto::v1::HistoryState;

/// Three members whose nodes have discarded their first operations. A short stall on a busy host does not make one count as unreachable.
async fn start_compacted() -> TestCluster {
    let flags = ["--snapshot-every-operations=10"];
    let options = TestClusterConfig::with_timings("2s..3s", "100ms")
        .of(3)
        .with_node_flags(&flags);
    let cluster = TestCluster::start(options).await;
    eventually("all nodes to compact their logs", async || {
        for _ in 0..10 {
            let response = cluster
                .submit(1, "event")
                .await
                .map_err(|error| error.to_string())?;
            // A follower that fell behind the leader's log would need a copy already.
            cluster.wait_until_executed(response.index).await;
        }
        for node in 1..=3 {
            let history = cluster.status(node).await.expect("it runs").history;
            if history.is_none_or(|history| history.node_first_index == 1) {
                return Err(format!("node {node}: {history:?}"));
            }
        }
        Ok(())
    })
    .await;
    for node in 1..=3 {
        wait_for(&cluster, node, HistoryState::InReplicator).await;
    }
    cluster
}

async fn wait_for(cluster: &TestCluster, node: u32, state: HistoryState) {
    cluster
        .wait_for(node, state.as_str_name(), |status| {
            status.history.is_some_and(|history| history.state() == state)
        })
        .await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn the_last_member_with_the_history_stays_until_another_has_copied_it() {
    let mut cluster = start_compacted().await;
    for node in [1, 2] {
        cluster.replicator(node).kill().await;
        cluster.replicator(node).delete_directory();
        wait_for(&cluster, node, HistoryState::Unknown).await;
    }
    cluster
        .raftctl(&["status"])
        .await
        .expect(0, &["1 of 3 members has the whole history"]);
    let removal = cluster.raftctl(&["member", "remove", "3", "--force"]).await;
    removal.expect(3, &["last known copy of the whole history, on node 3"]);

    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster
        .raftctl(&["history", "accept-loss", "--yes"])
        .await
        .expect(3, &["nothing was changed"]);
    cluster.raftctl(&["member", "remove", "3"]).await.expect(0, &[]);
    wait_for(&cluster, 1, HistoryState::InReplicator).await;
    for (port, path, part) in [
        (cluster.http_port(1), "/metrics", "raftlog_node_history_intact 1"),
        (cluster.http_port(1), "/status", "in_replicator"),
        (cluster.replicator_http_port(1), "/status", "sealed_through"),
    ] {
        let body = http::get(port, path).await.expect("it runs").body;
        assert!(body.contains(part), "{body}");
    }
}

#[test_support::test]
async fn a_cluster_without_its_history_goes_on_once_the_loss_is_accepted() {
    let mut cluster = start_compacted().await;
    cluster.node(3).kill().await;
    for node in 1..=3 {
        cluster.replicator(node).kill().await;
    }
    for node in [1, 2] {
        cluster.replicator(node).delete_directory();
        cluster.replicator(node).start();
        wait_for(&cluster, node, HistoryState::CopyStalled).await;
        cluster.wait_until_unready(node, &["lacks the history"]).await;
    }
    cluster.leader_among(&[1, 2]).await;
    let ways_out = ["raftctl archive restore", "raftctl history accept-loss"];
    cluster.raftctl(&["status"]).await.expect(0, &ways_out);
    cluster
        .raftctl(&["member", "remove", "3"])
        .await
        .expect(3, &["may remove its last copy"]);
    cluster
        .raftctl(&["history", "accept-loss", "--yes"])
        .await
        .expect(3, &["may still be on node 3"]);
    cluster
        .raftctl(&["history", "accept-loss", "--lost=3"])
        .await
        .expect(1, &["give --yes"]);
    assert_eq!(cluster.status(1).await.expect("it runs").first_index, 1);

    let accepted = cluster
        .raftctl(&["history", "accept-loss", "--lost=3", "--yes"])
        .await;
    accepted.expect(
        0,
        &["Node 1 has given up the operations 1 to", "Node 2 has given up"],
    );
    cluster.wait_until_nodes_are_ready(&[1, 2]).await;
    cluster.raftctl(&["member", "remove", "3"]).await.expect(0, &[]);
    cluster.raftctl(&["submit", "later"]).await.expect(0, &[]);
    for node in [1, 2] {
        let first = cluster.status(node).await.expect("it runs").first_index;
        assert!(first > 1);
        cluster.raftctl(&["get", &first.to_string()]).await.expect(0, &[]);
        let process = cluster.node(node).process();
        process
            .wait_for_line_after(0, "the audit line", |line| {
                line.contains("Audit: AcceptHistoryLoss")
            })
            .await;
        let lines = process.stdout();
        let copies = lines
            .iter()
            .filter(|line| line.contains("copies the operations after"));
        assert_eq!(copies.count(), 1, "a stalled copy is logged once");
    }
}
