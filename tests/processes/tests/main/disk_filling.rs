//! The way of a cluster without flags to a full disk: the warning before it, and what still works afterwards.

use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::volume::{self, TestVolume};
use processes::wait::{eventually, holds_for, poll};
use serde_json::{Value, json};

use crate::consumers::ConsumerHttpClient;
use crate::expired_reads::wait_until_expired;
use crate::http_api::client::{TestHttpClient, metric};

const VOLUME_MEBIBYTES: u32 = 64;
const JOB_BYTES: usize = 256 << 10;
/// The time between two jobs of a steady writer, which fills a volume within half a minute.
const PACE: Duration = Duration::from_millis(100);

/// Appends a job that cannot be compressed, and returns its index.
async fn append_job(client: &TestHttpClient) -> Result<u64, String> {
    let mut noise = vec![0_u8; JOB_BYTES];
    rand::fill(&mut noise[..]);
    let response = client
        .request("POST /v1/operations?subject=jobs/1", &[], noise)
        .await;
    if response.status != 200 {
        return Err(format!("{response:?}"));
    }
    Ok(response.json(200)["index"].as_u64().expect("an index"))
}

/// Appends jobs until they stay refused, and returns their indexes. A disk is also full for a moment before a compaction.
async fn append_until_full(client: &TestHttpClient) -> Vec<u64> {
    let mut jobs = Vec::new();
    loop {
        match poll(Duration::from_secs(5), PACE, async || append_job(client).await).await {
            Ok(index) => jobs.push(index),
            Err(refusal) if refusal.contains("DISK_FULL") => return jobs,
            Err(refusal) => panic!("after {} jobs: {refusal}", jobs.len()),
        }
    }
}

async fn status_page(cluster: &TestCluster) -> Result<Value, String> {
    let page = http::get(cluster.http_port(1), "/status").await?;
    serde_json::from_str(&page.body).map_err(|error| error.to_string())
}

/// Appends jobs steadily until the forecast for the replicator has a time, and returns the status page.
async fn append_until_forecast(cluster: &TestCluster, client: &TestHttpClient) -> Value {
    let mut rhythm = tokio::time::interval(PACE);
    rhythm.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rhythm.tick().await;
        let appended = append_job(client).await;
        let page = status_page(cluster).await.unwrap();
        assert!(appended.is_ok(), "no warning before {appended:?}: {page}");
        if page["replicator_volume"]["seconds_left"].is_u64() {
            return page;
        }
    }
}

async fn start_on(volume: &TestVolume, options: TestClusterConfig) -> (TestCluster, TestHttpClient) {
    let volumes = [(1, volume.path().to_owned())].into();
    let cluster = TestCluster::start(TestClusterConfig {
        volumes,
        ..options.of(1)
    })
    .await;
    let client = TestHttpClient::at(cluster.address(1));
    (cluster, client)
}

#[test_support::test]
async fn health_warns_early_and_a_full_disk_refuses_only_appends() {
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let (cluster, client) = start_on(&volume, TestClusterConfig::quick()).await;
    let consumer = ConsumerHttpClient::new(&client, "billing")
        .create(json!({"start": "first", "prefixes": ["orders/"]}))
        .await;
    let order = client.append("orders/1", "placed").await;
    cluster
        .raftctl(&["explain"])
        .await
        .expect(0, &["Nothing is wrong"]);

    let page = append_until_forecast(&cluster, &client).await;
    assert!(
        page["replicator_volume"]["usable_bytes"].as_u64() > Some(10 << 20),
        "{page}"
    );
    let warning = [
        "will be full in about",
        "at the present rate",
        "grow",
        "expire",
        "cap",
    ];
    cluster.raftctl(&["health", "--wait"]).await.expect(0, &warning);
    cluster
        .raftctl(&["explain"])
        .await
        .expect(1, &["--expire", "--retain-bytes"]);
    assert_eq!(metric(&cluster, 1, "raftlog_node_disk_filling").await, 1);
    assert_eq!(cluster.readiness(1).await.unwrap().status, 200);

    append_until_full(&client).await;
    cluster.raftctl(&["health"]).await.expect(1, &["is full"]);
    assert_eq!(client.get(&format!("/v1/operations/{order}")).await.status, 200);
    assert_eq!(consumer.consume(1).await, [order]);

    volume.resize(4 * VOLUME_MEBIBYTES);
    eventually("space for a job", async || append_job(&client).await).await;
    eventually("the end of the warning", async || {
        let explained = cluster.raftctl(&["explain"]).await.text();
        (!explained.contains("The disk")).then_some(()).ok_or(explained)
    })
    .await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn expiry_frees_the_full_disks_of_three_members() {
    let volumes = TestVolume::mount_each(3, VOLUME_MEBIBYTES);
    let options = TestClusterConfig::with_timings("2s..4s", "100ms").of(3);
    let cluster = TestCluster::start(TestClusterConfig {
        volumes: volume::directories(&volumes),
        ..options.with_node_flags(&["--expire=jobs/=1s", "--expire-grace=0s"])
    })
    .await;
    let client = TestHttpClient::at(cluster.address(1));
    let consumer = ConsumerHttpClient::new(&client, "late")
        .create(json!({"start": "first", "prefixes": ["jobs/"]}))
        .await;
    let order = client.append("orders/1", "placed").await;
    let jobs = append_until_full(&client).await;
    assert_eq!(client.get(&format!("/v1/operations/{order}")).await.status, 200);
    // Full leaders transfer leadership at any moment, which loses leases and acknowledgements. So the worker stays to the end.
    let mut delivered = Vec::new();
    let worker = async {
        loop {
            let pull = async || {
                let pulled = consumer
                    .request("POST /pull?leases=100&max=100&wait=1s", Value::Null)
                    .await;
                (pulled.status == 200)
                    .then(|| pulled.json(200))
                    .ok_or(format!("{pulled:?}"))
            };
            for lease in eventually("a leader", pull).await["leases"].as_array().unwrap() {
                delivered.extend(crate::consumers::indexes(lease));
                consumer
                    .request("POST /ack", json!({"acks": [{"token": lease["token"]}]}))
                    .await;
            }
        }
    };
    let writer = async {
        wait_until_expired(&client, jobs[0]).await;
        for _ in 0..jobs.len() / 4 {
            eventually("space for another job", async || append_job(&client).await).await;
        }
    };
    tokio::select! {
        () = worker => {}
        () = writer => {}
    }
    assert!(delivered.contains(&jobs[0]), "{delivered:?}");
}

#[test_support::test]
async fn volume_of_a_replicator_is_reported_also_right_after_a_restart() {
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let usual = cluster.replicator(1).directory().display().to_string();
    let separate = volume.path().join("replicator").display().to_string();
    cluster
        .replicator(1)
        .change_arguments(|argument| argument.replace(&usual, &separate));
    cluster.start_all();
    cluster.wait_until_ready().await;
    let page = append_until_forecast(&cluster, &TestHttpClient::at(cluster.address(1))).await;
    assert_eq!(page["volume"]["filling"], false, "{page}");

    cluster.kill_all().await;
    let free_bytes = page["replicator_volume"]["usable_bytes"].as_u64().unwrap();
    let others = vec![1_u8; usize::try_from(free_bytes).unwrap() - (4 << 20)];
    std::fs::write(volume.path().join("others"), others).unwrap();
    cluster.start_all();
    eventually("the warning", async || {
        let health = cluster.raftctl(&["health"]).await.text();
        let is_warned =
            health.starts_with("healthy") && health.contains("the replicator of node 1 is nearly full");
        is_warned.then_some(()).ok_or(health)
    })
    .await;
}

#[test_support::test]
async fn member_with_a_cap_gets_no_warning() {
    let volume = TestVolume::mount(VOLUME_MEBIBYTES);
    let (cluster, client) = start_on(&volume, TestClusterConfig::quick().with_cap()).await;
    holds_for(Duration::from_secs(8), "no warning", async || {
        for _ in 0..4 {
            eventually("a job", async || append_job(&client).await).await;
        }
        let page = status_page(&cluster).await?;
        let is_warned = page["volume"]["filling"] == true || page["replicator_volume"]["filling"] == true;
        (!is_warned).then_some(()).ok_or(page.to_string())
    })
    .await;
}
