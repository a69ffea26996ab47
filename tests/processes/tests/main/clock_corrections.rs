//! Schedules, delays and expiry after the clock was set.

use std::time::{Duration, SystemTime};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use serde_json::json;
use test_support::requirements;

use crate::http_api::client::TestHttpClient;

async fn set(client: &TestHttpClient, subject: &str, time: &str) {
    let line = format!("PUT /v1/schedules?subject={subject}&name=due&{time}");
    client.request(&line, &[], "x").await.json(200);
}

async fn count(client: &TestHttpClient, subject: &str) -> usize {
    let response = client.get(&format!("/v1/operations?subject={subject}")).await;
    response.lines().len()
}

/// Waits until a new schedule has fired and a new event has expired, and checks that no wait of an hour has ended.
async fn assert_only_short_waits_end(client: &TestHttpClient, control: &str) {
    set(client, control, "after=1ms").await;
    client.append("short/1", "x").await;
    eventually("the short waits", async || {
        let counts = [count(client, control).await, count(client, "short/1").await];
        (counts == [1, 0]).then_some(()).ok_or(format!("{counts:?}"))
    })
    .await;
    assert_eq!(
        [count(client, "early").await, count(client, "long/1").await],
        [0, 1]
    );
    let pulled = client
        .request("POST /v1/consumers/late/pull?wait=200ms", &[], "")
        .await;
    assert_eq!(pulled.json(200)["leases"], json!([]));
}

#[test_support::test]
async fn no_wait_ends_early_after_the_clock_was_set_forward_or_back() {
    let library = requirements::faketime();
    let flags = ["--expire=long/=1h..1h", "--expire=short/=1s", "--expire-grace=0s"];
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1).with_node_flags(&flags)).await;
    let clock = cluster.directory().join("clock");
    let set_clock = |offset: &str| {
        let aside = clock.with_extension("new");
        std::fs::write(&aside, offset).unwrap();
        std::fs::rename(aside, &clock).unwrap();
    };
    set_clock("+0");
    cluster.node(1).launch_with(vec![
        "env".to_owned(),
        format!("LD_PRELOAD={library}"),
        format!("FAKETIME_TIMESTAMP_FILE={}", clock.display()),
        "FAKETIME_NO_CACHE=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
    ]);
    cluster.start_all();
    cluster.wait_until_ready().await;
    let client = TestHttpClient::at(cluster.address(1));
    let settings = json!({"prefixes": ["long/"], "start": "first", "delay": "1h"});
    let headers = [("content-type", "application/json")];
    let declared = client.request("PUT /v1/consumers/late", &headers, settings.to_string());
    declared.await.json(201);

    set_clock("+2h");
    let file = cluster.node(1).directory().join("clock-jumps");
    eventually("the node to store the jump", async || {
        file.exists().then_some(()).ok_or("no file".to_owned())
    })
    .await;
    set(&client, "early", "after=1h").await;
    client.append("long/1", "x").await;
    // The log time follows the clock at a restart.
    cluster.node(1).kill().await;
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    let client = TestHttpClient::at(cluster.address(1));
    assert_only_short_waits_end(&client, "forward").await;

    set_clock("+0");
    let is_ahead = |status: &raftlog_proto::v1::NodeStatus| status.log_time_offset_micros > Some(60_000_000);
    cluster.wait_for(1, "the log to be ahead", is_ahead).await;
    let date = humantime::format_rfc3339(SystemTime::now() + Duration::from_hours(1));
    set(&client, "early", &format!("at={date}")).await;
    assert_only_short_waits_end(&client, "back").await;
}
