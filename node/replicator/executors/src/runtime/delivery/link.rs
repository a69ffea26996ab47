//! The channels between the [`ExecutorRuntime`](crate::ExecutorRuntime) and the task of the executors `http` and `exec`.

use raftlog_model::ids::Term;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::effect::ExecutorEvent;
use crate::runtime::run_tracker::{ExecutionPermit, RevocableExecutionBatch};
use crate::scheduler::{DeliverySchedulerEvent, SchedulerTakeover};

/// Messages that the core has not taken. The executor begins nothing while the queue is full.
const REPORTS_MAX: usize = 64;

/// A message for the task, other than a run.
#[derive(Debug)]
pub(crate) enum DeliveryExecutorRequest {
    /// Begin to execute. It precedes the first run that has the same permit.
    TakeOver {
        takeover: SchedulerTakeover,
        leader_term: Option<Term>,
        permit: ExecutionPermit,
    },
    /// For the scheduler.
    Event(DeliverySchedulerEvent),
}

/// The core's end of the channels.
#[derive(Debug)]
pub(crate) struct DeliveryExecutorHandle {
    pub(crate) runs: mpsc::Sender<RevocableExecutionBatch>,
    /// Bounded by the commands that the core admits, and by one load.
    pub(crate) requests: mpsc::UnboundedSender<DeliveryExecutorRequest>,
    pub(crate) reports: mpsc::Receiver<ExecutorEvent>,
    /// Cancelled once the task executes nothing more.
    pub(crate) ended: CancellationToken,
}

/// The task's end of the channels.
#[derive(Debug)]
pub(super) struct DeliveryExecutorChannels {
    pub(super) runs: mpsc::Receiver<RevocableExecutionBatch>,
    pub(super) requests: mpsc::UnboundedReceiver<DeliveryExecutorRequest>,
    pub(super) reports: mpsc::Sender<ExecutorEvent>,
    pub(super) ended: CancellationToken,
}

pub(super) fn channels(runs_max: usize) -> (DeliveryExecutorHandle, DeliveryExecutorChannels) {
    let (runs, run_queue) = mpsc::channel(runs_max);
    let (requests, order_queue) = mpsc::unbounded_channel();
    let (report_sender, reports) = mpsc::channel(REPORTS_MAX);
    let ended = CancellationToken::new();
    let to_driver = DeliveryExecutorChannels {
        runs: run_queue,
        requests: order_queue,
        reports: report_sender,
        ended: ended.clone(),
    };
    (
        DeliveryExecutorHandle {
            runs,
            requests,
            reports,
            ended,
        },
        to_driver,
    )
}
