//! An owner pauses a consumer, has a subject delivered again, and asks how far the consumers are with a subject.

use serde_json::{Value, json};

use super::workers::start;
use super::{ConsumerHttpClient, append_all, indexes};

#[test_support::test]
async fn a_pause_lets_leases_finish_and_lasts_until_it_is_resumed() {
    let (mut cluster, consumer) = start(json!({})).await;
    append_all(&consumer.http, ["a", "b"]).await;
    let running = consumer.lease("").await;
    for (line, body) in [
        ("POST /pause", Value::Null),
        ("POST /pause", json!({})),
        ("PUT ?update=true", json!({"max_attempts": 9})),
    ] {
        assert_eq!(
            consumer.request(line, body).await.json(200)["paused"],
            true,
            "{line}"
        );
    }
    assert!(consumer.end(&running, json!({"action": "extend"})).await);
    assert!(consumer.end(&running, json!({})).await);
    assert!(consumer.pull("wait=0s").await.is_empty());
    consumer
        .wait_for(json!({"pending": 1, "pending_unparked": 0}))
        .await;

    let pull = consumer.waiting_pull().await;
    let resumed = consumer.request("POST /resume", Value::Null).await;
    assert_eq!(resumed.json(200)["paused"], false);
    assert_eq!(indexes(&pull.await.unwrap().json(200)["leases"][0]), [2]);
    let node = cluster.node(1).process();
    for words in [
        "Audit: PauseConsumer of c from",
        "Audit: ResumeConsumer of c from",
    ] {
        let is_audit = |line: &str| line.contains(words);
        node.wait_for_line_after(0, words, is_audit).await;
    }
}

#[test_support::test]
async fn a_redelivery_waits_for_the_running_lease_and_survives_a_crash() {
    let (mut cluster, consumer) = start(json!({})).await;
    let redeliver = async |from: u64| {
        let body = json!({"subject": "a", "from": from});
        consumer.request("POST /redeliver", body).await.json(200)
    };
    append_all(&consumer.http, ["a", "b", "a", "a"]).await;
    consumer.consume(4).await;
    assert_eq!(redeliver(2).await, json!({"queues": 1}));
    assert_eq!(redeliver(4).await, json!({"queues": 0}), "it skips nothing");
    let running = consumer.lease("").await;
    assert_eq!(indexes(&running), [3]);
    assert_eq!(redeliver(1).await, json!({"queues": 1}));
    assert!(consumer.pull("wait=0s").await.is_empty());
    assert!(consumer.end(&running, json!({})).await);
    assert_eq!(consumer.consume(3).await, [1, 3, 4]);
    let is_audit = |line: &str| {
        line.contains("Audit: Redeliver of c from") && line.contains(r#", subject "a" from index 2"#)
    };
    let node = cluster.node(1).process();
    node.wait_for_line_after(0, "the audit line", is_audit).await;

    assert_eq!(redeliver(3).await, json!({"queues": 1}));
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    consumer.wait_for(json!({"pending": 2})).await;
    assert_eq!(consumer.consume(2).await, [3, 4]);

    let ordered = ConsumerHttpClient::new(&consumer.http, "ordered")
        .create(json!({"start": "new", "order": "log"}))
        .await;
    let rejected = ordered
        .request("POST /redeliver", json!({"subject": "a", "from": 1}))
        .await;
    rejected.problem(400, "INVALID_REQUEST");
}

#[test_support::test]
async fn a_subject_shows_its_state_in_each_consumer_that_has_it() {
    let (_cluster, consumer) = start(json!({"prefixes": ["orders/"]})).await;
    let worker = consumer.as_worker("pod-1");
    let expect = async |members: Value| {
        let mut expected = json!({
            "index": 2, "attempts": 0, "error": "", "worker": null, "due_time": null, "out_of_range": false,
            "postponed": false, "postponements": 0, "next_attempt_time": null,
        });
        for (name, value) in members.as_object().unwrap() {
            expected[name] = value.clone();
        }
        let mut progress = consumer.progress("orders/42").await;
        assert_eq!(
            progress["next_attempt_time"].take().is_string(),
            expected["state"] == "waiting"
        );
        assert_eq!(progress, expected);
    };
    append_all(&consumer.http, ["users/1", "orders/42"]).await;
    let of_others = consumer.http.get("/v1/consumers?subject=users/1").await;
    assert_eq!(of_others.json(200), json!({"consumers": []}));
    expect(json!({"state": "behind"})).await;
    for (state, response) in [
        (
            "waiting",
            json!({"action": "nack", "error": "no stock", "delay": "1h"}),
        ),
        ("parked", json!({"action": "park", "error": "no stock"})),
    ] {
        let lease = worker.lease("").await;
        expect(json!({"state": "leased", "worker": "pod-1"})).await;
        assert!(worker.end(&lease, response).await);
        expect(json!({"state": state, "attempts": 1, "error": "no stock", "worker": "pod-1"})).await;
        consumer
            .request("POST /retry", json!({"all": true}))
            .await
            .json(200);
        expect(json!({"state": "ready"})).await;
    }
    assert_eq!(worker.consume(1).await, [2]);
    expect(json!({"state": "done", "index": null})).await;
    for parameters in ["subject=%0A", "subject=a&subject=b"] {
        let rejected = consumer.http.get(&format!("/v1/consumers?{parameters}")).await;
        rejected.problem(400, "INVALID_REQUEST");
    }
}
