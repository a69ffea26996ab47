//! No error repeats a key, a token or a password, however it was saved or passed.

use processes::binaries;
use processes::certificates::TestCertificates;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{http, process};
use std::fs;

const PASSWORD: &str = "hunter2-correct-horse";
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJzaG9wIn0.c2lnbmF0dXJl";

/// Fails if the text has any eight consecutive characters of the secret, as they are or as a list of bytes.
#[track_caller]
fn assert_hidden(secret: &str, text: &str) {
    for line in secret.lines().filter(|line| !line.starts_with("-----")) {
        for part in line.as_bytes().windows(8) {
            let as_bytes = format!("{part:?}");
            let forms = [
                &String::from_utf8_lossy(part)[..],
                as_bytes.trim_matches(['[', ']']),
            ]
            .map(str::to_owned);
            assert!(
                !forms.iter().any(|form| text.contains(form)),
                "the secret is in: {text}"
            );
        }
    }
}

/// Runs a command that has to fail, and returns all its output.
async fn rejection(program: &str, arguments: &[&str], environment: &[(&str, &str)]) -> String {
    let finished = process::run_with(binaries::path(program), arguments, environment, b"").await;
    assert_ne!(finished.code, 0, "{program} {arguments:?}");
    finished.text() + &finished.stderr.join("\n")
}

/// The key as shells, editors and templates break it.
fn broken(key: &str) -> [String; 5] {
    [
        key.replace('\n', " "),
        key.replace('\n', "\\n"),
        key.replace('\n', "").replace("-----END PRIVATE", "\n-----END"),
        key.replacen("-----\n", " ", 1).replace('\n', " "),
        key.replacen("-----\n", "-----\nProc-Type ", 1)
            .replace("\n-----END", "\n\n-----END"),
    ]
}

#[test_support::test]
async fn a_renewed_key_with_joined_lines_is_in_no_status_or_log() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(directory.path());
    let key = fs::read_to_string(certificates.path("peer.key")).expect("the key");
    let mut options = TestClusterConfig::quick()
        .of(1)
        .with_node_flags(&["--tls-clients", "off"]);
    options.node_flags.extend(certificates.flags());
    let mut cluster = TestCluster::start(options).await;

    certificates.write("peer.key", &key.replace('\n', " "));
    let status = cluster
        .wait_for(1, "a report of the key", |status| {
            !status.security_problem.is_empty()
        })
        .await;
    let problem = status.security_problem;
    assert_hidden(&key, &problem);
    assert!(
        problem.contains("peer.key") && problem.contains("line breaks"),
        "{problem}"
    );
    for path in ["/status", "/readyz"] {
        let response = http::get(cluster.http_port(1), path).await.expect("an answer");
        assert_hidden(&key, &response.body);
    }
    cluster.node(1).terminate().await;
    let log = cluster.node(1).outputs().concat().join("\n");
    assert!(log.contains("peer.key"), "{log}");
    assert_hidden(&key, &log);
}

#[test_support::test]
async fn no_parser_quotes_a_broken_or_misplaced_key() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(directory.path());
    let path = |name| certificates.path(name).display().to_string();
    let key = fs::read_to_string(path("peer.key")).expect("the key");
    let certificate = path("peer.crt");
    let ca = path("peer-ca.crt");
    let data = path("data");
    let bad = path("peer-ca.key");
    let bad_ca = path("bad");
    let root = path("");
    let node = [
        "--id=1",
        "--listen=127.0.0.1:0",
        "--http-listen=127.0.0.1:0",
        "--data-dir",
        &data,
    ];
    let tls = ["--tls-cert", &certificate, "--tls-ca", &ca, "--tls-key", &bad];
    let client = ["status", "--endpoints=https://127.0.0.1:1"];
    for text in broken(&key) {
        certificates.write("peer-ca.key", &text);
        certificates.write("bad", &text);
        for (program, arguments) in [
            ("raft-node", [&node[..], &tls, &["--tls-peers=require"]].concat()),
            ("raft-node", [&node[..], &["--access", &bad]].concat()),
            ("raft-replicator", [&node[..], &tls].concat()),
            (
                "raftctl",
                [
                    &client[..],
                    &["--cacert", &ca, "--cert", &certificate, "--key", &bad],
                ]
                .concat(),
            ),
            ("raftctl", [&client[..], &["--cacert", &bad_ca]].concat()),
        ] {
            let said = rejection(program, &arguments, &[]).await;
            assert!(!said.contains("--help"), "the file is read: {said}");
            assert_hidden(&key, &said);
        }
        // The parser of CA keys accepts some of them.
        let issue = ["cert", "issue", "--member", "a", "--force", "--folder", &root];
        let issued = process::run(binaries::path("raftctl"), &issue, b"").await;
        assert!(issued.code < 2, "{issued:?}");
        assert_hidden(&key, &issued.stderr.concat());
    }
}

#[test_support::test]
async fn a_secret_in_place_of_its_file_is_not_repeated() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let certificates = TestCertificates::create(directory.path());
    let path = |name| certificates.path(name).display().to_string();
    let key = fs::read_to_string(path("peer.key")).expect("the key");
    let certificate = path("peer.crt");
    let ca = path("peer-ca.crt");
    let data = path("data");
    let server = [
        "--id=1",
        "--listen=127.0.0.1:0",
        "--http-listen=127.0.0.1:0",
        "--data-dir",
        &data,
    ];
    let server = [&server[..], &["--tls-cert", &certificate, "--tls-ca", &ca]].concat();
    let node = [&server[..], &["--tls-peers=require"]].concat();
    let client = ["status", "--endpoints=https://127.0.0.1:1", "--cacert", &ca];
    let identified = [&client[..], &["--cert", &certificate]].concat();
    for (program, arguments, flag, variable, secret) in [
        ("raft-node", &node[..], "--tls-key", "RAFT_TLS_KEY", &key[..]),
        (
            "raft-replicator",
            &server,
            "--tls-key",
            "REPLICATOR_TLS_KEY",
            &key,
        ),
        ("raftctl", &identified, "--key", "RAFTCTL_KEY", &key),
        ("raftctl", &client, "--token-file", "RAFTCTL_TOKEN_FILE", TOKEN),
    ] {
        let environment = [(variable, secret)];
        let said = rejection(program, arguments, &environment).await;
        assert_hidden(secret, &said);
        assert!(said.contains("instead of the name of its file"), "{said}");
        assert_hidden(
            secret,
            &rejection(program, &[arguments, &[flag, secret]].concat(), &[]).await,
        );
        let help = process::run_with(binaries::path(program), &["--help"], &environment, b"").await;
        assert_hidden(secret, &help.expect(0, &[]).text());
    }
}

#[test_support::test]
async fn an_invalid_flag_is_reported_without_its_password() {
    for (program, flag, value) in [
        (
            "raft-replicator",
            "--http-url",
            format!("htp://user:{PASSWORD}@127.0.0.1/"),
        ),
        (
            "raft-replicator",
            "--http-url",
            format!("127.0.0.1/hooks/{PASSWORD}"),
        ),
        (
            "raft-replicator",
            "--exec-command",
            format!("deliver --token {PASSWORD}"),
        ),
        (
            "raft-replicator",
            "--exec-command",
            format!("\"deliver --token {PASSWORD}\""),
        ),
        (
            "raft-node",
            "--otlp-endpoint",
            format!("https://127.0.0.1/?key={PASSWORD}"),
        ),
        (
            "raft-node",
            "--replicator",
            format!("ftp://user:{PASSWORD}@127.0.0.1"),
        ),
        ("raft-node", "--advertise", format!("user:{PASSWORD}@127.0.0.1:1")),
        ("raft-node", "--peer", format!("1=user:{PASSWORD},x@127.0.0.1:1")),
        (
            "raftctl status",
            "--endpoints",
            format!("user:{PASSWORD},x@127.0.0.1:1"),
        ),
        (
            "raftctl status",
            "--endpoints",
            format!("127.0.0.1:1,https://user:{PASSWORD}@127.0.0.1"),
        ),
        (
            "raftctl archive list",
            "--to",
            format!("s3://ID:{PASSWORD}/x@backups"),
        ),
    ] {
        let mut words: Vec<_> = program.split(' ').collect();
        let program = words.remove(0);
        if words.is_empty() {
            words.push("--id=1");
        }
        let said = rejection(program, &[&words[..], &[flag, &value]].concat(), &[]).await;
        assert!(said.contains(flag), "{said}");
        assert_hidden(PASSWORD, &said);
    }
}

#[test_support::test]
async fn the_operator_does_not_quote_a_broken_kubeconfig() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("config");
    let key = directory.path().join("key");
    let joined = format!("-----BEGIN PRIVATE KEY----- {PASSWORD} -----END PRIVATE KEY-----\n");
    fs::write(&key, joined).expect("a new file");
    let key = key.display();
    let environment = [
        ("KUBECONFIG", file.to_str().expect("UTF-8")),
        ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
        ("KUBERNETES_SERVICE_PORT", "none"),
    ];
    for text in [
        format!("users:\n- name: a\n  user:\n    token: {PASSWORD}: [\n"),
        format!("users: {PASSWORD}\n"),
        format!(
            "{{current-context: a, contexts: [{{name: a, context: {{cluster: a, user: a}}}}], clusters: [{{name: a, cluster: {{server: \
             'https://127.0.0.1:1'}}}}], users: [{{name: a, user: {{client-certificate: {key}, client-key: {key}}}}}]}}"
        ),
    ] {
        fs::write(&file, text).expect("a new file");
        let said = rejection("raft-operator", &[], &environment).await;
        assert!(said.contains("KUBECONFIG"), "{said}");
        assert_hidden(PASSWORD, &said);
    }
}

#[test_support::test]
async fn a_session_token_that_s3_repeats_is_hidden() {
    let response =
        format!("<Error><Code>InvalidArgument</Code><Message>Invalid token {PASSWORD}</Message></Error>");
    let store = axum::Router::new().fallback(async move || (axum::http::StatusCode::BAD_REQUEST, response));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a port");
    let endpoint = format!(
        "--endpoint=http://{}",
        listener.local_addr().expect("its address")
    );
    tokio::spawn(async { axum::serve(listener, store).await });
    let environment = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "key"),
        ("AWS_SESSION_TOKEN", PASSWORD),
    ];
    let said = rejection(
        "raftctl",
        &["archive", "list", "s3://backups", &endpoint],
        &environment,
    )
    .await;
    assert!(said.contains("Invalid token [hidden]"), "{said}");
}
