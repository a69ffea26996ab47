//! Running leases while leaders hand over and members stop, and consumers whose replicator is away.

use std::net::SocketAddr;

use processes::binaries;
use processes::cluster::{Cluster, Options};
use processes::released::{Released, Version};
use processes::wait::eventually;
use raftlog_client::testing::DevServer;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Consumer, append_all, indexes};
use crate::http_api::client::Http;

const NAME: &str = "work";

/// The order in which the processes of a member get SIGTERM.
#[derive(Debug, Clone, Copy)]
enum Order {
    NodeFirst,
    ReplicatorFirst,
    Together,
}

const ORDERS: [Order; 3] = [Order::NodeFirst, Order::ReplicatorFirst, Order::Together];

/// No leader is lost because the host is busy.
fn three_members() -> Options {
    Options::with_timings("3s..4s", "100ms").of(3)
}

fn settings() -> Value {
    json!({"start": "first", "lease_timeout": "1h"})
}

async fn stop(cluster: &mut Cluster, member: u32, order: Order) {
    match order {
        Order::NodeFirst => assert!(cluster.node(member).terminate().await.success()),
        Order::ReplicatorFirst => assert!(cluster.replicator(member).terminate().await.success()),
        Order::Together => {}
    }
    cluster.node(member).process().signal(Signal::TERM);
    cluster.replicator(member).process().signal(Signal::TERM);
    assert!(cluster.node(member).process().wait().await.success());
    assert!(cluster.replicator(member).process().wait().await.success());
}

/// Leaves one operation just acknowledged, and returns the lease of another, behind which a third waits.
async fn begin_work(consumer: &Consumer) -> Value {
    consumer.wait_for(json!({"pending": 0})).await;
    append_all(&consumer.http, ["slow", "quick", "slow"]).await;
    let slow = consumer.lease("").await;
    let quick = consumer.lease("").await;
    assert_eq!([&slow["subject"], &quick["subject"]], ["slow", "quick"]);
    assert!(consumer.end(&quick, json!({})).await);
    slow
}

/// Checks that the lease of [`begin_work`] still runs, and that nothing comes twice.
async fn finish_work(consumer: &Consumer, slow: &Value) {
    consumer.wait_for(json!({"pending": 2, "leased": 1})).await;
    assert!(consumer.pull("wait=0s").await.is_empty());
    assert!(consumer.end(slow, json!({"action": "extend"})).await);
    assert!(consumer.end(slow, json!({})).await);
    assert_eq!(consumer.consume(1).await, [indexes(slow)[0] + 2]);
}

#[test_support::test]
async fn leases_survive_a_transfer_and_the_removal_of_the_leader() {
    let cluster = Cluster::start(three_members()).await;
    let first = cluster.leader().await;
    let [second, third] = cluster.others(&[first]).try_into().unwrap();
    let consumer = Consumer::at(&cluster, third, NAME).create(settings()).await;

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
    let mut cluster = Cluster::start(three_members()).await;
    Consumer::at(&cluster, 1, NAME).create(settings()).await;
    for order in ORDERS {
        let leader = cluster.leader().await;
        let others = cluster.others(&[leader]);
        let consumer = Consumer::at(&cluster, others[0], NAME);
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
    let mut cluster = Cluster::start(Options::quick().of(1)).await;
    let consumer = Consumer::at(&cluster, 1, NAME).create(settings()).await;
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
        (server, Consumer::new(&Http::at(address.port().into()), NAME))
    };
    let (server, consumer) = start();
    // The setting shows that the first call already has feature level 5.
    let mut settings = settings();
    settings["attempt_timeout"] = json!("1h");
    let slow = begin_work(&consumer.create(settings).await).await;
    drop(server);
    let (_server, consumer) = start();
    finish_work(&consumer, &slow).await;
}

#[test_support::test]
async fn leases_survive_a_stop_only_once_level_5_is_raised() {
    let release = Released::unpack(Version::V0_3);
    let mut cluster = release.start_upgraded(Options::quick().of(1)).await;
    let consumer = Consumer::at(&cluster, 1, NAME).create(settings()).await;
    let restart = async |cluster: &mut Cluster| {
        stop(cluster, 1, Order::NodeFirst).await;
        cluster.start_all();
        cluster.wait_until_ready().await;
    };
    let slow = begin_work(&consumer).await;
    consumer.settle(1).await;
    restart(&mut cluster).await;
    consumer.wait_for(json!({"pending": 2, "leased": 0})).await;
    assert!(!consumer.end(&slow, json!({})).await);
    assert_eq!(consumer.consume(2).await, [1, 3]);

    let limit = json!({"attempt_timeout": "1h"});
    for (line, body) in [
        ("PUT", limit.clone()),
        ("PUT", json!({"delay": "1h"})),
        ("POST /pull?wait=0s", json!({"delay": "1h"})),
        ("POST /pause", Value::Null),
    ] {
        consumer.ask(line, body).await.problem(503, "FEATURE_UNAVAILABLE");
    }
    consumer.ask("PUT", json!({"delay": "0s"})).await.json(200);
    assert_eq!(consumer.progress("unused").await["state"], "done");
    cluster.raftctl(&["feature-level", "raise"]).await.expect(0, &[]);
    consumer.ask("PUT", limit).await.json(200);
    let slow = begin_work(&consumer).await;
    restart(&mut cluster).await;
    finish_work(&consumer, &slow).await;
}

#[test_support::test]
#[ignore = "long test of a rare fault"]
async fn leader_whose_replicator_is_dead_or_hangs_hands_over() {
    let mut cluster = Cluster::start(three_members()).await;
    Consumer::at(&cluster, 1, NAME).create(settings()).await;
    let followers = cluster.others(&[cluster.leader().await]);
    cluster.make_leader(followers[0]).await;
    for signal in [Signal::KILL, Signal::STOP] {
        let leader = cluster.leader().await;
        let consumer = Consumer::at(&cluster, leader, NAME);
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
        consumer.settle(u32::try_from(index).unwrap()).await;
    }
}

#[test_support::test]
async fn a_long_wait_and_its_attempts_survive_a_crash() {
    let mut cluster = Cluster::start(Options::quick().of(1)).await;
    let consumer = Consumer::at(&cluster, 1, NAME).create(settings()).await;
    consumer.http.append("later", "x").await;
    let lease = consumer.lease("").await;
    let nack = json!({"action": "nack", "delay": "1h", "error": "not yet"});
    assert!(consumer.end(&lease, nack).await);
    consumer.settle(9).await;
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
