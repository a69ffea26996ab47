//! The executor `http`, and an endpoint with all kinds of failures.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftlog_access::status::HIDDEN;
use raftlog_proto::RESULT_BYTES_MAX;
use raftlog_proto::v1::replicate_log_request::Message;
use raftlog_proto::v1::{Place, QueryRefusal, ResultsWanted};
use rand::{Rng, RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::Value;
use tempfile::TempDir;
use test_support::variables::{self, SEED};
use tokio_rustls::TlsAcceptor;

use crate::mock_endpoint::{MockEndpointAction, MockEndpointServer, MockExecutorEndpoint};
use crate::mock_node::{MockNode, MockNodeLog};
use crate::on_leader::{follows, leads};
use crate::program::{TestReplicatorProcess, command};
use crate::runs::{self, ReplicatorLifetimeDeliveries};

/// Starts a replicator with short waits between attempts.
pub(crate) fn start(directory: &Path, url: &str, more: &[&str]) -> TestReplicatorProcess {
    let mut command = command(directory);
    command.args(["--executor", "http", "--http-url", url]);
    if !more.contains(&"--retry-backoff") {
        command.args(["--retry-backoff", "1ms..20ms"]);
    }
    command.args(more);
    TestReplicatorProcess::spawn(command)
}

fn is_done(_: u64, _: usize) -> MockEndpointAction {
    MockEndpointAction::status(200)
}

/// An endpoint, and the replicator that calls it.
struct HttpExecutorFixture {
    directory: TempDir,
    endpoint: MockExecutorEndpoint,
    server: Option<MockEndpointServer>,
    url: String,
    program: TestReplicatorProcess,
}

impl HttpExecutorFixture {
    fn start(script: impl FnMut(u64, usize) -> MockEndpointAction + Send + 'static, more: &[&str]) -> Self {
        let directory = TempDir::new().unwrap();
        let endpoint = MockExecutorEndpoint::new(script);
        let serving = endpoint.serve(None);
        let url = serving.url();
        let program = start(directory.path(), &url, more);
        Self {
            directory,
            endpoint,
            server: Some(serving),
            url,
            program,
        }
    }

    /// Connects a node that feeds all operations of a log.
    async fn node(&self, log: &MockNodeLog) -> MockNode {
        MockNode::start_with(self.program.clients, log).await
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.program.get("/status").1).unwrap()
    }

    fn metric(&self, name: &str) -> u64 {
        let text = self.program.get("/metrics").1;
        let line = text.lines().find(|line| line.split(' ').next() == Some(name));
        let line = line.unwrap_or_else(|| panic!("no {name} in {text}"));
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }
}

#[test_support::test]
async fn each_operation_is_posted_as_a_cloud_event_with_an_idempotency_key() {
    let response = |index: u64, _| MockEndpointAction::Respond(200, "", format!("did {index}").into_bytes());
    let pod = HttpExecutorFixture::start(response, &[]);
    let any_bytes: Vec<u8> = (0..=255).collect();
    let longest = vec![7; 1 << 20];
    let log = MockNodeLog::of([any_bytes.clone(), longest.clone(), b"x".to_vec()]);
    let mut node = pod.node(&log).await;
    let results = node.results(&[1, 2, 3]).await;
    let results: Vec<_> = results.iter().map(|result| &result.result[..]).collect();
    assert_eq!(results, [b"did 1", b"did 2", b"did 3"]);
    assert_eq!(pod.endpoint.state().connections, 1, "a connection is used again");
    let calls = pod.endpoint.state().calls.clone();
    assert_eq!(calls.len(), 3);
    for (call, (index, body)) in calls
        .iter()
        .zip([(1, any_bytes), (2, longest), (3, b"x".to_vec())])
    {
        assert_eq!((call.index, &call.body), (index, &body));
        for (name, value) in [
            ("idempotency-key", format!("00000000000000c1/{index}")),
            ("raftlog-index", index.to_string()),
            ("raftlog-term", "1".to_owned()),
            ("ce-specversion", "1.0".to_owned()),
            ("ce-id", format!("00000000000000c1/{index}")),
            ("ce-source", "/raftlog/00000000000000c1".to_owned()),
            ("ce-type", "io.raftlog.operation".to_owned()),
            ("ce-raftlogindex", index.to_string()),
            ("ce-raftlogterm", "1".to_owned()),
            ("content-type", "application/octet-stream".to_owned()),
            ("content-length", body.len().to_string()),
        ] {
            assert_eq!(call.headers.get(name), Some(&value), "{name}");
        }
    }
    let rejected = node.query(1, "last").await.refused.unwrap();
    assert_eq!(rejected.why(), QueryRefusal::Invalid);
    let state = node.take_snapshot(1).await;
    assert_eq!(
        &state.data[..],
        [1, 2],
        "a snapshot holds the index, and no state"
    );
}

#[test_support::test]
async fn operations_stay_complete_and_in_order_when_the_endpoint_fails() {
    let script = |index: u64, times: usize| match (index % 12, times) {
        (1, 1) => MockEndpointAction::status(503),
        (2, 1) => MockEndpointAction::Respond(429, "Retry-After: 0\r\n", b"slowly\nplease".to_vec()),
        (3, 1..=2) => MockEndpointAction::Close,
        (4, 1) => MockEndpointAction::Hang,
        (5, 1) => MockEndpointAction::Slow(Duration::from_millis(20)),
        (6, 1) => MockEndpointAction::status(401),
        (6, 2) => MockEndpointAction::status(403),
        (6, 3) => MockEndpointAction::status(404),
        (6, 4) => MockEndpointAction::status(408),
        (7, 1) => MockEndpointAction::status(425),
        (8, 1..=3) => MockEndpointAction::status(500),
        (9, _) => MockEndpointAction::HalfBody,
        (10, 1) => MockEndpointAction::Respond(502, "", vec![b'x'; 1 << 20]),
        _ => MockEndpointAction::status(204),
    };
    let pod = HttpExecutorFixture::start(script, &["--attempt-timeout", "300ms"]);
    let log = MockNodeLog::numbered(36);
    let mut node = pod.node(&log).await;
    node.progress(|progress| progress.executed_index == 36).await;
    let all = ReplicatorLifetimeDeliveries {
        recorded_before: 0,
        executed_before: 0,
        indexes: pod.endpoint.indexes(),
    };
    runs::check(&[all]).unwrap();
    assert_eq!(pod.endpoint.state().done, (1..=36).collect::<Vec<_>>());
    node.executor(|status| status.failure.is_none() && status.connected)
        .await;
    let calls = pod.endpoint.indexes().len() as u64;
    assert_eq!(pod.metric("raft_replicator_attempts_total"), calls);
    assert_eq!(pod.metric("raft_replicator_retries_total"), calls - 36);
    assert_eq!(pod.metric("raft_replicator_attempts_failed_total"), calls - 36);
    assert_eq!(pod.metric("raft_replicator_attempt_seconds_count"), calls);
    assert_eq!(pod.metric("raft_replicator_execution_stopped"), 0);
}

#[test_support::test]
async fn the_replicator_connects_to_a_restarted_endpoint() {
    let log = MockNodeLog::numbered(33);
    let mut pod = HttpExecutorFixture::start(is_done, &[]);
    let (mut node, _) = MockNode::start(pod.program.clients, 0).await;
    for last in [10, 21, 32] {
        for index in last - 9..=last {
            node.feed(&log.0[index - 1..index]).await;
        }
        node.progress(|progress| progress.executed_index == last as u64)
            .await;
        let address = pod.server.take().unwrap().address;
        node.feed(&log.0[last..=last]).await;
        let status = node.executor(|status| status.failure.is_some()).await;
        assert!(!status.connected, "{status:?}");
        assert_eq!(status.failure.unwrap().index, last as u64 + 1);
        pod.server = Some(pod.endpoint.serve(Some(address)));
        node.executor(|status| status.failure.is_none() && status.connected)
            .await;
        node.progress(|progress| progress.executed_index == last as u64 + 1)
            .await;
    }
    assert_eq!(pod.endpoint.indexes(), (1..=33).collect::<Vec<_>>());
}

#[test_support::test]
async fn a_long_body_is_truncated_and_an_incomplete_body_is_no_result() {
    let script = |index: u64, _| match index {
        1 => MockEndpointAction::Endless,
        2 => MockEndpointAction::HalfBody,
        3 => MockEndpointAction::Respond(200, "", vec![b'y'; RESULT_BYTES_MAX]),
        _ => MockEndpointAction::status(204),
    };
    let pod = HttpExecutorFixture::start(script, &[]);
    let mut node = pod.node(&MockNodeLog::numbered(4)).await;
    let results = node.results(&[1, 2, 3, 4]).await;
    let found: Vec<_> = results
        .iter()
        .map(|result| (result.available, result.result.len()))
        .collect();
    assert_eq!(
        found,
        [
            (true, RESULT_BYTES_MAX),
            (false, 0),
            (true, RESULT_BYTES_MAX),
            (true, 0)
        ]
    );
    assert_eq!(pod.endpoint.indexes(), [1, 2, 3, 4]);
}

#[test_support::test]
async fn with_parallel_delivery_the_status_does_not_quote_the_endpoint() {
    let script = |_, _| MockEndpointAction::Respond(422, "", b"no such account".to_vec());
    let pod = HttpExecutorFixture::start(script, &["--parallel", "2"]);
    let log = MockNodeLog::numbered(1);
    let mut node = pod.node(&log).await;
    let failure = node.executor(|status| status.stopped).await.failure.unwrap();
    assert_eq!(
        failure.message,
        "422 Unprocessable Entity; see the replicator's log"
    );
    for path in ["/status", "/readyz"] {
        let (_, body) = pod.program.get(path);
        assert!(
            body.contains(HIDDEN) && !body.contains("no such account"),
            "{body}"
        );
    }
}

#[test_support::test]
async fn a_permanent_failure_stops_execution_until_a_restart() {
    let script = |index: u64, _| match index {
        3 => MockEndpointAction::Respond(422, "", b"no such account\nat all".to_vec()),
        _ => MockEndpointAction::status(200),
    };
    let mut pod = HttpExecutorFixture::start(script, &[]);
    let log = MockNodeLog::numbered(5);
    let mut node = pod.node(&log).await;
    let status = node.executor(|status| status.stopped).await;
    assert!(!status.connected);
    let failure = status.failure.unwrap();
    assert_eq!((failure.index, failure.attempts), (3, 1));
    assert!(
        failure.message.starts_with("422") && failure.message.ends_with(": no such account"),
        "{failure:?}"
    );
    assert_eq!(pod.endpoint.indexes(), [1, 2, 3]);
    let (code, body) = pod.program.get("/readyz");
    assert_eq!(code, 200, "{body}");
    assert!(
        body.ends_with(&format!(
            "executor http stopped at index 3 after 1 attempt: {HIDDEN}\n"
        )),
        "{body}"
    );
    let executor = &pod.status()["executor"];
    assert_eq!(executor["kind"], "http");
    assert_eq!(
        (&executor["stopped"], &executor["failure"]["index"]),
        (&true.into(), &3.into())
    );
    assert_eq!(pod.metric("raft_replicator_execution_stopped"), 1);
    // Execution stays stopped, and the replicator exits normally.
    assert!(pod.program.terminate().success());
    pod.endpoint.set_script(is_done);
    pod.program = start(pod.directory.path(), &pod.url, &[]);
    let mut node = pod.node(&log).await;
    node.progress(|progress| progress.executed_index == 5).await;
    assert_eq!(pod.endpoint.indexes(), [1, 2, 3, 3, 4, 5]);
}

#[test_support::test]
async fn execution_stops_after_the_maximum_of_attempts() {
    let script = |index: u64, _| MockEndpointAction::status(if index == 2 { 500 } else { 200 });
    let pod = HttpExecutorFixture::start(script, &["--attempts-max", "4"]);
    let mut node = pod.node(&MockNodeLog::numbered(3)).await;
    let status = node.executor(|status| status.stopped).await;
    assert_eq!(status.failure.unwrap().attempts, 4);
    assert_eq!(pod.endpoint.indexes(), [1, 2, 2, 2, 2]);
}

#[test_support::test]
async fn a_skipped_operation_is_recorded_before_the_next_is_executed() {
    let script = |index: u64, _| match index {
        2 => MockEndpointAction::Respond(410, "", b"nobody".to_vec()),
        4 => MockEndpointAction::status(503),
        _ => MockEndpointAction::status(200),
    };
    let more = ["--on-failure", "skip", "--attempts-max", "3"];
    let pod = HttpExecutorFixture::start(script, &more);
    let mut node = pod.node(&MockNodeLog::numbered(5)).await;
    node.progress(|progress| progress.executed_index == 5).await;
    assert_eq!(pod.endpoint.indexes(), [1, 2, 3, 4, 4, 4, 5]);
    let text = std::fs::read_to_string(pod.directory.path().join("dead-letters.jsonl")).unwrap();
    let letters: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let found: Vec<_> = letters
        .iter()
        .map(|letter| {
            let operation = STANDARD.decode(letter["operation"].as_str().unwrap()).unwrap();
            let number = |name: &str| letter[name].as_u64().unwrap();
            let text = String::from_utf8(operation).unwrap();
            (number("index"), number("term"), number("attempts"), text)
        })
        .collect();
    assert_eq!(
        found,
        [
            (2, 1, 1, "operation-2".to_owned()),
            (4, 1, 3, "operation-4".to_owned())
        ]
    );
    assert!(letters[0]["error"].as_str().unwrap().contains("nobody"), "{text}");
    let status = node.executor(|status| status.skipped_operations == 2).await;
    assert!(status.failure.is_none() && !status.stopped, "{status:?}");
    assert_eq!(pod.status()["executor"]["skipped_operations"], 2);
    assert_eq!(pod.metric("raft_replicator_operations_skipped_total"), 2);
    // Skipped operations have no result, and requests for their results get a response.
    let results = node.results(&[2, 4]).await;
    assert!(results.iter().all(|result| !result.available), "{results:?}");
}

#[test_support::test]
async fn a_redirect_is_reported_with_a_solution_and_not_followed() {
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = elsewhere.local_addr().unwrap();
    let location = format!("Location: http://secret:secret@{target}/elsewhere?token=secret#secret\r\n");
    let location: &'static str = location.leak();
    let script = move |_, _| MockEndpointAction::Respond(307, location, Vec::new());
    let pod = HttpExecutorFixture::start(script, &[]);
    let mut node = pod.node(&MockNodeLog::numbered(1)).await;
    let status = node.executor(|status| status.stopped).await;
    let why = status.failure.unwrap().message;
    assert!(
        why.contains(&format!("http://{target}/elsewhere")) && why.contains("--http-url"),
        "{why}"
    );
    assert!(!why.contains("secret"), "{why}");
    assert_unused(&elsewhere);
}

/// Nothing has connected to the listener.
fn assert_unused(listener: &TcpListener) {
    listener.set_nonblocking(true).unwrap();
    let accepted = listener.accept();
    assert!(accepted.is_err(), "{accepted:?}");
}

/// The endpoint requests a longer retry delay than the replicator's maximum. Its status 409 means that an earlier attempt is still running,
/// as in the IETF draft for `Idempotency-Key`.
#[test_support::test]
async fn the_replicator_waits_as_long_as_retry_after_says() {
    let script = |_, times| match times {
        1 => MockEndpointAction::Respond(409, "Retry-After: 1\r\n", Vec::new()),
        _ => MockEndpointAction::status(200),
    };
    let begin = std::time::Instant::now();
    let pod = HttpExecutorFixture::start(script, &[]);
    let mut node = pod.node(&MockNodeLog::numbered(1)).await;
    node.progress(|progress| progress.executed_index == 1).await;
    assert!(begin.elapsed() >= Duration::from_secs(1));
    assert_eq!(pod.endpoint.indexes(), [1, 1]);
}

/// The token is renewed while an operation waits for it.
#[test_support::test]
async fn headers_come_from_flags_and_files_that_are_read_again() {
    let files = TempDir::new().unwrap();
    let path = |name| files.path().join(name).to_str().unwrap().to_owned();
    let headers = path("headers");
    let token = path("token");
    std::fs::write(&token, "first\n").unwrap();
    let renewed = token.clone();
    let script_headers = headers.clone();
    let script = move |index, times| match (index, times) {
        (2, 1) => {
            std::fs::write(&renewed, "second\n").unwrap();
            std::fs::write(&script_headers, "this is being written").unwrap();
            MockEndpointAction::status(401)
        }
        _ => MockEndpointAction::status(200),
    };
    let more = [
        "--http-idempotency-key",
        "quoted",
        "--http-content-type",
        "application/json",
        "--http-headers",
        &headers,
        "--http-token-file",
        &token,
    ];
    let pod = HttpExecutorFixture::start(script, &more);
    let mut node = pod.node(&MockNodeLog::numbered(2)).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let why = status.failure.unwrap().message;
    assert!(
        why.contains("--http-headers") && why.contains("No such file"),
        "{why}"
    );
    assert!(pod.endpoint.indexes().is_empty());
    std::fs::write(&headers, "X-Tenant: shop\nAuthorization: replaced\n").unwrap();
    node.progress(|progress| progress.executed_index == 2).await;
    let calls = pod.endpoint.state().calls.clone();
    let tokens: Vec<_> = calls.iter().map(|call| &call.headers["authorization"]).collect();
    assert_eq!(tokens, ["Bearer first", "Bearer first", "Bearer second"]);
    for call in &calls {
        let key = format!("00000000000000c1/{}", call.index);
        assert_eq!(call.headers["idempotency-key"], format!("\"{key}\""));
        assert_eq!(call.headers["ce-id"], key);
        assert_eq!(call.headers["content-type"], "application/json");
        assert_eq!(call.headers["x-tenant"], "shop");
    }
}

/// A pod can start before the Secret with its token exists.
#[test_support::test]
async fn no_operation_is_skipped_while_the_token_is_missing() {
    let files = TempDir::new().unwrap();
    let token = files.path().join("token");
    let more = [
        "--on-failure",
        "skip",
        "--attempts-max",
        "1",
        "--http-token-file",
        token.to_str().unwrap(),
    ];
    let pod = HttpExecutorFixture::start(is_done, &more);
    let mut node = pod.node(&MockNodeLog::numbered(2)).await;
    node.executor(|status| status.failure.as_ref().is_some_and(|it| it.attempts > 2))
        .await;
    std::fs::write(&token, "token").unwrap();
    node.progress(|progress| progress.executed_index == 2).await;
    assert_eq!(pod.endpoint.indexes(), [1, 2]);
}

#[test_support::test]
async fn a_token_that_the_endpoint_repeats_is_hidden_in_the_status() {
    let files = TempDir::new().unwrap();
    let token = files.path().join("token");
    std::fs::write(&token, "correct-horse\n").unwrap();
    let script = |_, _| MockEndpointAction::Respond(401, "", b"Bearer correct-horse has expired".to_vec());
    let pod = HttpExecutorFixture::start(script, &["--http-token-file", token.to_str().unwrap()]);
    let mut node = pod.node(&MockNodeLog::numbered(1)).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let why = status.failure.unwrap().message;
    assert!(why.contains("Bearer [hidden] has expired"), "{why}");
}

#[test_support::test]
async fn a_query_that_the_endpoint_repeats_is_hidden_in_the_status() {
    let endpoint = MockExecutorEndpoint::new(|_, _| {
        MockEndpointAction::Respond(403, "", b"no access to /?key=correct-horse".to_vec())
    });
    let serving = endpoint.serve(None);
    let directory = TempDir::new().unwrap();
    let program = start(
        directory.path(),
        &format!("{}?key=correct-horse", serving.url()),
        &[],
    );
    let (mut node, _) = MockNode::start(program.clients, 1).await;
    node.feed(&MockNodeLog::numbered(1).0).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let why = status.failure.unwrap().message;
    assert!(why.ends_with("/?key=[hidden]"), "{why}");
}

/// The environment has variables for a proxy, which are ignored.
#[test_support::test]
async fn the_replicator_uses_no_proxy() {
    let endpoint = MockExecutorEndpoint::new(is_done);
    let serving = endpoint.serve(None);
    let directory = TempDir::new().unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy_url = format!("http://{}", proxy.local_addr().unwrap());
    let mut command = command(directory.path());
    command.args(["--executor", "http", "--http-url", &serving.url()]);
    for variable in ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"] {
        command.env(variable, &proxy_url);
    }
    let program = TestReplicatorProcess::spawn(command);
    let (mut node, _) = MockNode::start(program.clients, 1).await;
    node.feed(&MockNodeLog::numbered(1).0).await;
    node.progress(|progress| progress.executed_index == 1).await;
    assert_unused(&proxy);
}

/// The certificate is that of a private CA, as within a company.
#[test_support::test]
async fn an_https_endpoint_needs_a_certificate_of_a_trusted_authority() {
    let endpoint = MockExecutorEndpoint::new(is_done);
    let (tls, authority) = certified("127.0.0.1");
    let serving = endpoint.serve_tls(tls);
    let directory = TempDir::new().unwrap();
    let log = MockNodeLog::numbered(3);
    {
        // This stands for the CAs of the system, which a minimal one does not have.
        let others = directory.path().join("others.pem");
        std::fs::write(&others, certified("127.0.0.1").1).unwrap();
        let mut command = command(&directory.path().join("first"));
        command.args(["--executor", "http", "--http-url", &serving.url()]);
        command.env("SSL_CERT_FILE", &others);
        let unknown = TestReplicatorProcess::spawn(command);
        let (mut node, _) = MockNode::start(unknown.clients, 3).await;
        node.feed(&log.0).await;
        let status = node.executor(|status| status.failure.is_some()).await;
        let failure = status.failure.unwrap();
        assert!(failure.message.contains("certificate"), "{failure:?}");
        assert!(
            endpoint.indexes().is_empty(),
            "an untrusted endpoint is not called"
        );
    }
    let file = directory.path().join("authority.pem");
    std::fs::write(&file, &authority).unwrap();
    let data = directory.path().join("second");
    let mut command = command(&data);
    command.args(["--executor", "http", "--http-url", &serving.url()]);
    command.env("SSL_CERT_FILE", &file);
    let known = TestReplicatorProcess::spawn(command);
    let (mut node, _) = MockNode::start(known.clients, 3).await;
    node.feed(&log.0).await;
    node.progress(|progress| progress.executed_index == 3).await;
    assert_eq!(endpoint.indexes(), [1, 2, 3]);

    // The file is replaced while the replicator runs, as the CA is renewed.
    std::fs::write(&file, certified("127.0.0.1").1).unwrap();
    let data = directory.path().join("third");
    let renewed = start(&data, &serving.url(), &["--http-ca", file.to_str().unwrap()]);
    let (mut node, _) = MockNode::start(renewed.clients, 3).await;
    node.feed(&log.0).await;
    let status = node.executor(|status| status.failure.is_some()).await;
    let failure = status.failure.unwrap();
    assert!(failure.message.contains("certificate"), "{failure:?}");
    std::fs::write(&file, authority).unwrap();
    node.progress(|progress| progress.executed_index == 3).await;
}

/// Returns an acceptor with a certificate for a name, and the certificate of its CA.
pub(crate) fn certified(name: &str) -> (TlsAcceptor, String) {
    let authority_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params.self_signed(&authority_key).unwrap().pem();
    let issuer = Issuer::new(params, authority_key);
    let certificate = CertificateParams::new([name.to_owned()])
        .unwrap()
        .signed_by(&key, &issuer)
        .unwrap();
    let config = ServerConfig::builder_with_provider(raftlog_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        );
    (TlsAcceptor::from(Arc::new(config.unwrap())), pem)
}

/// Only execution waits for an endpoint that hangs.
#[test_support::test]
async fn an_endpoint_that_hangs_affects_neither_memory_nor_readiness_nor_the_exit() {
    let script = |index: u64, _| {
        if index == 1 {
            MockEndpointAction::status(200)
        } else {
            MockEndpointAction::Hang
        }
    };
    let mut pod = HttpExecutorFixture::start(script, &[]);
    let log = MockNodeLog::of(std::iter::repeat_n(vec![7; 1 << 20], 96));
    let (mut node, _) = MockNode::start(pod.program.clients, 0).await;
    let before = pod.metric("process_resident_memory_bytes");
    for operation in &log.0 {
        node.feed(std::slice::from_ref(operation)).await;
        node.progress(|progress| progress.commit_index == operation.index)
            .await;
        // Operations that wait for the disk take memory too. How many they are depends on the disk, not on the endpoint.
        while pod.metric("raftlog_replicator_feed_buffered_bytes") > 0 {
            tokio::task::yield_now().await;
        }
    }
    pod.endpoint.wait("the second", |state| state.calls.len() == 2);
    let grown = pod.program.peak_memory() - before;
    // The cache has 8 MiB.
    assert!(grown < 24 << 20, "{grown} bytes");
    let (code, body) = pod.program.get("/readyz");
    assert_eq!(code, 200, "{body}");
    node.send(Message::ResultsWanted(ResultsWanted { indexes: vec![2, 3] }))
        .await;
    while pod.metric("raft_replicator_results_waiting") < 2 {
        tokio::task::yield_now().await;
    }
    assert!(pod.program.terminate().success());
    assert_eq!(pod.endpoint.indexes(), [1, 2]);
    // The progress was recorded before the exit.
    pod.endpoint.set_script(is_done);
    pod.program = start(pod.directory.path(), &pod.url, &[]);
    let mut node = pod.node(&log).await;
    node.progress(|progress| progress.executed_index == 96).await;
    assert_eq!(pod.endpoint.state().done, (1..=96).collect::<Vec<_>>());
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn after_a_kill_only_unrecorded_operations_are_repeated_and_none_is_lost() {
    let seed = variables::number(SEED).unwrap_or_else(rand::random);
    println!("{SEED}={seed}");
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut of_endpoint = ChaCha8Rng::from_rng(&mut random);
    let script = move |_, times: usize| match (times, of_endpoint.next_u32() % 40) {
        (1, 0) => MockEndpointAction::status(503),
        (1, 1) => MockEndpointAction::Close,
        (1, 2) => MockEndpointAction::Slow(Duration::from_millis(30)),
        (_, 3) => MockEndpointAction::HalfBody,
        _ => MockEndpointAction::status(200),
    };
    let directory = TempDir::new().unwrap();
    let endpoint = MockExecutorEndpoint::new(script);
    let serving = endpoint.serve(None);
    let log = MockNodeLog::numbered(6_000);
    let mut executed_before = Vec::new();
    let mut recorded_before = vec![0];
    loop {
        let run = executed_before.len();
        let program = start(directory.path(), &format!("{}?run={run}", serving.url()), &[]);
        let (mut node, position) = MockNode::start(program.clients, 6_000).await;
        let at = |place: Option<Place>| place.unwrap_or_default().index;
        executed_before.push(at(position.executed));
        let feeding = async {
            for batch in log.missing_at(&position).chunks(50) {
                node.feed(batch).await;
            }
            node.progress(|progress| progress.executed_index == 6_000).await;
        };
        if run == 8 {
            feeding.await;
            break;
        }
        // The replicator is killed at any moment.
        let life = Duration::from_millis(random.random_range(0..400));
        let _ = tokio::time::timeout(life, feeding).await;
        recorded_before.push(node.durable_executed_index);
        program.kill();
    }
    let calls = endpoint.state().calls.clone();
    let runs: Vec<ReplicatorLifetimeDeliveries> = executed_before
        .iter()
        .enumerate()
        .map(|(run, &executed_before)| {
            let name = format!("?run={run}");
            let of_run = calls.iter().filter(|call| call.run == name);
            ReplicatorLifetimeDeliveries {
                recorded_before: recorded_before[run],
                executed_before,
                indexes: of_run.map(|call| call.index).collect(),
            }
        })
        .collect();
    runs::check(&runs).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    for index in 1..=6_000 {
        assert!(
            calls.iter().any(|call| call.index == index),
            "seed {seed}: {index} is lost"
        );
    }
}

/// Each call contains the term in which its leader leads. A call that is rejected for that reason, or that is pending when the node no
/// longer leads, is neither skipped nor reported as a failure afterwards.
#[test_support::test]
async fn a_fenced_leader_stops_and_executes_when_it_leads_again() {
    // The endpoint has received a call of term 6.
    let responses = |index, _| match index {
        1 => MockEndpointAction::status(200),
        2 => MockEndpointAction::status(412),
        _ => MockEndpointAction::Hang,
    };
    let pod = HttpExecutorFixture::start(
        responses,
        &["--execute-on", "leader", "--attempts-max", "1000000"],
    );
    let (mut node, _) = MockNode::start(pod.program.clients, 0).await;
    node.feed(&MockNodeLog::numbered(3).0).await;
    node.send(leads(5, 0)).await;
    pod.endpoint.wait("2 to be refused twice", |state| {
        state.calls.iter().filter(|call| call.index == 2).count() > 1
    });
    node.executor(|status| status.failure.is_some() && !status.stopped)
        .await;
    node.send(follows(6, 1)).await;
    node.executor(|status| status.failure.is_none() && status.connected)
        .await;
    assert_eq!(pod.endpoint.state().done, [1]);

    // The node leads again, and loses leadership while the call for 3 hangs.
    pod.endpoint.set_script(|index, _| {
        if index < 3 {
            MockEndpointAction::status(200)
        } else {
            MockEndpointAction::Hang
        }
    });
    node.send(leads(7, 1)).await;
    pod.endpoint.wait("3 to be called", |state| {
        state.calls.iter().any(|call| call.index == 3)
    });
    node.send(follows(7, 2)).await;
    node.progress(|progress| progress.leading_term == 0).await;
    pod.endpoint.set_script(is_done);
    node.send(leads(9, 2)).await;
    node.progress(|progress| progress.executed_index == 3 && progress.leading_term == 9)
        .await;
    let state = pod.endpoint.state();
    // A call that was on its way when leadership was lost may arrive late.
    let mut done = state.done.clone();
    done.dedup();
    assert_eq!(done, [1, 2, 3]);
    let terms: BTreeSet<_> = state
        .calls
        .iter()
        .map(|call| (call.index, call.headers["raftlog-leader-term"].clone()))
        .collect();
    let expected = [(1, "5"), (2, "5"), (2, "7"), (3, "7"), (3, "9")];
    assert_eq!(
        terms,
        expected.map(|(index, term)| (index, term.to_owned())).into()
    );
}
