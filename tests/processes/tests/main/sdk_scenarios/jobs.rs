//! Postponements, and the limits for all workers together.

use std::time::Duration;

use processes::wait::eventually;
use raftlog_client::consumer::{ConsumerLimit, QueueState};
use serde_json::{Value, json};

use super::assert_has;
use super::workers::SdkConsumerWorkerFixture;

pub(super) async fn run_scenarios(stage: &SdkConsumerWorkerFixture) {
    postponements(&stage.only("postpone")).await;
    limits(&stage.only("limits")).await;
}

async fn postponements(stage: &SdkConsumerWorkerFixture) {
    let (first, appended) = stage.append("postpone", "aa").await;
    let running = stage.start_with("postpone", "postpone", &json!({}));
    for (index, postponements, outcome) in [
        (first, 0, "yield"),
        (first, 1, "yield"),
        (first, 2, "ack"),
        (first + 1, 0, "postpone"),
    ] {
        let delivery = stage.expect(index, 1).await;
        assert_has(&delivery, &json!({"postponements": postponements}));
        stage.finish(&delivery, outcome).await;
    }
    let queue = stage
        .wait_for_queue("postpone", first + 1, QueueState::Waiting)
        .await;
    assert!(queue.postponed && queue.attempts == 0, "{queue:?}");
    let wait = Duration::from_micros(queue.next_attempt_time_micros - appended);
    assert!(
        wait.abs_diff(Duration::from_hours(24)) < Duration::from_hours(1),
        "{wait:?}"
    );
    let ended = stage.stop("postpone", running).await;
    assert_not_warned(&ended, "has failed");
    // The SDKs of the last release would say so if the response did not confirm the postponement.
    assert_not_warned(&ended, "cannot postpone");
}

async fn limits(stage: &SdkConsumerWorkerFixture) {
    let rejected = stage
        .start_with("limits", "wrong", &json!({"max_rate": "fast"}))
        .await
        .unwrap();
    assert!(rejected["message"].to_string().contains("100/s"), "{rejected}");

    let (first, _) = stage.append("limits", "ab").await;
    let declared = json!({"concurrency": 4, "max_leases": 1, "max_rate": "100/s"});
    let limited = stage.start_with("limits", "limited", &declared);
    stage.expect(first, 1).await;
    let unaware = stage.start_with("limits", "unaware", &json!({}));
    stage.wait_for_pulls("limits", 2).await;
    let settings = eventually("the limit to hold the other subject back", async || {
        let consumer = stage.client.get_consumer("limits").await.unwrap();
        let status = consumer.status.unwrap();
        match (status.leased, status.limited_by()) {
            (1, ConsumerLimit::MaxLeases) => Ok(consumer.settings.unwrap()),
            _ => Err(format!("{status:?}")),
        }
    })
    .await;
    assert_eq!((settings.max_leases(), settings.max_rate()), (1, "100/s"));

    let free = stage.start_with("limits", "free", &json!({"max_leases": 0}));
    stage.expect(first + 1, 1).await;
    for (worker, running) in [("free", free), ("unaware", unaware), ("limited", limited)] {
        stage.stop(worker, running).await;
    }
}

/// The Rust driver has no log: that SDK tests its own.
#[track_caller]
fn assert_not_warned(ended: &Value, words: &str) {
    if let Some(warnings) = ended.get("warnings") {
        assert!(!warnings.to_string().contains(words), "{ended}");
    }
}
