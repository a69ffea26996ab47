//! Tokens of Kubernetes service accounts. The nodes know the issuer's keys from an earlier run.

use processes::api;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
pub(super) use processes::tokens::MockTokenIssuer;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{SubmitClientRequestRequest, SubmitStreamHeader, SubmitStreamRequest};
use raftlog_tls::TlsClient;
use serde_json::json;
use std::fs;
use std::time::{Duration, SystemTime};
use tokio_stream::StreamExt as _;
use tonic::{Code, Request, Status};

use super::{channel, is_rejected};
use processes::address::ServiceAddress;

const RULES: &str = "
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
rules: [{who: {serviceAccount: shop/checkout}, may: [submit]}]
";

pub(super) fn with_token<T>(message: T, token: &str) -> Request<T> {
    let mut request = Request::new(message);
    let value = format!("Bearer {token}").parse().expect("a token is ASCII");
    request.metadata_mut().insert("authorization", value);
    request
}

fn operation() -> SubmitClientRequestRequest {
    SubmitClientRequestRequest {
        operation: "paid".into(),
        ..SubmitClientRequestRequest::default()
    }
}

async fn submit(at: ServiceAddress, client: &TlsClient, token: &str) -> Result<u64, Status> {
    let mut operations = OperationsClient::new(channel(at, client).await);
    let response = operations
        .submit_client_request(with_token(operation(), token))
        .await?;
    Ok(response.into_inner().index)
}

/// Three nodes that accept the tokens of an issuer.
async fn start(rules: &str) -> (TestCluster, TestCertificates, MockTokenIssuer, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", rules);
    let mut options = TestClusterConfig::quick().of(3);
    options.node_flags.extend(certificates.flags());
    let access = certificates.path("access.yaml").display().to_string();
    options.node_flags.extend(["--access".to_owned(), access]);
    let mut cluster = TestCluster::prepare(options).await;
    let issuer = MockTokenIssuer::create();
    for node in cluster.numbers() {
        let data = cluster.node(node).directory().to_owned();
        fs::create_dir_all(&data).expect("a data directory");
        fs::write(data.join("token-keys.json"), &issuer.published).expect("the keys");
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    (cluster, certificates, issuer, directory)
}

/// A cluster, and the files of two client certificates, two valid tokens and an expired one.
async fn start_with_credential_files() -> (TestCluster, TestCertificates, tempfile::TempDir) {
    let who = [
        "serviceAccount: shop/checkout",
        "serviceAccount: shop/billing",
        "commonName: shop",
        "commonName: ops",
    ];
    let rules = who.map(|who| format!("{{who: {{{who}}}, may: [submit, read]}}"));
    let (head, _) = RULES.split_once("rules:").expect("the rules come last");
    let (cluster, certificates, issuer, directory) =
        start(&format!("{head}rules: [{}]", rules.join(","))).await;
    for name in ["shop", "ops"] {
        let _ = certificates.client(name, SystemTime::now());
    }
    for (name, change) in [
        ("checkout", json!({})),
        ("billing", json!({"sub": "system:serviceaccount:shop:billing"})),
        ("expired", json!({"exp": 1_000_000})),
    ] {
        certificates.write(name, &issuer.token(&change));
    }
    (cluster, certificates, directory)
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn the_java_sdk_follows_its_certificate_and_token_files() {
    let mut command = processes::java::command("tls");
    let (cluster, certificates, _directory) = start_with_credential_files().await;
    command.arg(cluster.address(1).to_string());
    command.arg(certificates.path(""));
    processes::java::expect_success(&mut command);
}

#[test_support::test]
async fn the_python_sdk_follows_its_certificate_and_token_files() {
    let python = processes::python::PythonInterpreter::find();
    let (cluster, certificates, _directory) = start_with_credential_files().await;
    let mut command = python.command("sdk/python/tests/with_tls.py");
    command.extend([
        cluster.address(1).to_string(),
        certificates.path("").display().to_string(),
    ]);
    processes::python::expect_tests_to_pass(&command).await;
}

#[test_support::test]
async fn only_valid_tokens_show_an_identity() {
    let (cluster, certificates, issuer, _directory) = start(RULES).await;
    let client = certificates.anonymous();
    let leader = cluster.leader().await;
    let follower = cluster.others(&[leader])[0];
    let leader = cluster.address(leader);
    let follower = cluster.address(follower);
    let valid = issuer.token(&json!({}));
    assert_eq!(submit(follower, &client, &valid).await.expect("a valid token"), 1);
    assert_eq!(submit(leader, &client, &valid).await.expect("a valid token"), 2);

    let rejected = [
        (json!({"aud": ["raftlog.io/shop/other"]}), "not for this cluster"),
        (json!({"aud": null}), "no audience"),
        (json!({"exp": 1_000_000}), "has expired"),
        (json!({"nbf": 1_u64 << 40}), "not valid yet"),
        (json!({"iss": "https://other"}), "another Kubernetes cluster"),
        (json!({"sub": "system:node:a"}), "ServiceAccount"),
    ];
    for at in [leader, follower] {
        for (change, words) in &rejected {
            let response = submit(at, &client, &issuer.token(change)).await;
            is_rejected(&response, Code::Unauthenticated, words);
        }
        let forged = MockTokenIssuer::create().token(&json!({}));
        is_rejected(
            &submit(at, &client, &forged).await,
            Code::Unauthenticated,
            "signature",
        );
        let other = issuer.token(&json!({"sub": "system:serviceaccount:shop:other"}));
        is_rejected(
            &submit(at, &client, &other).await,
            Code::PermissionDenied,
            "{who: {serviceAccount: shop/other}, may: [submit]}",
        );
        let mut in_plaintext = api::operations(at);
        let response = in_plaintext.submit_client_request(with_token(operation(), &valid));
        is_rejected(&response.await.map(|_| 0), Code::Unauthenticated, "over TLS");
    }
    let status = cluster.status(cluster.leader().await).await.expect("a status");
    assert_eq!(status.last_index, 2, "nothing was appended");

    // Once tokens are not accepted any more, streams end as well.
    let first = SubmitStreamRequest {
        header: Some(SubmitStreamHeader::default()),
        operations: vec!["streamed".into()],
        ..SubmitStreamRequest::default()
    };
    let requests = tokio_stream::once(first).chain(tokio_stream::pending());
    let mut operations = OperationsClient::new(channel(leader, &client).await);
    let opened = operations.submit_stream(with_token(requests, &valid)).await;
    let mut responses = opened.expect("a valid token").into_inner();
    responses.message().await.expect("an answer").expect("an answer");
    certificates.write(
        "access.yaml",
        &RULES.replace("tokens: {audience: raftlog.io/shop/orders}\n", ""),
    );
    let ended = tokio::time::timeout(Duration::from_secs(10), async {
        loop {
            if let Err(status) = responses.message().await {
                return status;
            }
        }
    });
    let status = ended.await.expect("the stream ends within 10 s");
    is_rejected(&Err(status), Code::Unauthenticated, "not accepted any more");
    is_rejected(
        &submit(leader, &client, &valid).await,
        Code::Unauthenticated,
        "tokens is missing in the access rules",
    );
}
