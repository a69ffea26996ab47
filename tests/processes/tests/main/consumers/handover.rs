//! Running leases during leadership transfers and while members stop, and consumers whose replicator is unreachable.

use std::net::SocketAddr;

use processes::binaries;
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::wait::eventually;
use raftlog_client::testing::DevServer;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{ConsumerHttpClient, append_all, indexes};
use crate::http_api::client::TestHttpClient;

const NAME: &str = "work";

/// The order in which the processes of a member get SIGTERM.
#[derive(Debug, Clone, Copy)]
enum ShutdownOrder {
    NodeFirst,
    ReplicatorFirst,
    Together,
}

const ORDERS: [ShutdownOrder; 3] = [
    ShutdownOrder::NodeFirst,
    ShutdownOrder::ReplicatorFirst,
    ShutdownOrder::Together,
];

/// No leader is lost because the host is busy.
fn three_members() -> TestClusterConfig {
    TestClusterConfig::with_timings("3s..4s", "100ms").of(3)
}

fn settings() -> Value {
    json!({"start": "first", "lease_timeout": "1h"})
}

async fn stop(cluster: &mut TestCluster, member: u32, order: ShutdownOrder) {
    match order {
        ShutdownOrder::NodeFirst => assert!(cluster.node(member).terminate().await.success()),
        ShutdownOrder::ReplicatorFirst => assert!(cluster.replicator(member).terminate().await.success()),
        ShutdownOrder::Together => {}
    }
    cluster.node(member).process().signal(Signal::TERM);
    cluster.replicator(member).process().signal(Signal::TERM);
    assert!(cluster.node(member).process().wait().await.success());
    assert!(cluster.replicator(member).process().wait().await.success());
}

/// Leaves one operation just acknowledged, and returns the lease of another, behind which a third waits.
async fn begin_work(consumer: &ConsumerHttpClient) -> Value {
    consumer.wait_for(json!({"pending": 0})).await;
    append_all(&consumer.http, ["slow", "quick", "slow"]).await;
    let slow = consumer.lease("").await;
    let quick = consumer.lease("").await;
    assert_eq!([&slow["subject"], &quick["subject"]], ["slow", "quick"]);
    assert!(consumer.end(&quick, json!({})).await);
    slow
}

/// Checks that the lease of [`begin_work`] still runs, and that nothing comes twice.
async fn finish_work(consumer: &ConsumerHttpClient, slow: &Value) {
    consumer.wait_for(json!({"pending": 2, "leased": 1})).await;
    assert!(consumer.pull("wait=0s").await.is_empty());
    assert!(consumer.end(slow, json!({"action": "extend"})).await);
    assert!(consumer.end(slow, json!({})).await);
    assert_eq!(consumer.consume(1).await, [indexes(slow)[0] + 2]);
}

#[test_support::test]
async fn leases_survive_a_transfer_and_the_removal_of_the_leader() {
    let cluster = TestCluster::start(three_members()).await;
    let first = cluster.leader().await;
    let [second, third] = cluster.others(&[first]).try_into().unwrap();
    let consumer = ConsumerHttpClient::at(&cluster, third, NAME)
        .create(settings())
        .await;

    let slow = begin_work(&consumer).await;
    cluster.make_leader(second).await;
    finish_work(&consumer, &slow).await;

    let slow = begin_work(&consumer).await;
    let remove = ["member", "remove", &second.to_string()];
    cluster.raftctl(&remove).await.expect(0, &[]);
    cluster.leader_among(&[first, third]).await;
    finish_work(&consumer, &slow).await;
}

#[test_support::test]
async fn leases_survive_a_stop_of_the_leader_in_any_order() {
    let mut cluster = TestCluster::start(three_members()).await;
    ConsumerHttpClient::at(&cluster, 1, NAME).create(settings()).await;
    for order in ORDERS {
        let leader = cluster.leader().await;
        let others = cluster.others(&[leader]);
        let consumer = ConsumerHttpClient::at(&cluster, others[0], NAME);
        let slow = begin_work(&consumer).await;
        stop(&mut cluster, leader, order).await;
        cluster.leader_among(&others).await;
        finish_work(&consumer, &slow).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
    }
}

#[test_support::test]
async fn leases_survive_a_stop_of_a_single_member_in_any_order() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, NAME).create(settings()).await;
    for order in ORDERS {
        let slow = begin_work(&consumer).await;
        stop(&mut cluster, 1, order).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
        finish_work(&consumer, &slow).await;
    }
}

#[test_support::test]
async fn leases_survive_a_restart_of_dev() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--data-dir", directory.path().to_str().unwrap()];
    let start = || {
        let server = DevServer::start_binary(binaries::path("raftctl"), &flags).unwrap();
        let address: SocketAddr = server.address().parse().unwrap();
        (
            server,
            ConsumerHttpClient::new(&TestHttpClient::at(address.port().into()), NAME),
        )
    };
    let (server, consumer) = start();
    let slow = begin_work(&consumer.create(settings()).await).await;
    drop(server);
    let (_server, consumer) = start();
    finish_work(&consumer, &slow).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn leader_whose_replicator_is_dead_or_hangs_hands_over() {
    let mut cluster = TestCluster::start(three_members()).await;
    ConsumerHttpClient::at(&cluster, 1, NAME).create(settings()).await;
    let followers = cluster.others(&[cluster.leader().await]);
    cluster.make_leader(followers[0]).await;
    for signal in [Signal::KILL, Signal::STOP] {
        let leader = cluster.leader().await;
        let consumer = ConsumerHttpClient::at(&cluster, leader, NAME);
        let mark = cluster.node(leader).process().mark();
        cluster.replicator(leader).process().signal(signal);
        let is_handover = |line: &str| line.contains("clients need its replicator");
        let node = cluster.node(leader).process();
        node.wait_for_line_after(mark, "its handover", is_handover).await;
        eventually("another leader", async || {
            let next = cluster.leader().await;
            (next != leader).then_some(()).ok_or(format!("node {next} leads"))
        })
        .await;
        consumer.wait_for(json!({"pending": 0})).await;
        let index = consumer.http.append("after", "x").await;
        assert_eq!(consumer.consume(1).await, [index]);
        // The next leader must not get that operation again.
        consumer.flush_acks(u32::try_from(index).unwrap()).await;
    }
}

#[test_support::test]
async fn a_long_wait_and_its_attempts_survive_a_crash() {
    let mut cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let consumer = ConsumerHttpClient::at(&cluster, 1, NAME).create(settings()).await;
    consumer.http.append("later", "x").await;
    let lease = consumer.lease("").await;
    let nack = json!({"action": "nack", "delay": "1h", "error": "not yet"});
    assert!(consumer.end(&lease, nack).await);
    consumer.flush_acks(9).await;
    cluster.kill_all().await;
    cluster.start_all();
    cluster.wait_until_ready().await;
    consumer.wait_for(json!({"pending": 1, "waiting": 1})).await;
    assert!(consumer.pull("wait=0s").await.is_empty());
    let queue = &consumer.queues("").await[0];
    assert_eq!(
        (&queue["attempts"], &queue["error"]),
        (&json!(1), &json!("not yet"))
    );
}
