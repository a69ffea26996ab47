//! The documented log lines, each printed completely by the right process.

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::process::TestProcess;
use processes::wait::eventually;
use std::time::{Duration, Instant};

/// The original test case of this system: start, wait for a leader, submit an operation through a follower, and follow
/// it through all eleven processes.
#[test_support::test]
async fn an_operation_through_a_follower_prints_the_documented_lines() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings()).await;
    let leader = cluster.leader().await;
    let followers = cluster.others(&[leader]);
    let via = followers[0];

    let endpoint = format!("127.0.0.1:{}", cluster.port(via));
    let arguments = ["--endpoints", &endpoint, "client", "--interval", "1h"];
    let mut client = TestProcess::spawn("client", binaries::path("raftctl"), &arguments);
    client
        .wait_for_line("Client sends RPC SubmitClientRequest to Node Cluster Leader.")
        .await;
    let port = cluster.port(leader);
    let accepted = format!(
        "[CLIENT] Leader node{leader}:{port} accepted → Operation 'operation-1' committed at index 1"
    );
    client.wait_for_line(&accepted).await;

    let node = cluster.node(via).process();
    node.wait_for_line(&format!(
        "Node {via} runs RPC SubmitClientRequest called by a client."
    ))
    .await;
    node.wait_for_line(&format!("Node {via} forwards client req to Leader {leader}"))
        .await;
    for follower in followers {
        let line = format!("Leader Node {leader} sends AppendEntries (Heartbeat) to Node {follower}");
        cluster.node(leader).process().wait_for_line(&line).await;
        let line = format!("Node {follower} runs RPC AppendEntries called by Node {leader}");
        cluster.node(follower).process().wait_for_line(&line).await;
    }
    for node in cluster.numbers() {
        let line = format!("Node {node} sends RPC ReplicateLog to Node q4node{node}");
        cluster.node(node).process().wait_for_line(&line).await;
        let replicator = cluster.replicator(node).process();
        replicator
            .wait_for_line(&format!(
                "Node {node} runs RPC ReplicateLog called by Node {node}"
            ))
            .await;
        replicator
            .wait_for_line(&format!("Node {node} executes op=operation-1 at index=1"))
            .await;
        let output = replicator.stdout();
        let position = |line: String| output.iter().position(|said| *said == line);
        let committed = position(format!("Node {node}: commitIndex=1, total entries=1"));
        let executed = position(format!("Node {node} executes op=operation-1 at index=1"));
        assert!(
            committed.is_some() && committed < executed,
            "commitIndex comes before executes: {output:#?}"
        );
    }
    let only = |lines: Vec<String>, what: &str| lines.iter().filter(|line| line.contains(what)).count();
    for node in cluster.others(&[via]) {
        let output = cluster.node(node).process().stdout();
        assert_eq!(
            only(output, "forwards client req"),
            0,
            "node {node} was not asked by the client"
        );
    }
}

#[test_support::test]
async fn candidate_and_voters_print_the_election() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick()).await;
    let leader = cluster.leader().await;
    let others = cluster.others(&[leader]);
    for &other in &others {
        let line = format!("Node {leader} sends RPC RequestVote to Node {other}");
        cluster.node(leader).process().wait_for_line(&line).await;
    }
    eventually(
        "the lines of the two voters that a leader of five needs",
        async || {
            let mut asked = 0;
            for &other in &others {
                let line = format!("Node {other} runs RPC RequestVote called by Node {leader}");
                asked += usize::from(cluster.node(other).process().stdout().contains(&line));
            }
            (asked >= 2)
                .then_some(())
                .ok_or(format!("{asked} nodes were asked"))
        },
    )
    .await;
}

/// Heartbeat lines are printed once per interval for every follower. Batches under load print no lines.
#[test_support::test]
async fn heartbeat_lines_are_printed_at_the_interval_under_load() {
    let mut cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(3)).await;
    let leader = cluster.leader().await;
    let followers = cluster.others(&[leader]);
    let load = cluster.load("pace", 8, 1);
    load.wait_for_acknowledgements(1).await;
    let mark = cluster.node(leader).process().mark();
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs(6)).await;
    let output = cluster.node(leader).process().stdout();
    let intervals = began.elapsed().as_secs();
    let history = load.stop().await;
    for follower in followers {
        let line = format!("Leader Node {leader} sends AppendEntries (Heartbeat) to Node {follower}");
        let count = output[mark..].iter().filter(|said| **said == line).count() as u64;
        assert!(
            (intervals - 2..=intervals + 2).contains(&count),
            "{count} heartbeats to node {follower} in {intervals} s and {} operations",
            history.len()
        );
    }
    assert_eq!(
        cluster.leader().await,
        leader,
        "the leader changed during the measurement"
    );
    cluster.check_history(&history).await;
}

/// Lines about SubmitClientRequest, forwarding and ReplicateLog are limited to 20 at once and then 10 a second.
/// Execution lines are never dropped, and the last commitIndex line has the final state.
#[test_support::test]
async fn request_lines_are_limited_and_execution_lines_are_complete() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let began = Instant::now();
    let load = cluster.load("flood", 32, 2);
    load.wait_for_acknowledgements(2_000).await;
    let history = load.stop().await;
    let log = cluster.check_history(&history).await;
    let total = log.len();
    for node in cluster.numbers() {
        let last = format!("Node {node}: commitIndex={total}, total entries={total}");
        cluster.replicator(node).process().wait_for_line(&last).await;
        let allowed = 20 + 10 * usize::try_from(began.elapsed().as_secs() + 2).expect("a short test");
        for (line, output) in [
            (
                format!("Node {node} runs RPC SubmitClientRequest called by a client."),
                cluster.node(node).outputs(),
            ),
            (
                format!("Node {node} sends RPC ReplicateLog to Node q4node{node}"),
                cluster.node(node).outputs(),
            ),
            (
                format!("Node {node} runs RPC ReplicateLog called by Node {node}"),
                cluster.replicator(node).outputs(),
            ),
        ] {
            let count = output.iter().flatten().filter(|said| **said == line).count();
            assert!(
                (1..=allowed).contains(&count),
                "'{line}' {count} times with {allowed} allowed"
            );
        }
    }
}
