//! Restores from the archive of a cluster that already has a successor.

use std::fs;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::FinishedProcess;
use processes::{binaries, process};

use super::{archive, json, restore_with, submit, url};

/// Plans a restore as the first pod of a `RaftCluster` does whose `spec.archive` is the restored archive.
async fn plan_for_operator(cluster: &TestCluster, flags: &[&str]) -> FinishedProcess {
    let url = url(cluster);
    let arguments = [&["archive", "--from", &url], flags].concat();
    process::run_with(
        binaries::path("raftctl"),
        &arguments,
        &[("RAFTCTL_OWN_ARCHIVE", &url)],
        &[],
    )
    .await
}

#[test_support::test]
async fn a_restore_behind_a_descendant_warns_people_and_is_refused_to_the_operator() {
    const LOSS: &str = "would lose the newer operations 4 to 5";
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    submit(&cluster, 1..=3).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let parent = json(&archive(&cluster, &["list", "-o", "json"]).await);
    let parent = parent["cluster"].as_str().unwrap();
    let child = restore_with(&mut cluster, &["--at=3"]).await;
    let child = child["cluster_id"].as_str().unwrap();
    cluster.wait_until_ready().await;
    let directory = format!("--data-dir={}/again", cluster.directory().display());
    let flags = |id| ["restore", "--dry-run", "--id=1", &directory, "--cluster", id];

    archive(&cluster, &["--once"]).await.expect(0, &[]);
    plan_for_operator(&cluster, &flags(parent)).await.expect(0, &[]);

    submit(&cluster, 4..=5).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let plan = json(&archive(&cluster, &[&flags(parent)[..], &["-o", "json"]].concat()).await);
    assert!(plan["warnings"].to_string().contains(LOSS), "{plan}");
    plan_for_operator(&cluster, &flags(parent))
        .await
        .expect(1, &[LOSS, child]);
    plan_for_operator(&cluster, &flags(child)).await.expect(0, &[]);
    for (target, code) in [("--at=3", 1), ("--at=2", 0)] {
        plan_for_operator(&cluster, &[&flags(parent)[..], &[target]].concat())
            .await
            .expect(code, &[]);
    }

    // Without a snapshot, nothing names the parent.
    fs::remove_dir_all(cluster.directory().join("archive").join(child).join("snapshots")).unwrap();
    plan_for_operator(&cluster, &flags(parent))
        .await
        .expect(1, &[LOSS, child]);
}
