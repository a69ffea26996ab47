//! The HTTP API with clients that are not our own: a browser, a proxy, libraries, and tools that read the OpenAPI document. They run the
//! examples of the guide.

mod libraries;
mod nginx;
mod openapi;
mod pages;

use processes::cluster::TestCluster;
use processes::process::{self, FinishedProcess};
use processes::{events, manual};
use std::path::Path;

/// The address of the first node in the examples.
const NODE: &str = "http://localhost:5001";

/// The example of the guide that contains a word.
fn example(language: &str, word: &str) -> String {
    let mut blocks = manual::blocks("docs/guides/http.md", language).into_iter();
    let found = blocks.find(|block| block.contains(word));
    found.unwrap_or_else(|| panic!("the guide has no example with {word}"))
}

/// Runs a tool in a directory, and checks that it succeeds.
async fn run_in(directory: &Path, tool: &Path, arguments: &[&str]) -> FinishedProcess {
    let [directory, tool] = [directory, tool].map(|path| path.to_str().unwrap());
    let all = [&["-c", r#"cd "$0" && exec "$@""#, directory, tool], arguments].concat();
    let finished = process::run_tool(Path::new("/bin/sh"), &all).await;
    assert_eq!(
        finished.code,
        0,
        "{tool}: {}\n{}",
        finished.text(),
        finished.stderr.join("\n")
    );
    finished
}

/// The data of all operations, read by gRPC.
async fn log(cluster: &TestCluster) -> Vec<String> {
    let log = events::log(cluster.replicator_address(1)).await;
    log.iter()
        .map(|operation| String::from_utf8_lossy(&operation.data).into_owned())
        .collect()
}
