//! Reads with `page=true`.

use processes::cluster::{TestCluster, TestClusterConfig};
use serde_json::{Value, json};

use super::client::{EVENTS, TestHttpClient};
use super::indexes;

/// The indexes of a page, its `next` and its `searched_through`.
async fn page(http: &TestHttpClient, parameters: &str) -> Value {
    let line = format!("GET /v1/operations?page=true&{parameters}");
    let response = http.request(&line, &[EVENTS], "").await;
    assert_eq!(response.headers["content-type"], "application/json");
    let page = response.json(200);
    json!([
        indexes(page["operations"].as_array().unwrap()),
        page["next"],
        page["searched_through"]
    ])
}

#[test_support::test]
async fn pages_are_bounded_and_say_where_the_next_begins() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    assert_eq!(page(&http, "").await, json!([[], null, 0]));
    let operations = (1..=1_002).map(|index| json!({"data": "x", "subject": format!("s{}", index % 500)}));
    let submission = json!({"operations": operations.collect::<Vec<_>>()}).to_string();
    http.request("POST /v1/submissions", &[], submission)
        .await
        .json(200);
    let first: Vec<u64> = (1..=1_000).collect();
    for (parameters, expected) in [
        ("", json!([first, 1_001, 1_000])),
        ("limit=18446744073709551615", json!([first, 1_001, 1_000])),
        ("last=2000", json!([first, 1_001, 1_000])),
        ("to=1000", json!([first, null, 1_000])),
        ("from=1001&limit=2", json!([[1_001, 1_002], null, 1_002])),
        ("from=1003", json!([[], null, 1_002])),
        ("last=1", json!([[1_002], null, 1_002])),
        ("subject=s1&limit=2", json!([[1, 501], 1_001, 1_000])),
        ("subject=s1&from=1001", json!([[1_001], null, 1_002])),
        ("subject=none&to=7", json!([[], null, 7])),
    ] {
        assert_eq!(page(&http, parameters).await, expected, "{parameters}");
    }
    let lines = http.get("/v1/operations?from=1001").await.lines();
    let same = http.get("/v1/operations?from=1001&page=true").await.json(200);
    assert_eq!(same["operations"], json!(lines));

    // In JSON, each of these bytes takes six.
    for kibibytes in [300, 300, 300, 800] {
        http.append("", vec![0; kibibytes << 10]).await;
    }
    for (from, expected) in [
        (1_003, json!([[1_003, 1_004], 1_005, 1_004])),
        (1_005, json!([[1_005], 1_006, 1_005])),
        (1_006, json!([[1_006], null, 1_006])),
    ] {
        assert_eq!(page(&http, &format!("from={from}")).await, expected);
    }

    cluster.replicator(1).kill().await;
    for (parameters, status, reason) in [
        ("follow=true", 400, "INVALID_REQUEST"),
        ("lastEventId=1", 400, "INVALID_REQUEST"),
        ("", 503, "NO_REPLICATOR"),
    ] {
        let line = format!("GET /v1/operations?page=true&{parameters}");
        http.request(&line, &[EVENTS], "").await.problem(status, reason);
    }
}
