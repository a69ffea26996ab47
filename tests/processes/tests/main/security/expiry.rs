//! Certificates and tokens that expire while their connections and calls are open.

use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use processes::address::ServiceAddress;
use processes::api;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::WAIT_TIMEOUT;
use raftlog_client::{Credentials, Endpoint, OperationLog};
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{GetLogStatusRequest, SubmitStreamHeader, SubmitStreamRequest, WatchRequest};
use raftlog_proto::{error::reason_of, reason};
use raftlog_tls::TlsClient;
use raftlog_tls::ca::VALIDITY;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::{Code, Streaming};

use super::channel;
use super::tokens::{MockTokenIssuer, with_token};
use crate::http_api::client::{EVENTS, TestHttpClient};

const RULES: &str = "
clients: allow
tokens: {audience: raftlog.io/shop/orders}
anonymous: [submit]
rules:
  - {who: {commonName: guest}, may: [read, consume]}
  - {who: {commonName: renewed}, may: [read]}
  - {who: {serviceAccount: shop/checkout}, may: [read]}
";
/// Enough to open all calls on a busy host.
const LIFETIME: Duration = Duration::from_secs(6);
/// Servers accept a token for this long after its expiry.
const TOKEN_LEEWAY: Duration = Duration::from_secs(30);

/// One member, whose node and replicator both accept the certificates and tokens.
async fn start(certificates: &TestCertificates, issuer: &MockTokenIssuer) -> TestCluster {
    certificates.write("access.yaml", RULES);
    let access = certificates.path("access.yaml").display().to_string();
    let mut options = TestClusterConfig::quick().of(1);
    for flags in [&mut options.node_flags, &mut options.replicator_flags] {
        flags.extend(certificates.flags());
        flags.extend(["--access".to_owned(), access.clone()]);
    }
    let mut cluster = TestCluster::prepare(options).await;
    let of_node = cluster.node(1).directory().to_owned();
    let of_replicator = cluster.replicator(1).directory().to_owned();
    for data in [of_node, of_replicator] {
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    cluster
}

async fn expect_expiry<T>(mut stream: Streaming<T>, reason: &str) {
    let ending = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream looks complete"),
                Err(status) => return status,
            }
        }
    };
    let status = timeout(WAIT_TIMEOUT, ending).await.expect("the stream ends");
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert_eq!(reason_of(&status).as_deref(), Some(reason), "{status:?}");
    assert!(status.message().contains("has expired"), "{status:?}");
}

/// Sends bytes on a new connection, and returns all that arrives until the server closes it.
async fn until_closed(at: ServiceAddress, client: TlsClient, sent: &[u8]) -> String {
    let stream = TcpStream::connect(SocketAddr::from(at)).await.unwrap();
    let mut stream = client.connect("127.0.0.1", stream).await.unwrap();
    stream.write_all(sent).await.unwrap();
    stream.flush().await.unwrap();
    let mut received = Vec::new();
    // An abrupt end is an error of TLS.
    let _ = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut received))
        .await
        .expect("the server closes the connection");
    String::from_utf8_lossy(&received).into_owned()
}

#[test_support::test]
async fn open_calls_end_with_their_credentials_and_go_on_with_renewed_ones() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(directory.path());
    let issuer = MockTokenIssuer::create();
    let cluster = start(&certificates, &issuer).await;
    let node = cluster.address(1);
    let replicator = cluster.replicator_address(1);
    api::submit(node, "early").await.unwrap();
    let owner = TestHttpClient::at(node).with_tls(&certificates.client("guest", SystemTime::now()));
    let settings = r#"{"start": "first", "prefixes": ["none/"]}"#;
    let declared = owner.request("PUT /v1/consumers/mail", &[], settings).await;
    assert!(declared.status < 300, "{declared:?}");

    let expiry = SystemTime::now() + LIFETIME;
    let [guest, _] = ["guest", "renewed"].map(|name| certificates.client(name, expiry - VALIDITY));
    let exp = (expiry - TOKEN_LEEWAY)
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap();
    let token = issuer.token(&json!({"exp": exp.as_secs()}));
    certificates.write("token", &token);
    let anonymous = certificates.anonymous();

    let mut watches = Vec::new();
    let mut guest_logs = Vec::new();
    for at in [node, replicator] {
        let mut log = OperationLogClient::new(channel(at, &guest).await);
        watches.push(log.watch(WatchRequest::default()).await.unwrap());
        guest_logs.push(log);
        let mut log = OperationLogClient::new(channel(at, &anonymous).await);
        watches.push(
            log.watch(with_token(WatchRequest::default(), &token))
                .await
                .unwrap(),
        );
    }
    let first = SubmitStreamRequest {
        header: Some(SubmitStreamHeader::default()),
        ..SubmitStreamRequest::default()
    };
    let requests = tokio_stream::once(first).chain(tokio_stream::pending());
    let mut operations = OperationsClient::new(channel(node, &guest).await);
    let submissions = operations.submit_stream(requests).await.unwrap();

    let get = b"GET /v1/operations HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let idle = tokio::spawn(until_closed(node, guest.clone(), get));
    let by_token = TestHttpClient::at(node).with_tls(&anonymous).with_http2().await;
    let bearer = format!("Bearer {token}");
    let headers = [EVENTS, ("authorization", &*bearer)];
    let mut events = by_token.open("GET /v1/operations", &headers, "").await;
    let by_certificate = TestHttpClient::at(node).with_tls(&guest);
    let mut lines = by_certificate
        .open("GET /v1/operations?follow=true&from=2", &[], "")
        .await;

    let trust = Credentials::default().with_authorities(certificates.path("peer-ca.crt"));
    let certificate_of = |name: &str| {
        let [certificate, key] =
            ["crt", "key"].map(|kind| certificates.path(&format!("client-{name}.{kind}")));
        trust.clone().with_certificate(certificate, key)
    };
    let sdk_watch = async |at: ServiceAddress, credentials: Credentials| {
        let endpoints = Endpoint::parse_list(&at.to_string()).unwrap();
        let options = raftlog_client::Options::default();
        let log = OperationLog::with_credentials(endpoints, options, credentials).unwrap();
        let mut watch = log.watch(1, false, false);
        watch.next().await.unwrap().expect("the first operation");
        watch
    };
    let renewed = [
        sdk_watch(node, certificate_of("renewed")).await,
        sdk_watch(replicator, certificate_of("renewed")).await,
        sdk_watch(node, trust.clone().with_token_file(certificates.path("token"))).await,
    ];
    let not_renewed = [
        sdk_watch(node, certificate_of("guest")).await,
        sdk_watch(replicator, certificate_of("guest")).await,
    ];
    let _ = certificates.client("renewed", SystemTime::now());
    certificates.write("token", &issuer.token(&json!({})));

    let pulled = by_certificate
        .request("POST /v1/consumers/mail/pull?wait=20s", &[], "")
        .await;
    pulled.problem(503, reason::NOT_APPENDED);
    assert!(SystemTime::now() >= expiry, "the pull has ended early");
    for mut log in guest_logs {
        log.get_log_status(GetLogStatusRequest::default())
            .await
            .expect_err("a new call on an open connection");
    }
    for watch in watches {
        expect_expiry(watch.into_inner(), reason::NOT_APPENDED).await;
    }
    expect_expiry(submissions.into_inner(), reason::TIMED_OUT).await;
    assert!(events.last_message().await.contains("event: reconnect"));
    by_token
        .request("GET /v1/operations", &headers, "")
        .await
        .problem(401, reason::UNAUTHENTICATED);
    assert!(lines.until("\n").await.is_err());
    assert!(idle.await.unwrap().starts_with("HTTP/1.1 200"));
    assert!(until_closed(node, guest, get).await.starts_with("HTTP/1.1 401"));

    api::submit(node, "late").await.unwrap();
    for mut watch in renewed {
        let batch = watch.next().await.unwrap().expect("the next operation");
        assert_eq!(batch.operations[0].data, "late");
    }
    for mut watch in not_renewed {
        let error = watch.next().await.expect_err("the certificate has expired");
        let is_rejected = matches!(&error, raftlog_client::Error::Refused { reason, .. } if reason == reason::UNAUTHENTICATED);
        assert!(is_rejected, "{error}");
    }
}
