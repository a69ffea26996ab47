//! Replicators that are restored from a snapshot of their node.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};

/// Starts a cluster with a cap and frequent snapshots, so that nodes soon drop their first entries.
async fn start() -> TestCluster {
    let flags = ["--snapshot-every-operations", "200"];
    TestCluster::start(
        TestClusterConfig::quick()
            .of(3)
            .with_cap()
            .with_node_flags(&flags),
    )
    .await
}

async fn submit(cluster: &TestCluster, numbers: std::ops::RangeInclusive<u64>) {
    let lines: Vec<String> = numbers.map(|number| format!("operation-{number}")).collect();
    let input = lines.join("\n");
    let submitted = cluster
        .raftctl_with(&["submit", "--stdin"], input.as_bytes())
        .await;
    submitted.expect(0, &[]);
}

/// Waits until the first operation in a node's log is beyond an index, and returns it.
async fn first_index_beyond(cluster: &TestCluster, node: u32, index: u64) -> u64 {
    let what = format!("node {node} to drop operations up to {index}");
    let status = cluster
        .wait_for(node, &what, |status| status.first_index > index)
        .await;
    status.first_index
}

/// Runs `raftctl watch` with a single replicator.
async fn watch(cluster: &TestCluster, node: u32, more: &[&str]) -> FinishedProcess {
    let address = cluster.replicator_address(node).to_string();
    let arguments = [
        &["--replicators", &address, "-o", "raw", "watch", "--stale"],
        more,
    ]
    .concat();
    process::run(binaries::path("raftctl"), &arguments, b"").await
}

/// The indexes that a replicator has executed since its last start.
fn executed(cluster: &mut TestCluster, node: u32) -> Vec<u64> {
    let lines = cluster.replicator(node).process().stdout();
    let number = |line: &String| line.rsplit_once("at index=")?.1.parse().ok();
    let executes = lines.iter().filter(|line| line.contains(" executes "));
    executes.filter_map(number).collect()
}

#[test_support::test]
async fn a_replicator_without_its_directory_is_restored_from_a_snapshot() {
    let mut cluster = start().await;
    // A node that lags behind by two snapshots starts from its leader's snapshot, and so does its replicator. On a busy
    // host, no replicator would have the complete log in the end. So the test waits after each batch.
    for batch in 0..15 {
        submit(&cluster, batch * 200 + 1..=(batch + 1) * 200).await;
        cluster.wait_until_executed((batch + 1) * 200).await;
    }
    first_index_beyond(&cluster, 1, 1).await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).delete_directory();
    cluster.replicator(1).start();
    let restored = |line: &str| line.starts_with("Node 1 restored its replicator from a snapshot at index ");
    let line = cluster
        .replicator(1)
        .process()
        .wait_for_line_after(0, "the restore", restored)
        .await;
    let index: u64 = line
        .rsplit(' ')
        .next()
        .and_then(|index| index.parse().ok())
        .expect("an index");
    cluster.wait_until_ready().await;
    submit(&cluster, 3_001..=3_100).await;
    let last = "Node 1 executes op=operation-3100 at index=3100";
    cluster.replicator(1).process().wait_for_line(last).await;
    assert_eq!(executed(&mut cluster, 1), (index + 1..=3_100).collect::<Vec<_>>());

    // A watch without an index starts with the first held operation, and reports this. A watch from a dropped index
    // fails.
    let first = index + 1;
    let all = watch(&cluster, 1, &[]).await;
    let begins = format!("starting at index {first},");
    assert!(
        all.expect(0, &[])
            .text()
            .starts_with(&format!("operation-{first}\n"))
    );
    assert!(
        all.stderr.iter().any(|line| line.contains(&begins)),
        "{:?}",
        all.stderr
    );
    let advice = format!("--from {first}");
    watch(&cluster, 1, &["--from", "1"]).await.expect(1, &[&advice]);
    // The other replicators keep all operations for clients. raftctl asks them if the first
    // does not.
    let from = ["-o", "raw", "watch", "--from", "1"];
    let complete = cluster.raftctl(&from).await;
    assert_eq!(complete.expect(0, &[]).text().lines().count(), 3_100);
}
