//! Certificates, keys, tokens and rules as people make and save them, and clients with older TLS.

use axum::http::HeaderMap;
use processes::binaries;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::http;
use processes::process;
use processes::wait::eventually;
use raftlog_tls::ca::VALIDITY;
use std::fs;
use std::time::{Duration, SystemTime};
use test_support::requirements;
use tokio::net::TcpListener;

use super::start;

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn expired_renewal_is_reported_and_not_used() {
    let (cluster, certificates, _directory) = start("{peers: require, clients: allow}").await;
    let before = cluster.status(1).await.expect("a status").certificate_expires;
    certificates.issue_for_members_at(SystemTime::now() - VALIDITY - Duration::from_hours(24));
    cluster
        .wait_for_all("the refusal", |status| {
            status.security_problem.contains("peer.crt has expired") && status.certificate_expires == before
        })
        .await;
    certificates.issue_for_members();
    cluster
        .wait_for_all("the renewal", |status| {
            status.security_problem.is_empty() && status.certificate_expires > before
        })
        .await;
}

#[test_support::test]
async fn files_of_openssl_and_windows_are_read_or_refused_with_the_cause() {
    let openssl = requirements::binary("openssl");
    let (cluster, certificates, _directory) = start("{peers: require, clients: allow}").await;
    let path = |name: &str| certificates.path(name).display().to_string();
    let rules = "\u{feff}{peers: prefer, clients: allow}\r\n".encode_utf16();
    let rules: Vec<u8> = rules.flat_map(u16::to_le_bytes).collect();
    fs::write(path("access.yaml"), rules).expect("the rules");
    certificates.write("token", "\u{feff}secret\r\n");
    certificates.write("version-1.crt", VERSION_1);
    cluster
        .wait_for_all("rules in UTF-16", |status| status.tls_peers == "prefer")
        .await;
    let ca = path("peer-ca.crt");
    let certificate = path("peer.crt");
    let key = path("peer.key");
    let submit = async |flags: &[&str]| {
        cluster
            .raftctl(&[&["submit", "a", "--cacert", &ca], flags].concat())
            .await
    };
    submit(&["--token-file", &path("token")]).await.expect(0, &[]);

    let encrypted = path("protected.key");
    for command in ["pkey", "ec"] {
        let flags = [
            command,
            "-in",
            &key,
            "-aes128",
            "-passout",
            "pass:secret",
            "-out",
            &encrypted,
        ];
        process::run(&openssl, &flags, b"").await.expect(0, &[]);
        let rejected = submit(&["--cert", &certificate, "--key", &encrypted]).await;
        assert!(
            rejected.stderr.concat().contains("protected.key is encrypted"),
            "{rejected:?}"
        );
    }
    let rejected = submit(&["--cert", &path("version-1.crt"), "--key", &key]).await;
    assert!(
        rejected.stderr.concat().contains("X.509 version 1"),
        "{rejected:?}"
    );
}

/// OpenSSL before 3.2 makes these by `openssl x509 -req`.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIHYMIGLAhRN1h1vuWpi7tEQ5r2d1yJ/7cDFbjAFBgMrZXAwDjEMMAoGA1UEAwwD
b3BzMCAXDTI2MTIyNjE1MDA0N1oYDzIxMjYxMjAyMTUwMDQ3WjAOMQwwCgYDVQQD
DANvcHMwKjAFBgMrZXADIQBn8fJCBSh/L9i1BELFwJibjeIJlfmZlj8mmQMEnZtL
/zAFBgMrZXADQQCWid0CR5Z6TMO5Ks3yxTdf4ye3EY3XCl9tVVlgEKO1HXxpityB
bELWDkSEgkZDk64kFoEtCFMdEjO41CjL4OIH
-----END CERTIFICATE-----
";

#[test_support::test]
async fn tls_1_2_needs_its_flag_and_failed_handshakes_are_logged_and_counted() {
    let openssl = requirements::binary("openssl");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(directory.path());
    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--tls-peers=allow",
        "--tls-clients=allow",
        "--tls-min-version=1.2",
    ]
    .map(str::to_owned);
    options
        .node_flags
        .extend(certificates.flags().into_iter().chain(flags.clone()));
    options
        .replicator_flags
        .extend(certificates.flags().into_iter().chain(flags));
    let mut cluster = TestCluster::start(options).await;
    let node = cluster.address(1).to_string();
    let replicator = cluster.replicator_address(1).to_string();
    let connect = async |at: &str| {
        process::run(&openssl, &["s_client", "-brief", "-tls1_2", "-connect", at], b"").await
    };
    for at in [&node, &replicator] {
        connect(at).await.expect(0, &["TLSv1.2"]);
    }

    cluster.node(1).kill().await;
    cluster
        .node(1)
        .change_arguments(|argument| argument.replace("version=1.2", "version=1.3"));
    cluster.node(1).start();
    cluster.wait_until_ready().await;
    assert_eq!(connect(&node).await.code, 1);
    let is_reported = |line: &str| line.contains("TLS handshake") && line.contains("--tls-min-version 1.2");
    cluster
        .node(1)
        .process()
        .wait_for_line_after(0, "the failure", is_reported)
        .await;
    let metrics = http::get(cluster.http_port(1), "/metrics")
        .await
        .expect("metrics")
        .body;
    assert!(
        metrics.contains("raftlog_tls_handshake_failures_total{port=\"clients\"} 1\n"),
        "{metrics}"
    );
}

#[test_support::test]
async fn http_needs_no_system_ca_and_sends_a_token_without_its_byte_order_mark() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("its address"));
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let endpoint = axum::Router::new().fallback(async move |headers: HeaderMap| {
        sender
            .send(headers["authorization"].clone())
            .expect("the test waits");
        axum::http::StatusCode::FORBIDDEN
    });
    tokio::spawn(axum::serve(listener, endpoint).into_future());
    let directory = tempfile::tempdir().expect("a temporary directory");
    let token = directory.path().join("token").display().to_string();
    fs::write(&token, "\u{feff}secret\r\n").expect("a token");
    let without = [
        ("SSL_CERT_FILE", "/dev/null"),
        ("SSL_CERT_DIR", "/no/such/directory"),
    ];

    let mut options = TestClusterConfig::quick().of(1);
    let flags = [
        "--executor",
        "http",
        "--http-url",
        &url,
        "--http-token-file",
        &token,
    ];
    options.replicator_flags.extend(flags.map(str::to_owned));
    let settings = without.map(|(name, value)| format!("{name}={value}"));
    let host = processes::cluster::LinuxNamespaceHost {
        address: std::net::Ipv4Addr::LOCALHOST,
        peer_address: std::net::Ipv4Addr::LOCALHOST,
        launcher: std::iter::once("env".to_owned()).chain(settings).collect(),
    };
    options.hosts.insert(1, host);
    let cluster = TestCluster::start(options).await;
    cluster.raftctl(&["submit", "a"]).await.expect(0, &[]);
    let sent = eventually("a request", async || {
        received.try_recv().map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(sent, "Bearer secret");

    let keys = [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test")];
    let list = ["archive", "list", "s3://backups/a", "--endpoint", &url];
    let listed = process::run_with(binaries::path("raftctl"), &list, &[without, keys].concat(), b"").await;
    let mut sent = std::iter::from_fn(|| received.try_recv().ok());
    assert!(
        sent.any(|header| header.as_bytes().starts_with(b"AWS4")),
        "{listed:?}"
    );
}
