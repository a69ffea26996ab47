//! Each request of the HTTP API needs the same permission as its RPC.

use std::fs;
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process;
use serde_json::json;
use test_support::requirements;

use super::tokens::MockTokenIssuer;
use crate::http_api::client::{EVENTS, TestHttpClient};

const RULES: &str = "
peers: require
clients: require
tokens: {audience: raftlog.io/shop/orders}
rules:
  - {who: {commonName: submit}, may: [submit]}
  - {who: {commonName: read}, may: [read]}
  - {who: {serviceAccount: shop/submit}, may: [submit]}
  - {who: {serviceAccount: shop/read}, may: [read]}
";

/// The line of each request, its body, and the permission that it needs.
const REQUESTS: [(&str, &str, Option<&str>); 12] = [
    ("POST /v1/operations", "x", Some("submit")),
    (
        "POST /v1/submissions",
        r#"{"operations":[{"data":"x"}]}"#,
        Some("submit"),
    ),
    // Nothing is appended, because the subject is reserved.
    (
        "POST /v1/appends",
        r#"{"submissions":[{"operations":[{"data":"x","subject":"$a"}]}]}"#,
        Some("submit"),
    ),
    ("POST /v1/sessions", "", Some("submit")),
    (
        "POST /v1/reads",
        r#"{"reads":[{"subjects":["a"]}]}"#,
        Some("read"),
    ),
    ("GET /v1/operations", "", Some("read")),
    ("GET /v1/operations?follow=true&limit=1", "", Some("read")),
    ("GET /v1/operations/1", "", Some("read")),
    ("POST /v1/query", "last", Some("read")),
    ("GET /v1/status", "", None),
    ("GET /openapi.json", "", None),
    ("GET /", "", None),
];

#[test_support::test]
async fn http_requests_need_the_permissions_of_their_rpcs() {
    let curl = requirements::binary("curl");
    let directory = tempfile::tempdir().unwrap();
    let certificates = TestCertificates::create(&directory.path().join("certificates"));
    certificates.write("access.yaml", RULES);
    let mut options = TestClusterConfig::with_timings("2s..3s", "100ms").of(2);
    options.node_flags.extend(certificates.flags());
    let access = certificates.path("access.yaml").display().to_string();
    options.node_flags.extend(["--access".to_owned(), access]);
    let mut cluster = TestCluster::prepare(options).await;
    let issuer = MockTokenIssuer::create();
    for node in cluster.numbers() {
        let data = cluster.node(node).directory().to_owned();
        fs::create_dir_all(&data).unwrap();
        fs::write(data.join("token-keys.json"), &issuer.published).unwrap();
    }
    cluster.start_all();
    cluster.wait_until_ready().await;
    let plaintext = TestHttpClient::at(cluster.address(1));
    let anonymous = plaintext.clone().with_tls(&certificates.anonymous());
    let leads = anonymous.get("/v1/status").await.json(200)["role"] == "leader";
    let at = cluster.address(if leads { 2 } else { 1 });

    let anonymous = TestHttpClient::at(at).with_tls(&certificates.anonymous());
    let by_certificate =
        |name| TestHttpClient::at(at).with_tls(&certificates.client(name, SystemTime::now()));
    let token = |name| {
        format!(
            "Bearer {}",
            issuer.token(&json!({"sub": format!("system:serviceaccount:shop:{name}")}))
        )
    };
    // The identity header that a member would forward for a client with every permission.
    let forged = STANDARD_NO_PAD.encode(r#""member""#);
    for has in ["submit", "read"] {
        let token = token(has);
        for (http, credential) in [
            (by_certificate(has), ("accept", "*/*")),
            (anonymous.clone().with_http2().await, ("authorization", &*token)),
        ] {
            let headers = [
                credential,
                ("raftlog-forwarded-by", "1"),
                ("raftlog-identity-bin", &forged),
            ];
            for (line, body, needs) in REQUESTS {
                let response = http.request(line, &headers, body).await;
                if needs.is_none_or(|needs| needs == has) {
                    assert_eq!(response.status, 200, "{has}: {line}: {response:?}");
                } else {
                    response.problem(403, "FORBIDDEN");
                }
            }
        }
    }
    for (line, body, needs) in REQUESTS {
        let response = anonymous.request(line, &[], body).await;
        assert_eq!(response.status, needs.map_or(200, |_| 401), "{line}");
        assert_eq!(response.headers.contains_key("www-authenticate"), needs.is_some());
        // Not even as a member that forwards.
        let rejected = plaintext
            .request(line, &[("raftlog-forwarded-by", "1")], body)
            .await;
        rejected.problem(401, "UNAUTHENTICATED");
    }
    anonymous
        .request("GET /v1/operations", &[EVENTS], "")
        .await
        .problem(401, "UNAUTHENTICATED");
    let reader = by_certificate("read");
    // With TLS, any host name is safe.
    let operations = reader
        .request("GET /v1/operations", &[("host", "log.example")], "")
        .await
        .lines();
    assert_eq!(
        operations.iter().map(|it| &it["submitter"]).collect::<Vec<_>>(),
        [
            "cn:submit",
            "cn:submit",
            "serviceaccount:shop/submit",
            "serviceaccount:shop/submit"
        ]
    );

    let ca = certificates.path("peer-ca.crt").display().to_string();
    let url = format!("https://{at}/");
    let arguments = ["-sS", "--noproxy", "*", "--http1.1", "--cacert", &ca, &url];
    let response = process::run(&curl, &arguments, b"").await;
    assert!(
        response.text().contains("/v1/operations"),
        "ALPN offers HTTP/1.1: {:?}",
        response.stderr
    );

    let mut events = reader.events("", None).await;
    let mut lines = reader
        .open("GET /v1/operations?follow=true&from=5", &[], "")
        .await;
    certificates.write(
        "access.yaml",
        &RULES.replace("commonName: read", "commonName: other"),
    );
    let problem = events.last_message().await;
    assert!(
        problem.starts_with("event: problem") && problem.contains("FORBIDDEN"),
        "{problem}"
    );
    assert!(lines.until("\n").await.is_err());
}
