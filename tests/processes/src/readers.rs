//! Clients that read, and record the responses with their times.

use crate::address::ServiceAddress;
use crate::api;
use crate::history::ObservedReplicatorOperation;
use crate::linearizability::{ObservedNodeStatus, ObservedRead};
use crate::real_time::micros_since;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{QueryResponse, Role};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

/// A read starts at most this far below the highest index so far. Tests need the end of the log, not all of it.
const LOOK_BACK: u64 = 64;
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Running readers.
#[derive(Debug)]
pub struct ReadWorkload {
    shared: Arc<ReadWorkloadState>,
    readers: JoinSet<ReadObservations>,
}

/// The responses that readers received.
#[derive(Debug, Default)]
pub struct ReadObservations {
    /// Reads from replicators.
    pub reads: Vec<ObservedRead>,
    /// Queries for the last executed operation, through nodes.
    pub queries: Vec<ObservedRead>,
    /// Statuses of nodes.
    pub statuses: Vec<ObservedNodeStatus>,
}

#[derive(Debug)]
struct ReadWorkloadState {
    began: Instant,
    stop: AtomicBool,
    /// The node that reported most recently that it leads; 0 if there was none.
    leader: AtomicU64,
}

/// A reader, which sends a request at a time.
struct ReadWorkloadClient {
    logs: Vec<(u32, OperationLogClient<Channel>)>,
    nodes: Vec<(u32, OperationsClient<Channel>)>,
    random: ChaCha8Rng,
    shared: Arc<ReadWorkloadState>,
    observations: ReadObservations,
    /// The highest index in a response.
    highest: u64,
}

impl ReadWorkload {
    /// Starts `count` readers of these nodes and replicators, given as node number and both addresses. Times are
    /// relative to `began`.
    pub fn start(
        pods: &[(u32, ServiceAddress, ServiceAddress)],
        count: u64,
        began: Instant,
        seed: u64,
    ) -> Self {
        let shared = Arc::new(ReadWorkloadState {
            began,
            stop: AtomicBool::new(false),
            leader: AtomicU64::new(0),
        });
        let mut readers = JoinSet::new();
        for number in 1..=count {
            let reader = ReadWorkloadClient {
                logs: pods
                    .iter()
                    .map(|&(node, _, log)| (node, api::operation_log(log)))
                    .collect(),
                nodes: pods
                    .iter()
                    .map(|&(node, at, _)| (node, api::operations(at)))
                    .collect(),
                random: ChaCha8Rng::seed_from_u64(seed.wrapping_sub(number)),
                shared: Arc::clone(&shared),
                observations: ReadObservations::default(),
                highest: 0,
            };
            readers.spawn(reader.run());
        }
        Self { shared, readers }
    }

    /// The node that reported most recently that it leads, if there was any.
    pub fn leader(&self) -> Option<u32> {
        let leader = self.shared.leader.load(Ordering::Relaxed);
        u32::try_from(leader).ok().filter(|&leader| leader > 0)
    }

    /// Stops the readers, and returns their responses.
    ///
    /// # Panics
    /// When a reader received an unexpected error.
    pub async fn finish(mut self) -> ReadObservations {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut all = ReadObservations::default();
        while let Some(seen) = self.readers.join_next().await {
            let seen = seen.expect("a reader failed");
            all.reads.extend(seen.reads);
            all.queries.extend(seen.queries);
            all.statuses.extend(seen.statuses);
        }
        all
    }
}

impl ReadWorkloadClient {
    async fn run(mut self) -> ReadObservations {
        while !self.shared.stop.load(Ordering::Relaxed) {
            match self.random.random_range(0..3) {
                0 => self.read().await,
                1 => self.query().await,
                _ => self.get_status().await,
            }
            let pause = self.random.random_range(5..40);
            sleep(Duration::from_millis(pause)).await;
        }
        self.observations
    }

    async fn read(&mut self) {
        let back = self.random.random_range(0..LOOK_BACK);
        let from_index = self.highest.saturating_sub(back).max(1);
        let at = self.random.random_range(0..self.logs.len());
        let (replicator, client) = self.logs.get_mut(at).expect("the index is in range");
        let replicator = *replicator;
        let began_micros = micros_since(self.shared.began);
        // Reads that fail or take too long are ignored, except for an error that no fault explains.
        match timeout(READ_TIMEOUT, api::read_from(client, from_index)).await {
            Ok(Ok(operations)) => {
                let last = operations
                    .last()
                    .map_or(0, |last: &ObservedReplicatorOperation| last.index);
                self.highest = last.max(self.highest);
                self.observations.reads.push(ObservedRead {
                    replicator,
                    from_index,
                    operations,
                    began_micros,
                    ended_micros: micros_since(self.shared.began),
                });
            }
            Ok(Err(status)) => assert_not_stale(replicator, from_index, &status),
            Err(_) => {}
        }
    }

    async fn query(&mut self) {
        let at = self.random.random_range(0..self.nodes.len());
        let (node, client) = self.nodes.get_mut(at).expect("the index is in range");
        let began_micros = micros_since(self.shared.began);
        // Queries that fail or take too long are ignored.
        if let Ok(QueryResponse { result, index, term }) = api::query(client, "last", false).await {
            self.highest = index.max(self.highest);
            let last = ObservedReplicatorOperation {
                index,
                term,
                data: result,
            };
            self.observations.queries.push(ObservedRead {
                replicator: *node,
                from_index: index.max(1),
                operations: (index > 0).then_some(last).into_iter().collect(),
                began_micros,
                ended_micros: micros_since(self.shared.began),
            });
        }
    }

    async fn get_status(&mut self) {
        let at = self.random.random_range(0..self.nodes.len());
        let (node, client) = self.nodes.get_mut(at).expect("the index is in range");
        let began_micros = micros_since(self.shared.began);
        if let Ok(status) = api::status_from(client).await {
            let leads = status.role() == Role::Leader;
            if leads {
                self.shared.leader.store((*node).into(), Ordering::Relaxed);
            }
            self.observations.statuses.push(ObservedNodeStatus {
                node: *node,
                member: status.member_id,
                term: status.term,
                leads,
                commit_index: status.commit_index,
                began_micros,
                ended_micros: micros_since(self.shared.began),
            });
        }
    }
}

/// An index that was read before cannot be beyond the end of the log in a linearizable read.
fn assert_not_stale(replicator: u32, from_index: u64, status: &Status) {
    assert_ne!(
        reason_of(status).as_deref(),
        Some(reason::OUT_OF_RANGE),
        "replicator {replicator} does not have index {from_index}, which was read before: {status:?}"
    );
}
