//! Tests of the actions that follow from the responses of an endpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use raftlog_client::NewOperation;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{
    MockHttpDeliveryEndpoint, RecordedHttpDeliveryRequest, append_rounds, deliver, status, stop,
    wait_for_status, wait_until_declared,
};
use crate::consumers::ConsumerHttpClient;
use crate::delivery::append;
use crate::http_api::client::TestHttpClient;

#[test_support::test]
async fn the_answers_of_an_endpoint_decide_and_copies_share_the_work() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    failures_stay_in_their_queue_and_show_no_secret(&cluster).await;
    single_operations_decide_after_a_rejected_batch(&cluster).await;
    two_copies_share_the_work(&cluster).await;
    a_cloud_event_comes_out_as_it_went_in(&cluster).await;
}

async fn failures_stay_in_their_queue_and_show_no_secret(cluster: &TestCluster) {
    const SIGNING: &str = "c2lnbmluZyBzZWNyZXQgb2YgMjQgYnku";
    let secrets = [
        "pw1",
        "path-token",
        "qk2",
        "hv3",
        "bearer-token",
        SIGNING,
        "YW5uOnB3MQ",
    ];
    let was_busy = Arc::new(AtomicBool::new(false));
    let endpoint = MockHttpDeliveryEndpoint::start(move |request: RecordedHttpDeliveryRequest| {
        let echo = format!(
            "no customer; {} pw1 YW5uOnB3MQ== {} {} {SIGNING}",
            request.uri,
            request.header("x-key"),
            request.header("authorization")
        );
        std::future::ready(match request.header("ce-subject") {
            "a/rejected" => (422, "", echo),
            "a/failing" => (500, "", echo),
            "a/busy" if !was_busy.swap(true, Relaxed) => (429, "2", echo),
            _ => status(200),
        })
    })
    .await;
    let subjects = [
        "a/rejected",
        "a/failing",
        "a/busy",
        "a/fine",
        "other",
        "a/rejected",
        "a/busy",
    ];
    let first = append(
        cluster,
        subjects.map(|subject| NewOperation::new("x").subject(subject)),
    )
    .await;
    let directory = cluster.directory().display();
    let port = cluster.spare_port(0);
    let flags = format!(
        "a --prefix a/ --start first --http-url http://ann:pw1@{}/path-token?key=qk2 --http-headers {directory}/headers \
         --http-token-file {directory}/token --http-signing-secret-file {directory}/signing --retry-backoff 10ms..20ms \
         --attempts-max 3 --max-leases 8 --consumer-attempt-timeout 1h --http-listen 127.0.0.1:{port}",
        endpoint.address
    );
    let mut process = deliver(cluster, &flags);
    wait_for_status(port, json!({"/problem/reason": "INVALID_FILE"})).await;
    let signing = format!("whsec_{SIGNING}");
    for (name, contents) in [
        ("headers", "X-Key: hv3"),
        ("token", "bearer-token"),
        ("signing", &signing),
    ] {
        std::fs::write(cluster.directory().join(name), contents).unwrap();
    }
    let expected = json!({"/problem": null, "/figures/parked": 2, "/figures/pending": 3, "/delivered": 3, "/failed_attempts": 5});
    let shown = wait_for_status(port, expected).await.to_string();
    assert!(!shown.contains("customer") && !shown.contains("a/"), "{shown}");

    let accepted = json!(endpoint.accepted());
    assert_eq!(
        accepted,
        json!({"a/busy": [first + 2, first + 6], "a/fine": [first + 3]})
    );
    assert_eq!(
        [422, 500].map(|code| endpoint.requests_with_status(code).len()),
        [1, 3]
    );
    let busy = &endpoint.requests_with_status(429)[0];
    let again = endpoint
        .requests_with_status(200)
        .into_iter()
        .find(|it| it.index() == busy.index())
        .unwrap();
    assert!(again.at - busy.at >= Duration::from_secs(2));
    assert_eq!(again.header("idempotency-key"), busy.header("ce-id"));

    ConsumerHttpClient::at(cluster, 1, "a")
        .wait_for(json!({"max_leases": 8, "attempt_timeout": "1h"}))
        .await;
    let queues = ConsumerHttpClient::at(cluster, 1, "a")
        .queues("state=parked")
        .await;
    let error = queues[0]["error"].as_str().unwrap();
    assert!(
        error.starts_with("422 Unprocessable Entity: no customer; /[hidden]"),
        "{queues}"
    );
    let metrics = http::get(port, "/metrics").await.unwrap().body;
    for line in [
        "\nraftlog_deliver_pending_operations{consumer=\"a\"} 3\n",
        "\nraftlog_deliver_queues{consumer=\"a\",state=\"parked\"} 2\n",
        "\nraftlog_deliver_oldest_pending_age_seconds{consumer=\"a\"} ",
        "\nraftlog_deliver_operations_total 3\n",
    ] {
        assert!(metrics.contains(line), "no {line} in {metrics}");
    }
    let log = stop(&mut process).await;
    assert!(
        log.contains(&format!("operation {first} is parked: {error}")),
        "{log}"
    );
    let all = format!("{log} {queues} {shown} {metrics}");
    assert!(!secrets.iter().any(|secret| all.contains(secret)), "{all}");
}

async fn single_operations_decide_after_a_rejected_batch(cluster: &TestCluster) {
    let events =
        |request: &RecordedHttpDeliveryRequest| serde_json::from_slice::<Vec<Value>>(&request.body).unwrap();
    let endpoint = MockHttpDeliveryEndpoint::start(move |request| async move {
        let is_bad = events(&request).iter().any(|event| event["type"] == "bad");
        status(if is_bad { 400 } else { 200 })
    })
    .await;
    let kinds = ["good", "good", "good", "good", "bad", "good"];
    let operations = kinds.map(|kind| NewOperation::new("x").subject("b").header("type", kind));
    let first = append(cluster, operations).await;
    let flags = format!(
        "b --subject b --start {first} --batch 3 --http-url http://{}",
        endpoint.address
    );
    let mut process = deliver(cluster, &flags);
    wait_until_declared(&mut process).await;
    ConsumerHttpClient::at(cluster, 1, "b")
        .wait_for(json!({"parked": 1, "pending": 2}))
        .await;
    stop(&mut process).await;
    let batches = |code| -> Vec<Vec<u64>> {
        let offset = |event: &Value| event["raftlogindex"].as_str().unwrap().parse::<u64>().unwrap() - first;
        let requests = endpoint.requests_with_status(code);
        requests
            .iter()
            .map(|request| events(request).iter().map(offset).collect())
            .collect()
    };
    assert_eq!(batches(200), [vec![0, 1, 2], vec![3]]);
    assert_eq!(batches(400), [vec![3, 4, 5], vec![4]]);
    let request = &endpoint.requests_with_status(200)[0];
    let ends = [0, 2].map(|at| events(request)[at]["id"].as_str().unwrap().to_owned());
    assert_eq!(request.header("idempotency-key"), ends.join("_"));
}

/// The endpoint does not respond until it has more requests than one instance may make.
async fn two_copies_share_the_work(cluster: &TestCluster) {
    let arrived = watch::Sender::new(0);
    let endpoint = MockHttpDeliveryEndpoint::start(move |_| {
        let mut count = arrived.subscribe();
        arrived.send_modify(|count| *count += 1);
        async move {
            drop(count.wait_for(|count| *count >= 4).await);
            status(200)
        }
    })
    .await;
    let expected = append_rounds(cluster, "c/", 10, 10).await;
    let flags = format!(
        "c --prefix c/ --start first --parallel 2 --attempt-timeout 5m --http-url http://{}",
        endpoint.address
    );
    let mut copies = ["one", "two"].map(|path| deliver(cluster, &format!("{flags}/{path}")));
    let consumer = ConsumerHttpClient::at(cluster, 1, "c");
    wait_until_declared(&mut copies[0]).await;
    consumer.wait_for(json!({"pending": 0})).await;
    let requests = endpoint.requests_with_status(200);
    assert_eq!((endpoint.accepted(), requests.len()), (expected, 100));
    for path in ["/one", "/two"] {
        assert!(requests.iter().any(|request| request.uri == path), "{path}");
    }
    consumer.request("DELETE", Value::Null).await;
    for copy in &mut copies {
        assert_eq!(copy.wait().await.code(), Some(3));
        assert!(copy.stderr().concat().contains("there is no consumer c"));
    }
}

/// One event goes in in binary mode, and one in structured mode.
async fn a_cloud_event_comes_out_as_it_went_in(cluster: &TestCluster) {
    const SUBJECT: &str = "d/Zo%C3%AB%20100%25";
    const DATA: &str = r#"{"total": 7.10}"#;
    let api = TestHttpClient::at(cluster.address(1));
    let binary = [
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/shop"),
        ("ce-subject", SUBJECT),
        ("ce-type", "order.scanned"),
        ("content-type", "image/png"),
    ];
    api.request("POST /v1/cloudevents", &binary, vec![0xff_u8, 0])
        .await
        .json(200);
    let event = r#"{"specversion": "1.0", "id": "2", "source": "/shop", "subject": "d/Zoë 100%", "type": "order.paid",
        "datacontenttype": "application/vnd.shop+json; v=2", "data": DATA}"#;
    let structured = [("content-type", "application/cloudevents+json")];
    api.request("POST /v1/cloudevents", &structured, event.replace("DATA", DATA))
        .await
        .json(200);

    let endpoint = MockHttpDeliveryEndpoint::start(|_| std::future::ready(status(200))).await;
    let flags = format!(
        "d --prefix d/ --start first --http-url http://{}",
        endpoint.address
    );
    let mut process = deliver(cluster, &flags);
    wait_until_declared(&mut process).await;
    ConsumerHttpClient::at(cluster, 1, "d")
        .wait_for(json!({"pending": 0}))
        .await;
    stop(&mut process).await;
    let requests = endpoint.requests_with_status(200);
    assert_eq!(requests.len(), 2, "{requests:?}");
    let attributes = |at: usize| {
        ["ce-subject", "ce-type", "content-type"].map(|name| requests[at].header(name).to_owned())
    };
    assert_eq!(attributes(0), [SUBJECT, "order.scanned", "image/png"]);
    assert_eq!(requests[0].body.to_vec(), [0xff_u8, 0]);
    assert_eq!(
        attributes(1),
        [SUBJECT, "order.paid", "application/vnd.shop+json; v=2"]
    );
    assert_eq!(requests[1].body, DATA);
}
