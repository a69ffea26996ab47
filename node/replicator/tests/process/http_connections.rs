//! Where the executor `http` connects to, and what it tells about its URLs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::http_executor::{certified, start};
use crate::mock_endpoint::{MockEndpointAction, MockExecutorEndpoint};
use crate::mock_node::{MockNode, MockNodeLog};
use crate::program::{TestReplicatorProcess, command, output};

/// A new connection resolves the name again, so it reaches the server that has replaced a retired one.
#[test_support::test]
async fn each_retry_uses_a_new_connection() {
    let endpoint = MockExecutorEndpoint::new(|index, times| match (index, times) {
        (2, 1) => MockEndpointAction::status(503),
        (2, 2) => MockEndpointAction::status(421),
        (2, 3) => MockEndpointAction::Respond(413, "Retry-After: 0\r\n", Vec::new()),
        _ => MockEndpointAction::status(200),
    });
    let serving = endpoint.serve(None);
    let directory = TempDir::new().unwrap();
    let program = start(directory.path(), &serving.url(), &[]);
    let mut node = MockNode::start_with(program.clients, &MockNodeLog::numbered(3)).await;
    node.progress(|progress| progress.executed_index == 3).await;
    assert_eq!(endpoint.indexes(), [1, 2, 2, 2, 2, 3]);
    assert_eq!(endpoint.state().connections, 4);
}

/// Only the proxy knows the endpoint's name.
#[test_support::test]
async fn a_proxy_gets_http_requests_with_its_credentials() {
    let proxy =
        MockExecutorEndpoint::new(|_, times| MockEndpointAction::status(if times == 1 { 407 } else { 200 }));
    let serving = proxy.serve(None);
    let directory = TempDir::new().unwrap();
    let proxy_url = format!("http://user:pass%2Fword@{}", serving.address);
    let url = "http://receiver.invalid/operations";
    let program = start(
        directory.path(),
        url,
        &["--execute-on=every-node", "--http-proxy", &proxy_url],
    );
    let mut node = MockNode::start_with(program.clients, &MockNodeLog::numbered(1)).await;
    node.progress(|progress| progress.executed_index == 1).await;
    let headers = proxy.state().calls[1].headers.clone();
    assert_eq!(headers["host"], "receiver.invalid");
    let credentials = format!("Basic {}", STANDARD.encode("user:pass/word"));
    assert_eq!(headers["proxy-authorization"], credentials);
}

#[test_support::test]
async fn https_goes_through_a_tunnel_and_a_refusal_names_the_proxy() {
    let endpoint = MockExecutorEndpoint::new(|_, _| MockEndpointAction::status(200));
    let (tls, authority) = certified("receiver.invalid");
    let serving = endpoint.serve_tls(tls);
    let directory = TempDir::new().unwrap();
    let ca = directory.path().join("ca.pem");
    std::fs::write(&ca, authority).unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = proxy.local_addr().unwrap();
    let proxy_url = format!("http://user:correct-horse@{address}");
    let more = [
        "--execute-on=every-node",
        "--http-proxy",
        &proxy_url,
        "--http-ca",
        ca.to_str().unwrap(),
    ];
    let url = "https://receiver.invalid/operations";
    let program = start(&directory.path().join("data"), url, &more);
    let mut node = MockNode::start_with(program.clients, &MockNodeLog::numbered(2)).await;
    let response = async |status: &str| {
        let mut stream = BufReader::new(proxy.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0);
        }
        assert!(head.starts_with("CONNECT receiver.invalid:443 "), "{head}");
        assert!(head.contains(&STANDARD.encode("user:correct-horse")), "{head}");
        let line = format!("HTTP/1.1 {status}\r\n\r\n");
        stream.write_all(line.as_bytes()).await.unwrap();
        stream
    };
    response("407 No").await;
    let failure = node.executor(|status| status.failure.is_some()).await.failure;
    let why = failure.unwrap().message;
    assert!(
        why.contains(&format!("through the proxy http://{address}/")),
        "{why}"
    );
    let mut tunnel = response("200 OK").await;
    let mut onward = TcpStream::connect(serving.address).await.unwrap();
    tokio::spawn(async move { copy_bidirectional(&mut tunnel, &mut onward).await });
    node.progress(|progress| progress.executed_index == 2).await;
    assert!(
        !endpoint.state().calls[0]
            .headers
            .contains_key("proxy-authorization")
    );
}

#[test_support::test]
async fn no_secret_of_the_url_reaches_log_status_or_dead_letters() {
    let endpoint = MockExecutorEndpoint::new(|index, times| match (index, times) {
        (1, 1) => MockEndpointAction::Respond(404, "", b"Cannot POST /operations/path-s3cret".to_vec()),
        (1, 2) => MockEndpointAction::Close,
        (1, _) => MockEndpointAction::status(200),
        (2, _) => MockEndpointAction::Respond(308, "Location: /operations/path-s3cret/\r\n", Vec::new()),
        (3, _) => MockEndpointAction::Respond(400, "", b"path-s3cret or word-s3cret is wrong".to_vec()),
        _ => MockEndpointAction::status(503),
    });
    let serving = endpoint.serve(None);
    let directory = TempDir::new().unwrap();
    let url = format!(
        "http://user:word-s3cret@{}/operations/path-s3cret?s3cret",
        serving.address
    );
    let mut command = command(directory.path());
    command.args(["--executor", "http", "--on-failure", "skip"]);
    command.env("REPLICATOR_HTTP_URL", url).env("RUST_LOG", "debug");
    let program = TestReplicatorProcess::spawn(command);
    let mut node = MockNode::start_with(program.clients, &MockNodeLog::numbered(4)).await;
    node.executor(|status| status.failure.as_ref().is_some_and(|it| it.index == 4))
        .await;
    let mut told = ["/status", "/readyz", "/metrics"]
        .map(|path| program.get(path).1)
        .join("\n");
    told += &program.kill().join("\n");
    told += &std::fs::read_to_string(directory.path().join("dead-letters.jsonl")).unwrap();
    assert!(
        told.contains(&format!("http://{}/[hidden]", serving.address)),
        "{told}"
    );
    assert!(!told.contains("s3cret"), "{told}");
}

#[test_support::test]
fn a_url_that_is_refused_is_not_repeated() {
    let directory = TempDir::new().unwrap();
    for line in [
        "--executor http --http-url http://user:s3cret@h:port/",
        "--executor http --http-url=ftp://h/s3cret",
        "--executor http https://h/s3cret",
        "--executor http --http-url http://h --http-proxy http://user:s3cret/x@p",
    ] {
        let mut command = command(directory.path());
        command.args(line.split(' '));
        let output = output(command);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{line}: {said}");
        assert!(!said.contains("s3cret"), "{line}: {said}");
    }
}
