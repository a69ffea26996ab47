//! The attributes, data and content types that an endpoint gets.

use std::future::ready;

use processes::cluster::{TestCluster, TestClusterConfig};
use serde_json::{Value, json};

use super::{
    MockHttpDeliveryEndpoint, RecordedHttpDeliveryRequest, deliver, status, stop, wait_until_declared,
};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::TestHttpClient;

/// Delivers the whole log with a new consumer, and returns the requests.
async fn delivered(cluster: &TestCluster, name: &str, flags: &str) -> Vec<RecordedHttpDeliveryRequest> {
    let endpoint = MockHttpDeliveryEndpoint::start(|_| ready(status(200))).await;
    let line = format!(
        "{name} --start first --http-url http://{} {flags}",
        endpoint.address
    );
    let mut process = deliver(cluster, &line);
    wait_until_declared(&mut process).await;
    ConsumerHttpClient::at(cluster, 1, name)
        .wait_for(json!({"pending": 0}))
        .await;
    stop(&mut process).await;
    endpoint.requests_with_status(200)
}

#[test_support::test]
async fn cloud_events_keep_their_extensions_and_their_lack_of_data() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    let extensions: Vec<String> = (1..=14).map(|n| format!("iodebezium{n}")).collect();
    let mut event = json!({
        "specversion": "1.0", "id": "1", "source": "/db", "type": "changed", "dataschema": "urn:row:2", "raftlogindex": "9", "data": 7,
    });
    for name in &extensions {
        event[name] = json!("a b");
    }
    let structured = [("content-type", "application/cloudevents+json")];
    http.request("POST /v1/cloudevents", &structured, event.to_string())
        .await
        .json(200);
    for (id, data) in [("2", ""), ("3", "null")] {
        let binary = [
            ("ce-specversion", "1.0"),
            ("ce-id", id),
            ("ce-source", "/db"),
            ("ce-type", "changed"),
            ("ce-tenant", "\"acme\""),
        ];
        http.request("POST /v1/cloudevents", &binary, data)
            .await
            .json(200);
    }
    let no_event = [("raftlog-header-tenant", "acme")];
    http.request("POST /v1/operations", &no_event, "null")
        .await
        .json(200);

    let requests = delivered(&cluster, "single", "").await;
    let bodies: Vec<_> = requests.iter().map(|it| it.body.clone()).collect();
    assert_eq!(bodies, ["7", "", "null", "null"]);
    let tenants: Vec<_> = requests.iter().map(|it| it.header("ce-tenant")).collect();
    assert_eq!(tenants, ["", "acme", "acme", ""]);
    assert_eq!(requests[0].header("ce-dataschema"), "urn:row:2");
    assert_eq!(requests[0].header("ce-raftlogindex"), "1");
    assert_eq!(requests[0].header("ce-source"), "/raftlog/consumers/single");
    assert_eq!(requests[1].header("content-length"), "0");
    assert_eq!(requests[1].header("content-type"), "");

    let batches = delivered(&cluster, "batch", "--batch 9").await;
    let parse =
        |request: &RecordedHttpDeliveryRequest| serde_json::from_slice::<Vec<Value>>(&request.body).unwrap();
    let events: Vec<Value> = batches.iter().flat_map(parse).collect();
    let data: Vec<_> = events.iter().map(|it| &it["data_base64"]).collect();
    assert_eq!(data, ["Nw==", "", "bnVsbA==", "bnVsbA=="]);
    assert_eq!(events[0]["dataschema"], "urn:row:2");
    assert_eq!(events[0]["raftlogindex"], "1");
    for name in &extensions {
        assert_eq!(requests[0].header(&format!("ce-{name}")), "a%20b");
        assert_eq!(events[0][name], "a b");
    }
}

#[test_support::test]
async fn content_type_is_kept_on_request_and_415_says_how_to_set_it() {
    const JSON: &str = "application/json";
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    for parameters in ["subject=kept&keep_content_type=true", "subject=plain"] {
        let line = format!("POST /v1/operations?{parameters}");
        http.request(&line, &[("content-type", JSON)], "{}")
            .await
            .json(200);
    }
    let endpoint = MockHttpDeliveryEndpoint::start(|request| match request.header("content-type") {
        JSON => ready(status(200)),
        _ => ready(status(415)),
    })
    .await;
    let line = format!("c --start first --http-url http://{}", endpoint.address);
    let mut process = deliver(&cluster, &line);
    wait_until_declared(&mut process).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, "c");
    consumer.wait_for(json!({"pending": 1, "parked": 1})).await;
    assert_eq!(json!(endpoint.accepted()), json!({"kept": [1]}));
    let parked = consumer.queues("state=parked").await.to_string();
    assert!(parked.contains("set --http-content-type"), "{parked}");
}
