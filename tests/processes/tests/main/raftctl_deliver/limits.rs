//! Limits and postponements, from the HTTP API through `consumer` and `explain` to `deliver`.

use serde_json::json;

use super::{MockHttpDeliveryEndpoint, deliver, stop};
use crate::consumers::{append_all, workers};

#[test_support::test]
async fn limits_and_postponements_are_set_and_explained() {
    let (cluster, consumer) = workers::start(json!({"max_attempts": 1})).await;
    let run = async |line: &str| cluster.raftctl(&line.split(' ').collect::<Vec<_>>()).await;
    append_all(&consumer.http, ["a"]).await;
    run("consumer add c --max-leases 1 --max-rate 1000/s")
        .await
        .expect(0, &[]);
    for (line, body, part) in [
        ("PUT", json!({"max_rate": 100}), "100/s, 30/m or 1000/h"),
        ("PUT", json!({"max_leases": -1}), "or 0 for no limit"),
        (
            "POST /ack",
            json!({"acks": [{"token": "t", "action": "postpone"}]}),
            "needs a delay",
        ),
    ] {
        let problem = consumer.request(line, body).await.json(400).to_string();
        assert!(problem.contains(part), "{problem}");
    }
    let first = consumer.lease("leases=9").await;
    assert!(
        consumer
            .end(&first, json!({"action": "postpone", "delay": "0s"}))
            .await
    );
    let again = consumer.lease("leases=9").await;
    assert_eq!(again["postponements"], 1);
    assert!(
        consumer
            .end(&again, json!({"action": "postpone", "delay": "24h"}))
            .await
    );
    append_all(&consumer.http, ["b", "c"]).await;
    let second = consumer.lease("leases=9").await;
    let expected = json!({"max_rate": "1000/s", "limited_by": "max_leases", "postponed": 1, "failing": 0, "pending_runnable": 1});
    consumer.wait_for(expected).await;
    let time = consumer.queues("state=waiting").await[0]["next_attempt_time"].take();
    for line in [
        "consumer queues c",
        "consumer show c",
        "explain",
        "explain --subject a",
    ] {
        run(line).await.expect(0, &["postponed", time.as_str().unwrap()]);
    }
    run("explain --subject c")
        .await
        .expect(0, &["limited by max_leases 1"]);

    // With one attempt, a nack would park these queues.
    assert!(consumer.end(&second, json!({"action": "release"})).await);
    let endpoint = MockHttpDeliveryEndpoint::start(|_| std::future::ready((429, "300", String::new()))).await;
    let flags = "c --max-rate 1000/s --restore-settings";
    let mut process = deliver(
        &cluster,
        &format!("{flags} --http-url http://{}/", endpoint.address),
    );
    consumer
        .wait_for(json!({"postponed": 3, "failing": 0, "parked": 0, "max_leases": 1}))
        .await;
    run("consumer add c --max-leases 2 --max-rate 0/s")
        .await
        .expect(0, &[]);
    consumer
        .wait_for(json!({"max_rate": "1000/s", "max_leases": 2}))
        .await;
    stop(&mut process).await;
}
