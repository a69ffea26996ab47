//! Every binary and every status says which version and commit it is, and a debug build says that it is slow.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{binaries, http, process};
use serde_json::Value;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const NOTICE: &str = "This is a debug build";

async fn commit_of(name: &str) -> String {
    let finished = process::run(binaries::path(name), &["--version"], b"").await;
    let text = finished.expect(0, &[]).text();
    let commit = text.trim().strip_prefix(&format!("{name} {VERSION}+"));
    commit.unwrap_or_else(|| panic!("{text}")).to_owned()
}

#[test_support::test]
async fn binaries_know_the_commit_of_the_checkout() {
    let workspace = binaries::workspace();
    if !workspace.join(".git").exists() {
        test_support::requirements::skip("this is no git checkout");
    }
    let git = test_support::requirements::binary("git");
    let directory = workspace.display().to_string();
    let head = process::run(&git, &["-C", &directory, "rev-parse", "HEAD"], b"").await;
    let head = std::env::var("RAFTLOG_COMMIT").unwrap_or_else(|_| head.expect(0, &[]).text());
    for name in ["raftctl", "raft-node", "raft-replicator", "raft-operator"] {
        assert_eq!(commit_of(name).await, head[..12], "{name}");
    }
}

#[test_support::test]
async fn the_status_has_version_and_commit() {
    let commit = commit_of("raft-node").await;
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    assert_eq!(cluster.status(1).await.unwrap().git_commit, commit);
    for port in [cluster.http_port(1), cluster.replicator_http_port(1)] {
        let status: Value = serde_json::from_str(&http::get(port, "/status").await.unwrap().body).unwrap();
        assert_eq!([&status["version"], &status["git_commit"]], [VERSION, &commit]);
    }
    let status = cluster.raftctl(&["status", "--output=json"]).await;
    let status: Value = serde_json::from_slice(&status.expect(0, &[]).stdout).unwrap();
    assert_eq!(status["nodes"][0]["git_commit"], commit);
}

#[test_support::test]
async fn only_debug_builds_warn_when_they_serve_or_measure() {
    let is_debug = binaries::path("raft-node").ends_with("debug/raft-node");
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let bench = cluster
        .raftctl(&["bench", "--duration=1ns", "--warm-up=10ms"])
        .await;
    let said = bench.stderr.join("\n");
    assert!(
        bench.code == 1 && said.contains("no operation was answered"),
        "{said}"
    );
    let mut outputs = vec![bench.stderr];
    cluster.node(1).terminate().await;
    cluster.replicator(1).terminate().await;
    outputs.extend(cluster.node(1).outputs());
    outputs.extend(cluster.replicator(1).outputs());
    for lines in outputs {
        let notices = lines.iter().filter(|line| line.contains(NOTICE)).count();
        assert_eq!(notices, usize::from(is_debug), "{lines:?}");
    }
}
