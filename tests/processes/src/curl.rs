//! Clients that submit by running curl. Half of them repeat requests with an idempotency key, and the others never repeat one.

use crate::address::Address;
use crate::history::{Acknowledged, Unanswered};
use crate::process;
use crate::real_time::micros_since;
use crate::wait::PATIENCE;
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
/// The time limits are shorter than many faults, so that both the node and curl give up on requests.
const NODE_TIMEOUT: &str = "1s";
const CURL_TIMEOUT_SECONDS: &str = "2";

/// Running clients.
#[derive(Debug)]
pub struct Curls {
    stop: Arc<AtomicBool>,
    clients: JoinSet<Told>,
}

/// The answers to clients. An operation that was refused with `"appended": "no"` is in neither list, so
/// [`linearizability::check`](crate::linearizability::check) fails if it is in the log.
#[derive(Debug, Default)]
pub struct Told {
    /// All operations with a key, once for each answer, and those without a key that were acknowledged.
    pub acknowledged: Vec<Acknowledged>,
    /// Operations without a key whose outcome is unknown.
    pub unanswered: Vec<Unanswered>,
    /// The number of operations without a key that were refused.
    pub refused: u64,
}

enum Answer {
    Committed(u64),
    NotAppended,
    Unknown,
}

struct Client {
    curl: PathBuf,
    name: String,
    has_keys: bool,
    nodes: Vec<Address>,
    random: ChaCha8Rng,
    began: Instant,
    told: Told,
}

impl Curls {
    /// Starts the clients of these nodes, or skips the test. They pause for up to `pause_max` between operations. Times are relative to
    /// `began`.
    pub fn start(nodes: &[Address], began: Instant, seed: u64, pause_max: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut clients = JoinSet::new();
        for number in 1..=CLIENTS {
            let client = Client {
                curl: requirements::binary("curl"),
                name: format!("curl-{number}"),
                has_keys: number % 2 == 0,
                nodes: nodes.to_vec(),
                random: ChaCha8Rng::seed_from_u64(seed ^ (number << 48)),
                began,
                told: Told::default(),
            };
            clients.spawn(client.run(Arc::clone(&stop), pause_max));
        }
        Self { stop, clients }
    }

    /// Stops the clients, once all operations with a key are acknowledged.
    ///
    /// # Panics
    /// When that takes too long, or a client received an unexpected answer or no acknowledgement at all.
    pub async fn finish(self) -> Told {
        self.stop.store(true, Ordering::Relaxed);
        let ended = timeout(PATIENCE, self.clients.join_all()).await;
        let mut all = Told::default();
        for told in ended.expect("all operations with a key are acknowledged") {
            assert!(!told.acknowledged.is_empty(), "curl has appended nothing");
            all.acknowledged.extend(told.acknowledged);
            all.unanswered.extend(told.unanswered);
            all.refused += told.refused;
        }
        all
    }
}

impl Client {
    async fn run(mut self, stop: Arc<AtomicBool>, pause_max: Duration) -> Told {
        let mut sequence = 0;
        while !stop.load(Ordering::Relaxed) {
            sequence += 1;
            self.submit(sequence).await;
            sleep(self.random.random_range(Duration::ZERO..=pause_max)).await;
        }
        self.told
    }

    /// With a key, continues at random nodes until the operation is acknowledged, and sometimes after that.
    async fn submit(&mut self, sequence: u64) {
        let data = format!("{}/{sequence}", self.name);
        let submitted_micros = micros_since(self.began);
        loop {
            match self.post(&data).await {
                Answer::Committed(index) => {
                    self.told.acknowledged.push(Acknowledged {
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
                Answer::NotAppended => self.told.refused += 1,
                Answer::Unknown => self.told.unanswered.push(Unanswered {
                    data: data.into(),
                    submitted_micros,
                }),
            }
            return;
        }
    }

    async fn post(&mut self, data: &str) -> Answer {
        let node = self.nodes.choose(&mut self.random).expect("there are nodes");
        let url = format!("{node}/v1/operations?timeout={NODE_TIMEOUT}");
        // Unlike stdout, a file keeps only the answer to the last attempt.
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
            return Answer::Unknown;
        }
        let text = std::fs::read_to_string(body.path()).expect("curl has written the answer");
        let answer: Value = serde_json::from_str(&text).unwrap_or_default();
        match (
            &*finished.text(),
            answer["index"].as_u64(),
            answer["appended"].as_str(),
        ) {
            ("200", Some(index), None) => Answer::Committed(index),
            ("429" | "503", _, Some("no")) => Answer::NotAppended,
            ("504", _, Some("unknown")) => Answer::Unknown,
            (status, ..) => panic!("{data} at {node} got {status}: {text}"),
        }
    }
}
