//! Consumers with a delivery delay.

use std::time::{Duration, SystemTime};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use raftlog_client::Options as ClientOptions;
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all, indexes, workers};

/// Log time and this process use the same clock, but read it at different moments.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(100);

fn time_of(text: &Value) -> SystemTime {
    humantime::parse_rfc3339(text.as_str().unwrap()).unwrap()
}

#[test_support::test]
async fn operations_are_scheduled_until_their_delay_has_passed() {
    let options = TestClusterConfig::quick().of(1).with_cap();
    let (cluster, consumer) = workers::start_with(options, json!({"delay": "30m"})).await;
    append_all(&consumer.http, ["a", "b", "a"]).await;
    let scheduled = json!({
        "delay": "30m", "scheduled": 3, "pending": 0, "pending_unparked": 0, "position": 0, "oldest_pending_time": null,
    });
    consumer.wait_for(scheduled.clone()).await;
    assert!(consumer.pull("wait=0s").await.is_empty());
    let first = consumer
        .http
        .get("/v1/operations?limit=1")
        .await
        .lines()
        .remove(0);
    let queue = consumer.progress("a").await;
    assert_eq!(queue["state"], "scheduled");
    assert_eq!(
        time_of(&queue["due_time"]),
        time_of(&first["time"]) + Duration::from_mins(30)
    );
    consumer
        .wait_for(json!({"next_due_time": queue["due_time"]}))
        .await;
    expect_gauge_and_retention(&cluster).await;

    // A worker needs an update for a shorter delay, and that waits for the workers of the old version.
    let worker = consumer.as_worker("new");
    let shorter = json!({"delay": "1ms"});
    worker
        .request("PUT", shorter.clone())
        .await
        .problem(409, "CONSUMER_DIFFERS");
    let updated = worker
        .request("PUT ?update=true", shorter.clone())
        .await
        .json(200);
    assert_eq!(updated["requested_delay"], "1ms");
    let pulled = worker.request("POST /pull?wait=0s", shorter.clone()).await;
    assert_eq!(pulled.json(200), json!({"leases": []}));
    consumer
        .request("PUT ?update=true", json!({"delay": null}))
        .await
        .json(200);
    consumer.wait_for(scheduled).await;

    consumer.request("PUT ?update=true", shorter).await.json(200);
    consumer
        .wait_for(json!({"scheduled": 0, "pending": 3, "requested_delay": null}))
        .await;
    let lease = consumer.lease("max=2").await;
    assert_eq!(indexes(&lease)[0], 1);

    // A longer delay applies at once, also to a queue that is open.
    worker.request("PUT", json!({"delay": "400d"})).await.json(200);
    assert!(consumer.end(&lease, json!({"action": "release"})).await);
    assert!(consumer.pull("wait=0s").await.is_empty());
    consumer.wait_for(json!({"scheduled": 3, "pending": 0})).await;
    let removed = consumer.request("PUT ?update=true", json!({"delay": "0s"})).await;
    assert_eq!(removed.json(200)["delay"], Value::Null);
    assert_eq!(consumer.consume(3).await.len(), 3);
}

/// A cap threatens scheduled operations too, although none is pending.
async fn expect_gauge_and_retention(cluster: &TestCluster) {
    let client = cluster.client(ClientOptions::default());
    eventually("a share of the retention to be used", async || {
        let status = client.get_consumer("c").await.unwrap().status.unwrap();
        (status.retention_used > 0.0)
            .then_some(())
            .ok_or(format!("{status:?}"))
    })
    .await;
    eventually("the gauge", async || {
        let metrics = http::get(cluster.replicator_http_port(1), "/metrics").await?.body;
        let has_gauge = metrics.contains("raftlog_consumer_scheduled{consumer=\"c\"} 3\n");
        has_gauge.then_some(()).ok_or(metrics)
    })
    .await;
}

#[test_support::test]
async fn a_new_leader_keeps_delays_and_pauses_and_needs_no_further_append() {
    // Longer than an election, so that the operation usually becomes due under the new leader.
    const DELAY: Duration = Duration::from_secs(5);
    let mut cluster = TestCluster::start(TestClusterConfig::with_timings("2s..3s", "100ms").of(3)).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    let [soon, late, paused] =
        ["soon", "late", "paused"].map(|name| ConsumerHttpClient::at(&cluster, others[0], name));
    let delay = format!("{}s", DELAY.as_secs());
    let soon = soon.create(json!({"start": "first", "delay": delay})).await;
    let late = late.create(json!({"start": "first", "delay": "1h"})).await;
    let paused = paused.create(json!({"start": "first"})).await;
    paused.request("POST /pause", Value::Null).await.json(200);
    let index = soon.http.append("orders/1", "placed").await;

    cluster.node(leader).kill().await;
    cluster.leader_among(&others).await;
    late.wait_for(json!({"scheduled": 1, "pending": 0})).await;
    let lease = soon.lease("").await;
    let due_time = time_of(&lease["operations"][0]["time"]) + DELAY;
    assert!(SystemTime::now() + CLOCK_TOLERANCE >= due_time, "{lease}");
    assert_eq!(indexes(&lease), [index]);

    paused.wait_for(json!({"paused": true, "pending": 1})).await;
    for consumer in [&late, &paused] {
        assert!(consumer.pull("wait=0s").await.is_empty());
    }
    paused.request("POST /resume", Value::Null).await.json(200);
    assert_eq!(paused.consume(1).await, [index]);
}
