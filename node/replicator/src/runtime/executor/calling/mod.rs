//! Executors that call an [`Endpoint`] for each operation: one operation at a time, in order, until it is
//! executed or given up. The policy decides the reaction to a failure.

mod dead_letters;
mod metrics;
mod policy;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use raftlog_proto::v1::{ExecutorFailure, ExecutorFailureKind, ExecutorStatus};
use raftlog_raft::ids::{ClusterId, NodeNumber, Term};
use raftlog_trace::TraceContext;
use rand::{Rng, RngExt as _};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{Link, Run};
use crate::core::Operation;
use crate::runtime::query::{Answer, Query, Refused};
use crate::runtime::telemetry::spans;
pub(in crate::runtime) use dead_letters::{BYTES_MIN as DEAD_LETTERS_MIN, DeadLetters};
pub(in crate::runtime) use metrics::CallMetrics;
use policy::Next;
pub(in crate::runtime) use policy::{Executed, Failed, Kind, Outcome, RETRY_AFTER_MAX};
pub(in crate::runtime) use policy::{OnFailure, Policy};

/// How long the current attempt may take when the process stops: an attempt that succeeds is not repeated
/// after the restart.
const STOP_GRACE: Duration = Duration::from_secs(2);
/// Characters that log lines and statuses take from the output of an endpoint or command.
const LINE_CHARS_MAX: usize = 500;

/// A URL or a command that executes operations.
pub(in crate::runtime) trait Endpoint: fmt::Display + Send + 'static {
    /// Makes a single attempt. No part of it runs on after its end, except on the other side of a connection.
    fn attempt(&mut self, call: &Call<'_>) -> impl Future<Output = Outcome> + Send;

    /// Ends an attempt that was dropped, and everything else that still runs.
    fn end(&mut self) -> impl Future<Output = ()> + Send;
}

/// An operation to be executed.
#[derive(Debug)]
pub(in crate::runtime) struct Call<'a> {
    pub(super) node: NodeNumber,
    /// The cluster that committed the operation.
    pub(in crate::runtime) cluster: ClusterId,
    pub(in crate::runtime) operation: &'a Operation,
    /// The term in which the node leads, with `--execute-on leader`: an endpoint that has seen a higher term
    /// may refuse the call.
    pub(in crate::runtime) leader_term: Option<Term>,
    /// Timeout of an attempt.
    pub(in crate::runtime) timeout: Duration,
    /// The context of this attempt's span, if the operation is traced.
    pub(in crate::runtime) trace: Option<TraceContext>,
}

impl Call<'_> {
    /// The idempotency key: the same in every attempt and from every replicator, and unique to the operation.
    pub(in crate::runtime) fn key(&self) -> String {
        format!("{}/{}", self.cluster, self.operation.index)
    }
}

/// Everything that the executor needs in addition to its endpoint and its link.
pub(in crate::runtime) struct CallingSetup {
    pub(in crate::runtime) attempt_timeout: Duration,
    pub(in crate::runtime) policy: Policy,
    /// Present where the policy is to skip operations, unless the files cannot be used.
    pub(in crate::runtime) dead_letters: Option<DeadLetters>,
    /// Directory and size limit, to open the dead letters again after an error.
    pub(in crate::runtime) dead_letters_at: (PathBuf, u64),
    pub(in crate::runtime) metrics: CallMetrics,
    /// Source of the jitter of waits.
    pub(in crate::runtime) random: Box<dyn Rng + Send>,
    pub(in crate::runtime) stop: CancellationToken,
}

pub(super) struct CallingExecutor<E> {
    endpoint: E,
    link: Link,
    setup: CallingSetup,
}

/// How the execution of an operation ended.
enum Done {
    Executed,
    /// Given up, and recorded as a dead letter.
    Skipped,
    /// Given up, and execution has stopped.
    GivenUp,
    /// The run was revoked.
    Revoked,
    /// The process stops.
    Stopping,
}

impl<E: Endpoint> CallingExecutor<E> {
    pub(super) fn new(endpoint: E, link: Link, setup: CallingSetup) -> Self {
        Self {
            endpoint,
            link,
            setup,
        }
    }

    /// Executes until the process stops, and then releases all runs that are not executed.
    pub(super) async fn run(mut self) {
        let (_, no_queries) = mpsc::channel(1);
        let queries = std::mem::replace(&mut self.link.queries, no_queries);
        tokio::spawn(refuse(queries, self.link.status.borrow().kind.clone()));
        let stop = self.setup.stop.clone();
        self.execute_all().await;
        // After execution has stopped, runs that arrive still have to be released.
        let runs = &mut self.link.runs;
        let release_runs = async { while runs.recv().await.is_some() {} };
        tokio::select! {
            () = stop.cancelled() => {}
            () = release_runs => stop.cancelled().await,
        }
        self.endpoint.end().await;
        self.link.ended.cancel();
        // The driver may have sent more runs, and now takes them back.
        while self.link.runs.recv().await.is_some() {}
    }

    async fn execute_all(&mut self) {
        let stop = self.setup.stop.clone();
        loop {
            let run = tokio::select! {
                run = self.link.runs.recv() => run,
                () = stop.cancelled() => return,
            };
            // The cluster is set before the first operation arrives; it is absent only where the driver has
            // ended.
            let cluster = *self.link.cluster.borrow();
            let (Some(run), Some(cluster)) = (run, cluster) else {
                return;
            };
            for operation in &run.operations {
                match self.execute(cluster, &run, operation).await {
                    Done::Executed | Done::Skipped => {
                        self.link.executed.send_replace(operation.index);
                    }
                    Done::Revoked => {
                        self.clear_status().await;
                        break;
                    }
                    Done::GivenUp if run.leader_term.is_some() => {
                        // The next leader may succeed. When this node leads again, it continues after the
                        // operations that were executed by then.
                        tokio::select! {
                            () = run.revoked().cancelled() => {}
                            () = stop.cancelled() => return,
                        }
                        self.setup.metrics.resumed();
                        self.clear_status().await;
                        break;
                    }
                    Done::GivenUp | Done::Stopping => return,
                }
            }
        }
    }

    /// Clears the failure: another leader's replicator is responsible for the operation now.
    async fn clear_status(&mut self) {
        self.endpoint.end().await;
        self.link.status.send_modify(|status| {
            status.connected = true;
            status.stopped = false;
            status.failure = None;
        });
    }

    async fn execute(&mut self, cluster: ClusterId, run: &Run, operation: &Operation) -> Done {
        let stop = self.setup.stop.clone();
        let mut call = Call {
            node: self.link.node,
            cluster,
            operation,
            leader_term: run.leader_term,
            timeout: self.setup.attempt_timeout,
            trace: None,
        };
        let revoked = run.revoked();
        let (mut attempts, mut counted) = (0, 0);
        while !stop.is_cancelled() {
            if revoked.is_cancelled() {
                return Done::Revoked;
            }
            self.setup.metrics.attempt_begins(attempts > 0);
            let span = spans::execution(operation);
            call.trace = span.as_ref().map(|span| span.context().clone());
            let begin = Instant::now();
            let outcome = tokio::select! {
                outcome = self.endpoint.attempt(&call) => outcome,
                () = stop_grace(&stop) => return Done::Stopping,
                () = revoked.cancelled() => return Done::Revoked,
            };
            self.setup.metrics.attempt_took(begin.elapsed(), outcome.is_err());
            if let Some(mut span) = span {
                span.number("raftlog.attempt", attempts + 1);
                match &outcome {
                    Ok(_) => span.succeed(),
                    Err(failed) => span.fail(&failed.why),
                }
            }
            let failed = match outcome {
                Ok(executed) => {
                    let result = executed.result.map(|result| (operation.index, result));
                    self.link.results.put(result);
                    self.clear_failure();
                    return Done::Executed;
                }
                Err(failed) => failed,
            };
            // The next leader decides whether the operation is given up.
            if revoked.is_cancelled() {
                return Done::Revoked;
            }
            attempts += 1;
            counted += u64::from(failed.kind.is_counted());
            self.report_failure(operation, attempts, &failed);
            let random = self.setup.random.random();
            let wait = match self.setup.policy.after(failed.kind, attempts, counted, random) {
                Next::RetryIn(wait) => wait,
                Next::GiveUp(OnFailure::Stop) => return self.stop_execution(&call, attempts, &failed.why),
                Next::GiveUp(OnFailure::Skip) => return self.skip(&call, attempts, failed.why).await,
            };
            tokio::select! {
                () = sleep(wait) => {}
                () = revoked.cancelled() => {}
                () = stop.cancelled() => {}
            }
        }
        Done::Stopping
    }

    /// Shows a failure in the status, and logs the first failure of an operation.
    fn report_failure(&self, operation: &Operation, attempts: u64, failed: &Failed) {
        let (node, index, why) = (self.link.node, operation.index, &failed.why);
        if attempts == 1 {
            warn!(
                index = index.0,
                term = operation.term.0,
                attempts,
                error = why,
                "Node {node}: {} fails at operation {index}: {why}",
                self.endpoint
            );
        }
        self.link.status.send_modify(|status| {
            status.connected = !matches!(failed.kind, Kind::Unsent | Kind::Unreached);
            let kind = if status.connected {
                ExecutorFailureKind::Failed
            } else {
                ExecutorFailureKind::Unreachable
            };
            status.failure = Some(ExecutorFailure {
                kind: kind.into(),
                index: index.0,
                message: why.clone(),
                attempts,
            });
        });
    }

    fn clear_failure(&self) {
        let resumed = |status: &mut ExecutorStatus| {
            let was_connected = std::mem::replace(&mut status.connected, true);
            status.failure.take().is_some() || !was_connected
        };
        if self.link.status.send_if_modified(resumed) {
            info!("Node {}: {} goes on", self.link.node, self.endpoint);
        }
    }

    fn stop_execution(&self, call: &Call<'_>, attempts: u64, why: &str) -> Done {
        let until = if call.leader_term.is_some() {
            "transfer leadership, or start this replicator again"
        } else {
            "start this replicator again"
        };
        error!(
            index = call.operation.index.0,
            term = call.operation.term.0,
            leader_term = call.leader_term.map(u64::from),
            attempts,
            error = why,
            "Node {}: nothing more is executed: {} fails at operation {}, attempt {attempts}: {why}; correct the cause, and {until}",
            self.link.node,
            self.endpoint,
            call.operation.index
        );
        self.setup.metrics.stopped();
        self.link.status.send_modify(|status| {
            status.connected = false;
            status.stopped = true;
        });
        Done::GivenUp
    }

    async fn skip(&mut self, call: &Call<'_>, attempts: u64, why: String) -> Done {
        let operation = call.operation;
        let letters = self.setup.dead_letters.take();
        let place = self.setup.dead_letters_at.clone();
        let recorded = record(letters, place, operation.clone(), attempts, why.clone()).await;
        match recorded {
            Ok((letters, deletes_oldest)) => {
                self.setup.dead_letters = Some(letters);
                if deletes_oldest {
                    self.setup.metrics.dead_letters_dropped();
                    warn!(
                        "Node {}: the older half of the dead letters was deleted to make room: process dead letters sooner, or \
                         raise --dead-letters-max",
                        self.link.node
                    );
                }
            }
            Err(error) => {
                let why = format!("{why}; and it cannot be recorded as a dead letter: {error}");
                self.link.status.send_modify(|status| {
                    if let Some(failure) = &mut status.failure {
                        failure.message.clone_from(&why);
                    }
                });
                return self.stop_execution(call, attempts, &why);
            }
        }
        warn!(
            index = operation.index.0,
            term = operation.term.0,
            attempts,
            error = why,
            "Node {}: operation {} is skipped and recorded as a dead letter, after attempt {attempts}: {why}",
            self.link.node,
            operation.index
        );
        self.setup.metrics.skipped();
        self.link.skips.add(operation.index);
        self.link.status.send_modify(|status| {
            status.failure = None;
            status.skipped_operations = status.skipped_operations.saturating_add(1);
        });
        Done::Skipped
    }
}

/// Records a dead letter; returns whether the oldest letters were deleted to make room.
async fn record(
    letters: Option<DeadLetters>,
    (directory, bytes_max): (PathBuf, u64),
    operation: Operation,
    attempts: u64,
    why: String,
) -> Result<(DeadLetters, bool), String> {
    let recording = spawn_blocking(move || {
        let mut letters = match letters {
            Some(letters) => letters,
            None => DeadLetters::open(&directory, bytes_max)?,
        };
        let deletes_oldest = letters.record(&operation, attempts, &why)?;
        Ok::<_, std::io::Error>((letters, deletes_oldest))
    });
    let recorded = recording.await.map_err(|error| error.to_string())?;
    recorded.map_err(|error| error.to_string())
}

/// Resolves once the process has been stopping for [`STOP_GRACE`].
async fn stop_grace(stop: &CancellationToken) {
    stop.cancelled().await;
    sleep(STOP_GRACE).await;
}

/// Refuses all queries: endpoints and commands have no state to query.
async fn refuse(mut queries: mpsc::Receiver<Query>, kind: String) {
    while let Some(query) = queries.recv().await {
        let executed = query.executed;
        let why = format!(
            "the executor {kind} answers no queries: query the application that it calls, or use --executor state-machine"
        );
        let result = Err(Refused::Invalid(why));
        query.asker.answer(Answer { executed, result });
    }
}

/// The first line that is not blank, without control characters, and truncated.
pub(in crate::runtime) fn printable_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty());
    let chars = line.unwrap_or_default().chars();
    chars.filter(|it| !it.is_control()).take(LINE_CHARS_MAX).collect()
}
