//! A consumer's delay, its pause, a redelivery, and the response about one subject.

use std::time::Duration;

use processes::wait::{WAIT_TIMEOUT, eventually};
use serde_json::{Value, json};

use super::assert_has;
use super::workers::SdkConsumerWorkerFixture;

/// Its milliseconds do not fit into 32 bits.
const YEAR: Duration = Duration::from_hours(365 * 24);

pub(super) async fn run_scenarios(stage: &SdkConsumerWorkerFixture) {
    long_delay(&stage.only("later")).await;
    pause_and_redelivery(&stage.only("steer")).await;
}

async fn long_delay(stage: &SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("later", "a").await;
    let long = stage.start_with("later", "long", &json!({"delay_ms": YEAR.as_millis()}));
    stage.wait_for_pulls("later", 1).await;
    // This worker accepts the longer delay, which stays for the other.
    let short = stage.start_with("later", "short", &json!({"delay_ms": 0, "update": true}));
    stage.wait_for_pulls("later", 2).await;
    let status = stage.client.get_consumer("later").await.unwrap().status.unwrap();
    assert_eq!(status.requested_delay_milliseconds, Some(0));
    let scheduled = json!([{"name": "later", "state": "scheduled", "index": first, "scheduled": 1}]);
    wait_for_progress(stage, "later", &scheduled).await;
    stage.stop("short", short).await;
    stage.stop("long", long).await;
}

async fn pause_and_redelivery(stage: &SdkConsumerWorkerFixture) {
    let progress =
        |state: &str, index: u64| json!([{"name": "steer", "state": state, "index": index, "scheduled": 0}]);
    let (first, _) = stage.append("steer", "a").await;
    let running = stage.start_with("steer", "steer", &json!({"delay_ms": 100}));
    stage.finish(&stage.delivery_of(first).await, "ack").await;
    wait_for_progress(stage, "steer", &progress("done", 0)).await;

    assert_has(
        &call_consumer(stage, "pause", "steer", first).await,
        &json!({"paused": true}),
    );
    let redelivered = call_consumer(stage, "redeliver", "steer", first).await;
    // The count is 0 after a repeated attempt.
    assert!(redelivered["queues"].is_u64(), "{redelivered}");
    wait_for_progress(stage, "steer", &progress("ready", first)).await;
    assert_has(
        &call_consumer(stage, "resume", "steer", first).await,
        &json!({"paused": false}),
    );
    stage.delivery_of(first).await;
    stage.stop("steer", running).await;
}

/// Makes a call about a consumer and its subject `CONSUMER/a`. Only a redelivery uses `from`.
async fn call_consumer(stage: &SdkConsumerWorkerFixture, call: &str, consumer: &str, from: u64) -> Value {
    let call = json!({"call": call, "name": consumer, "subject": format!("{consumer}/a"), "from": from});
    stage.driver.call(call, WAIT_TIMEOUT).await
}

async fn wait_for_progress(stage: &SdkConsumerWorkerFixture, consumer: &str, expected: &Value) {
    eventually(&expected.to_string(), async || {
        let response = call_consumer(stage, "explain", consumer, 0).await;
        if response["consumers"] == *expected {
            Ok(())
        } else {
            Err(response.to_string())
        }
    })
    .await;
}
