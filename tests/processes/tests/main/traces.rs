//! Traces from a client through the nodes to the executors, and through the log to `raftctl deliver`.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::collector::{CollectedSpan, MockOtlpCollector};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use processes::{api, binaries, http};
use raftlog_client::trace::{TraceContext, scope};
use raftlog_client::{Submission, WaitFor};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use tokio::task::JoinSet;

use crate::http_api::client::TestHttpClient;
use crate::raftctl_deliver::stop;

/// The span of the caller.
const ROOT: &str = "00000000000000a7";
const CALL: &str = "raftlog.v1.Operations/SubmitClientRequest";

fn trace(number: u32) -> String {
    format!("{number:032x}")
}

fn traceparent(number: u32, flags: &str) -> String {
    format!("00-{}-{ROOT}-{flags}", trace(number))
}

/// Nodes export by gRPC, and replicators by HTTP.
fn traced(nodes: u32, url: &str, executor: &[&str]) -> TestClusterConfig {
    let mut options = TestClusterConfig::quick()
        .of(nodes)
        .with_node_flags(&["--otlp-endpoint", url]);
    options.replicator_flags = vec![format!("--otlp-endpoint={url}/v1/traces")];
    options
        .replicator_flags
        .extend(executor.iter().map(|&flag| flag.to_owned()));
    options
}

/// Runs `raftctl submit` at a node. Variables and arguments are separated by spaces.
async fn submit(cluster: &TestCluster, node: u32, variables: &str, arguments: &str) -> FinishedProcess {
    let raftctl = binaries::path("raftctl").to_str().expect("a path in UTF-8");
    let address = cluster.address(node).to_string();
    let mut words: Vec<&str> = variables.split_whitespace().collect();
    words.extend([raftctl, "--endpoints", &address, "submit"]);
    words.extend(arguments.split(' '));
    let finished = process::run(Path::new("/usr/bin/env"), &words, b"a\nb\nc\n").await;
    assert_eq!(finished.code, 0, "{:?}", finished.stderr);
    finished
}

fn names(path: &[CollectedSpan]) -> Vec<&str> {
    path.iter().map(|span| span.name.as_str()).collect()
}

async fn metric(cluster: &TestCluster, name: &str) -> Option<f64> {
    let metrics = http::get(cluster.http_port(1), "/metrics")
        .await
        .expect("metrics")
        .body;
    metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

#[test_support::test]
async fn trace_leads_from_raftctl_through_a_follower_to_every_endpoint() {
    let collector = MockOtlpCollector::start().await;
    let url = &collector.url;
    let executor = ["--executor=http", &format!("--http-url={url}/execute")];
    let cluster = TestCluster::start(traced(3, url, &executor)).await;
    let follower = cluster.others(&[cluster.leader().await])[0];
    let variables = format!(
        "OTEL_EXPORTER_OTLP_ENDPOINT={url} OTEL_SERVICE_NAME=shop TRACEPARENT={} TRACESTATE=a=b",
        traceparent(1, "01")
    );
    let submitted = submit(&cluster, follower, &variables, "-o json hello").await;
    assert!(submitted.stderr.is_empty(), "{:?}", submitted.stderr);
    let response: Value = serde_json::from_str(&submitted.text()).unwrap();
    assert_eq!(response["trace_id"], trace(1));

    // The endpoint fails once.
    let paths = collector.paths((&trace(1), ROOT), "execute", 4).await;
    let mut executed_on = Vec::new();
    for path in &paths {
        // The follower may have been elected meanwhile.
        let calls = if path[1].attributes["raftlog.node"] == follower.to_string() {
            1
        } else {
            2
        };
        assert_eq!(
            names(path),
            [
                &["execute", "commit"],
                &[CALL; 2][..calls],
                &["submit", "raftctl submit"]
            ]
            .concat()
        );
        let services = [0, 1, calls + 2].map(|step| &path[step].attributes["service.name"]);
        assert_eq!(services, ["raft-replicator", "raft-node", "shop"]);
        let expected = format!("00-{}-{}-01", trace(1), path[0].id);
        let executions = collector.executions();
        assert!(
            executions
                .iter()
                .any(|headers| headers["traceparent"] == expected && headers["tracestate"] == "a=b")
        );
        match &path[0].error {
            None => executed_on.push(&path[0].attributes["raftlog.node"]),
            Some(why) => assert!(why.contains("503"), "{why}"),
        }
    }
    executed_on.sort();
    assert_eq!(executed_on, ["1", "2", "3"]);
}

#[test_support::test]
async fn concurrent_submissions_and_streams_keep_their_traces() {
    let collector = MockOtlpCollector::start().await;
    let cluster = TestCluster::start(traced(3, &collector.url, &[])).await;
    let client = cluster.client(raftlog_client::Options::default());
    let session = std::sync::Arc::new(client.open_session().await.unwrap());
    let mut submissions = JoinSet::new();
    for number in 1..=50 {
        let session = session.clone();
        let context = TraceContext::parse(&traceparent(number, "01"), "");
        submissions.spawn(scope(context, async move {
            (number, session.submit("same").await.unwrap())
        }));
    }
    for (number, committed) in submissions.join_all().await {
        for path in collector.paths((&trace(number), ROOT), "execute", 3).await {
            assert_eq!(path[0].attributes["raftlog.index"], committed.index.to_string());
        }
    }
    let follower = cluster.others(&[cluster.leader().await])[0];
    submit(
        &cluster,
        follower,
        &format!("TRACEPARENT={}", traceparent(99, "01")),
        "--stdin",
    )
    .await;
    for path in collector.paths((&trace(99), ROOT), "execute", 9).await {
        assert_eq!(
            names(&path)[1..3],
            ["commit", "raftlog.v1.Operations/SubmitStream"]
        );
    }
    let variables = format!("TRACEPARENT={}", traceparent(98, "01"));
    let arguments = "--stdin --atomic --subject s --unchanged-since 0";
    submit(&cluster, follower, &variables, arguments).await;
    for path in collector.paths((&trace(98), ROOT), "execute", 9).await {
        assert_eq!(names(&path)[1..3], ["commit", "raftlog.v1.Operations/Append"]);
    }
}

#[test_support::test]
async fn commands_get_the_context_even_if_it_is_not_sampled() {
    let collector = MockOtlpCollector::start().await;
    let executor = [
        "--executor=exec",
        r#"--exec-command=["sh","-c","printf %s $TRACEPARENT"]"#,
    ];
    let mut cluster = TestCluster::start(traced(1, &collector.url, &executor)).await;
    let client = cluster.client(raftlog_client::Options::default());
    let seen = async |traceparent: &str| {
        let submission = Submission {
            wait_for: WaitFor::Executed,
            ..Submission::new("hello")
        };
        let committed = scope(TraceContext::parse(traceparent, ""), client.submit(submission)).await;
        let text = String::from_utf8(committed.unwrap().result.unwrap().to_vec()).unwrap();
        text.split('-').map(str::to_owned).collect::<Vec<_>>()
    };
    let fields = seen(&traceparent(1, "00")).await;
    assert_eq!([&fields[1], &fields[3]], [&trace(1), "00"]);

    // Without a context, the node begins a trace. Processes export their last spans when they stop.
    api::submit(cluster.address(1), "").await.unwrap_err();
    let fields = seen("").await;
    cluster.replicator(1).terminate().await;
    let path = collector.paths((&fields[1], ""), "execute", 1).await.remove(0);
    assert_eq!(
        (names(&path), &path[0].id),
        (vec!["execute", "commit", CALL], &fields[2])
    );
    let spans = collector.spans();
    assert!(spans.iter().all(|span| span.trace != trace(1)), "{spans:?}");
    let errors: Vec<_> = spans.iter().filter_map(|span| span.error.as_ref()).collect();
    assert!(matches!(errors[..], [why] if why.contains("empty")), "{errors:?}");
}

#[test_support::test]
async fn export_needs_no_system_cas_and_ignores_proxies() {
    let collector = MockOtlpCollector::start().await;
    let proxy = MockOtlpCollector::start().await;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    for (number, protocol) in [(1, "grpc"), (2, "http/protobuf")] {
        let variables = format!(
            "OTEL_EXPORTER_OTLP_ENDPOINT={} OTEL_EXPORTER_OTLP_PROTOCOL={protocol} TRACEPARENT={} HTTP_PROXY={url} ALL_PROXY={url} \
             SSL_CERT_FILE=/dev/null SSL_CERT_DIR=/no/such/directory",
            collector.url,
            traceparent(number, "01"),
            url = proxy.url
        );
        let submitted = submit(&cluster, 1, &variables, "hello").await;
        assert!(submitted.stderr.is_empty(), "{:?}", submitted.stderr);
        collector.paths((&trace(number), ROOT), "submit", 1).await;
    }
    assert!(proxy.spans().is_empty());
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn operations_succeed_without_a_collector() {
    // The port is reserved, and refuses connections.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    let mut cluster = TestCluster::start(traced(1, &url, &[])).await;
    for (variables, warning) in [
        ("", "Connection refused"),
        ("OTEL_TRACES_SAMPLER=x", "using parentbased_always_on"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL=x", "tracing is off"),
    ] {
        let submitted = submit(
            &cluster,
            1,
            variables,
            &format!("--otlp-endpoint {url} --wait-for executed hello"),
        )
        .await;
        assert!(
            submitted.stderr.concat().contains(warning),
            "{:?}",
            submitted.stderr
        );
    }
    eventually("dropped spans", async || {
        let dropped = metric(&cluster, "raftlog_trace_spans_dropped_total").await;
        (dropped > Some(0.0)).then_some(()).ok_or(format!("{dropped:?}"))
    })
    .await;
    let warns = |line: &str| line.contains("cannot export spans to");
    cluster
        .node(1)
        .process()
        .wait_for_line_after(0, "the warning", warns)
        .await;
}

#[test_support::test]
async fn by_default_commits_are_timed_and_not_traced() {
    let collector = MockOtlpCollector::start().await;
    let mut options = TestClusterConfig::quick().of(1);
    options.replicator_flags = vec![
        "--executor=http".into(),
        format!("--http-url={}/execute", collector.url),
    ];
    let cluster = TestCluster::start(options).await;
    submit(
        &cluster,
        1,
        &format!("TRACEPARENT={}", traceparent(1, "01")),
        "--wait-for executed a b",
    )
    .await;
    assert!(!collector.executions()[0].contains_key("traceparent"));
    assert_eq!(metric(&cluster, "raftlog_trace_contexts").await, None);
    assert_eq!(
        metric(&cluster, "raftlog_node_commit_seconds_count").await,
        Some(2.0)
    );
    assert!(metric(&cluster, "raftlog_node_commit_seconds_sum").await > Some(0.0));
}

/// Starts `raftctl dev` with these variables, and returns it with its address.
async fn dev(variables: &[(&str, &str)]) -> (TestProcess, SocketAddr) {
    let arguments = ["dev", "--listen=127.0.0.1:0"];
    let mut dev = TestProcess::spawn_with(
        "dev",
        binaries::path("raftctl"),
        &arguments,
        variables,
        Stdio::null(),
    );
    let line = dev.wait_for_line_after(0, "its address", |_| true).await;
    let announced: Value = serde_json::from_str(&line).unwrap();
    (dev, announced["address"].as_str().unwrap().parse().unwrap())
}

#[test_support::test]
async fn dev_exports_spans() {
    let collector = MockOtlpCollector::start().await;
    let (mut dev, address) = dev(&[("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url.as_str())]).await;
    let parent = traceparent(1, "01");
    let http = TestHttpClient::at(address.port().into());
    http.request(
        "POST /v1/operations",
        &[("traceparent", parent.as_str())],
        "placed",
    )
    .await
    .json(200);
    let path = collector.paths((&trace(1), ROOT), "commit", 1).await.remove(0);
    assert_eq!(names(&path), ["commit", "POST /v1/operations"]);
    assert_eq!(path[0].attributes["service.name"], "raftctl-dev");
    stop(&mut dev).await;
}

#[test_support::test]
async fn context_is_stored_on_request_and_a_retry_keeps_the_first() {
    const KEEP: &str = "?keep_trace_context=true";
    let (mut dev, address) = dev(&[]).await;
    let http = TestHttpClient::at(address.port().into());
    for (route, header, body) in [
        ("operations", "traceparent", "placed"),
        (
            "submissions",
            "traceparent",
            r#"{"operations":[{"data":"placed"}]}"#,
        ),
        ("cloudevents", "traceparent", "placed"),
        ("cloudevents", "ce-traceparent", "placed"),
    ] {
        for (first_query, stored) in [("", None), (KEEP, Some(traceparent(1, "01")))] {
            let key = format!("{route}-{header}{first_query}");
            let post = async |query: &str, number: u32, body: String| {
                let parent = traceparent(number, "01");
                let headers = [
                    (header, parent.as_str()),
                    ("idempotency-key", key.as_str()),
                    ("ce-id", key.as_str()),
                    ("ce-source", "/shop"),
                    ("ce-specversion", "1.0"),
                    ("ce-type", "placed"),
                ];
                http.request(&format!("POST /v1/{route}{query}"), &headers, body)
                    .await
            };
            let first = post(first_query, 1, body.to_owned()).await.json(200);
            for query in ["", KEEP] {
                assert_eq!(post(query, 2, body.to_owned()).await.json(200), first, "{key}");
                assert_eq!(
                    post(query, 1, body.replace("placed", "paid")).await.status,
                    422,
                    "{key}"
                );
            }
            let index = first.get("index").unwrap_or(&first["first_index"]);
            let read = http.get(&format!("/v1/operations?from={index}")).await;
            let operation: Value = serde_json::from_slice(&read.body).unwrap();
            assert_eq!(
                operation["headers"]["traceparent"].as_str(),
                stored.as_deref(),
                "{key}"
            );
        }
    }
    stop(&mut dev).await;
}

#[test_support::test]
async fn deliver_passes_only_valid_contexts_to_webhooks_and_commands() {
    let (mut dev, address) = dev(&[]).await;
    let parents = [traceparent(1, "03"), traceparent(2, "00"), traceparent(0, "01")];
    let submission = json!({"operations": [
        {"data": "x", "subject": "s", "headers": {"traceparent": parents[0], "tracestate": "a=b"}},
        {"data": "x", "subject": "s", "headers": {"traceparent": parents[1]}},
        {"data": "x", "subject": "s", "headers": {"traceparent": parents[2], "tracestate": "a=b"}},
    ]});
    let http = TestHttpClient::at(address.port().into());
    http.request("POST /v1/submissions", &[], submission.to_string())
        .await
        .json(200);
    let endpoints = format!("--endpoints={address}");
    let deliver = |words: &[&str]| {
        let mut arguments = vec![endpoints.as_str(), "deliver", "--subject=s", "--start=first"];
        arguments.extend_from_slice(words);
        let variables = [("TRACEPARENT", "own"), ("TRACESTATE", "own")];
        TestProcess::spawn_with(
            "deliver",
            binaries::path("raftctl"),
            &arguments,
            &variables,
            Stdio::null(),
        )
    };
    let endpoint = MockOtlpCollector::start().await;
    let mut webhook = deliver(&["webhook", &format!("--http-url={}/execute", endpoint.url)]);
    let directory = tempfile::tempdir().unwrap();
    let script = r#"printf '%s|%s' "$TRACEPARENT" "$TRACESTATE" > "$0/$RAFTLOG_INDEX""#;
    let mut command = deliver(&[
        "command",
        "--",
        "sh",
        "-c",
        script,
        directory.path().to_str().unwrap(),
    ]);

    let valid = [format!("{}|a=b", parents[0]), format!("{}|", parents[1])];
    for (index, stored, in_headers, in_variables) in [
        ("1", &parents[0], valid[0].as_str(), valid[0].as_str()),
        ("2", &parents[1], valid[1].as_str(), valid[1].as_str()),
        ("3", &parents[2], "|", "own|own"),
    ] {
        let request = eventually("the request", async || {
            let mut requests = endpoint.executions().into_iter();
            let found = requests.find(|headers| headers["raftlog-index"] == index);
            found.ok_or_else(|| format!("operation {index} has not arrived"))
        })
        .await;
        let header = |name: &str| request.get(name).map_or("", |value| value.to_str().unwrap());
        assert_eq!(header("raftlog-header-traceparent"), stored.as_str());
        assert_eq!(["traceparent", "tracestate"].map(header).join("|"), in_headers);
        assert_eq!(
            ["ce-traceparent", "ce-tracestate"].map(header).join("|"),
            in_headers
        );
        eventually("the variables of the command", async || {
            let written = std::fs::read_to_string(directory.path().join(index)).unwrap_or_default();
            (written == in_variables).then_some(()).ok_or(written)
        })
        .await;
    }
    for process in [&mut webhook, &mut command, &mut dev] {
        stop(process).await;
    }
}
