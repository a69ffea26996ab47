//! Objects disappear from an archive while the cluster still has their operations.

use std::fs;
use std::path::PathBuf;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;

use super::{archive, json, submit, url};

/// Archives the operations 1 to 6 in three objects, with a snapshot after the first. Returns the file of the second.
async fn three_objects(cluster: &TestCluster) -> PathBuf {
    for numbers in [1..=2, 3..=4, 5..=6] {
        submit(cluster, numbers).await;
        archive(cluster, &["--once"]).await.expect(0, &[]);
    }
    let listed = json(&archive(cluster, &["list", "-o", "json"]).await);
    let id = listed["cluster"].as_str().expect("an ID");
    cluster
        .directory()
        .join(format!("archive/{id}/level3/log/{:020}", 3))
}

#[test_support::test]
async fn single_run_fills_a_hole_after_the_newest_snapshot() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    fs::remove_file(three_objects(&cluster).await).expect("it exists");
    let repaired = archive(&cluster, &["--once"]).await;
    repaired.expect(0, &["operations 3 to 4 had disappeared"]);
    let verified = json(&archive(&cluster, &["verify", "-o", "json"]).await);
    assert_eq!(verified["operations"], 6, "{verified}");
}

/// As if the objects had been written below a mount that was away.
#[test_support::test]
async fn running_archiver_notices_at_its_next_write_that_objects_are_gone() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let second = three_objects(&cluster).await;
    let url = url(&cluster);
    let port = cluster.spare_port(0);
    let address = format!("127.0.0.1:{port}");
    let flags = [
        "archive",
        "--to",
        &url,
        "--flush-interval",
        "20ms",
        "--http-listen",
        &address,
    ];
    let _archiver = cluster.start_raftctl("archiver", &flags);
    let metrics_have = async |line: &str| {
        eventually(line, async || {
            let metrics = http::get(port, "/metrics").await?.body;
            let has = |wanted: &str| metrics.lines().any(|line| line == wanted);
            let is_found = has(line) && has("raftlog_archive_restorable 1");
            is_found.then_some(()).ok_or(metrics)
        })
        .await;
    };
    metrics_have("raftlog_archive_index 6").await;
    for file in [second.with_file_name(format!("{:020}", 5)), second] {
        fs::remove_file(file).expect("it exists");
    }
    submit(&cluster, 7..=7).await;
    metrics_have("raftlog_archive_repaired_operations_total 4").await;
    let verified = json(&archive(&cluster, &["verify", "-o", "json"]).await);
    assert_eq!(verified["operations"], 7, "{verified}");
}
