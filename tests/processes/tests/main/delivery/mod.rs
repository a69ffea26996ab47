//! Delivery by the executors `http` and `exec`: in parallel, in batches, signed, and with parking.

mod commands;
mod early;
mod failovers;
mod failures;
pub(crate) mod libraries;
mod lines;

use std::path::{Path, PathBuf};

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_client::{Append, NewOperation};
use serde_json::Value;

/// A file next to this one.
fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/main/delivery")
        .join(name)
}

/// Adds flags for the replicators, which white space separates, and short waits between attempts.
fn with_flags(mut options: TestClusterConfig, flags: &str) -> TestClusterConfig {
    let flags = flags.split_whitespace().chain(["--retry-backoff", "10ms..200ms"]);
    options.replicator_flags.extend(flags.map(str::to_owned));
    options
}

/// Lets the executor `exec` run a shell script.
fn with_script(mut options: TestClusterConfig, script: &str) -> TestClusterConfig {
    let command = serde_json::json!(["sh", "-c", script]).to_string();
    let flags = ["--executor", "exec", "--exec-command", &command];
    options.replicator_flags.extend(flags.map(str::to_owned));
    options
}

/// Appends one submission, and returns its first index.
pub(crate) async fn append(cluster: &TestCluster, operations: impl IntoIterator<Item = NewOperation>) -> u64 {
    let options = raftlog_client::Options {
        timeout: processes::wait::WAIT_TIMEOUT,
        ..raftlog_client::Options::default()
    };
    let appended = cluster.client(options).append(Append::new(operations)).await;
    appended.unwrap().first_index
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The output of `raftctl parked list`.
async fn parked(cluster: &TestCluster) -> Result<Vec<Value>, String> {
    let list = cluster.raftctl(&["parked", "list", "-o", "json"]).await;
    if list.code != 0 {
        return Err(list.stderr.join(" "));
    }
    Ok(list.text().lines().map(json).collect())
}

/// Waits until exactly these operations are listed as parked, and returns the list.
async fn wait_until_parked(cluster: &TestCluster, indexes: &[u64]) -> Vec<Value> {
    eventually(&format!("{indexes:?} to be parked"), async || {
        let parked = parked(cluster).await?;
        let is_equal = parked
            .iter()
            .map(|it| it["index"].as_u64().unwrap())
            .eq(indexes.iter().copied());
        if is_equal {
            Ok(parked)
        } else {
            Err(format!("{parked:?}"))
        }
    })
    .await
}
