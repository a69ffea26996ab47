//! The official senders of `CloudEvents` append events.
//!
//! A sender gets a URL. In each of the modes `binary` and `structured`, it sends the events `MODE-json`, `MODE-text`, `MODE-bytes` and
//! `MODE-none` twice, with its language as their source. It fails unless every response is 200.

use std::path::Path;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{binaries, go, process};
use serde_json::{Value, json};
use test_support::requirements;

use super::client::TestHttpClient;

const DIRECTORY: &str = "tests/processes/tests/main/http_api/cloud_events";

async fn send(
    http: &TestHttpClient,
    url: &str,
    language: &str,
    program: &Path,
    script: Option<&str>,
    environment: &[(&str, &str)],
) {
    let script = script.map(|name| {
        binaries::workspace()
            .join(DIRECTORY)
            .join(name)
            .display()
            .to_string()
    });
    let arguments: Vec<&str> = script.as_deref().into_iter().chain([url]).collect();
    process::run_with(program, &arguments, environment, b"")
        .await
        .expect(0, &[]);
    let mut log = http.get("/v1/operations").await.lines();
    log.retain(|operation| operation["headers"]["source"] == language);
    let events = [
        ("json", Some("application/json"), "data", r#"{"total":7}"#),
        ("text", Some("text/plain"), "data", "Grüße"),
        ("bytes", Some("application/octet-stream"), "data_base64", "/wA="),
        ("none", None, "data", "null"),
    ];
    let expected = ["binary", "structured"].map(|mode| events.map(|event| (mode, event)));
    assert_eq!(log.len(), 8, "{language}: {log:?}");
    for (operation, (mode, (kind, content_type, member, data))) in log.iter().zip(expected.concat()) {
        let headers = &operation["headers"];
        let found = operation[member].as_str().map(|text| text.replace(' ', ""));
        assert_eq!(
            json!([
                operation["subject"],
                headers["id"],
                headers["type"],
                headers["tenant"],
                headers["traceparent"],
                found
            ]),
            json!([
                "orders/Zoë 100%",
                format!("{mode}-{kind}"),
                "order.paid",
                "acme",
                null,
                data
            ]),
            "{operation}"
        );
        // Senders differ in whether an event without data has a content type.
        assert!(
            content_type.is_none_or(|expected| headers["content-type"] == expected),
            "{operation}"
        );
    }
}

#[test_support::test]
async fn events_of_the_official_senders_are_appended_once_in_both_modes() {
    let [python, node] = ["python3", "node"].map(requirements::binary);
    let libraries = ["python", "node_modules"].map(crate::delivery::libraries::installed);
    let [modules, packages] = libraries.each_ref().map(|path| path.to_str().unwrap());
    let built = tempfile::tempdir().unwrap();
    let sender = built.path().join("sender");
    go::build(DIRECTORY, ".", &sender).unwrap();
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    let url = format!("http://{}/v1/cloudevents", cluster.address(1));
    send(&http, &url, "go", &sender, None, &[]).await;
    send(
        &http,
        &url,
        "python",
        &python,
        Some("sender.py"),
        &[("PYTHONPATH", modules)],
    )
    .await;
    send(
        &http,
        &url,
        "javascript",
        &node,
        Some("sender.cjs"),
        &[("NODE_PATH", packages)],
    )
    .await;

    let event =
        json!({"specversion": "1.0", "source": "go", "id": "binary-json", "type": "other"}).to_string();
    let structured = ("content-type", "application/cloudevents+json");
    for (header, status, reason) in [
        (("accept", "*/*"), 422, "IDEMPOTENCY_KEY_REUSED"),
        (("origin", "https://other.example"), 403, "FORBIDDEN"),
        (("host", "other.example"), 403, "FORBIDDEN"),
    ] {
        let response = http
            .request("POST /v1/cloudevents", &[structured, header], event.clone())
            .await;
        let problem: Value = response.problem(status, reason);
        assert_eq!(problem["appended"], "no");
    }
}

#[test_support::test]
async fn a_broker_of_knative_gets_no_body_and_may_repeat_an_event() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let http = TestHttpClient::at(cluster.address(1));
    for arrival in ["2026-01-31T12:00:00Z", "2026-01-31T12:00:05Z"] {
        let headers = [
            ("prefer", "reply"),
            ("ce-specversion", "1.0"),
            ("ce-id", "1"),
            ("ce-source", "/shop"),
            ("ce-type", "paid"),
            ("ce-knativearrivaltime", arrival),
        ];
        let response = http.request("POST /v1/cloudevents", &headers, "7").await;
        assert!(response.status == 200 && response.body.is_empty(), "{response:?}");
        assert_eq!(response.headers["raftlog-index"], "1");
    }

    // Dead letters of that event come without `Prefer: reply`. The last repeats the first.
    for (subscriber, code, attempt, index) in [
        ("http://mail", "500", "1", 2),
        ("http://bill", "500", "1", 3),
        ("http://mail", "404", "1", 4),
        ("http://mail", "500", "2", 2),
    ] {
        let headers = [
            ("ce-specversion", "1.0"),
            ("ce-id", "1"),
            ("ce-source", "/shop"),
            ("ce-type", "paid"),
            ("ce-knativearrivaltime", attempt),
            ("ce-traceparent", attempt),
            ("ce-knativeerrordest", subscriber),
            ("ce-knativeerrorcode", code),
            ("ce-knativeerrordata", ""),
        ];
        let response = http.request("POST /v1/cloudevents", &headers, "7").await;
        assert_eq!(response.json(200)["index"], index);
    }
}
