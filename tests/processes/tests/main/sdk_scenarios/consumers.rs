//! How a worker must behave, against a real cluster. The scenario is the handler: it takes each delivery, and says how that ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use processes::cluster::{Cluster, Options};
use processes::drivers::{Built, Driver};
use processes::wait::{PATIENCE, eventually, holds_for};
use raftlog_client::consumer::{ListQueuesRequest, Queue, QueueState, RetryQueuesRequest, Start};
use raftlog_client::{Append, Client, NewOperation};
use raftlog_proto::reason;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::assert_has;

/// No such lease expires or is extended during a test.
const LONG_LEASE: Duration = Duration::from_hours(1);
const SHORT_LEASE: Duration = Duration::from_secs(3);

pub(super) async fn play(built: Built) {
    play_with_node_flags(built, &[]).await;
}

pub(super) async fn play_with_node_flags(built: Built, flags: &[&str]) {
    // An election that no scenario asks for would lose all leases.
    let options = Options::with_timings("2s..3s", "200ms").of(3);
    let mut cluster = Cluster::start(options.with_node_flags(flags)).await;
    let addresses: Vec<_> = cluster.addresses().iter().map(ToString::to_string).collect();
    let stage = Stage {
        driver: Arc::new(built.start(&addresses)),
        client: cluster.client(raftlog_client::Options {
            timeout: PATIENCE,
            ..Default::default()
        }),
    };
    competing_workers(&stage).await;
    failures(&stage).await;
    stop_releases(&stage).await;
    slow_and_lost_leases(&stage).await;
    outages(&stage, &mut cluster).await;
}

struct Stage {
    driver: Arc<Driver>,
    client: Client,
}

impl Stage {
    /// Appends an operation for each letter, with the subject `CONSUMER/LETTER`. Returns the first index, and the time.
    async fn append(&self, consumer: &str, letters: &str) -> (u64, u64) {
        println!("{consumer}: {letters}");
        let operation = |letter| NewOperation::new("x").subject(format!("{consumer}/{letter}"));
        let append = Append::new(letters.chars().map(operation));
        let appended = self.client.append(append).await.unwrap();
        (appended.first_index, appended.time_micros.unwrap())
    }

    fn start(&self, consumer: &str, worker: &str, concurrency: u32, lease: Duration) -> JoinHandle<Value> {
        let driver = Arc::clone(&self.driver);
        let call = consume(consumer, worker, concurrency, lease);
        tokio::spawn(async move { driver.call(call, PATIENCE).await })
    }

    async fn call(&self, call: Value) -> Value {
        self.driver.call(call, Duration::ZERO).await
    }

    async fn stop(&self, worker: &str, running: JoinHandle<Value>) {
        self.call(json!({"call": "stop", "worker": worker})).await;
        assert_has(&running.await.unwrap(), &json!({"error": null}));
    }

    async fn delivery(&self) -> Value {
        self.call(json!({"call": "delivery"})).await
    }

    async fn expect(&self, index: u64, attempt: u32) -> Value {
        let delivery = self.delivery().await;
        assert_has(&delivery, &json!({"index": index, "attempt": attempt}));
        delivery
    }

    async fn finish(&self, delivery: &Value, outcome: &str) {
        self.call(json!({"call": "finish", "handler": delivery["handler"], "outcome": outcome}))
            .await;
    }

    async fn cancelled(&self, delivery: &Value) {
        self.call(json!({"call": "cancelled", "handler": delivery["handler"]}))
            .await;
    }

    async fn queues(&self, consumer: &str) -> Vec<Queue> {
        let request = ListQueuesRequest {
            name: consumer.to_owned(),
            ..Default::default()
        };
        self.client.list_queues(request).await.unwrap().queues
    }

    async fn wait_for_queue(&self, consumer: &str, index: u64, state: QueueState) -> Queue {
        eventually(&format!("a queue at {index} to be {state:?}"), async || {
            let queues = self.queues(consumer).await;
            let found = queues.iter().find(|it| (it.index, it.state()) == (index, state));
            found.cloned().ok_or_else(|| format!("{queues:?}"))
        })
        .await
    }

    async fn retry(&self, consumer: &str) {
        let request = RetryQueuesRequest {
            name: consumer.to_owned(),
            all: true,
            ..Default::default()
        };
        assert_eq!(self.client.retry_queues(request).await, Ok(1));
    }

    async fn pending(&self, consumer: &str) -> u64 {
        eventually("the pending operations to be counted", async || {
            let status = self.client.get_consumer(consumer).await.unwrap().status.unwrap();
            status.pending.ok_or_else(|| format!("{status:?}"))
        })
        .await
    }
}

pub(super) fn consume(consumer: &str, worker: &str, concurrency: u32, lease: Duration) -> Value {
    json!({
        "call": "consume", "name": consumer, "worker": worker, "prefixes": [format!("{consumer}/")],
        "concurrency": concurrency, "lease_timeout_ms": lease.as_millis(),
    })
}

async fn competing_workers(stage: &Stage) {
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
    eventually("all acknowledgements", async || {
        match stage.pending("order").await {
            0 => Ok(()),
            pending => Err(format!("{pending} are pending")),
        }
    })
    .await;

    let mut other = consume("order", "other", 1, LONG_LEASE);
    other["prefixes"] = json!(["other/"]);
    let refused = stage.driver.call(other, PATIENCE).await;
    assert_has(&refused, &json!({"error": reason::CONSUMER_DIFFERS}));
    stage.client.delete_consumer("order").await.unwrap();
    for (worker, running) in workers {
        let ended = running.await.unwrap();
        assert_eq!(ended["error"], reason::NO_SUCH_CONSUMER, "{worker}: {ended}");
    }
}

async fn failures(stage: &Stage) {
    let (first, _) = stage.append("failing", "aaa").await;
    let running = stage.start("failing", "failing", 2, LONG_LEASE);
    stage.finish(&stage.expect(first, 1).await, "ack").await;
    stage.finish(&stage.expect(first + 1, 1).await, "fail").await;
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
    stage.stop("failing", running).await;
}

async fn stop_releases(stage: &Stage) {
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

async fn slow_and_lost_leases(stage: &Stage) {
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

async fn outages(stage: &Stage, cluster: &mut Cluster) {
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
