//! The cluster changes under its archiver: it gets other members, is set back, or is restored.

use std::{fs, path::Path};

use processes::{binaries, process::TestProcess};

use super::{TestCluster, TestClusterConfig, archive, eventually, json, submit, url};

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn archiver_finds_the_replicators_of_new_members() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=5).await;
    let endpoints = format!("--endpoints={},{}", cluster.address(1), cluster.address(2));
    let flags = [
        &endpoints,
        "archive",
        "--to",
        &url(&cluster),
        "--flush-interval=20ms",
    ];
    let mut archiver = TestProcess::spawn("archiver", binaries::path("raftctl"), &flags);
    archiver.wait_for_line("archived the operations up to 5").await;

    let new = cluster.start_new_node().await;
    let address = cluster.address(new).to_string();
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.promote(new).await;
    cluster.raftctl(&["member", "remove", "1"]).await.expect(0, &[]);
    cluster.node(1).kill().await;
    cluster.replicator(1).kill().await;
    submit(&cluster, 6..=10).await;
    archiver.wait_for_line("archived the operations up to 10").await;
}

fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp")
        .arg("-a")
        .args([from, to])
        .status();
    assert!(copied.expect("cp runs").success());
}

#[test_support::test]
async fn running_archiver_ends_when_its_cluster_is_set_back() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=5).await;
    cluster.kill_all().await;
    let directories = [
        cluster.node(1).directory().to_owned(),
        cluster.replicator(1).directory().to_owned(),
    ];
    for directory in &directories {
        copy(directory, &directory.with_extension("old"));
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    submit(&cluster, 6..=10).await;
    let flags = ["archive", "--to", &url(&cluster), "--flush-interval=20ms"];
    let mut archiver = cluster.start_raftctl("archiver", &flags);
    archiver.wait_for_line("archived the operations up to 10").await;

    cluster.kill_all().await;
    for directory in &directories {
        fs::remove_dir_all(directory).expect("it can be deleted");
        fs::rename(directory.with_extension("old"), directory).expect("it can be renamed");
    }
    cluster.start_all();
    assert_eq!(archiver.wait().await.code(), Some(1));
    let why = archiver.stderr().join(" ");
    assert!(
        why.contains("operation 10") && why.contains("another URL"),
        "{why}"
    );
}

/// The replicator of the restored cluster has no operation before the first new operation.
#[test_support::test]
async fn gap_needs_all_replicators_and_ends_before_the_operations_that_they_hold() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    submit(&cluster, 1..=5).await;
    cluster.wait_until_executed(5).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    cluster.kill_all().await;
    for node in cluster.numbers() {
        cluster.node(node).delete_directory();
        cluster.replicator(node).delete_directory();
    }
    let directory = format!("--data-dir={}", cluster.node(1).directory().display());
    let flags = [
        "restore",
        &directory,
        "--id=1",
        "--without-history",
        "--yes",
        "-o",
        "json",
    ];
    let restored = json(&archive(&cluster, &flags).await);
    cluster.node(1).start();
    cluster.replicator(1).start();
    cluster.wait_until_nodes_are_ready(&[1]).await;
    cluster.submit(1, "the next").await.expect("a majority of one");
    let line = "Node 1 executes op=the next at index=6";
    cluster.replicator(1).process().wait_for_line(line).await;
    let rejected = archive(&cluster, &["--once"]).await;
    rejected.expect(1, &["does not answer", "--replicators"]);

    cluster.replicator(2).start();
    cluster.replicator(3).start();
    eventually("all replicators to answer", async || {
        let archived = archive(&cluster, &["--once"]).await;
        (archived.code == 0)
            .then_some(())
            .ok_or(archived.stderr.join(" "))
    })
    .await;
    let id = restored["cluster_id"].as_str().expect("an ID");
    let read = archive(&cluster, &["read", "--cluster", id, "-o", "raw"]).await;
    assert_eq!(read.expect(0, &[]).text(), "the next\n");
    archive(&cluster, &["verify"]).await.expect(0, &[]);
}
