//! Schedules, expiry and erasure without flags for retention and executors, and the rules that keep a forgotten flag harmless.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::FinishedProcess;
use processes::released::{self, ReleasedBinaries};
use processes::wait::eventually;
use raftlog_client::{Append, NewOperation, Options};

use crate::expired_reads::wait_until_expired;
use crate::http_api::client::TestHttpClient;

const REJECTED: i32 = 3;

fn with_features(nodes: u32) -> TestClusterConfig {
    let flags = ["--allow-erasure", "--expire=jobs/=1s", "--expire-grace=0s"];
    TestClusterConfig::with_default_timings()
        .of(nodes)
        .with_node_flags(&flags)
}

async fn append(cluster: &TestCluster, subject: &str) -> u64 {
    let submission = Append::new([NewOperation::new("data").subject(subject)]);
    let appended = cluster.client(Options::default()).append(submission).await;
    appended.unwrap().first_index
}

async fn set_schedule(cluster: &TestCluster, subject: &str) -> FinishedProcess {
    let arguments = [
        "schedule",
        "set",
        "--subject",
        subject,
        "--name=due",
        "--after=100ms",
        "fired",
    ];
    cluster.raftctl(&arguments).await
}

async fn erase(cluster: &TestCluster, subject: &str) -> FinishedProcess {
    cluster
        .raftctl(&["submit", "--subject", subject, "secret"])
        .await
        .expect(0, &[]);
    cluster.raftctl(&["erase", "--subject", subject, "--yes"]).await
}

/// Checks that a schedule fires and a job expires. The subjects end with `round`.
async fn check_schedules_and_expiry(cluster: &TestCluster, round: &str) {
    let subject = format!("reminders/{round}");
    set_schedule(cluster, &subject).await.expect(0, &[]);
    eventually("the schedule to fire", async || {
        let read = cluster
            .raftctl(&["watch", "--subject", &subject, "--output=raw"])
            .await;
        read.text()
            .contains("fired")
            .then_some(())
            .ok_or(format!("{read:?}"))
    })
    .await;
    let job = append(cluster, &format!("jobs/{round}")).await;
    // Another member may be without its replicator, or removed. Node 1 runs in every test.
    let leader = eventually("node 1 to know the leader", async || {
        let status = cluster.status(1).await.map_err(|error| error.to_string())?;
        status
            .leader
            .map(|leader| leader.node)
            .ok_or("it knows none".to_owned())
    })
    .await;
    wait_until_expired(&TestHttpClient::at(cluster.address(leader)), job).await;
}

async fn check_erasure(cluster: &TestCluster, round: &str) {
    let subject = format!("customers/{round}");
    erase(cluster, &subject).await.expect(0, &[]);
    let status = cluster
        .raftctl(&["erase", "status", "--wait", "--timeout=1m"])
        .await;
    status.expect(0, &["are done", "logs"]);
    let read = cluster.raftctl(&["watch", "--subject", &subject]).await;
    assert!(!read.expect(0, &[]).text().contains("secret"), "{read:?}");
}

async fn add_learner(cluster: &mut TestCluster) -> u32 {
    let node = cluster.launch_new_node();
    let address = format!("127.0.0.1:{}", cluster.port(node));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    node
}

async fn promote(cluster: &TestCluster, node: u32) -> FinishedProcess {
    cluster.raftctl(&["member", "promote", &node.to_string()]).await
}

/// Restarts a replicator with one of its flags replaced, and waits until its node has it connected.
async fn replace_flag(cluster: &mut TestCluster, node: u32, old: &str, new: &str) {
    cluster.replicator(node).terminate().await;
    cluster.wait_until_unready(node, &["replicator"]).await;
    cluster
        .replicator(node)
        .change_arguments(|argument| argument.replace(old, new));
    cluster.replicator(node).start();
    cluster.wait_until_nodes_are_ready(&[node]).await;
}

async fn upgrade(cluster: &mut TestCluster, node: u32) {
    cluster.node(node).terminate().await;
    cluster.replicator(node).terminate().await;
    released::install_current(cluster, node);
    cluster.node(node).start();
    cluster.replicator(node).start();
}

#[test_support::test]
async fn features_need_no_flag_and_outlast_a_new_and_a_restarted_member() {
    let mut cluster = TestCluster::start(with_features(3)).await;
    let order = append(&cluster, "orders/1").await;
    check_schedules_and_expiry(&cluster, "founded").await;
    check_erasure(&cluster, "founded").await;

    let added = add_learner(&mut cluster).await;
    check_schedules_and_expiry(&cluster, "added").await;
    promote(&cluster, added).await.expect(0, &[]);

    let restarted = cluster.others(&[cluster.leader().await, added])[0];
    cluster.replicator(restarted).terminate().await;
    cluster.node(restarted).terminate().await;
    cluster.node(restarted).start();
    cluster.wait_until_unready(restarted, &["replicator"]).await;
    check_schedules_and_expiry(&cluster, "without-replicator").await;
    cluster.replicator(restarted).start();
    cluster.wait_until_ready().await;

    for node in [added, restarted] {
        cluster.make_leader(node).await;
        check_schedules_and_expiry(&cluster, &node.to_string()).await;
        check_erasure(&cluster, &node.to_string()).await;
        let read = TestHttpClient::at(cluster.address(node))
            .get(&format!("/v1/operations/{order}"))
            .await;
        assert_eq!(read.status, 200);
    }
}

#[test_support::test]
async fn learner_with_a_cap_or_an_executor_is_promoted_only_by_force() {
    const SAME: &str = "--executor=log";
    const CAP: &str = "--retain-bytes=1GiB";
    let mut cluster = TestCluster::start(with_features(1).with_replicator_flags(&[SAME])).await;
    let learner = add_learner(&mut cluster).await;
    cluster.wait_until_ready().await;

    replace_flag(&mut cluster, learner, SAME, CAP).await;
    let differs = "node 2 has the cap --retain-bytes 1GiB, but voter 1 has no cap";
    promote(&cluster, learner)
        .await
        .expect(REJECTED, &[differs, "restart", "--force"]);
    let address = format!("127.0.0.1:{}", cluster.port(learner));
    let replaced = cluster.raftctl(&["member", "replace", "1", &address]).await;
    replaced.expect(REJECTED, &[differs, "stays a learner"]);
    check_schedules_and_expiry(&cluster, "capped-learner").await;
    erase(&cluster, "customers/1")
        .await
        .expect(REJECTED, &["node 2 has a cap"]);

    replace_flag(&mut cluster, learner, CAP, "--execute-on=leader").await;
    let differs = "node 2 has --execute-on leader, but voter 1 has --execute-on every-node";
    promote(&cluster, learner).await.expect(REJECTED, &[differs]);
    cluster
        .raftctl(&["member", "promote", "2", "--force"])
        .await
        .expect(0, &["quorum 2 of 2"]);
}

#[test_support::test]
async fn upgraded_cluster_erases_at_once_and_schedules_after_the_raise() {
    let release = ReleasedBinaries::unpack();
    let mut cluster = release.start(with_features(3)).await;
    cluster
        .raftctl(&["submit", "--subject=orders/1", "placed"])
        .await
        .expect(0, &[]);
    upgrade(&mut cluster, 1).await;
    cluster.wait_until_ready().await;
    cluster.make_leader(1).await;
    set_schedule(&cluster, "reminders/1")
        .await
        .expect(REJECTED, &["earlier version", "upgrade it"]);
    let added = add_learner(&mut cluster).await;
    promote(&cluster, added).await.expect(0, &[]);
    cluster.raftctl(&["member", "remove", "3"]).await.expect(0, &[]);
    cluster.node(3).kill().await;
    cluster.replicator(3).kill().await;

    upgrade(&mut cluster, 2).await;
    cluster.wait_until_nodes_are_ready(&[1, 2, added]).await;
    check_erasure(&cluster, "upgraded").await;
    set_schedule(&cluster, "reminders/1")
        .await
        .expect(REJECTED, &["raftctl feature-level raise"]);
    cluster.raftctl(&["feature-level", "raise"]).await.expect(0, &[]);
    check_schedules_and_expiry(&cluster, "raised").await;
}

#[test_support::test]
async fn snapshot_of_a_cluster_with_events_is_saved_only_as_state() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let directory = cluster.directory().join("backups");
    std::fs::create_dir(&directory).unwrap();
    let file = directory.join("backup.snapshot");
    let save = ["snapshot", "save", file.to_str().unwrap()];
    cluster
        .raftctl(&["submit", "--subject=orders/1", "placed"])
        .await
        .expect(0, &[]);
    cluster
        .raftctl(&save)
        .await
        .expect(1, &["raftctl archive", "--state-only"]);
    assert_eq!(directory.read_dir().unwrap().count(), 0);
    let printed = cluster.raftctl(&["snapshot", "save", "-"]).await;
    assert!(printed.expect(1, &[]).stdout.is_empty());
    cluster
        .raftctl(&[&save[..], &["--state-only"]].concat())
        .await
        .expect(0, &[]);
    assert!(file.is_file());
}

#[test_support::test]
async fn learner_that_has_skipped_events_under_a_cap_is_not_promoted_without_it() {
    const SAME: &str = "--executor=log";
    const CAP: &str = "--retain-bytes=1GiB";
    let options = with_features(1).with_node_flags(&["--snapshot-every-operations=5"]);
    let mut cluster = TestCluster::start(options.with_replicator_flags(&[SAME])).await;
    eventually("the leader to compact its log", async || {
        append(&cluster, "orders/1").await;
        let history = cluster.status(1).await.unwrap().history.unwrap_or_default();
        (history.node_first_index > 1)
            .then_some(())
            .ok_or(format!("{history:?}"))
    })
    .await;
    let learner = cluster.launch_new_node();
    cluster.replicator(learner).kill().await;
    cluster
        .replicator(learner)
        .change_arguments(|argument| argument.replace(SAME, CAP));
    cluster.replicator(learner).start();
    let address = format!("127.0.0.1:{}", cluster.port(learner));
    cluster.raftctl(&["member", "add", &address]).await.expect(0, &[]);
    cluster.wait_until_ready().await;

    replace_flag(&mut cluster, learner, CAP, SAME).await;
    let advice = ["the voters have the events from index 1 on", "empty directories"];
    promote(&cluster, learner).await.expect(REJECTED, &advice);
}
