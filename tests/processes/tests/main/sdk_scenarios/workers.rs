//! Runs the workers of a driver against a real cluster. A scenario is their handler: it takes each delivery, and says how that ends.

use std::sync::Arc;
use std::time::Duration;

use processes::cluster::TestCluster;
use processes::drivers::{BuiltSdkTestDriver, SdkTestDriver};
use processes::wait::{WAIT_TIMEOUT, eventually};
use raftlog_client::consumer::{ListQueuesRequest, Queue, QueueState, RetryQueuesRequest};
use raftlog_client::{Append, Client, NewOperation};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::assert_has;

/// No such lease expires or is extended during a test.
pub(super) const LONG_LEASE: Duration = Duration::from_hours(1);
pub(super) const SHORT_LEASE: Duration = Duration::from_secs(3);
/// The time limit of the wait for the next delivery of any scenario.
const WHOLE_TEST: Duration = Duration::from_hours(1);

#[derive(Clone)]
pub(super) struct SdkConsumerWorkerFixture {
    pub(super) driver: Arc<SdkTestDriver>,
    pub(super) client: Client,
    /// The deliveries that no scenario has taken yet.
    deliveries: watch::Sender<Vec<Value>>,
    /// This fixture takes only the deliveries whose subject begins with this prefix.
    prefix: String,
    _collector: Arc<JoinSet<()>>,
}

impl SdkConsumerWorkerFixture {
    pub(super) fn new(built: BuiltSdkTestDriver, cluster: &TestCluster) -> Self {
        let addresses: Vec<_> = cluster.addresses().iter().map(ToString::to_string).collect();
        let driver = Arc::new(built.start(&addresses));
        let deliveries = watch::Sender::new(Vec::new());
        let mut collector = JoinSet::new();
        collector.spawn(collect(Arc::clone(&driver), deliveries.clone()));
        Self {
            driver,
            client: cluster.client(raftlog_client::Options {
                timeout: WAIT_TIMEOUT,
                ..Default::default()
            }),
            deliveries,
            prefix: String::new(),
            _collector: Arc::new(collector),
        }
    }

    /// For a scenario that may run beside others.
    pub(super) fn only(&self, consumer: &str) -> Self {
        Self {
            prefix: format!("{consumer}/"),
            ..self.clone()
        }
    }

    /// Appends an operation for each letter, with the subject `CONSUMER/LETTER`. Returns the first index, and the time.
    pub(super) async fn append(&self, consumer: &str, letters: &str) -> (u64, u64) {
        self.append_data(consumer, letters, "x").await
    }

    pub(super) async fn append_data(&self, consumer: &str, letters: &str, data: &str) -> (u64, u64) {
        println!("{consumer}: {letters}");
        let operation = |letter| NewOperation::new(data.to_owned()).subject(format!("{consumer}/{letter}"));
        let append = Append::new(letters.chars().map(operation));
        let appended = self.client.append(append).await.unwrap();
        (appended.first_index, appended.time_micros.unwrap())
    }

    pub(super) fn start(
        &self,
        consumer: &str,
        worker: &str,
        concurrency: u32,
        lease: Duration,
    ) -> JoinHandle<Value> {
        self.spawn(consume(consumer, worker, concurrency, lease))
    }

    /// Starts a worker with one slot and a long lease, unless the fields of `options` say otherwise.
    pub(super) fn start_with(&self, consumer: &str, worker: &str, options: &Value) -> JoinHandle<Value> {
        let mut call = consume(consumer, worker, 1, LONG_LEASE);
        for (name, value) in options.as_object().unwrap() {
            call[name] = value.clone();
        }
        self.spawn(call)
    }

    fn spawn(&self, call: Value) -> JoinHandle<Value> {
        let driver = Arc::clone(&self.driver);
        tokio::spawn(async move { driver.call(call, 3 * WAIT_TIMEOUT).await })
    }

    pub(super) async fn call(&self, call: Value) -> Value {
        self.driver.call(call, Duration::ZERO).await
    }

    /// Returns the response of the worker.
    pub(super) async fn stop(&self, worker: &str, running: JoinHandle<Value>) -> Value {
        self.call(json!({"call": "stop", "worker": worker})).await;
        let ended = running.await.unwrap();
        assert_has(&ended, &json!({"error": null}));
        ended
    }

    fn is_own(&self, delivery: &Value) -> bool {
        delivery["subject"].as_str().unwrap().starts_with(&self.prefix)
    }

    pub(super) async fn delivery(&self) -> Value {
        let mut changes = self.deliveries.subscribe();
        let arrival = changes.wait_for(|all| all.iter().any(|it| self.is_own(it)));
        let has_arrived = timeout(WAIT_TIMEOUT, arrival).await.is_ok();
        assert!(has_arrived, "no delivery of {}*", self.prefix);
        let mut delivery = Value::Null;
        self.deliveries.send_modify(|all| {
            let first = all.iter().position(|it| self.is_own(it)).unwrap();
            delivery = all.remove(first);
        });
        delivery
    }

    pub(super) fn forget_deliveries(&self) {
        self.deliveries
            .send_modify(|all| all.retain(|it| !self.is_own(it)));
    }

    /// The next delivery, which has to have this index.
    pub(super) async fn delivery_of(&self, index: u64) -> Value {
        let delivery = self.delivery().await;
        assert_has(&delivery, &json!({"index": index}));
        delivery
    }

    pub(super) async fn expect(&self, index: u64, attempt: u32) -> Value {
        let delivery = self.delivery().await;
        assert_has(&delivery, &json!({"index": index, "attempt": attempt}));
        delivery
    }

    pub(super) async fn finish(&self, delivery: &Value, outcome: &str) {
        self.call(json!({"call": "finish", "handler": delivery["handler"], "outcome": outcome}))
            .await;
    }

    pub(super) async fn cancelled(&self, delivery: &Value) {
        self.call(json!({"call": "cancelled", "handler": delivery["handler"]}))
            .await;
    }

    pub(super) async fn queues(&self, consumer: &str) -> Vec<Queue> {
        self.queues_once_declared(consumer).await.unwrap()
    }

    pub(super) async fn queues_once_declared(&self, consumer: &str) -> Result<Vec<Queue>, String> {
        let request = ListQueuesRequest {
            name: consumer.to_owned(),
            ..Default::default()
        };
        let listed = self.client.list_queues(request).await;
        listed.map(|page| page.queues).map_err(|error| error.to_string())
    }

    pub(super) async fn wait_for_pulls(&self, consumer: &str, count: u32) {
        eventually(&format!("{count} pulls of {consumer} to wait"), async || {
            let found = self.client.get_consumer(consumer).await;
            match found
                .map_err(|error| error.to_string())?
                .status
                .unwrap()
                .waiting_pulls
            {
                waiting if waiting == count => Ok(()),
                waiting => Err(format!("{waiting} wait")),
            }
        })
        .await;
    }

    pub(super) async fn wait_until_done(&self, consumer: &str) {
        eventually("all acknowledgements", async || {
            match self.pending(consumer).await {
                0 => Ok(()),
                pending => Err(format!("{pending} are pending")),
            }
        })
        .await;
    }

    pub(super) async fn wait_for_queue(&self, consumer: &str, index: u64, state: QueueState) -> Queue {
        eventually(&format!("a queue at {index} to be {state:?}"), async || {
            let queues = self.queues(consumer).await;
            let found = queues.iter().find(|it| (it.index, it.state()) == (index, state));
            found.cloned().ok_or_else(|| format!("{queues:?}"))
        })
        .await
    }

    pub(super) async fn retry(&self, consumer: &str) {
        let request = RetryQueuesRequest {
            name: consumer.to_owned(),
            all: true,
            ..Default::default()
        };
        assert_eq!(self.client.retry_queues(request).await, Ok(1));
    }

    pub(super) async fn pending(&self, consumer: &str) -> u64 {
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

async fn collect(driver: Arc<SdkTestDriver>, deliveries: watch::Sender<Vec<Value>>) {
    loop {
        let delivery = driver.call(json!({"call": "delivery"}), WHOLE_TEST).await;
        deliveries.send_modify(|all| all.push(delivery));
    }
}

/// Checks that a worker has logged these words. The Rust driver has no log: that SDK tests its own.
#[track_caller]
pub(super) fn assert_warned(ended: &Value, words: &str) {
    if let Some(warnings) = ended.get("warnings") {
        assert!(warnings.to_string().contains(words), "{ended}");
    }
}
