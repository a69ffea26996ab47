//! Recovery of a cluster whose nodes have left the history to their replicators.

use std::collections::BTreeMap;
use std::fs;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::history::ObservedReplicatorOperation;
use processes::process::FinishedProcess;
use processes::volume::{self, TestVolume};
use processes::wait::eventually;
use serde_json::Value;

use crate::recover::{copy, recover};
use crate::sealed_history::{chunks, fill, on_volumes};

/// A cluster whose replicators have a chunk, and whose nodes have compacted their logs.
struct HistoryRecoveryFixture {
    cluster: TestCluster,
    history: Vec<ObservedReplicatorOperation>,
    _volumes: BTreeMap<u32, TestVolume>,
}

impl HistoryRecoveryFixture {
    async fn stopped(members: u32) -> Self {
        Self::stopped_with(members, |options| options).await
    }

    async fn stopped_with(members: u32, configure: fn(TestClusterConfig) -> TestClusterConfig) -> Self {
        let volumes = TestVolume::mount_each(members, 64);
        let mut cluster = TestCluster::start(configure(on_volumes(&volumes))).await;
        fill(&cluster, 3).await;
        for node in cluster.numbers() {
            eventually("a chunk and a compacted log", async || {
                let is_compacted = cluster.node(node).directory().join("log-start").exists();
                if is_compacted && !chunks(&mut cluster, node).is_empty() {
                    return Ok(());
                }
                fill(&cluster, 1).await;
                Err(format!("member {node} lacks one"))
            })
            .await;
        }
        let history = stop(&mut cluster).await;
        Self {
            cluster,
            history,
            _volumes: volumes,
        }
    }

    /// Commits an operation in all replicators, and then takes it from node 1.
    async fn get_replicators_ahead(&mut self) {
        let earlier = self.cluster.directory().join("earlier");
        copy(self.cluster.node(1).directory(), &earlier);
        self.commit("lost").await;
        copy(&earlier, self.cluster.node(1).directory());
    }

    async fn commit(&mut self, operation: &str) -> Vec<ObservedReplicatorOperation> {
        self.cluster.start_all();
        self.cluster.wait_until_ready().await;
        self.cluster.raftctl(&["submit", operation]).await.expect(0, &[]);
        stop(&mut self.cluster).await
    }

    /// Runs `recover` with both directories of a member, and also returns its report.
    async fn recover(&mut self, node: u32, more: &[&str]) -> (FinishedProcess, Value) {
        let file = self.cluster.directory().join("report.json");
        let report = format!("--report={}", file.display());
        let replicator = format!(
            "--replicator-data-dir={}",
            self.cluster.replicator(node).directory().display()
        );
        let flags = [&["--as-single-voter", &report, &replicator], more].concat();
        let finished = recover(self.cluster.node(node).directory(), &flags).await;
        (
            finished,
            serde_json::from_slice(&fs::read(file).unwrap()).unwrap(),
        )
    }

    async fn recover_node_alone(&mut self) {
        let done = recover(self.cluster.node(1).directory(), &["--as-single-voter", "--yes"]).await;
        let text = done.expect(0, &[]).text();
        assert!(text.contains("NOT CHECKED"), "{text}");
    }

    async fn start(&mut self, node: u32) {
        self.cluster.node(node).start();
        self.cluster.replicator(node).start();
        self.cluster.wait_until_nodes_are_ready(&[node]).await;
    }

    async fn assert_history(&self, nodes: &[u32]) {
        for (node, log) in self.cluster.settled_logs(nodes).await {
            assert!(
                log == self.history,
                "replicator {node} has {} operations",
                log.len()
            );
        }
    }
}

/// Stops all processes with everything on disk, and returns the history.
async fn stop(cluster: &mut TestCluster) -> Vec<ObservedReplicatorOperation> {
    let mut logs = cluster.settled_logs(&cluster.numbers()).await;
    for node in cluster.numbers() {
        cluster.node(node).terminate().await;
        cluster.replicator(node).terminate().await;
    }
    logs.remove(&1).unwrap()
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn replicators_that_are_ahead_keep_the_shared_history() {
    let mut store = HistoryRecoveryFixture::stopped(3).await;
    store.get_replicators_ahead().await;
    store.recover_node_alone().await;
    let kept = format!("keeps the operations up to index {}", store.history.len());
    let cluster = &mut store.cluster;
    cluster.node(1).start();
    for node in 1..=3 {
        cluster.replicator(node).start();
        if node > 1 {
            cluster.node(node).delete_directory();
            cluster.node(node).start();
            cluster.wait_until_unready(node, &["does not list member"]).await;
            let address = cluster.address(node).to_string();
            cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
        }
        assert_eq!(cluster.replicator(node).process().wait().await.code(), Some(1));
        cluster.replicator(node).start();
        cluster.wait_until_nodes_are_ready(&[node]).await;
        let process = cluster.replicator(node).process();
        process
            .wait_for_line_after(0, &kept, |line| line.contains(&kept))
            .await;
    }
    store.assert_history(&[1, 2, 3]).await;
    let next = store.cluster.submit(1, "next").await.expect("it leads");
    assert_eq!(next.index, store.history.len() as u64 + 1);
    store.cluster.settled_logs(&[1, 2, 3]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn log_of_one_member_is_combined_with_the_history_of_another() {
    let mut store = HistoryRecoveryFixture::stopped(2).await;
    store.get_replicators_ahead().await;
    let damaged = chunks(&mut store.cluster, 1).remove(0);
    fs::write(damaged, "rotten").unwrap();
    let (rejected, report) = store.recover(1, &["--yes"]).await;
    rejected.expect(1, &["has a gap", "--accept-gap"]);
    assert_eq!(report["gap_first"], 1, "{report}");
    assert_eq!(report["replicator_damaged"][0]["first"], 1, "{report}");

    let second = store.cluster.node(2).directory().to_owned();
    fs::remove_file(second.join("identity")).unwrap();
    let files = volume::files(store.cluster.replicator(2).directory());
    let (lost, report) = store.recover(2, &["--dry-run"]).await;
    lost.expect(1, &["no identity file"]);
    assert_eq!(report["replicator_intact_through"], store.history.len() + 1);
    copy(store.cluster.node(1).directory(), &second);
    store.recover(2, &["--yes"]).await.0.expect(1, &["--id 2"]);
    let (_, report) = store.recover(2, &["--id=2", "--dry-run"]).await;
    assert_eq!(report["history"], "complete");
    assert!(
        volume::files(store.cluster.replicator(2).directory())
            .keys()
            .eq(files.keys())
    );

    for _ in 0..2 {
        store.recover(2, &["--id=2", "--yes"]).await.0.expect(0, &[]);
    }
    store.start(2).await;
    store.assert_history(&[2]).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn replicator_with_another_end_keeps_the_history_before_the_log() {
    let mut store = HistoryRecoveryFixture::stopped(1).await;
    let replicator = store.cluster.replicator(1).directory().to_owned();
    let shared = store.cluster.directory().join("shared");
    let diverged = store.cluster.directory().join("diverged");
    copy(&replicator, &shared);
    store.get_replicators_ahead().await;
    copy(&replicator, &diverged);
    copy(&shared, &replicator);
    // The other operation gets another term.
    store.start(1).await;
    stop(&mut store.cluster).await;
    store.history = store.commit("other").await;
    copy(&diverged, &replicator);

    store.recover(1, &["--yes"]).await.0.expect(0, &[]);
    store.start(1).await;
    store.assert_history(&[1]).await;
}

#[test_support::test]
async fn history_survives_two_recoveries_without_the_replicator() {
    let mut store = HistoryRecoveryFixture::stopped(1).await;
    store.get_replicators_ahead().await;
    store.recover_node_alone().await;
    store.cluster.node(1).start();
    store.cluster.leader().await;
    store.cluster.node(1).terminate().await;

    let (done, _) = store.recover(1, &["--yes"]).await;
    assert!(done.expect(0, &[]).text().contains("Done."));
    store.start(1).await;
    store.assert_history(&[1]).await;
}

#[test_support::test]
async fn accepted_gap_lets_the_history_begin_with_the_log() {
    let mut store = HistoryRecoveryFixture::stopped(1).await;
    fs::write(store.cluster.replicator(1).directory().join("identity"), "rotten").unwrap();
    let (done, report) = store.recover(1, &["--yes", "--accept-gap"]).await;
    done.expect(0, &[]);
    store.start(1).await;
    let lost = usize::try_from(report["gap_last"].as_u64().unwrap()).unwrap();
    assert!(store.cluster.retained_logs().await[&1] == store.history[lost..]);
}

#[test_support::test]
async fn replicator_announces_the_end_of_retain_all_only_when_its_promise_ends() {
    let mut store = HistoryRecoveryFixture::stopped_with(1, TestClusterConfig::with_retain_all).await;
    let end = |argument: &str| argument.replace("--retain-all", "--retain-all=false");
    let count = |cluster: &mut TestCluster, words: &str| {
        let lines = cluster.replicator(1).process().stdout();
        lines.iter().filter(|line| line.contains(words)).count()
    };
    let cluster = &mut store.cluster;
    cluster.replicator(1).change_arguments(end);
    let ended = "no longer keeps every operation";
    for (awaited, announcements) in [("keeps every operation despite its flags", 0), (ended, 1)] {
        cluster.start_all();
        eventually(awaited, async || {
            (count(cluster, awaited) > 0)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
        assert_eq!(count(cluster, ended), announcements);
        cluster.node(1).kill().await;
        cluster.node(1).change_arguments(end);
    }
}
