//! Upgrades from the last release and rollbacks to it, with its real binaries, and the data of every release.

mod archivers;
mod dropped_history;
mod founders;
mod old_data;
mod replicators;
mod rolling;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;

/// The version of the last release.
const RELEASED_VERSION: &str = "0.5.0";
/// The highest feature level of the last release, which is also the lowest at which this version serves.
const RELEASED_LEVEL: u32 = 6;
/// The highest feature level of this version.
const LATEST_LEVEL: u32 = 7;

/// The leader stays on a busy host, unless it is stopped.
fn steady(members: u32) -> TestClusterConfig {
    TestClusterConfig::with_timings("2s..3s", "100ms").of(members)
}

/// Waits until `raftctl feature-level` names this kind of wait, and checks that the cluster is still at `level`.
async fn expect_wait(cluster: &TestCluster, kind: &str, level: u32) {
    let expected = format!(r#""kind":"{kind}""#);
    eventually(&format!("the wait of the kind {kind}"), async || {
        let shown = cluster.raftctl(&["feature-level", "-o", "json"]).await.text();
        shown.contains(&expected).then_some(()).ok_or(shown)
    })
    .await;
    let shown = cluster.raftctl(&["feature-level", "-o", "raw"]).await;
    assert_eq!(shown.expect(0, &[]).text().trim(), level.to_string());
}

/// Checks that the cluster waits at `level` for a command, and raises it to the next level. Returns all output of that command.
pub(crate) async fn raise_by_command(cluster: &TestCluster, level: u32) -> String {
    expect_wait(cluster, "command", level).await;
    let said = raise(cluster).await;
    let line = format!("Raised the feature level from {level} to {}\n", level + 1);
    assert!(said.contains(&line), "{said}");
    said
}

/// Runs `raftctl feature-level raise`, and returns all its output.
async fn raise(cluster: &TestCluster) -> String {
    // The leader rejects the command while a follower is unresponsive, as it can be on a busy host.
    let raised = eventually("all followers to answer the leader", async || {
        let raised = cluster.raftctl(&["feature-level", "raise"]).await;
        let said = raised.stderr.join(" ");
        if said.contains("does not answer the leader") {
            Err(said)
        } else {
            Ok(raised)
        }
    })
    .await;
    raised.expect(0, &[]).text() + &raised.stderr.join("\n")
}
