//! The failover of docs/operating/standby.md, to a learner behind a slow link.

use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use processes::{binaries, process};
use serde_json::{Value, json};

use crate::consumers::ConsumerHttpClient;
use crate::slow_links::NetworkThrottleSettings;

const MAIN: u32 = 1;
const STANDBY: u32 = 2;
/// The delay in each direction.
const DELAY: Duration = Duration::from_millis(80);

#[test_support::test]
async fn a_distant_learner_becomes_a_cluster_with_all_that_has_reached_it() {
    let mut cluster = start_sites().await;
    assert_eq!(submit(&cluster, MAIN, "first").await, 1);
    let mailer = ConsumerHttpClient::at(&cluster, MAIN, "mailer");
    let mailer = mailer
        .create(json!({"start": "first", "lease_timeout": "5m"}))
        .await;
    assert_eq!(mailer.consume(1).await, [1]);
    mailer.flush_acks(7).await;
    assert_eq!(submit(&cluster, MAIN, "second").await, 2);
    cluster.wait_until_executed(2).await;

    // The main site commits without the standby, so this operation is lost with it.
    cluster.node(STANDBY).terminate().await;
    cluster.replicator(STANDBY).terminate().await;
    assert_eq!(submit(&cluster, MAIN, "lost").await, 3);
    let kept_token = resume_after(&cluster, 1).await;
    let lost_token = resume_after(&cluster, 3).await;

    recover(&mut cluster).await;
    assert_eq!(submit(&cluster, STANDBY, "first").await, 1, "the key is kept");
    assert_eq!(submit(&cluster, STANDBY, "third").await, 3);
    let history = raftctl(&cluster, STANDBY, &["watch", "--to=3", "--output=raw"]).await;
    assert_eq!(history.expect(0, &[]).text(), "first\nsecond\nthird\n");
    let resumed = raftctl(
        &cluster,
        STANDBY,
        &["watch", &kept_token, "--to=3", "--output=raw"],
    )
    .await;
    assert_eq!(resumed.expect(0, &[]).text(), "second\nthird\n");
    let rejected = raftctl(&cluster, STANDBY, &["watch", &lost_token]).await;
    rejected.expect(1, &["token"]);
    let mailer = ConsumerHttpClient::at(&cluster, STANDBY, "mailer");
    mailer.wait_for(json!({"max_attempts": 7})).await;
    assert_eq!(mailer.consume(2).await, [2, 3]);

    // Nothing fences the old site.
    assert_eq!(submit(&cluster, MAIN, "old-site").await, 4);
    assert_eq!(submit(&cluster, STANDBY, "new-site").await, 4);
}

/// Starts a voter and a learner, which know each other only by the addresses of the link.
async fn start_sites() -> TestCluster {
    let options = TestClusterConfig::with_default_timings().of(2);
    let mut cluster = TestCluster::prepare(options).await;
    let (main, _) = NetworkThrottleSettings::delayed(DELAY)
        .to(cluster.address(MAIN))
        .await;
    let (standby, _) = NetworkThrottleSettings::delayed(DELAY)
        .to(cluster.address(STANDBY))
        .await;
    for (node, flag, value) in [
        (MAIN, "--peer", &format!("{MAIN}={main}")),
        (STANDBY, "--advertise", &standby),
    ] {
        cluster.node(node).change_arguments(|argument| match argument {
            "--peer" => flag.to_owned(),
            peers if peers.starts_with("1=") => value.clone(),
            other => other.to_owned(),
        });
    }
    cluster.start_all();
    cluster.wait_until_nodes_are_ready(&[MAIN]).await;
    eventually("the standby to be added", async || {
        let added = raftctl(&cluster, MAIN, &["member", "add", &standby]).await;
        (added.code == 0).then_some(()).ok_or(added.stderr.join(" "))
    })
    .await;
    cluster
}

/// Makes the stopped standby a cluster of its own, and starts it with the same flags.
async fn recover(cluster: &mut TestCluster) {
    let node = format!("--data-dir={}", cluster.node(STANDBY).directory().display());
    let replicator = format!(
        "--replicator-data-dir={}",
        cluster.replicator(STANDBY).directory().display()
    );
    let flags = ["recover", &node, &replicator, "--as-single-voter", "--yes"];
    process::run(binaries::path("raft-node"), &flags, &[])
        .await
        .expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_nodes_are_ready(&[STANDBY]).await;
}

/// Runs raftctl with the addresses of only one site.
async fn raftctl(cluster: &TestCluster, site: u32, arguments: &[&str]) -> process::FinishedProcess {
    let node = format!("--endpoints={}", cluster.address(site));
    let replicator = format!("--replicators={}", cluster.replicator_address(site));
    let mut all = vec![node.as_str(), replicator.as_str()];
    all.extend_from_slice(arguments);
    all.push("--timeout=1m");
    process::run(binaries::path("raftctl"), &all, &[]).await
}

/// Submits an operation that is its own idempotency key, and returns its index.
async fn submit(cluster: &TestCluster, site: u32, data: &str) -> u64 {
    let arguments = [
        "submit",
        data,
        "--subject=mail",
        "--idempotency-key",
        data,
        "--output=json",
    ];
    let submitted = raftctl(cluster, site, &arguments).await;
    let response: Value = serde_json::from_slice(&submitted.expect(0, &[]).stdout).unwrap();
    response["index"].as_u64().unwrap()
}

/// Returns the flag that resumes a watch after an operation of the main site.
async fn resume_after(cluster: &TestCluster, index: u64) -> String {
    let index = index.to_string();
    let read = raftctl(
        cluster,
        MAIN,
        &["watch", "--from", &index, "--to", &index, "--output=json"],
    )
    .await;
    let operation: Value = serde_json::from_slice(&read.expect(0, &[]).stdout).unwrap();
    format!("--resume={}", operation["resume_token"].as_str().unwrap())
}
