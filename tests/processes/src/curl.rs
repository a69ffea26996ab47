//! Clients that submit by running curl. Half of them repeat requests with an idempotency key, and the others never repeat one.

use crate::address::ServiceAddress;
use crate::history::{AckedOperation, IndeterminateOperation};
use crate::process;
use crate::real_time::micros_since;
use crate::wait::WAIT_TIMEOUT;
use rand::seq::IndexedRandom as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use test_support::requirements;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const CLIENTS: u64 = 4;
/// The time limits are shorter than many faults, so that requests time out both at the node and in curl.
const NODE_TIMEOUT: &str = "1s";
const CURL_TIMEOUT_SECONDS: &str = "2";

/// Running clients.
#[derive(Debug)]
pub struct CurlWorkload {
    stop: Arc<AtomicBool>,
    clients: JoinSet<CurlOutcomes>,
}

/// The responses to clients. An operation that was rejected with `"appended": "no"` is in neither list, so
/// [`linearizability::check`](crate::linearizability::check) fails if it is in the log.
#[derive(Debug, Default)]
pub struct CurlOutcomes {
    /// All operations with a key, once for each response, and those without a key that were acknowledged.
    pub acknowledged: Vec<AckedOperation>,
    /// Operations without a key whose outcome is unknown.
    pub indeterminate: Vec<IndeterminateOperation>,
    /// The number of operations without a key that were rejected.
    pub rejected: u64,
}

enum CurlAppendOutcome {
    Committed(u64),
    NotAppended,
    Unknown,
}

struct CurlClient {
    curl: PathBuf,
    name: String,
    has_keys: bool,
    nodes: Vec<ServiceAddress>,
    random: ChaCha8Rng,
    began: Instant,
    outcomes: CurlOutcomes,
}

impl CurlWorkload {
    /// Starts the clients of these nodes, or skips the test. They pause for up to `pause_max` between operations. Times are relative to
    /// `began`.
    pub fn start(nodes: &[ServiceAddress], began: Instant, seed: u64, pause_max: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut clients = JoinSet::new();
        for number in 1..=CLIENTS {
            let client = CurlClient {
                curl: requirements::binary("curl"),
                name: format!("curl-{number}"),
                has_keys: number % 2 == 0,
                nodes: nodes.to_vec(),
                random: ChaCha8Rng::seed_from_u64(seed ^ (number << 48)),
                began,
                outcomes: CurlOutcomes::default(),
            };
            clients.spawn(client.run(Arc::clone(&stop), pause_max));
        }
        Self { stop, clients }
    }

    /// Stops the clients, once all operations with a key are acknowledged.
    ///
    /// # Panics
    /// When that takes too long, or a client received an unexpected response or no acknowledgement at all.
    pub async fn finish(self) -> CurlOutcomes {
        self.stop.store(true, Ordering::Relaxed);
        let ended = timeout(WAIT_TIMEOUT, self.clients.join_all()).await;
        let mut all = CurlOutcomes::default();
        for told in ended.expect("all operations with a key are acknowledged") {
            assert!(!told.acknowledged.is_empty(), "curl has appended nothing");
            all.acknowledged.extend(told.acknowledged);
            all.indeterminate.extend(told.indeterminate);
            all.rejected += told.rejected;
        }
        all
    }
}

impl CurlClient {
    async fn run(mut self, stop: Arc<AtomicBool>, pause_max: Duration) -> CurlOutcomes {
        let mut sequence = 0;
        while !stop.load(Ordering::Relaxed) {
            sequence += 1;
            self.submit(sequence).await;
            sleep(self.random.random_range(Duration::ZERO..=pause_max)).await;
        }
        self.outcomes
    }

    /// With a key, continues at random nodes until the operation is acknowledged, and sometimes after that.
    async fn submit(&mut self, sequence: u64) {
        let data = format!("{}/{sequence}", self.name);
        let submitted_micros = micros_since(self.began);
        loop {
            match self.post(&data).await {
                CurlAppendOutcome::Committed(index) => {
                    self.outcomes.acknowledged.push(AckedOperation {
                        client: self.name.clone(),
                        sequence,
                        data: data.clone().into(),
                        index,
                        submitted_micros,
                        acknowledged_micros: micros_since(self.began),
                        result: None,
                    });
                    if self.has_keys && self.random.random_bool(0.3) {
                        continue;
                    }
                }
                _ if self.has_keys => continue,
                CurlAppendOutcome::NotAppended => self.outcomes.rejected += 1,
                CurlAppendOutcome::Unknown => self.outcomes.indeterminate.push(IndeterminateOperation {
                    data: data.into(),
                    submitted_micros,
                }),
            }
            return;
        }
    }

    async fn post(&mut self, data: &str) -> CurlAppendOutcome {
        let node = self.nodes.choose(&mut self.random).expect("there are nodes");
        let url = format!("{node}/v1/operations?timeout={NODE_TIMEOUT}");
        // Unlike stdout, a file keeps only the response to the last attempt.
        let body = tempfile::NamedTempFile::new().expect("a temporary file");
        let file = body.path().display().to_string();
        let key = format!("Idempotency-Key: {data}");
        let mut arguments = vec!["--disable", "--silent", "--max-time", CURL_TIMEOUT_SECONDS];
        arguments.extend([
            "--output",
            &file,
            "--write-out",
            "%{http_code}",
            "--data",
            data,
            &url,
        ]);
        if self.has_keys {
            arguments.extend(["--retry", "2", "--retry-all-errors", "--header", &key]);
        }
        let finished = process::run(&self.curl, &arguments, b"").await;
        if finished.code != 0 {
            return CurlAppendOutcome::Unknown;
        }
        let text = std::fs::read_to_string(body.path()).expect("curl has written the answer");
        let response: Value = serde_json::from_str(&text).unwrap_or_default();
        match (
            &*finished.text(),
            response["index"].as_u64(),
            response["appended"].as_str(),
        ) {
            ("200", Some(index), None) => CurlAppendOutcome::Committed(index),
            ("429" | "503", _, Some("no")) => CurlAppendOutcome::NotAppended,
            ("504", _, Some("unknown")) => CurlAppendOutcome::Unknown,
            (status, ..) => panic!("{data} at {node} got {status}: {text}"),
        }
    }
}
