//! Execution by the leader's replicator only, while leaders are killed.

use processes::api;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::history::ObservedReplicatorOperation;
use processes::seed;
use processes::wait::eventually;
use raftlog_proto::v1::{SubmitClientRequestRequest, WaitFor};

const NODES: u32 = 3;

fn on_leader() -> TestClusterConfig {
    let mut options = TestClusterConfig::quick().of(NODES);
    let flags = ["--execute-on", "leader"];
    options.replicator_flags.extend(flags.map(str::to_owned));
    options
}

/// The operations that a replicator executed during a leadership of its node.
#[derive(Debug)]
struct LeaderTermExecutions {
    term: u64,
    /// The index after which it started, as printed by the replicator.
    after: u64,
    lines: Vec<String>,
}

/// Returns the leaderships of all nodes by term.
fn leaderships(cluster: &mut TestCluster) -> Vec<LeaderTermExecutions> {
    let mut leaderships: Vec<LeaderTermExecutions> = Vec::new();
    for node in cluster.numbers() {
        for run in cluster.replicator(node).outputs() {
            let mut current: Option<LeaderTermExecutions> = None;
            for line in run {
                if let Some(begun) = parse_leadership_line(node, &line) {
                    leaderships.extend(current.replace(begun));
                } else if line.starts_with(&format!("Node {node} executes op=")) {
                    let leadership = current.as_mut();
                    let leadership = leadership
                        .unwrap_or_else(|| panic!("the node of replicator {node} does not lead: {line}"));
                    leadership.lines.push(line);
                }
            }
            leaderships.extend(current);
        }
    }
    // Leaderships of the same term are of the same node, and in order already.
    leaderships.sort_by_key(|leadership| leadership.term);
    leaderships
}

/// `Node 2 leads term 3: its replicator executes for all, after index 7`.
fn parse_leadership_line(node: u32, line: &str) -> Option<LeaderTermExecutions> {
    let rest = line.strip_prefix(&format!("Node {node} leads term "))?;
    let (term, after) = rest.split_once(": its replicator executes for all, after index ")?;
    Some(LeaderTermExecutions {
        term: term.parse().ok()?,
        after: after.parse().ok()?,
        lines: Vec::new(),
    })
}

/// Checks that operations are executed in order and without gaps. Only operations after the mark at which a leader
/// starts may be repeated.
fn check(leaderships: &[LeaderTermExecutions], log: &[ObservedReplicatorOperation]) {
    let mut executed = 0;
    let mut after = 0;
    for leadership in leaderships {
        assert!(
            (after..=executed).contains(&leadership.after),
            "term {} begins after {}, with {executed} as the executed index and {after} as the mark",
            leadership.term,
            leadership.after
        );
        after = leadership.after;
        let mut last = leadership.after;
        for line in &leadership.lines {
            last += 1;
            let position = usize::try_from(last - 1).expect("it is short");
            let logged = &log[position];
            let said = format!(
                " executes op={} at index={last}",
                String::from_utf8_lossy(&logged.data)
            );
            assert!(
                line.ends_with(&said),
                "term {}: {line} instead of{said}",
                leadership.term
            );
        }
        executed = executed.max(last);
    }
    assert_eq!(executed, log.len() as u64, "all is executed");
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn operations_are_executed_in_order_while_leaders_are_killed() {
    const KILLS: u32 = 6;
    let (seed, _) =
        seed::announce("execution_on_leader::operations_are_executed_in_order_while_leaders_are_killed");
    let mut cluster = TestCluster::start(on_leader()).await;
    let load = cluster.load("leaders", 32, seed);
    for kill in 0..KILLS {
        load.wait_for_acknowledgements(400).await;
        let before = cluster.leader_among(&cluster.numbers()).await;
        // Every other time, its replicator is killed, too. Otherwise the replicator continues under the next leader.
        cluster.node(before.node).kill().await;
        if kill % 2 == 0 {
            cluster.replicator(before.node).kill().await;
        }
        let survivors = cluster.others(&[before.node]);
        let after = cluster.leader_among(&survivors).await;
        assert!(after.term > before.term);
        load.wait_for_acknowledgements(400).await;
        cluster.node(before.node).start();
        if kill % 2 == 0 {
            cluster.replicator(before.node).start();
        }
        cluster.wait_until_ready().await;
    }
    // Kills only the leader's replicator. The leader stays in the same term.
    let leader = cluster.leader().await;
    cluster.replicator(leader).kill().await;
    load.wait_for_acknowledgements(200).await;
    cluster.replicator(leader).start();
    cluster.wait_until_ready().await;
    let history = load.stop().await;
    let logs = cluster.settled_logs(&cluster.numbers()).await;
    assert_eq!(processes::history::check(&history, &logs), Ok(()));
    let log = &logs[&leader];
    // All replicators receive the mark.
    cluster.wait_until_executed(log.len() as u64).await;
    let leaderships = leaderships(&mut cluster);
    check(&leaderships, log);
    assert!(
        leaderships.len() > KILLS as usize,
        "{} leaderships",
        leaderships.len()
    );
    assert!(
        leaderships.iter().any(|leadership| leadership.after > 0),
        "no leader began after a mark"
    );
    let again = leaderships
        .iter()
        .map(|leadership| leadership.lines.len())
        .sum::<usize>()
        - log.len();
    assert!(
        again < log.len(),
        "{again} of {} operations were repeated",
        log.len()
    );
}

/// Leadership is transferred while a client waits for execution.
#[test_support::test]
async fn clients_that_wait_for_execution_are_answered_after_a_transfer() {
    let mut cluster = TestCluster::start(on_leader()).await;
    let submit = async |cluster: &TestCluster, sequence: u64| {
        let request = SubmitClientRequestRequest {
            operation: format!("operation-{sequence}").into(),
            client_id: "patient".to_owned(),
            sequence,
            wait_for: WaitFor::Executed.into(),
            ..SubmitClientRequestRequest::default()
        };
        let mut client = api::operations(cluster.address(1));
        let response = api::call(client.submit_client_request(request)).await;
        response.unwrap_or_else(|status| panic!("operation {sequence}: {status}"))
    };
    for sequence in 1..=5 {
        let response = submit(&cluster, sequence).await;
        assert_eq!((response.index, response.result_available), (sequence, false));
    }
    // The log executor has no results, and operations up to the mark are not executed again for a result.
    cluster.wait_until_executed(5).await;
    let before = cluster.leader_among(&cluster.numbers()).await;
    cluster.raftctl(&["leader", "transfer"]).await.expect(0, &[]);
    eventually("another leader", async || {
        let now = cluster.leader_among(&cluster.numbers()).await;
        (now.term > before.term)
            .then_some(())
            .ok_or(format!("term {}", now.term))
    })
    .await;
    let again = submit(&cluster, 3).await;
    assert_eq!((again.index, again.result_available), (3, false));
    assert_eq!(submit(&cluster, 6).await.index, 6);
    cluster.wait_until_executed(6).await;
    let log = api::read_log(cluster.replicator_port(1)).await.expect("it runs");
    let leaderships = leaderships(&mut cluster);
    check(&leaderships, &log);
    assert_eq!(
        leaderships
            .iter()
            .map(|leadership| leadership.lines.len())
            .sum::<usize>(),
        6,
        "{leaderships:?}"
    );
    let status = cluster.raftctl(&["status"]).await;
    status.expect(0, &["executes on the leader"]);
}
