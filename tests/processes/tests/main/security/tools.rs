//! Other tools as clients: openssl, Python, grpcurl, and raftctl.

use processes::binaries;
use processes::ledger::PythonInterpreter;
use processes::process::{self, FinishedProcess};
use processes::wait::eventually;
use raftlog_tls::ca::VALIDITY;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};
use test_support::requirements;

use super::{RULES, start};

/// Checks the exit code and the messages of a command, which may take several lines.
fn expect(finished: &FinishedProcess, code: i32, words: &str) {
    let text = finished.stderr.join("\n");
    assert_eq!(finished.code, code, "{text}");
    assert!(text.contains(words), "{words}: {text}");
}

#[test_support::test]
async fn openssl_and_python_connect_with_certificates() {
    let openssl = requirements::binary("openssl");
    let python = PythonInterpreter::find();
    let (mut cluster, certificates, directory) =
        start(&RULES.replace("clients: allow", "clients: require")).await;
    let _ = certificates.client("shop", SystemTime::now());
    let at = cluster.address(1).to_string();
    let path = |name: &str| certificates.path(name).display().to_string();
    let ca = path("peer-ca.crt");
    let certificate = path("client-shop.crt");
    let key = path("client-shop.key");
    let flags = [
        "s_client",
        "-brief",
        "-alpn",
        "h2",
        "-verify_return_error",
        "-connect",
        &at,
        "-CAfile",
        &ca,
        "-cert",
        &certificate,
    ];
    let finished = process::run(&openssl, &[&flags[..], &["-key", &key]].concat(), b"").await;
    finished.expect(0, &["TLSv1.3", "Verification: OK"]);
    for (flag, value, words) in [
        ("-CAfile", path("client-ca.crt"), "verify"),
        (
            "-verify_hostname",
            "other.example".to_owned(),
            "hostname mismatch",
        ),
    ] {
        let wrong = [&flags[..], &["-key", &key, flag, &value]].concat();
        let finished = process::run(&openssl, &wrong, b"").await;
        expect(&finished, 1, words);
    }

    let script = directory.path().join("submit.py");
    fs::write(&script, PYTHON).expect("a new file");
    let launcher = python.launcher();
    let (program, arguments) = launcher.split_first().expect("a command");
    let own = [script.display().to_string(), at, ca, certificate, key];
    let arguments: Vec<&String> = arguments.iter().chain(&own).collect();
    let finished = process::run(Path::new(program), &arguments, b"").await;
    finished.expect(0, &["committed"]);

    // grpcio sends the IP address as the server's name, which rustls warns about.
    cluster.node(1).terminate().await;
    let lines = cluster.node(1).outputs().concat();
    assert!(!lines.iter().any(|line| line.contains("SNI")), "{lines:?}");
}

/// Submits an operation, whose message has the bytes of the operation in field 1.
const PYTHON: &str = r#"
import sys, grpc
address, *paths = sys.argv[1:]
ca, certificate, key = (open(path, "rb").read() for path in paths)
channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca, key, certificate))
submit = channel.unary_unary("/raftlog.v1.Operations/SubmitClientRequest")
assert submit(b"\x0a\x04paid", timeout=10)
print("committed")
"#;

/// cert-manager and openssl create such keys, which cannot be used here.
#[test_support::test]
async fn a_node_says_which_keys_it_can_use() {
    let openssl = requirements::binary("openssl");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let certificate = path("p521.crt");
    let key = path("p521.key");
    let data = path("data");
    let create = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:secp521r1 -subj /CN=node1 -days 2";
    let mut create: Vec<&str> = create.split(' ').collect();
    create.extend(["-out", &certificate, "-keyout", &key]);
    process::run(&openssl, &create, b"").await.expect(0, &[]);
    let flags = "--id 1 --peer 1=127.0.0.1:5001 --tls-peers require";
    let mut flags: Vec<&str> = flags.split(' ').collect();
    flags.extend(["--data-dir", &data, "--tls-ca", &certificate]);
    flags.extend(["--tls-cert", &certificate, "--tls-key", &key]);
    let finished = process::run(binaries::path("raft-node"), &flags, b"").await;
    finished.expect(1, &["p521.crt", "P-521", "use RSA"]);
}

/// The exit codes of grpcurl: 64 and the code of gRPC.
const UNAUTHENTICATED: i32 = 80;
const PERMISSION_DENIED: i32 = 71;

#[test_support::test]
async fn grpcurl_submits_and_shows_why_a_call_is_refused() {
    let grpcurl = requirements::go_binary("grpcurl");
    let (cluster, certificates, _directory) =
        start(&RULES.replace("clients: allow", "clients: require")).await;
    let now = SystemTime::now();
    let day = Duration::from_hours(24);
    for (name, at) in [
        ("shop", now),
        ("other", now),
        ("late", now - VALIDITY - day),
        ("early", now + day * 2),
    ] {
        let _ = certificates.client(name, at);
    }
    let _ = certificates.untrusted_client();
    let at = cluster.address(1).to_string();
    let submit = async |ca: &str, client: Option<&str>, flags: &[&str]| -> FinishedProcess {
        let path = |name: String| certificates.path(&name).display().to_string();
        let mut arguments = vec!["-cacert".to_owned(), path(ca.to_owned())];
        if let Some(client) = client {
            arguments.extend(["-cert".to_owned(), path(format!("client-{client}.crt"))]);
            arguments.extend(["-key".to_owned(), path(format!("client-{client}.key"))]);
        }
        arguments.extend(flags.iter().map(|&flag| flag.to_owned()));
        let call = [
            "-d",
            r#"{"operation": "cGFpZA=="}"#,
            &at,
            "raftlog.v1.Operations/SubmitClientRequest",
        ];
        arguments.extend(call.map(str::to_owned));
        process::run(&grpcurl, &arguments, b"").await
    };
    let ca = "peer-ca.crt";
    submit(ca, Some("shop"), &[])
        .await
        .expect(0, &["\"index\": \"1\""]);
    for (client, code, words) in [
        (None, UNAUTHENTICATED, "show a certificate of the client CA"),
        // Applications in Go do not show a certificate that the server does not ask for.
        (
            Some("stranger"),
            UNAUTHENTICATED,
            "show a certificate of the client CA",
        ),
        (Some("late"), UNAUTHENTICATED, "has expired"),
        (Some("early"), UNAUTHENTICATED, "not valid yet"),
        (
            Some("other"),
            PERMISSION_DENIED,
            "{who: {commonName: other}, may: [submit]}",
        ),
    ] {
        expect(&submit(ca, client, &[]).await, code, words);
    }
    let forged = ["-H", "raftlog-identity-bin: Im1lbWJlciI"];
    let forged = submit(ca, Some("shop"), &forged).await;
    expect(&forged, UNAUTHENTICATED, "only members of the cluster");
    // The client does not trust the server.
    let untrusted = submit("client-ca.crt", Some("shop"), &[]).await;
    expect(&untrusted, 1, "unknown authority");
    let misnamed = submit(ca, Some("shop"), &["-authority", "other.example"]).await;
    expect(&misnamed, 1, "other.example");

    certificates.write(
        "access.yaml",
        &RULES.replace("commonName: shop", "commonName: former"),
    );
    eventually("the rule is removed", async || {
        let finished = submit(ca, Some("shop"), &["-max-time", "5"]).await;
        match finished.code {
            PERMISSION_DENIED => Ok(()),
            code => Err(format!("exit code {code}")),
        }
    })
    .await;
}

#[test_support::test]
async fn raftctl_says_why_it_does_not_trust_a_server() {
    let (cluster, certificates, _directory) = start("{peers: require, clients: require}").await;
    let path = |name: &str| certificates.path(name).display().to_string();
    let right = path("peer-ca.crt");
    let wrong = path("client-ca.crt");
    cluster
        .raftctl(&["--cacert", &right, "submit", "paid"])
        .await
        .expect(0, &[]);
    for (flags, words) in [
        (vec!["--cacert", &wrong], "give its CA (raftctl: --cacert"),
        (
            vec!["--cacert", &right, "--server-name", "other.example"],
            "the server's certificate is not for other.example",
        ),
        (vec![], "--cacert"),
    ] {
        let flags = [&flags[..], &["submit", "paid"]].concat();
        let finished = cluster.raftctl(&flags).await;
        assert_ne!(finished.code, 0, "{flags:?}");
        finished.expect(finished.code, &[words]);
    }
    let status = cluster.raftctl(&["--cacert", &right, "status"]).await;
    status.expect(0, &[]);
}
