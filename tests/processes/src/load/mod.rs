//! Clients that submit in sessions until they are stopped, and record every acknowledgement.

mod caller;

use crate::address::ServiceAddress;
use crate::api;
use crate::history::{AckedOperation, IndeterminateOperation};
use crate::real_time::micros_since;
use crate::wait::{WAIT_TIMEOUT, eventually_within};
use bytes::Bytes;
use raftlog_proto::error::reason_of;
use raftlog_proto::reason;
use raftlog_proto::v1::operations_client::OperationsClient;
use raftlog_proto::v1::{SubmitClientRequestRequest, SubmitClientRequestResponse, WaitFor};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

/// A running load.
#[derive(Debug)]
pub struct WriteWorkload {
    shared: Arc<WriteWorkloadState>,
    clients: JoinSet<WorkloadOutcomes>,
}

/// The outcomes of all submissions of a load.
#[derive(Debug, Default)]
pub struct WorkloadOutcomes {
    /// Acknowledged operations.
    pub acknowledged: Vec<AckedOperation>,
    /// Operations without a response.
    pub indeterminate: Vec<IndeterminateOperation>,
}

#[derive(Debug)]
struct WriteWorkloadState {
    pause_max: Duration,
    began: Instant,
    stop: AtomicBool,
    acknowledged: AtomicU64,
}

/// The commands of a client for a state machine. The client waits for each result.
pub trait StateMachineCommandGenerator: Send {
    /// Returns the next operation, which must be unique.
    fn next(&mut self, client: &str, sequence: u64, random: &mut ChaCha8Rng) -> Bytes;
    /// Receives the result of the last operation.
    fn on_result(&mut self, result: &Bytes);
}

/// A client with a session. It retries each operation with the same sequence until it is acknowledged.
struct WriteWorkloadClient {
    id: String,
    commands: Option<Box<dyn StateMachineCommandGenerator>>,
    endpoints: Vec<OperationsClient<Channel>>,
    random: ChaCha8Rng,
    shared: Arc<WriteWorkloadState>,
}

impl WriteWorkload {
    /// Starts `clients` clients named `NAME-1`, `NAME-2`, ..., each of which submits to random nodes. Operations are
    /// unique within a name.
    pub fn start(name: &str, nodes: &[ServiceAddress], clients: u64, seed: u64) -> Self {
        Self::start_with_pauses(name, nodes, clients, seed, Duration::ZERO)
    }

    /// Like [`WriteWorkload::start`], with a random pause of up to `pause_max` after each response.
    pub fn start_with_pauses(
        name: &str,
        nodes: &[ServiceAddress],
        clients: u64,
        seed: u64,
        pause_max: Duration,
    ) -> Self {
        Self::start_clients(name, nodes, clients, seed, pause_max, || None)
    }

    /// Like [`WriteWorkload::start_with_pauses`], with commands for a state machine.
    pub fn start_with_commands<C: StateMachineCommandGenerator + 'static>(
        name: &str,
        nodes: &[ServiceAddress],
        clients: u64,
        seed: u64,
        pause_max: Duration,
        commands: impl Fn() -> C,
    ) -> Self {
        Self::start_clients(name, nodes, clients, seed, pause_max, || {
            Some(Box::new(commands()))
        })
    }

    fn start_clients(
        name: &str,
        nodes: &[ServiceAddress],
        clients: u64,
        seed: u64,
        pause_max: Duration,
        commands: impl Fn() -> Option<Box<dyn StateMachineCommandGenerator>>,
    ) -> Self {
        let began = Instant::now();
        let shared = Arc::new(WriteWorkloadState {
            pause_max,
            began,
            stop: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
        });
        let endpoints: Vec<_> = nodes.iter().map(|&node| api::operations(node)).collect();
        let mut tasks = JoinSet::new();
        for number in 1..=clients {
            let client = WriteWorkloadClient {
                id: format!("{name}-{number}"),
                commands: commands(),
                endpoints: endpoints.clone(),
                random: ChaCha8Rng::seed_from_u64(seed.wrapping_add(number)),
                shared: Arc::clone(&shared),
            };
            tasks.spawn(client.run());
        }
        Self {
            shared,
            clients: tasks,
        }
    }

    /// Adds concurrent callers of a client of the library, whose operations share messages. Some of their calls are cancelled.
    pub fn add_callers(&mut self, client: &raftlog_client::Client, callers: u64, seed: u64) {
        for number in 1..=callers {
            let random = ChaCha8Rng::seed_from_u64(seed.wrapping_sub(number));
            let name = format!("caller-{number}");
            self.clients.spawn(caller::run(
                name,
                client.clone(),
                random,
                Arc::clone(&self.shared),
            ));
        }
    }

    /// Acknowledgements so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits for `count` more acknowledgements.
    pub async fn wait_for_acknowledgements(&self, count: u64) {
        self.wait_for_acknowledgements_within(WAIT_TIMEOUT, count).await;
    }

    /// Waits for `count` more acknowledgements, with another time limit.
    pub async fn wait_for_acknowledgements_within(&self, limit: Duration, count: u64) {
        let goal = self.acknowledged() + count;
        let what = format!("{count} more operations to be acknowledged");
        eventually_within(limit, &what, async || {
            let now = self.acknowledged();
            (now >= goal)
                .then_some(())
                .ok_or_else(|| format!("{now} of {goal} so far"))
        })
        .await;
    }

    /// Start time of the load. Times in its history are relative to it.
    pub fn began(&self) -> Instant {
        self.shared.began
    }

    /// Stops the load, and returns the acknowledged operations. Each client completes its current attempt.
    ///
    /// # Panics
    /// When a client received an unexpected error.
    pub async fn stop(self) -> Vec<AckedOperation> {
        self.finish().await.acknowledged
    }

    /// Like [`WriteWorkload::stop`], and also returns the operations without a response.
    ///
    /// # Panics
    /// When a client received an unexpected error.
    pub async fn finish(mut self) -> WorkloadOutcomes {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut all = WorkloadOutcomes::default();
        while let Some(outcomes) = self.clients.join_next().await {
            let outcomes = outcomes.expect("a client of the load failed");
            all.acknowledged.extend(outcomes.acknowledged);
            all.indeterminate.extend(outcomes.indeterminate);
        }
        all
    }
}

impl WriteWorkloadClient {
    async fn run(mut self) -> WorkloadOutcomes {
        let mut outcomes = WorkloadOutcomes::default();
        for sequence in 1.. {
            match self.submit(sequence).await {
                Ok(response) => outcomes.acknowledged.push(response),
                Err(unanswered) => {
                    outcomes.indeterminate.push(unanswered);
                    break;
                }
            }
            self.shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            if !self.shared.pause_max.is_zero() {
                let pause = self.random.random_range(Duration::ZERO..=self.shared.pause_max);
                tokio::time::sleep(pause).await;
            }
        }
        outcomes
    }

    async fn submit(&mut self, sequence: u64) -> Result<AckedOperation, IndeterminateOperation> {
        let data = match &mut self.commands {
            Some(commands) => commands.next(&self.id, sequence, &mut self.random),
            None => Bytes::from(format!("{}/{sequence}", self.id)),
        };
        let submitted_micros = micros_since(self.shared.began);
        while !self.shared.stop.load(Ordering::Relaxed) {
            match self.attempt(sequence, data.clone()).await {
                Ok(response) => {
                    let acknowledged_micros = micros_since(self.shared.began);
                    let client = self.id.clone();
                    let result = response.result_available.then_some(response.result);
                    if let (Some(commands), Some(result)) = (&mut self.commands, &result) {
                        commands.on_result(result);
                    }
                    return Ok(AckedOperation {
                        client,
                        sequence,
                        data,
                        index: response.index,
                        submitted_micros,
                        acknowledged_micros,
                        result,
                    });
                }
                Err(status) => assert_can_be_retried(&self.id, sequence, &status),
            }
            let pause = self.random.random_range(10..50);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
        Err(IndeterminateOperation {
            data,
            submitted_micros,
        })
    }

    async fn attempt(
        &mut self,
        sequence: u64,
        operation: Bytes,
    ) -> Result<SubmitClientRequestResponse, Status> {
        let wait_for = match self.commands {
            Some(_) => WaitFor::Executed,
            None => WaitFor::Committed,
        };
        let request = SubmitClientRequestRequest {
            operation,
            client_id: self.id.clone(),
            sequence,
            acknowledged_through: sequence - 1,
            wait_for: wait_for.into(),
        };
        let endpoint = self.random.random_range(0..self.endpoints.len());
        let endpoint = self.endpoints.get_mut(endpoint).expect("the index is in range");
        api::call(endpoint.submit_client_request(Request::new(request))).await
    }
}

/// Checks that a crash, a partition or overload can cause this error. Valid requests get no other errors.
pub(crate) fn assert_can_be_retried(client: &str, sequence: u64, status: &Status) {
    let reason = reason_of(status);
    let explained = match reason.as_deref() {
        Some(reason) => [
            reason::NO_LEADER,
            reason::NOT_APPENDED,
            reason::BACKPRESSURE,
            reason::DISK_FULL,
            reason::LEADERSHIP_LOST,
            reason::FORWARD_BROKEN,
            reason::UNFORMED,
        ]
        .contains(&reason),
        // The connection failed. The code depends on tonic.
        None if status.source().is_some() => true,
        None => matches!(
            status.code(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal
        ),
    };
    assert!(
        explained,
        "unexpected error {reason:?} for operation {sequence} of {client}: {status:?}"
    );
}
