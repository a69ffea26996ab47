//! Wrong flags, ports in use, and unusable directories: an error in one line, and the right exit code.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess, TestProcess};
use processes::volume::TestVolume;
use rustix::process::Signal;
use std::net::TcpListener;
use std::path::PathBuf;

async fn run(program: &str, arguments: &[&str]) -> FinishedProcess {
    process::run(binaries::path(program), arguments, b"").await
}

#[test_support::test]
async fn wrong_usage_exits_with_2() {
    let table: &[(&str, &[&str], &str)] = &[
        ("raft-node", &["--id", "1", "--unheard-of"], "--unheard-of"),
        ("raft-node", &["--id", "0"], "--id"),
        ("raft-node", &["--tls-min-version", "1.1"], "1.2, 1.3"),
        ("raft-node", &["--id", "one"], "--id"),
        ("raft-node", &["--id", "1", "--http-api", "off"], "--http-api"),
        ("raft-node", &["--id", "1", "--cors-origin", "*"], "not an origin"),
        ("raft-node", &["--id", "1", "--http-api-host", "a:1"], "host name"),
        ("raft-node", &[], "--id"),
        ("raft-node", &["--id", "1", "--listen", "nowhere"], "--listen"),
        ("raft-node", &["--id", "1", "--peer", "localhost"], "--peer"),
        (
            "raft-node",
            &["--id", "1", "--peer", "1=127.0.0.1:1,1=127.0.0.1:2"],
            "--peer",
        ),
        (
            "raft-node",
            &["--id", "3", "--peer", "1=127.0.0.1:1,2=127.0.0.1:2"],
            "--peer",
        ),
        ("raft-node", &["--id", "1", "--expire", "jobs/=7"], "a unit"),
        ("raft-node", &["--id", "1", "--expire", "jobs/=6m"], "6min"),
        (
            "raft-node",
            &["--id", "1", "--expire", "jobs=7d"],
            "--force-expire",
        ),
        ("raft-replicator", &["--id", "1", "--retain-age", "6m"], "6min"),
        (
            "raft-node",
            &["--id", "1", "--expire=jobs/=7d", "--expire-file=rules"],
            "cannot be used with",
        ),
        (
            "raft-node",
            &["--id", "1", "--expire=a=1d", "--expire=ab=1d"],
            "overlap",
        ),
        (
            "raft-node",
            &["--id", "1", "--election-timeout", "3s..1s"],
            "--election-timeout",
        ),
        (
            "raft-node",
            &[
                "--id",
                "1",
                "--election-timeout",
                "1s..2s",
                "--heartbeat-interval",
                "5s",
            ],
            "--heartbeat-interval",
        ),
        (
            "raft-node",
            &["--id", "1", "--snapshot-every-operations", "many"],
            "--snapshot-every-operations",
        ),
        (
            "raft-node",
            &["--id", "1", "--snapshot-every-bytes", "3MiB"],
            "--snapshot-every-bytes",
        ),
        (
            "raft-node",
            &["--id", "1", "--replicator", "ftp://x"],
            "--replicator",
        ),
        (
            "raft-node",
            &["--feature-level-delay", "soon"],
            "--feature-level-delay",
        ),
        ("raft-node", &["--otlp-endpoint", "x"], "--otlp-endpoint"),
        ("raft-replicator", &["--otlp-endpoint", "x"], "--otlp-endpoint"),
        ("raft-replicator", &["--id", "1", "--unheard-of"], "--unheard-of"),
        (
            "raft-replicator",
            &["--id", "1", "--executor", "magic"],
            "--executor",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--retain-operations", "some"],
            "--retain-operations",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--retain-age", "7 apples"],
            "--retain-age",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--retain-bytes", "7MB"],
            "--retain-bytes",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--watchers-max", "0"],
            "--watchers-max",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--scrub-interval", "daily"],
            "--scrub-interval",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--read-cache-bytes", "much"],
            "--read-cache-bytes",
        ),
        ("raftctl", &["watch", "--from", "5", "--to", "3"], "--to 3"),
        ("raftctl", &["watch", "--resume", ""], "--resume"),
        ("raftctl", &["watch", "--resume", "1.0", "--from", "2"], "--from"),
        (
            "raft-replicator",
            &["--id", "1", "--executor", "http"],
            "--http-url",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--executor", "exec"],
            "--exec-command",
        ),
        (
            "raft-replicator",
            &["--id", "1", "--http-url", "http://127.0.0.1:1"],
            "--executor http",
        ),
        (
            "raft-replicator",
            &[
                "--id",
                "1",
                "--executor",
                "exec",
                "--dead-letters-max",
                "16MiB",
                "--",
                "true",
            ],
            "--on-failure skip",
        ),
        ("raftctl", &["--unheard-of"], "--unheard-of"),
        ("raftctl", &["unheard-of"], "unheard-of"),
        ("raftctl", &["submit"], "OPERATION"),
        (
            "raftctl",
            &["--endpoints", "not an address", "status"],
            "--endpoints",
        ),
    ];
    for &(program, arguments, named) in table {
        println!("{program} {arguments:?}");
        run(program, arguments).await.expect(2, &[named]);
    }
}

#[test_support::test]
async fn the_replicator_in_raftctl_has_the_executor_http() {
    let directory = tempfile::tempdir().expect("the temporary directory can be written");
    let link = directory.path().join("raft-replicator");
    std::os::unix::fs::symlink(binaries::path("raftctl"), &link).expect("nothing has the name");
    let data = format!("--data-dir={}", directory.path().join("data").display());
    let ports = [
        "--id=1",
        "--listen=127.0.0.1:0",
        "--http-listen=127.0.0.1:0",
        &data,
    ];
    let arguments = [&ports[..], &["--executor=http", "--http-url=http://127.0.0.1:1"]].concat();
    let mut replicator = TestProcess::spawn("replicator", &link, &arguments);
    replicator
        .wait_for_line_after(0, "its ports", |line| line.contains("127.0.0.1:"))
        .await;
    replicator.signal(Signal::TERM);
    assert!(replicator.wait().await.success());
}

#[test_support::test]
async fn help_exits_with_0() {
    for program in ["raft-node", "raft-replicator", "raftctl"] {
        let help = run(program, &["--help"]).await;
        assert!(help.expect(0, &[]).text().contains("Usage"), "{program} --help");
    }
}

#[test_support::test]
async fn the_example_prints_its_help_instead_of_starting() {
    let help = run("key-value", &["--help"]).await;
    assert!(help.expect(0, &[]).text().contains("STATE_MACHINE_LISTEN"));
}

/// `--help` lists every documented flag with its environment variable.
#[test_support::test]
async fn help_lists_the_documented_flags_and_variables() {
    let table: [(&str, &[&str]); 3] = [
        (
            "raft-node",
            &[
                "--id",
                "RAFT_ID",
                "--id-from-hostname",
                "--listen",
                "RAFT_LISTEN",
                "--peer",
                "RAFT_PEERS",
                "--advertise",
                "RAFT_ADVERTISE",
                "--peer-listen",
                "RAFT_PEER_LISTEN",
                "--replicator",
                "RAFT_REPLICATOR",
                "--replicator-name",
                "RAFT_REPLICATOR_NAME",
                "--data-dir",
                "RAFT_DATA_DIR",
                "--election-timeout",
                "RAFT_ELECTION_TIMEOUT",
                "--heartbeat-interval",
                "RAFT_HEARTBEAT_INTERVAL",
                "--snapshot-every-operations",
                "RAFT_SNAPSHOT_EVERY_OPERATIONS",
                "--snapshot-every-bytes",
                "RAFT_SNAPSHOT_EVERY_BYTES",
                "--lease-reads",
                "RAFT_LEASE_READS",
                "--http-listen",
                "RAFT_HTTP_LISTEN",
                "--log-format",
                "LOG_FORMAT",
                "[::]:5001",
                "[::]:8001",
                "1500ms..3000ms",
                "http://127.0.0.1:6001",
            ],
        ),
        (
            "raft-replicator",
            &[
                "--id",
                "RAFT_ID",
                "--id-from-hostname",
                "--name",
                "RAFT_REPLICATOR_NAME",
                "--listen",
                "REPLICATOR_LISTEN",
                "--replicate-listen",
                "REPLICATE_LISTEN",
                "--data-dir",
                "REPLICATOR_DATA_DIR",
                "--executor",
                "REPLICATOR_EXECUTOR",
                "--retain-operations",
                "REPLICATOR_RETAIN_OPERATIONS",
                "--retain-age",
                "REPLICATOR_RETAIN_AGE",
                "--retain-bytes",
                "REPLICATOR_RETAIN_BYTES",
                "--http-url",
                "REPLICATOR_HTTP_URL",
                "--http-idempotency-key",
                "REPLICATOR_HTTP_IDEMPOTENCY_KEY",
                "--http-content-type",
                "REPLICATOR_HTTP_CONTENT_TYPE",
                "--http-headers",
                "REPLICATOR_HTTP_HEADERS",
                "--http-token-file",
                "REPLICATOR_HTTP_TOKEN_FILE",
                "--http-ca",
                "REPLICATOR_HTTP_CA",
                "--exec-mode",
                "REPLICATOR_EXEC_MODE",
                "--exec-command",
                "REPLICATOR_EXEC_COMMAND",
                "--attempt-timeout",
                "REPLICATOR_ATTEMPT_TIMEOUT",
                "--retry-backoff",
                "REPLICATOR_RETRY_BACKOFF",
                "--attempts-max",
                "REPLICATOR_ATTEMPTS_MAX",
                "--on-failure",
                "REPLICATOR_ON_FAILURE",
                "--dead-letters-max",
                "REPLICATOR_DEAD_LETTERS_MAX",
                "REPLICATOR_STATE_MACHINE",
                "--execute-on",
                "REPLICATOR_EXECUTE_ON",
                "--http-listen",
                "REPLICATOR_HTTP_LISTEN",
                "--log-format",
                "[::]:6001",
                "[::]:9001",
            ],
        ),
        (
            "raftctl",
            &[
                "--endpoints",
                "RAFTCTL_ENDPOINTS",
                "--replicators",
                "RAFTCTL_REPLICATORS",
                "127.0.0.1:5001",
                "127.0.0.1:6001",
                "demo",
                "client",
                "submit",
                "status",
                "health",
                "watch",
                "leader",
                "bench",
                "completions",
            ],
        ),
    ];
    for (program, words) in table {
        let help = run(program, &["--help"]).await.text();
        for word in words {
            assert!(
                help.contains(word),
                "{program} --help does not name {word}:\n{help}"
            );
        }
    }
}

#[test_support::test]
async fn a_port_in_use_is_reported() {
    let cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let taken = cluster.spare_port(0).to_string();
    let _holder = TcpListener::bind(format!("127.0.0.1:{taken}")).expect("the port is reserved");
    let address = format!("127.0.0.1:{taken}");
    let free = |number: u16| format!("127.0.0.1:{}", cluster.spare_port(number));
    let table = [
        ("raft-node", "--listen"),
        ("raft-node", "--peer-listen"),
        ("raft-node", "--http-listen"),
        ("raft-replicator", "--listen"),
        ("raft-replicator", "--replicate-listen"),
        ("raft-replicator", "--http-listen"),
    ];
    for (program, flag) in table {
        let directory = cluster.directory().join(program).display().to_string();
        let mut arguments = vec!["--id".to_owned(), "1".into(), "--data-dir".into(), directory];
        for (number, other) in (1..).zip(["--listen", "--http-listen"]) {
            if other != flag {
                arguments.extend([other.to_owned(), free(number)]);
            }
        }
        arguments.extend([flag.to_owned(), address.clone()]);
        let finished = process::run(binaries::path(program), &arguments, b"").await;
        finished.expect(1, &[&taken, flag]);
    }
}

#[test_support::test]
async fn a_file_in_place_of_the_data_directory_is_reported() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    assert_rejected(&[file.path().join("below"), file.path().to_owned()]).await;
}

#[test_support::test]
async fn a_read_only_volume_is_reported() {
    let volume = TestVolume::mount_read_only();
    assert_rejected(&[volume.path().join("data")]).await;
}

async fn assert_rejected(directories: &[PathBuf]) {
    let cluster = TestCluster::prepare(TestClusterConfig::quick().of(1)).await;
    let listen = format!("127.0.0.1:{}", cluster.spare_port(1));
    let http = format!("127.0.0.1:{}", cluster.spare_port(2));
    for directory in directories {
        let directory = directory.display().to_string();
        for program in ["raft-node", "raft-replicator"] {
            let arguments = [
                "--id",
                "1",
                "--listen",
                &listen,
                "--http-listen",
                &http,
                "--data-dir",
                &directory,
            ];
            run(program, &arguments).await.expect(1, &[&directory]);
        }
    }
}

#[test_support::test]
async fn programs_that_run_as_containers_write_their_error_to_the_termination_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("termination-log");
    let environment = [("RAFTLOG_TERMINATION_LOG", log.to_str().unwrap())];
    let table: &[(&str, &[&str], bool)] = &[
        ("raft-node", &["--id", "0"], true),
        ("raft-replicator", &["--unheard-of"], true),
        ("raftctl", &["deliver", "mailer", "--unheard-of"], true),
        // The errors of other commands may quote events, and `kubectl exec` runs them in the container of a server.
        ("raftctl", &["submit", "--unheard-of"], false),
    ];
    for &(program, arguments, is_written) in table {
        std::fs::write(&log, "").unwrap();
        let finished = process::run_with(binaries::path(program), arguments, &environment, b"").await;
        let written = std::fs::read_to_string(&log).unwrap();
        finished.expect(2, &[&written]);
        assert_eq!(
            written.starts_with(program),
            is_written,
            "{arguments:?}: {written}"
        );
    }

    let report = r#"{"copyOf": "shop/events"}"#;
    std::fs::write(&log, report).unwrap();
    process::run_with(binaries::path("raft-node"), &["--id", "0"], &environment, b"").await;
    assert_eq!(std::fs::read_to_string(&log).unwrap(), report);
}
