//! How a worker must behave, against a real cluster of three members.

use std::collections::BTreeMap;

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::drivers::BuiltSdkTestDriver;
use processes::wait::{WAIT_TIMEOUT, holds_for};
use raftlog_client::consumer::{QueueState, Start};
use raftlog_proto::reason;
use serde_json::json;

use super::assert_has;
use super::workers::{LONG_LEASE, SHORT_LEASE, SdkConsumerWorkerFixture, assert_warned, consume};

pub(super) async fn run_scenarios(built: BuiltSdkTestDriver) {
    run_with_node_flags(built, &[]).await;
}

pub(super) async fn run_with_node_flags(built: BuiltSdkTestDriver, flags: &[&str]) {
    // An election that no scenario asks for would lose all leases.
    let options = TestClusterConfig::with_timings("2s..3s", "200ms").of(3);
    let mut cluster = TestCluster::start(options.with_node_flags(flags)).await;
    let stage = SdkConsumerWorkerFixture::new(built, &cluster);
    competing_workers(&stage).await;
    failures(&stage).await;
    stop_releases(&stage).await;
    slow_and_lost_leases(&stage).await;
    planned_handover(&stage, &cluster).await;
    outages(&stage, &mut cluster).await;
}

async fn competing_workers(stage: &SdkConsumerWorkerFixture) {
    let (first, time) = stage.append("order", &"abcdef".repeat(8)).await;
    let workers = ["one", "two"].map(|worker| (worker, stage.start("order", worker, 2, LONG_LEASE)));
    let mut running = Vec::new();
    for _ in 0..4 {
        running.push(stage.delivery().await);
    }
    assert_eq!(running.iter().filter(|it| it["worker"] == "one").count(), 2);
    let status = stage.client.get_consumer("order").await.unwrap().status.unwrap();
    assert_eq!(
        (status.leased, status.waiting_pulls),
        (4, 0),
        "all slots are taken"
    );

    let mut handled: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for _ in 0..48 {
        if running.is_empty() {
            running.push(stage.delivery().await);
        }
        let delivery = running.remove(0);
        let index = delivery["index"].as_u64().unwrap();
        assert_has(
            &delivery,
            &json!({"key": format!("{index}-{time}"), "attempt": 1, "data": "x"}),
        );
        handled
            .entry(delivery["subject"].to_string())
            .or_default()
            .push(index);
        stage.finish(&delivery, "ack").await;
    }
    let expected = (first..first + 6).map(|from| (from..first + 48).step_by(6).collect::<Vec<_>>());
    assert_eq!(
        handled.into_values().collect::<Vec<_>>(),
        expected.collect::<Vec<_>>()
    );
    stage.wait_until_done("order").await;

    let mut other = consume("order", "other", 1, LONG_LEASE);
    other["prefixes"] = json!(["other/"]);
    let rejected = stage.driver.call(other, WAIT_TIMEOUT).await;
    assert_has(&rejected, &json!({"error": reason::CONSUMER_DIFFERS}));
    stage.client.delete_consumer("order").await.unwrap();
    for (worker, running) in workers {
        let ended = running.await.unwrap();
        assert_eq!(ended["error"], reason::NO_SUCH_CONSUMER, "{worker}: {ended}");
    }
}

async fn failures(stage: &SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("failing", "aaa").await;
    let running = stage.start("failing", "failing", 2, LONG_LEASE);
    stage.finish(&stage.expect(first, 1).await, "ack").await;
    stage
        .finish(&stage.expect(first + 1, 1).await, "fail\nat once")
        .await;
    stage.finish(&stage.expect(first + 1, 2).await, "panic").await;
    // No request can have such an error, and the delay of the driver is too long as well.
    let long = format!("delay {}", "€".repeat(3 << 20));
    stage.finish(&stage.expect(first + 1, 3).await, &long).await;
    let waiting = stage
        .wait_for_queue("failing", first + 1, QueueState::Waiting)
        .await;
    assert!(
        waiting.attempts == 3 && waiting.error.contains("delay €€"),
        "{waiting:?}"
    );

    stage.retry("failing").await;
    stage
        .finish(&stage.expect(first + 1, 1).await, "park for good")
        .await;
    let parked = stage
        .wait_for_queue("failing", first + 1, QueueState::Parked)
        .await;
    assert_eq!(parked.error, "park for good");
    let (other, _) = stage.append("failing", "b").await;
    stage.finish(&stage.expect(other, 1).await, "ack").await;
    assert_eq!(
        stage.client.drop_operations("failing", vec![first + 1]).await,
        Ok(1)
    );
    stage.expect(first + 2, 1).await;
    assert_warned(&stage.stop("failing", running).await, "fail at once");
}

pub(super) async fn stop_releases(stage: &SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("stop", "aaa").await;
    // The second slot has a pull that waits, and gets the queue that is released.
    let running = stage.start("stop", "stop", 2, LONG_LEASE);
    stage.finish(&stage.expect(first, 1).await, "ack").await;
    let unfinished = stage.expect(first + 1, 1).await;
    stage.stop("stop", running).await;
    stage.cancelled(&unfinished).await;
    let queues = stage.queues("stop").await;
    let states: Vec<_> = queues
        .iter()
        .map(|it| (it.index, it.state(), it.attempts))
        .collect();
    assert_eq!(states, [(first + 1, QueueState::Ready, 0)]);
    assert_eq!(stage.pending("stop").await, 2);
}

async fn slow_and_lost_leases(stage: &SdkConsumerWorkerFixture) {
    let (first, _) = stage.append("slow", "aa").await;
    let running = stage.start("slow", "slow", 1, SHORT_LEASE);
    stage.finish(&stage.expect(first, 1).await, "ack").await;
    let slow = stage.expect(first + 1, 1).await;
    // An extension also says what is done.
    stage.wait_for_queue("slow", first + 1, QueueState::Leased).await;
    holds_for(SHORT_LEASE.mul_f64(1.2), "the lease", async || {
        match &stage.queues("slow").await[..] {
            [queue] if (queue.state(), queue.attempts) == (QueueState::Leased, 0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    stage.client.reset_consumer("slow", Start::New).await.unwrap();
    stage.cancelled(&slow).await;
    // The worker goes on, and has not got the slow operation a second time.
    let (next, _) = stage.append("slow", "b").await;
    stage.expect(next, 1).await;
    stage.stop("slow", running).await;
}

async fn planned_handover(stage: &SdkConsumerWorkerFixture, cluster: &TestCluster) {
    let (first, _) = stage.append("handover", "a").await;
    let running = stage.start("handover", "handover", 2, LONG_LEASE);
    let before = stage.expect(first, 1).await;
    let leader = cluster.leader().await;
    cluster.make_leader(cluster.others(&[leader])[0]).await;
    // If the lease were lost, its operation would come first.
    let (next, _) = stage.append("handover", "b").await;
    stage.finish(&stage.expect(next, 1).await, "ack").await;
    stage.finish(&before, "ack").await;
    stage.wait_until_done("handover").await;
    stage.stop("handover", running).await;
}

async fn outages(stage: &SdkConsumerWorkerFixture, cluster: &mut TestCluster) {
    let (first, _) = stage.append("failover", "a").await;
    let running = stage.start("failover", "failover", 2, LONG_LEASE);
    let before = stage.expect(first, 1).await;
    let leader = cluster.leader().await;
    cluster.node(leader).kill().await;
    // No extension is due, so only the new lease of the subject tells the worker that the old one is lost.
    stage.expect(first, 1).await;
    stage.cancelled(&before).await;
    stage.stop("failover", running).await;

    let (first, _) = stage.append("outage", "a").await;
    let running = stage.start("outage", "outage", 1, SHORT_LEASE);
    let before = stage.expect(first, 1).await;
    cluster.kill_all().await;
    // Nobody can say that the lease is lost.
    stage.cancelled(&before).await;
    cluster.start_all();
    assert_eq!(stage.delivery().await["key"], before["key"]);
    stage.stop("outage", running).await;
}
