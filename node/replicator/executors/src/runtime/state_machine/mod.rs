//! The executor `state-machine`: a user's application that has its own state, and serves
//! `raftlog.v1.StateMachine`.
//!
//! One task in one of three modes: it has operations applied ([`apply`]), passes a snapshot on ([`restore`]),
//! or waits after a failure. It ignores requests that belong to another mode.

mod apply;
mod copy;
mod flaws;
mod outputs;
mod restore;

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use raftlog_model::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_process::systemd::with_hidden_socket_hint;
use raftlog_proto::MESSAGE_BYTES_MAX;
use raftlog_proto::v1::state_machine_client::StateMachineClient;
use raftlog_proto::v1::{ExecutorFailure, ExecutorFailureKind, ExecutorStatus, RestoreProgress};
use raftlog_replicate_log::QueryRejectionKind;
use raftlog_text::root_cause;
use raftlog_time::{ExponentialBackoff, UnixMicros, jitter};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::transport::{Channel, Endpoint};
use tracing::{info, warn};

use crate::effect::{ExecutorEvent, SnapshotToRestore};
use crate::runtime::link::ExecutorTaskContext;
use crate::runtime::query::{PendingExecutorQuery, rejection};
use crate::runtime::result_hashes::ApplyResultHashCache;
use crate::runtime::results::ExecutionResultCache;
use crate::runtime::run_tracker::RevocableExecutionBatch;

pub use copy::SnapshotSpoolFile;

/// Timeout for connecting, and for the response to the hello.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// The first wait after a failure, approximately. Each further wait is twice as long.
const WAIT_FIRST: Duration = Duration::from_millis(100);
/// No wait is longer.
const WAIT_LONGEST: Duration = Duration::from_secs(5);
/// Messages that wait for the task, or for the driver; the core bounds their size.
const MESSAGES_MAX: usize = 256;
/// Flow control windows, large enough to send a piece without waiting for the receiver.
const WINDOW_BYTES: u32 = 4 << 20;

/// Requests of the core.
#[derive(Debug)]
pub(crate) enum StateMachineTaskRequest {
    /// Connect again.
    Reattach,
    /// Reject the state machine, whose state does not fit the log, for this reason.
    Reject(String),
    RestoreBegin(SnapshotToRestore),
    RestorePiece(Bytes),
    RestoreAbort(u64),
}

/// Work for a connected state machine. One queue keeps the order, so that a copy is made after the operation that the core has chosen.
#[derive(Debug)]
pub(crate) enum StateMachineWork {
    Apply(RevocableExecutionBatch),
    Copy,
    /// Fetch the outputs after this number.
    Outputs(u64),
}

/// Reports to the driver.
#[derive(Debug)]
pub(crate) enum StateMachineTaskEvent {
    /// An event that is passed to the core unchanged.
    Event(ExecutorEvent),
    Attached {
        /// The cluster that the hello named.
        serves: ClusterId,
        applied: OperationIndex,
        /// The cluster that the state belongs to.
        cluster: Option<ClusterId>,
        /// The earliest deadline of the state.
        wake_at: Option<UnixMicros>,
        /// The number of its newest output.
        last_output: u64,
        /// Takes work until the state machine is detached.
        work: mpsc::Sender<StateMachineWork>,
    },
    Executed {
        through: OperationIndex,
        /// The earliest deadline of the state after that operation.
        wake_at: Option<UnixMicros>,
        /// The number of its newest output.
        last_output: u64,
    },
    Copied(Option<SnapshotSpoolFile>),
}

/// The driver's end of the channels to the task.
#[derive(Debug)]
pub(crate) struct StateMachineTaskHandle {
    pub(crate) to: mpsc::Sender<StateMachineTaskRequest>,
    pub(crate) from: mpsc::Receiver<StateMachineTaskEvent>,
    /// The queue of the latest connection.
    pub(crate) work: Option<mpsc::Sender<StateMachineWork>>,
}

pub(crate) struct StateMachineExecutor {
    node: NodeNumber,
    url: String,
    /// The directory for copies of the state.
    directory: PathBuf,
    /// The capacity of the queue for runs, which is more than the core hands out.
    runs_max: usize,
    requests: mpsc::Receiver<StateMachineTaskRequest>,
    reports: mpsc::Sender<StateMachineTaskEvent>,
    queries: mpsc::Receiver<PendingExecutorQuery>,
    cluster: watch::Receiver<Option<ClusterId>>,
    status: watch::Sender<ExecutorStatus>,
    results: ExecutionResultCache,
    hashes: ApplyResultHashCache,
    /// The status names an operation whose result has changed.
    has_changed_result: bool,
    /// Consecutive failures.
    failures: u32,
    /// The last operation that the state machine was sent, alone or in a snapshot.
    last_sent: OperationIndex,
}

/// The next mode of the task.
enum StateMachineTaskMode {
    /// Connect, and have operations applied.
    Apply,
    Restore(SnapshotToRestore),
    /// Wait after a failure, and connect again.
    Wait(StateMachineFailure),
    /// The process stops.
    Stop,
}

/// Why the state machine cannot be used.
#[derive(Debug)]
struct StateMachineFailure {
    /// The operation that failed; 0 where no single operation did.
    index: OperationIndex,
    message: String,
    kind: ExecutorFailureKind,
}

impl StateMachineFailure {
    fn new(message: impl Into<String>) -> Self {
        Self::at(OperationIndex(0), message.into())
    }

    fn at(index: OperationIndex, message: String) -> Self {
        Self {
            index,
            message,
            kind: ExecutorFailureKind::Failed,
        }
    }

    fn no_connection(why: &str) -> Self {
        Self {
            kind: ExecutorFailureKind::Unreachable,
            ..Self::new(format!("no connection{why}"))
        }
    }

    fn status(status: &tonic::Status) -> Self {
        Self::new(format!("{}: {}", status.code(), first_line(status.message())))
    }
}

impl StateMachineExecutor {
    /// The task, and the driver's side of it.
    pub(crate) fn new(
        link: ExecutorTaskContext,
        url: String,
        directory: PathBuf,
        runs_max: usize,
        results: ExecutionResultCache,
        hashes: ApplyResultHashCache,
    ) -> (Self, StateMachineTaskHandle) {
        let (to, requests) = mpsc::channel(MESSAGES_MAX);
        let (reports, from) = mpsc::channel(MESSAGES_MAX);
        let machine = Self {
            node: link.node,
            url,
            directory,
            runs_max,
            requests,
            reports,
            queries: link.queries,
            cluster: link.host.cluster,
            status: link.status,
            results,
            hashes,
            has_changed_result: false,
            failures: 0,
            last_sent: OperationIndex(0),
        };
        (machine, StateMachineTaskHandle { to, from, work: None })
    }

    /// Runs until the driver ends.
    pub(crate) async fn run(mut self) {
        let mut next = StateMachineTaskMode::Apply;
        loop {
            next = match next {
                StateMachineTaskMode::Apply => self.apply().await,
                StateMachineTaskMode::Restore(restore) => self.restore(restore).await,
                StateMachineTaskMode::Wait(failure) => self.wait(failure).await,
                StateMachineTaskMode::Stop => return,
            };
        }
    }

    /// Waits, longer after each consecutive failure. Only the first of them is logged.
    async fn wait(&mut self, failure: StateMachineFailure) -> StateMachineTaskMode {
        if self.failures == 0 {
            warn!(
                index = (failure.index > OperationIndex(0)).then_some(failure.index.0),
                error = failure.message,
                "Node {}: {}; trying again",
                self.node,
                described(&self.url, &failure)
            );
        }
        self.failures = self.failures.saturating_add(1);
        let attempts = u64::from(self.failures);
        let wait = ExponentialBackoff::new(WAIT_FIRST, WAIT_LONGEST).after(attempts);
        self.status.send_modify(|status| {
            status.connected = false;
            status.restore = None;
            status.failure = Some(ExecutorFailure {
                index: failure.index.0,
                message: failure.message,
                kind: failure.kind.into(),
                attempts,
            });
        });
        let until = Instant::now() + jitter(wait, rand::random());
        loop {
            tokio::select! {
                () = sleep_until(until) => return StateMachineTaskMode::Apply,
                request = self.requests.recv() => match request {
                    None => return StateMachineTaskMode::Stop,
                    Some(StateMachineTaskRequest::RestoreBegin(restore)) => return StateMachineTaskMode::Restore(restore),
                    Some(_) => {}
                },
                Some(query) = self.queries.recv() => reject_query(query),
            }
        }
    }

    /// Clears the failure, and logs the recovery.
    fn clear_failure(&mut self) {
        if self.failures > 0 {
            info!(
                attempts = self.failures,
                "Node {}: the state machine at {} goes on", self.node, self.url
            );
        }
        self.failures = 0;
        self.status
            .send_if_modified(|status| status.failure.take().is_some());
    }

    /// Clears a failure to connect, once the state machine is connected and its state belongs to this
    /// cluster: there may be no operation for long. After a failure at an operation, or where operations that
    /// were sent are missing from the state, only applying them shows that it works.
    fn clear_connection_failure(&mut self, applied: OperationIndex) {
        let fails_at = |status: &ExecutorStatus| status.failure.as_ref().map(|failure| failure.index);
        let fails_at = fails_at(&self.status.borrow());
        if applied >= self.last_sent && fails_at == Some(0) {
            self.clear_failure();
        }
    }

    fn restore_status(&self, restore: Option<RestoreProgress>) {
        self.status.send_modify(|status| status.restore = restore);
    }

    async fn report(&self, message: StateMachineTaskEvent) -> Result<(), StateMachineTaskMode> {
        self.reports
            .send(message)
            .await
            .map_err(|_| StateMachineTaskMode::Stop)
    }
}

async fn connect(url: &str) -> Result<StateMachineClient<Channel>, StateMachineFailure> {
    let endpoint = Endpoint::from_shared(url.to_owned())
        .map_err(|error| StateMachineFailure::new(root_cause(&error)))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_MAX)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let channel = match timeout(CONNECT_MAX, raftlog_net::dns::open(endpoint)).await {
        Ok(Ok(channel)) => channel,
        Ok(Err(error)) => {
            let why = with_hidden_socket_hint(root_cause(&error), url);
            return Err(StateMachineFailure::no_connection(&format!(": {why}")));
        }
        Err(_) => {
            return Err(StateMachineFailure::no_connection(&format!(
                " within {CONNECT_MAX:?}"
            )));
        }
    };
    Ok(StateMachineClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

fn described(url: &str, failure: &StateMachineFailure) -> String {
    let StateMachineFailure { index, message, .. } = failure;
    match index {
        OperationIndex(0) => format!("the state machine at {url} takes no operations: {message}"),
        index => format!("the state machine at {url} fails at operation {index}: {message}"),
    }
}

/// Rejects a query at once: another node may serve it before this state machine is back.
fn reject_query(query: PendingExecutorQuery) {
    let why =
        "the state machine of this node is not connected: ask another node, or try again later".to_owned();
    query.respond(Err(rejection(QueryRejectionKind::Busy, why)));
}

/// The first line of a message from a user's application, for log lines and statuses.
fn first_line(message: &str) -> String {
    const CHARS_MAX: usize = 500;
    let line = message.lines().next().unwrap_or_default();
    line.chars()
        .filter(|it| !raftlog_text::is_display_control(*it))
        .take(CHARS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_to_connect_has_its_kind_and_the_words_that_released_raftctl_matches() {
        let failure = StateMachineFailure::no_connection(": refused");
        assert_eq!(
            (failure.index, failure.kind),
            (OperationIndex(0), ExecutorFailureKind::Unreachable)
        );
        assert_eq!(failure.message, "no connection: refused");
    }
}
