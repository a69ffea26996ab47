//! Queries of executors and loads through nodes, while leaders and replicators fail.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::linearizability::LinearizabilityHistory;
use processes::readers::ReadWorkload;
use processes::seed;
use processes::wait::eventually;
use processes::{api, events};
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::ReadRequest;
use rustix::process::Signal;
use std::collections::BTreeSet;
use tonic::Code;

/// A leader that resumes does not know its successor for a while, and neither does its replicator.
#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn queries_are_linearizable_while_leaders_are_killed_and_paused() {
    let test = "queries::queries_are_linearizable_while_leaders_are_killed_and_paused";
    let (seed, _) = seed::announce(test);
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let load = cluster.load("queried", 8, seed);
    let numbers = cluster.numbers();
    let pods: Vec<_> = numbers
        .iter()
        .map(|&node| (node, cluster.address(node), cluster.replicator_address(node)))
        .collect();
    let readers = ReadWorkload::start(&pods, 8, load.began(), seed);
    for signal in [Signal::KILL, Signal::STOP, Signal::KILL, Signal::STOP] {
        load.wait_for_acknowledgements(100).await;
        let before = cluster.leader_among(&numbers).await;
        cluster.node(before.node).process().signal(signal);
        let others = cluster.others(&[before.node]);
        cluster.leader_among(&others).await;
        load.wait_for_acknowledgements(100).await;
        if signal == Signal::STOP {
            cluster.node(before.node).process().signal(Signal::CONT);
        } else {
            cluster.node(before.node).kill().await;
            cluster.node(before.node).start();
            cluster.replicator(before.node).kill().await;
            cluster.replicator(before.node).start();
        }
        load.wait_for_acknowledgements(100).await;
        cluster.wait_until_ready().await;
    }
    load.wait_for_acknowledgements(100).await;
    let told = load.finish().await;
    let read = readers.finish().await;
    let asked: BTreeSet<u32> = read.queries.iter().map(|query| query.replicator).collect();
    println!(
        "{} queries were answered, {} reads",
        read.queries.len(),
        read.reads.len()
    );
    assert_eq!(asked, numbers.iter().copied().collect(), "every node answers");
    let history = LinearizabilityHistory {
        acknowledged: told.acknowledged,
        indeterminate: told.indeterminate,
        reads: [read.reads, read.queries].concat(),
        statuses: read.statuses,
    };
    cluster.check_linearizability(&history).await;
}

/// A query through any node sees all operations that were acknowledged before it.
#[test_support::test]
async fn a_query_sees_the_operation_that_was_acknowledged_before_it() {
    for lease_reads in ["true", "false"] {
        let options = TestClusterConfig::quick()
            .of(3)
            .with_node_flags(&["--lease-reads", lease_reads]);
        let mut cluster = TestCluster::start(options).await;
        let mut nodes: Vec<_> = cluster.addresses().into_iter().map(api::operations).collect();
        for round in 0..50_usize {
            let submitted = cluster.submit(1, format!("operation {round}")).await;
            let index = submitted.expect("the cluster works").index;
            let node = &mut nodes[round % 3];
            let last = api::query(node, "last", false).await.expect("the cluster works");
            assert!(
                last.index >= index,
                "{} of {index}, leases: {lease_reads}",
                last.index
            );
            let same = api::query(node, &index.to_string(), false).await;
            assert_eq!(same.expect("it is executed").result, format!("operation {round}"));
        }
        cluster.check_history(&[]).await;
    }
}

/// The leader's replicator has the result at once. But the leader cannot know whether it was paused, and has a successor.
#[test_support::test]
async fn a_leader_that_no_majority_confirms_returns_no_load() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let leader = cluster.leader().await;
    let request = events::request([events::submission(&[("orders/1", "placed")], &[])]);
    events::append(cluster.address(leader), request).await.unwrap();
    let load = ReadRequest {
        subjects: vec!["orders/1".to_owned()],
        ..ReadRequest::default()
    };
    let mut log = api::operation_log(cluster.address(leader));
    assert_eq!(events::read(&mut log, load.clone()).await.unwrap().0.len(), 1);
    for node in cluster.others(&[leader]) {
        cluster.node(node).process().signal(Signal::STOP);
    }
    let rejected = events::read(&mut log, load).await.unwrap_err();
    assert_eq!(
        reason_of(&rejected).as_deref(),
        Some(reason::NO_LEADER),
        "{rejected}"
    );
}

#[test_support::test]
async fn a_minority_answers_stale_queries_only() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick()).await;
    let leader = cluster.leader().await;
    let submitted = cluster.submit(leader, "before").await.expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    let down = &cluster.others(&[leader])[..3];
    for &node in down {
        cluster.node(node).process().signal(Signal::STOP);
    }
    for node in cluster.others(down) {
        let mut client = api::operations(cluster.address(node));
        let stale = api::query(&mut client, "last", true)
            .await
            .expect("a stale query needs no other node");
        assert_eq!((stale.index, &*stale.result), (submitted.index, &b"before"[..]));
        eventually(
            "the lease to be over and the leader to be gone",
            async || match api::query(&mut client, "last", false).await {
                Ok(_) => Err("it answers".to_owned()),
                Err(rejected) => {
                    assert_eq!(
                        reason_of(&rejected).as_deref(),
                        Some(reason::NO_LEADER),
                        "{rejected}"
                    );
                    Ok(())
                }
            },
        )
        .await;
        let stale = api::query(&mut client, "last", true)
            .await
            .expect("a stale query needs no other node");
        assert_eq!(stale.index, submitted.index);
    }
    for &node in down {
        cluster.node(node).process().signal(Signal::CONT);
    }
    cluster.wait_until_ready().await;
    cluster.raftctl(&["query", "last"]).await.expect(0, &["before"]);
    cluster.check_history(&[]).await;
}

#[test_support::test]
async fn a_query_fails_at_a_paused_replicator_and_succeeds_at_another_node() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(3)).await;
    let submitted = cluster.submit(1, "before").await.expect("the cluster works");
    cluster.settled_logs(&cluster.numbers()).await;
    let mut frozen = api::operations(cluster.address(2));
    // The node responds 20 ms before the deadline. On a busy host, the client's own timeout, which has no reason, can come first.
    let stuck = eventually("an answer of the node", async || {
        cluster.replicator(2).process().signal(Signal::CONT);
        api::query(&mut frozen, "last", true)
            .await
            .map_err(|rejected| rejected.to_string())?;
        cluster.replicator(2).process().signal(Signal::STOP);
        let stuck = api::query(&mut frozen, "last", true)
            .await
            .expect_err("it is paused");
        reason_of(&stuck)
            .map(|_| stuck.clone())
            .ok_or_else(|| stuck.to_string())
    })
    .await;
    assert_eq!(stuck.code(), Code::DeadlineExceeded, "{stuck}");
    assert_eq!(
        reason_of(&stuck).as_deref(),
        Some(reason::NOT_EXECUTED),
        "{stuck}"
    );
    // After a while, the node detects that its replicator does not respond.
    let rejected = eventually(
        "the node to notice the paused replicator",
        async || match api::query(&mut frozen, "last", false).await {
            Ok(response) => panic!("a paused replicator answers {response:?}"),
            Err(rejected) if reason_of(&rejected).as_deref() == Some(reason::NO_REPLICATOR) => Ok(rejected),
            Err(other) => Err(other.to_string()),
        },
    )
    .await;
    assert_eq!(rejected.code(), Code::Unavailable, "{rejected}");
    let last = cluster.raftctl(&["-o", "raw", "query", "last"]).await;
    assert_eq!(last.expect(0, &[]).text(), "before\n");
    cluster.replicator(2).process().signal(Signal::CONT);
    eventually("the replicator to answer again", async || {
        let last = api::query(&mut frozen, "last", false).await;
        let last = last.map_err(|rejected| rejected.to_string())?;
        assert_eq!(last.index, submitted.index);
        Ok(())
    })
    .await;
    cluster.check_history(&[]).await;
}
