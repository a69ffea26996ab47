//! Replicators that are killed.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use raftlog_client::{Endpoint, OperationLog, Options as ClientOptions};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::{Role, WatchRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Code;

#[test_support::test]
async fn a_restarted_replicator_catches_up() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("replicator", 16, 7);
    load.wait_for_acknowledgements(300).await;
    let leader = cluster.leader().await;
    let one = cluster.others(&[leader])[0];

    cluster.replicator(one).kill().await;
    cluster.wait_until_unready(one, &["replicator"]).await;
    load.wait_for_acknowledgements(300).await;
    let status = cluster.status(one).await.expect("the node itself runs");
    assert_eq!(
        status.role(),
        Role::Follower,
        "a node without its replicator still votes and acknowledges"
    );
    cluster.wait_until_nodes_are_ready(&cluster.others(&[one])).await;

    cluster.replicator(one).start();
    cluster.wait_until_ready().await;
    load.wait_for_acknowledgements(300).await;
    let history = load.stop().await;
    cluster.check_history(&history).await;
}

/// The loss of the leader's replicator causes no election.
#[test_support::test]
async fn the_leaders_replicator_starts_again_without_its_directory() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("amnesia", 16, 8);
    load.wait_for_acknowledgements(300).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    cluster.replicator(before.node).kill().await;
    cluster.wait_until_unready(before.node, &["replicator"]).await;
    load.wait_for_acknowledgements(300).await;
    let after = cluster.leader_among(&cluster.numbers()).await;
    assert_eq!(
        (after.node, after.term),
        (before.node, before.term),
        "there was no election"
    );
    cluster.replicator(before.node).delete_directory();
    cluster.replicator(before.node).start();
    cluster.wait_until_ready().await;
    let history = load.stop().await;

    // Its execution lines start at 1 again, because it lost its executed index.
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
    let log = api::read_log(cluster.replicator_port(before.node))
        .await
        .expect("it runs");
    let outputs = cluster.replicator(before.node).outputs();
    assert_eq!(
        processes::executed_lines::check(before.node, &outputs, &log),
        Ok(())
    );
}

/// A watch prints all operations from its first index on, in order.
#[test_support::test]
async fn a_watch_prints_new_operations() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    for number in 1..=3 {
        cluster
            .submit(1, format!("operation {number}"))
            .await
            .expect("the cluster works");
    }
    let mut watcher = cluster.start_raftctl("watcher", &["-o", "raw", "watch", "--from", "2", "--follow"]);
    watcher.wait_for_line("operation 2").await;
    watcher.wait_for_line("operation 3").await;
    cluster.submit(2, "operation 4").await.expect("the cluster works");
    watcher.wait_for_line("operation 4").await;
    assert_eq!(watcher.stdout(), ["operation 2", "operation 3", "operation 4"]);
}

/// A watch continues at another replicator when the node next to its replicator dies.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn a_watch_leaves_a_replicator_whose_node_died() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let addresses: BTreeMap<u32, Endpoint> = cluster
        .numbers()
        .into_iter()
        .map(|node| (node, cluster.replicator_address(node).endpoint()))
        .collect();
    let log = OperationLog::new(addresses.values().cloned().collect(), ClientOptions::default())
        .expect("there are replicators");
    let mut watch = log.watch(1, false, false);
    cluster.submit(1, "operation 1").await.expect("the cluster works");
    watch.next().await.expect("it is committed");
    let (&left, at) = addresses
        .iter()
        .find(|(_, address)| watch.replicator() == Some(*address))
        .expect("the watch is connected");
    // A client without the library is told.
    let request = WatchRequest {
        from_index: 2,
        ..WatchRequest::default()
    };
    let mut plain = api::call(api::operation_log(cluster.replicator_port(left)).watch(request))
        .await
        .expect("it runs");

    cluster.node(left).kill().await;
    let others = cluster.others(&[left]);
    cluster.leader_among(&others).await;
    for number in 2..=4 {
        let operation = format!("operation {number}");
        cluster
            .submit(others[0], operation)
            .await
            .expect("two of three run");
    }
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let batch = watch
            .next()
            .await
            .expect("others have it")
            .expect("it has no end");
        seen.extend(batch.operations.iter().map(|operation| operation.index));
    }
    assert_eq!(seen, [2, 3, 4]);
    let ended = plain.message().await.expect_err("it has no contact");
    assert_eq!(
        (ended.code(), reason_of(&ended).as_deref()),
        (Code::Unavailable, Some(reason::NO_LEADER)),
        "{ended}"
    );
    let status = log.status_of(at, Duration::from_secs(30)).await.expect("it runs");
    assert!(status.disconnected_milliseconds > 0, "{status:?}");
    let readiness = cluster.replicator_readiness(left).await.expect("it runs");
    assert!(
        readiness.status == 200 && readiness.body.contains("node is not connected (for "),
        "{readiness:?}"
    );
}

/// If the stdout of a replicator is not read, only execution waits.
#[test_support::test]
async fn a_blocked_stdout_stops_only_execution() {
    const LINES: usize = 30_000;
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    cluster.replicator(1).kill().await;
    cluster.replicator(1).start_with_blocked_stdout();
    cluster.wait_until_ready().await;
    let input: Vec<String> = (1..=LINES)
        .map(|line| format!("a line that is not read, number {line}"))
        .collect();
    cluster
        .raftctl_with(&["submit", "--stdin"], input.join("\n").as_bytes())
        .await
        .expect(0, &[]);
    // Consensus, the log and readiness do not wait for execution.
    let log = api::read_log(cluster.replicator_port(1))
        .await
        .expect("it serves its log");
    assert_eq!(log.len(), LINES);
    cluster.wait_until_ready().await;
    // The replicator can serve a read before its node has received its progress.
    let status = cluster
        .wait_for(1, "the replicator to report the last commit", |status| {
            let replicator = status.replicator.as_ref();
            replicator.is_some_and(|replicator| replicator.commit_index >= LINES as u64)
        })
        .await
        .replicator
        .expect("it is connected");
    assert_eq!(status.commit_index, LINES as u64);
    assert!(
        status.executed_index < LINES as u64,
        "{} lines went nowhere",
        status.executed_index
    );
    // The error of a linearizable query contains the executed index. A stale query is served at that index.
    let mut node = api::operations(cluster.address(1));
    // The node responds 20 ms before the deadline. On a busy host, the client's own timeout, which has no reason, can come first.
    let late = processes::wait::eventually("an answer of the node", async || {
        let late = api::query(&mut node, "last", false).await;
        let late = late.expect_err("execution is held up");
        reason_of(&late)
            .map(|_| late.clone())
            .ok_or_else(|| late.to_string())
    })
    .await;
    assert_eq!(reason_of(&late).as_deref(), Some(reason::NOT_EXECUTED), "{late}");
    assert!(late.message().contains(&LINES.to_string()), "{late}");
    let stale = api::query(&mut node, "last", true)
        .await
        .expect("it waits for nothing");
    assert!(
        (status.executed_index..LINES as u64).contains(&stale.index),
        "{}",
        stale.index
    );
    // With a reader, execution continues after the last durably executed operation, and no line is missing.
    cluster.replicator(1).kill().await;
    cluster.replicator(1).start();
    cluster.wait_until_ready().await;
    let last = format!("Node 1 executes op=a line that is not read, number {LINES} at index={LINES}");
    cluster.replicator(1).process().wait_for_line(&last).await;
}
