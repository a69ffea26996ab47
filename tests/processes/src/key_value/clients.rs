//! Clients of a key-value store: writers for a [`WriteWorkload`](crate::load::WriteWorkload), and query clients.

use super::RecordedKeyValueQuery;
use crate::address::ServiceAddress;
use crate::api;
use crate::load::StateMachineCommandGenerator;
use crate::real_time::micros_since;
use bytes::Bytes;
use raftlog_proto::v1::operations_client::OperationsClient;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::Channel;

/// Few keys, so that clients conflict.
const KEYS: u64 = 5;

/// The name of a key, 0 to `KEYS` - 1.
pub fn key(number: u64) -> String {
    format!("key-{number}")
}

/// Writes values with `put`, or with `cas` and the value that the client saw last.
#[derive(Debug, Default)]
pub struct KeyValueWriteGenerator {
    seen: BTreeMap<String, String>,
    /// Key and value of the pending operation.
    pending: Option<(String, String)>,
}

impl StateMachineCommandGenerator for KeyValueWriteGenerator {
    fn next(&mut self, client: &str, sequence: u64, random: &mut ChaCha8Rng) -> Bytes {
        let key = key(random.random_range(0..KEYS));
        let value = format!("{client}/{sequence}");
        let command = match self.seen.get(&key) {
            Some(seen) if random.random_bool(0.6) => format!("cas {key} {seen} {value}"),
            _ => format!("put {key} {value}"),
        };
        self.pending = Some((key, value));
        command.into()
    }

    fn on_result(&mut self, result: &Bytes) {
        let Some((key, written)) = self.pending.take() else {
            return;
        };
        let result = String::from_utf8_lossy(result);
        let now = match result.strip_prefix("value ") {
            Some(found) => found.to_owned(),
            None => written,
        };
        self.seen.insert(key, now);
    }
}

/// Clients that query random keys through random nodes.
#[derive(Debug)]
pub struct KeyValueQueryClients {
    stop: Arc<AtomicBool>,
    clients: JoinSet<Vec<RecordedKeyValueQuery>>,
}

struct KeyValueQueryClient {
    nodes: Vec<(u32, OperationsClient<Channel>)>,
    random: ChaCha8Rng,
    began: Instant,
    stop: Arc<AtomicBool>,
}

impl KeyValueQueryClients {
    /// Starts `count` clients. Times are relative to `began`.
    pub fn start(nodes: &[(u32, ServiceAddress)], count: u64, began: Instant, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut clients = JoinSet::new();
        for number in 1..=count {
            let nodes = nodes.iter().map(|&(node, at)| (node, api::operations(at)));
            let client = KeyValueQueryClient {
                nodes: nodes.collect(),
                random: ChaCha8Rng::seed_from_u64(seed.wrapping_mul(31).wrapping_add(number)),
                began,
                stop: Arc::clone(&stop),
            };
            clients.spawn(client.run());
        }
        Self { stop, clients }
    }

    /// Stops the clients, and returns their queries.
    ///
    /// # Panics
    /// When a response is not a value.
    pub async fn finish(mut self) -> Vec<RecordedKeyValueQuery> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        while let Some(queries) = self.clients.join_next().await {
            all.extend(queries.expect("a query client failed"));
        }
        all
    }
}

impl KeyValueQueryClient {
    async fn run(mut self) -> Vec<RecordedKeyValueQuery> {
        let mut all = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            // A query that fails or takes too long is ignored.
            all.extend(self.query().await);
            let pause = self.random.random_range(2..30);
            sleep(Duration::from_millis(pause)).await;
        }
        all
    }

    async fn query(&mut self) -> Option<RecordedKeyValueQuery> {
        let key = key(self.random.random_range(0..KEYS));
        let at = self.random.random_range(0..self.nodes.len());
        let (node, client) = self.nodes.get_mut(at).expect("the index is in range");
        let began_micros = micros_since(self.began);
        let response = api::query(client, &format!("get {key}"), false).await.ok()?;
        let text = String::from_utf8_lossy(&response.result).into_owned();
        let value = text.strip_prefix("value ").map(str::to_owned);
        assert!(
            value.is_some() || text == "none",
            "an answer to 'get {key}': {text}"
        );
        Some(RecordedKeyValueQuery {
            node: *node,
            key,
            value,
            index: response.index,
            began_micros,
            ended_micros: micros_since(self.began),
        })
    }
}
