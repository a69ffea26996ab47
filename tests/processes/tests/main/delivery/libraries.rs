//! The official libraries of CloudEvents and Standard Webhooks read the requests of the executor and of `raftctl deliver`, also
//! while the secret is rotated.
//!
//! The scripts get `{"secrets", "requests": [{"headers", "body"}]}` on stdin, and print an array with the attributes and the data of each
//! event, and whether each secret verifies its request. Bytes are in base64.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use axum::http::HeaderMap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{events, process};
use raftlog_client::NewOperation;
use serde_json::{Value, json};
use test_support::requirements;

use super::{append, script};
use crate::raftctl_deliver::{deliver, stop, wait_for_status};

const SECRETS: [&str; 2] = [
    "whsec_b2xkIHNlY3JldCBvZiAyNCBieXRlcy4u",
    "whsec_dGhlIG5ldyBzZWNyZXQgaGFzIDMyIGJ5dGVzLi4uLi4=",
];
const DEFAULT_TYPE: &str = "application/octet-stream";
/// Subject, header `content-type`, the content type that results, and data.
const OPERATIONS: [(&str, &str, &str, &[u8]); 3] = [
    ("Zoë \"100%\"", "image/png", "image/png", b"\x89\xff\0"),
    ("orders/1", "no type", DEFAULT_TYPE, b"\xfe"),
    (
        "orders/1",
        "Application/CloudEvents+json",
        DEFAULT_TYPE,
        br#"{"specversion":"1.0","id":"forged","source":"/","type":"x"}"#,
    ),
];

/// The directory into which `.ci/tools.sh` installs the libraries.
pub(crate) fn installed(directory: &str) -> PathBuf {
    requirements::installed(&format!("webhook_libraries/{directory}"))
}

/// Returns the requests for the operations under the old secret, both, and the new; and what the scripts should find in them.
async fn requests(flags: &str, is_consumer: bool) -> (Vec<Value>, Value) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&requests);
    let record = move |headers: HeaderMap, body: Bytes| async move {
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        let request = json!({"headers": pairs.collect::<BTreeMap<_, _>>(), "body": STANDARD.encode(body)});
        recorded.lock().unwrap().push(request);
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(axum::serve(listener, axum::Router::new().fallback(record)).into_future());
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display();
    let flags = format!("--http-url http://{address}/ --http-signing-secret-file {path} {flags}");
    let executor = if is_consumer {
        "none"
    } else {
        &format!("http {flags}")
    };
    let mut options = TestClusterConfig::quick().of(1);
    options.replicator_flags.extend(
        format!("--executor {executor}")
            .split_whitespace()
            .map(str::to_owned),
    );
    let cluster = TestCluster::start(options).await;
    let port = cluster.spare_port(0);
    std::fs::write(file.path(), SECRETS[0]).unwrap();
    let flags = format!("hook --start first --order log --http-listen 127.0.0.1:{port} {flags}");
    let worker = is_consumer.then(|| deliver(&cluster, &flags));
    let id = cluster.status(1).await.unwrap().cluster_id;
    let [old, new] = SECRETS;
    let mut expected = Vec::new();
    for (contents, verified) in [
        (old.to_owned(), [true, false]),
        (format!("\u{feff}{new}\r\n{old}\r\n"), [true, true]),
        (format!("{new}\n"), [false, true]),
        // The last valid contents stay in use.
        (String::new(), [false, true]),
    ] {
        std::fs::write(file.path(), contents).unwrap();
        let operations = OPERATIONS.map(|(subject, given, _, data)| {
            NewOperation::new(data)
                .subject(subject)
                .header("content-type", given)
                .header("type", "order.paid")
        });
        let first = append(&cluster, operations).await;
        cluster.wait_until_executed(first + 2).await;
        if is_consumer {
            wait_for_status(port, json!({"/delivered": first + 2})).await;
        }
        let time = events::log(cluster.replicator_address(1))
            .await
            .pop()
            .unwrap()
            .time_micros;
        expected.extend(OPERATIONS.iter().zip(first..).map(|((subject, _, kind, data), index)| {
            let (id, source, event) = if is_consumer {
                (format!("{index}-{time}"), "/raftlog/consumers/hook".to_owned(), "order.paid")
            } else {
                (format!("{id:016x}/{index}"), format!("/raftlog/{id:016x}"), "io.raftlog.operation")
            };
            json!({
                "id": id, "source": source, "event": event, "subject": subject, "milliseconds": time / 1000, "type": kind,
                "index": index.to_string(), "data": STANDARD.encode(data), "verified": verified,
            })
        }));
    }
    if let Some(mut worker) = worker {
        stop(&mut worker).await;
    }
    server.abort();
    let requests = requests.lock().unwrap().clone();
    (requests, expected.into())
}

#[test_support::test]
async fn python_and_javascript_parse_and_verify_single_and_batched_requests() {
    let readers = [
        (
            requirements::binary("python3"),
            "libraries.py",
            "PYTHONPATH",
            installed("python"),
        ),
        (
            requirements::binary("node"),
            "libraries.cjs",
            "NODE_PATH",
            installed("node_modules"),
        ),
    ];
    for (is_batch, is_consumer) in [(false, false), (true, false), (false, true), (true, true)] {
        let flags = if is_batch { "--batch 2" } else { "" };
        let (requests, expected) = requests(flags, is_consumer).await;
        assert_eq!(requests.len() < 12, is_batch, "{requests:?}");
        for request in &requests {
            let headers = &request["headers"];
            assert_eq!(headers["webhook-id"], headers["idempotency-key"]);
            assert_eq!(
                headers["content-type"] == "application/cloudevents-batch+json",
                is_batch
            );
        }
        let input = json!({"secrets": SECRETS, "requests": requests}).to_string();
        for (interpreter, name, variable, libraries) in &readers {
            let environment = [(*variable, libraries.to_str().unwrap())];
            let read = process::run_with(interpreter, &[script(name)], &environment, input.as_bytes()).await;
            assert_eq!(
                super::json(&read.expect(0, &[]).text()),
                expected,
                "{name} {flags} {is_consumer}"
            );
        }
    }
}
