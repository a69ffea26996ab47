//! Operations with more than 16 headers, which have a stored format of their own.

use processes::cluster::{TestCluster, TestClusterConfig};
use serde_json::{Map, Value, json};

use super::{archive, restore};
use crate::consumers::ConsumerHttpClient;
use crate::http_api::client::{TestHttpClient, TestHttpResponse};

/// Each header has a name of two bytes, and an empty value.
fn headers(count: usize) -> impl Iterator<Item = (String, String)> {
    (0..count).map(|number| (format!("{number:02}"), String::new()))
}

/// Appends a submission whose operations have 1 KiB each, with their headers.
async fn append(http: &TestHttpClient, operations: usize, header_count: usize) -> TestHttpResponse {
    let headers: Map<_, _> = headers(header_count)
        .map(|(name, value)| (name, Value::from(value)))
        .collect();
    let operation = json!({"data": "x".repeat(1_024 - 2 * header_count), "headers": headers});
    let submission = json!({"operations": vec![operation; operations]});
    http.request("POST /v1/submissions", &[], submission.to_string())
        .await
}

#[test_support::test]
async fn largest_submission_is_stored_leased_archived_and_restored() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    append(&http, 1_024, 32).await.json(200);
    let original = http.get("/v1/operations").await.lines();
    assert_eq!(original[1_023]["headers"].as_object().unwrap().len(), 32);
    let consumer = ConsumerHttpClient::new(&http, "c")
        .create(json!({"start": "first"}))
        .await;
    assert_eq!(
        consumer.lease("").await["operations"][0]["headers"],
        original[0]["headers"]
    );
    cluster.wait_until_executed(1_024).await;
    archive(&cluster, &["--once"]).await.expect(0, &[]);

    restore(&mut cluster, "1024").await;
    cluster.wait_until_ready().await;
    assert_eq!(http.get("/v1/operations").await.lines(), original);
    cluster.wait_for_level(1, 7).await;
}
