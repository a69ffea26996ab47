//! Executors: each kind is a task that executes the operations that the core hands out, and reports
//! its progress. Results bypass the core: they go straight to the node's stream that waits for them.

mod calling;
mod exec;
mod fields;
mod held_runs;
pub(super) mod http;
mod log;
mod log_query;
mod outcomes;
mod results;
mod state_machine;

use raftlog_proto::QUERIES_MAX;
use raftlog_proto::v1::ExecutorStatus;
use raftlog_raft::ids::{ClusterId, NodeNumber, OperationIndex};
use raftlog_telemetry::lines::Lines;
use raftlog_telemetry::logging::LogFormat;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(super) use calling::{
    CallMetrics, Calling, CallingSetup, DEAD_LETTERS_MIN, DeadLetters, FromCalling, Order,
};
pub(super) use exec::{ByLines, CommandLine, PerOperation, guard};
pub(super) use held_runs::{HeldRuns, Run};
pub(super) use http::Http;
pub(super) use outcomes::Outcomes;
pub(super) use results::{Results, Wanted};
pub(super) use state_machine::{FromMachine, Machine, Restore, Spool, StateMachine, ToMachine, Work};

use super::handle::Handle;
use super::query::Query;
use super::result_hashes::ResultHashes;
use super::telemetry::spans::RunSpans;
use crate::core::ExecutorKind;
use calling::{CallingExecutor, Endpoint};
use log::LogExecutor;

/// The driver's side of an executor.
pub(super) struct Executor {
    /// Has room for every run that the core hands out, so that the driver never waits.
    pub(super) runs: mpsc::Sender<Run>,
    /// Tracks the runs that the executor holds.
    pub(super) held_runs: HeldRuns,
    pub(super) spans: RunSpans,
    /// The last executed operation whose effects outlive a kill of this process.
    pub(super) executed: watch::Receiver<OperationIndex>,
    /// A query that does not fit is refused.
    pub(super) queries: mpsc::Sender<Query>,
    pub(super) status: watch::Receiver<ExecutorStatus>,
    pub(super) results: Results,
    pub(super) outcomes: Outcomes,
    /// Filled by the executor `state-machine` only.
    pub(super) hashes: ResultHashes,
    /// Cancelled when the executor has stopped for a shutdown: operations that it has not executed may be
    /// taken back.
    pub(super) ended: CancellationToken,
    /// Present for the executor `state-machine`.
    pub(super) machine: Option<Machine>,
    /// Present for the executors `http` and `exec`, which report their progress here instead of in `executed`.
    pub(super) calling: Option<Calling>,
}

/// The executor's side.
pub(super) struct Link {
    pub(super) node: NodeNumber,
    pub(super) runs: mpsc::Receiver<Run>,
    pub(super) executed: watch::Sender<OperationIndex>,
    pub(super) queries: mpsc::Receiver<Query>,
    pub(super) status: watch::Sender<ExecutorStatus>,
    /// Filled before `executed` advances, so that an executed operation has its result.
    pub(super) results: Results,
    pub(super) hashes: ResultHashes,
    /// Cancelled by an executor that may take long for an operation, once it executes nothing more.
    pub(super) ended: CancellationToken,
    /// Set before the first operation arrives.
    pub(super) cluster: watch::Receiver<Option<ClusterId>>,
}

/// Creates both sides; operations up to `executed` count as executed.
pub(super) fn link(
    (node, kind): (NodeNumber, ExecutorKind),
    handle: &Handle,
    runs_max: usize,
    executed: OperationIndex,
    outcomes: Outcomes,
) -> (Executor, Link) {
    // Every run has at least one operation, so the queue holds all runs that the core hands out.
    let (runs, queue) = mpsc::channel(runs_max + 1);
    let (executed_sender, executed) = watch::channel(executed);
    let (queries, query_queue) = mpsc::channel(QUERIES_MAX);
    let (status_sender, status) = watch::channel(ExecutorStatus {
        kind: kind.name().to_owned(),
        connected: kind != ExecutorKind::StateMachine,
        ..ExecutorStatus::default()
    });
    let (results, ended) = (Results::default(), CancellationToken::new());
    let hashes = ResultHashes::default();
    let executor = Executor {
        runs,
        held_runs: HeldRuns::default(),
        spans: RunSpans::new(kind),
        executed,
        queries,
        status,
        results: results.clone(),
        outcomes,
        hashes: hashes.clone(),
        ended: ended.clone(),
        machine: None,
        calling: None,
    };
    let link = Link {
        node,
        runs: queue,
        executed: executed_sender,
        queries: query_queue,
        status: status_sender,
        results,
        hashes,
        ended,
        cluster: handle.cluster(),
    };
    (executor, link)
}

/// Starts the executor `log`.
pub(super) fn start_log(link: Link, format: LogFormat, lines: Lines, handle: Handle) {
    let Link {
        node,
        runs,
        executed,
        queries,
        status,
        ..
    } = link;
    let executor = LogExecutor {
        node,
        format,
        lines,
        status,
    };
    tokio::spawn(executor.run(runs, executed));
    tokio::spawn(log_query::run(handle, queries));
}

/// Starts an executor that calls an endpoint or a command for each operation.
pub(super) fn start_calling(endpoint: impl Endpoint, link: Link, setup: CallingSetup) -> Calling {
    let (executor, calling) = CallingExecutor::new(endpoint, link, setup);
    tokio::spawn(executor.run());
    calling
}
