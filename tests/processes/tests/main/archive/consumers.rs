//! Consumers in the clusters that a restore, a recovery and a backup create.

use std::sync::atomic::{AtomicBool, Ordering};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{api, binaries, process};
use raftlog_proto::v1::cluster_client::ClusterClient;
use serde_json::{Value, json};

use super::{archive, lose_all_data, restore_with};
use crate::consumers::{ConsumerHttpClient, append_all, indexes, workers};

#[test_support::test]
async fn consumers_skip_nothing_after_a_restore_a_recovery_or_a_backup() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let [behind, parked, new, idle] =
        ["behind", "parked", "new", "idle"].map(|name| ConsumerHttpClient::at(&cluster, 1, name));
    let http = behind.http.clone();
    let behind = behind.create(json!({"start": "first", "order": "log"})).await;
    let parked = parked.create(json!({"start": "first"})).await;
    let idle = idle.create(json!({"start": "first"})).await;
    for subject in ["a", "b", "a", "b", "a", "b"] {
        http.append(subject, "x").await;
    }
    cluster.wait_until_executed(6).await;
    parked.wait_for(json!({"pending": 6})).await;
    let lease = parked.lease("max=3").await;
    assert_eq!(indexes(&lease), [1, 3, 5]);
    assert!(
        parked
            .end(
                &lease,
                json!({"action": "park", "done_through": 1, "error": "no"})
            )
            .await
    );
    assert_eq!(parked.consume(3).await, [2, 4, 6]);
    let first = behind.lease("max=2").await;
    assert_eq!(indexes(&first), [1, 2]);
    assert!(behind.end(&first, json!({})).await);
    parked.flush_acks(9).await;
    behind.flush_acks(9).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    // The next table is after the target. Only that table has the new consumer.
    let new = new.create(json!({"start": "new"})).await;
    append_all(&http, ["b", "b"]).await;
    append_all(&http, ["lost", "lost"]).await;
    let done = behind.lease("max=1").await;
    assert!(behind.end(&done, json!({})).await);
    assert_eq!(behind.consume(7).await, [4, 5, 6, 7, 8, 9, 10]);
    behind.flush_acks(8).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    restore_with(&mut cluster, &["--at=8", "--without-history"]).await;
    cluster.wait_until_ready().await;
    behind
        .wait_for(json!({"pending": 6, "order": "log", "max_attempts": 9}))
        .await;
    let repeated = behind.lease("max=1").await;
    assert_eq!(repeated["operations"], done["operations"], "also its id stays");
    assert!(behind.end(&repeated, json!({})).await);
    assert_eq!(http.append("c", "x").await, 9);
    assert_eq!(behind.consume(6).await, [4, 5, 6, 7, 8, 9]);
    for consumer in [&new, &parked] {
        let mut delivered = consumer.consume(3).await;
        delivered.sort_unstable();
        assert_eq!(delivered, [7, 8, 9]);
        consumer.flush_acks(7).await;
    }
    behind.flush_acks(7).await;
    expect_parked(&parked).await;

    cluster.node(1).kill().await;
    recover(&mut cluster).await;
    expect_parked(&parked).await;
    parked
        .request("POST /retry", json!({"all": true}))
        .await
        .json(200);
    assert_eq!(parked.consume(2).await, [3, 5]);
    assert_eq!(http.append("c", "x").await, 10);
    assert_eq!(behind.consume(1).await, [10]);
    behind.flush_acks(6).await;

    // A backup has the table, but no operations.
    cluster.wait_until_executed(10).await;
    let file = cluster.directory().join("backup").display().to_string();
    cluster
        .raftctl(&["snapshot", "save", "--state-only", &file])
        .await
        .expect(0, &[]);
    restore_backup(&mut cluster, &file).await;
    idle.wait_for(json!({"position": 0, "stalled": "OUT_OF_RANGE"}))
        .await;
    idle.request("POST /pull?wait=0s", Value::Null)
        .await
        .problem(410, "OUT_OF_RANGE");
    assert_eq!(http.append("c", "x").await, 11);
    assert_eq!(behind.consume(1).await, [11]);
}

#[test_support::test]
async fn a_restore_takes_no_progress_and_no_reset_from_after_its_target() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c")
        .create(json!({"start": "first"}))
        .await;
    consumer.http.append("a", "x").await;
    consumer.http.append("a", "x").await;
    assert_eq!(consumer.consume(2).await, [1, 2]);
    consumer.flush_acks(9).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    let pending = consumer
        .http
        .request("POST /v1/operations?subject=a", &[], "x")
        .await
        .json(200);
    consumer
        .request("POST /reset", json!({"start": "new"}))
        .await
        .json(200);
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    // The first table is from after operation 1.
    for (target, expected) in [(pending["time"].as_str().unwrap(), 3), ("3", 3), ("1", 1)] {
        restore_with(&mut cluster, &["--at", target]).await;
        cluster.wait_until_ready().await;
        assert_eq!(consumer.status().await["position"], expected - 1, "at {target}");
        assert_eq!(consumer.consume(1).await, [expected]);
    }
}

#[test_support::test]
async fn no_new_cluster_continues_a_lease_a_wait_or_an_update() {
    let settings = json!({"prefixes": ["a/", "b/"], "attempt_timeout": "1h"});
    let (mut cluster, consumer) = workers::start(settings).await;
    let worker = consumer.as_worker("pod-1");
    append_all(&consumer.http, ["a/1", "a/2"]).await;
    cluster.wait_until_executed(2).await;

    let lease = occupy(&worker, 9).await;
    let mut node = ClusterClient::new(api::channel(cluster.address(1)));
    let exported = node.export_consumers(api::export_request()).await;
    let exported = exported.unwrap().into_inner().consumers.concat();
    let text = String::from_utf8_lossy(&exported);
    assert!(
        text.contains("qa/1") && text.contains("qa/2") && !text.contains("pod-1"),
        "{text:?}"
    );
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    restore_with(&mut cluster, &[]).await;
    cluster.wait_until_ready().await;
    expect_no_workers(&worker, &lease).await;

    // A clean stop stores the lease.
    let lease = occupy(&worker, 8).await;
    assert!(cluster.node(1).terminate().await.success());
    recover(&mut cluster).await;
    expect_no_workers(&worker, &lease).await;

    let lease = occupy(&worker, 7).await;
    let file = cluster.directory().join("backup").display().to_string();
    cluster
        .raftctl(&["snapshot", "save", "--state-only", &file])
        .await
        .expect(0, &[]);
    restore_backup(&mut cluster, &file).await;
    expect_no_workers(&worker, &lease).await;
}

#[test_support::test]
async fn a_delay_a_pause_and_limits_survive_a_restore() {
    let (mut cluster, consumer) =
        workers::start(json!({"delay": "1h", "max_leases": 2, "max_rate": "600/m"})).await;
    consumer.http.append("a", "x").await;
    cluster.wait_until_executed(1).await;
    let worker = consumer.as_worker("pod-1");
    worker
        .request("PUT ?update=true", json!({"delay": "1s"}))
        .await
        .json(200);
    consumer.request("POST /pause", Value::Null).await.json(200);
    archive(&cluster, &["--once"]).await.expect(0, &[]);
    restore_with(&mut cluster, &[]).await;
    cluster.wait_until_ready().await;
    let expected = json!({"delay": "1h", "requested_delay": null, "paused": true, "scheduled": 1, "max_leases": 2, "max_rate": "600/m"});
    consumer.wait_for(expected).await;
    consumer.request("POST /resume", Value::Null).await.json(200);
    assert!(consumer.pull("wait=0s").await.is_empty());
    consumer
        .request("PUT ?update=true", json!({"delay": "1ms"}))
        .await
        .json(200);
    assert_eq!(consumer.consume(1).await, [1]);
}

/// Leaves an update without the prefix `b/`, a queue that waits for an hour, and a running lease, which it returns.
async fn occupy(worker: &ConsumerHttpClient, max_attempts: u32) -> Value {
    // Without update, a narrower filter is accepted only as that of the latest update.
    for line in ["PUT ?update=true", "PUT"] {
        worker.request(line, json!({"prefixes": ["a/"]})).await.json(200);
    }
    let failed = worker.lease("").await;
    let nack = json!({"action": "nack", "delay": "1h", "error": "pod-1 has failed"});
    assert!(worker.end(&failed, nack).await);
    let running = worker.lease("").await;
    worker.flush_acks(max_attempts).await;
    running
}

async fn expect_no_workers(worker: &ConsumerHttpClient, lease: &Value) {
    let expected = json!({"prefixes": ["a/", "b/"], "attempt_timeout": "1h", "leased": 0, "failing": 0});
    worker.wait_for(expected).await;
    assert_eq!(worker.queues("").await.as_array().unwrap().len(), 2);
    assert!(!worker.end(lease, json!({})).await);
    let narrower = worker.request("PUT", json!({"prefixes": ["a/"]})).await;
    narrower.problem(409, "CONSUMER_DIFFERS");
}

/// Makes node 1, which has ended, a new cluster.
async fn recover(cluster: &mut TestCluster) {
    let directory = format!("--data-dir={}", cluster.node(1).directory().display());
    let flags = ["recover", &directory, "--as-single-voter", "--yes"];
    process::run(binaries::path("raft-node"), &flags, &[])
        .await
        .expect(0, &[]);
    cluster.node(1).start();
    cluster.wait_until_ready().await;
}

/// Replaces all data by a backup. Returns the output of the restore.
async fn restore_backup(cluster: &mut TestCluster, file: &str) -> process::FinishedProcess {
    let directory = lose_all_data(cluster).await;
    let restored = cluster
        .raftctl(&[
            "snapshot",
            "restore",
            file,
            "--data-dir",
            &directory,
            "--id=1",
            "--yes",
        ])
        .await;
    restored.expect(0, &[]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    restored
}

#[test_support::test]
async fn a_consumer_that_is_caught_up_continues_after_a_backup_under_load() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let settings = json!({"start": "first", "subjects": ["mail"]});
    let quiet = ConsumerHttpClient::at(&cluster, 1, "quiet")
        .create(settings.clone())
        .await;
    let behind = ConsumerHttpClient::at(&cluster, 1, "behind")
        .create(settings)
        .await;
    quiet.http.append("mail", "x").await;
    assert_eq!(quiet.consume(1).await, [1]);
    quiet.flush_acks(9).await;
    cluster
        .wait_until_executed(quiet.http.append("other", "x").await)
        .await;
    let file = cluster.directory().join("backup").display().to_string();
    let is_saved = AtomicBool::new(false);
    let save = async {
        cluster
            .raftctl(&["snapshot", "save", "--state-only", &file])
            .await
            .expect(0, &[]);
        is_saved.store(true, Ordering::Relaxed);
    };
    let load = async {
        while !is_saved.load(Ordering::Relaxed) {
            quiet.http.append("other", "x").await;
        }
    };
    tokio::join!(save, load);
    let restored = restore_backup(&mut cluster, &file).await;
    let next = quiet.http.append("mail", "x").await;
    assert_eq!(quiet.status().await["stalled"], Value::Null);
    assert_eq!(quiet.consume(1).await, [next]);

    behind
        .wait_for(json!({"position": 0, "stalled": "OUT_OF_RANGE"}))
        .await;
    let advice = format!("raftctl consumer reset behind --start {next}");
    restored.expect(0, &[&advice]);
    let explained = cluster.raftctl(&["explain"]).await.text();
    assert!(explained.contains(&advice), "{explained}");
    let rejection = behind
        .request("POST /pull?wait=0s", Value::Null)
        .await
        .problem(410, "OUT_OF_RANGE");
    assert!(
        rejection.to_string().contains(&format!("--start {next}")),
        "{rejection}"
    );
}

/// The start `New` of a RaftConsumer is the time of its creation.
#[test_support::test]
async fn a_start_time_is_refused_only_if_operations_since_then_are_gone() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let [future, kept, gone] =
        ["future", "kept", "gone"].map(|name| ConsumerHttpClient::at(&cluster, 1, name));
    let http = kept.http.clone();
    let start_at_next_operation = async || {
        let appended = http
            .request("POST /v1/operations?subject=a", &[], "x")
            .await
            .json(200);
        json!({"start": {"time": appended["time"]}})
    };
    let before_backup = start_at_next_operation().await;
    cluster.wait_until_executed(1).await;
    let file = cluster.directory().join("backup").display().to_string();
    cluster
        .raftctl(&["snapshot", "save", "--state-only", &file])
        .await
        .expect(0, &[]);
    restore_backup(&mut cluster, &file).await;

    let future = future
        .create(json!({"start": {"time": "2200-01-01T00:00:00Z"}}))
        .await;
    let kept = kept.create(start_at_next_operation().await).await;
    assert_eq!(future.consume(1).await, [2]);
    assert_eq!(kept.consume(1).await, [2]);
    gone.request("PUT", before_backup)
        .await
        .problem(410, "OUT_OF_RANGE");
}

async fn expect_parked(consumer: &ConsumerHttpClient) {
    consumer.wait_for(json!({"parked": 1, "pending": 2})).await;
    let queue = &consumer.queues("state=parked").await[0];
    assert_eq!((&queue["subject"], &queue["index"]), (&json!("a"), &json!(3)));
}
