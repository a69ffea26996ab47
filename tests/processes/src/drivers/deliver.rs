//! `raftctl deliver` as a driver of workers. Each request to its endpoint is a handler, which waits until the test says how it ends.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::rust::{items, number, text};
use super::rust_workers::ScriptedConsumerWorkers;
use crate::binaries;
use crate::process::TestProcess;

#[derive(Debug)]
pub(super) struct RaftctlDeliverTestDriver {
    addresses: String,
    workers: Arc<ScriptedConsumerWorkers>,
}

impl RaftctlDeliverTestDriver {
    pub(super) fn new(addresses: String) -> Self {
        let workers = ScriptedConsumerWorkers::new();
        Self { addresses, workers }
    }

    pub(super) async fn call(&self, call: &Value) -> Value {
        if call["call"] == "consume" {
            self.consume(call).await
        } else {
            self.workers.control(call).await
        }
    }

    async fn consume(&self, call: &Value) -> Value {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = listener.local_addr().expect("it is bound");
        let workers = Arc::clone(&self.workers);
        let handler = move |headers: HeaderMap, _: Bytes| handle(Arc::clone(&workers), headers);
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());

        let mut arguments = vec![
            format!(
                "--endpoints={}",
                call["address"].as_str().unwrap_or(&self.addresses)
            ),
            "deliver".to_owned(),
            text(&call["name"]),
            "--start=first".to_owned(),
            format!("--http-url=http://{endpoint}"),
            format!("--parallel={}", number(&call["concurrency"])),
            format!("--lease-timeout={}ms", number(&call["lease_timeout_ms"])),
        ];
        arguments.extend(items(&call["prefixes"]).map(|prefix| format!("--prefix={}", text(prefix))));
        let stop = self.workers.stop(call);
        let mut process = TestProcess::spawn("deliver", binaries::path("raftctl"), &arguments);
        stop.notified().await;
        process.signal(Signal::TERM);
        let status = process.wait().await;
        json!({"error": (!status.success()).then(|| process.stderr().join("\n"))})
    }
}

async fn handle(workers: Arc<ScriptedConsumerWorkers>, headers: HeaderMap) -> StatusCode {
    let delivery = {
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let index = header("raftlog-index").and_then(|index| index.parse::<u64>().ok());
        json!({"index": index, "subject": header("ce-subject")})
    };
    let mut outcome = workers.begin(delivery);
    match outcome.recv().await.as_deref() {
        Some("ack") => StatusCode::OK,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
