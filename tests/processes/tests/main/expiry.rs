//! How cutoffs move: despite consumers at the second age, by the rules in a file, behind a schedule, and on a full disk.

use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::volume::{self, TestVolume};
use processes::wait::{eventually, poll};
use serde_json::json;

use crate::consumers::ConsumerHttpClient;
use crate::expired_reads::wait_until_expired;
use crate::http_api::client::TestHttpClient;

const VOLUME_MEBIBYTES: u32 = 128;
const JOB_BYTES: usize = 256 << 10;

/// Appends a job that cannot be compressed.
async fn append_noise(client: &TestHttpClient) -> Result<(), String> {
    let mut noise = vec![0_u8; JOB_BYTES];
    rand::fill(&mut noise[..]);
    let response = client
        .request("POST /v1/operations?subject=jobs/1", &[], noise)
        .await;
    (response.status == 200)
        .then_some(())
        .ok_or_else(|| format!("{response:?}"))
}

fn with_rules(rules: &[&str]) -> TestClusterConfig {
    let flags = [&["--expire-grace=0s"], rules].concat();
    TestClusterConfig::quick().of(1).with_node_flags(&flags)
}

#[test_support::test]
async fn consumer_without_workers_holds_back_one_rule_and_loses_operations_to_the_other() {
    let cluster = TestCluster::start(with_rules(&["--expire=jobs/=1s", "--expire=metrics/=1s..1s"])).await;
    let client = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&client, "idle")
        .create(json!({"start": "first"}))
        .await;
    let job = client.append("jobs/secret", "x").await;
    client.append("metrics/1", "x").await;
    let last = client.append("metrics/1", "x").await;
    wait_until_expired(&client, last).await;
    let status = cluster
        .wait_for(1, "a hold that is longer than the age", |status| {
            let mut prefixes = status.expiry.iter().flat_map(|expiry| &expiry.prefixes);
            let hold = prefixes.next().and_then(|jobs| jobs.hold.as_ref());
            hold.is_some_and(|hold| hold.index == job && hold.held_milliseconds > 1_000)
                && prefixes.any(|metrics| metrics.expired_through == last)
        })
        .await;
    assert!(!format!("{status:?}").contains("secret"));
    let explained = cluster.raftctl(&["explain"]).await.text();
    assert!(explained.contains("Consumer idle holds back"), "{explained}");
    for (port, line) in [
        (
            cluster.http_port(1),
            format!("raftlog_node_expiry_cutoff_index{{prefix=\"metrics/\"}} {last}\n"),
        ),
        (
            cluster.replicator_http_port(1),
            "raftlog_replicator_expired_unfinished_operations_total 2\n".to_owned(),
        ),
    ] {
        eventually(&line, async || {
            let metrics = http::get(port, "/metrics").await?.body;
            metrics.contains(&line).then_some(()).ok_or(metrics)
        })
        .await;
    }
    assert_eq!(consumer.consume(1).await, [job]);
    wait_until_expired(&client, job).await;
}

#[test_support::test]
async fn rules_follow_their_file_and_a_reminder_that_keeps_settings_is_named() {
    let mut cluster = TestCluster::prepare(with_rules(&[])).await;
    let file = cluster.directory().join("rules");
    let write = |rules: &str| {
        let next = file.with_extension("next");
        std::fs::write(&next, rules).unwrap();
        std::fs::rename(&next, &file).unwrap();
    };
    write("jobs/=1s\norders/=1s\n");
    cluster
        .node(1)
        .add_argument(&format!("--expire-file={}", file.display()));
    cluster.start_all();
    cluster.wait_until_ready().await;
    let client = TestHttpClient::at(cluster.address(1));
    for query in [
        "subject=jobs/1&name=reminder&after=300d",
        "subject=jobs/2&name=soon&after=1ms",
    ] {
        let line = format!("PUT /v1/schedules?{query}");
        client.request(&line, &[], "data").await.json(200);
    }
    let wait_for_text = async |command: &[&str], parts: &[&str]| {
        eventually(&format!("{parts:?}"), async || {
            let text = cluster.raftctl(command).await.text();
            parts
                .iter()
                .all(|part| text.contains(part))
                .then_some(())
                .ok_or(text)
        })
        .await;
    };
    wait_for_text(&["expiry", "status"], &["A pending schedule", "jobs/1#reminder"]).await;
    wait_for_text(&["explain"], &["stay readable"]).await;

    write("jobs/=1");
    wait_for_text(&["explain"], &["--expire-file", "a unit"]).await;
    let order = client.append("orders/1", "placed").await;
    write("jobs/=1s");
    wait_until_expired(&client, client.append("jobs/3", "x").await).await;
    assert_eq!(client.get(&format!("/v1/operations/{order}")).await.status, 200);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn full_disk_heals_once_the_consumer_has_finished() {
    let volumes = TestVolume::mount_each(1, VOLUME_MEBIBYTES);
    let cluster = TestCluster::start(TestClusterConfig {
        volumes: volume::directories(&volumes),
        ..with_rules(&["--expire=jobs/=1s"])
    })
    .await;
    let client = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&client, "late")
        .create(json!({"start": "first", "prefixes": ["jobs/"]}))
        .await;
    let order = client.append("orders/1", "placed").await;
    let append_job = async || append_noise(&client).await;
    // A disk is also full for a moment before a compaction.
    let mut jobs = 0;
    while poll(Duration::from_secs(5), Duration::from_millis(200), append_job)
        .await
        .is_ok()
    {
        jobs += 1;
    }
    assert!(cluster.status(1).await.unwrap().disk_full);
    consumer.consume(jobs).await;
    for _ in 0..jobs / 2 {
        eventually("space for another job", append_job).await;
    }
    assert_eq!(client.get(&format!("/v1/operations/{order}")).await.status, 200);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn full_replicator_heals_far_behind_its_node() {
    // They take more than the replicator's memory and reserves together.
    const JOBS: usize = 200;
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::prepare(with_rules(&["--expire=jobs/=1s"])).await;
    let usual = cluster.replicator(1).directory().display().to_string();
    let separate = volume.path().join("replicator").display().to_string();
    cluster
        .replicator(1)
        .change_arguments(|argument| argument.replace(&usual, &separate));
    cluster.start_all();
    cluster.wait_until_ready().await;
    let client = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&client, "late")
        .create(json!({"start": "first", "prefixes": ["jobs/"]}))
        .await;
    let append_jobs_and_order = async || {
        for _ in 0..JOBS {
            eventually("space for a job", async || append_noise(&client).await).await;
        }
        client.append("orders/1", "placed").await
    };
    let stored = append_jobs_and_order().await;
    cluster.wait_until_executed(stored).await;
    cluster.replicator(1).terminate().await;
    let behind = append_jobs_and_order().await;
    volume.fill(1 << 20);
    cluster.replicator(1).start();
    cluster
        .wait_for(1, "a full disk", |status| status.disk_full)
        .await;

    consumer.consume(2 * JOBS).await;
    wait_until_expired(&client, behind - 1).await;
    eventually("space for another job", async || append_noise(&client).await).await;
    for order in [stored, behind] {
        assert_eq!(client.get(&format!("/v1/operations/{order}")).await.status, 200);
    }
}
