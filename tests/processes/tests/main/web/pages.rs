//! Web pages in Chromium.

use super::nginx::NginxProxy;
use super::{NODE, example, log};
use processes::browser::HeadlessBrowser;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use processes::{events, process};
use raftlog_client::{Append, Client, NewOperation};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use test_support::{port, requirements};

const SUBMIT: &str = "/raftlog.v1.Operations/SubmitClientRequest";
/// A gRPC frame of that call, with the operation `grpc`.
const FRAME: &[u8] = b"\0\0\0\0\x06\x0a\x04grpc";

async fn open(browser: &mut HeadlessBrowser, origin: &str) {
    browser.evaluate("window.isOld = true").await.unwrap();
    browser.open(origin, "").await;
    eventually("the page to load", async || {
        let state = browser.evaluate("window.isOld ?? document.readyState").await?;
        (state == "complete")
            .then_some(())
            .ok_or_else(|| state.to_string())
    })
    .await;
}

/// Runs the scripts of the guide, with another address of the cluster.
async fn run_examples(browser: &mut HeadlessBrowser, cluster: &str) {
    for word in ["fetch(", "new EventSource("] {
        let script = example("js", word).replace(NODE, cluster);
        browser.evaluate(&script).await.unwrap();
    }
}

/// Waits until the page shows a line, and returns all lines.
async fn shown_with(browser: &mut HeadlessBrowser, line: &str) -> Vec<String> {
    eventually(&format!("the page to show '{line}'"), async || {
        let state = browser.evaluate("events.readyState").await?;
        assert_ne!(state, 2, "the browser has given up");
        let lines = "[...document.querySelectorAll('p')].map((line) => line.textContent)";
        let lines: Vec<String> = serde_json::from_value(browser.evaluate(lines).await?).unwrap();
        if lines.iter().any(|shown| shown == line) {
            Ok(lines)
        } else {
            Err(format!("its last line is {:?}", lines.last()))
        }
    })
    .await
}

/// Appends an operation, and returns its line on the page.
async fn append(client: &Client, subject: &str, data: &str) -> String {
    let operation = NewOperation::new(data.to_owned()).subject(subject);
    let appended = client.append(Append::new([operation])).await.unwrap();
    format!("{}: {data}", appended.first_index)
}

/// Appends until it is stopped. Every third operation is not for the page.
async fn chat(client: Client, stop: Arc<AtomicBool>) {
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    for (number, subject) in (1_u64..).zip(["chat/ann", "chat/bob", "other"].iter().cycle()) {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        pace.tick().await;
        append(&client, subject, &format!("line {number}\n\ndata: é")).await;
    }
}

#[test_support::test(Browser)]
async fn an_event_source_behind_nginx_misses_and_repeats_nothing() {
    requirements::binary("nginx");
    let mut browser = HeadlessBrowser::start().await;
    let port = port::reserve();
    let origin = format!("http://localhost:{port}");
    let options = TestClusterConfig::quick()
        .of(3)
        .with_node_flags(&["--cors-origin", &origin]);
    let mut cluster = TestCluster::start(options).await;
    let nodes = [1, 2, 3].map(|node| cluster.port(node));
    let mut nginx = NginxProxy::start(port, nodes).await;
    let client = cluster.client(raftlog_client::Options {
        timeout: processes::wait::WAIT_TIMEOUT,
        ..Default::default()
    });
    let stop = Arc::new(AtomicBool::new(false));
    let chat = tokio::spawn(chat(client.clone(), Arc::clone(&stop)));
    open(&mut browser, &origin).await;
    run_examples(&mut browser, "").await;
    let said = browser.evaluate("say('from the page')").await.unwrap();
    shown_with(&mut browser, &format!("{said}: from the page")).await;
    let mut catch_up =
        async |after: &str| shown_with(&mut browser, &append(&client, "chat/test", after).await).await;

    // One of these nodes serves the stream, and the leader is among them.
    for node in cluster.numbers() {
        cluster.node(node).kill().await;
        catch_up(&format!("without node {node}")).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
    for node in cluster.numbers() {
        cluster.replicator(node).kill().await;
    }
    cluster.start_all();
    catch_up("after the replicators").await;

    nginx.kill().await;
    append(&client, "chat/test", "without nginx").await;
    cluster.kill_all().await;
    nginx.start_again().await;
    eventually("the browser to ask while no node runs", async || {
        let has_asked = nginx.has_found_no_node(nodes);
        has_asked.then_some(()).ok_or_else(String::new)
    })
    .await;
    cluster.start_all();
    stop.store(true, Ordering::Relaxed);
    chat.await.unwrap();

    let shown = catch_up("the end").await;
    let log = events::log(cluster.replicator_address(1)).await;
    let expected = log
        .iter()
        .filter(|operation| operation.subject.starts_with("chat/"));
    let expected = expected.map(|it| format!("{}: {}", it.index, String::from_utf8_lossy(&it.data)));
    assert_eq!(shown, expected.collect::<Vec<_>>());
}

/// Runs `foreign.js` against a node, and returns what it could read.
async fn try_everything(browser: &mut HeadlessBrowser, node: &str) -> Value {
    let arguments = json!({"node": node, "method": SUBMIT, "frame": FRAME});
    let script = format!("({})({arguments})", include_str!("foreign.js"));
    browser.evaluate(&script).await.unwrap()
}

/// Browsers speak HTTP/2, which gRPC needs, only with TLS. So the node accepts connections with and without it.
#[test_support::test(Browser)]
async fn only_a_page_of_a_listed_origin_submits_and_reads() {
    requirements::binary("nginx");
    let curl = requirements::binary("curl");
    let mut browser = HeadlessBrowser::start().await;
    browser.accept_any_certificate().await;
    let directory = tempfile::tempdir().unwrap();
    let [listed_port, other_port] = [port::reserve(), port::reserve()];
    let listed = format!("http://localhost:{listed_port}");
    let flags = ["--cors-origin", &listed, "--tls-clients", "allow"];
    let mut options = TestClusterConfig::quick().of(1).with_node_flags(&flags);
    options
        .node_flags
        .extend(TestCertificates::create(directory.path()).flags());
    let cluster = TestCluster::start(options).await;
    let port = cluster.port(1);
    let _servers = [
        NginxProxy::start(listed_port, [port; 3]).await,
        NginxProxy::start(other_port, [port; 3]).await,
    ];
    let nodes = ["http", "https"].map(|scheme| format!("{scheme}://localhost:{port}"));

    let secret = "window.stolen = 'by a script element'";
    let client = cluster.client(raftlog_client::Options::default());
    let first = append(&client, "chat/secret", secret).await;
    // From a client that is not a page, the frame is a valid call.
    let url = format!("{}{SUBMIT}", nodes[0]);
    let flags = [
        "--http2-prior-knowledge",
        "-sH",
        "Content-Type: application/grpc",
        "--data-binary",
        "@-",
        &url,
    ];
    process::run(&curl, &flags, FRAME).await.expect(0, &[]);
    let mut expected = vec![secret, "grpc"];

    // Another site, and another origin of the same site.
    for origin in [
        format!("http://127.0.0.1:{listed_port}"),
        format!("http://localhost:{other_port}"),
    ] {
        open(&mut browser, &origin).await;
        for node in &nodes {
            assert_eq!(
                try_everything(&mut browser, node).await,
                json!([]),
                "{origin} reads {node}"
            );
            assert_eq!(log(&cluster).await, expected, "{origin} submits to {node}");
        }
    }

    for node in &nodes {
        open(&mut browser, &listed).await;
        run_examples(&mut browser, node).await;
        let said = browser.evaluate("say('listed')").await.unwrap();
        let shown = shown_with(&mut browser, &format!("{said}: listed")).await;
        assert_eq!(shown[0], first);
        expected.push("listed");
        let read =
            format!("fetch('{node}/v1/operations').then((it) => it.headers.get('Raftlog-Searched-Through'))");
        assert_eq!(browser.evaluate(&read).await.unwrap(), said.to_string());
        let rejected = browser.evaluate("say('').catch((error) => error.name)").await;
        assert_eq!(rejected.unwrap(), "Error", "the page can read why it was refused");
    }
    assert_eq!(log(&cluster).await, expected);

    // The attempts above failed only because of their origin.
    let read = try_everything(&mut browser, &nodes[1]).await;
    assert!(read.to_string().contains(secret), "{read}");
    let submitted = log(&cluster).await.split_off(expected.len());
    for data in ["fetch", "fetch with a preflight", "submission", "by=form"] {
        assert!(submitted.iter().any(|it| it == data), "{data}: {submitted:?}");
    }
}
