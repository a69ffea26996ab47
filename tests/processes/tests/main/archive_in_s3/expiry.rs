//! The archive of a cluster with `--expire`.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::FinishedProcess;
use processes::s3::TestS3Server;
use processes::secrets::files_with;
use processes::wait::eventually;
use processes::{events, http};
use serde_json::Value;

use super::{URL, json, wait_for};

/// Nothing expires during a test while a node has this rule.
const INTENDED_RULE: &str = "--expire=jobs/=1d";
const MISTAKEN_RULE: &str = "--expire=jobs/=1s";

async fn start_with_rule() -> (TestCluster, TestS3Server) {
    let flags = ["--allow-erasure", INTENDED_RULE, "--expire-grace=0s"];
    let config = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    let cluster = TestCluster::start(config).await;
    let s3 = TestS3Server::start(&cluster, &cluster.directory().join("s3"), &[]).await;
    (cluster, s3)
}

/// Appends an operation whose data are its subject and `-data`, and returns its index.
async fn append(cluster: &TestCluster, subject: &str) -> u64 {
    let request = events::request([events::submission(&[(subject, &format!("{subject}-data"))], &[])]);
    let index = events::append(cluster.address(1), request).await.unwrap()[0].first_index;
    cluster.wait_until_executed(index).await;
    index
}

fn records(of: &FinishedProcess) -> Vec<Value> {
    assert_eq!(of.code, 0, "{:?}", of.stderr);
    of.text()
        .lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

/// The subjects of the printed operations of clients that have their data.
fn subjects(of: &FinishedProcess) -> String {
    let records = records(of);
    let with_data = records
        .iter()
        .filter(|record| record.to_string().contains("-data"));
    let subjects: Vec<_> = with_data
        .filter_map(|record| record["subject"].as_str())
        .collect();
    subjects.join(" ")
}

async fn kept(cluster: &TestCluster) -> String {
    subjects(
        &cluster
            .raftctl(&["watch", "--skip-expired", "--output=json"])
            .await,
    )
}

async fn expire_until_only(cluster: &mut TestCluster, expected: &str) {
    cluster.node(1).kill().await;
    cluster
        .node(1)
        .change_arguments(|flag| flag.replace(INTENDED_RULE, MISTAKEN_RULE));
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    eventually("the expiry of the jobs", async || {
        let kept = kept(cluster).await;
        (kept == expected).then_some(()).ok_or(kept)
    })
    .await;
}

/// Replaces the only member by a restored one that has the intended rule, and returns the report.
async fn restore(cluster: &mut TestCluster, s3: &TestS3Server, more: &[&str]) -> Value {
    cluster.kill_all().await;
    cluster
        .node(1)
        .change_arguments(|flag| flag.replace(MISTAKEN_RULE, INTENDED_RULE));
    cluster.node(1).delete_directory();
    cluster.replicator(1).delete_directory();
    let node = format!("--data-dir={}", cluster.node(1).directory().display());
    let replicator = format!(
        "--replicator-data-dir={}",
        cluster.replicator(1).directory().display()
    );
    let flags = [
        "restore",
        URL,
        &node,
        &replicator,
        "--id=1",
        "--yes",
        "--output=json",
    ];
    let report = records(&s3.archive(cluster, &[&flags[..], more].concat()).await).remove(0);
    cluster.start_all();
    cluster.wait_until_ready().await;
    report
}

#[test_support::test(ObjectStore)]
async fn a_restore_undoes_a_mistaken_rule_but_no_erasure() {
    let (mut cluster, s3) = start_with_rule().await;
    let mut indexes = Vec::new();
    for subject in [
        "orders/1", "jobs/1", "jobs/2", "jobs/3", "jobs/4", "jobs/5", "orders/2",
    ] {
        indexes.push(append(&cluster, subject).await);
    }
    s3.archive(&cluster, &["--to", URL, "--once"])
        .await
        .expect(0, &[]);
    let second = records(
        &s3.archive(&cluster, &["read", URL, "--subject=jobs/2", "--output=json"])
            .await,
    );
    expire_until_only(&mut cluster, "orders/1 orders/2").await;

    // The first erasure seals the jobs, so the others meet a hole.
    cluster
        .raftctl(&["erase", "--subject=jobs/3", "--yes", "--wait", "--gone=archive"])
        .await
        .expect(0, &["is committed"]);
    let by_time = format!("--before={}", second[0]["time"].as_str().unwrap());
    let by_index = format!("--index={}", indexes[4]);
    for selection in [&["--prefix=jo", "--force", &by_time][..], &[&by_index]] {
        let erased = cluster
            .raftctl(&[&["erase", "--yes"][..], selection].concat())
            .await;
        erased.expect(0, &["expired operations", "is committed"]);
    }
    let unrelated = cluster.raftctl(&["erase", "--subject=orders/3", "--yes"]).await;
    unrelated.expect(0, &["Nothing was erased"]);
    s3.archive(&cluster, &["--to", URL, "--once", "--erase-after=0s"])
        .await
        .expect(0, &[]);
    let is_stored = |job| !files_with(&s3.bucket(), format!("jobs/{job}-data").as_bytes()).is_empty();
    assert_eq!([1, 2, 3, 4, 5].map(is_stored), [false, true, false, false, true]);

    let report = restore(&mut cluster, &s3, &[]).await;
    assert_eq!(report["expiry"]["cutoffs"]["jobs/"], indexes[5], "{report}");
    assert_eq!(kept(&cluster).await, "orders/1 orders/2");
    assert!(files_with(cluster.replicator(1).directory(), b"jobs/5-data").is_empty());

    restore(&mut cluster, &s3, &["--ignore-expiry"]).await;
    append(&cluster, "orders/3").await;
    assert_eq!(kept(&cluster).await, "orders/1 jobs/2 jobs/5 orders/2 orders/3");
    cluster.raftctl(&["watch"]).await.expect(0, &["jobs/2-data"]);
}

#[test_support::test(ObjectStore)]
async fn a_late_archiver_stores_holes_and_says_so() {
    let (mut cluster, s3) = start_with_rule().await;
    for subject in ["orders/1", "jobs/1", "jobs/2", "orders/2", "jobs/3"] {
        append(&cluster, subject).await;
    }
    expire_until_only(&mut cluster, "orders/1 orders/2").await;
    let port = cluster.spare_port(2);
    let listen = format!("--http-listen=127.0.0.1:{port}");
    let mut archiver = s3.start_archive("archiver", &cluster, &["--to", URL, &listen]);
    wait_for(&mut archiver, 0, "3 operations between").await;
    wait_for(&mut archiver, 0, "archived a snapshot").await;
    let metrics = http::get(port, "/metrics").await.unwrap().body;
    assert!(
        metrics.contains("raftlog_archive_expired_operations 3\n"),
        "{metrics}"
    );
    archiver.kill().await;

    let verified = json(&s3.archive(&cluster, &["verify", URL, "--output=json"]).await);
    assert_eq!(verified["expired_operations"], 3);
    s3.archive(&cluster, &["list", URL])
        .await
        .expect(0, &["with holes"]);
    let tail = format!("--tail={}", verified["operations"]);
    let read = s3.archive(&cluster, &["read", URL, &tail, "--output=json"]).await;
    assert_eq!(subjects(&read), "orders/1 orders/2");
    assert!(read.stderr.concat().contains("had expired"), "{:?}", read.stderr);
    let alone = format!("--data-dir={}", cluster.directory().join("alone").display());
    let rejected = s3
        .archive(&cluster, &["restore", URL, &alone, "--id=1", "--dry-run"])
        .await;
    rejected.expect(1, &["--replicator-data-dir"]);

    let report = restore(&mut cluster, &s3, &["--ignore-expiry"]).await;
    assert_eq!(report["expiry"]["unarchived_operations"], 3, "{report}");
    append(&cluster, "jobs/4").await;
    assert_eq!(kept(&cluster).await, "orders/1 orders/2 jobs/4");
    let again = s3
        .archive(&cluster, &["--to=s3://backups/restored", "--once"])
        .await;
    again.expect(0, &["3 operations between"]);
}
