//! The archiver of the last release beside this version, and an archive as the way back to that release.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::released::{ReleasedBinaries, install_current};
use processes::wait::eventually;

use super::{LATEST_LEVEL, RELEASED_LEVEL, raise_by_command, steady};

/// Part of the finding about a rejected archiver.
const STOPPED: &str = "backups have stopped";

fn url(cluster: &TestCluster) -> String {
    format!("file://{}/archive", cluster.directory().display())
}

async fn archive(cluster: &TestCluster, more: &[&str]) -> FinishedProcess {
    let url = url(cluster);
    cluster
        .raftctl(&[&["archive", "--to", &url], more].concat())
        .await
}

async fn submit(cluster: &TestCluster, data: &str) {
    let submit = ["submit", "--subject=orders/1", "--wait-for=executed", data];
    cluster.raftctl(&submit).await.expect(0, &[]);
}

async fn archived_data(cluster: &TestCluster) -> String {
    archive(cluster, &["read", "-o", "raw"])
        .await
        .expect(0, &[])
        .text()
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn its_archiver_works_until_the_raise_and_is_named_before_and_after() {
    let release = ReleasedBinaries::unpack();
    let cluster = release.start_upgraded(steady(2).with_retain_all()).await;
    // It calls only the follower, so the leader knows nothing about it.
    let follower = cluster.others(&[cluster.leader().await])[0];
    let node = format!("--endpoints={}", cluster.address(follower));
    let replicator = format!("--replicators={}", cluster.replicator_address(follower));
    let url = url(&cluster);
    let arguments = [
        &node,
        &replicator,
        "archive",
        "--to",
        &url,
        "--flush-interval=20ms",
    ];
    let mut archiver = TestProcess::spawn("released archiver", &release.path("raftctl"), &arguments);
    submit(&cluster, "before").await;
    let is_archived = |line: &str| line.contains("archived a snapshot after operation 1");
    archiver.wait_for_line_after(0, "its snapshot", is_archived).await;

    cluster
        .wait_for(follower, "the call of the archiver", |it| {
            !it.archiver_calls.is_empty()
        })
        .await;
    // The name is from its latest call, which went to the node or to the replicator.
    let names = ["calls", "reads the log of"]
        .map(|call| format!("client at 127.0.0.1, which {call} node {follower}"));
    let is_named_once = |text: &str| names.iter().filter(|name| text.contains(*name)).count() == 1;
    let explained = cluster.raftctl(&["explain"]).await.text();
    assert!(!explained.contains(STOPPED), "{explained}");
    let levels = cluster.raftctl(&["feature-level"]).await.expect(0, &[]).text();
    assert!(is_named_once(&levels), "{levels}");
    let said = raise_by_command(&cluster, RELEASED_LEVEL).await;
    assert!(is_named_once(&said), "{said}");

    submit(&cluster, "after").await;
    let is_rejected = |line: &str| line.contains("feature level 7");
    archiver
        .wait_for_line_after(0, "its rejection", is_rejected)
        .await;
    eventually("explain to name the archiver", async || {
        let explained = cluster.raftctl(&["explain"]).await.text();
        let is_named = is_named_once(&explained) && explained.contains(STOPPED);
        is_named.then_some(()).ok_or(explained)
    })
    .await;
    archiver.signal(rustix::process::Signal::TERM);
    archiver.wait().await;
    assert_eq!(archived_data(&cluster).await, "before\n");

    archive(&cluster, &["--once"]).await.expect(0, &[]);
    assert_eq!(archived_data(&cluster).await, "before\nafter\n");
    archive(&cluster, &["verify"]).await.expect(0, &["intact"]);
    eventually("the end of the finding", async || {
        let explained = cluster.raftctl(&["explain"]).await.text();
        (!explained.contains(STOPPED)).then_some(()).ok_or(explained)
    })
    .await;
}

/// The only snapshot in the archive is from before the raise, and no operation needs the new level.
/// The archiver sees the raise only after later operations.
#[test_support::test]
async fn a_restore_to_before_the_raise_runs_under_the_last_release() {
    let release = ReleasedBinaries::unpack();
    let options = TestClusterConfig::quick().of(1).with_retain_all();
    let mut cluster = release.start_upgraded(options).await;
    submit(&cluster, "before").await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let verify = ["archive", "verify", "--from", &url(&cluster)];
    process::run(&release.path("raftctl"), &verify, b"")
        .await
        .expect(0, &["intact"]);
    raise_by_command(&cluster, RELEASED_LEVEL).await;
    submit(&cluster, "after").await;
    submit(&cluster, "later").await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    release.install(&mut cluster, 1);
    restore(&mut cluster, "--at=1").await;
    expect_restored(&cluster, RELEASED_LEVEL, "before\n").await;

    install_current(&mut cluster, 1);
    restore(&mut cluster, "--at=1").await;
    expect_restored(&cluster, RELEASED_LEVEL, "before\n").await;
    raise_by_command(&cluster, RELEASED_LEVEL).await;

    restore(&mut cluster, "--at=2").await;
    expect_restored(&cluster, LATEST_LEVEL, "before\nafter\n").await;
}

/// Replaces the only member by a restored one.
async fn restore(cluster: &mut TestCluster, target: &str) {
    cluster.kill_all().await;
    cluster.node(1).delete_directory();
    cluster.replicator(1).delete_directory();
    let node = format!("--data-dir={}", cluster.node(1).directory().display());
    let replicator = format!(
        "--replicator-data-dir={}",
        cluster.replicator(1).directory().display()
    );
    let restored = archive(
        cluster,
        &["restore", target, &node, &replicator, "--id=1", "--yes"],
    )
    .await;
    restored.expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
}

async fn expect_restored(cluster: &TestCluster, level: u32, data: &str) {
    submit(cluster, "next").await;
    let read = cluster.raftctl(&["watch", "-o", "raw"]).await;
    assert_eq!(read.expect(0, &[]).text(), format!("{data}next\n"));
    assert_eq!(cluster.status(1).await.unwrap().feature_level, level);
}
