//! RaftConsumers next to RaftClusters.

use serde_json::{Value, json};
use tokio::time::Instant;

use super::api_server::MockApiServer;
use super::{ControllerFixture, is_service, server};
use crate::resources::consumer::tests::consumer;

fn with_consumer(consumer: Value) -> MockApiServer {
    let server = server(&json!({"replicas": 3, "tls": {"peers": "Off", "clients": "Off"}}));
    server.put("raftconsumers", consumer);
    server
}

/// An installation without the chart may lack the CRD or the permissions.
#[tokio::test(start_paused = true)]
async fn clusters_are_served_while_consumers_cannot_be_listed() {
    let server = with_consumer(json!(consumer("{}")));
    server.forbid("raftconsumers");
    let controller = ControllerFixture::start(server);
    controller.writes(is_service).await;
    let changes = controller.changes().await;
    assert!(changes.iter().any(|path| path.contains("/namespaces/shop/")));
    assert!(!changes.iter().any(|path| path.contains("/namespaces/billing/")));
    controller.watches.check(Instant::now()).unwrap();

    controller.server.allow_all();
    let is_deployment = |path: &str, _: &Value| path.ends_with("/billing/deployments/hook-consumer");
    controller.writes(is_deployment).await;

    controller.server.forbid("raftconsumers");
    controller.writes(rejected_with("CannotWatch")).await;
    let changes = controller.changes().await;
    assert!(changes.iter().any(|path| path.contains("/namespaces/shop/")));
    assert!(!changes.iter().any(|path| path.contains("/namespaces/billing/")));
    controller.watches.check(Instant::now()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_consumer_with_a_field_of_a_later_version_gets_no_pods() {
    let mut later = json!(consumer("{}"));
    later["spec"]["http"]["later"] = json!(true);
    let controller = ControllerFixture::start(with_consumer(later));
    controller.writes(rejected_with("UnknownFields")).await;
    let changes = controller.changes().await;
    assert!(!changes.iter().any(|path| path.contains("/namespaces/billing/")));
}

fn rejected_with(reason: &str) -> impl Fn(&str, &Value) -> bool {
    move |path, body| {
        path.ends_with("/raftconsumers/hook/status") && body["status"]["conditions"][0]["reason"] == reason
    }
}
