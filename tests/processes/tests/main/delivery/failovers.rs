//! Commands, lists and responses about execution while the leader changes, if only the leader's replicator executes.

use std::fs;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::{self, FinishedProcess};
use processes::released::ReleasedBinaries;
use processes::wait::eventually;
use processes::{binaries, http};
use raftlog_client::NewOperation;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{append, json, parked, wait_until_parked, with_flags, with_script};
use crate::http_api::client::TestHttpClient;

/// Three members whose command rejects operations that begin with `bad` until the file `mended` exists. It quotes the file `why`.
struct DeliveryFailoverFixture {
    cluster: TestCluster,
    directory: TempDir,
}

impl DeliveryFailoverFixture {
    async fn start(on_failure: &str) -> Self {
        Self::start_by(on_failure, TestCluster::start).await
    }

    async fn start_by(on_failure: &str, start: impl AsyncFnOnce(TestClusterConfig) -> TestCluster) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let script = format!(
            r"cd {}; it=$(head -c 9); cat >/dev/null; case $it in bad*) [ -e mended ] || {{ cat why >&2; exit 65; }};; esac; echo $it >>accepted",
            directory.path().display()
        );
        // The leader has to stay, also for a moment without its followers.
        let options = with_script(TestClusterConfig::with_timings("2s..3s", "100ms").of(3), &script);
        let flags = format!("--execute-on leader --on-failure {on_failure}");
        let cluster = start(with_flags(options, &flags)).await;
        let stage = Self { cluster, directory };
        stage.write("accepted", "");
        stage.write("why", "first reason");
        stage
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).unwrap();
    }

    /// The operations in the order in which the command has first accepted them.
    fn accepted(&self) -> Vec<String> {
        let mut first = Vec::new();
        let accepted = fs::read_to_string(self.directory.path().join("accepted")).unwrap();
        for line in accepted.lines().map(str::to_owned) {
            if !first.contains(&line) {
                first.push(line);
            }
        }
        first
    }

    /// Runs raftctl with the address of one node.
    async fn raftctl_at(&self, node: u32, line: &str) -> FinishedProcess {
        let line = format!("--endpoints {} {line}", self.cluster.address(node));
        process::run(
            binaries::path("raftctl"),
            &line.split(' ').collect::<Vec<_>>(),
            &[],
        )
        .await
    }

    /// Appends an operation once over HTTP, and returns `executed`, or why it is not.
    async fn outcome(&self, node: u32, subject: &str, data: &'static str) -> String {
        let line = format!("POST /v1/operations?subject={subject}&wait=executed");
        eventually("an answer about execution", async || {
            let http = TestHttpClient::at(self.cluster.address(node));
            let response = http.request(&line, &[("idempotency-key", data)], data).await;
            let response = json(&String::from_utf8_lossy(&response.body));
            match (response["executed"].as_bool(), response["cause"].as_str()) {
                (Some(true), _) => Ok("executed".to_owned()),
                (Some(false), Some(cause)) if cause != "timeout" => Ok(cause.to_owned()),
                _ => Err(response.to_string()),
            }
        })
        .await
    }

    async fn wait_for_mark(&self, node: u32, index: u64) {
        eventually("the mark", async || {
            let metrics = http::get(self.cluster.replicator_http_port(node), "/metrics")
                .await?
                .body;
            let is_marked = metrics.contains(&format!("\nraftlog_replicator_progress_mark_index {index}\n"));
            is_marked.then_some(()).ok_or(metrics)
        })
        .await;
    }

    /// Kills the followers' nodes, and returns the leader and them.
    async fn cut_off_leader(&mut self) -> (u32, Vec<u32>) {
        let leader = self.cluster.leader().await;
        let others = self.cluster.others(&[leader]);
        for &node in &others {
            self.cluster.node(node).kill().await;
        }
        (leader, others)
    }

    /// Lets the others elect a leader without the entries that only the former leader has.
    async fn replace_leader(&mut self, former: u32, others: &[u32]) {
        self.cluster.node(former).kill().await;
        self.cluster.replicator(former).kill().await;
        for &node in others {
            self.cluster.node(node).start();
        }
        self.cluster.leader_among(others).await;
    }
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_drop_and_a_retry_that_are_never_committed_deliver_nothing() {
    let mut stage = DeliveryFailoverFixture::start("park").await;
    for (subject, data) in [("a", "bad-a"), ("a", "later"), ("b", "bad-b")] {
        assert_eq!(stage.outcome(1, subject, data).await, "parked");
    }
    stage.wait_for_mark(stage.cluster.leader().await, 3).await;
    stage.write("mended", "");
    let (former, others) = stage.cut_off_leader().await;
    let (dropped, retried) = tokio::join!(
        stage.raftctl_at(former, "parked drop 1 --timeout 2s"),
        stage.raftctl_at(former, "parked retry 3 --timeout 2s")
    );
    assert!(dropped.code != 0 && retried.code != 0);
    assert_eq!(stage.accepted(), [""; 0]);

    stage.replace_leader(former, &others).await;
    assert_eq!(stage.outcome(others[0], "a", "bad-a").await, "parked");
    stage.raftctl_at(others[0], "parked retry 1").await.expect(0, &[]);
    wait_until_parked(&stage.cluster, &[3]).await;
    assert_eq!(stage.accepted(), ["bad-a", "later"]);
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_skip_that_is_never_committed_delivers_nothing() {
    let mut stage = DeliveryFailoverFixture::start("stop").await;
    stage.raftctl_at(1, "submit --subject a bad").await.expect(0, &[]);
    stage
        .raftctl_at(1, "submit --subject b later")
        .await
        .expect(0, &[]);
    eventually("the stop", async || {
        let text = stage.cluster.raftctl(&["explain"]).await.text();
        text.contains("stopped at operation 1").then_some(()).ok_or(text)
    })
    .await;
    let (former, others) = stage.cut_off_leader().await;
    assert_ne!(
        stage
            .raftctl_at(former, "executor skip 1 --timeout 2s")
            .await
            .code,
        0
    );
    assert_eq!(stage.accepted(), [""; 0]);

    stage.write("mended", "");
    stage.replace_leader(former, &others).await;
    stage.wait_for_mark(others[0], 2).await;
    assert_eq!(stage.accepted(), ["bad", "later"]);
}

#[test_support::test]
async fn outcomes_and_errors_survive_failovers_and_the_restart_of_all_members() {
    let mut stage = DeliveryFailoverFixture::start("park").await;
    stage.cluster.make_leader(1).await;
    let operations = [("a", "good"), ("b", "bad-1"), ("b", "bad-2")];
    for (subject, data) in operations {
        stage.outcome(1, subject, data).await;
    }
    // Operation 3 fails only now, after it was copied.
    stage.raftctl_at(1, "parked drop 2").await.expect(0, &[]);
    let wait_for_error = async |stage: &DeliveryFailoverFixture, error: &str| {
        eventually(error, async || {
            let listed = Value::from(parked(&stage.cluster).await?);
            let is_shown = listed[0]["error"] == error && listed[0]["state"] == "given-up";
            is_shown.then_some(()).ok_or(listed.to_string())
        })
        .await;
        // Its response follows the save of all earlier changes.
        stage
            .raftctl_at(1, "parked retry --subject=none")
            .await
            .expect(0, &[]);
    };
    wait_for_error(&stage, "exit code 65: first reason").await;
    stage.cluster.make_leader(2).await;
    stage.write("why", "second reason");
    eventually("the new leader's replicator to retry it", async || {
        let retried = stage.raftctl_at(2, "parked retry 3").await;
        (retried.code == 0).then_some(()).ok_or(retried.stderr.join(" "))
    })
    .await;
    wait_for_error(&stage, "exit code 65: second reason").await;

    stage.cluster.kill_all().await;
    stage.cluster.start_all();
    stage.cluster.wait_until_ready().await;
    // Node 1 knows only the earlier error, and node 3 none.
    for leader in [1, 3] {
        stage.cluster.make_leader(leader).await;
        for ((index, (subject, data)), expected) in
            (1..).zip(operations).zip(["executed", "dropped", "parked"])
        {
            assert_eq!(stage.outcome(1, subject, data).await, expected);
            eventually(expected, async || {
                let text = stage
                    .raftctl_at(1, &format!("explain {index} -o json"))
                    .await
                    .text();
                (json(&text)["operation"]["state"] == expected)
                    .then_some(())
                    .ok_or(text)
            })
            .await;
        }
        eventually("the latest error", async || {
            let text = stage.raftctl_at(1, "parked list").await.text();
            text.contains("second reason").then_some(()).ok_or(text)
        })
        .await;
    }
}

#[test_support::test]
async fn a_leader_whose_replicator_catches_up_gives_no_outdated_answer() {
    let mut stage = DeliveryFailoverFixture::start("park").await;
    stage.cluster.make_leader(1).await;
    assert_eq!(stage.outcome(1, "a", "bad-a").await, "parked");
    stage.wait_for_mark(2, 1).await;
    stage.cluster.replicator(2).process().signal(Signal::STOP);
    // The node has to hold these back, and with them the later sets.
    for _ in 0..12 {
        append(&stage.cluster, [NewOperation::new(vec![b'x'; 1_000_000])]).await;
    }
    assert_eq!(stage.outcome(1, "b", "bad-b").await, "parked");
    stage.raftctl_at(1, "parked drop 1").await.expect(0, &[]);
    stage.cluster.replicator(2).kill().await;
    stage.cluster.make_leader(2).await;
    stage.cluster.replicator(2).start();
    let (listed, outcome) = tokio::join!(
        stage.raftctl_at(2, "parked list -o raw --timeout 1m"),
        stage.outcome(2, "a", "bad-a")
    );
    assert_eq!(json!([listed.text(), outcome]), json!(["14\n", "dropped"]));
}

#[test_support::test]
async fn parked_operations_keep_their_errors_after_a_rollback() {
    let released = ReleasedBinaries::unpack();
    let mut stage =
        DeliveryFailoverFixture::start_by("park", |options| released.start_upgraded(options)).await;
    assert_eq!(stage.outcome(1, "a", "bad").await, "parked");
    let leader = stage.cluster.leader().await;
    stage.wait_for_mark(leader, 1).await;
    stage.cluster.replicator(leader).terminate().await;
    released.roll_back_at_once(&mut stage.cluster).await;
    stage.cluster.make_leader(leader).await;
    let listed = wait_until_parked(&stage.cluster, &[1]).await;
    assert_eq!(listed[0]["error"], "exit code 65: first reason");
}
