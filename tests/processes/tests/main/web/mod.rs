//! The HTTP API with clients that are not our own: a browser, a proxy, and tools that read the OpenAPI document. They run the examples of
//! the guide.

mod nginx;
mod openapi;
mod pages;

use processes::cluster::Cluster;
use processes::{events, manual};

/// The address of the first node in the examples.
const NODE: &str = "http://localhost:5001";

/// The example of the guide that contains a word.
fn example(language: &str, word: &str) -> String {
    let mut blocks = manual::blocks("docs/guides/http.md", language).into_iter();
    let found = blocks.find(|block| block.contains(word));
    found.unwrap_or_else(|| panic!("the guide has no example with {word}"))
}

/// The data of all operations, read by gRPC.
async fn log(cluster: &Cluster) -> Vec<String> {
    let log = events::log(cluster.replicator_address(1)).await;
    log.iter()
        .map(|operation| String::from_utf8_lossy(&operation.data).into_owned())
        .collect()
}
