//! Outages of the cluster and of the endpoint.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::wait::eventually;
use raftlog_client::NewOperation;
use serde_json::json;
use tokio::sync::watch;

use super::{
    MockHttpDeliveryEndpoint, RecordedHttpDeliveryRequest, append_rounds, deliver, status, stop,
    wait_for_status,
};
use crate::consumers::ConsumerHttpClient;
use crate::delivery::append;

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn an_endpoint_that_is_down_gets_only_probes_and_no_outage_loses_anything() {
    let is_up = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_up);
    let endpoint = MockHttpDeliveryEndpoint::start(move |_| {
        std::future::ready(status(if seen.load(Relaxed) { 200 } else { 503 }))
    })
    .await;
    let mut cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let port = cluster.spare_port(0);
    let flags = format!(
        "a --start first --http-url http://{} --retry-backoff 1ms..1ms --attempts-max 20 --http-listen 127.0.0.1:{port}",
        endpoint.address
    );
    let mut process = deliver(&cluster, &flags);
    wait_for_status(port, json!({"/problem/reason": "UNREACHABLE", "/figures": null})).await;
    assert_eq!(http::get(port, "/readyz").await.unwrap().status, 503);
    let metrics = http::get(port, "/metrics").await.unwrap().body;
    assert!(
        !metrics.contains("raftlog_deliver_pending_operations{"),
        "{metrics}"
    );

    cluster.start_all();
    cluster.wait_until_ready().await;
    let expected = append_rounds(&cluster, "", 300, 2).await;
    let down = json!({"/problem": null, "/endpoint": "down", "/last_failure": "503 Service Unavailable", "/figures/pending": 600});
    wait_for_status(port, down).await;
    assert_eq!(http::get(port, "/readyz").await.unwrap().status, 200);
    // The waits are 0.25, 0.5, 1 and 2 seconds, so this is the fourth probe at the latest.
    let failed = eventually("a long wait between probes", async || {
        let failed = endpoint.requests_with_status(503);
        match &failed[..] {
            [.., before, last] if last.at - before.at >= Duration::from_secs(2) => Ok(failed),
            _ => Err(format!("{} requests", failed.len())),
        }
    })
    .await;
    // Ten queues, those that were under way, the probes, and a few retries of the first queues.
    assert!((10..=50).contains(&failed.len()), "{}", failed.len());
    let probed: BTreeSet<_> = failed
        .iter()
        .rev()
        .take(2)
        .map(|it| it.header("ce-subject"))
        .collect();
    assert_eq!(probed.len(), 2);
    let queues = ConsumerHttpClient::at(&cluster, 1, "a")
        .queues("limit=1000")
        .await;
    let blamed = queues
        .as_array()
        .unwrap()
        .iter()
        .filter(|queue| queue["attempts"] != 0);
    assert_eq!(blamed.count(), 10, "{queues}");

    cluster.kill_all().await;
    is_up.store(true, Relaxed);
    cluster.start_all();
    wait_for_status(
        port,
        json!({"/problem": null, "/endpoint": "up", "/figures/pending": 0}),
    )
    .await;
    assert_eq!(endpoint.accepted(), expected);
    let log = stop(&mut process).await;
    for words in [
        "no leader was reachable",
        "the endpoint is down",
        "the endpoint answers again",
    ] {
        assert!(log.contains(words), "no {words} in {log}");
    }
}

#[test_support::test]
async fn an_outage_is_told_from_bad_operations() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    status_500_for_everything_is_an_outage_that_explain_names(&cluster).await;
    operations_that_always_get_500_are_parked_in_the_end(&cluster).await;
    status_410_parks_unless_it_is_named_as_down(&cluster).await;
    a_late_success_does_not_end_a_pause(&cluster).await;
}

/// The flags for the consumer of the prefix `NAME/`, with its status at this port.
fn flags(name: &str, endpoint: &MockHttpDeliveryEndpoint, port: u16) -> String {
    format!(
        "{name} --prefix {name}/ --start first --http-url http://{} --http-listen 127.0.0.1:{port}",
        endpoint.address
    )
}

async fn status_500_for_everything_is_an_outage_that_explain_names(cluster: &TestCluster) {
    let is_up = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_up);
    let endpoint = MockHttpDeliveryEndpoint::start(move |_| {
        std::future::ready(status(if seen.load(Relaxed) { 200 } else { 500 }))
    })
    .await;
    let expected = append_rounds(cluster, "a/", 100, 1).await;
    let port = cluster.spare_port(0);
    let line = format!("{} --retry-backoff 1s..1s", flags("a", &endpoint, port));
    let mut process = deliver(cluster, &line);
    wait_for_status(port, json!({"/endpoint": "down"})).await;
    let consumer = ConsumerHttpClient::at(cluster, 1, "a");
    eventually("an error without an attempt", async || {
        let queues = consumer.queues("failing=true").await;
        let has_error = queues.as_array().unwrap().iter().any(|queue| {
            let error = queue["error"].as_str().unwrap_or_default();
            queue["attempts"] == 0 && error.contains("500 Internal Server Error")
        });
        has_error.then_some(()).ok_or(queues.to_string())
    })
    .await;
    let words = ["failing queue", "500 Internal Server Error"];
    cluster.raftctl(&["explain"]).await.expect(1, &words);
    is_up.store(true, Relaxed);
    wait_for_status(port, json!({"/endpoint": "up", "/figures/pending": 0})).await;
    assert_eq!(endpoint.accepted(), expected);
    stop(&mut process).await;
}

async fn operations_that_always_get_500_are_parked_in_the_end(cluster: &TestCluster) {
    let endpoint = MockHttpDeliveryEndpoint::start(|request: RecordedHttpDeliveryRequest| {
        let is_good = request.header("ce-subject") == "b/good";
        std::future::ready(status(if is_good { 200 } else { 500 }))
    })
    .await;
    append_rounds(cluster, "b/", 12, 1).await;
    let port = cluster.spare_port(0);
    let more = "--retry-backoff 1ms..1ms --attempts-max 1";
    let mut process = deliver(cluster, &format!("{} {more}", flags("b", &endpoint, port)));
    wait_for_status(port, json!({"/figures/parked": 12})).await;
    append(cluster, [NewOperation::new("x").subject("b/good")]).await;
    let expected = json!({"/endpoint": "up", "/figures/pending": 12, "/figures/pending_unparked": 0});
    wait_for_status(port, expected).await;
    stop(&mut process).await;
}

async fn status_410_parks_unless_it_is_named_as_down(cluster: &TestCluster) {
    let endpoint = MockHttpDeliveryEndpoint::start(|_| std::future::ready(status(410))).await;
    let port = cluster.spare_port(0);
    for (name, more, expected) in [
        ("c", "", json!({"/endpoint": "failing", "/figures/parked": 12})),
        (
            "d",
            "--http-down-status 410,302",
            json!({"/endpoint": "down", "/figures/failing": 12, "/figures/parked": 0}),
        ),
    ] {
        append_rounds(cluster, &format!("{name}/"), 12, 1).await;
        let mut process = deliver(cluster, &format!("{} {more}", flags(name, &endpoint, port)));
        wait_for_status(port, expected).await;
        stop(&mut process).await;
    }
}

async fn a_late_success_does_not_end_a_pause(cluster: &TestCluster) {
    let has_arrived = watch::Sender::new(false);
    let may_response = watch::Sender::new(false);
    let mut arrival = has_arrived.subscribe();
    let permission = may_response.subscribe();
    let endpoint = MockHttpDeliveryEndpoint::start(move |request: RecordedHttpDeliveryRequest| {
        let mut permission = permission.clone();
        has_arrived.send_replace(true);
        async move {
            if request.header("ce-subject") != "e/slow" {
                return (429, "300", String::new());
            }
            drop(permission.wait_for(|may| *may).await);
            status(200)
        }
    })
    .await;
    append(cluster, [NewOperation::new("x").subject("e/slow")]).await;
    let port = cluster.spare_port(0);
    let line = format!("{} --attempt-timeout 5m", flags("e", &endpoint, port));
    let mut process = deliver(cluster, &line);
    drop(arrival.wait_for(|has| *has).await);
    append_rounds(cluster, "e/", 100, 1).await;
    wait_for_status(port, json!({"/endpoint": "down"})).await;
    may_response.send_replace(true);
    wait_for_status(port, json!({"/endpoint": "down", "/figures/pending": 100})).await;
    let log = stop(&mut process).await;
    assert!(!log.contains("the endpoint answers again"), "{log}");
    // Ten queues, and those that were under way.
    assert!(endpoint.requests_with_status(429).len() <= 10 + 16);
}
