//! Libraries that read event streams and lines, each in its own way.

use super::run_in;
use processes::cluster::{TestCluster, TestClusterConfig};
use std::fs;
use test_support::requirements;

#[test_support::test]
async fn event_sources_of_npm_miss_nothing_if_they_reconnect_before_the_first_operation() {
    let node = requirements::binary("node");
    let modules = requirements::installed("http_libraries/node_modules");
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    std::os::unix::fs::symlink(modules, directory.join("node_modules")).unwrap();
    fs::write(directory.join("main.js"), include_str!("event_sources.js")).unwrap();
    let printed = run_in(directory, &node, &["main.js", &cluster.port(1).to_string()]).await;
    assert_eq!(printed.text(), "meanwhile\nafterwards\n".repeat(2));
}

#[test_support::test]
async fn python_reads_any_text_as_it_was_sent() {
    let python = requirements::installed("http_libraries/python/bin/python");
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let node = format!("http://{}", cluster.address(1));
    run_in(
        &std::env::temp_dir(),
        &python,
        &["-I", "-c", include_str!("lines.py"), &node],
    )
    .await;
}
